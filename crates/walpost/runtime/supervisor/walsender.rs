//! Checks over SQL, about once a second, that the relay may go on streaming.
//!
//! The stream itself cannot show that the relay still has the slot. A relay with a full window does not read it, and
//! one with a backlog reads old data from the socket's buffer. So each check renews a lease, which ends before
//! `wal_sender_timeout` can free the slot for another instance.
//!
//! The same statement reads `synchronous_standby_names`, for [`synchronous`] and [`replicated`](super::replicated).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout, timeout_at};
use walpost_core::diagnostics::failure::chain;
use walpost_core::wal::ending::Loss;
use walpost_postgres::admin::synchronous::{Conflict, Replication, Walsender};
use walpost_postgres::client::identifier::SlotName;
use walpost_postgres::client::sql;
use walpost_postgres::{ConnectionSettings, Error};

use super::{Supervisor, synchronous};

/// The longest time between two checks, and the time that a check waits for the shared session.
const MAX_INTERVAL: Duration = Duration::from_millis(900);

const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether `synchronous_standby_names` was set at the last check.
#[derive(Debug, Clone, Default)]
pub(super) struct StandbyFlag(Arc<AtomicBool>);

impl StandbyFlag {
    pub(super) fn get(&self) -> bool {
        self.0.load(Ordering::Relaxed)
    }
}

/// Checks the walsender of one connection.
pub(super) struct Watch {
    connection: ConnectionSettings,
    slot: SlotName,
    pid: Option<u32>,
    interval: Duration,
    lease: Duration,
    has_standbys: StandbyFlag,
}

/// The result of a check.
pub(super) struct Checked {
    pub(super) conflict: Option<Conflict>,
    has_slot: bool,
    began_at: Instant,
}

impl Supervisor {
    pub(super) fn walsender_watch(&self) -> Watch {
        // The server counts its timeout from the last status update, which can be one interval old.
        let status_interval = self.session_settings.feedback.status_interval;
        Watch {
            connection: self.settings.connection().clone(),
            slot: self.settings.slot().clone(),
            pid: self.walsender.pid,
            interval: status_interval.min(MAX_INTERVAL),
            lease: self.settings.source().wal_sender_timeout().saturating_sub(status_interval),
            has_standbys: self.walsender.has_standbys.clone(),
        }
    }
}

impl Watch {
    /// Checks once.
    pub(super) async fn check(&self, sql: &sql::Session) -> Result<Checked, Error> {
        let began_at = Instant::now();
        let replication = Replication::read(sql, &self.slot).await?;
        self.has_standbys.0.store(replication.has_standbys(), Ordering::Relaxed);
        let has_slot = replication.slot_holder == self.pid;
        let mut conflict = None;
        if let Some(relay) = self.pid.map(Walsender::Connected)
            && let Some(standbys) = synchronous::read(sql, replication).await?
            && standbys.is_relay_chosen(relay)
        {
            conflict = Some(standbys.conflict(relay));
        }
        Ok(Checked { conflict, has_slot, began_at })
    }

    /// Waits until the server chooses the walsender as a synchronous standby. Cancel-safe.
    pub(super) async fn conflict(&self, shared: &sql::Session) -> Conflict {
        let mut own = None;
        loop {
            if let Some(conflict) = self.next_check(shared, &mut own).await.conflict {
                return conflict;
            }
        }
    }

    /// Waits until the relay must close its stream. Cancel-safe.
    pub(super) async fn loss(&self, shared: &sql::Session) -> Loss<Conflict> {
        let mut own = None;
        let mut lease_end = Instant::now() + self.lease;
        loop {
            let Ok(checked) = timeout_at(lease_end, self.next_check(shared, &mut own)).await else {
                return Loss::Silent;
            };
            if !checked.has_slot {
                return Loss::Released;
            }
            if let Some(conflict) = checked.conflict {
                return Loss::Synchronous(conflict);
            }
            lease_end = checked.began_at + self.lease;
        }
    }

    /// Repeats the check until it succeeds.
    ///
    /// The shared session also reads publications, which can wait for a table lock that a blocked commit holds. If it
    /// does not answer in time, the checks move to a session of their own.
    async fn next_check(&self, shared: &sql::Session, own: &mut Option<sql::Session>) -> Checked {
        loop {
            sleep(self.interval).await;
            let result = match &*own {
                Some(own) => self.check(own).await,
                None => match timeout(self.interval, self.check(shared)).await {
                    Ok(result) => result,
                    Err(_) => self.check_on_own_session(shared, own).await,
                },
            };
            match result {
                Ok(checked) => return checked,
                Err(error) => {
                    tracing::debug!(reason = chain(&error), "cannot check the walsender; retrying");
                    *own = None;
                }
            }
        }
    }

    async fn check_on_own_session(
        &self,
        shared: &sql::Session,
        own: &mut Option<sql::Session>,
    ) -> Result<Checked, Error> {
        let session = sql::Session::connect_to(&self.connection, shared.endpoint(), STATEMENT_TIMEOUT).await?;
        self.check(own.insert(session)).await
    }
}
