//! Builds the SQL of poll mode's default table, and of the indexes that every polled table needs.

use sha2::{Digest as _, Sha256};
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use crate::client::identifier::{do_block, quote_identifier, quote_table};
use crate::objects::outboxes::{BLOCKING_INDEX, POLLED, READY_INDEX, TIMED_INDEX, for_table};
use crate::objects::{Functions, without_schema};
use crate::poll::Options;
use crate::poll::sql::Sql;

/// The storage parameters of the default table, which an existing one also gets.
pub(super) const AUTOVACUUM: &str =
    "autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 50000, vacuum_index_cleanup = on";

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

    fn new(suffix: &'static str, definition: String) -> Self {
        Self { suffix, is_unique: false, definition }
    }

    pub(super) fn name_on(&self, table: &TableName) -> String {
        name_with(table, self.suffix)
    }

    /// Returns the index's name on a partition. The hash keeps long names apart, and keeps an index that an interrupted
    /// setup built for other settings from being taken for this one.
    pub(super) fn name_on_partition(&self, partition: &TableName) -> String {
        let hash = Sha256::digest(format!("{partition} {}", self.definition));
        let hash = u32::from_be_bytes(hash.first_chunk().copied().unwrap_or_default());
        name_with(partition, &format!("_{hash:08x}{}", self.suffix))
    }

    /// Returns the statement that creates the index while it blocks writers.
    pub(super) fn create(&self, table: &TableName) -> String {
        let name = quote_identifier(&self.name_on(table));
        format!("CREATE INDEX {name} ON {} {}", quote_table(table), self.definition)
    }
}

/// Shortens the table's name so that PostgreSQL, which keeps 63 bytes, does not cut the suffix off.
fn name_with(table: &TableName, suffix: &str) -> String {
    let name = &table.table;
    format!("{}{suffix}", &name[..name.floor_char_boundary(63 - suffix.len())])
}

/// Returns the statements that create the default table and its indexes for an outbox.
#[must_use]
pub fn polled_table_sql(outbox: &Outbox, options: &Options) -> String {
    let name = quote_table(&outbox.table);
    // The migration's indexes are those for the default options.
    let without_indexes = POLLED.split("\n\n").next().unwrap_or_default();
    let create_table = for_table(without_indexes, &outbox.table);
    let mut statements = Vec::new();
    for index in Index::partial(&Sql::new(outbox, options, None)) {
        statements.push(index.create(&outbox.table));
    }
    statements.push(format!("CREATE INDEX ON {name} (occurred_at)"));
    if let Some(due_column) = &options.due_column {
        statements.push(format!("ALTER TABLE {name} ADD COLUMN {} timestamptz", quote_identifier(due_column)));
    }
    format!("{create_table}\n{}", statements.join(";\n"))
}

/// Returns the statement that adds the triggers that record removed rows. The table works without them, so a role that
/// may not create their function only gets a warning.
pub(super) fn triggers_sql(table: &TableName) -> String {
    let triggers = for_table(&without_schema(Functions::RemovedRows.declaration().sql), table);
    let attempt = format!(
        "{triggers}EXCEPTION WHEN insufficient_privilege THEN
    RAISE WARNING 'walpost will not record removed rows: %', SQLERRM"
    );
    do_block("", &attempt)
}

#[cfg(test)]
mod tests {
    use walpost_core::router::{self, Router};

    use super::*;
    use crate::objects::outboxes::REFERENCE_COLUMNS;

    #[test]
    fn reference_table_matches_its_migration() {
        let pairs = [("table.field.event.key", "aggregate_id"), ("route.by.field", "aggregate_type")];
        let router = Router::new(router::Options::from_pairs(pairs).unwrap().options).unwrap();
        let outbox = Outbox { table: TableName { schema: "public".to_owned(), table: "outbox".to_owned() }, router };
        let words = |sql: &str| {
            let lines = sql.lines().filter(|line| !line.trim_start().starts_with("--"));
            lines.flat_map(str::split_whitespace).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(words(&polled_table_sql(&outbox, &Options::default())) + ";", words(POLLED));
        assert!(POLLED.contains(AUTOVACUUM));
        assert!(REFERENCE_COLUMNS.iter().all(|column| POLLED.contains(&format!("\n    {column} "))));
    }
}
