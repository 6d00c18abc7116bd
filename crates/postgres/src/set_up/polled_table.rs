//! Builds the SQL of the tables that poll mode can create, and of the indexes that every polled table needs.

use walpost_core::codes;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::state_columns::{StateColumn, state_columns};
use super::{PollSource, reference_table};
use crate::client::identifier::{quote_identifier, quote_table};
use crate::objects::outboxes::{
    BLOCKING_INDEX, DEBEZIUM, ID_INDEX, POLLED, READY_INDEX, REFERENCE_COLUMNS, TIMED_INDEX, for_table, name_with,
    short_hash,
};
use crate::poll::Options;
use crate::poll::sql::Sql;

/// The constraint on the status column of a new table. With it, a check need not search the rows for other values.
const STATUS_CHECK: &str = "CHECK (status IN ('pending', 'processing', 'sent', 'dead'))";

/// The storage parameters of the default table, which an existing one also gets.
pub(super) const AUTOVACUUM: &str =
    "autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 50000, vacuum_index_cleanup = on";

/// A table that poll mode can create.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum NewTable {
    /// The table of the layout `walpost`.
    Walpost,
    /// The table of WAL mode, with the relay's state columns beside Debezium's.
    Debezium,
}

impl NewTable {
    /// Returns the table that has every column of the configuration, or an error that says what both lack.
    pub(super) fn of(source: &PollSource) -> Result<Self, Box<Finding>> {
        let defaults = Options::default();
        let options = &source.options;
        let refusal = |problem: &str, hint: &str| {
            let message = format!("the table that walpost creates in poll mode {problem}");
            Err(Box::new(Finding::error(codes::COLUMN_MISSING, Subject::outbox(&source.outbox.table), message, hint)))
        };
        let lacks = |part: &str| {
            refusal(&format!("would not have {part}"), "remove that setting, or create the table yourself")
        };
        let routed = source.outbox.router.required_columns();
        let debezium = reference_table();
        let is_in_debezium = |name: &str| debezium.kind_of(name).is_some();
        let missing = routed.iter().find(|name| !REFERENCE_COLUMNS.contains(name));
        let table = match missing {
            None => Self::Walpost,
            Some(_) if routed.iter().all(|name| is_in_debezium(name)) => Self::Debezium,
            Some(name) => {
                let name = routed
                    .iter()
                    .find(|name| !is_in_debezium(name) && !REFERENCE_COLUMNS.contains(name))
                    .unwrap_or(name);
                return lacks(&format!("the column \"{name}\""));
            }
        };
        let mut expected = defaults.columns;
        if table == Self::Debezium || options.columns.id == "id" {
            expected.id.clone_from(&options.columns.id);
        }
        if options.columns != expected || options.statuses != defaults.statuses {
            return lacks("what [poll.columns] or [poll.statuses] names");
        }
        if table == Self::Debezium && debezium.kind_of(&options.columns.id).is_some_and(|kind| !Kind::is_integer(kind))
        {
            let problem = "needs an integer that gives the order of its rows, and Debezium's columns have none";
            return refusal(problem, "set id = \"walpost_id\" under [poll.columns]");
        }
        Ok(table)
    }

    /// Returns the statements that create the table and its indexes, without a final semicolon.
    pub(super) fn sql(self, source: &PollSource) -> String {
        match self {
            Self::Walpost => polled_table_sql(&source.outbox, &source.options),
            Self::Debezium => debezium_table_sql(&source.outbox, &source.options),
        }
    }
}

/// An index that polling needs.
pub(super) struct Index {
    /// The end of its name.
    pub(super) suffix: &'static str,
    pub(super) is_unique: bool,
    /// The columns and the predicate.
    pub(super) definition: String,
}

impl Index {
    /// Returns the indexes of the ready, the timed and the blocking rows.
    pub(super) fn partial(sql: &Sql) -> [Self; 3] {
        let Sql { bucket, key, is_ready, is_timed, may_block, columns, .. } = sql;
        [
            Self::new(READY_INDEX, format!("({bucket}, {}) WHERE {is_ready}", columns.id)),
            Self::new(TIMED_INDEX, format!("({bucket}, {}) WHERE {is_timed}", columns.next_attempt_at)),
            Self::new(BLOCKING_INDEX, format!("({key}, {}) WHERE {may_block}", columns.id)),
        ]
    }

