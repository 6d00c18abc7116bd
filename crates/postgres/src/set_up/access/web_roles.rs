//! Finds the outboxes that Supabase shows through its web API.
//!
//! Its default privileges give each new table in the schema `public` to the roles `anon` and `authenticated`. The key
//! for `anon` is public, so every visitor could read the events, and insert events of their own.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{Session, table_name};
use crate::set_up::facts::owners::name_arrays;

/// Row-level security hides the rows unless a permissive policy applies to the role.
const EXPOSED: &str = "
SELECT wanted.schema, wanted.name
FROM pg_roles AS anon, unnest($1::text[], $2::text[]) AS wanted (schema, name)
JOIN pg_namespace ON nspname = wanted.schema::name
JOIN pg_class AS outbox ON relnamespace = pg_namespace.oid AND relname = wanted.name::name
WHERE anon.rolname = 'anon' AND to_regrole('authenticated') IS NOT NULL
    AND has_schema_privilege(anon.oid, relnamespace, 'USAGE')
    AND has_any_column_privilege(anon.oid, outbox.oid, 'SELECT')
    AND (NOT relrowsecurity OR EXISTS (
        SELECT FROM pg_policy
        WHERE polrelid = outbox.oid AND polpermissive AND polcmd IN ('r', '*') AND polroles && ARRAY[0::oid, anon.oid]))";

/// Reports each of these outboxes that the role `anon` can read.
pub async fn exposed_to_web(
    session: &Session,
    outboxes: &[TableName],
    severity: Severity,
) -> Result<Vec<Finding>, Error> {
    let (schemas, names) = name_arrays(outboxes);
    let mut findings = Vec::new();
    for row in session.query(EXPOSED, &[&schemas, &names]).await? {
        let table = table_name(&row, "schema", "name")?;
        let message = "the role anon can read the table, so Supabase's web API shows its events to every visitor";
        let revoke = format!("REVOKE ALL ON {} FROM PUBLIC, anon, authenticated", quote_table(&table));
        let hint = Hint::new("as its owner, run this, and add it to your migration: ").sql(revoke);
        findings.push(Finding::new(severity, codes::OUTBOX_EXPOSED, Subject::outbox(&table), message, hint));
    }
    Ok(findings)
}
