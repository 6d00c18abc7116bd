//! Reads a bounded sample of a table's newest rows, or of its values, however large the table is.

mod values;

pub use values::ValueSearch;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;

use crate::admin::inspect::Table;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_literal, quote_table};
use crate::client::sql::Session;

const MAX_ROWS: usize = 200;

/// The sample ends with the row that brings its stored size to this.
const MAX_STORED_BYTES: usize = 4 << 20;

/// The same for the size of its text, which compression can make much larger.
const MAX_TEXT_BYTES: usize = 32 << 20;

/// The numbers of last pages to read. The larger one gets past pages whose rows were deleted.
const LAST_PAGES: [i64; 2] = [128, 8192];

/// A table with at most this many pages is sorted if it has no index.
const MAX_SORTED_PAGES: i64 = 8192;

/// The number of partitions to try, from the newest that has pages.
const MAX_PARTITIONS: usize = 4;

const TIME_LIMITS: &str = "SET LOCAL lock_timeout = '1s'; SET LOCAL statement_timeout = '2s'";

/// An earlier time stands for "not set", like the zero time of Go or .NET, or the Unix epoch in any time zone.
pub(crate) const EARLIEST_REAL_TIME: &str = "1971-01-01";

/// Returns whether the text of a time is before [`EARLIEST_REAL_TIME`]. `-infinity` sorts first too.
#[must_use]
pub fn is_zero_time(text: &str) -> bool {
    text < EARLIEST_REAL_TIME
}

/// Returns whether any of these numbers identifies a large object.
pub async fn has_large_object(session: &Session, numbers: &[u32]) -> Result<bool, Error> {
    let query = "SELECT FROM pg_largeobject_metadata WHERE oid = ANY ($1) LIMIT 1";
    Ok(!numbers.is_empty() && !session.query(query, &[&numbers]).await?.is_empty())
}

/// The text of each requested column, or `None` for NULL.
pub type SampledRow = Vec<Option<String>>;

/// The rows that were read.
#[derive(Debug, Clone, Default)]
pub struct Sampled {
    /// The rows, the newest or last one first.
    pub rows: Vec<SampledRow>,
    /// Whether they are only those of the last pages. After a vacuum, newer rows can be in earlier pages.
    pub is_physical: bool,
}

impl Sampled {
    /// Describes the rows for a message.
    #[must_use]
    pub fn description(&self) -> String {
        let count = self.rows.len();
        if self.is_physical {
            format!("the {count} rows in the last pages")
        } else {
            format!("the newest {count} rows")
        }
    }
}

/// Why no rows were read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Unsampled {
    /// The role lacks the SELECT privilege.
    Denied,
    /// The server's error, such as a timeout.
    Failed(Problem),
}

/// Returns some columns of the newest rows that match `filter`, the newest first.
///
/// An index on an integer primary key or on `order_by` finds them. A large table without one gives its last pages.
pub async fn newest_rows(
    session: &Session,
    name: &TableName,
    shape: &Table,
    columns: &[&str],
    order_by: Option<&str>,
    filter: Option<&str>,
) -> Result<Result<Sampled, Unsampled>, Error> {
    let sampler = Sampler { session, name, columns, filter: filter.unwrap_or("true") };
    match sampler.read(shape, order_by).await {
        Ok(rows) => Ok(Ok(rows)),
        Err(error) if error.sqlstate() == Some("42501") => Ok(Err(Unsampled::Denied)),
        Err(error) if error.sqlstate().is_some() && !session.is_closed() => {
            Ok(Err(Unsampled::Failed(error.problem().without_hint())))
        }
        Err(error) => Err(error),
    }
}

struct Sampler<'a> {
    session: &'a Session,
    name: &'a TableName,
    columns: &'a [&'a str],
    filter: &'a str,
}

