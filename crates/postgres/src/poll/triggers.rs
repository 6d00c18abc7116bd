//! Defines the triggers of a polled table. They run inside the application's transactions.
//!
//! - `walpost_order` gives a row a new ID at the commit, if a higher one of its key may have committed first. A writer
//!   holds its locks until after that, so writers that conflict on any lock get a key's IDs in commit order.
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
//! - **Use no `%`, `?` or `$`**, which migration tools take for placeholders.

use sha2::{Digest as _, Sha256};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::json_field::Source;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::Options;
use super::sql::Sql;
use crate::admin::inspect::Table;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};

/// The setting with which a session may remove unsent rows.
pub(crate) const DELETE_UNSENT: &str = "walpost.delete_unsent";

/// The distance from a row's ID to the highest one, from which a transaction searches only once for all its rows.
const MANY_IDS: u32 = 200;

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
        let table = quote_table(table);
        let trigger = match self {
            Self::Order => format!(
                "CREATE CONSTRAINT TRIGGER {name} AFTER INSERT ON {table} DEFERRABLE INITIALLY DEFERRED FOR EACH ROW"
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
        let hash = Sha256::digest(quote_table(table));
        let hash = u32::from_be_bytes(hash.first_chunk().copied().unwrap_or_default());
        match self {
            Self::Order => format!("keep_order_{hash:08x}"),
            Self::Removal => format!("keep_unsent_{hash:08x}"),
        }
    }

    /// Returns what follows `CREATE FUNCTION`, with the statement that closes the function to other roles.
    pub(crate) fn definition(self, table: &TableName, quoted_body: &str) -> String {
        let name = self.name(table);
        let settings = match self {
            // The timeout ends before PostgreSQL looks for a deadlock. A sequential scan would make serializable
            // transactions conflict.
            Self::Order => "SET lock_timeout = '100ms' SET enable_seqscan = off SET jit = off",
            Self::Removal => "SET TimeZone = 'UTC'",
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
    /// The columns by which the planner can find a row's partition. `None` if the table is not partitioned.
    partition_key: Option<Vec<String>>,
}

impl Bodies {
    /// `shape` is `None` for a table that walpost creates.
    pub(crate) fn new(outbox: &Outbox, options: &Options, shape: Option<&Table>, partition_key: Vec<String>) -> Self {
        let key = match outbox.router.source(&outbox.router.mapping().key_column) {
            Source::Column(name) => Some(quote_identifier(name)),
            _ => None,
        };
        Self {
            table: outbox.table.clone(),
            id: options.columns.id.clone(),
            key,
            sql: Sql::new(outbox, options, shape),
            partition_key: shape.is_some_and(|shape| shape.kind == 'p').then_some(partition_key),
        }
    }

    pub(crate) fn of(&self, function: Function, since: Since) -> String {
        match function {
            Function::Order => self.order(),
            Function::Removal => self.removal(since),
        }
    }

    /// Returns whether a stored body is one of these. A migration tool may have changed its white space.
    pub(crate) fn includes(&self, function: Function, stored: &str) -> bool {
        let without_spaces = |text: &str| text.split_whitespace().collect::<String>();
        let stored = without_spaces(stored);
        [Since::Creation, Since::FirstPoll].iter().any(|since| without_spaces(&self.of(function, *since)) == stored)
    }

    /// Returns the statement that ends a function on another table, or on one whose owner lacks the function's
    /// privileges. `to_regclass` would need a privilege on the schema.
    fn leave_other_tables(&self) -> String {
        let is_fired = match self.partition_key {
            Some(_) => "oid IN (SELECT pg_partition_ancestors(TG_RELID))",
            None => "oid = TG_RELID",
        };
        format!(
            "PERFORM FROM pg_class WHERE relname = {} AND relnamespace = to_regnamespace({})
        AND {is_fired} AND pg_has_role(relowner, current_user, 'USAGE');
    IF NOT FOUND THEN RETURN NULL; END IF",
            quote_literal(&self.table.table),
            quote_literal(&quote_identifier(&self.table.schema))
        )
    }

    /// A row keeps its ID if no higher one has been drawn, or if no other transaction has committed one with its key.
    /// Only `READ COMMITTED` can see the latter. A search through many IDs ignores the key, so that it holds for all
    /// later rows of the transaction.
    ///
    /// Otherwise one statement renumbers the row and all later rows of its transaction. They thus keep their order if
    /// that statement fails, or if `COPY` fires the triggers partition by partition. A setting with the function's name
    /// has the range of IDs that need no further work.
    ///
    /// Two cases update only the row itself, by `ctid`. An index lookup would make serializable transactions conflict.
    /// It would also lock every partition, which the last row of a transaction does not need.
    ///
    /// A deferred foreign key to the ID would fail the commit, so the function looks for one that is newer than itself.
    fn order(&self) -> String {
        let Sql { table, columns, .. } = &self.sql;
        let id = &columns.id;
        let setting = quote_literal(&format!("walpost.{}", Function::Order.name(&self.table)));
        let is_far = format!("walpost_last - NEW.{id} >= {MANY_IDS}");
        // `NEW` may have an outdated key if the row was updated. `IS TRUE` keeps the planner from an index on the key.
        let is_rival = match &self.key {
            Some(key) => format!(
                "({is_far} OR {key}::text = NEW.{key}::text
                OR NOT EXISTS (SELECT FROM {table} WHERE ctid = NEW.ctid)) IS TRUE"
            ),
            None => "true".to_owned(),
        };
        let mut is_alone = "current_setting('transaction_isolation') = 'serializable'".to_owned();
        if self.partition_key.is_some() {
            is_alone += &format!(" OR NEW.{id} = currval(walpost_sequence)");
        }
        format!(
            "
DECLARE walpost_sequence regclass; walpost_last int8; walpost_alone boolean; walpost_row tid; walpost_xid int8; BEGIN
    {leave_other_tables};
    walpost_sequence := pg_get_serial_sequence({name}, {column});
    walpost_last := coalesce(pg_sequence_last_value(walpost_sequence), 0);
    IF NEW.{id} >= walpost_last THEN RETURN NULL; END IF;
    IF NEW.{id}::int8 <@ nullif(current_setting({setting}, true), '')::int8range THEN RETURN NULL; END IF;
    walpost_alone := {is_alone};
    IF NOT walpost_alone AND current_setting('transaction_isolation') = 'read committed' THEN
        PERFORM FROM {table} WHERE {id} > NEW.{id} AND xmin <> NEW.xmin
            AND {is_rival} LIMIT 1;
        IF NOT FOUND THEN
            IF {is_far} THEN
                PERFORM set_config({setting}, int8range(NEW.{id}, walpost_last, '[]')::text, true);
            END IF;
            RETURN NULL;
        END IF;
    END IF;
    PERFORM FROM pg_trigger JOIN pg_constraint ON pg_constraint.oid = tgconstraint
        JOIN pg_attribute ON attrelid = confrelid AND attnum = ANY (confkey)
    WHERE tgrelid = TG_RELID AND confrelid = TG_RELID AND attname = {column};
    IF FOUND THEN RETURN NULL; END IF;
    IF walpost_alone THEN
        {renumber_row};
        RETURN NULL;
    END IF;
    {renumber_later_rows};
    PERFORM set_config({setting}, int8range(NEW.{id}, walpost_last, '[]')::text, true);
    RETURN NULL;
EXCEPTION WHEN serialization_failure THEN RAISE; WHEN OTHERS THEN
    PERFORM set_config({setting}, '(,)', true);
    RAISE WARNING USING MESSAGE = 'walpost cannot order the events of this commit', DETAIL = SQLERRM;
    RETURN NULL;
END",
            leave_other_tables = self.leave_other_tables(),
            renumber_row = self.renumber_row(),
            renumber_later_rows = self.renumber_later_rows(),
            name = quote_literal(&quote_table(&self.table)),
            column = quote_literal(&self.id),
        )
    }

    /// `currtid2` finds a row that the transaction has updated. `DEFAULT` is NULL in a partition that was attached.
    fn renumber_row(&self) -> String {
        let Sql { table, columns, .. } = &self.sql;
        let id = &columns.id;
        let update = format!("UPDATE {table} SET {id} = nextval(walpost_sequence)");
        let mut statements = format!(
            "walpost_row := currtid2(TG_RELID::regclass::text, NEW.ctid);
        {update} WHERE ctid = walpost_row"
        );
        if let Some(key) = &self.partition_key {
            statements += " AND tableoid = TG_RELID";
            for column in key.iter().map(|name| quote_identifier(name)) {
                statements += &format!(" AND {column} = NEW.{column}");
            }
            // The transaction may have changed the row's partition key.
            statements += &format!(";\n        IF NOT FOUND THEN {update} WHERE {id} = NEW.{id}; END IF");
        }
        statements
    }

    /// A visible row whose transaction is still in progress belongs to this one, or to one of its savepoints.
    fn renumber_later_rows(&self) -> String {
        let Sql { table, columns, .. } = &self.sql;
        let id = &columns.id;
        format!(
            "walpost_xid := pg_current_xact_id()::text;
    WITH walpost_own AS MATERIALIZED (
        SELECT walpost_old, nextval(walpost_sequence) AS walpost_new
        FROM (SELECT {id} AS walpost_old FROM {table} WHERE {id} >= NEW.{id} AND 'in progress' = pg_xact_status(
            (walpost_xid + (xmin::text::int8 - walpost_xid)::bit(32)::int4)::text::xid8) ORDER BY 1) AS walpost_sorted)
    UPDATE {table} SET {id} = walpost_new FROM walpost_own WHERE {id} = walpost_old AND {id} >= NEW.{id}"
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
