//! Waits for a slot that another process holds, with one query on one session.
//!
//! A whole attempt also reads the checkpoint and compares the instances, and its new connections find a server that has
//! replaced this one. It runs rarely while the holder stays the same.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use walpost_core::problem::Problem;
use walpost_core::problem::logged;
use walpost_postgres::admin::{inspect, sessions};
use walpost_postgres::client::sql;

use super::Supervisor;
use crate::backends::dlq::AnyDlq;

/// A session that takes longer is replaced, because its server may be gone.
const ANSWER_LIMIT: Duration = Duration::from_secs(2);

/// A new holder records its settings and claims the checkpoint within this time, so attempts continue until then.
const START_TIME: Duration = Duration::from_secs(15);

/// The time between later attempts, as a multiple of `http.stalled_after_ms`.
const ATTEMPT_FACTOR: u32 = 6;

/// The state of an instance that waits for the slot.
#[derive(Debug, Default)]
pub(super) struct Standby {
    /// The session of the last attempt, if that found the slot busy.
    sql: Option<sql::Session>,
    /// The process that held the slot then, and when it was first seen.
    holder: Option<(u32, Instant)>,
    /// Keeps the index of the DLQ up to date while another instance writes to it.
    dlq: Option<AnyDlq>,
}

impl Standby {
    pub(super) fn begin(&mut self, sql: sql::Session, pid: u32) {
        self.sql = Some(sql);
        if self.holder.is_none_or(|(known, _)| known != pid) {
            self.holder = Some((pid, Instant::now()));
        }
    }

    pub(super) fn close_dlq(&mut self) {
        self.dlq = None;
    }

    /// Without a session, this instance has just lost a race for the slot. The next attempt sees the holder.
    async fn has_foreign_holder(&self) -> bool {
        let Some((sql, (pid, _))) = self.sql.as_ref().zip(self.holder) else { return false };
        !matches!(timeout(ANSWER_LIMIT, sessions::is_other_program(sql, pid)).await, Ok(Ok(false)))
    }
}

impl Supervisor {
    /// Standing by for another instance is normal. It is a warning if another program has the slot, because nothing is
    /// published then, or if the brokers have fenced this instance.
    pub(super) async fn log_standing_by(&self, reason: &Problem, is_fenced: bool) {
        if is_fenced || self.standby.has_foreign_holder().await {
            tracing::warn!(code = "standing_by", reason = logged::reason(reason), "standing by");
        } else {
            tracing::info!(code = "standing_by", reason = logged::reason(reason), "standing by");
        }
    }

    /// Returns when the slot may be free, another attempt is due, or a stop is requested.
    pub(super) async fn wait_for_slot(&mut self) {
        // A long wait for the slot must not delay later retries.
        self.waits.reset_retries();
        let sql = self.standby.sql.take();
        let is_new = self.standby.holder.is_none_or(|(_, since)| since.elapsed() < START_TIME);
        let attempt_at = Instant::now() + self.settings.http().stalled_after().saturating_mul(ATTEMPT_FACTOR);
        loop {
            let wait = self.waits.next_slot_check();
            self.wait(wait).await;
            if self.is_standby() {
                self.catch_up_dlq().await;
            }
            let is_due = is_new || Instant::now() >= attempt_at;
            if is_due || self.stop.is_asked() || !self.has_same_holder(sql.as_ref()).await {
                return;
            }
            self.recorder.still_standing_by();
        }
    }

    /// Keeps up with the dead letters while standing by, so that a takeover does not take longer the more there are.
    async fn catch_up_dlq(&mut self) {
        if !self.session_settings.dlq_policy.needs_store() {
            return;
        }
        let open = || AnyDlq::of_relay(&self.settings, &self.sink, &self.dlq_cache);
        let dlq_store = self.standby.dlq.get_or_insert_with(open);
        tokio::select! {
            read = dlq_store.catch_up() => if let Err(error) = read {
                tracing::debug!(reason = %error, "cannot read the DLQ on standby; will read it at takeover");
            },
            () = self.stop.asked() => {}
        }
    }

    async fn has_same_holder(&self, sql: Option<&sql::Session>) -> bool {
        let Some((sql, (holder, _))) = sql.zip(self.standby.holder) else { return false };
        let slot = timeout(ANSWER_LIMIT, inspect::slot_state(sql, self.settings.slot())).await;
        matches!(slot, Ok(Ok(Some(slot))) if slot.active_pid == Some(holder))
    }
}
