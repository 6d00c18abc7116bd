//! Chooses between the pgoutput protocols.
//!
//! The relay uses protocol 2 until it meets a transaction that it cannot reassemble. It then reconnects with protocol 1.
//! It returns to protocol 2 once the slot's restart position has passed that transaction, because an earlier reconnect
//! would make the server decode the transaction again.
//!
//! The relay logs `streaming_resumed` only once the slot's `restart_lsn` has passed the transaction. On an idle server,
//! that can be minutes after events flow again.
//!
//! The server also spills what it decodes again after a reconnect, and a transaction that reaches
//! `logical_decoding_work_mem` in the middle of a TOAST value. `spill_bytes` in `pg_stat_replication_slots` shows both.

mod reassembled;

use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

pub(super) use reassembled::Reassembled;
use tokio::time::{sleep, timeout};
use walpost_core::codes;
use walpost_core::port::Window;
use walpost_core::problem::finding::Finding;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::reassembly::Reassembler;
use walpost_postgres::admin::checks::Coverage;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::identifier::SlotName;
use walpost_postgres::client::sql;
use walpost_postgres::wal::streaming;

use super::Supervisor;

/// The interval between checks whether protocol 1 is still needed.
const RESUME_INTERVAL: Duration = Duration::from_secs(2);

/// How long and how often the relay checks that its closed connection has released the slot.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const RELEASE_INTERVAL: Duration = Duration::from_millis(10);

const LARGE_TRANSACTION_REMEDY: &str = "if this happens often, see `walpost man --read scaling#large-transactions`";

/// The state that a connection shares with the supervisor, such as why it was closed to change the protocol.
#[derive(Debug, Default)]
pub(super) struct Switch {
    change: OnceLock<Change>,
    /// Whether the last frame was a keepalive, which the server sends when it has reached the end of the WAL.
    is_caught_up: AtomicBool,
    uncommitted_bytes: AtomicUsize,
}

#[derive(Debug)]
enum Change {
    FallBack { position: Lsn, reason: String },
    Resume,
}

impl Switch {
    /// Returns the part of `max_bytes` that uncommitted rows leave for pending records.
    pub(super) fn room(&self, max_bytes: usize) -> Window {
        let bytes = max_bytes.saturating_sub(self.uncommitted_bytes.load(Ordering::Relaxed));
        Window { bytes, ..Window::UNLIMITED }
    }

    /// Completes when a relay that fell back at `position` can return to protocol 2.
    pub(super) async fn await_resumption(&self, sql: &sql::Session, slot: &SlotName, position: Option<Lsn>) {
        let Some(position) = position else { return std::future::pending().await };
        loop {
            sleep(RESUME_INTERVAL).await;
            // The session's watcher reports a lost connection.
            let restart = streaming::restart_position(sql, slot).await.unwrap_or_default();
            if restart > Some(position) && self.is_caught_up.load(Ordering::Relaxed) {
                self.change.get_or_init(|| Change::Resume);
                return;
            }
        }
    }
}

impl Supervisor {
    /// Returns a reassembler if the next connection should use protocol 2.
    pub(super) fn reassembler(&self, coverage: &Coverage, server_version: i32) -> Option<Reassembler> {
        if !self.settings.source().is_streaming() || self.walsender.fallback_position.is_some() {
            return None;
        }
        let oids = coverage.relations().into_keys().collect();
        let budget = self.session_settings.max_bytes / 2;
        Some(Reassembler::new(self.settings.all_outboxes().clone(), oids, budget, server_version))
    }

    /// Applies the change of protocol that a closed connection asked for. Returns whether there was one.
    pub(super) fn switch_protocol(&mut self, switch: &Switch) -> bool {
        match switch.change.get() {
            None => return false,
            Some(Change::FallBack { position, reason }) => {
                tracing::warn!(
                    code = "streaming_suspended",
                    %position,
                    reason,
                    remedy = LARGE_TRANSACTION_REMEDY,
                    "reconnecting with protocol 1 for a large transaction; events may wait while the server decodes it"
                );
                self.walsender.fallback_position = Some(*position);
            }
            Some(Change::Resume) => {
                tracing::info!(code = "streaming_resumed", "reconnecting to stream large transactions again");
                self.walsender.fallback_position = None;
            }
        }
        let message =
            "the relay uses protocol 1 for a large transaction, so events may wait while the server decodes it";
        let finding =
            Finding::warning(codes::STREAMING_SUSPENDED, "source.streaming", message, LARGE_TRANSACTION_REMEDY);
        self.recorder.status().show_findings(
            "protocol",
            Vec::from_iter(self.walsender.fallback_position.map(|_| finding)),
            false,
        );
        true
    }

    /// Waits briefly until the closed connection has released the slot.
    pub(super) async fn await_release(&self, sql: &sql::Session) {
        let released = async {
            while let Ok(Some(slot)) = inspect::slot_state(sql, self.settings.slot()).await
                && slot.active_pid == self.walsender.pid
            {
                sleep(RELEASE_INTERVAL).await;
            }
        };
        // The next attempt reports a walsender that lingers.
        let _ = timeout(RELEASE_TIMEOUT, released).await;
    }
}
