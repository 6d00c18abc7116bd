//! Defines the triggers of a polled table. They run inside the application's transactions.
//!
//! - `walpost_order` gives a row a new ID at the commit, if a higher one of its key may have committed first. A writer
//!   holds its locks until after that, so writers that conflict on any lock get a key's IDs in commit order. [`order`]
//!   explains how.
//! - `walpost_deleted` refuses the `DELETE` of an unsent row.
//! - `walpost_truncated` counts the unsent rows that a `TRUNCATE` removes, in its own comment.
//!
//! # Design decisions
//!
//! - **Run as the table's owner**, so that a writer needs no new privilege. Each function first makes sure that it
//!   fires on its own table, and that the table's owner has not changed. Otherwise another role's type or trigger could
//!   run with its privileges.
//! - **Write to none of the relay's tables, and read one only if its owner is trusted.** After the short migration, the
//!   relay's role owns them.
//! - **Name no column in a trigger's `WHEN`**, because PostgreSQL would then refuse to change or drop that column.
//! - **Use no `%`, `?` or `$`**, which migration tools take for placeholders. Only the function of a partitioned table
//!   has parameters, and no migration contains that one.

pub(crate) mod order;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::Options;
use super::sql::Sql;
use crate::admin::inspect::Table;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::objects::outboxes::short_hash;

/// The setting with which a session may remove unsent rows.
pub(crate) const DELETE_UNSENT: &str = "walpost.delete_unsent";

/// One of the triggers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Trigger {
    Order,
    Deleted,
    Truncated,
}

impl Trigger {
    pub(crate) const ALL: [Self; 3] = [Self::Order, Self::Deleted, Self::Truncated];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Order => "walpost_order",
            Self::Deleted => "walpost_deleted",
            Self::Truncated => "walpost_truncated",
        }
    }

    /// Returns the names of all, as a list of literals.
    pub(crate) fn names() -> String {
        Self::ALL.map(|trigger| quote_literal(trigger.name())).join(", ")
    }

    pub(crate) fn function(self) -> Function {
        match self {
            Self::Order => Function::Order,
            Self::Deleted | Self::Truncated => Function::Removal,
        }
    }

    /// Returns the statement that creates it. PostgreSQL can replace any but a constraint trigger.
    pub(crate) fn create(self, table: &TableName) -> String {
        let name = self.name();
        let function = self.function().name(table);
        let counts_row = order::condition(table);
        let table = quote_table(table);
        let trigger = match self {
            Self::Order => format!(
                "CREATE CONSTRAINT TRIGGER {name} AFTER INSERT ON {table} DEFERRABLE INITIALLY DEFERRED FOR EACH ROW
    WHEN ({counts_row})"
            ),
            // Instances of 0.7.0 run beside this trigger in a rolling update, and only their planner settings identify
            // their deletes. A role that is tuned for index scans has the first two settings, so all three must match.
            // The application's triggers and cascades inherit them from the relay's statements.
            Self::Deleted => format!(
                "CREATE OR REPLACE TRIGGER {name} AFTER DELETE ON {table} FOR EACH ROW
    WHEN (current_setting('enable_seqscan') = 'on' OR current_setting('enable_bitmapscan') = 'on'
        OR current_setting('plan_cache_mode') <> 'force_generic_plan' OR pg_trigger_depth() > 0)"
            ),
            Self::Truncated => {
                format!("CREATE OR REPLACE TRIGGER {name} BEFORE TRUNCATE ON {table} FOR EACH STATEMENT")
            }
        };
        format!("{trigger}\n    EXECUTE FUNCTION walpost.{function}()")
    }

    pub(crate) fn drop(self, table: &TableName) -> String {
        format!("DROP TRIGGER IF EXISTS {} ON {}", self.name(), quote_table(table))
    }
}

/// One of the triggers' functions. Each table has its own.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Function {
    Order,
    Removal,
}

impl Function {
    pub(crate) const ALL: [Self; 2] = [Self::Order, Self::Removal];

    /// The function of the triggers in releases up to 0.7.0.
    pub(crate) const EARLIER: &str = "record_removed_rows";

