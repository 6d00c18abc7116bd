//! Reads the outbox tables and walpost's own tables from the catalog.

use std::collections::BTreeMap;

use tokio_postgres::Row;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::table::TableName;
use walpost_core::table::description::Description;
use walpost_core::util::nearest::nearest;

use super::OutboxSubject;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{OwnTable, Session, TO_WRITE, field, table_name};
use crate::objects::RelayTable;
use crate::objects::outboxes::REFERENCE_COLUMNS;
use crate::wal::describe::describe;

/// The result of looking up an outbox.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct InspectedTable {
    /// The configured outbox.
    pub subject: OutboxSubject,
    /// The table, if it exists.
    pub found: Option<Table>,
    /// The most similar table name in SQL syntax, if the table does not exist.
    pub nearest: Option<String>,
}

/// A table as the catalog describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent facts")]
pub struct Table {
    /// `r` ordinary, `p` partitioned, `v` view, `m` materialized view, `f` foreign.
    pub kind: char,
    /// Whether the table is unlogged or temporary, so that its rows never reach the WAL.
    pub is_unlogged: bool,
    /// The root table, if this table is a partition.
    pub root: Option<TableName>,
    /// The inheritance children (`INHERITS`, not partitions) at any depth. Their rows are published under their own
    /// names.
    pub heirs: Vec<TableName>,
    /// Whether the role may act as its owner.
    pub is_owned: bool,
    /// Whether the role may read it.
    pub is_readable: bool,
    /// Whether it has poll mode's index of ready rows, or one of its triggers.
    pub is_set_up_for_polling: bool,
    /// The replica identity columns. Empty if there are none, or with REPLICA IDENTITY FULL.
    pub identity: Vec<String>,
    /// Its columns in order.
    pub columns: Vec<TableColumn>,
    /// The details that a router needs in addition to the stream's `Relation` message.
    pub description: Description,
}

impl Table {
    /// Returns the base type of a column, if the column exists.
    #[must_use]
    pub fn kind_of(&self, column: &str) -> Option<Kind> {
        Some(Kind::of(self.description.base_of(self.description.column(column)?.type_id)))
    }

    /// Returns whether the table has all columns of walpost's layout.
    #[must_use]
    pub fn has_reference_columns(&self) -> bool {
        REFERENCE_COLUMNS.into_iter().all(|name| self.kind_of(name).is_some())
    }
}

/// A column of a [`Table`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TableColumn {
    /// Its name.
    pub name: String,
    /// Its type as SQL names it.
    pub type_name: String,
    /// Whether it is a generated column.
    pub is_generated: bool,
    /// Whether a publication can include it. Of the generated columns, PostgreSQL 18 can publish the stored ones.
    pub is_publishable: bool,
}

const TABLE: &str = "
SELECT c.oid, c.relkind::text AS kind, c.relpersistence <> 'p' AS is_unlogged,
       pg_has_role(c.relowner, 'USAGE') AS is_owned, has_table_privilege(c.oid, 'SELECT') AS is_readable,
       EXISTS (SELECT FROM pg_trigger WHERE tgrelid = c.oid AND tgname IN ('walpost_deleted', 'walpost_truncated'))
           OR EXISTS (SELECT FROM pg_index WHERE indrelid = c.oid
                      AND (SELECT relname FROM pg_class WHERE oid = indexrelid) ~ '_walpost_ready$') AS is_set_up_for_polling,
       ARRAY(SELECT a.attname::text FROM pg_index i JOIN pg_attribute a ON a.attrelid = i.indrelid AND a.attnum = ANY (i.indkey)
             WHERE i.indrelid = c.oid AND CASE c.relreplident WHEN 'd' THEN i.indisprimary WHEN 'i' THEN i.indisreplident ELSE false END
             ORDER BY a.attnum) AS identity,
       (SELECT nspname::text FROM pg_namespace WHERE oid = root.relnamespace) AS root_schema, root.relname::text AS root_name
FROM pg_class c
LEFT JOIN LATERAL (SELECT relnamespace, relname FROM pg_class
                   WHERE c.relispartition AND oid = (SELECT pg_partition_root(c.oid)) LIMIT 1) AS root ON true
WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text) AND c.relname = $2::text AND c.relkind IN ('r', 'p', 'v', 'm', 'f')";

const INHERITANCE_CHILDREN: &str = "
WITH RECURSIVE heir(oid) AS (
    SELECT inhrelid FROM pg_inherits WHERE inhparent = $1
    UNION
    SELECT i.inhrelid FROM heir JOIN pg_inherits i ON i.inhparent = heir.oid
)
SELECT n.nspname::text AS schema, c.relname::text AS name
FROM heir JOIN pg_class c ON c.oid = heir.oid JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE NOT c.relispartition ORDER BY 1, 2";

const COLUMNS: &str = "
SELECT attname::text AS name, format_type(atttypid, atttypmod) AS type_name, attgenerated <> '' AS is_generated,
       attgenerated = '' OR (attgenerated = 's' AND current_setting('server_version_num')::int >= 180000) AS is_publishable
FROM pg_attribute WHERE attrelid = $1 AND attnum > 0 AND NOT attisdropped ORDER BY attnum";

const MISSING: &str = "
SELECT wanted.schema, wanted.name FROM unnest($1::text[], $2::text[]) AS wanted(schema, name)
WHERE (SELECT c.oid FROM pg_class c
       WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = wanted.schema) AND c.relname = wanted.name) IS NULL";

const TABLE_NAMES: &str = "
SELECT n.nspname::text AS schema, c.relname::text AS name
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p') AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'pg_toast') LIMIT 10000";

