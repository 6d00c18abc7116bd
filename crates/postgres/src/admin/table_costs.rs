//! Suggests the changes that make a large outbox as cheap as a new reference table.

use std::sync::LazyLock;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use crate::catalog_sql::{for_each_table, partition_tree};
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::client::sql::{Session, field};

/// A smaller table gains too little. The size includes the indexes.
const MIN_BYTES: i64 = 10 << 20;

const TIME_ORDERED_UUID: &str = "(lpad(to_hex((extract(epoch FROM clock_timestamp()) * 1000)::bigint), 12, '0') \
                                 || '7' || right(gen_random_uuid()::text, 21))::uuid";

const COLUMNS: &str = "
SELECT attname::text AS name,
       EXISTS (SELECT FROM pg_index
               WHERE indrelid = c.oid AND indkey[0] = attnum AND indisvalid AND indpred IS NULL) AS is_indexed,
       EXISTS (SELECT FROM pg_attrdef WHERE adrelid = c.oid AND adnum = attnum
               AND pg_get_expr(adbin, adrelid) ~ '(gen_random_uuid|uuid_generate_v4|uuidv4)[(][)]$') AS is_random,
       c.relkind = 'p' AS is_partitioned
FROM pg_class c JOIN pg_attribute ON attrelid = c.oid AND attnum > 0 AND NOT attisdropped
WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text) AND c.relname = $2::text
  AND (SELECT max(pg_total_relation_size(relid))
       FROM (SELECT c.oid AS relid UNION SELECT relid::oid FROM pg_partition_tree(c.oid)) AS tables) >= $3";

/// Returns those of some tables that, with all their partitions, are so large that a user would notice a scan.
pub async fn slow_to_scan<'a>(session: &Session, tables: &[&'a TableName]) -> Result<Vec<&'a TableName>, Error> {
    static IS_LARGE: LazyLock<String> = LazyLock::new(|| {
        for_each_table(&format!(
            "SELECT FROM pg_class AS class
             WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::name) AND relname = $2::name
               AND (SELECT sum(pg_total_relation_size(relid)) FROM ({}) AS tables) >= {MIN_BYTES}",
            partition_tree("class.oid")
        ))
    });
    let mut large = Vec::new();
    for (table, rows) in tables.iter().zip(session.query_for_each(&IS_LARGE, tables).await?) {
        if !rows.is_empty() {
            large.push(*table);
        }
    }
    Ok(large)
}

/// Returns the bytes of a table with its partitions and indexes.
pub async fn total_bytes(session: &Session, table: &TableName) -> Result<u64, Error> {
    let tree = partition_tree("to_regclass($1::text)::oid");
    let query = format!("SELECT coalesce(sum(pg_total_relation_size(relid)), 0)::int8 FROM ({tree}) AS tree");
    Ok(session.query_value::<i64>(&query, &[&quote_table(table)]).await?.unsigned_abs())
}

/// Returns a note for each random ID, and for a time column without an index.
pub async fn table_costs(session: &Session, table: &TableName, time: Option<&str>) -> Result<Vec<Finding>, Error> {
    let subject = Subject::outbox(table);
    let quoted = quote_table(table);
    let mut notes = Vec::new();
    for row in session.query_prepared(COLUMNS, &[&table.schema, &table.table, &MIN_BYTES]).await? {
        let name: &str = field(&row, "name")?;
        let column = quote_identifier(name);
        let is_indexed: bool = field(&row, "is_indexed")?;
        if is_indexed && field(&row, "is_random")? {
            let message = format!("the default of {column} is random, so inserts write whole index pages to the WAL");
            let remedy = Hint::new("as the owner, run: ").sql(format!(
                "BEGIN; SET LOCAL lock_timeout = '1s'; ALTER TABLE {quoted} ALTER {column} SET DEFAULT \
                 {TIME_ORDERED_UUID}; COMMIT;"
            ));
            notes.push(Finding::note(codes::OUTBOX_ID_RANDOM, &subject, message, remedy));
        }
        // A partitioned table is pruned by its partitions, and cannot build an index without blocking its writers.
        if !is_indexed && time == Some(name) && !field::<bool>(&row, "is_partitioned")? {
            let message = format!("{column} has no index, so each prune and replay reads the whole table");
            let remedy =
                Hint::new("as the owner, run: ").sql(format!("CREATE INDEX CONCURRENTLY ON {quoted} ({column});"));
            notes.push(Finding::note(codes::OUTBOX_TIME_UNINDEXED, &subject, message, remedy));
        }
    }
    Ok(notes)
}
