//! Unparks a busy key.
//!
//! A parked row is replayed automatically after the dead letters before it. That takes time: the row is written,
//! polled, published and concluded. On a busy key, the next row arrives before then and is parked too, so the key would
//! stay parked forever.
//!
//! To break the cycle, the stream pauses once. If a key has few dead letters and all of them are about to leave the
//! DLQ, its next row waits until the key is unparked. This typically takes tens of milliseconds. The wait has a time
//! limit, and the stream never waits for an operator or for a failed store.

use std::time::Duration;

use super::Letters;
use super::open_entries::Parking;
use crate::dlq::{ParkingKey, WalRow};
use crate::port::Ticket;
use crate::position::{Identity, Place};
use crate::time::Moment;

/// The stream waits only for keys with at most this many open dead letters.
const FEW: u64 = 500;

/// The longest wait. If it expires, the stream does not wait for the same key again for ten times as long.
const PATIENCE: Duration = Duration::from_secs(2);

/// How the dead letters of its key affect a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Stance {
    /// The key has no open dead letters, or the row is older than all of them.
    Free,
    /// The row must be parked behind them.
    Parked,
    /// The row waits until they have left the DLQ, or at most until `until`.
    Waits {
        until: Moment,
        /// Some of them cannot be replayed until the open Kafka transaction commits.
        for_commit: bool,
    },
}

impl Letters {
    /// Returns how the dead letters of its key affect a row. Does not parse the row if no key is parked.
    pub(crate) fn stance(&self, ticket: Ticket, identity: Identity, row: &WalRow, now: Moment) -> Stance {
        let place = Place::of(identity, row.commit_time);
        let Some(parking) = self.parking(row).filter(|parking| parking.holds(ticket, &place)) else {
            return Stance::Free;
        };
        match parking.leaves_until.filter(|until| now < *until) {
            Some(until) => Stance::Waits { until, for_commit: self.is_grouping && parking.letters > parking.under_way },
            None => Stance::Parked,
        }
    }

    /// Starts unparking keys after a poll for marks.
    ///
    /// A key qualifies if each of its dead letters is being replayed or will follow automatically. In at-least-once
    /// mode, one of its replays must also have succeeded already.
    pub(crate) fn see_what_leaves(&mut self, now: Moment) {
        let is_proven = |key: &ParkingKey| self.is_grouping || self.opened.contains(key);
        let mut keys: Vec<ParkingKey> = self.replays.values().filter_map(|share| share.key.clone()).collect();
        keys.sort_unstable();
        keys.dedup();
        keys.retain(is_proven);
        for key in keys {
            if let Some(parking) = self.lying.parking_mut(&key) {
                parking.leave(now);
            }
        }
    }

    /// Stops all rows from waiting for their keys to be unparked.
    pub(crate) fn wait_no_longer(&mut self) {
        self.lying.keys.values_mut().flat_map(|keys| keys.values_mut()).for_each(|parking| parking.leaves_until = None);
    }
}

impl Parking {
    fn leave(&mut self, now: Moment) {
        let are_all_known = self.letters <= self.under_way.saturating_add(self.followers);
        let is_tired = self.leaves_until.is_some_and(|until| now < until.after(10 * PATIENCE));
        if self.letters <= FEW && are_all_known && !is_tired {
            self.leaves_until = Some(now.after(PATIENCE));
        }
    }
}