/// The privileges that a relay needs on the checkpoint table.
const CHECKPOINT_PRIVILEGES: &[&str] = &["SELECT", "INSERT", "UPDATE"];

/// Reads an outbox table. If it does not exist, finds the most similar table name.
pub async fn inspect_table(session: &Session, subject: &OutboxSubject) -> Result<InspectedTable, Error> {
    let TableName { schema, table } = &subject.table;
    let found = table_shape(session, &subject.table).await?;
    let nearest = match found {
        Some(_) => None,
        None => nearest_table(session, &format!("{schema}.{table}")).await?,
    };
    Ok(InspectedTable { subject: subject.clone(), found, nearest })
}

/// Reads a table, if it exists.
pub async fn table_shape(session: &Session, name: &TableName) -> Result<Option<Table>, Error> {
    match session.query_fact(TABLE, &[&name.schema, &name.table]).await?.first() {
        Some(row) => Box::pin(table_from(session, row)).await.map(Some),
        None => Ok(None),
    }
}

/// Returns the outboxes whose tables do not exist.
pub async fn missing_tables(session: &Session, outboxes: &[OutboxSubject]) -> Result<Vec<TableName>, Error> {
    let schemas: Vec<&str> = outboxes.iter().map(|outbox| outbox.table.schema.as_str()).collect();
    let tables: Vec<&str> = outboxes.iter().map(|outbox| outbox.table.table.as_str()).collect();
    let rows = session.query_prepared(MISSING, &[&schemas, &tables]).await?;
    rows.iter().map(|row| table_name(row, "schema", "name")).collect()
}

/// Counts the rows of a table. Needs SELECT on it.
pub async fn count_rows(session: &Session, table: &TableName) -> Result<i64, Error> {
    let statement = format!("SELECT count(*) FROM {}", quote_table(table));
    let row = session.query_one(&statement, &[]).await?;
    field(&row, "count")
}

/// Returns whether a table has any row. Rows that row-level security may hide count too.
pub async fn has_rows(session: &Session, table: &TableName) -> Result<bool, Error> {
    let table = quote_table(table);
    let statement = format!("SELECT row_security_active($1::text) OR EXISTS (SELECT FROM {table})");
    session.query_value(&statement, &[&table]).await
}

/// Returns the users' tables, without partitions and temporary tables.
pub async fn all_tables(session: &Session) -> Result<Vec<TableName>, Error> {
    const ALL: &str = "
SELECT n.nspname::text AS schema, c.relname::text AS name FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
WHERE c.relkind IN ('r', 'p', 'f') AND NOT c.relispartition AND c.relpersistence <> 't'
  AND n.nspname NOT IN ('pg_catalog', 'information_schema', 'walpost') ORDER BY 1, 2";
    let rows = session.query(ALL, &[]).await?;
    rows.iter().map(|row| table_name(row, "schema", "name")).collect()
}

/// Returns whether the role may create a table in the schema `walpost`.
pub async fn may_add_own_table(session: &Session) -> Result<bool, Error> {
    let statement = "SELECT coalesce(has_schema_privilege(to_regnamespace('walpost'), 'CREATE'),
                                     has_database_privilege(current_database(), 'CREATE'))";
    session.query_value(statement, &[]).await
}

async fn table_from(session: &Session, row: &Row) -> Result<Table, Error> {
    let oid: u32 = field(row, "oid")?;
    let kind: String = field(row, "kind")?;
    let root: (Option<String>, Option<String>) = (field(row, "root_schema")?, field(row, "root_name")?);
    let (children, columns, description) = tokio::try_join!(
        async { session.query_fact(INHERITANCE_CHILDREN, &[&oid]).await },
        async { session.query_fact(COLUMNS, &[&oid]).await },
        describe(session, oid),
    )?;
    let child = |row: &Row| table_name(row, "schema", "name");
    let column = |row: &Row| {
        Ok(TableColumn {
            name: field(row, "name")?,
            type_name: field(row, "type_name")?,
            is_generated: field(row, "is_generated")?,
            is_publishable: field(row, "is_publishable")?,
        })
    };
    Ok(Table {
        kind: kind.chars().next().unwrap_or('?'),
        is_unlogged: field(row, "is_unlogged")?,
        root: root.0.zip(root.1).map(|(schema, table)| TableName { schema, table }),
        heirs: children.iter().map(child).collect::<Result<_, Error>>()?,
        is_readable: field(row, "is_readable")?,
        is_set_up_for_polling: field(row, "is_set_up_for_polling")?,
        identity: field(row, "identity")?,
        is_owned: field(row, "is_owned")?,
        columns: columns.iter().map(column).collect::<Result<_, Error>>()?,
        description,
    })
}

async fn nearest_table(session: &Session, name: &str) -> Result<Option<String>, Error> {
    // Quotes would count as differences, so the names are compared without them.
    let mut tables = BTreeMap::new();
    for row in session.query(TABLE_NAMES, &[]).await? {
        let table = table_name(&row, "schema", "name")?;
        tables.insert(format!("{}.{}", table.schema, table.table), table);
    }
    let found = nearest(name, tables.keys().map(String::as_str));
    Ok(found.and_then(|name| tables.get(name)).map(TableName::to_string))
}

/// Returns the role's privileges on the checkpoint table, or `None` if it does not exist.
pub(super) async fn checkpoint_table(session: &Session) -> Result<Option<OwnTable>, Error> {
    session.own_table(RelayTable::Checkpoint.name(), CHECKPOINT_PRIVILEGES).await
}

/// Returns the role's privileges on the DLQ table, or `None` if it does not exist.
pub(super) async fn dead_letter_table(session: &Session) -> Result<Option<OwnTable>, Error> {
    session.own_table(RelayTable::DeadLetter.name(), TO_WRITE).await
}
