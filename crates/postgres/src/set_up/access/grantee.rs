//! Finds what keeps the role of `--grant-to` from running a relay, although it has every grant.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use crate::client::error::Error;
use crate::client::identifier::quote_identifier;
use crate::client::sql::{Session, field};

/// The role may be a group, so its members count too. A superuser is a member of every role.
const OBSTACLES: &str = "
WITH logins AS (
    SELECT login.oid, login.rolsuper OR login.rolbypassrls AS bypasses
    FROM pg_roles AS login, pg_roles AS grantee
    WHERE grantee.rolname::text = $1::text AND login.rolcanlogin
        AND (login.oid = grantee.oid OR (NOT login.rolsuper AND pg_has_role(login.oid, grantee.oid, 'USAGE')))
)
SELECT EXISTS (TABLE logins) AS can_log_in,
       (SELECT bool_and(relrowsecurity AND NOT bypasses
                        AND (relforcerowsecurity OR NOT pg_has_role(logins.oid, relowner, 'USAGE')))
        FROM logins, pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
        WHERE nspname = $2::text::name AND relname = $3::text::name) IS TRUE AS has_row_security
FROM pg_roles WHERE rolname::text = $1::text";

/// Returns a warning if the role exists, and no relay can run with it. `polled` is the outbox of poll mode.
pub async fn obstacle(session: &Session, role: &str, polled: Option<&TableName>) -> Result<Option<Finding>, Error> {
    let (schema, name) = polled.map(|table| (&table.schema, &table.table)).unzip();
    let Some(row) = session.query(OBSTACLES, &[&role, &schema, &name]).await?.pop() else { return Ok(None) };
    let alter = |attribute| Hint::new("run: ").sql(format!("ALTER ROLE {} {attribute}", quote_identifier(role)));
    if !field::<bool>(&row, "can_log_in")? {
        let message = format!("the role \"{role}\" cannot log in, and has no member that can");
        return Ok(Some(Finding::warning(codes::ROLE_CANNOT_LOG_IN, "--grant-to", message, alter("LOGIN"))));
    }
    let has_row_security: bool = field(&row, "has_row_security")?;
    Ok(polled.filter(|_| has_row_security).map(|table| {
        let message = format!("row-level security may hide rows from the role \"{role}\", so the relay does not start");
        Finding::warning(codes::OUTBOX_UPDATE_DENIED, Subject::outbox(table), message, alter("BYPASSRLS"))
    }))
}