    /// Matches that name, and those of these functions for any table.
    pub(crate) const PATTERN: &str = "^((keep_order|keep_unsent)_[0-9a-f]{8}|record_removed_rows)$";

    /// Returns its name in the schema `walpost`.
    pub(crate) fn name(self, table: &TableName) -> String {
        let hash = short_hash(&quote_table(table));
        match self {
            Self::Order => format!("keep_order_{hash}"),
            Self::Removal => format!("keep_unsent_{hash}"),
        }
    }

    /// Returns what follows `CREATE FUNCTION`, with the statement that closes the function to other roles.
    pub(crate) fn definition(self, table: &TableName, quoted_body: &str) -> String {
        let name = self.name(table);
        let settings = match self {
            Self::Order => order::SETTINGS,
            // Statistics from the time of a backlog would make a TRUNCATE read all sent rows.
            Self::Removal => "SET TimeZone = 'UTC' SET enable_seqscan = off SET jit = off",
        };
        format!(
            "walpost.{name}() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp {settings} AS {quoted_body};
REVOKE ALL ON FUNCTION walpost.{name}() FROM PUBLIC"
        )
    }
}

/// From when the unsent rows of a table are protected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Since {
    /// At once, because walpost has created the table.
    Creation,
    /// Once a poller has started, because a previous relay may delete the rows that it has published.
    FirstPoll,
}

/// The bodies of one table's functions.
#[derive(Debug, Clone)]
pub(crate) struct Bodies {
    table: TableName,
    /// The unquoted name of the ID column.
    id: String,
    /// The quoted name of the key's column, unless the key is part of a JSON value.
    key: Option<String>,
    sql: Sql,
    /// Whether the application may refer to a row by its ID.
    is_application_key: bool,
    /// The quoted schemas that the functions in the table's constraints and indexes may need in their search path.
    schemas: Vec<String>,
}

impl Bodies {
    /// `shape` is `None` for a table that walpost creates.
    pub(crate) fn new(outbox: &Outbox, options: &Options, shape: Option<&Table>, schemas: Vec<String>) -> Self {
        let key = match outbox.router.source(&outbox.router.mapping().key_column) {
            Source::Column(name) => Some(quote_identifier(name)),
            _ => None,
        };
        let id = options.columns.id.clone();
        let is_key_of_layout = id == "id" && shape.is_none_or(Table::has_reference_columns);
        let is_application_key = is_key_of_layout || shape.is_some_and(|shape| shape.identity.contains(&id));
        let sql = Sql::new(outbox, options, shape);
        Self { table: outbox.table.clone(), id, key, sql, is_application_key, schemas }
    }

    pub(crate) fn of(&self, function: Function, since: Since) -> String {
        match function {
            Function::Order => self.order(),
            Function::Removal => self.removal(since),
        }
    }

    /// Returns whether a stored body is one of these. A migration tool may have changed its white space.
    pub(crate) fn includes(&self, function: Function, stored: &str) -> bool {
        self.without_spaces(function).contains(&without_spaces(stored))
    }

    /// Returns the same test as an SQL condition on `prosrc`.
    pub(crate) fn includes_sql(&self, function: Function) -> String {
        let hashes = self.without_spaces(function).map(|body| quote_literal(&short_hash(&body)));
        let stored = "convert_to(regexp_replace(prosrc, '[[:space:]]', '', 'g'), 'UTF8')";
        format!("left(encode(sha256({stored}), 'hex'), 8) IN ({})", hashes.join(", "))
    }

    fn without_spaces(&self, function: Function) -> [String; 2] {
        [Since::Creation, Since::FirstPoll].map(|since| without_spaces(&self.of(function, since)))
    }

    /// Returns the statement that ends a function on another table, or on one whose owner lacks the function's
    /// privileges. `to_regclass` would need a privilege on the schema.
    fn leave_other_tables(&self) -> String {
        let is_fired =
            if self.sql.is_partitioned { "oid IN (SELECT pg_partition_ancestors(TG_RELID))" } else { "oid = TG_RELID" };
        format!(
            "PERFORM FROM pg_class WHERE relname = {} AND relnamespace = to_regnamespace({})
        AND {is_fired} AND pg_has_role(relowner, current_user, 'USAGE'); IF NOT FOUND THEN RETURN NULL; END IF",
            quote_literal(&self.table.table),
            quote_literal(&quote_identifier(&self.table.schema))
        )
    }

