//! Finds the sequences that can fall behind: those of walpost's own tables, and those that number events.
//!
//! Logical replication copies rows but no sequences. A new dead letter would then sort before the older ones of its key.

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, field};
use futures_util::future::try_join_all;
use tokio_postgres::Row;
use walpost_core::table::TableName;

const SEQUENCES: &str = "
SELECT seqrelid::regclass::text AS sequence, refobjid::regclass::text AS owning_table,
       has_sequence_privilege(seqrelid, 'SELECT') AND has_table_privilege(refobjid, 'SELECT')
           AND has_schema_privilege(relnamespace, 'USAGE') AS is_readable,
       has_sequence_privilege(seqrelid, 'UPDATE') AS is_writable, pg_has_role(relowner, 'USAGE') AS is_owned
FROM pg_sequence
JOIN pg_depend ON classid = 'pg_class'::regclass AND objid = seqrelid AND deptype = 'i'
JOIN pg_class ON pg_class.oid = refobjid
JOIN pg_namespace ON pg_namespace.oid = relnamespace
WHERE nspname = 'walpost' AND relname IN ('dead_letter', 'history', 'coverage_range')";

/// A sequence whose next value its table may already have.
#[derive(Debug, Clone)]
pub struct Behind {
    /// Its qualified name.
    pub name: String,
    /// The statement that advances it.
    pub statement: String,
    /// Whether the role may run that statement.
    pub may_advance: bool,
}

/// Returns the sequences that are behind, among those that the role may read.
pub async fn behind(session: &Session) -> Result<Vec<Behind>, Error> {
    let sequences = session.query_fact(SEQUENCES, &[]).await?;
    let found = try_join_all(sequences.iter().map(|row| if_behind(session, row))).await?;
    Ok(found.into_iter().flatten().collect())
}

async fn if_behind(session: &Session, sequence: &Row) -> Result<Option<Behind>, Error> {
    if !field::<bool>(sequence, "is_readable")? {
        return Ok(None);
    }
    let name: String = field(sequence, "sequence")?;
    let table: &str = field(sequence, "owning_table")?;
    // The sequence is read after the snapshot is taken, so it is never behind a row that it has numbered.
    let query =
        format!("SELECT max(id) FROM {table} HAVING max(id) > (SELECT last_value - (NOT is_called)::int FROM {name})");
    let Some(highest) = session.query_values::<i64>(&query, &[]).await?.pop() else { return Ok(None) };
    let statement = format!("SELECT setval({}, {highest})", quote_literal(&name));
    Ok(Some(Behind { name, statement, may_advance: field(sequence, "is_writable")? }))
}

/// Returns whether the role owns all of these sequences.
pub(crate) async fn are_owned(session: &Session) -> Result<bool, Error> {
    let query = format!("SELECT coalesce(bool_and(is_owned), false) FROM ({SEQUENCES}) AS sequences");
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
