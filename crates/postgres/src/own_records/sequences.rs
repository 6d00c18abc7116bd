//! Finds the sequences that can fall behind: those of walpost's own tables, and those that number events.
//!
//! Logical replication copies rows but no sequences. A new dead letter would then sort before the older ones of its key,
//! and an insert into a polled table would violate the index on its ID.

use std::sync::LazyLock;

use futures_util::future::try_join_all;
use tokio_postgres::Row;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::planner::{NO_SORT, highest};
use crate::client::sql::{Session, field};
use crate::objects::outboxes::{ID_INDEX, REFERENCE_COLUMNS};

const OF_OWN_TABLES: &str = "
SELECT oid FROM pg_class
WHERE relnamespace = to_regnamespace('walpost') AND relname IN ('dead_letter', 'history', 'coverage_range')";

const NAMED_TABLES: &str = "
SELECT pg_class.oid FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
JOIN pg_namespace ON nspname = wanted.schema::name
JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = wanted.name::name";

/// Returns a query for the sequences that fill a column of some tables. `tables` lists their OIDs.
fn of_tables(tables: &str) -> String {
    format!(
        "SELECT seqrelid AS oid, seqrelid::regclass::text AS sequence, refobjid AS table_id,
             refobjid::regclass::text AS owning_table, quote_ident(attname) AS id, attidentity <> '' AS is_identity,
             EXISTS (SELECT FROM pg_index JOIN pg_class AS index ON index.oid = indexrelid
                     WHERE indrelid = refobjid AND indkey[0] = attnum AND right(index.relname, {length}) = '{ID_INDEX}')
                 AS is_own_id,
             has_schema_privilege(relnamespace, 'USAGE') AS may_use_schema,
             has_sequence_privilege(seqrelid, 'SELECT') AND has_table_privilege(refobjid, 'SELECT') AS may_read,
             has_sequence_privilege(seqrelid, 'UPDATE') AS is_writable, pg_has_role(relowner, 'USAGE') AS is_owned
         FROM pg_class
         JOIN pg_depend ON (refclassid, refobjid) = (pg_class.tableoid, pg_class.oid) AND classid = refclassid
         JOIN pg_sequence ON seqrelid = objid AND seqincrement > 0
         JOIN pg_attribute ON (attrelid, attnum) = (refobjid, refobjsubid)
         WHERE pg_class.oid = ANY (ARRAY({tables}))",
        length = ID_INDEX.len()
    )
}

/// Returns a query for the sequences that walpost has added to some outboxes: that of the column with walpost's index on
/// the ID, and that of the primary key in walpost's layout. `outboxes` lists their OIDs.
pub(crate) fn of_outboxes(outboxes: &str) -> String {
    format!(
        "SELECT * FROM ({}) AS sequences WHERE is_own_id OR id = 'id' AND is_identity
             AND ARRAY(SELECT attname::text FROM pg_attribute WHERE attrelid = table_id) @> ARRAY[{}]",
        of_tables(outboxes),
        REFERENCE_COLUMNS.map(quote_literal).join(", ")
    )
}

/// What a sequence numbers.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// The entries of one of walpost's own tables.
    OwnTable,
    /// The ID column that walpost has added to an outbox.
    OwnId,
    /// The primary key of walpost's layout. The application may choose those values itself.
    PrimaryKey,
}

/// A sequence that walpost has created.
#[derive(Debug, Clone)]
pub struct Sequence {
    /// Its qualified name.
    pub name: String,
    /// What it numbers.
    pub purpose: Purpose,
    /// Where it is, compared with its table.
    pub position: Position,
}

/// Where a sequence is, compared with its table.
#[derive(Debug, Clone)]
pub enum Position {
    /// Its next value is new.
    Ahead,
    /// The table may already have its next value.
    Behind {
        /// The statement that advances it.
        statement: String,
        /// Whether the role may run that statement.
        may_advance: bool,
    },
    /// The role may not read the sequence or the table.
    Unknown,
}

