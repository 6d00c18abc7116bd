//! Builds the function of `walpost_order`, which gives a transaction's rows new IDs at its commit.
//!
//! Its work is linear in the transaction's own rows. It locks only their partitions, and writes in one subtransaction.
//!
//! 1. The trigger's `WHEN` clause runs at each insert, and counts the rows in a setting.
//! 2. At the commit, the function runs once for each row. It counts down, and adds the row's `ctid` to a list.
//! 3. The last call finds the listed rows by `ctid`. If another transaction has drawn a higher ID, one statement gives
//!    them new ones. They thus keep their order if that statement fails, or if `COPY` has fired the triggers partition
//!    by partition.
//!
//! # Design decisions
//!
//! - **Keep the list in settings**, which roll back to a savepoint together with the queued triggers. Appending copies
//!   a setting, so the list has four levels, and a full one moves into the next. Each is 32 times as long as the one
//!   before. The last holds about five million rows, which are then renumbered early.
//! - **Trust no entry of the list**, because any session can change a setting. A row counts only if it belongs to the
//!   outbox and to this transaction.
//! - **Find rows by `ctid`**, which needs no index or statistics, and makes no serializable transactions conflict.
//!   `currtid2` follows the transaction's own updates.
//! - **Search other rows only within a fixed number of IDs.** A search spares a write, but must not grow with the
//!   table. Only `READ COMMITTED` can see the rows that have committed meanwhile, and a partitioned table is never
//!   searched.

use walpost_core::table::TableName;

use super::{Bodies, Function};
use crate::client::identifier::{quote_literal, quote_table};
use crate::objects::outboxes::{ID_INDEX, name_with};
use crate::poll::sql::Sql;

/// How many IDs of other transactions a commit with one row searches for its key.
const NEAR_IDS: u32 = 200;

/// The same for any commit, if the ID is the application's key.
const NEAR_KEYS: u32 = 10_000;

const IS_READ_COMMITTED: &str = "current_setting('transaction_isolation') = 'read committed'";

/// The function's settings. The timeout ends before PostgreSQL looks for a deadlock. The others leave the planner only
/// the intended plans, whatever the statistics and the session's settings are.
pub(super) const SETTINGS: &str = "SET lock_timeout = '100ms' SET plan_cache_mode = force_generic_plan
SET jit = off SET enable_seqscan = off SET enable_sort = off SET enable_tidscan = on SET enable_nestloop = on";

/// The setting with which a transaction's new rows keep the IDs that it gives them.
pub(crate) const KEEP_IDS: &str = "walpost.keep_ids";

/// Returns the trigger's `WHEN` condition.
pub(super) fn condition(table: &TableName) -> String {
    let setting = setting(table);
    format!(
        "CASE WHEN lower(current_setting('{KEEP_IDS}', true)) IN ('on', 'true', '1') THEN false
        ELSE set_config('{setting}', (concat('0', current_setting('{setting}', true))::int8 + 1)::text, true) IS NOT NULL END"
    )
}

/// Returns the setting that counts the rows whose trigger has yet to run.
fn setting(table: &TableName) -> String {
    format!("walpost.{}", Function::Order.name(table))
}

/// How a statement refers to the function's variables.
struct Variables {
    sequence: &'static str,
    /// The highest ID that has been drawn.
    last: &'static str,
    xid: &'static str,
}

const NAMES: Variables = Variables { sequence: "walpost_sequence", last: "walpost_last", xid: "walpost_xid" };
const PARAMETERS: Variables = Variables { sequence: "$1", last: "$2", xid: "$3" };

impl Bodies {
    pub(super) fn order(&self) -> String {
        let variables = "\n    walpost_tables oid[]; walpost_query text; walpost_batch record;";
        let body = format!(
            include_str!("order.sql"),
            setting = setting(&self.table),
            entry = self.entry(),
            variables = if self.sql.is_partitioned { variables } else { "" },
            widen_search_path = self.widen_search_path(),
            leave_other_tables = self.leave_other_tables().replace('\n', "\n    "),
            table_name = quote_literal(&quote_table(&self.table)),
            id_name = quote_literal(&self.id),
            keep_single_row = self.keep_single_row(),
            renumber = if self.sql.is_partitioned { self.renumber_in_partitions() } else { self.renumber_in_table() },
        );
        body.trim_end().to_owned()
    }

    /// Returns whether a stored function renumbers this ID column. It may be an earlier release's.
    pub(crate) fn is_renumbered_by(&self, stored: &str) -> bool {
        stored.contains(&format!("{}, {})", quote_literal(&quote_table(&self.table)), quote_literal(&self.id)))
    }

