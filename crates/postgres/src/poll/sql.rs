//! The expressions that the indexes and the statements of a polled table share.
//!
//! The planner uses a partial index only if a statement repeats its expressions, so both come from here. Column names
//! are not qualified, and the statements' own names start with `walpost_`.

use walpost_core::connect::postgres_text::Kind;
use walpost_core::dlq::OnBadRow;
use walpost_core::poll::BUCKETS;
use walpost_core::router::outbox::Outbox;

use super::{Columns, Options, Statuses};
use crate::admin::inspect::Table;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};

#[derive(Debug, Clone)]
pub(super) struct Sql {
    /// The table, without its inheritance children.
    pub(super) table: String,
    /// The table's name in the lease tables, as a literal.
    pub(super) name: String,
    /// The quoted column names.
    pub(super) columns: Columns,
    /// The status literals.
    pub(super) statuses: Statuses,
    /// A row's bucket. It ignores the route, because several routes may share a topic.
    pub(super) bucket: String,
    /// The hash of a row's route and key, or NULL if it has no key.
    pub(super) key: String,
    pub(super) is_open: String,
    /// The predicates of the three indexes.
    pub(super) is_ready: String,
    pub(super) is_timed: String,
    pub(super) may_block: String,
    pub(super) is_parked: String,
    /// The part of `may_block` that blocks under the configured policy.
    pub(super) blocks: String,
}

impl Sql {
    /// `shape` is `None` for a reference table that does not exist yet.
    pub(super) fn new(outbox: &Outbox, options: &Options, shape: Option<&Table>) -> Self {
        let (columns, statuses) = (quoted_columns(&options.columns), literals(&options.statuses));
        let Columns { id, status, attempt_count, next_attempt_at: next, .. } = &columns;
        let Statuses { pending, processing, dead, .. } = &statuses;
        let key = quote_identifier(&outbox.router.options().table_field_event_key);
        let route = &outbox.router.options().route_by_field;
        // An index expression must be immutable, and the text of an enum is not.
        let has_route = outbox.router.only_topic().is_none() && shape.is_none_or(|shape| has_fixed_text(shape, route));
        let seed = match has_route {
            true => format!("hashtext(coalesce({}::text, ''))", quote_identifier(route)),
            false => "0".to_owned(),
        };
        let is_open = format!("{status} IN ({pending}, {processing})");
        let is_parked = format!("{is_open} AND {next} = 'infinity'");
        let may_block = format!(
            "{status} = {dead} OR ({is_open} AND ({next} = 'infinity' OR ({next} IS NOT NULL AND {attempt_count} > 0)))"
        );
        let blocks = match options.settings.on_bad_row {
            _ if !options.settings.is_ordered => format!("({may_block}) AND {is_parked}"),
            OnBadRow::DeadLetter => format!("({may_block}) AND {status} <> {dead}"),
            _ => format!("({may_block})"),
        };
        let only = if shape.is_some_and(|shape| shape.kind == 'p') { "" } else { "ONLY " };
        Self {
            table: format!("{only}{}", quote_table(&outbox.table)),
            name: quote_literal(&outbox.table.to_string()),
            bucket: format!("(coalesce(hashtextextended({key}::text, 0), {id}) & {})", BUCKETS - 1),
            key: format!("(hashtextextended({key}::text, {seed}))"),
            is_ready: format!("{is_open} AND {next} IS NULL"),
            is_timed: format!("{is_open} AND {next} < 'infinity'"),
            is_open,
            may_block,
            is_parked,
            blocks,
            columns,
            statuses,
        }
    }

    /// Returns the clauses that select the ready rows of the bucket `walpost_bucket` in ID order.
    ///
    /// With `=`, the planner would see that the primary key has the right order too, and may walk it through all sent
    /// rows. A range leaves only the partial index.
    pub(super) fn ready_rows(&self) -> String {
        let Self { table, bucket, is_ready, columns: Columns { id, .. }, .. } = self;
        format!(
            "FROM {table} WHERE {is_ready} AND {bucket} BETWEEN walpost_bucket AND walpost_bucket \
             ORDER BY {bucket}, {id}"
        )
    }

    /// Returns the clauses that select the rows of the bucket `walpost_bucket` whose time has come.
    ///
    /// The clock is read after the snapshot is taken. By `now()`, a visible row that its writer scheduled for its own
    /// `now()` could seem not due yet, and its successor would overtake it.
    pub(super) fn due_rows(&self) -> String {
        let Self { table, bucket, is_timed, columns: Columns { next_attempt_at: next, .. }, .. } = self;
        format!(
            "FROM {table} WHERE {is_timed} AND {bucket} = walpost_bucket AND {next} <= (SELECT clock_timestamp()) \
             ORDER BY {next}"
        )
    }

    /// Returns the clauses that select blocking rows by key and ID. `condition` narrows them down.
    pub(super) fn blocking_rows(&self, condition: &str) -> String {
        let Self { table, key, blocks, columns: Columns { id, .. }, .. } = self;
        format!("FROM {table} WHERE {blocks} AND {condition} ORDER BY {key}, {id}")
    }

    /// Returns the seconds since the insert of the oldest row that is first in its bucket, or NULL.
    pub(super) fn oldest_ready_age(&self, time: Option<&str>) -> String {
        let Some(time) = time else { return "NULL".to_owned() };
        format!(
            "(SELECT extract(epoch FROM now() - min(walpost_time)) FROM {}, \
             LATERAL (SELECT {time}::timestamptz AS walpost_time {} LIMIT 1) AS first WHERE isfinite(walpost_time))",
            buckets(0..BUCKETS),
            self.ready_rows()
        )
    }
}

/// Returns an array literal of type `int8[]`.
pub(super) fn array<T: Into<i64>>(numbers: impl IntoIterator<Item = T>) -> String {
    let numbers: Vec<String> = numbers.into_iter().map(|number| number.into().to_string()).collect();
    format!("'{{{}}}'::int8[]", numbers.join(","))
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
