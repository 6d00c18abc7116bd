//! Finds out who can read the relay's tables.

pub mod foreign_code;
pub mod grantee;
pub mod open_functions;
pub mod owning_relay;
pub mod web_roles;
pub mod writers;

use std::fmt;

use tokio_postgres::Row;
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use super::facts::owners::name_arrays;
use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::objects::{Functions, RelayTable};
use crate::relay_tables::READ_AND_WRITE;

/// `PUBLIC` may read the hashes of dropped and erased events, which is no access to the relay's tables.
const ACCESS: &str = "
WITH tables AS (
    SELECT relname, relowner, relacl FROM pg_class
    WHERE relname = ANY ($1::text[]::name[]) AND relnamespace = to_regnamespace('walpost')
)
SELECT ARRAY(SELECT DISTINCT relowner::regrole::text FROM tables ORDER BY 1) AS owners,
       ARRAY(SELECT DISTINCT coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') FROM tables, aclexplode(relacl)
             WHERE privilege_type = 'SELECT' AND grantee NOT IN (SELECT relowner FROM tables)
                 AND (grantee <> 0 OR relname NOT IN ('dropped', 'erased'))
             ORDER BY 1) AS readers";

/// The roles that own the relay's tables, and the others that were granted SELECT on any of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Access {
    owners: Vec<String>,
    readers: Vec<String>,
}

impl Access {
    /// Returns `None` if the database has none of the relay's tables.
    pub async fn read(session: &Session) -> Result<Option<Self>, Error> {
        let row = session.query_one(ACCESS, &[&RelayTable::all_names()]).await?;
        let access = Self { owners: field(&row, "owners")?, readers: field(&row, "readers")? };
        Ok((!access.owners.is_empty()).then_some(access))
    }
}

impl fmt::Display for Access {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "The relay's tables belong to {}; ", self.owners.join(" and "))?;
        match self.readers.as_slice() {
            [] => write!(f, "no other role may read them"),
            readers => write!(f, "{} may also read them", readers.join(" and ")),
        }
    }
}

/// Returns the condition that a row of `pg_roles` can read all rows of the `pg_class` row named `outbox`.
pub(super) fn reads_outbox(role: &str) -> String {
    format!(
        "(pg_has_role({role}.oid, outbox.relowner, 'USAGE')
          OR has_table_privilege({role}.oid, outbox.oid, 'SELECT')
              AND has_schema_privilege({role}.oid, outbox.relnamespace, 'USAGE')
              AND ({role}.rolbypassrls OR NOT outbox.relrowsecurity))"
    )
}

