//! Defines the triggers of a polled table. They run inside the application's transactions.
//!
//! - `walpost_order` gives a row a new ID at the commit, if a higher one of its key may have committed first. A writer
//!   holds its locks until after that, so writers that conflict on any lock get a key's IDs in commit order. [`order`]
//!   explains how.
//! - `walpost_deleted` refuses the `DELETE` of an unsent row.
//! - `walpost_truncated` refuses their `TRUNCATE` once a relay has polled the table. Test suites truncate every table, so
//!   until then it only counts the removed rows, in its own comment.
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
mod removal;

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

/// The condition that a session is the relay's. The application's triggers and cascades inherit these settings from the
/// relay's statements, so it counts only for a statement's own rows.
///
/// An instance of 0.8.0 can run beside this trigger in a rolling update, and lacks the first setting. It is known by its
/// planner settings, and by a name or a search path that no tuned role of the application has.
const IS_RELAY: &str = "current_setting('walpost.delete_unsent', true) = 'relay'
        OR current_setting('enable_seqscan') = 'off' AND current_setting('enable_bitmapscan') = 'off'
        AND current_setting('plan_cache_mode') = 'force_generic_plan'
        AND (starts_with(current_setting('application_name'), 'walpost') OR current_setting('search_path') = 'pg_catalog')";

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

    /// Returns the statements that create it. PostgreSQL can replace any but a constraint trigger.
    pub(crate) fn create(self, table: &TableName) -> String {
        let name = self.name();
        let call = format!("EXECUTE FUNCTION walpost.{}()", self.function().name(table));
        let counts_row = order::condition(table);
        let table = quote_table(table);
        // Clean-up scripts set `session_replication_role` to get past foreign keys.
        match self {
            Self::Order => format!(
                "CREATE CONSTRAINT TRIGGER {name} AFTER INSERT ON {table} DEFERRABLE INITIALLY DEFERRED FOR EACH ROW
    WHEN ({counts_row})
    {call}"
            ),
            Self::Deleted => format!(
                "CREATE OR REPLACE TRIGGER {name} AFTER DELETE ON {table} FOR EACH ROW
    WHEN (pg_trigger_depth() > 0 OR ({IS_RELAY}) IS NOT TRUE)
    {call};
ALTER TABLE {table} ENABLE ALWAYS TRIGGER {name}"
            ),
            Self::Truncated => format!(
                "CREATE OR REPLACE TRIGGER {name} BEFORE TRUNCATE ON {table} FOR EACH STATEMENT
    {call};
ALTER TABLE ONLY {table} ENABLE ALWAYS TRIGGER {name}"
            ),
        }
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

    /// Matches that name, and for any table those of these functions and of WAL mode's trigger.
    pub(crate) const PATTERN: &str = "^((keep_order|keep_unsent|keep_values)_[0-9a-f]{8}|record_removed_rows)$";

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
    /// At once against a plain `DELETE`, because walpost has created the table.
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
    /// The statuses of the rows that are not meant to be published.
    ignored_statuses: Vec<String>,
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
        let ignored_statuses = options.ignored_statuses.clone();
        Self { table: outbox.table.clone(), id, key, sql, is_application_key, schemas, ignored_statuses }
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
}

fn without_spaces(text: &str) -> String {
    text.split_whitespace().collect()
}