    /// Returns the index on the ID, whose name is quoted.
    pub(super) fn on_id(id: &str, is_unique: bool) -> Self {
        Self { suffix: ID_INDEX, is_unique, definition: format!("({id})") }
    }

    fn new(suffix: &'static str, definition: String) -> Self {
        Self { suffix, is_unique: false, definition }
    }

    pub(super) fn name_on(&self, table: &TableName) -> String {
        name_with(table, self.suffix)
    }

    /// Returns the index's name on a partition, or beside an outdated one. The hash keeps long names apart, and keeps
    /// an index that an interrupted setup built for other settings from being taken for this one.
    pub(super) fn hashed_name_on(&self, table: &TableName) -> String {
        let hash = short_hash(&format!("{table} {}", self.definition));
        name_with(table, &format!("_{hash}{}", self.suffix))
    }

    /// Returns the statement that creates the index while it blocks writers.
    pub(super) fn create(&self, table: &TableName) -> String {
        self.create_as(table, &self.name_on(table))
    }

    pub(super) fn create_as(&self, table: &TableName, name: &str) -> String {
        let name = quote_identifier(name);
        let unique = if self.is_unique { "UNIQUE " } else { "" };
        format!("CREATE {unique}INDEX {name} ON {} {}", quote_table(table), self.definition)
    }
}

/// Returns the statements that create the default table and its indexes for an outbox.
#[must_use]
pub fn polled_table_sql(outbox: &Outbox, options: &Options) -> String {
    let name = quote_table(&outbox.table);
    // The migration's indexes are those for the default options.
    let without_indexes = POLLED.split("\n\n").next().unwrap_or_default();
    let create_table = for_table(without_indexes, &outbox.table);
    let mut statements = vec![Index::on_id(&quote_identifier(Options::OWN_ID), true).create(&outbox.table)];
    for index in Index::partial(&Sql::new(outbox, options, None)) {
        statements.push(index.create(&outbox.table));
    }
    statements.push(format!("CREATE INDEX ON {name} (occurred_at)"));
    if let Some(due_column) = &options.due_column {
        statements.push(format!("ALTER TABLE {name} ADD COLUMN {} timestamptz", quote_identifier(due_column)));
    }
    format!("{create_table}\n{}", statements.join(";\n"))
}

/// Returns the statements that create the table of WAL mode, and then add what `init` would add for a switch of modes.
fn debezium_table_sql(outbox: &Outbox, options: &Options) -> String {
    let mut clauses = Vec::new();
    for StateColumn { name, definition, .. } in state_columns(options) {
        let check = if name == options.columns.status { format!(" {STATUS_CHECK}") } else { String::new() };
        clauses.push(format!("ADD COLUMN {} {definition}{check}", quote_identifier(name)));
    }
    clauses.push(format!("SET ({AUTOVACUUM})"));
    let sql = Sql::new(outbox, options, Some(&reference_table()));
    let mut indexes = vec![Index::on_id(&sql.columns.id, true).create(&outbox.table)];
    indexes.extend(Index::partial(&sql).map(|index| index.create(&outbox.table)));
    format!(
        "{}
-- In poll mode, the relay keeps the state of each row in these columns. The application does not write them.
ALTER TABLE {}
    {};

-- These indexes find the rows that are unsent, scheduled or failed.
{}",
        for_table(DEBEZIUM, &outbox.table),
        quote_table(&outbox.table),
        clauses.join(",\n    "),
        indexes.join(";\n")
    )
}

#[cfg(test)]
mod tests {
    use walpost_core::router::{self, Router};

    use super::*;

    #[test]
    fn reference_table_matches_its_migration() {
        let pairs = [("table.field.event.key", "aggregate_id"), ("route.by.field", "aggregate_type")];
        let router = Router::new(router::Mapping::from_pairs(pairs).unwrap().options).unwrap();
        let outbox = Outbox { table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() }, router };
        let words = |sql: &str| {
            let lines = sql.lines().filter(|line| !line.trim_start().starts_with("--"));
            lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(words(&polled_table_sql(&outbox, &Options::default())) + ";", words(POLLED));
        assert!(POLLED.contains(AUTOVACUUM) && POLLED.contains(STATUS_CHECK));
        assert!(REFERENCE_COLUMNS.iter().all(|column| POLLED.contains(&format!("\n    {column} "))));
    }
}
