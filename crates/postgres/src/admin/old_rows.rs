//! Estimates from a sample whether old rows pile up in an outbox.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use super::inspect::Table;
use crate::catalog_sql::{oid_of, partition_tree};
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::client::sql::Session;

const OLD_DAYS: u32 = 30;

/// Fewer old rows do no harm. In a table without a time column, any row may be recent.
const MIN_OLD_ROWS: i64 = 10_000;
const MIN_UNDATED_ROWS: i64 = 100_000;

const SAMPLE_BYTES: u64 = 4 << 20;

/// Returns a note if the table has many old rows, and fewer than that were ever deleted.
pub async fn never_cleaned(
    session: &Session,
    table: &TableName,
    shape: &Table,
    time_column: Option<&str>,
) -> Result<Option<Finding>, Error> {
    if !matches!(shape.kind, 'r' | 'p') {
        return Ok(None);
    }
    let is_old = match time_column {
        Some(column) => format!("{} < now() - interval '{OLD_DAYS} days'", quote_identifier(column)),
        None => "true".to_owned(),
    };
    let query = format!(
        "SET LOCAL row_security = off;
         WITH totals AS (
             SELECT least(100, 100.0 * {SAMPLE_BYTES} / greatest(sum(pg_relation_size(relid)), 1))::float4 AS percent,
                    sum(pg_stat_get_tuples_deleted(relid))::int8 AS deletes
             FROM ({tree}) AS tree)
         SELECT (count(*) * 100 / (SELECT percent FROM totals))::int8 AS old_rows,
                (SELECT deletes FROM totals) AS deletes
         FROM {quoted} TABLESAMPLE SYSTEM ((SELECT percent FROM totals)) REPEATABLE (0) WHERE {is_old}",
        tree = partition_tree(&oid_of(table)),
        quoted = quote_table(table),
    );
    let row = match session.text_row(&query).await {
        Err(error) if error.is_denied() => return Ok(None),
        row => row?,
    };
    let old_rows: i64 = row.parse("old_rows")?;
    let minimum = if time_column.is_some() { MIN_OLD_ROWS } else { MIN_UNDATED_ROWS };
    if old_rows < minimum || row.parse::<i64>("deletes")? >= old_rows {
        return Ok(None);
    }
    let rounded = old_rows - old_rows % 1000;
    let message = match time_column {
        Some(_) => format!("about {rounded} rows are older than {OLD_DAYS} days, and walpost removes none"),
        None => format!("the table has about {rounded} rows, and walpost removes none"),
    };
    let hint = Hint::new("to let the relay remove published rows, set older_than under [retention], as in: ")
        .walpost("man --read retention");
    Ok(Some(Finding::note(codes::OUTBOX_NEVER_CLEANED, Subject::outbox(table), message, hint)))
}
