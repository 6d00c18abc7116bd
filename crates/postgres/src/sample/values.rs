//! Finds unexpected values of a column anywhere in a table. Of a large table, it reads randomly chosen pages.

use walpost_core::table::TableName;

use super::TIME_LIMITS;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::Session;
use crate::json_fields::ColumnPath;
use crate::json_fields::expression;

const MAX_VALUES: usize = 30;

/// A search of one column or JSON field. NULL counts as empty text.
#[derive(Debug, Clone, Copy)]
pub struct ValueSearch<'a> {
    /// The table.
    pub table: &'a TableName,
    /// Where the value is.
    pub path: &'a ColumnPath,
    /// The most pages to read.
    pub pages: u32,
}

impl ValueSearch<'_> {
    /// Returns the most common values that a list lacks, or none if the server refuses the read.
    pub async fn unlisted(self, session: &Session, listed: &[String]) -> Result<Vec<String>, Error> {
        self.values(session, &format!("value <> ALL ({})", array(listed))).await
    }

    /// Like [`unlisted`](Self::unlisted), for the values that differ from a listed one only in case or padding.
    pub async fn similar(self, session: &Session, listed: &[String]) -> Result<Vec<String>, Error> {
        let listed = array(listed);
        let plain = |text: &str| format!("lower(btrim({text}, E' \\t\\r\\n') COLLATE \"default\")");
        let similar = format!("SELECT {} FROM unnest({listed}) AS listed", plain("listed"));
        self.values(session, &format!("value <> ALL ({listed}) AND {} IN ({similar})", plain("value"))).await
    }

    async fn values(self, session: &Session, condition: &str) -> Result<Vec<String>, Error> {
        let table = quote_table(self.table);
        let oid = format!("{}::regclass", quote_literal(&table));
        let pages = format!(
            "SELECT sum(pg_relation_size(relid)) / current_setting('block_size')::int8
             FROM (SELECT {oid} AS relid UNION SELECT relid FROM pg_partition_tree({oid})) AS tables"
        );
        let query = format!(
            "{TIME_LIMITS};
             SELECT value FROM (
                 SELECT format('%s', {}) COLLATE \"C\" AS value
                 FROM {table} TABLESAMPLE SYSTEM (100.0 * {budget} / greatest({budget}, ({pages}))) REPEATABLE (0)
             ) AS sampled
             WHERE {condition} GROUP BY value ORDER BY count(*) DESC, value LIMIT {MAX_VALUES}",
            expression("", self.path),
            budget = self.pages
        );
        match session.text_rows(&query).await {
            Ok(rows) => Ok(rows.iter().filter_map(|row| row.text(0)).map(str::to_owned).collect()),
            Err(error) if error.sqlstate().is_some() && !session.is_closed() => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }
}

fn array(values: &[String]) -> String {
    let literals: Vec<String> = values.iter().map(|value| quote_literal(value)).collect();
    format!("ARRAY[{}]::text[]", literals.join(", "))
}
