//! The expressions that the indexes and the statements of a polled table share.
//!
//! The planner uses a partial index only if a statement repeats its expressions, so both come from here. Column names
//! are not qualified, and the statements' own names start with `walpost_`.

use walpost_core::connect::postgres_text::Kind;
use walpost_core::dlq::OnBadRow;
use walpost_core::poll::BUCKETS;
use walpost_core::router::OrderScope;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::search_path::dependent_functions;
use super::time::TimeColumn;
use super::triggers::Trigger;
use super::unroutable::UnroutableSql;
use super::{Columns, Options, Statuses};
use crate::admin::inspect::Table;
use crate::catalog_sql::oid_of;
use crate::catalog_sql::partition_tree;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::{FINISH_WITHOUT_CLIENT, Session, TextRow};
use crate::json_fields;
use crate::sample::EARLIEST_REAL_TIME;

/// A number that changes whenever the server may have lost commits, and may therefore use their transaction IDs again.
///
/// A promotion and a crash recovery both end at a new replay position, and another server has another start time. The
/// timeline would miss a crash, and two standbys that were promoted to the same number. Aurora, whose storage a
/// failover does not rewind, rejects the functions for WAL positions.
const SERVER_HISTORY: &str = "(SELECT hashtextextended(concat(pg_postmaster_start_time(), \
     CASE WHEN to_regproc('aurora_version') IS NULL THEN pg_last_wal_replay_lsn() END), 0))";

pub(super) const LOCK_NOT_AVAILABLE: &str = "55P03";

/// The timeouts of a first attempt to change rows, and of each step of a bisection.
pub(super) const LONG_WAIT: &str = "SET LOCAL lock_timeout = '1s'";
pub(super) const SHORT_WAIT: &str = "SET LOCAL lock_timeout = '100ms'; SET LOCAL statement_timeout = '2s'";

/// How often a change waits a second for a lock before it fails.
const LOCK_ATTEMPTS: u32 = 30;

#[derive(Debug, Clone)]
pub(crate) struct Sql {
    pub(super) is_partitioned: bool,
    /// The table, without its inheritance children.
    pub(super) table: String,
    /// The table's name in the lease tables, as a literal.
    pub(super) name: String,
    /// The quoted column names.
    pub(crate) columns: Columns,
    /// The status literals.
    pub(super) statuses: Statuses,
    /// A row's bucket. It ignores the route, because several routes may share a topic.
    pub(crate) bucket: String,
    /// The hash of a row's key, or NULL if it has none. It includes the route, unless routes may share their order.
    pub(crate) key: String,
    /// Set if [`key`](Self::key) includes the route, and a failed row blocks later ones.
    pub(super) unroutable: Option<UnroutableSql>,
    /// The text of a row's event ID, route and key, or NULL if the table has no such column.
    pub(super) texts: [String; 3],
    pub(super) is_open: String,
    pub(super) is_sent: String,
    pub(super) is_dead: String,
    /// The assignments that mark a row as sent, and those that make it pending.
    pub(super) set_sent: String,
    pub(super) set_pending: String,
    /// A statement that gives the table's own code the usual search path. It returns no row.
    pub(super) prepare_triggers: String,
    /// The predicates of the three indexes.
    pub(crate) is_ready: String,
    pub(crate) is_timed: String,
    pub(crate) may_block: String,
    pub(super) is_parked: String,
    /// The part of `may_block` that blocks under the configured policy.
    pub(super) blocks: String,
    /// Whether the relay has neither tried nor claimed a row, so that a time in it is its writer's.
    pub(super) is_new: String,
    /// A row's [`version`].
    pub(super) version: String,
    pub(super) next_attempt_at: TimeColumn,
    pub(super) sent_at: TimeColumn,
    /// The quoted name of the column for due times.
    pub(super) due_column: Option<String>,
}

