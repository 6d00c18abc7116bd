//! Reads what `walpost config new` needs to find an outbox and to describe its columns.

use tokio_postgres::Row;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::client::sql::{Session, field, table_name};

/// The most values that [`values`] returns. A status column has far fewer.
const MAX_VALUES: usize = 30;

/// How many rows [`values`] reads from the start of a table.
const MAX_ROWS: usize = 200_000;

const TABLES: &str = "
SELECT n.nspname::text AS schema, c.relname::text AS name,
       ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'f') AND NOT c.relispartition AND c.relpersistence <> 't'
  AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'walpost')
ORDER BY 1, 2";

const SERIAL_COLUMN: &str = "
SELECT a.attname::text AS name
FROM pg_attribute a
JOIN pg_class c ON c.oid = a.attrelid
JOIN pg_namespace n ON n.oid = c.relnamespace
LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
WHERE n.nspname = $1::text AND c.relname = $2::text AND NOT a.attisdropped
  AND a.atttypid IN ('int2'::regtype, 'int4'::regtype, 'int8'::regtype)
  AND (a.attidentity <> '' OR pg_get_expr(d.adbin, d.adrelid) LIKE 'nextval(%')
ORDER BY a.attnum
LIMIT 1";

const CONSTRAINTS: &str = "
SELECT pg_get_expr(k.conbin, k.conrelid) AS value
FROM pg_constraint k
JOIN pg_class c ON c.oid = k.conrelid
JOIN pg_namespace n ON n.oid = c.relnamespace
JOIN pg_attribute a ON a.attrelid = k.conrelid AND k.conkey = ARRAY[a.attnum]
WHERE k.contype = 'c' AND n.nspname = $1::text AND c.relname = $2::text AND a.attname = $3::text";

/// A table and the names of its columns.
#[derive(Debug, Clone)]
pub struct Listed {
    /// The table.
    pub name: TableName,
    /// Its columns.
    pub columns: Vec<String>,
}

/// What is known about the values of a column.
#[derive(Debug, Clone, Default)]
pub struct Values {
    /// The distinct values in the first rows, as text.
    pub used: Vec<String>,
    /// The CHECK constraints that read only this column.
    pub constraints: Vec<String>,
}

/// The SQL conditions for the rows in each state.
#[derive(Debug, Clone)]
pub struct Conditions {
    /// The rows that would be published now.
    pub pending: String,
    /// The rows that count as published.
    pub sent: String,
    /// The rows that block their keys.
    pub dead: String,
}

/// The numbers of rows that match [`Conditions`].
#[derive(Debug, Clone)]
pub struct Counts {
    /// All rows.
    pub all: i64,
    /// The pending rows.
    pub pending: i64,
    /// The published rows.
    pub sent: i64,
    /// The dead rows.
    pub dead: i64,
    /// The lowest value of the ordering column among the pending rows.
    pub oldest: Option<String>,
}

/// Counts a table's rows in one scan. `order` is a timestamp or an integer column. Returns `None` if the server refuses
/// the read, or it takes too long.
pub async fn count(
    session: &Session,
    table: &TableName,
    conditions: &Conditions,
    order: Option<&str>,
) -> Result<Option<Counts>, Error> {
    let Conditions { pending, sent, dead } = conditions;
    let query = format!(
        "SELECT count(*) AS total,
                count(*) FILTER (WHERE {pending}) AS pending,
                count(*) FILTER (WHERE {sent}) AS sent,
                count(*) FILTER (WHERE {dead}) AS dead,
                (min({}) FILTER (WHERE {pending}))::text AS oldest
         FROM {}",
        order.map_or_else(|| "NULL".to_owned(), quote_identifier),
        quote_table(table)
    );
    let row = match session.query_one(&query, &[]).await {
        Err(error) if error.sqlstate().is_some() && !session.is_closed() => return Ok(None),
        outcome => outcome?,
    };
    Ok(Some(Counts {
        all: field(&row, "total")?,
        pending: field(&row, "pending")?,
        sent: field(&row, "sent")?,
        dead: field(&row, "dead")?,
        oldest: field(&row, "oldest")?,
    }))
}

/// Returns the users' tables, without partitions and temporary tables.
pub async fn tables(session: &Session) -> Result<Vec<Listed>, Error> {
    let listed = |row: &Row| {
        let name = table_name(row, "schema", "name")?;
        Ok(Listed { name, columns: field(row, "columns")? })
    };
    session.query(TABLES, &[]).await?.iter().map(listed).collect()
}

/// Returns the server's `wal_level`.
pub async fn wal_level(session: &Session) -> Result<String, Error> {
    Ok(super::inspect::read_server(session).await?.0.wal_level)
}

