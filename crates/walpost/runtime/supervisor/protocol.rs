//! Chooses between the pgoutput protocols, and puts the reassembler between the stream and the session.
//!
//! The relay uses protocol 2 until it meets a transaction that it cannot reassemble. It then reconnects with protocol 1.
//! It returns to protocol 2 once the slot's restart position has passed that transaction, because an earlier reconnect
//! would make the server decode the transaction again.

use std::collections::{BTreeSet, VecDeque};
use std::pin::Pin;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::port::Source;
use walpost_core::protocol::frame::{Frame, StatusUpdate};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::internal::{Committed, Reassembler};
use walpost_postgres::admin::inspect;
use walpost_postgres::client::error::{Class, Error};
use walpost_postgres::client::identifier::SlotName;
use walpost_postgres::client::sql;
use walpost_postgres::internal::streaming;
use walpost_postgres::wal::stream::Stream;

use super::Supervisor;

/// The interval between checks whether protocol 1 is still needed.
const RESUME_INTERVAL: Duration = Duration::from_secs(2);

/// How long and how often the relay checks that its closed connection has released the slot.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const RELEASE_INTERVAL: Duration = Duration::from_millis(10);

/// Records whether a connection was closed to change the protocol.
#[derive(Debug, Default)]
pub(super) struct Switch {
    change: OnceLock<Change>,
    /// Whether the last frame was a keepalive, which the server sends when it has reached the end of the WAL.
    is_caught_up: AtomicBool,
}

#[derive(Debug)]
enum Change {
    FallBack { position: Lsn, reason: String },
    Resume,
}

impl Switch {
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
    pub(super) fn reassembler(&self, server_version: i32) -> Option<Reassembler> {
        if !self.settings.source().is_streaming() || self.fallback_position.is_some() {
            return None;
        }
        let oids = self.coverage.iter().flat_map(|coverage| coverage.relations().into_keys()).collect();
        let budget = self.session_settings.max_bytes / 2;
        Some(Reassembler::new(self.settings.all_outboxes().clone(), oids, budget, server_version))
    }

    /// Applies the change of protocol that a closed connection asked for. Returns whether there was one.
    pub(super) async fn switch_protocol(&mut self, switch: &Switch, sql: &sql::Session) -> bool {
        match switch.change.get() {
            None => return false,
            Some(Change::FallBack { position, reason }) => {
                tracing::warn!(
                    code = "streaming_suspended",
                    %position,
                    reason,
                    remedy = "if this happens often, see \"Large transactions\" in docs/scaling.md",
                    "reconnecting with protocol 1 for a large transaction; events may wait while the server decodes it"
                );
                self.fallback_position = Some(*position);
            }
            Some(Change::Resume) => {
                tracing::info!(code = "streaming_resumed", "reconnecting to stream large transactions again");
                self.fallback_position = None;
            }
        }
        let released = async {
            while let Ok(Some(slot)) = inspect::slot_state(sql, self.settings.source().slot()).await
                && slot.active_pid == self.walsender_pid
            {
                sleep(RELEASE_INTERVAL).await;
            }
        };
        // The next attempt reports a walsender that lingers.
        let _ = timeout(RELEASE_TIMEOUT, released).await;
        true
    }
}

/// A stream whose frames are those of protocol 1, whichever protocol the server speaks.
pub(super) struct Reassembled<'a> {
    stream: Stream,
    reassembler: Option<Reassembler>,
    sql: &'a sql::Session,
    pub(super) switch: &'a Switch,
    /// The frames that the reassembler has not taken yet.
    unread: VecDeque<Frame>,
    /// The query for a committed transaction's aborted subtransactions. It is kept here to make reading cancel-safe.
    lookup: Option<Lookup<'a>>,
}

type Lookup<'a> = Pin<Box<dyn Future<Output = Result<(Box<Committed>, BTreeSet<u32>), Error>> + Send + 'a>>;

impl<'a> Reassembled<'a> {
    pub(super) fn new(
        stream: Stream,
        reassembler: Option<Reassembler>,
        sql: &'a sql::Session,
        switch: &'a Switch,
    ) -> Self {
        Self { stream, reassembler, sql, switch, unread: VecDeque::new(), lookup: None }
    }

    /// Passes the unread frames through the reassembler, up to a commit that needs a lookup.
    fn reassemble(&mut self, into: &mut Vec<Frame>) {
        let Some(reassembler) = &mut self.reassembler else { return };
        while let Some(frame) = self.unread.pop_front() {
            let committed = match reassembler.push(frame, into) {
                Ok(Some(committed)) => committed,
                Ok(None) => continue,
                Err(fallback) => return self.fall_back(&fallback),
            };
            let subtransactions = committed.subtransactions();
            if !subtransactions.is_empty() {
                let aborted = streaming::aborted(self.sql, subtransactions);
                self.lookup = Some(Box::pin(async { Ok((committed, aborted.await?)) }));
                return;
            }
            reassembler.emit(*committed, &subtransactions, into);
        }
    }

    /// Makes the next read end the stream, after the session has received the earlier frames.
    fn fall_back(&self, cause: &(dyn std::error::Error + 'static)) {
        if let Some(reassembler) = &self.reassembler {
            self.switch
                .change
                .get_or_init(|| Change::FallBack { position: reassembler.position(), reason: chain(cause) });
        }
    }
}

impl Source for Reassembled<'_> {
    type Error = Error;

    async fn next_frames(&mut self, into: &mut Vec<Frame>) -> Result<(), Error> {
        let Some(reassembler) = &mut self.reassembler else {
            self.stream.next_frames(into).await?;
            self.switch.is_caught_up.store(matches!(into.last(), Some(Frame::Keepalive(_))), Ordering::Relaxed);
            return Ok(());
        };
        if self.switch.change.get().is_some() {
            return Err(Error::Ended);
        }
        if let Some(lookup) = &mut self.lookup {
            let answer = lookup.await;
            self.lookup = None;
            match answer {
                Ok((committed, aborted)) => {
                    reassembler.emit(*committed, &aborted, into);
                    self.reassemble(into);
                }
                Err(error) => self.fall_back(&error),
            }
            return Ok(());
        }
        let before = into.len();
        match self.stream.next_frames(into).await {
            Ok(()) if reassembler.can_bypass(&into[before..]) => {}
            Ok(()) => {
                self.unread.extend(into.drain(before..));
                self.reassemble(into);
            }
            // The change that the server cannot decode may yet be rolled back, and protocol 1 would never meet it.
            Err(error) if reassembler.has_open_transaction() && !is_outage(&error) => self.fall_back(&error),
            Err(error) => return Err(error),
        }
        Ok(())
    }

    fn confirm(&mut self, status: StatusUpdate) -> Result<(), Error> {
        self.stream.confirm(status)
    }

    async fn finish(self) {
        self.stream.finish().await;
    }
}

fn is_outage(error: &Error) -> bool {
    matches!(error.class(), Class::Transient | Class::ShuttingDown)
}
