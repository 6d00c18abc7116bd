//! Reads the server's settings and the attributes of the connected role.

use walpost_core::codes;
use walpost_core::position::{SystemIdentifier, Timeline};
use walpost_core::problem::Problem;
use walpost_core::problem::hint::Hint;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::ServerState;

use crate::admin::timelines::{UNKNOWN_TIMELINE, VisibleState, history_denied};
use crate::client::connection::ConnectionSettings;
use crate::client::error::Error;
use crate::client::replication;
use crate::client::sql::lsn;
use crate::client::sql::{Session, field};

/// A server and its settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Server {
    /// As `server_version_num`: 150018 is 15.18.
    pub version: i32,
    /// `wal_level` once a logical slot exists. From PostgreSQL 19, such a slot raises `replica` to `logical`.
    pub wal_level: String,
    /// The system identifier of the cluster.
    pub system: SystemIdentifier,
    /// The current timeline. On a standby, this is the timeline of its last checkpoint.
    pub timeline: Timeline,
    /// The flushed LSN, or the replayed LSN on a standby.
    pub flushed: Lsn,
    /// Whether it is a standby.
    pub in_recovery: bool,
    /// The session's database.
    pub database: String,
    /// The encoding of that database.
    pub encoding: String,
    /// `max_replication_slots`.
    pub max_slots: i64,
    /// The names of all slots, for display. Inactive slots come first and are labeled.
    pub slots: Vec<String>,
    /// `max_wal_senders`.
    pub max_senders: i64,
    /// The number of running walsenders.
    pub senders: i64,
    /// `max_slot_wal_keep_size` in MB; -1 is no limit.
    pub max_slot_wal_keep_mb: i64,
    /// `wal_sender_timeout` in milliseconds as configured; 0 is none.
    pub wal_sender_timeout_ms: i64,
    /// The default `synchronous_commit` of a session.
    pub synchronous_commit: String,
    /// `synchronous_standby_names`.
    pub synchronous_standbys: String,
    /// `fsync`, or whether other storage makes commits durable.
    pub fsync: bool,
    /// Whether the session's startup options reached the server, and the same backend still answers. A connection
    /// pooler breaks one of the two.
    pub is_direct: bool,
}

/// A role's attributes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Role {
    /// Its name.
    pub name: String,
    /// SUPERUSER.
    pub is_superuser: bool,
    /// Whether the role has REPLICATION, is a superuser, or has a managed service's replication role.
    pub may_replicate: bool,
    /// CREATE on the database.
    pub may_create: bool,
}

// `pg_settings` takes milliseconds to read. The shift converts bytes to megabytes, and keeps -1, which means no limit.
const SERVER: &str = "
SELECT current_setting('server_version_num')::int AS version,
       CASE WHEN current_setting('server_version_num')::int < 190000 THEN current_setting('wal_level')
            ELSE replace(current_setting('wal_level'), 'replica', 'logical') END AS wal_level,
       CASE WHEN NOT pg_is_in_recovery() THEN pg_current_wal_flush_lsn()
            -- Aurora rejects this function.
            WHEN to_regproc('aurora_version') IS NULL THEN pg_last_wal_replay_lsn() END AS flushed,
       pg_is_in_recovery() AS in_recovery,
       current_database()::text AS database,
       current_setting('server_encoding') AS encoding,
       current_setting('max_replication_slots')::int8 AS max_slots,
       ARRAY(SELECT slot_name::text || CASE WHEN active THEN '' ELSE ' (inactive)' END
             FROM pg_replication_slots ORDER BY active, slot_name) AS slots,
       current_setting('max_wal_senders')::int8 AS max_senders,
       (SELECT count(*) FROM pg_stat_replication) AS senders,
       pg_size_bytes(current_setting('max_slot_wal_keep_size', true)) >> 20 AS max_slot_wal_keep_mb,
       (extract(epoch FROM current_setting('wal_sender_timeout')::interval) * 1000)::int8 AS wal_sender_timeout_ms,
       current_setting('synchronous_commit') AS synchronous_commit,
       current_setting('synchronous_standby_names') AS synchronous_standbys,
       -- Neon turns fsync off, because its safekeepers store the WAL.
       current_setting('fsync')::bool OR current_setting('neon.timeline_id', true) IS NOT NULL AS fsync,
       pg_backend_pid() AS pid";

const CONSTANTS: &str =
    "SELECT current_setting('server_encoding') AS encoding, current_setting('server_version_num')::int AS version";

const IDENTITY: &str = "
SELECT (SELECT system_identifier FROM pg_control_system()) AS system,
       CASE WHEN pg_is_in_recovery() THEN (SELECT timeline_id FROM pg_control_checkpoint())
            ELSE ('x' || left(pg_walfile_name(pg_current_wal_insert_lsn()), 8))::bit(32)::int END AS timeline";

// Managed services grant replication through roles of their own, so a negative result is only a guess: see
// `verified_role`.
const ROLE: &str = "
SELECT r.rolname::text AS name, r.rolsuper AS is_superuser,
       r.rolsuper OR r.rolreplication OR EXISTS (
           SELECT FROM pg_roles g WHERE g.rolname IN ('rds_replication', 'rds_superuser')
           AND pg_has_role(r.oid, g.oid, 'MEMBER')) AS may_replicate,
       has_database_privilege(current_database(), 'CREATE') AS may_create
