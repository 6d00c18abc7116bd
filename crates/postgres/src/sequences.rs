//! Finds and advances the sequences of walpost's own tables that are behind their rows.
//!
//! Logical replication copies rows but no sequences. A new dead letter would then sort before the older ones of its key.

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, field};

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
///
/// # Errors
/// The session has ended.
pub async fn behind(session: &Session) -> Result<Vec<Behind>, Error> {
    let mut found = Vec::new();
    for row in session.query(SEQUENCES, &[]).await? {
        if !field::<bool>(&row, "is_readable")? {
            continue;
        }
        let name: String = field(&row, "sequence")?;
        let table: &str = field(&row, "owning_table")?;
        // The sequence is read after the snapshot is taken, so it is never behind a row that it has numbered.
        let highest = format!(
            "SELECT max(id) FROM {table} HAVING max(id) > (SELECT last_value - (NOT is_called)::int FROM {name})"
        );
        if let Some(highest) = session.query(&highest, &[]).await?.first() {
            let statement = format!("SELECT setval({}, {})", quote_literal(&name), field::<i64>(highest, 0)?);
            found.push(Behind { name, statement, may_advance: field(&row, "is_writable")? });
        }
    }
    Ok(found)
}

/// Returns whether the role owns all of these sequences.
pub(crate) async fn are_owned(session: &Session) -> Result<bool, Error> {
    let query = format!("SELECT coalesce(bool_and(is_owned), false) FROM ({SEQUENCES}) AS sequences");
    session.query_value(&query, &[]).await
}
