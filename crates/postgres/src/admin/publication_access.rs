//! Finds out which role can change a publication, and which role owns it afterwards.

use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;
use crate::relay_tables::READ_AND_WRITE;

const OWNER: &str = "
SELECT pg_get_userbyid(pubowner)::text AS owner, pg_has_role(pubowner, 'USAGE') AS is_held, current_user::text AS role
FROM pg_publication WHERE pubname = $1::text";

/// The tables in `$3` are those that the [recorded change](super::recorded_sql) updates. The command reads the others
/// to find earlier gaps, and can do without them.
const DENIED_TABLES: &str = "
SELECT string_agg(format('walpost.%I', relname), ', ' ORDER BY relname) AS tables,
       pg_get_userbyid(relowner)::text AS grantor
FROM pg_class
WHERE relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'walpost') AND relname = ANY ($2::text[]::name[])
GROUP BY relowner
HAVING bool_or(relname = ANY ($3::text[]::name[]) AND NOT (
    has_schema_privilege($1::text::name, relnamespace, 'USAGE') AND has_table_privilege($1::text::name, oid, 'SELECT')
    AND has_table_privilege($1::text::name, oid, 'UPDATE')))
ORDER BY 2 LIMIT 1";

/// Unless a superuser hands a publication over, its new owner needs CREATE on the database.
const NEXT_OWNER: &str = "
SELECT pg_get_userbyid(coalesce(
    (SELECT min(relowner) FROM pg_class WHERE oid = ANY ($2::text[]::regclass[])
     HAVING count(DISTINCT relowner) = 1
        AND (rolsuper OR has_database_privilege(min(relowner), current_database(), 'CREATE'))),
    pubowner))::text
FROM pg_publication JOIN pg_roles ON pg_roles.oid = pubowner WHERE pubname = $1::text";

/// What a change of a publication needs, and the session's role lacks.
#[derive(Debug, Clone)]
pub struct PublicationAccess {
    /// The publication's owner, unless the session's role has its privileges.
    pub other_owner: Option<String>,
    /// What the role that makes the change lacks on the relay's tables.
    pub missing_grant: Option<Grant>,
}

/// Statements that give a role privileges.
#[derive(Debug, Clone)]
pub struct Grant {
    /// The role that can run them.
    pub grantor: String,
    /// The statements.
    pub sql: String,
}

impl PublicationAccess {
    /// Reads it for an existing publication.
    pub async fn read(session: &Session, publication: &str) -> Result<Self, Error> {
        let row = session.query_one(OWNER, &[&publication]).await?;
        let other_owner = if field(&row, "is_held")? { None } else { Some(field::<String>(&row, "owner")?) };
        let role = other_owner.as_deref().unwrap_or(field(&row, "role")?);
        let missing_grant = missing_grant(session, role).await?;
        Ok(Self { other_owner, missing_grant })
    }
}

async fn missing_grant(session: &Session, role: &str) -> Result<Option<Grant>, Error> {
    let mut granted = RelayTable::all_names();
    granted.retain(|name| *name != RelayTable::DeadLetter.name());
    let updated =
        Vec::from([RelayTable::Publisher, RelayTable::Coverage, RelayTable::CoverageRange].map(RelayTable::name));
    let Some(row) = session.query(DENIED_TABLES, &[&role, &granted, &updated]).await?.pop() else { return Ok(None) };
    let tables: &str = field(&row, "tables")?;
    let role = quote_identifier(role);
    let sql = format!("GRANT USAGE ON SCHEMA walpost TO {role}; GRANT {READ_AND_WRITE} ON {tables} TO {role}");
    Ok(Some(Grant { grantor: field(&row, "grantor")?, sql }))
}

/// Returns the role that gets a publication when it is narrowed to these outboxes.
///
/// That is their owner, which could add an outbox while the publication had all tables, and must still be able to. If
/// they belong to several roles, the publication keeps its owner, because each role could remove the others' outboxes.
pub async fn owner_after_narrowing(
    session: &Session,
    publication: &str,
    outboxes: &[TableName],
) -> Result<String, Error> {
    let outboxes: Vec<String> = outboxes.iter().map(quote_table).collect();
    session.query_value(NEXT_OWNER, &[&publication, &outboxes]).await
}
