//! Stores the checkpoint in a row of the source database, over a separate session that never blocks the stream.
//!
//! The session has a statement timeout and commits synchronously regardless of the role's default. If it is lost or
//! times out, the next call reconnects. Each write is a single statement whose WHERE clause enforces the rules, so two
//! writers cannot interleave.

use std::time::Duration;

use tokio_postgres::Row;
use tokio_postgres::types::{FromSql, PgLsn, ToSql};
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch, SettledRows, SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;

use super::Error;
use crate::client::connection::ConnectionSettings;
use crate::client::error::Error as SqlError;
use crate::client::server_time::ServerTime;
use crate::client::sql;
use crate::client::sql::Session;

// Reads the settled-row columns through JSON, because a table created by an earlier version lacks them and
// `walpost init` reads the table before it adds them.
const LOAD: &str = "
SELECT format_version, system_identifier::text AS system_identifier, timeline, database, slot, position, commit_time,
       (to_jsonb(stored) ->> 'settled_commit_lsn')::pg_lsn AS settled_commit_lsn,
       (to_jsonb(stored) ->> 'settled_through')::pg_lsn AS settled_through, epoch
FROM walpost.checkpoint AS stored WHERE relay = $1";

/// Returns the statement that writes a checkpoint with a new epoch. If the row exists, `progress` gives its position,
/// its commit time and its two columns for settled rows. The parameters are those of `Columns::parameters`.
///
/// The first epoch is the Unix time in seconds, so that a claim after the row was deleted cannot reuse the epoch of a
/// relay that is still running.
fn upsert_statement(progress: &str) -> String {
    format!(
        "INSERT INTO walpost.checkpoint AS stored (relay, format_version, system_identifier, timeline, database, slot,
             position, commit_time, settled_commit_lsn, settled_through, epoch, updated_at)
         VALUES ($1, $2, $3::text::numeric, $4, $5, $6, $7, $8, $9, $10, extract(epoch FROM now())::bigint, now())
         ON CONFLICT (relay) DO UPDATE
         SET format_version = excluded.format_version, system_identifier = excluded.system_identifier,
             timeline = excluded.timeline, database = excluded.database, slot = excluded.slot,
             (position, commit_time, settled_commit_lsn, settled_through) = ({progress}),
             epoch = stored.epoch + 1, updated_at = now()
         WHERE stored.format_version <= excluded.format_version
         RETURNING epoch"
    )
}

/// The progress after a claim, which mirrors `Checkpoint::claimed`. A predecessor may have written the row between the
/// load and the claim. The position never moves back past that write, because the slot may already be confirmed that far.
const CLAIM: &str = "
SELECT CASE WHEN is_same_slot THEN greatest(stored.position, excluded.position) ELSE excluded.position END,
       CASE WHEN is_stored_ahead THEN coalesce(stored.commit_time, excluded.commit_time)
            ELSE coalesce(excluded.commit_time, stored.commit_time) END,
       CASE WHEN keeps_stored_rows THEN stored.settled_commit_lsn WHEN takes_new_rows THEN excluded.settled_commit_lsn END,
       CASE WHEN keeps_stored_rows THEN stored.settled_through WHEN takes_new_rows THEN excluded.settled_through END
FROM (SELECT stored.system_identifier = excluded.system_identifier AND stored.slot = excluded.slot AS is_same_slot)
         AS source,
     LATERAL (SELECT is_same_slot AND stored.timeline = excluded.timeline AND stored.position >= excluded.position
                  AS is_stored_ahead) AS comparison,
     LATERAL (SELECT is_stored_ahead AND stored.settled_commit_lsn >= stored.position AS keeps_stored_rows,
                     NOT is_stored_ahead AND (NOT is_same_slot OR stored.position <= excluded.settled_commit_lsn)
                         AS takes_new_rows) AS settled";

/// The progress after a replacement. The stored commit time belongs to the last commit before the old position.
const REPLACE: &str = "excluded.position, excluded.commit_time, excluded.settled_commit_lsn, excluded.settled_through";

const SAVE: &str = "
UPDATE walpost.checkpoint SET format_version = $2, system_identifier = $3::text::numeric, timeline = $4, database = $5,
       slot = $6, position = $7, commit_time = coalesce($8, commit_time), settled_commit_lsn = $9, settled_through = $10,
       updated_at = now()
WHERE relay = $1 AND epoch = $11 AND position <= $7 AND format_version <= $2";

