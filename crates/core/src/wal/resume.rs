//! Where a session starts in the WAL, and what it inherits from the previous session.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::delivery::bisection::Bisection;
use crate::dlq::Inventory;
use crate::port::Ticket;
use crate::position::{Identity, SettledRows, Timeline};
use crate::protocol::lsn::Lsn;
use crate::table::TableName;
use crate::time::Timestamp;

/// The starting state of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// Everything before it is settled.
    pub position: Lsn,
    /// The position in the checkpoint store. It is lower than `position` if the previous connection was lost before its
    /// last checkpoint.
    pub checkpointed: Lsn,
    /// The server's timeline.
    pub timeline: Timeline,
    /// The commit time of the last settled transaction, if known.
    pub commit_time: Option<Timestamp>,
    /// Set if the stream starts at the slot's confirmed position, given here, instead of at `position`. The session
    /// then checks that the WAL in between has not [diverged](crate::wal::session::Diverged). Requires `commit_time`.
    pub retraces_from: Option<Lsn>,
    /// The current OID of each outbox. Needed because the WAL has the name that a table had when a row was written.
    pub relations: BTreeMap<u32, TableName>,
    /// The first row after `position` that the previous session of this process did not settle, if known. Earlier rows
    /// of the same transaction are not published again.
    pub first_owed: Option<Identity>,
    /// Rows after `first_owed` that earlier sessions of this process settled, in WAL order. They are not published
    /// again either.
    pub settled_ahead: Arc<[Identity]>,
    /// Rows after `position` that a previous relay published.
    pub settled_rows: Option<SettledRows>,
    /// The bisection state from earlier sessions of this process. Used only in exactly-once mode.
    pub lessons: Bisection,
    /// The open dead letters.
    pub inventory: Inventory,
    /// The session's first ticket. Must be higher than any ticket that this process has used.
    pub first_ticket: Ticket,
    /// The seed for backoff jitter.
    pub seed: u64,
}

impl Start {
    /// Returns a start at a checkpointed position, with nothing inherited from an earlier session.
    #[must_use]
    pub fn at(position: Lsn, timeline: Timeline, seed: u64) -> Self {
        Self {
            position,
            checkpointed: position,
            timeline,
            commit_time: None,
            retraces_from: None,
            relations: BTreeMap::new(),
            first_owed: None,
            settled_ahead: Arc::default(),
            settled_rows: None,
            lessons: Bisection::default(),
            inventory: Inventory::default(),
            first_ticket: Ticket(0),
            seed,
        }
    }
}