/// A role that may replicate can decode every table anyway, and a relay's role is one of those. A group counts through
/// its members, except those that only administer it.
fn exposure_query() -> String {
    format!(
        "WITH dlq AS (
             SELECT oid, relowner, relnamespace, relacl FROM pg_class
             WHERE relname = 'dead_letter' AND relnamespace = to_regnamespace('walpost')
         ), grants AS (
             SELECT relowner AS grantee, relowner AS grantor FROM dlq
             UNION
             SELECT grantee, grantor FROM dlq, aclexplode(relacl) WHERE privilege_type = 'SELECT'
             UNION
             SELECT grantee, grantor FROM dlq JOIN pg_attribute ON attrelid = dlq.oid, aclexplode(attacl)
             WHERE privilege_type = 'SELECT' AND attname IN ('payload', 'insert_message', 'headers', 'key', 'record_key')
         ), outboxes AS MATERIALIZED (
             SELECT pg_class.oid, relowner, relnamespace, relrowsecurity
             FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
             JOIN pg_namespace ON nspname = wanted.schema::name
             JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = wanted.name::name
         ), readers AS MATERIALIZED (
             SELECT grantee, grantor, reader.oid, rolbypassrls FROM dlq, grants, pg_roles AS reader
             WHERE (grantee = 0 OR pg_has_role(reader.oid, nullif(grantee, 0), 'USAGE'))
                 AND (has_schema_privilege(reader.oid, relnamespace, 'USAGE') OR grantee = relowner)
                 AND NOT (rolsuper OR rolreplication OR starts_with(rolname, 'pg_'))
                 AND NOT EXISTS (SELECT FROM pg_roles AS provider
                                 WHERE provider.rolname IN ('rds_replication', 'rds_superuser')
                                     AND pg_has_role(reader.oid, provider.oid, 'MEMBER'))
                 AND (rolcanlogin OR NOT EXISTS (SELECT FROM pg_auth_members
                                                 WHERE roleid = reader.oid AND NOT admin_option))
         )
         SELECT DISTINCT ON (grantee, grantor)
                reader.oid::regrole::text AS reader, hidden.name AS outbox, grantor::regrole::text,
                coalesce(nullif(grantee, 0)::regrole::text, 'PUBLIC') AS grantee, grantee = dlq.relowner AS owns_table,
                (SELECT nspowner = grantee FROM pg_namespace WHERE oid = dlq.relnamespace) AS owns_schema,
                ARRAY(SELECT passed.grantee::regrole::text FROM aclexplode(dlq.relacl) AS passed
                      WHERE passed.grantor = reader.grantee AND passed.privilege_type = 'INSERT'
                          AND passed.grantee <> 0) AS dependents,
                ARRAY(SELECT 'TABLE ' || oid::regclass FROM pg_class AS own
                      WHERE own.relname = ANY ($3::text[]::name[]) AND own.relnamespace = dlq.relnamespace
                          AND own.relowner = grantee
                      UNION ALL
                      SELECT 'FUNCTION ' || oid::regprocedure FROM pg_proc
                      WHERE proname = ANY ($4::text[]::name[]) AND pronamespace = dlq.relnamespace
                          AND proowner = grantee) AS owned
         FROM dlq, readers AS reader,
              LATERAL (SELECT outbox.oid::regclass::text AS name FROM outboxes AS outbox WHERE NOT {} LIMIT 1) AS hidden
         ORDER BY grantee, grantor, reader.oid",
        reads_outbox("reader")
    )
}

/// Warns about each grant by which a role can read `walpost.dead_letter`, but not all of these outboxes.
pub async fn exposed_dead_letters(session: &Session, outboxes: &[TableName]) -> Result<Vec<Finding>, Error> {
    let (schemas, names) = name_arrays(outboxes);
    let mut findings = Vec::new();
    let functions = Functions::Json.declaration().names;
    for row in session.query(&exposure_query(), &[&schemas, &names, &RelayTable::all_names(), &functions]).await? {
        let reader: &str = field(&row, "reader")?;
        let outbox: &str = field(&row, "outbox")?;
        let message = format!(
            "the role {reader} cannot read the outbox {outbox}, but can read its dead letters and deferred events"
        );
        findings.push(Finding::warning(codes::DLQ_EXPOSED, "walpost.dead_letter", message, remedy(&row)?));
    }
    Ok(findings)
}

fn remedy(row: &Row) -> Result<Hint, Error> {
    let grantee: &str = field(row, "grantee")?;
    if field(row, "owns_table")? {
        // The owner of any of these objects could read the dead letters through code that the relay runs.
        let owned: Vec<&str> = field(row, "owned")?;
        let mut sql = Vec::from_iter(owned.iter().map(|name| format!("ALTER {name} OWNER TO CURRENT_USER"))).join("; ");
        if field(row, "owns_schema")? {
            // The owner of a schema can replace any table in it.
            sql += &format!("; ALTER SCHEMA walpost OWNER TO CURRENT_USER; GRANT USAGE ON SCHEMA walpost TO {grantee}");
        }
        return Ok(Hint::new("as an administrator, run: ").sql(sql));
    }
    let mut sql = format!("REVOKE ALL ON walpost.dead_letter FROM {grantee}");
    let dependents: Vec<&str> = field(row, "dependents")?;
    if !dependents.is_empty() {
        // The relays that this role has admitted must keep their privileges.
        sql = format!("GRANT {READ_AND_WRITE} ON walpost.dead_letter TO {}; {sql} CASCADE", dependents.join(", "));
    }
    Ok(Hint::new(format!("as the role {}, run: ", field::<&str>(row, "grantor")?)).sql(sql))
}
