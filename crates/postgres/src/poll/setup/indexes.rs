//! Plans the indexes of a polled table. They are built concurrently, so that the application keeps writing.
//!
//! PostgreSQL cannot do that for a partitioned table. Each partition therefore gets its index first, and the table's
//! own index then only attaches those.

use sha2::{Digest as _, Sha256};
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::locking::Lock;
use super::{Plan, Target};
use crate::admin::inspect::Table;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;
use crate::poll::Options;
use crate::poll::sql::{Sql, with_partitions};

const ID_SUFFIX: &str = "_walpost_id";

/// An index that polling needs.
pub(super) struct Index {
    /// An index is recognized by the end of its name, so that the table can be renamed.
    suffix: &'static str,
    is_unique: bool,
    /// The columns and the predicate.
    definition: String,
}

/// An index that a table has.
struct Existing {
    table: TableName,
    name: String,
    is_valid: bool,
    /// Whether it is part of the index of a partitioned table.
    is_attached: bool,
    starts_with_id: bool,
    is_unique_column: bool,
}

impl Index {
    /// Returns the indexes of the ready, the timed and the blocking rows.
    pub(super) fn partial(sql: &Sql) -> [Self; 3] {
        let Sql { bucket, key, is_ready, is_timed, may_block, columns, .. } = sql;
        let index = |suffix, definition| Self { suffix, is_unique: false, definition };
        [
            index("_walpost_ready", format!("({bucket}, {}) WHERE {is_ready}", columns.id)),
            index("_walpost_timed", format!("({bucket}, {}) WHERE {is_timed}", columns.next_attempt_at)),
            index("_walpost_blocking", format!("({key}, {}) WHERE {may_block}", columns.id)),
        ]
    }

    /// Returns the statement that creates the index while it blocks writers.
    pub(super) fn create(&self, table: &TableName) -> String {
        let name = quote_identifier(&name_with(table, self.suffix));
        format!("CREATE INDEX {name} ON {} {}", quote_table(table), self.definition)
    }

    /// Returns the index's name on a partition. The hash keeps long names apart, and keeps an index that an interrupted
    /// setup built for other settings from being taken for this one.
    fn name_on_partition(&self, partition: &TableName) -> String {
        let hash = Sha256::digest(format!("{partition} {}", self.definition));
        let hash = u32::from_be_bytes(hash.first_chunk().copied().unwrap_or_default());
        name_with(partition, &format!("_{hash:08x}{}", self.suffix))
    }

    fn build(&self, plan: &mut Plan, table: &TableName, name: &str) {
        let unique = if self.is_unique { "UNIQUE " } else { "" };
        let name = quote_identifier(name);
        let create = format!("CREATE {unique}INDEX CONCURRENTLY {name} ON {} {}", quote_table(table), self.definition);
        plan.step(Target::Index, &format!("creates the index {name}"), create);
    }
}

impl Existing {
    fn drop(&self, plan: &mut Plan, is_partitioned: bool) {
        let name = quote_identifier(&self.name);
        let reason = format!("drops the unusable index {name}");
        let qualified = format!("{}.{name}", quote_identifier(&self.table.schema));
        match is_partitioned {
            true => plan.alter(&self.table, Lock::All, &reason, format!("DROP INDEX {qualified}")),
            false => plan.step(Target::Index, &reason, format!("DROP INDEX CONCURRENTLY {qualified}")),
        }
    }
}

/// Shortens the table's name so that PostgreSQL, which keeps 63 bytes, does not cut the suffix off.
fn name_with(table: &TableName, suffix: &str) -> String {
    let name = &table.table;
    format!("{}{suffix}", &name[..name.floor_char_boundary(63 - suffix.len())])
}

/// Adds the steps that create the missing indexes, and replace those that an interrupted build left invalid.
pub(super) async fn add(
    plan: &mut Plan,
    session: &Session,
    outbox: &Outbox,
    options: &Options,
    shape: &Table,
) -> Result<(), Error> {
    let table = &outbox.table;
    let is_partitioned = shape.kind == 'p';
    let existing = existing(session, table, &options.columns.id).await?;
    let own = || existing.iter().filter(|index| index.table == *table);
    let sql = Sql::new(outbox, options, Some(shape));
    let mut wanted = Vec::from(Index::partial(&sql));
    // A unique index of a partitioned table must include the partition key, so the ID can only come first in one.
    if !own().any(|index| index.is_valid && index.starts_with_id && (is_partitioned || index.is_unique_column)) {
        let definition = format!("({})", sql.columns.id);
        wanted.insert(0, Index { suffix: ID_SUFFIX, is_unique: !is_partitioned, definition });
    }
    for index in wanted {
        // If the outbox is itself a partition, it cannot drop the ID index of its parent.
        let is_parents = |found: &Existing| found.is_attached && index.suffix == ID_SUFFIX;
        match own().find(|found| found.name.ends_with(index.suffix) && !is_parents(found)) {
            Some(found) if found.is_valid && index.suffix != ID_SUFFIX => continue,
            Some(found) => found.drop(plan, is_partitioned),
            None => {}
        }
        let name = name_with(table, index.suffix);
        if !is_partitioned {
            index.build(plan, table, &name);
            continue;
        }
        for partition in partitions(session, table).await? {
            let name = index.name_on_partition(&partition);
            // An attached index is dropped together with the table's.
            match existing.iter().find(|found| found.table == partition && found.name == name && !found.is_attached) {
                Some(found) if found.is_valid => continue,
                Some(found) => found.drop(plan, false),
                None => {}
            }
            index.build(plan, &partition, &name);
        }
        let reason = format!("creates the index {} from those of the partitions", quote_identifier(&name));
        plan.alter(table, Lock::Writers, &reason, index.create(table));
    }
    Ok(())
}

/// Returns the indexes of a table and of its partitions.
async fn existing(session: &Session, table: &TableName, id: &str) -> Result<Vec<Existing>, Error> {
    let statement = format!(
        "SELECT nspname, heap.relname, index.relname, indisvalid, index.relispartition,
             attname::text = {} AND indpred IS NULL, indisunique AND indnkeyatts = 1
         FROM pg_index
         JOIN pg_class AS index ON index.oid = indexrelid
         JOIN pg_class AS heap ON heap.oid = indrelid
         JOIN pg_namespace AS schema ON schema.oid = heap.relnamespace
         LEFT JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
         WHERE indrelid IN ({})",
        quote_literal(id),
        with_partitions(table)
    );
    let mut indexes = Vec::new();
    for row in session.text_rows(&statement).await? {
        let text = |index| row.text(index).unwrap_or_default().to_owned();
        indexes.push(Existing {
            table: TableName { schema: text(0), table: text(1) },
            name: text(2),
            is_valid: row.is_true(3),
            is_attached: row.is_true(4),
            starts_with_id: row.is_true(5),
            is_unique_column: row.is_true(6),
        });
    }
    Ok(indexes)
}

/// Returns the partitions that hold rows, at any depth.
async fn partitions(session: &Session, table: &TableName) -> Result<Vec<TableName>, Error> {
    let statement = format!(
        "SELECT nspname, relname FROM pg_class AS class JOIN pg_namespace AS schema ON schema.oid = relnamespace
         WHERE class.oid IN ({}) AND relkind = 'r' ORDER BY 1, 2",
        with_partitions(table)
    );
    let mut names = Vec::new();
    for row in session.text_rows(&statement).await? {
        let text = |index| row.text(index).unwrap_or_default().to_owned();
        names.push(TableName { schema: text(0), table: text(1) });
    }
    Ok(names)
}
