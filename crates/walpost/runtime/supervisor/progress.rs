//! The progress of this process's last session, which may be ahead of the checkpoint store.
//!
//! It is ignored once another writer has changed the store, or when the relay connects to a different server.

use std::fmt;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::port::Checkpoints;
use walpost_core::position::{Checkpoint, Epoch, Identity, SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::time::Timestamp;
use walpost_core::wal::session::End;
use walpost_core::wal::startup::ServerState;

use super::Supervisor;
use crate::backends::checkpoint::AnyStore;
use crate::backends::{checkpoint, factory};
use crate::runtime::signals::within_deadline;

/// The delay before retrying the final checkpoint. The previous session's writer may briefly hold the file lock.
const SAVE_RETRY_DELAY: Duration = Duration::from_millis(50);

/// Where the last session ended, and under which server and epoch.
#[derive(Debug, Clone, Copy)]
pub(super) struct LastSession {
    system: SystemIdentifier,
    timeline: Timeline,
    /// The epoch of our checkpoints. A different epoch in the store means that another relay has taken over.
    epoch: Epoch,
    /// The epoch and position of a claim whose response has not arrived. A store that holds these values counts as
    /// unchanged: a relay that made the identical claim starts where we ended, so our state for that position is valid
    /// for it too.
    claim: Option<(Epoch, Lsn)>,
    position: Lsn,
    commit_time: Option<Timestamp>,
    first_pending: Option<Identity>,
    unfinished: Unfinished,
}

/// The work that a session left unfinished, which decides whether a stop is clean.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(super) struct Unfinished {
    pub(super) unsettled: usize,
    pub(super) unsaved: u64,
    /// Whether a transaction was only partly published.
    pub(super) is_mid_transaction: bool,
}

impl Unfinished {
    pub(super) fn of(end: &End) -> Self {
        Self { unsettled: end.unsettled, unsaved: end.unsaved, is_mid_transaction: end.is_within_transaction() }
    }

    pub(super) fn is_empty(self) -> bool {
        self == Self::default()
    }
}

impl fmt::Display for Unfinished {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { unsettled, unsaved, is_mid_transaction } = *self;
        let rows = |count: u64| if count == 1 { "1 row".to_owned() } else { format!("{count} rows") };
        let unsettled = u64::try_from(unsettled).unwrap_or(u64::MAX);
        let mut parts = Vec::new();
        if unsettled > 0 {
            parts.push(format!("{} neither delivered nor dead-lettered", rows(unsettled)));
        }
        if is_mid_transaction {
            parts.push("a partly settled transaction".to_owned());
        }
        if unsaved > 0 {
            parts.push(format!("{} delivered or dead-lettered after the last checkpoint", rows(unsaved)));
        }
        f.write_str(&parts.join(", "))
    }
}

impl LastSession {
    /// Captures the end of a session that streamed from `server` and wrote its checkpoints under `epoch`.
    pub(super) fn of(end: &End, server: &ServerState, epoch: Epoch) -> Self {
        Self {
            system: server.system,
            timeline: server.timeline,
            epoch,
            claim: None,
            position: end.position,
            commit_time: end.commit_time,
            first_pending: end.first_pending,
            unfinished: Unfinished::of(end),
        }
    }

    /// Returns whether this is the same server and the store is unchanged. An operator may have moved the checkpoint in
    /// either direction.
    pub(super) fn applies_to(&self, stored: Option<&Checkpoint>, server: &ServerState, store: &AnyStore) -> bool {
        let is_unchanged = stored.is_some_and(|stored| !store.keeps_a_checkpoint() || self.has_written(stored));
        self.system == server.system && is_unchanged
    }

    fn has_written(&self, stored: &Checkpoint) -> bool {
        stored.epoch == self.epoch || self.claim == Some((stored.epoch, stored.position))
    }

    /// Returns whether the store has lost our checkpoint and every later one. Epochs only increase, so this means that
    /// the topic was recreated and holds either no checkpoint or the one from `walpost init`.
    pub(super) fn is_gone(&self, stored: Option<&Checkpoint>) -> bool {
        stored.is_none_or(|stored| stored.epoch < self.epoch)
    }

    /// Leaves the unfinished work to another instance, if that one has claimed or advanced the checkpoint. Call this
    /// only while another process holds the slot.
    pub(super) fn hand_over(&mut self, stored: &Checkpoint) {
        let is_claimed = stored.epoch > self.epoch && !self.has_written(stored);
        if stored.system == self.system && (is_claimed || stored.position > self.position) {
            self.unfinished = Unfinished::default();
        }
    }

    /// Records that the store, which now holds `stored`, is about to be claimed at `position`.
    pub(super) fn begin_claim(&mut self, stored: Option<&Checkpoint>, position: Lsn) {
        let before = stored.map_or(0, |stored| stored.epoch.0);
        self.claim = Some((Epoch(before.saturating_add(1)), position));
    }

    /// Records that the claim succeeded.
    pub(super) fn claimed(&mut self, epoch: Epoch) {
        self.epoch = epoch;
        self.claim = None;
    }

    /// Returns the stored checkpoint, advanced to this session's position if that is later.
    pub(super) fn advance(&self, stored: &Checkpoint) -> Checkpoint {
        if self.position < stored.position {
            return stored.clone();
        }
        Checkpoint {
            timeline: self.timeline,
            position: self.position,
            commit_time: self.commit_time.or(stored.commit_time),
            ..stored.clone()
        }
    }

    /// Returns whether a session that starts at `start` resumes exactly where this one ended.
    pub(super) fn is_at(&self, start: Lsn) -> bool {
        self.position == start
    }

    /// Returns the first row that the next session must send, if it is known.
    pub(super) fn first_pending(&self) -> Option<Identity> {
        self.first_pending
    }
}

impl Supervisor {
    /// Saves the last session's progress before the process exits without a connection, if the store is unchanged and
    /// responds in time. Returns the work that remains unfinished.
    pub(super) async fn save_progress(&self) -> Unfinished {
        let Some(last_session) = self.carryover.last_session else { return Unfinished::default() };
        // A transactional sink commits its own checkpoints, so there is no further progress to save.
        if last_session.unfinished.unsaved == 0 || self.sink.is_transactional() {
            return last_session.unfinished;
        }
        let saved = timeout(within_deadline(self.settings.stop_timeout()), async {
            loop {
                match self.try_to_save(last_session).await {
                    Ok(is_saved) => return is_saved,
                    Err(error) => {
                        let reason = chain(&error);
                        tracing::debug!(reason, "cannot write the final checkpoint; retrying");
                        sleep(SAVE_RETRY_DELAY).await;
                    }
                }
            }
        });
        match saved.await {
            Ok(true) => Unfinished { unsaved: 0, ..last_session.unfinished },
            Ok(false) | Err(_) => last_session.unfinished,
        }
    }

    /// Saves the position if the store is unchanged, and returns whether it did.
    async fn try_to_save(&self, last_session: LastSession) -> Result<bool, checkpoint::Error> {
        let mut store = factory::store(&self.settings);
        let Some(stored) = store.load().await? else { return Ok(false) };
        if !store.keeps_a_checkpoint() || !last_session.has_written(&stored) || stored.system != last_session.system {
            return Ok(false);
        }
        store.claim(&last_session.advance(&stored)).await?;
        Ok(true)
    }
}

#[cfg(test)]
mod tests;
