//! Reads the indexes that can reject an insert into an outbox: unique indexes and exclusion constraints.
//!
//! Only a table with a partial one is locked, briefly, by `pg_get_expr`. The columns that other expressions read come
//! from their stored trees.

use std::collections::BTreeMap;

use tokio_postgres::Row;
use walpost_core::table::TableName;

use crate::catalog_sql::partition_tree;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::client::sql::{Session, field};

/// How many rows show how a column is used.
const FIRST_ROWS: u32 = 1000;

/// Finds the tables whose schemas and names are the parameters. `place` counts from 1.
const OUTBOXES: &str = "
unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted (schema, name, place)
CROSS JOIN LATERAL (
    SELECT oid FROM pg_class
    WHERE relname = wanted.name::name AND relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = wanted.schema::name)
    LIMIT 1) AS outbox";

/// The unique indexes and exclusion constraints of an outbox and of its partitions.
#[derive(Debug, Clone, Default)]
pub struct IndexedTable {
    /// The indexes. One that only repeats what another index guarantees is left out.
    pub indexes: Vec<UniqueIndex>,
    /// The outbox's columns.
    pub columns: Vec<Column>,
}

/// A unique index, or the index of an exclusion constraint.
#[derive(Debug, Clone, Default)]
pub struct UniqueIndex {
    /// Its name with the schema, quoted where necessary.
    pub name: String,
    /// The statement that drops it.
    pub drop_statement: String,
    /// The key columns that are no expressions.
    pub keys: Vec<String>,
    /// The columns that the key's expressions read.
    pub expression_columns: Vec<String>,
    /// Its `WHERE` clause, as `pg_get_expr` prints it.
    pub predicate: Option<String>,
    /// Whether it has `NULLS NOT DISTINCT`.
    pub are_nulls_equal: bool,
    /// Its `COMMENT`.
    pub comment: Option<String>,
}

/// A column, and what a new row has in it.
#[derive(Debug, Clone, Default)]
pub struct Column {
    /// Its name.
    pub name: String,
    /// The category of its type.
    pub category: Category,
    /// Whether it can be NULL.
    pub is_nullable: bool,
    /// Whether it is an identity column.
    pub is_identity: bool,
    /// Its `DEFAULT`, as `pg_get_expr` prints it.
    pub default: Option<String>,
    /// The columns from which it is generated.
    pub generated_from: Vec<String>,
}

/// A value of `pg_type.typcategory`. A domain has that of its base type.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Category {
    /// `boolean`.
    Boolean,
    /// A date or a time.
    Time,
    /// Any other type.
    #[default]
    Other,
}

/// Returns an entry for each of the tables that has such an index. It takes two statements for any number of tables.
pub async fn read(session: &Session, tables: &[&TableName]) -> Result<BTreeMap<TableName, IndexedTable>, Error> {
    let schemas: Vec<&str> = tables.iter().map(|table| table.schema.as_str()).collect();
    let names: Vec<&str> = tables.iter().map(|table| table.table.as_str()).collect();
    let table_of = |row: &Row| {
        let place: i64 = field(row, "place")?;
        let table = usize::try_from(place - 1).ok().and_then(|index| tables.get(index));
        table.copied().ok_or_else(|| Error::Unexpected { what: "a table's number", value: place.to_string() })
    };
    let mut found: BTreeMap<TableName, IndexedTable> = BTreeMap::new();
    for row in session.query(&indexes_query(), &[&schemas, &names]).await? {
        found.entry(table_of(&row)?.clone()).or_default().indexes.push(index(&row)?);
    }
    for row in session.query(&columns_query(), &[&schemas, &names]).await? {
        if let Some(table) = found.get_mut(table_of(&row)?) {
            table.columns.push(column(&row)?);
        }
    }
    Ok(found)
}

/// Returns the distinct values that a column has in the table's first rows, or none if the role cannot read them.
pub async fn first_values(session: &Session, table: &TableName, column: &str) -> Result<Vec<Option<String>>, Error> {
    // Unlike a cast to text, `format` runs no function of the table's owner.
    let query = format!(
        "SET LOCAL row_security = off;
         SELECT DISTINCT CASE WHEN value IS NULL THEN NULL
                              WHEN pg_typeof(value) <> 'boolean'::regtype THEN left(format('%s', value), 100)
                              WHEN format('%s', value) = 't' THEN 'true' ELSE 'false' END
         FROM (SELECT {} AS value FROM {} LIMIT {FIRST_ROWS}) AS first",
        quote_identifier(column),
        quote_table(table)
    );
    match session.text_rows(&query).await {
        Err(error) if error.is_denied() => Ok(Vec::new()),
        rows => Ok(rows?.iter().map(|row| row.text(0).map(str::to_owned)).collect()),
    }
}

/// Returns whether an instance has ever polled the table. The table `walpost.lease` must exist.
pub async fn was_polled(session: &Session, table: &TableName) -> Result<bool, Error> {
    session.query_value("SELECT EXISTS (SELECT FROM walpost.lease WHERE outbox = $1)", &[&table.to_string()]).await
}