impl Sql {
    /// `shape` is `None` for a reference table that does not exist yet.
    pub(crate) fn new(outbox: &Outbox, options: &Options, shape: Option<&Table>) -> Self {
        let (columns, statuses) = (quoted_columns(&options.columns), literals(&options.statuses));
        let Columns { id, status, attempt_count, next_attempt_at: next, .. } = &columns;
        let router = &outbox.router;
        let names = router.mapping();
        let value = |name: &str| match router.source(name) {
            // The planner would remove a constant from the statements, and then not match their order with an index.
            Source::Null => format!("nullif({id}, {id})"),
            _ => json_fields::expression("", &json_fields::ColumnPath::of(router, name)),
        };
        let text = |name: &String| {
            let exists = |column| shape.is_none_or(|shape| shape.kind_of(column).is_some());
            let is_read = router.source(name).column().is_some_and(exists);
            if is_read { format!("{}::text", value(name)) } else { "NULL::text".to_owned() }
        };
        let key = value(&names.key_column);
        let route = &names.route_column;
        // An index expression must be immutable, and the text of an enum is not.
        let is_json = matches!(router.source(route), Source::Json(_));
        let is_immutable = is_json || shape.is_none_or(|shape| has_fixed_text(shape, route));
        let has_route_in_key = router.order_scope() == OrderScope::Route && is_immutable;
        let is_parking = options.settings.is_ordered && options.settings.on_bad_row != OnBadRow::DeadLetter;
        let unroutable =
            (has_route_in_key && is_parking).then(|| UnroutableSql::new(router, &key, &value(route), is_json));
        let seed = match has_route_in_key {
            // An unreadable route makes the key NULL, and the reader then rejects the row.
            true if is_json => format!("hashtext({})", value(route)),
            true => format!("hashtext(coalesce({}::text, ''))", value(route)),
            false => "0".to_owned(),
        };
        let sent_at = TimeColumn::new(&options.columns.sent_at, outbox, shape);
        let State { is_open, is_sent, is_dead, set_sent, set_pending } = State::new(outbox, options, shape);
        let dead = &statuses.dead;
        let is_parked = format!("{is_open} AND {next} = 'infinity'");
        let may_block = format!(
            "{is_dead} OR ({is_open} AND ({next} = 'infinity' OR ({next} IS NOT NULL AND {attempt_count} > 0)))"
        );
        let blocks = match options.settings.on_bad_row {
            _ if !options.settings.is_ordered => format!("({may_block}) AND {is_parked}"),
            OnBadRow::DeadLetter => format!("({may_block}) AND {status} <> {dead}"),
            _ => format!("({may_block})"),
        };
        let mut is_new = format!("coalesce({attempt_count}, 0) <= 0");
        if !options.settings.is_ordered {
            is_new = format!("({is_new} AND {} IS NULL)", columns.claim_token);
        }
        let only = if shape.is_some_and(|shape| shape.kind == 'p') { "" } else { "ONLY " };
        Self {
            is_partitioned: shape.is_some_and(|shape| shape.kind == 'p'),
            table: format!("{only}{}", quote_table(&outbox.table)),
            name: quote_literal(&outbox.table.to_string()),
            bucket: format!("(coalesce(hashtextextended({key}::text, 0), {id}) & {})", BUCKETS - 1),
            key: format!("(hashtextextended({key}::text, {seed}))"),
            unroutable,
            is_ready: format!("{is_open} AND {next} IS NULL"),
            is_timed: format!("{is_open} AND {next} < 'infinity'"),
            texts: [&names.id_column, route, &names.key_column].map(text),
            is_open,
            is_sent,
            is_dead,
            set_sent,
            set_pending,
            prepare_triggers: prepare_triggers(&outbox.table, shape),
            may_block,
            is_parked,
            blocks,
            is_new,
            version: version("xmin"),
            next_attempt_at: TimeColumn::new(&options.columns.next_attempt_at, outbox, shape),
            sent_at,
            due_column: options.due_column.as_deref().map(quote_identifier),
            columns,
            statuses,
        }
    }

    /// Returns the clauses that select the ready rows of the bucket `walpost_bucket` in ID order.
    ///
    /// With `=`, the planner would see that the primary key has the right order too, and may walk it through all sent
    /// rows. A range leaves only the partial index.
    pub(super) fn ready_rows(&self) -> String {
        self.ready_rows_where("")
    }

    /// Like [`ready_rows`](Self::ready_rows), with further conditions that each start with `AND`.
    pub(super) fn ready_rows_where(&self, conditions: &str) -> String {
        let Self { table, bucket, is_ready, columns: Columns { id, .. }, .. } = self;
        format!(
            "FROM {table} WHERE {is_ready} AND {bucket} BETWEEN walpost_bucket AND walpost_bucket {conditions} \
             ORDER BY {bucket}, {id}"
        )
    }

    /// Returns the clauses that select the rows of the bucket `walpost_bucket` whose time has come.
    ///
    /// The clock is read after the snapshot is taken. By `now()`, a visible row that its writer scheduled for its own
    /// `now()` could seem not due yet, and its successor would overtake it.
    pub(super) fn due_rows(&self) -> String {
        self.due_rows_where("")
    }

    /// Like [`due_rows`](Self::due_rows), with further conditions that each start with `AND`.
    pub(super) fn due_rows_where(&self, conditions: &str) -> String {
        let Self { table, bucket, is_timed, columns: Columns { next_attempt_at: next, .. }, .. } = self;
        let is_due = self.is_due("clock_timestamp()");
        format!("FROM {table} WHERE {is_timed} AND {bucket} = walpost_bucket AND {is_due} {conditions} ORDER BY {next}")
    }

    /// Returns the condition that a row's time has come by `clock`.
    pub(super) fn is_due(&self, clock: &str) -> String {
        self.next_attempt_at.is_due(clock, &self.is_new)
    }

