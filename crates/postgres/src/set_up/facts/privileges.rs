//! Reads which privileges the relay's role has, and which of them the session's role may grant.

use std::collections::BTreeMap;

use walpost_core::table::TableName;

use super::owners::name_arrays;
use crate::client::error::Error;
use crate::client::sql::{Session, field, table_name};
use crate::objects::Functions;
use crate::set_up::Wanted;

/// The schema `public` belongs to `pg_database_owner`, as which nobody can connect. A GRANT must name its object, so it
/// also needs USAGE on that object's schema.
const PRIVILEGES: &str = "
WITH grantee AS (
    SELECT oid FROM pg_roles WHERE rolname::text = $1::text
), relations AS (
    SELECT nspname, pg_class.oid, relname, relkind, relowner, relnamespace
    FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
    WHERE nspname = 'walpost' AND relkind IN ('r', 'S')
    UNION ALL
    SELECT nspname, pg_class.oid, relname, relkind, relowner, relnamespace
    FROM unnest($2::text[], $3::text[]) AS wanted (schema, name)
    JOIN pg_namespace ON nspname = wanted.schema::name
    JOIN pg_class ON relnamespace = pg_namespace.oid AND relname = wanted.name::name
), privileges (kind, schema, name, privilege, is_held, may_grant, owner) AS (
    SELECT 'database', '', '', 'CONNECT', has_database_privilege(grantee.oid, own.oid, 'CONNECT'),
           has_database_privilege(own.oid, 'CONNECT WITH GRANT OPTION'), datdba
    FROM grantee, pg_database AS own WHERE datname = current_database()
    UNION ALL
    SELECT 'schema', nspname::text, '', privilege, has_schema_privilege(grantee.oid, schema.oid, privilege),
           has_schema_privilege(schema.oid, privilege || ' WITH GRANT OPTION'), nspowner
    FROM grantee, pg_namespace AS schema, unnest('{USAGE,CREATE}'::text[]) AS privilege
    WHERE nspname = 'walpost' OR nspname = ANY ($2::text[]::name[])
    UNION ALL
    SELECT CASE relkind WHEN 'S' THEN 'sequence' ELSE 'table' END, nspname::text, relname::text, privilege,
           has_table_privilege(grantee.oid, relations.oid, privilege),
           has_table_privilege(relations.oid, privilege || ' WITH GRANT OPTION')
               AND has_schema_privilege(relnamespace, 'USAGE'), relowner
    FROM grantee, relations, unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) AS privilege
    UNION ALL
    SELECT 'function', 'walpost', proname::text, 'EXECUTE', has_function_privilege(grantee.oid, pg_proc.oid, 'EXECUTE'),
           has_function_privilege(pg_proc.oid, 'EXECUTE WITH GRANT OPTION')
               AND has_schema_privilege(pronamespace, 'USAGE'), proowner
    FROM grantee, pg_proc WHERE proname = ANY ($4::text[]::name[]) AND pronamespace = to_regnamespace('walpost')
)
SELECT kind, schema, name, privilege, is_held, may_grant,
       pg_get_userbyid(CASE WHEN owner = 'pg_database_owner'::regrole THEN datdba ELSE owner END)::text AS owner
FROM privileges, pg_database WHERE datname = current_database()";

/// An object on which a relay needs privileges.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Target {
    Database,
    Schema(String),
    Table(TableName),
    /// A sequence in the schema `walpost`.
    Sequence(String),
    /// A function in that schema.
    Function(String),
}

/// One privilege on an existing object.
#[derive(Debug, Clone)]
pub(crate) struct Privilege {
    /// Whether the relay's role has it.
    pub(crate) is_held: bool,
    /// Whether the session's role may grant it.
    pub(crate) may_grant: bool,
    /// The object's owner, which may always grant it.
    pub(crate) owner: String,
}

/// The privileges on each existing object, by their names. An object that a plan creates has none.
#[derive(Debug, Clone, Default)]
pub(crate) struct Privileges(BTreeMap<Target, BTreeMap<String, Privilege>>);

impl Privileges {
    pub(super) async fn read(session: &Session, wanted: &Wanted, role: &str) -> Result<Self, Error> {
        let (schemas, names) = name_arrays(wanted.outboxes());
        let functions = Vec::from_iter(Functions::ALL.into_iter().flat_map(|all| all.declaration().called_by_relay));
        let mut privileges = Self::default();
        for row in session.query(PRIVILEGES, &[&role, &schemas, &names, &functions]).await? {
            let target = match field(&row, "kind")? {
                "database" => Target::Database,
                "schema" => Target::Schema(field(&row, "schema")?),
                "sequence" => Target::Sequence(field(&row, "name")?),
                "function" => Target::Function(field(&row, "name")?),
                _ => Target::Table(table_name(&row, "schema", "name")?),
            };
            let privilege = Privilege {
                is_held: field(&row, "is_held")?,
                may_grant: field(&row, "may_grant")?,
                owner: field(&row, "owner")?,
            };
            privileges.0.entry(target).or_default().insert(field(&row, "privilege")?, privilege);
        }
        Ok(privileges)
    }

    /// Returns the known ones among a list of privileges such as `SELECT, DELETE`.
    pub(crate) fn on(&self, target: &Target, names: &str) -> Vec<&Privilege> {
        let Some(known) = self.0.get(target) else { return Vec::new() };
        names.split(", ").filter_map(|name| known.get(name)).collect()
    }

    /// Returns the existing sequences of the schema `walpost`.
    pub(crate) fn sequences(&self) -> impl Iterator<Item = &Target> {
        self.0.keys().filter(|target| matches!(target, Target::Sequence(_)))
    }
}