/// An index rejects rows as soon as it is ready, even if its build has failed. The index of a partition is left out if
/// it belongs to one of the outbox.
fn indexes_query() -> String {
    let tree = partition_tree("outbox.oid");
    let expression_columns = columns_in("i.indexprs", "i.indrelid");
    format!(
        "SELECT wanted.place, i.indexrelid::regclass::text AS name,
                ARRAY(SELECT attname::text FROM pg_attribute
                      WHERE attrelid = i.indrelid AND attnum = ANY (own.keys)) AS keys,
                {expression_columns} AS expression_columns,
                pg_get_expr(i.indpred, i.indrelid) AS predicate,
                own.are_nulls_equal,
                (SELECT description FROM pg_description
                 WHERE objoid = i.indexrelid AND classoid = 'pg_class'::regclass AND objsubid = 0) AS comment,
                coalesce(
                    (SELECT format('ALTER TABLE %s DROP CONSTRAINT %I', conrelid::regclass, conname) FROM pg_constraint
                     WHERE conrelid = i.indrelid AND conindid = i.indexrelid AND contype IN ('p', 'u', 'x')),
                    format('DROP INDEX %s%s', CASE WHEN c.relkind = 'i' THEN 'CONCURRENTLY ' END, c.oid::regclass)
                ) AS drop_statement
         FROM {OUTBOXES}
         CROSS JOIN LATERAL ({tree}) AS tree
         CROSS JOIN LATERAL (SELECT * FROM pg_index WHERE indrelid = tree.relid OFFSET 0) AS i
         CROSS JOIN LATERAL (SELECT oid, relkind, relispartition FROM pg_class WHERE oid = i.indexrelid LIMIT 1) AS c
         CROSS JOIN LATERAL (
             SELECT (i.indkey::int2[])[0:i.indnkeyatts - 1] AS keys,
                    coalesce((to_jsonb(i) -> 'indnullsnotdistinct')::bool, false) AS are_nulls_equal) AS own
         WHERE (i.indisunique OR i.indisexclusion) AND i.indisready AND (tree.relid = outbox.oid OR NOT c.relispartition)
           AND NOT (i.indisunique AND NOT own.are_nulls_equal AND EXISTS (
               SELECT FROM pg_index AS stricter
               WHERE stricter.indrelid = i.indrelid AND stricter.indisunique AND stricter.indisvalid
                 AND stricter.indpred IS NULL AND stricter.indexprs IS NULL
                 AND (stricter.indkey::int2[])[0:stricter.indnkeyatts - 1] <@ own.keys
                 AND (i.indpred IS NOT NULL OR stricter.indnkeyatts < i.indnkeyatts)))
         ORDER BY 1, 2"
    )
}

fn columns_query() -> String {
    let generated_from = columns_in("d.adbin", "outbox.oid");
    format!(
        "SELECT wanted.place, a.attname::text AS name, NOT a.attnotnull AS is_nullable, a.attidentity <> '' AS is_identity,
                (SELECT typcategory::text FROM pg_type WHERE oid = a.atttypid) AS category,
                CASE WHEN a.attgenerated = '' THEN pg_get_expr(d.adbin, 0) END AS default,
                {generated_from} AS generated_from
         FROM {OUTBOXES}
         CROSS JOIN LATERAL (
             SELECT attname, attnum, atttypid, attnotnull, attidentity, attgenerated FROM pg_attribute
             WHERE attrelid = outbox.oid AND attnum > 0 AND NOT attisdropped OFFSET 0) AS a
         LEFT JOIN LATERAL (SELECT adbin FROM pg_attrdef WHERE adrelid = outbox.oid AND adnum = a.attnum LIMIT 1) AS d
             ON true
         ORDER BY wanted.place, a.attnum"
    )
}

/// Returns an array of the names of the columns that a stored expression reads.
fn columns_in(expression: &str, table_oid: &str) -> String {
    format!(
        "ARRAY(SELECT used.attname::text FROM pg_attribute AS used
               WHERE {expression} IS NOT NULL AND used.attrelid = {table_oid}
                 AND strpos({expression}::text, format(':varattno %s ', used.attnum)) > 0)"
    )
}

fn index(row: &Row) -> Result<UniqueIndex, Error> {
    Ok(UniqueIndex {
        name: field(row, "name")?,
        drop_statement: field(row, "drop_statement")?,
        keys: field(row, "keys")?,
        expression_columns: field(row, "expression_columns")?,
        predicate: field(row, "predicate")?,
        are_nulls_equal: field(row, "are_nulls_equal")?,
        comment: field(row, "comment")?,
    })
}

fn column(row: &Row) -> Result<Column, Error> {
    let category = match field(row, "category")? {
        "B" => Category::Boolean,
        "D" => Category::Time,
        _ => Category::Other,
    };
    Ok(Column {
        name: field(row, "name")?,
        category,
        is_nullable: field(row, "is_nullable")?,
        is_identity: field(row, "is_identity")?,
        default: field(row, "default")?,
        generated_from: field(row, "generated_from")?,
    })
}