    /// Returns the new row's entry in the list.
    fn entry(&self) -> &'static str {
        if self.sql.is_partitioned { "concat(TG_RELID, ':', NEW.ctid)" } else { "NEW.ctid" }
    }

    /// The function's own `SET` clause undoes this at its end.
    fn widen_search_path(&self) -> String {
        if self.schemas.is_empty() {
            return String::new();
        }
        format!("\n        SET LOCAL search_path = pg_catalog, {}, pg_temp;", self.schemas.join(", "))
    }

    /// Returns the statement that ends most commits: their only row has the highest ID, or no higher one of its key has
    /// committed. A row that was updated has another `ctid`, and may have another key.
    fn keep_single_row(&self) -> String {
        let Sql { table, columns, is_partitioned, .. } = &self.sql;
        let id = &columns.id;
        let is_single = format!("walpost_rows = {}::text", self.entry());
        let keep_highest = format!("IF {is_single} AND NEW.{id} >= walpost_last THEN RETURN NULL; END IF");
        if *is_partitioned {
            return keep_highest;
        }
        // An ORM's migration can drop walpost's index, but keeps that of its own key.
        let mut has_index = String::new();
        if !self.is_application_key {
            let index = TableName { schema: self.table.schema.clone(), table: name_with(&self.table, ID_INDEX) };
            has_index = format!(" AND to_regclass({}) IS NOT NULL", quote_literal(&quote_table(&index)));
        }
        let (key, is_rival) = match &self.key {
            Some(key) => (format!(", {key}"), format!(" WHERE {id} = NEW.{id} OR {key}::text = NEW.{key}::text")),
            None => (String::new(), String::new()),
        };
        format!(
            "{keep_highest};
        IF {is_single} AND walpost_last - NEW.{id} < {NEAR_IDS}
            AND {IS_READ_COMMITTED}{has_index}
            AND (SELECT bool_and(ctid = NEW.ctid) FROM (SELECT ctid, {id}{key} FROM {table} AS walpost_outbox
                WHERE {id} BETWEEN NEW.{id} AND walpost_last ORDER BY {id} LIMIT {NEAR_IDS}) AS walpost_near
               {is_rival}) THEN RETURN NULL; END IF"
        )
    }

    fn renumber_in_table(&self) -> String {
        let Sql { table, columns, .. } = &self.sql;
        let rows = format!(
            "ARRAY(SELECT currtid2({}, string_to_table(walpost_rows, ' ')::tid))",
            quote_literal(&quote_table(&self.table))
        );
        format!(
            "{leave_if_referenced};
        WITH walpost_own AS MATERIALIZED ({select} FROM {table}
            WHERE ctid = ANY ({rows})
            AND {is_own}),
        {numbers}
        UPDATE {table} SET {id} = walpost_new FROM walpost_numbers WHERE ctid = walpost_row",
            leave_if_referenced = self.leave_if_referenced("TG_RELID"),
            select = self.select_own(),
            is_own = is_own(&NAMES),
            numbers = self.numbers(&NAMES),
            id = columns.id,
        )
    }

    /// A statement on the table itself would lock all its partitions, so these name each one that has a row.
    fn renumber_in_partitions(&self) -> String {
        let id = &self.sql.columns.id;
        let select = quote_literal(&format!("{}, tableoid AS walpost_table FROM ONLY ", self.select_own()));
        let is_own = quote_literal(&format!(") AND {}", is_own(&PARAMETERS)));
        let batches = quote_literal(&format!(
            "),
        {}
        SELECT walpost_table::regclass, array_agg(walpost_row) AS walpost_tids, array_agg(walpost_new) AS walpost_ids
        FROM walpost_numbers GROUP BY 1",
            self.numbers(&PARAMETERS)
        ));
        let update = quote_literal(&format!(
            " SET {id} = walpost_new
                FROM unnest($1, $2) AS walpost_numbers (walpost_row, walpost_new) WHERE ctid = walpost_row"
        ));
        format!(
            "SELECT array_agg(relation), string_agg(concat({select},
            relation::regclass, ' WHERE ctid = ANY (', quote_literal(tids),
            {is_own}), ' UNION ALL ')
        INTO walpost_tables, walpost_query
        FROM (SELECT relation, array_agg(currtid2(relation::regclass::text, split_part(entry, ':', 2)::tid)) AS tids
            FROM string_to_table(walpost_rows, ' ') AS entry, CAST(split_part(entry, ':', 1) AS oid) AS relation
            GROUP BY relation) AS listed
        WHERE {name}::regclass IN (SELECT pg_partition_ancestors(relation));
        {leave_if_referenced};
        FOR walpost_batch IN EXECUTE concat('WITH walpost_own AS MATERIALIZED (', walpost_query, {batches})
            USING walpost_sequence, walpost_last, walpost_xid
        LOOP
            EXECUTE concat('UPDATE ONLY ', walpost_batch.walpost_table, {update})
            USING walpost_batch.walpost_tids, walpost_batch.walpost_ids;
        END LOOP",
            name = quote_literal(&quote_table(&self.table)),
            leave_if_referenced = self.leave_if_referenced("ANY (walpost_tables)"),
        )
    }

    /// A deferred foreign key to the ID would fail the commit, so the function looks for one that is newer than itself.
    fn leave_if_referenced(&self, tables: &str) -> String {
        format!(
            "IF EXISTS (SELECT FROM pg_trigger JOIN pg_constraint ON pg_constraint.oid = tgconstraint
            JOIN pg_attribute ON attrelid = confrelid AND attnum = ANY (confkey)
            WHERE tgrelid = {tables} AND confrelid = tgrelid AND attname = {}) THEN RETURN NULL; END IF",
            quote_literal(&self.id)
        )
    }

    /// Returns the `SELECT` clause of `walpost_own`, which has the transaction's rows.
    fn select_own(&self) -> String {
        let select = format!("SELECT ctid AS walpost_row, {} AS walpost_old", self.sql.columns.id);
        if !self.is_application_key {
            return select;
        }
        format!(
            "{select}, {} AS walpost_key,
            ({}) IS FALSE AS walpost_scheduled",
            self.key_text(),
            self.sql.is_due("clock_timestamp()")
        )
    }

    /// All rows count as one key if that is part of a JSON value.
    fn key_text(&self) -> String {
        self.key.as_ref().map_or_else(|| "''::text".to_owned(), |key| format!("{key}::text"))
    }

    /// Returns the expression `walpost_numbers`, which has those of the transaction's rows that get a new ID.
    fn numbers(&self, variables: &Variables) -> String {
        let Variables { sequence, last, .. } = variables;
        let others = format!("{last} - min(walpost_old) + 1 - count(*)");
        let mut chosen = format!("walpost_own WHERE (SELECT {others} FROM walpost_own) > 0");
        if self.is_application_key {
            chosen = self.chosen_keys(&others, last);
        }
        format!(
            "walpost_numbers AS MATERIALIZED (SELECT *, nextval({sequence}) AS walpost_new FROM (
            SELECT * FROM {chosen}
            ORDER BY walpost_old) AS walpost_sorted)"
        )
    }

    /// Chooses as few rows as possible, because the application may hold their IDs. `others` counts the higher IDs of
    /// other transactions.
    ///
    /// A scheduled row keeps its ID, so that the application can cancel it. So do the earlier rows of its key, which it
    /// would otherwise overtake.
    fn chosen_keys(&self, others: &str, last: &str) -> String {
        let mut first = "walpost_first".to_owned();
        if !self.sql.is_partitioned {
            first = format!(
                "CASE WHEN walpost_others > {NEAR_KEYS} OR NOT {IS_READ_COMMITTED} THEN walpost_first
                ELSE ({}) END",
                self.first_overtaken(last)
            );
        }
        format!(
            "(SELECT *, bool_or(walpost_scheduled) OVER (PARTITION BY walpost_key ORDER BY walpost_old DESC)
                AS walpost_stays FROM walpost_own) AS walpost_marked
            WHERE NOT walpost_stays AND walpost_old >= (
                SELECT {first}
                FROM (SELECT min(walpost_old) AS walpost_first, {others} AS walpost_others FROM walpost_own)
                    AS walpost_span WHERE walpost_others > 0)"
        )
    }

    /// Returns a query for the transaction's lowest ID above which another transaction has committed its key.
    fn first_overtaken(&self, last: &str) -> String {
        let Sql { table, columns, .. } = &self.sql;
        let id = &columns.id;
        format!(
            "SELECT min(walpost_lowest) FROM (
                    SELECT min(walpost_number) FILTER (WHERE walpost_is_own) AS walpost_lowest,
                        max(walpost_number) FILTER (WHERE NOT walpost_is_own) AS walpost_rival
                    FROM (SELECT {id} AS walpost_number, {key} AS walpost_key,
                            {id} IN (SELECT walpost_old FROM walpost_own) AS walpost_is_own
                        FROM {table} WHERE {id} BETWEEN walpost_first AND {last} ORDER BY {id}) AS walpost_near
                    GROUP BY walpost_key) AS walpost_keys WHERE walpost_lowest < walpost_rival",
            key = self.key_text(),
        )
    }
}

/// A visible row whose transaction is still in progress belongs to this one, or to one of its savepoints.
fn is_own(Variables { xid, .. }: &Variables) -> String {
    format!("pg_xact_status(({xid} + (xmin::text::int8 - {xid})::bit(32)::int4)::text::xid8) = 'in progress'")
}
