//! Event identities, WAL positions and checkpoints.

use crate::protocol::lsn::Lsn;
use crate::time::Timestamp;

/// The system identifier that `initdb` assigned to a cluster. Standbys and restored copies have the same one.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SystemIdentifier(pub u64);

/// A PostgreSQL timeline ID. Each promotion starts a new timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Timeline(pub u32);

/// The timeline of rows that a fill read from their table to close a gap. No server uses it.
pub const NO_TIMELINE: Timeline = Timeline(0);

/// The identity of an event. Duplicates of an event have the same identity.
///
/// A row's own LSN is not unique, because the rows of one COPY share it. The commit's end LSN is unknown until the
/// transaction ends. So the commit LSN from `Begin` identifies the transaction, and the ordinal identifies the row.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Identity {
    /// The server's timeline.
    pub timeline: Timeline,
    /// `Begin.final_lsn`.
    pub commit_lsn: Lsn,
    /// The zero-based index of the insert in its transaction. Inserts into all published tables count.
    pub ordinal: u64,
}

/// A row's position in the WAL, with its commit time.
///
/// LSNs from different clusters are not comparable. After a move to another cluster, a newer row may have a lower LSN,
/// but it still has a later commit time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Place {
    /// `Begin.final_lsn`.
    pub commit_lsn: Lsn,
    /// See [`Identity::ordinal`].
    pub ordinal: u64,
    /// When the transaction committed, by the server's clock.
    pub commit_time: Timestamp,
    /// Whether a fill read the row from its table ([`NO_TIMELINE`]). Its time may then come from any column, and also
    /// stands in for its LSN.
    pub is_filled: bool,
}

impl Place {
    /// Returns the place of a row. A promotion does not change it.
    #[must_use]
    pub fn of(Identity { timeline, commit_lsn, ordinal }: Identity, commit_time: Timestamp) -> Self {
        Self { commit_lsn, ordinal, commit_time, is_filled: timeline == NO_TIMELINE }
    }

    /// Returns whether this row is certainly before `other`, by both WAL position and commit time.
    ///
    /// A row from the WAL and a row from a fill are not comparable, so neither is before the other.
    #[must_use]
    pub fn is_before(&self, other: &Self) -> bool {
        self.is_filled == other.is_filled
            && self.wal_position() < other.wal_position()
            && self.commit_time <= other.commit_time
    }

    /// Combines the lower WAL position with the earlier commit time. A place before the result is before both.
    #[must_use]
    pub fn earlier(self, other: Self) -> Self {
        let first = if self.wal_position() <= other.wal_position() { self } else { other };
        Self { commit_time: self.commit_time.min(other.commit_time), ..first }
    }

    fn wal_position(&self) -> (Lsn, u64) {
        (self.commit_lsn, self.ordinal)
    }
}

/// A fencing token. Each checkpoint writer takes the next epoch at startup, and writers with a lower one are rejected.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Epoch(pub u64);

/// A relay's durable record of its progress.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Checkpoint {
    /// The relay's name, which identifies its row, file or record in the store.
    pub relay: String,
    /// The cluster that the position belongs to.
    pub system: SystemIdentifier,
    /// The timeline of the position.
    pub timeline: Timeline,
    /// The database that the slot decodes.
    pub database: String,
    /// The slot that the position was read from.
    pub slot: String,
    /// Everything before this position is settled. It is a `Commit.end_lsn` or an idle server's WAL end. It is invalid
    /// if the checkpoint was written before the slot was created.
    pub position: Lsn,
    /// The commit time of the last settled transaction, or `None` if there has been none.
    pub commit_time: Option<Timestamp>,
    /// Rows after the position that are also settled, because a previous relay published part of a transaction.
    pub settled_rows: Option<SettledRows>,
    /// The epoch of the writer.
    pub epoch: Epoch,
}

/// The leading rows of one transaction, identified by their own LSNs, which increase within a transaction.
///
/// Unlike an ordinal, an LSN does not depend on which tables are published, so this value is valid for any publication.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub struct SettledRows {
    /// The transaction: `Begin.final_lsn`.
    pub commit_lsn: Lsn,
    /// Rows up to and including this LSN are settled.
    pub through: Lsn,
}

impl SettledRows {
    /// Returns whether a row is among the settled ones. `row` is the WAL start position of its frame.
    #[must_use]
    pub fn contain(self, commit_lsn: Lsn, row: Lsn) -> bool {
        self.commit_lsn == commit_lsn && row <= self.through
    }
}

impl Checkpoint {
    /// The format version, written to every store. Readers reject newer versions.
    pub const FORMAT_VERSION: u32 = 1;

    /// Returns whether a relay may have published anything under this checkpoint.
    ///
    /// This is false for a checkpoint written before its slot was created, because a relay stores a valid position
    /// before it publishes.
    #[must_use]
    pub fn has_begun(&self) -> bool {
        self.position.is_valid()
    }

