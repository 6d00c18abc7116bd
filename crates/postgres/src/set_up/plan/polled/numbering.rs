//! Adds the ID column where a plain identity column would be wrong.
//!
//! Existing rows are numbered in the order of their times. An identity column would number them in physical order, in
//! which an updated row comes after newer ones. The rows that are already sent need that order too, for a replay.
//!
//! # Design decisions
//!
//! - **Fill the column while PostgreSQL rewrites the table.** An `UPDATE` would insert each row into each index, and
//!   double the table.
//! - **Sort the rows before the lock.** Under the lock, only the rows from the earliest time that has been written
//!   since are sorted again. Those are usually the last few seconds' worth.
//! - **Hand the numbers out through cursors.** A rewrite reads the rows in physical order, so two scratch tables list
//!   them in that order. A lookup for each row would take three times as long, and an array would need memory for all
//!   rows.

use walpost_core::codes;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::table::TableName;

use super::TablePlanner;
use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};
use crate::set_up::access::foreign_code::{ForeignCode, Part};
use crate::set_up::polled_table::name_with;

/// The first version in which partitions share the identity column of their table.
const SHARED_IDENTITY_VERSION: i32 = 170_000;

/// The sorts get as much memory as that of an index would. Each scan must start at the first page.
const SETTINGS: &str = "SET LOCAL synchronize_seqscans = off; SET LOCAL DateStyle = ISO;
SELECT set_config('work_mem', current_setting('maintenance_work_mem'), true),
    set_config('walpost.oldest_running', pg_snapshot_xmin(pg_current_snapshot())::xid::text, true)";

/// The body of the function that returns a row's number. It passes the rows that were deleted or numbered again.
const NEXT_NUMBER: &str = "
DECLARE
    listed_leaf oid; listed_place tid; number int8;
BEGIN
    LOOP
        FETCH numbers INTO listed_leaf, listed_place, number;
        IF listed_place = place AND listed_leaf = leaf THEN RETURN number; END IF;
        IF NOT FOUND THEN
            RAISE 'cannot number the row % of %, because this role does not see it', place, leaf::regclass
                USING HINT = 'Run init as a role that bypasses row-level security.';
        END IF;
    END LOOP;
END";

/// The statements that add the ID column, in a rewrite of the table.
pub(super) struct Numbering {
    /// What they do, as a phrase that starts with a verb.
    pub(super) description: String,
    /// Those that run while the application can still write.
    pub(super) before_lock: Option<String>,
    pub(super) sql: String,
}

/// The quoted names of the objects that exist only in the numbering's transaction.
struct Scratch {
    /// The numbers of the rows that the first sort has seen.
    early: String,
    /// The numbers of the rows that are sorted under the lock.
    late: String,
    function: String,
}

impl Scratch {
    fn beside(table: &TableName) -> Self {
        let name = |suffix| quote_table(&TableName { schema: table.schema.clone(), table: name_with(table, suffix) });
        Self { early: name("_walpost_early"), late: name("_walpost_late"), function: name("_walpost_number") }
    }
}