/// `undefined_table`. PostgreSQL also reports it when the schema does not exist.
const UNDEFINED_TABLE: &str = "42P01";

const FORGET: &str = "DELETE FROM walpost.checkpoint WHERE relay = $1";

/// The relay's row in `walpost.checkpoint`.
#[derive(Debug)]
pub struct PostgresStore {
    connection: ConnectionSettings,
    relay: String,
    statement_timeout: Duration,
    session: Option<Session>,
    claimed: Option<Epoch>,
}

impl PostgresStore {
    /// The default statement timeout.
    pub(crate) const DEFAULT_STATEMENT_TIMEOUT: Duration = Duration::from_secs(10);

    /// Creates the store for this relay. It connects on first use.
    #[must_use]
    pub fn new(connection: ConnectionSettings, relay: impl Into<String>) -> Self {
        Self {
            connection,
            relay: relay.into(),
            statement_timeout: Self::DEFAULT_STATEMENT_TIMEOUT,
            session: None,
            claimed: None,
        }
    }

    pub(super) fn place(&self) -> String {
        format!("table walpost.checkpoint of database {} (relay \"{}\")", self.connection.database(), self.relay)
    }

    pub(super) async fn replace(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        self.upsert(REPLACE, checkpoint).await
    }

    pub(super) async fn forget(&mut self) -> Result<bool, Error> {
        let relay = self.relay.clone();
        Ok(self.execute(FORGET, &[&relay]).await? > 0)
    }

    async fn upsert(&mut self, progress: &str, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        let columns = Columns::new(&self.relay, checkpoint);
        let rows = self.query(&upsert_statement(progress), &columns.parameters()).await?;
        match rows.first() {
            Some(row) => Ok(Epoch(unsigned(row, "epoch")?)),
            // The upsert only skips a row that has a newer format.
            None => Err(self.diagnose_failed_write(checkpoint).await?),
        }
    }

    /// Returns the error that explains why a write matched no row.
    async fn diagnose_failed_write(&mut self, offered: &Checkpoint) -> Result<Error, Error> {
        let Some(stored) = self.load().await? else { return Ok(Error::Gone { relay: self.relay.clone() }) };
        let ours = self.claimed.ok_or(Error::NotClaimed)?;
        Ok(if stored.epoch != ours {
            Error::Fenced { ours: ours.0, theirs: stored.epoch.0 }
        } else {
            Error::Backwards { stored: stored.position, offered: offered.position }
        })
    }

    /// Returns the open session, or connects if there is none.
    async fn session(&mut self) -> Result<&Session, SqlError> {
        let is_usable = self.session.as_ref().is_some_and(|session| !session.is_closed());
        if !is_usable {
            let session = Session::connect(&self.connection, self.statement_timeout).await?;
            session.commit_durably().await?;
            return Ok(self.session.insert(session));
        }
        self.session.as_ref().ok_or(SqlError::Ended)
    }

    async fn query(&mut self, statement: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<Vec<Row>, Error> {
        // Retry once if a reused session turns out to be dead. Each statement is safe to repeat; a repeated claim only
        // increments the epoch again.
        for attempt in 1..=2 {
            let was_open = self.session.is_some();
            let result = match self.session().await {
                Ok(session) => session.query(statement, parameters).await,
                Err(error) => Err(error),
            };
            match result {
                Ok(rows) => return Ok(rows),
                Err(source) => {
                    let is_dead = self.session.as_ref().is_none_or(Session::is_closed)
                        || source.is_end_of_session()
                        || matches!(
                            source,
                            SqlError::Unreachable { .. } | SqlError::Connection { .. } | SqlError::Deadline { .. }
                        );
                    if is_dead {
                        self.session = None;
                    }
                    if attempt == 2 || !is_dead || !was_open {
                        return Err(Error::Postgres { source });
                    }
                }
            }
        }
        Err(Error::Postgres { source: SqlError::Ended })
    }

    /// Runs a statement and returns the number of rows that it changed.
    async fn execute(&mut self, statement: &str, parameters: &[&(dyn ToSql + Sync)]) -> Result<usize, Error> {
        Ok(self.query(&format!("{statement} RETURNING relay"), parameters).await?.len())
    }

    fn checkpoint(&self, row: &Row) -> Result<Checkpoint, Error> {
        let format: u64 = unsigned(row, "format_version")?;
        if format > u64::from(Checkpoint::FORMAT_VERSION) {
            return Err(Error::NewerFormat { found: u32::try_from(format).unwrap_or(u32::MAX) });
        }
        let system: String = field(row, "system_identifier")?;
        let timeline = unsigned(row, "timeline")?;
        let value = |field, value: String| Error::Value { field, value };
        let position: PgLsn = field(row, "position")?;
        let commit_time: Option<ServerTime> = field(row, "commit_time")?;
        let lsn = |column| field::<Option<PgLsn>>(row, column).map(|lsn| lsn.map(|lsn| Lsn::new(lsn.into())));
        let settled = lsn("settled_commit_lsn")?.zip(lsn("settled_through")?);
        Ok(Checkpoint {
            relay: self.relay.clone(),
            system: SystemIdentifier(system.parse().map_err(|_| value("system_identifier", system.clone()))?),
            timeline: Timeline(u32::try_from(timeline).map_err(|_| value("timeline", timeline.to_string()))?),
            database: field(row, "database")?,
            slot: field(row, "slot")?,
            position: Lsn::new(position.into()),
            commit_time: commit_time.map(|time| time.0),
            settled_rows: settled.map(|(commit_lsn, through)| SettledRows { commit_lsn, through }),
            epoch: Epoch(unsigned(row, "epoch")?),
        })
    }
}

impl Checkpoints for PostgresStore {
    type Error = Error;