    /// Returns the time for which a row's writer scheduled it, if the table has a column to keep that time.
    pub(super) fn due_time(&self) -> Option<String> {
        let Self { is_new, columns: Columns { next_attempt_at: next, .. }, .. } = self;
        let kept = self.due_column.as_ref()?;
        let scheduled = self.next_attempt_at.instant();
        Some(format!("CASE WHEN {is_new} AND {next} < 'infinity' THEN {scheduled} ELSE {kept} END"))
    }

    /// Returns the assignment, with a leading comma, that saves a row's due time before an update overwrites it.
    pub(super) fn keep_due_time(&self) -> String {
        match (&self.due_column, self.due_time()) {
            (Some(column), Some(time)) => format!(", {column} = {time}"),
            _ => String::new(),
        }
    }

    /// Returns the condition that a query lists a row's ID and version. `IS TRUE` keeps the planner from a join.
    pub(super) fn is_among(&self, query: &str) -> String {
        format!("(({}::int8, {}) IN ({query})) IS TRUE", self.columns.id, self.version)
    }

    /// Returns the clauses that select blocking rows by key and ID. `condition` narrows them down.
    pub(super) fn blocking_rows(&self, condition: &str) -> String {
        let Self { table, key, blocks, columns: Columns { id, .. }, .. } = self;
        format!("FROM {table} WHERE {blocks} AND {condition} ORDER BY {key}, {id}")
    }

    /// Runs a statement that changes rows. While it waits for a lock, it releases its own locks every second, so that the
    /// application does not wait for them.
    pub(super) async fn change_rows(&self, session: &Session, statement: &str) -> Result<Vec<TextRow>, Error> {
        let statements = format!("{FINISH_WITHOUT_CLIENT}; {}", self.changing(session, statement, LONG_WAIT));
        for _ in 1..LOCK_ATTEMPTS {
            match session.text_rows(&statements).await {
                Err(error) if error.sqlstate() == Some(LOCK_NOT_AVAILABLE) => {
                    tokio::time::sleep(std::time::Duration::from_millis(20)).await;
                }
                result => return result,
            }
        }
        session.text_rows(&statements).await
    }

    /// Returns the statements that run a change with [`LONG_WAIT`] or [`SHORT_WAIT`].
    pub(super) fn changing(&self, session: &Session, statement: &str, timeouts: &str) -> String {
        let prepare_triggers = session.planned(true, [], |[]| self.prepare_triggers.clone());
        format!("{timeouts}; {prepare_triggers}; {statement}")
    }

    /// Returns the seconds since the oldest row that is first in its bucket was inserted or became due, or NULL.
    pub(super) fn oldest_ready_age(&self, time: Option<&TimeColumn>) -> String {
        let Some(time) = time.map(TimeColumn::instant) else { return "NULL".to_owned() };
        let mut first = format!("(SELECT {time} AS walpost_time {} LIMIT 1)", self.ready_rows());
        // Each further scan of hundreds of partitions costs the server megabytes for its plan.
        if !self.is_partitioned {
            let due = self.next_attempt_at.instant();
            let scheduled = self.due_rows_where(&format!("AND {}", self.is_new));
            first += &format!(" UNION ALL (SELECT greatest({time}, {due}) {scheduled} LIMIT 1)");
        }
        format!(
            "(SELECT extract(epoch FROM now() - min(walpost_time)) FROM {}, LATERAL ({first}) AS first \
             WHERE isfinite(walpost_time))",
            buckets(0..BUCKETS),
        )
    }
}

/// The conditions and assignments for a row's state.
struct State {
    is_open: String,
    is_sent: String,
    is_dead: String,
    set_sent: String,
    set_pending: String,
}

impl State {
    fn new(outbox: &Outbox, options: &Options, shape: Option<&Table>) -> Self {
        let Columns { status, sent_at, .. } = quoted_columns(&options.columns);
        let Statuses { pending, processing, sent, dead } = literals(&options.statuses);
        let now = |column: &str| TimeColumn::new(column, outbox, shape).value("now()");
        let set_time = format!("{sent_at} = {}", now(&options.columns.sent_at));
        let is_open = format!("{status} IN ({pending}, {processing})");
        let is_dead = format!("{status} = {dead}");
        let set_pending = format!("{status} = {pending}");
        let Some(name) = &options.sent_flag else {
            let is_sent = format!("{status} = {sent}");
            return Self { set_sent: format!("{is_sent}, {set_time}"), is_open, is_sent, is_dead, set_pending };
        };
        let flag = quote_identifier(name);
        let kind = shape.and_then(|shape| shape.kind_of(name));
        let is_sent = match kind {
            Some(Kind::Boolean) => format!("{flag} IS TRUE"),
            _ => format!("{flag} >= '{EARLIEST_REAL_TIME}'"),
        };
        let (is_unsent, set, unset) = match kind {
            Some(Kind::Boolean) => (format!("{flag} IS NOT TRUE"), "true".to_owned(), "false"),
            _ => (format!("{flag} IS NULL"), now(name), "NULL"),
        };
        // A sent row has the same status as a pending one, so that clearing the flag publishes the row again.
        let mut set_sent = format!("{set_pending}, {flag} = {set}");
        if flag != sent_at {
            set_sent = format!("{set_sent}, {set_time}");
        }
        Self {
            is_open: format!("{is_open} AND {is_unsent}"),
            is_sent,
            is_dead: format!("({is_dead} AND {is_unsent})"),
            set_sent,
            set_pending: format!("{set_pending}, {flag} = {unset}"),
        }
    }
}

