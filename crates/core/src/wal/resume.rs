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
/// Where a session takes up the log.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// Everything before it is settled.
    pub position: Lsn,
    /// What the checkpoint store holds: lower than the position after a connection that was lost before its last checkpoint.
    pub checkpointed: Lsn,
    /// The timeline that the server is on.
    pub timeline: Timeline,
    /// When the last settled transaction committed, if known.
    pub commit_time: Option<Timestamp>,
    /// The slot's confirmed position, where the stream begins there and not at the position, so that a log which is not the one that was settled is
    /// found out ([`Diverged`](crate::Diverged)). That takes the `commit_time`.
    pub retraces_from: Option<Lsn>,
    /// The relations that the outboxes are today, by their OIDs. The log tells of a table by the name that it had then.
    pub relations: BTreeMap<u32, TableName>,
    /// The first event after the position that the last session of this process did not settle, where it knows one: those
    /// of its transaction that come before it are not published again.
    pub first_owed: Option<Identity>,
    /// The rows behind that one that sessions of this process settled, in the order of the log. They are not published again either.
    pub settled_ahead: Arc<[Identity]>,
    /// Rows after the position that another relay published before us.
    pub settled_rows: Option<SettledRows>,
    /// What earlier sessions of this process learned of records that fail, where each takes its group with it.
    pub lessons: Bisection,
    /// What lies with the dead letters.
    pub inventory: Inventory,
    /// The first ticket of this session: higher than any that was used in this process.
    pub first_ticket: Ticket,
    /// For the jitter of its waits.
    pub seed: u64,
}

impl Start {
    /// At a position that the checkpoint store holds, where nothing else is known.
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