    /// Returns the checkpoint that a claim must write when it offers `self` and the store holds `stored`.
    ///
    /// The result has the next epoch. It is never before a position that the previous writer stored between our read
    /// and our claim, because the slot may be confirmed that far. The commit time and settled rows come from the
    /// checkpoint that is further ahead, or from `stored` on a tie. Settled rows before the position are dropped.
    #[must_use]
    pub fn claimed(&self, stored: Option<&Self>) -> Self {
        let epoch = Epoch(stored.map_or(0, |stored| stored.epoch.0).saturating_add(1));
        let is_same_slot = |stored: &&Self| stored.system == self.system && stored.slot == self.slot;
        let is_as_far = |stored: &&Self| stored.timeline == self.timeline && stored.position >= self.position;
        let same_slot = stored.filter(is_same_slot);
        let furthest = same_slot.filter(is_as_far).unwrap_or(self);
        let position = same_slot.map_or(self.position, |stored| stored.position.max(self.position));
        Self {
            position,
            commit_time: furthest.commit_time.or(self.commit_time).or(stored.and_then(|stored| stored.commit_time)),
            settled_rows: furthest.settled_rows.filter(|rows| rows.commit_lsn >= position),
            epoch,
            ..self.clone()
        }
    }
}

/// The changing parts of a [`Checkpoint`], which a session asks the driver to store.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Progress {
    /// The new watermark.
    pub position: Lsn,
    /// The commit time of the last settled transaction, if known.
    pub commit_time: Option<Timestamp>,
}

#[cfg(test)]
mod tests {
    use super::*;

    fn checkpoint(position: u64, settled: Option<u64>) -> Checkpoint {
        let rows = |commit| SettledRows { commit_lsn: Lsn::new(commit), through: Lsn::new(commit - 1) };
        Checkpoint {
            relay: "relay".to_owned(),
            system: SystemIdentifier(7),
            timeline: Timeline(1),
            database: "app".to_owned(),
            slot: "walpost".to_owned(),
            position: Lsn::new(position),
            commit_time: None,
            settled_rows: settled.map(rows),
            epoch: Epoch(4),
        }
    }

    #[track_caller]
    fn assert_claimed(offered: &Checkpoint, stored: &Checkpoint, position: u64, settled: Option<u64>) {
        let claimed = offered.claimed(Some(stored));
        let rows = claimed.settled_rows.map(|rows| rows.commit_lsn.get());
        assert_eq!((claimed.position.get(), rows, claimed.epoch), (position, settled, Epoch(5)));
    }

    #[test]
    fn claim_keeps_settled_rows_after_the_position() {
        assert_claimed(&checkpoint(10, None), &checkpoint(10, Some(20)), 10, Some(20));
        assert_claimed(&checkpoint(10, Some(20)), &checkpoint(10, Some(20)), 10, Some(20));
        assert_claimed(&checkpoint(10, Some(20)), &checkpoint(15, Some(30)), 15, Some(30));
        assert_claimed(&checkpoint(15, Some(20)), &checkpoint(10, Some(30)), 15, Some(20));
        assert_eq!(checkpoint(10, Some(20)).claimed(None), Checkpoint { epoch: Epoch(1), ..checkpoint(10, Some(20)) });
    }

    #[test]
    fn claim_drops_settled_rows_before_the_position() {
        assert_claimed(&checkpoint(10, Some(20)), &checkpoint(21, None), 21, None);
        assert_claimed(&checkpoint(21, Some(20)), &checkpoint(10, Some(20)), 21, None);
        assert_claimed(&checkpoint(20, Some(20)), &checkpoint(10, None), 20, Some(20));
    }

    #[test]
    fn claim_ignores_other_slot_system_or_timeline() {
        let stored = checkpoint(15, Some(20));
        let other = Checkpoint { slot: "other".to_owned(), ..stored.clone() };
        assert_claimed(&checkpoint(10, None), &other, 10, None);
        assert_claimed(&checkpoint(10, None), &Checkpoint { system: SystemIdentifier(8), ..stored.clone() }, 10, None);
        // The slot may be confirmed this far on any timeline, but the same LSNs then hold other rows.
        let timeline = Timeline(2);
        assert_claimed(&Checkpoint { timeline, ..checkpoint(10, None) }, &stored, 15, None);
    }

    #[test]
    fn claim_keeps_commit_time_of_the_furthest_checkpoint() {
        let at = |micros| Some(Timestamp::from_postgres_micros(micros));
        let (early, late) = (Checkpoint { commit_time: at(1), ..checkpoint(10, None) }, checkpoint(15, None));
        assert_eq!(early.claimed(Some(&late)).commit_time, at(1), "falls back to the last known time");
        assert_eq!(late.claimed(Some(&early)).commit_time, at(1));
        let late = Checkpoint { commit_time: at(2), ..late };
        assert_eq!(early.claimed(Some(&late)).commit_time, at(2));
        assert_eq!(late.claimed(Some(&early)).commit_time, at(2));
    }
}
