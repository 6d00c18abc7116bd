//! Reads who is connected, and how many connections a role may have.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;

/// The first key of the advisory lock by which a standby shows that it has another configuration. It spells "wpsb".
const DIFFERENT_STANDBY: i32 = 0x7770_7362;

// Without a stream, a role counts as the relay's if it has any privilege that only a relay needs.
const OBSERVER: &str = "
WITH own AS (
    SELECT relname::text AS name, has_table_privilege(oid, 'INSERT, UPDATE') AS is_writable,
           has_schema_privilege(relnamespace, 'USAGE') AND has_any_column_privilege(oid, 'SELECT')
               AND NOT row_security_active(oid) AS is_readable
    FROM pg_class WHERE relnamespace = to_regnamespace('walpost') AND relname = ANY ($2::text[]::name[]))
SELECT rolname::text AS role, ARRAY(SELECT name FROM own WHERE NOT is_readable ORDER BY 1) AS hidden_tables
FROM pg_roles
WHERE rolname = current_user AND NOT rolsuper AND coalesce(
    (SELECT usename <> session_user FROM pg_replication_slots JOIN pg_stat_activity ON pid = active_pid
     WHERE slot_name = $1::text),
    NOT rolreplication AND NOT (SELECT bool_or(is_writable) FROM own))";

// PostgreSQL applies neither limit to a superuser.
const LIMITS: &str = "
SELECT object, connections
FROM pg_roles, pg_database,
     LATERAL (VALUES (format('ROLE %I', rolname), rolconnlimit), (format('DATABASE %I', datname), datconnlimit))
         AS limits (object, connections)
WHERE rolname = session_user AND datname = current_database() AND NOT rolsuper AND connections >= 0
ORDER BY connections LIMIT 1";

/// A role that looks at a relay without being the relay's own.
#[derive(Debug, Clone)]
pub struct Observer {
    /// Its name.
    pub role: String,
    /// The relay's tables that it cannot read.
    pub hidden_tables: Vec<String>,
}

/// A `CONNECTION LIMIT`.
#[derive(Debug, Clone)]
pub struct ConnectionLimit {
    /// The role or the database, as `ALTER` names it.
    pub object: String,
    /// The limit.
    pub connections: i32,
}

/// Returns the session's role, unless it is the relay's or a superuser. A poller has no slot.
pub async fn observer(session: &Session, slot: Option<&SlotName>) -> Result<Option<Observer>, Error> {
    let rows = session.query(OBSERVER, &[&slot.map(SlotName::as_str), &RelayTable::all_names()]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    Ok(Some(Observer { role: field(row, "role")?, hidden_tables: field(row, "hidden_tables")? }))
}

/// Returns the error for a session on a standby.
pub async fn on_standby(session: &Session) -> Result<Option<Finding>, Error> {
    Ok(session.is_in_recovery().await?.then(standby_finding))
}

pub(crate) fn standby_finding() -> Finding {
    let message = "the server is a database replica (pg_is_in_recovery() is true)";
    Finding::error(codes::SERVER_IS_STANDBY, "source.url", message, "connect to the primary")
}

/// Returns the lowest limit that applies to the session's role.
pub async fn connection_limit(session: &Session) -> Result<Option<ConnectionLimit>, Error> {
    let Some(row) = session.query(LIMITS, &[]).await?.pop() else { return Ok(None) };
    Ok(Some(ConnectionLimit { object: field(&row, "object")?, connections: field(&row, "connections")? }))
}

/// Returns whether a process is connected under another `application_name` than this session's, or than walpost's
/// default. Every role can see that column.
pub async fn is_other_program(session: &Session, pid: u32) -> Result<bool, Error> {
    let query = format!(
        "SELECT EXISTS (SELECT FROM pg_stat_activity
                        WHERE pid = {pid} AND application_name <> current_setting('application_name')
                          AND NOT starts_with(application_name, 'walpost'))"
    );
    session.query_value(&query, &[]).await
}

/// Shows, until the session ends, that it waits for a slot with another configuration than the active instance's.
///
/// # Errors
/// The session is shared, or has ended.
pub async fn announce_different_standby(session: &Session, slot: &SlotName) -> Result<(), Error> {
    session.require_own_backend("a standby's announcement")?;
    let lock = "SELECT pg_try_advisory_lock_shared($1, hashtext($2))";
    session.query(lock, &[&DIFFERENT_STANDBY, &slot.as_str()]).await.map(drop)
}

/// Describes each session that has [announced](announce_different_standby) itself.
pub async fn different_standbys(session: &Session, slot: &SlotName) -> Result<Vec<String>, Error> {
    let query = "SELECT concat('pid ', pid, ' of the role ', quote_ident(usename), ' at ' || host(client_addr))
                 FROM pg_locks JOIN pg_stat_activity USING (pid)
                 WHERE locktype = 'advisory' AND (classid, objid, objsubid) = ($1::int4::oid, hashtext($2)::oid, 2)
                 ORDER BY pid";
    session.query_values(query, &[&DIFFERENT_STANDBY, &slot.as_str()]).await
}
