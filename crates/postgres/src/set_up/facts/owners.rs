//! Reads who owns the database, the outboxes and their schemas, and what those roles may do.

use std::collections::BTreeMap;

use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::sql::{Session, field, table_name};
use crate::set_up::Wanted;
use crate::set_up::access::reads_outbox;

/// A schema's owner says nothing about its tables if it is the database's owner by default, or an administrator.
const OUTBOXES: &str = "
SELECT wanted.schema, wanted.name, pg_get_userbyid(relowner)::text AS owner,
       (SELECT rolname::text FROM pg_roles
        WHERE oid = nspowner AND rolname <> 'pg_database_owner'
            AND NOT pg_has_role(oid, current_user, 'USAGE')) AS schema_owner
FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
LEFT JOIN pg_namespace ON nspname = wanted.schema::name
LEFT JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = wanted.name::name";

/// An owner that may replicate, or an administrator, could disturb the relay anyway.
const PUBLICATIONS: &str = "
SELECT pubname::text AS name, rolname::text AS owner FROM pg_publication JOIN pg_roles ON pg_roles.oid = pubowner
WHERE pubname = ANY ($1::text[]::name[]) AND NOT rolreplication AND NOT pg_has_role(pubowner, current_user, 'USAGE')";

/// The owners that a plan needs to know.
#[derive(Debug, Clone, Default)]
pub(crate) struct Owners {
    pub(crate) database: String,
    /// The owner of each existing outbox.
    pub(crate) outboxes: BTreeMap<TableName, String>,
    /// The owner of each schema of an outbox, if it belongs to a service.
    pub(crate) schemas: BTreeMap<String, String>,
    /// The owner of each existing publication, if it belongs to a service.
    pub(crate) publications: BTreeMap<String, String>,
    /// The owners of the database, the outboxes and their schemas, by name.
    pub(crate) roles: BTreeMap<String, OwningRole>,
}

/// What a role may do, and how it relates to the session's role.
#[derive(Debug, Clone, Default)]
pub(crate) struct OwningRole {
    /// Whether it can already use the objects of the session's role.
    pub(crate) has_access: bool,
    /// Whether the session's role may give it objects, and can still use those.
    pub(crate) may_receive: bool,
    /// CREATE on the database.
    pub(crate) may_create: bool,
    /// The schemas of the outboxes, and `walpost`, in which it may create objects.
    pub(crate) creates_in: Vec<String>,
    /// Whether it can read each existing outbox.
    pub(crate) reads_outboxes: bool,
    /// Whether it owns the database, or can read every table that the users have created in it.
    pub(crate) is_only_application: bool,
}

impl Owners {
    pub(super) async fn read(session: &Session, wanted: &Wanted) -> Result<Self, Error> {
        let mut owners = Self::default();
        let (schemas, names) = name_arrays(wanted.outboxes());
        for row in session.query(OUTBOXES, &[&schemas, &names]).await? {
            let table = table_name(&row, "schema", "name")?;
            if let Some(owner) = field(&row, "schema_owner")? {
                owners.schemas.insert(table.schema.clone(), owner);
            }
            if let Some(owner) = field(&row, "owner")? {
                owners.outboxes.insert(table, owner);
            }
        }
        if let Some(wal) = wanted.wal() {
            for row in session.query(PUBLICATIONS, &[&wal.publications]).await? {
                owners.publications.insert(field(&row, "name")?, field(&row, "owner")?);
            }
        }
        owners.read_roles(session, wanted).await?;
        Ok(owners)
    }

    async fn read_roles(&mut self, session: &Session, wanted: &Wanted) -> Result<(), Error> {
        let mut outboxes = wanted.outboxes().to_vec();
        if let Some(wal) = wanted.wal() {
            outboxes.extend(wal.matching_tables.iter().cloned());
        }
        let (schemas, names) = name_arrays(&outboxes);
        let roles: Vec<&String> = self.outboxes.values().chain(self.schemas.values()).collect();
        for row in session.query(&roles_query(), &[&schemas, &names, &roles]).await? {
            let name: String = field(&row, "name")?;
            if field(&row, "owns_database")? {
                self.database.clone_from(&name);
            }
            let role = OwningRole {
                has_access: field(&row, "has_access")?,
                may_receive: field(&row, "may_receive")?,
                may_create: field(&row, "may_create")?,
                creates_in: field(&row, "creates_in")?,
                reads_outboxes: field(&row, "reads_outboxes")?,
                is_only_application: field(&row, "is_only_application")?,
            };
            self.roles.insert(name, role);
        }
        Ok(())
    }
}

/// Returns the query for each [`OwningRole`]. Its parameters are the outboxes' schemas, their names, and the roles.
fn roles_query() -> String {
    // From PostgreSQL 16, `ALTER … OWNER TO` needs the SET option of the membership.
    let membership = "CASE WHEN current_setting('server_version_num')::int < 160000 THEN 'MEMBER' ELSE 'SET' END";
    let schemas_to_create_in = "
        SELECT nspname::text FROM pg_namespace
        WHERE (nspname = 'walpost' OR nspname = ANY ($1::text[]::name[]))
            AND has_schema_privilege(role.oid, oid, 'CREATE')";
    let unreadable_outboxes = format!(
        "SELECT FROM unnest($1::text[], $2::text[]) AS wanted (schema, name)
         JOIN pg_namespace ON nspname = wanted.schema::name
         JOIN pg_class AS outbox ON relnamespace = pg_namespace.oid AND relname = wanted.name::name
         WHERE NOT {}",
        reads_outbox("role")
    );
    let unreadable_user_tables = "
        SELECT FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE relkind IN ('r', 'p') AND nspname !~ '^(pg_|information_schema$|walpost$)'
            AND NOT has_table_privilege(role.oid, pg_class.oid, 'SELECT')";
    format!(
        "SELECT rolname::text AS name,
                role.oid = datdba AS owns_database,
                pg_has_role(role.oid, current_user, 'USAGE') AS has_access,
                pg_has_role(role.oid, 'USAGE') AND pg_has_role(role.oid, {membership}) AS may_receive,
                has_database_privilege(role.oid, pg_database.oid, 'CREATE') AS may_create,
                ARRAY({schemas_to_create_in}) AS creates_in,
                NOT EXISTS ({unreadable_outboxes}) AS reads_outboxes,
                role.oid = datdba OR NOT EXISTS ({unreadable_user_tables}) AS is_only_application
         FROM pg_roles AS role, pg_database
         WHERE datname = current_database() AND (role.oid = datdba OR rolname = ANY ($3::text[]::name[]))"
    )
}

/// Returns the schemas and the names of tables, as two parameters for `unnest`.
pub(crate) fn name_arrays(tables: &[TableName]) -> (Vec<&str>, Vec<&str>) {
    tables.iter().map(|table| (table.schema.as_str(), table.table.as_str())).unzip()
}