    /// Deleting a scheduled row before its time cancels it. Each alternative of the count fits a partial index, so a
    /// `TRUNCATE` does not read the sent rows.
    ///
    /// An error of class 42 means that a migration has changed the table. The relay reports that, and the statement
    /// goes on.
    fn removal(&self, since: Since) -> String {
        let Sql { table, is_sent, is_open, is_dead, is_new, is_ready, is_timed, may_block, .. } = &self.sql;
        let is_due = self.sql.is_due("clock_timestamp()");
        let what = format!("cannot delete a row of {} that walpost has not published", self.table);
        let message = Problem::new(codes::POLL_DELETE_REFUSED, what).to_stored();
        // Behind a pooler, a plain `SET` would stay on the connection for other clients.
        let hint = format!(
            "Delete only the rows WHERE {is_sent}. To give up unpublished events, begin a transaction with: SET LOCAL \
             {DELETE_UNSENT} = on"
        );
        format!(
            "
DECLARE walpost_rows int8; BEGIN
    {leave_other_tables};
    IF lower(current_setting('{DELETE_UNSENT}', true)) IN ('on', 'true', '1') THEN RETURN NULL; END IF;
    IF TG_OP = 'DELETE' THEN
        IF OLD.{is_sent} THEN RETURN NULL; END IF;
        SELECT count(*) INTO walpost_rows FROM (SELECT OLD.*) AS walpost_row WHERE {is_dead} OR {is_open}
            AND ({is_new} AND {next} < 'infinity' AND NOT ({is_due})) IS NOT TRUE;
    ELSE
        SELECT count(*) INTO walpost_rows FROM {table}
        WHERE {is_ready}
            OR {is_timed}
            OR {may_block};
    END IF;
    IF walpost_rows = 0 THEN RETURN NULL; END IF;{wait_for_poller}
    IF TG_OP = 'DELETE' THEN
        RAISE restrict_violation USING MESSAGE = {message},
            HINT = {hint};
    END IF;
    SELECT walpost_rows + coalesce((obj_description(oid, 'pg_trigger')::jsonb ->> 'rows')::int8, 0) INTO walpost_rows
    FROM pg_trigger WHERE tgrelid = TG_RELID AND tgname = TG_NAME;
    EXECUTE concat('COMMENT ON TRIGGER walpost_truncated ON ', TG_RELID::regclass, ' IS ', quote_literal(
        jsonb_build_object('format_version', 1, 'rows', walpost_rows, 'role', session_user, 'time', now())));
    RETURN NULL;
EXCEPTION WHEN OTHERS THEN
    IF TG_OP = 'DELETE' AND left(SQLSTATE, 2) <> '42' THEN RAISE; END IF;
    RAISE WARNING USING MESSAGE = 'walpost cannot check whether the removed rows were published', DETAIL = SQLERRM;
    RETURN NULL;
END",
            leave_other_tables = self.leave_other_tables(),
            next = self.sql.columns.next_attempt_at,
            wait_for_poller = if since == Since::FirstPoll { self.wait_for_poller() } else { String::new() },
            message = quote_literal(&message),
            hint = quote_literal(&hint),
        )
    }

    /// Returns the statements that end a function until a poller has started. If the owner cannot safely find that out,
    /// the rows are protected.
    fn wait_for_poller(&self) -> String {
        format!(
            "
    PERFORM FROM pg_class AS own JOIN pg_namespace AS schema ON schema.oid = relnamespace
    WHERE nspname = 'walpost' AND relname = 'publisher'
        AND pg_has_role(relowner, current_user, 'USAGE') AND pg_has_role(nspowner, current_user, 'USAGE')
        AND has_schema_privilege(schema.oid, 'USAGE') AND has_any_column_privilege(own.oid, 'SELECT');
    IF FOUND THEN
        PERFORM FROM walpost.publisher WHERE source = {};
        IF NOT FOUND THEN RETURN NULL; END IF;
    END IF;",
            quote_literal(&format!("table {}", self.table))
        )
    }
}

fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}