    async fn load(&mut self) -> Result<Option<Checkpoint>, Error> {
        let relay = self.relay.clone();
        match self.query(LOAD, &[&relay]).await {
            Ok(rows) => rows.first().map(|row| self.checkpoint(row)).transpose(),
            // An uninitialized database has no checkpoint. The startup check tells the operator what to do.
            Err(Error::Postgres { source }) if source.sqlstate() == Some(UNDEFINED_TABLE) => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn claim(&mut self, checkpoint: &Checkpoint) -> Result<Epoch, Error> {
        // `claimed(None)` drops settled rows that are before the offered position.
        let epoch = self.upsert(CLAIM, &checkpoint.claimed(None)).await?;
        self.claimed = Some(epoch);
        Ok(epoch)
    }

    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), Error> {
        let epoch = self.claimed.ok_or(Error::NotClaimed)?;
        let epoch = i64::try_from(epoch.0).map_err(|_| Error::Value { field: "epoch", value: epoch.0.to_string() })?;
        let columns = Columns::new(&self.relay, checkpoint);
        let mut parameters = columns.parameters().to_vec();
        parameters.push(&epoch);
        match self.execute(SAVE, &parameters).await? {
            0 => Err(self.diagnose_failed_write(checkpoint).await?),
            _ => Ok(()),
        }
    }
}

/// A checkpoint converted to the types of its columns.
struct Columns {
    relay: String,
    format: i32,
    system: String,
    timeline: i64,
    database: String,
    slot: String,
    position: PgLsn,
    commit_time: Option<ServerTime>,
    settled_commit_lsn: Option<PgLsn>,
    settled_through: Option<PgLsn>,
}

impl Columns {
    fn new(relay: &str, checkpoint: &Checkpoint) -> Self {
        Self {
            relay: relay.to_owned(),
            format: Checkpoint::FORMAT_VERSION.cast_signed(),
            system: checkpoint.system.0.to_string(),
            timeline: i64::from(checkpoint.timeline.0),
            database: checkpoint.database.clone(),
            slot: checkpoint.slot.clone(),
            position: checkpoint.position.get().into(),
            commit_time: checkpoint.commit_time.map(ServerTime),
            settled_commit_lsn: checkpoint.settled_rows.map(|rows| rows.commit_lsn.get().into()),
            settled_through: checkpoint.settled_rows.map(|rows| rows.through.get().into()),
        }
    }

    fn parameters(&self) -> [&(dyn ToSql + Sync); 10] {
        [
            &self.relay,
            &self.format,
            &self.system,
            &self.timeline,
            &self.database,
            &self.slot,
            &self.position,
            &self.commit_time,
            &self.settled_commit_lsn,
            &self.settled_through,
        ]
    }
}

fn field<'a, T: FromSql<'a>>(row: &'a Row, column: &str) -> Result<T, Error> {
    sql::field(row, column).map_err(|source| Error::Postgres { source })
}

/// Reads a signed integer column that must not be negative.
fn unsigned(row: &Row, column: &'static str) -> Result<u64, Error> {
    let number = match row.try_get::<_, i64>(column) {
        Ok(number) => number,
        Err(_) => i64::from(field::<i32>(row, column)?),
    };
    u64::try_from(number).map_err(|_| Error::Value { field: column, value: number.to_string() })
}