FROM pg_roles r WHERE r.rolname = current_user";

impl Server {
    /// Returns the problem if all replication slots are in use.
    pub(crate) fn slots_exhausted(&self) -> Option<Problem> {
        if i64::try_from(self.slots.len()).is_ok_and(|slots| slots < self.max_slots) {
            return None;
        }
        let what = format!("all {} replication slots are in use: {}", self.max_slots, self.slots.join(", "));
        let hint = Hint::new("raise max_replication_slots and restart PostgreSQL, or drop an unused slot with: ")
            .sql("SELECT pg_drop_replication_slot('SLOT_NAME')");
        Some(Problem::new(codes::SLOTS_EXHAUSTED, what).hint(hint))
    }
}

/// Reads the system identifier and the timeline through SQL, which needs neither a free walsender nor the replication
/// privilege. Returns `None` if the server rejects the functions, as some managed services do.
async fn identity(session: &Session) -> Result<Option<(SystemIdentifier, Timeline)>, Error> {
    let row = match session.query_one(IDENTITY, &[]).await {
        Ok(row) => row,
        Err(error) if error.sqlstate().is_some() && !session.is_closed() => return Ok(None),
        Err(error) => return Err(error),
    };
    // PostgreSQL returns these unsigned numbers as signed ones.
    let system = field::<Option<i64>>(&row, "system")?.map(|system| SystemIdentifier(system.cast_unsigned()));
    let timeline = field::<Option<i32>>(&row, "timeline")?.map(|timeline| Timeline(timeline.cast_unsigned()));
    Ok(system.zip(timeline))
}

/// Reads the server's settings and the pid of the backend that answered. The system identifier and the timeline are 0
/// if SQL cannot read them.
pub(crate) async fn read_server(session: &Session) -> Result<(Server, i32), Error> {
    let (row, identity) = tokio::try_join!(biased; session.query_one_prepared(SERVER, &[]), identity(session))?;
    let (system, timeline) = identity.unwrap_or((SystemIdentifier(0), UNKNOWN_TIMELINE));
    let server = Server {
        version: field(&row, "version")?,
        wal_level: field(&row, "wal_level")?,
        system,
        timeline,
        flushed: lsn(&row, "flushed")?.unwrap_or(Lsn::INVALID),
        in_recovery: field(&row, "in_recovery")?,
        database: field(&row, "database")?,
        encoding: field(&row, "encoding")?,
        max_slots: field(&row, "max_slots")?,
        slots: field(&row, "slots")?,
        max_senders: field(&row, "max_senders")?,
        senders: field(&row, "senders")?,
        max_slot_wal_keep_mb: field(&row, "max_slot_wal_keep_mb")?,
        wal_sender_timeout_ms: field(&row, "wal_sender_timeout_ms")?,
        synchronous_commit: field(&row, "synchronous_commit")?,
        synchronous_standbys: field(&row, "synchronous_standbys")?,
        fsync: field(&row, "fsync")?,
        is_direct: !session.is_shared(),
    };
    Ok((server, field(&row, "pid")?))
}

/// Reads the server state for the startup comparison. Requests the timeline history only if there is one.
///
/// # Errors
/// The session has ended, or a replication connection is needed and fails.
pub async fn server_state(session: &Session, settings: &ConnectionSettings) -> Result<ServerState, Error> {
    let VisibleState { server, is_history_denied } = VisibleState::read(session, settings).await?;
    if is_history_denied && !session.is_observer() {
        return Err(history_denied());
    }
    Ok(server)
}

/// Returns the encoding of the session's database.
pub async fn encoding(session: &Session) -> Result<String, Error> {
    let row = session.query_one_fact(CONSTANTS).await?;
    field(&row, "encoding")
}

/// Returns the server's `server_version_num`.
pub async fn version(session: &Session) -> Result<i32, Error> {
    field(&session.query_one_fact(CONSTANTS).await?, "version")
}

/// Whether a walsender of this role is running, reading files or waiting for a lock. It is not busy while it waits for
/// new WAL or for its client.
pub async fn is_walsender_busy(session: &Session, pid: u32) -> Result<bool, Error> {
    let query = "SELECT EXISTS (SELECT FROM pg_stat_activity WHERE pid = $1 AND backend_type = 'walsender' \
                 AND coalesce(wait_event_type, '') NOT IN ('Client', 'Activity'))";
    session.query_value(query, &[&pid.cast_signed()]).await
}

/// Like [`role`], but tries a replication connection before it reports that the role may not replicate.
pub async fn verified_role(session: &Session, settings: &ConnectionSettings) -> Result<Role, Error> {
    let mut role = role(session).await?;
    if !role.may_replicate {
        role.may_replicate = replication::identify_system(settings, session.endpoint()).await.is_ok();
    }
    Ok(role)
}

/// Reads the attributes of the session's role.
pub async fn role(session: &Session) -> Result<Role, Error> {
    let row = session.query_one_fact(ROLE).await?;
    Ok(Role {
        name: field(&row, "name")?,
        is_superuser: field(&row, "is_superuser")?,
        may_replicate: field(&row, "may_replicate")?,
        may_create: field(&row, "may_create")?,
    })
}
