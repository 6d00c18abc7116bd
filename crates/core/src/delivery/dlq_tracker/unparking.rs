//! Unparks a busy key.
//!
//! A parked row is replayed automatically after the dead letters before it. That takes time: the row is written,
//! polled, published and concluded. On a busy key, the next row arrives before then and is parked too, so the key would
//! stay parked forever.
//!
//! To break the cycle, the stream pauses once. If a key has few dead letters and all of them are about to leave the
//! DLQ, its next row waits until the key is unparked. This typically takes tens of milliseconds. The wait has a time
//! limit, and the stream never waits for an operator or for a failed store.
//!
//! The rows of a table also wait while its [adopted](crate::dlq::deferral) rows are being sent, without a time limit.

use std::time::Duration;

use super::DlqTracker;
use super::open_entries::KeyEntries;
use crate::dlq::{ParkingKey, WalRow};
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::time::Moment;

/// The stream waits only for keys with at most this many open dead letters.
const MAX_ENTRIES: u64 = 500;

/// The longest wait. If it expires, the stream does not wait for the same key again for ten times as long.
const MAX_WAIT: Duration = Duration::from_secs(2);

/// How the dead letters of its key affect a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum KeyStatus {
    /// The key has no open dead letters, or the row is older than all of them.
    Free,
    /// The row must be parked behind them.
    Parked,
    /// The row waits until they have left the DLQ, or at most until `until`.
    Unparking {
        until: Moment,
        /// Some of them cannot be replayed until the open Kafka transaction commits.
        needs_commit: bool,
    },
}

impl DlqTracker {
    /// Returns how the dead letters of its key affect a row. Does not parse the row if no key is parked.
    pub(crate) fn key_status(&self, ticket: Ticket, identity: Identity, row: &WalRow, now: Moment) -> KeyStatus {
        if self.open.count > 0 && self.deferral.adopted.contains(&row.head.table) {
            return KeyStatus::Unparking { until: now.after(MAX_WAIT), needs_commit: false };
        }
        let place = Place::of(identity, row.commit_time);
        let Some(entries) = self.key_entries(ticket, &place, row).filter(|entries| entries.blocks(ticket, &place))
        else {
            return KeyStatus::Free;
        };
        match entries.unparking_until.filter(|until| now < *until) {
            Some(until) => KeyStatus::Unparking {
                until,
                needs_commit: self.is_transactional && entries.count > entries.active_replays,
            },
            None => KeyStatus::Parked,
        }
    }

    /// Starts unparking keys after a poll for marks.
    ///
    /// A key qualifies if each of its dead letters is being replayed or will follow automatically. In at-least-once
    /// mode, one of its replays must also have succeeded already.
    pub(crate) fn begin_unparking(&mut self, now: Moment) {
        let is_proven = |key: &ParkingKey| self.is_transactional || self.proven_keys.contains(key);
        let mut keys: Vec<ParkingKey> = self.replays.values().filter_map(|footprint| footprint.key.clone()).collect();
        keys.sort_unstable();
        keys.dedup();
        keys.retain(is_proven);
        for key in keys {
            if let Some(entries) = self.open.key_entries_mut(&key) {
                entries.try_begin_unparking(now);
            }
        }
    }

    /// Stops all rows from waiting for their keys to be unparked.
    pub(crate) fn cancel_all_unparking(&mut self) {
        self.deferral.adopted.clear();
        for keys in self.open.keys.values_mut() {
            for entries in keys.values_mut() {
                entries.unparking_until = None;
            }
        }
    }
}

impl KeyEntries {
    fn try_begin_unparking(&mut self, now: Moment) {
        let are_all_leaving = self.count <= self.active_replays.saturating_add(self.followers);
        let is_cooling_down = self.unparking_until.is_some_and(|until| now < until.after(10 * MAX_WAIT));
        if self.count <= MAX_ENTRIES && are_all_leaving && !is_cooling_down {
            self.unparking_until = Some(now.after(MAX_WAIT));
        }
    }
}