/// Returns a statement that resets `search_path` for the transaction, if an update runs the application's code: a trigger,
/// or a function in a constraint or an index. Otherwise the path stays `pg_catalog`, so that no other schema can replace a
/// function of walpost's statements.
///
/// Such a function's own schema goes at the end, unless every role can create objects in it.
pub(crate) fn prepare_triggers(table: &TableName, shape: Option<&Table>) -> String {
    let tables = match shape.is_some_and(|shape| shape.kind == 'p') {
        true => with_partitions(table),
        false => format!("SELECT {}::regclass::oid", quote_literal(&quote_table(table))),
    };
    format!(
        "WITH walpost_tables AS MATERIALIZED ({tables}), walpost_functions AS MATERIALIZED ({functions})
         SELECT FROM (
             SELECT set_config('search_path', concat_ws(', ', nullif(set_config('search_path', NULL, true), ''),
                 (SELECT string_agg(DISTINCT pronamespace::regnamespace::text, ', ') FROM walpost_functions
                  WHERE NOT has_schema_privilege('public', pronamespace, 'CREATE'))), true) AS path
             WHERE EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY (ARRAY(TABLE walpost_tables))
                           AND NOT tgisinternal AND tgname NOT IN ({names}))
                 OR EXISTS (TABLE walpost_functions)) AS reset
         WHERE path IS NULL",
        names = Trigger::names(),
        functions = dependent_functions("TABLE walpost_tables"),
    )
}

/// Returns a number that distinguishes a row from every other that had or will have its ID. `writer` is the transaction
/// that wrote the row.
///
/// An ID can be used again after a delete, in another partition, after `TRUNCATE`, in a recreated table and after a
/// failover. The transaction, the table's file and the server's history cover these cases. They also change with an
/// update, `VACUUM FULL` and a restart, which only causes duplicates.
pub(super) fn version(writer: &str) -> String {
    let file = "coalesce(pg_relation_filenode(tableoid), 0)::int8";
    format!("((({file} << 32) | {writer}::text::int8) # {SERVER_HISTORY})")
}

/// Returns a query for the OIDs of a table and of its partitions. Unlike `pg_partition_tree`, it takes no lock.
pub(crate) fn with_partitions(table: &TableName) -> String {
    format!("SELECT relid AS oid FROM ({}) AS tree", partition_tree(&oid_of(table)))
}

/// Returns an array literal of type `int8[]`.
pub(super) fn array<T: Into<i64>>(numbers: impl IntoIterator<Item = T>) -> String {
    let numbers: Vec<String> = numbers.into_iter().map(|number| number.into().to_string()).collect();
    format!("'{{{}}}'::int8[]", numbers.join(","))
}

/// Hides a long array from the planner, which would otherwise estimate each of its elements for each partition.
pub(super) fn opaque(array: &str) -> String {
    format!("(SELECT {array})::int8[]")
}

/// Returns a FROM item with a row for each bucket.
pub(super) fn buckets(buckets: impl IntoIterator<Item = u8>) -> String {
    format!("unnest({}) AS walpost_bucket", array(buckets))
}

/// Returns the time that is `duration` after the start of the transaction.
pub(super) fn after(duration: std::time::Duration) -> String {
    format!("now() + interval '1 millisecond' * {}", duration.as_millis())
}

fn has_fixed_text(shape: &Table, column: &str) -> bool {
    shape.kind_of(column).is_some_and(|kind| kind.is_integer() || matches!(kind, Kind::Text | Kind::Uuid))
}

fn quoted_columns(columns: &Columns) -> Columns {
    let Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token } = columns;
    let [id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token] =
        [id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token]
            .map(|name| quote_identifier(name));
    Columns { id, status, attempt_count, next_attempt_at, last_error, sent_at, claim_token }
}

fn literals(Statuses { pending, processing, sent, dead }: &Statuses) -> Statuses {
    let [pending, processing, sent, dead] = [pending, processing, sent, dead].map(|value| quote_literal(value));
    Statuses { pending, processing, sent, dead }
}