/// Returns the sequences of walpost's own tables, and those that it has added to these outboxes.
pub async fn all(session: &Session, outboxes: &[&TableName]) -> Result<Vec<Sequence>, Error> {
    static QUERY: LazyLock<String> = LazyLock::new(|| {
        format!(
            "SELECT *, true AS is_own_table FROM ({}) AS own UNION ALL SELECT *, false FROM ({}) AS added",
            of_tables(OF_OWN_TABLES),
            of_outboxes(NAMED_TABLES)
        )
    });
    let schemas: Vec<&str> = outboxes.iter().map(|name| name.schema.as_str()).collect();
    let names: Vec<&str> = outboxes.iter().map(|name| name.table.as_str()).collect();
    let rows = session.query_fact(&QUERY, &[&schemas, &names]).await?;
    try_join_all(rows.iter().map(|row| read(session, row))).await
}

async fn read(session: &Session, row: &Row) -> Result<Sequence, Error> {
    let name: String = field(row, "sequence")?;
    let purpose = if field(row, "is_own_table")? {
        Purpose::OwnTable
    } else if field(row, "is_own_id")? {
        Purpose::OwnId
    } else {
        Purpose::PrimaryKey
    };
    if !(field(row, "may_use_schema")? && field(row, "may_read")?) {
        return Ok(Sequence { name, purpose, position: Position::Unknown });
    }
    let table: &str = field(row, "owning_table")?;
    let id: &str = field(row, "id")?;
    // The sequence is read after the snapshot is taken, so it is never behind a row that it has numbered.
    let query = format!(
        "{NO_SORT}; SELECT highest FROM {} AS ids (highest)
         WHERE highest > (SELECT last_value - (NOT is_called)::int FROM {name})",
        highest(table, id)
    );
    let position = match session.text_rows(&query).await?.pop() {
        None => Position::Ahead,
        Some(found) => {
            let highest: i64 = found.parse("highest")?;
            // Writers may have passed that number by the time the statement runs.
            let statement =
                format!("SELECT setval({}, greatest({highest}, last_value)) FROM {name}", quote_literal(&name));
            Position::Behind { statement, may_advance: field(row, "is_writable")? }
        }
    };
    Ok(Sequence { name, purpose, position })
}

/// Returns whether the role owns all of these sequences.
pub(crate) async fn are_owned(session: &Session) -> Result<bool, Error> {
    let query = format!("SELECT coalesce(bool_and(is_owned), false) FROM ({}) AS sequences", of_tables(OF_OWN_TABLES));
    session.query_value(&query, &[]).await
}

/// Returns the sequence that a column owns, or that its default uses.
pub async fn of_column(session: &Session, table: &TableName, column: &str) -> Result<Option<String>, Error> {
    const SEQUENCE: &str = "
SELECT min(seqrelid::regclass::text)
FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname = $3::text::name
CROSS JOIN LATERAL (
    SELECT objid AS seqrelid FROM pg_depend
    WHERE (classid, refclassid, refobjid, refobjsubid) = (c.tableoid, c.tableoid, c.oid, a.attnum)
    UNION
    SELECT refobjid FROM pg_attrdef e JOIN pg_depend ON (classid, objid, refclassid) = (e.tableoid, e.oid, c.tableoid)
    WHERE (adrelid, adnum) = (c.oid, a.attnum)) AS used
JOIN pg_sequence USING (seqrelid)
WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = $1::text::name) AND c.relname = $2::text::name";
    session.query_value(SEQUENCE, &[&table.schema, &table.table, &column]).await
}

/// Returns whether `walpost.enqueue` has numbered an event. That needs no privilege on its table.
pub async fn has_event_numbers(session: &Session) -> Result<bool, Error> {
    let query = "SELECT coalesce(max(pg_relation_size(oid)) > 0, false) FROM pg_class
                 WHERE relname = 'sequence' AND relnamespace = to_regnamespace('walpost')";
    session.query_value(query, &[]).await
}