impl TablePlanner<'_> {
    /// Returns how to add the ID column, unless an identity column will do. `clauses` are further changes of the table,
    /// each after a comma, which share its rewrite.
    pub(super) fn numbering(&mut self, clauses: &str) -> Option<Numbering> {
        if self.facts.has_rows
            && self.shape.heirs.is_empty()
            && let Some(time) = self.time_to_number_by()
        {
            self.refuse_foreign_code();
            return Some(self.by_time(&time, clauses));
        }
        if self.supports_identity() { None } else { Some(self.serial(clauses)) }
    }

    /// The sorts apply the table's policies with this role's privileges, and their planner can call the functions of
    /// its indexes and constraints.
    fn refuse_foreign_code(&mut self) {
        let can_run = |code: &&ForeignCode| !matches!(code.part, Part::Default | Part::Trigger);
        let Some(code) = self.facts.foreign_code.iter().find(can_run) else { return };
        let message = format!("numbering the rows would run {code} with this role's privileges");
        let remedy = "run this command with the URL of the table's owner in WALPOST_SOURCE__URL";
        self.refuse(codes::FOREIGN_CODE, &message, remedy);
    }

    /// Returns whether an identity column would also fill the rows that are inserted straight into a partition.
    fn supports_identity(&self) -> bool {
        self.shape.kind != 'p' || self.version >= SHARED_IDENTITY_VERSION
    }

    /// Adds an ID column with a sequence as its default, which numbers any rows in physical order.
    fn serial(&self, clauses: &str) -> Numbering {
        let id = quote_identifier(&self.options.columns.id);
        let table = quote_table(&self.outbox.table);
        let sql = format!("ALTER TABLE {table} ADD COLUMN {id} bigserial{clauses};\n{}", self.share_sequence());
        Numbering { description: format!("adds the column {id}"), before_lock: None, sql }
    }

    /// Returns the statements that fill the existing ID column of new rows from a sequence.
    fn fill_from_sequence(&self) -> String {
        let table = quote_table(&self.outbox.table);
        let id = quote_identifier(&self.options.columns.id);
        if self.supports_identity() {
            return format!("ALTER TABLE {table} ALTER COLUMN {id} ADD GENERATED BY DEFAULT AS IDENTITY");
        }
        // A sequence must have the owner of the column that it belongs to.
        let name = name_with(&self.outbox.table, "_walpost_id_seq");
        let sequence = quote_table(&TableName { schema: self.outbox.table.schema.clone(), table: name });
        let give_to_owner = format!(
            "EXECUTE format('ALTER SEQUENCE %s OWNER TO %s', {}, \
             (SELECT relowner::regrole FROM pg_class WHERE oid = {}::regclass))",
            quote_literal(&sequence),
            quote_literal(&table)
        );
        let statements = [
            format!("CREATE SEQUENCE {sequence}"),
            do_block("", &give_to_owner),
            format!("ALTER SEQUENCE {sequence} OWNED BY {table}.{id}"),
            format!("ALTER TABLE {table} ALTER COLUMN {id} SET DEFAULT nextval({})", quote_literal(&sequence)),
            self.share_sequence(),
        ];
        statements.join(";\n")
    }

    /// Returns the statement that lets every writer use the ID's sequence, as it could use that of an identity column.
    fn share_sequence(&self) -> String {
        let grant = format!("EXECUTE format('GRANT USAGE ON SEQUENCE %s TO PUBLIC', {})", self.sequence_of_id());
        do_block("", &grant)
    }

    fn sequence_of_id(&self) -> String {
        let table = quote_literal(&quote_table(&self.outbox.table));
        format!("pg_get_serial_sequence({table}, {})", quote_literal(&self.options.columns.id))
    }

    /// Returns the quoted time column, and adds a note about the rows whose order it cannot show.
    fn time_to_number_by(&mut self) -> Option<String> {
        let Some(time) = &self.options.order_column else {
            let message = "the table has no time column, so its rows are numbered in physical order, which can reorder \
                           the unsent events of a key";
            let remedy =
                "set time_column in [[outbox]] to a timestamp column, or let the old relay publish those rows first";
            self.report(Severity::Note, codes::POLL_ROWS_UNORDERED, message, remedy);
            return None;
        };
        let message = format!(
            "rows with the same value in \"{time}\" are numbered by their last write, so a row that was updated can \
             follow a later event of its key"
        );
        self.report(
            Severity::Note,
            codes::POLL_ROWS_UNORDERED,
            &message,
            "if the old relay has updated unsent rows, let it publish them first",
        );
        Some(quote_identifier(time))
    }

    fn by_time(&self, time: &str, clauses: &str) -> Numbering {
        let table = quote_table(&self.outbox.table);
        let id = quote_identifier(&self.options.columns.id);
        let scratch = Scratch::beside(&self.outbox.table);
        let Scratch { early, late, function } = &scratch;
        let before_lock = [
            SETTINGS.to_owned(),
            format!("CREATE UNLOGGED TABLE {early} AS {}", self.numbered_rows(time, "true")),
            format!("CREATE UNLOGGED TABLE {late} (LIKE {early})"),
            format!("SELECT set_config('walpost.last_number', count(*)::text, true) FROM {early}"),
            format!(
                "CREATE FUNCTION {function}(numbers refcursor, leaf oid, place tid) RETURNS int8 LANGUAGE plpgsql \
                 AS $${NEXT_NUMBER} $$"
            ),
        ];
        let statements = [
            format!("ALTER TABLE {table} ADD COLUMN {id} bigint"),
            self.rewrite(time, &scratch, clauses),
            self.fill_from_sequence(),
            format!(
                "SELECT setval({}, greatest(current_setting('walpost.last_number')::int8 + count(*), 1)) FROM {late}",
                self.sequence_of_id()
            ),
            format!("DROP FUNCTION {function}(refcursor, oid, tid); DROP TABLE {early}, {late}"),
        ];
        Numbering {
            description: format!("adds the column {id} and numbers the rows by {time}"),
            before_lock: Some(before_lock.join(";\n")),
            sql: statements.join(";\n"),
        }
    }

    /// Returns the block that numbers the late rows, and rewrites the table.
    fn rewrite(&self, time: &str, Scratch { early, late, function }: &Scratch, clauses: &str) -> String {
        let table = quote_table(&self.outbox.table);
        let id = quote_identifier(&self.options.columns.id);
        let rows = self.rows();
        let late_rows = self.numbered_rows(time, &format!("(o.{time} < walpost_boundary.time) IS NOT TRUE"));
        // `ALTER TABLE` takes no variables, so they are put between these parts as literals. The casts keep another
        // role's function of the same name from being a better match.
        let parts = [
            format!("ALTER TABLE {table} ALTER COLUMN {id} TYPE bigint USING CASE WHEN {time} < "),
            format!(
                " THEN {function}('walpost_early'::refcursor, tableoid, ctid)
        ELSE {function}('walpost_late'::refcursor, tableoid, ctid) + "
            ),
            format!(" END,\n    ALTER COLUMN {id} SET NOT NULL{clauses}"),
        ];
        let [start, middle, end] = parts.map(|part| quote_literal(&part));
        // The boundary is the earliest time of a row that the first sort may not have seen.
        let body = format!(
            "SELECT coalesce(min(o.{time}), 'infinity') AS time INTO walpost_boundary FROM {rows} AS o
WHERE age(o.xmin) <= (SELECT age(current_setting('walpost.oldest_running')::xid));
INSERT INTO {late} {late_rows};
OPEN walpost_early NO SCROLL FOR SELECT * FROM {early};
OPEN walpost_late NO SCROLL FOR SELECT * FROM {late};
EXECUTE {start} || quote_literal(walpost_boundary.time)
    || {middle} || current_setting('walpost.last_number')
    || {end};
CLOSE walpost_early;
CLOSE walpost_late"
        );
        let variables = "walpost_boundary record;
walpost_early refcursor := 'walpost_early';
walpost_late refcursor := 'walpost_late';";
        do_block(variables, &body)
    }

    fn rows(&self) -> String {
        let table = quote_table(&self.outbox.table);
        if self.shape.kind == 'p' { table } else { format!("ONLY {table}") }
    }

    /// Returns the query that numbers some rows from 1, and lists them in the order in which a rewrite reads them.
    fn numbered_rows(&self, time: &str, condition: &str) -> String {
        let mut source = format!("{} AS o", self.rows());
        let mut order = "o.ctid";
        if self.shape.kind == 'p' {
            // This function and `ALTER TABLE` both take the order of the partitions from `find_all_inheritors`.
            let table = quote_literal(&quote_table(&self.outbox.table));
            source += &format!(" JOIN pg_partition_tree({table}) WITH ORDINALITY AS tree ON tree.relid = o.tableoid");
            order = "tree.ordinality, o.ctid";
        }
        // Rows with the same time are usually those of one transaction, and `cmin` counts its statements.
        format!(
            "SELECT o.tableoid AS leaf, o.ctid AS place,
        row_number() OVER (ORDER BY o.{time}, age(o.xmin) DESC, o.cmin::text::int8, o.ctid) AS number
    FROM {source} WHERE {condition} ORDER BY {order}"
        )
    }
}