impl Sampler<'_> {
    async fn read(&self, shape: &Table, order_by: Option<&str>) -> Result<Sampled, Error> {
        let serial = match shape.identity.as_slice() {
            [only] if shape.kind_of(only).is_some_and(Kind::is_integer) => Some(only.as_str()),
            _ => None,
        };
        let (indexed, tables) = tokio::try_join!(self.indexed_columns(), self.tables_with_pages())?;
        let pages: i64 = tables.iter().map(|(_, pages)| pages).sum();
        let is_small = tables.len() < MAX_PARTITIONS && pages <= MAX_SORTED_PAGES;
        let is_cheap = |name: &&str| is_small || indexed.iter().any(|first| first == name);
        if let Some(column) = serial.into_iter().chain(order_by).find(is_cheap) {
            let only = if shape.kind == 'p' { "" } else { "ONLY " };
            let column = quote_identifier(column);
            let table = format!("{only}{}", quote_table(self.name));
            let rows = self.select(&table, &format!("{column} IS NOT NULL"), &column).await?;
            if !rows.is_empty() {
                return Ok(Sampled { rows, is_physical: false });
            }
        }
        Ok(Sampled { rows: self.last_pages(tables).await?, is_physical: true })
    }

    async fn last_pages(&self, tables: Vec<(String, i64)>) -> Result<Vec<SampledRow>, Error> {
        for (source, pages) in tables {
            for count in LAST_PAGES {
                let first = (pages - count).max(0);
                let rows = self.select(&source, &format!("ctid >= '({first},0)'"), "ctid").await?;
                if !rows.is_empty() {
                    return Ok(rows);
                }
                if first == 0 {
                    break;
                }
            }
        }
        Ok(Vec::new())
    }

    fn regclass(&self) -> String {
        format!("{}::regclass", quote_literal(&quote_table(self.name)))
    }

    /// Returns the first column of each B-tree index that covers all rows.
    async fn indexed_columns(&self) -> Result<Vec<String>, Error> {
        let query = format!(
            "SELECT attname FROM pg_index
             JOIN pg_attribute ON attrelid = indrelid AND attnum = indkey[0]
             WHERE indrelid = {} AND indisvalid AND indpred IS NULL
                 AND pg_index_column_has_property(indexrelid, 1, 'orderable')",
            self.regclass()
        );
        let rows = self.session.text_rows(&format!("{TIME_LIMITS}; {query}")).await?;
        Ok(rows.iter().filter_map(|row| row.text(0)).map(str::to_owned).collect())
    }

    /// Returns the table, or its newest partitions, for a FROM clause, with their numbers of pages. A privilege on the
    /// outbox does not extend to a partition, which is then read through the outbox.
    async fn tables_with_pages(&self) -> Result<Vec<(String, i64)>, Error> {
        let table = self.regclass();
        let query = format!(
            "SELECT CASE WHEN has_any_column_privilege(oid, 'SELECT')
                         THEN format('ONLY %s.%I', relnamespace::regnamespace, relname) ELSE {table}::text END,
                 pg_relation_size(oid) / current_setting('block_size')::int8
             FROM pg_class
             WHERE oid = ANY (ARRAY(SELECT {table}::oid UNION SELECT relid FROM pg_partition_tree({table})))
                 AND relkind = 'r' AND pg_relation_size(oid) > 0
             ORDER BY oid DESC LIMIT {MAX_PARTITIONS}"
        );
        let rows = self.session.text_rows(&format!("{TIME_LIMITS}; {query}")).await?;
        rows.iter().map(|row| Ok((row.text(0).unwrap_or_default().to_owned(), row.number(1)?))).collect()
    }

    async fn select(&self, table: &str, condition: &str, order: &str) -> Result<Vec<SampledRow>, Error> {
        let mut selected = String::new();
        let mut results = Vec::new();
        let mut size = "0".to_owned();
        for (index, name) in self.columns.iter().enumerate() {
            selected += &format!(", {} AS walpost_{index}", quote_identifier(name));
            results.push(format!("walpost_{index}"));
            size += &format!(" + coalesce(pg_column_size(walpost_{index})::int8, 0)");
        }
        let statements = format!(
            "{TIME_LIMITS};
             SELECT {results} FROM (
                 SELECT *, sum({size}) OVER earlier AS bytes_before FROM (
                     SELECT {order} AS position{selected} FROM {table}
                     WHERE {condition} AND ({filter}) ORDER BY {order} DESC LIMIT {MAX_ROWS}) AS newest
                 WINDOW earlier AS (ORDER BY position DESC ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)) AS sized
             WHERE coalesce(bytes_before, 0) < {MAX_STORED_BYTES} ORDER BY position DESC",
            results = results.join(", "),
            filter = self.filter
        );
        let mut rows = Vec::new();
        let mut bytes = 0;
        self.session
            .visit(&statements, |row| {
                if bytes < MAX_TEXT_BYTES {
                    let texts: SampledRow = (0..row.len()).map(|index| row.text(index).map(str::to_owned)).collect();
                    bytes += texts.iter().flatten().map(String::len).sum::<usize>();
                    rows.push(texts);
                }
            })
            .await?;
        Ok(rows)
    }
}
