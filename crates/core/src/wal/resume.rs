//! Where a session starts in the WAL, and what it inherits from the previous session.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::delivery::bisection::Bisection;
use crate::dlq::deferral::{Deferral, UnlistedTable};
use crate::dlq::{Inventory, TableNames};
use crate::port::Ticket;
use crate::position::{Identity, SettledRows, Timeline};
use crate::protocol::lsn::Lsn;
use crate::table::TableName;
use crate::time::Timestamp;

/// The starting state of a session. A row is *settled* once the broker has acknowledged it or the DLQ has stored it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Start {
    /// The position to resume from. All rows before it are settled.
    pub position: Lsn,
    /// The position in the checkpoint store. It is lower than `position` if the previous session lost its connection
    /// before it could write its last checkpoint.
    pub checkpointed: Lsn,
    /// The server's timeline.
    pub timeline: Timeline,
    /// The commit time of the last settled transaction, if known.
    pub commit_time: Option<Timestamp>,
    /// The slot's confirmed position, if the stream starts there instead of at `position`. The session rereads the WAL
    /// between the two positions to check that it has not [diverged](crate::wal::session::Diverged), as it can after a
    /// restore from backup. Requires `commit_time`.
    pub retraces_from: Option<Lsn>,
    /// The outbox tables by their current OID. A name is not enough to recognize a renamed table, because the WAL has
    /// the name from the time when the row was written.
    pub relations: BTreeMap<u32, TableName>,
    /// The first row after `position` that the previous session of this process did not settle, if known. Earlier rows
    /// of the same transaction are not published again.
    pub first_pending: Option<Identity>,
    /// Rows after `first_pending` that earlier sessions of this process settled, in WAL order. They are not published
    /// again either.
    pub settled_ahead: Arc<[Identity]>,
    /// The leading rows of a transaction after `position` that a previous relay has published, according to the
    /// checkpoint.
    pub settled_rows: Option<SettledRows>,
    /// The progress that earlier sessions of this process made in finding the bad record of a rejected batch. Used only
    /// in exactly-once mode.
    pub bisection: Bisection,
    /// The open dead letters.
    pub inventory: Inventory,
    /// The names under which the inventory's dead letters are stored, so that parking follows a rename.
    pub dlq_table_names: TableNames,
    /// What the DLQ store has found about deferred rows with its inventory.
    pub deferral: Deferral,
    /// The tables whose rows must not be skipped. A session that does not defer rows holds the stream at the first one.
    pub unlisted_tables: Vec<UnlistedTable>,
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
            first_pending: None,
            settled_ahead: Arc::default(),
            settled_rows: None,
            bisection: Bisection::default(),
            inventory: Inventory::default(),
            dlq_table_names: TableNames::new(),
            deferral: Deferral::default(),
            unlisted_tables: Vec::new(),
            first_ticket: Ticket(0),
            seed,
        }
    }
}