/// Returns the first integer column that a sequence fills.
pub async fn serial_column(session: &Session, table: &TableName) -> Result<Option<String>, Error> {
    let rows = session.query(SERIAL_COLUMN, &[&table.schema, &table.table]).await?;
    rows.first().map(|row| field(row, "name")).transpose()
}

/// Returns a name for this database's slot, if another database has the default one.
pub async fn other_slot_name(session: &Session) -> Result<Option<String>, Error> {
    const NAME: &str = "
WITH taken AS (SELECT slot_name::text FROM pg_replication_slots WHERE database IS DISTINCT FROM current_database())
SELECT min(name COLLATE \"C\") FROM (
    SELECT concat_ws('_', 'walpost', left(regexp_replace(lower(current_database()), '[^a-z0-9]', '_', 'g'), 50),
                     nullif(number, 1)) AS name
    FROM generate_series(1, 99) AS number
) AS names WHERE name NOT IN (TABLE taken) AND 'walpost' IN (TABLE taken)";
    session.query_value(NAME, &[]).await
}

/// Returns the UUID columns that are unique. A partitioned table's index must also have the partition key.
pub async fn unique_uuids(session: &Session, table: &TableName) -> Result<Vec<String>, Error> {
    const UNIQUE: &str = "
SELECT attname::text
FROM pg_class c JOIN pg_namespace n ON n.oid = relnamespace
JOIN pg_index ON indrelid = c.oid AND indisunique AND indisvalid AND indpred IS NULL
JOIN pg_attribute ON attrelid = c.oid AND attnum = indkey[0] AND atttypid = 'uuid'::regtype
LEFT JOIN pg_partitioned_table ON partrelid = c.oid
WHERE (nspname::text, relname::text) = ($1, $2)
  AND (indnkeyatts = 1 OR atthasdef AND indnkeyatts = 2 AND indkey[1] = partattrs[0])";
    session.query_values(UNIQUE, &[&table.schema, &table.table]).await
}

/// Returns the values of a status column. They come from the start of the table, where a sample of the newest rows
/// does not look. If the server refuses that read, only the constraints are returned.
pub async fn values(session: &Session, table: &TableName, column: &str) -> Result<Values, Error> {
    let constraints = texts(&session.query(CONSTRAINTS, &[&table.schema, &table.table, &column]).await?)?;
    Ok(Values { used: first_values(session, table, column, MAX_ROWS).await?, constraints })
}

/// Returns the most common values of a column in the table's first rows, or none if the server refuses the read.
pub async fn first_values(
    session: &Session,
    table: &TableName,
    column: &str,
    rows: usize,
) -> Result<Vec<String>, Error> {
    let query = format!(
        "SELECT value FROM (SELECT {}::text AS value FROM {} LIMIT {rows}) AS first_rows
         WHERE value IS NOT NULL GROUP BY value ORDER BY count(*) DESC, value LIMIT {MAX_VALUES}",
        quote_identifier(column),
        quote_table(table)
    );
    match session.query(&query, &[]).await {
        Ok(rows) => texts(&rows),
        Err(error) if error.sqlstate().is_some() && !session.is_closed() => Ok(Vec::new()),
        Err(error) => Err(error),
    }
}

fn texts(rows: &[Row]) -> Result<Vec<String>, Error> {
    rows.iter().map(|row| field(row, "value")).collect()
}

/// Returns whether a column has a constraint like the reference table's, which admits only these values.
pub async fn admits_only(
    session: &Session,
    table: &TableName,
    column: &str,
    values: &[&String],
) -> Result<bool, Error> {
    let query = format!("{CONSTRAINTS} AND k.convalidated AND a.attnotnull");
    let constraints: Vec<String> = session.query_values(&query, &[&table.schema, &table.table, &column]).await?;
    let literals = Vec::from_iter(values.iter().map(|value| format!("'{value}'::text")));
    Ok(constraints.contains(&format!("({column} = ANY (ARRAY[{}]))", literals.join(", "))))
}

/// Returns a name for the slot and the publication of a table, if the default ones serve only other tables.
pub async fn name_beside_other_relay(session: &Session, table: &TableName) -> Result<Option<String>, Error> {
    const NAME: &str = "
SELECT left(regexp_replace(lower(concat_ws('_', 'walpost', left(current_database(), 16), $1::text, $2::text)),
                           '[^a-z0-9]', '_', 'g'), 63)
FROM pg_publication
WHERE pubname = 'walpost' AND NOT puballtables
    AND EXISTS (SELECT FROM pg_publication_rel WHERE prpubid = pg_publication.oid)
    AND NOT EXISTS (SELECT FROM pg_publication_tables
                    WHERE (pubname::text, schemaname::text, tablename::text) = ('walpost', $1, $2))";
    Ok(session.query_values(NAME, &[&table.schema, &table.table]).await?.pop())
}
