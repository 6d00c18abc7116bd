//! Turns a stream of pgoutput protocol 2 into what protocol 1 would have sent.
//!
//! With protocol 2, the server sends a large transaction in *blocks* while it is still running, instead of spilling it
//! to disk. The reassembler keeps the changes of outboxes until the commit, and only counts those of other tables.
//! Whatever it cannot reassemble exactly is a [`Fallback`], after which the relay reconnects with protocol 1.
//!
//! Keepalives pass through, so the checkpoint advances while a transaction is open. That is safe, because a new
//! connection receives every transaction that commits after its start position from the beginning.
//!
//! # Savepoints
//!
//! The server does not report every rollback to a savepoint. It sends Stream Abort only if the subtransaction had
//! changes in memory at the end of a block (`ReorderBufferTruncateTXN` in reorderbuffer.c). One that was read back from
//! a spill file may have none. So the caller must ask the server which subtransactions have aborted. A logical message
//! carries only the top-level transaction ID, so nothing can show that it was not rolled back.

mod message;
#[cfg(test)]
pub(super) mod tests;
mod transaction;

use std::collections::{BTreeMap, BTreeSet};

pub(super) use message::Skipped;
use message::{Change, Control};
use transaction::{Content, Shape, Transaction};

use crate::protocol::frame::{Frame, XLogData};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::{Begin, Commit, Kind, Message};
use crate::router::Input;
use crate::router::outbox::{Outboxes, matches};

/// Why a transaction must be read with protocol 1.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Fallback {
    /// The memory budget is exhausted.
    #[error("uncommitted outbox rows exceed half of limits.in_flight_bytes")]
    Memory,
    /// A streamed transaction has a logical message with an outbox's prefix.
    #[error("the server does not report whether a streamed logical message was rolled back")]
    LogicalMessage,
    /// An outbox row follows too many subtransactions, so its ordinal is unknown.
    #[error("an outbox row follows too many savepoints")]
    Savepoints,
    /// A message is malformed, unknown or out of place.
    #[error("the server sent an unexpected message in a streamed transaction")]
    Unexpected,
}

/// The streamed transactions of one connection.
#[derive(Debug)]
pub struct Reassembler {
    outboxes: Outboxes,
    /// The outboxes' OIDs at the start of the connection.
    outbox_oids: BTreeSet<u32>,
    /// The names or patterns, without schemas, of further tables whose rows are kept.
    pub kept_tables: BTreeSet<String>,
    budget: usize,
    /// PostgreSQL 14 sends Begin and Commit even if a transaction has no published changes.
    sends_empty_transactions: bool,
    /// The transaction whose block is arriving.
    current: Option<Transaction>,
    /// The other open transactions, by their IDs.
    open: BTreeMap<u32, Transaction>,
    /// The total size of `open`.
    open_bytes: usize,
    /// The newest Relation messages that the session has received while any transaction was open.
    shapes: BTreeMap<u32, Shape>,
    /// The number of the last Relation message, in order of arrival.
    sequence: u64,
    position: Lsn,
}

/// A streamed transaction that has committed. Pass it to [`Reassembler::emit`] before the next frame.
#[derive(Debug)]
#[must_use]
pub struct Committed {
    transaction: Transaction,
    commit: Commit,
    frame: XLogData,
}

impl Committed {
    /// Returns the subtransactions whose outcome affects events, and which may have aborted without notice.
    #[must_use]
    pub fn subtransactions(&self) -> BTreeSet<u32> {
        self.transaction.subtransactions()
    }
}

impl Reassembler {
    /// Creates a reassembler that keeps at most `budget` bytes. `server_version` is `server_version_num`.
    #[must_use]
    pub fn new(outboxes: Outboxes, outbox_oids: BTreeSet<u32>, budget: usize, server_version: i32) -> Self {
        Self {
            outboxes,
            outbox_oids,
            kept_tables: BTreeSet::new(),
            budget,
            sends_empty_transactions: server_version < 150_000,
            current: None,
            open: BTreeMap::new(),
            open_bytes: 0,
            shapes: BTreeMap::new(),
            sequence: 0,
            position: Lsn::new(0),
        }
    }

    /// Returns whether these frames may go straight to the session.
    #[must_use]
    pub fn can_bypass(&self, frames: &[Frame]) -> bool {
        let is_control = |frame: &Frame| matches!(frame, Frame::XLogData(frame) if Control::has_tag(&frame.data));
        !self.has_open_transaction() && !frames.iter().any(is_control)
    }

    /// Returns whether a streamed transaction has neither committed nor aborted.
    #[must_use]
    pub fn has_open_transaction(&self) -> bool {
        self.current.is_some() || !self.open.is_empty()
    }

    /// Returns the size of the changes that wait for their commits.
    #[must_use]
    pub fn bytes(&self) -> usize {
        self.open_bytes + self.current.as_ref().map_or(0, Transaction::bytes)
    }

    /// Returns the highest WAL position of the messages that were pushed.
    #[must_use]
    pub fn position(&self) -> Lsn {
        self.position
    }

    /// Takes the next frame, and appends it to `output` unless it belongs to a streamed transaction.
    ///
    /// # Errors
    /// The connection must be closed. The frames in `output` are still valid.
    pub fn push(&mut self, frame: Frame, output: &mut Vec<Frame>) -> Result<Option<Box<Committed>>, Fallback> {
        let Frame::XLogData(frame) = frame else {
            output.push(frame);
            return Ok(None);
        };
        self.position = self.position.max(frame.wal_start);
        if Control::has_tag(&frame.data) {
            return self.on_control(frame);
        }
        if self.current.is_some() {
            self.on_change(&frame)?;
        } else {
            self.on_unstreamed(&frame)?;
            output.push(Frame::XLogData(frame));
        }
        Ok(None)
    }

    /// Appends a committed transaction to `output`, without the changes of its `aborted` subtransactions.
    pub fn emit(&mut self, committed: Committed, aborted: &BTreeSet<u32>, output: &mut Vec<Frame>) {
        let Committed { mut transaction, commit, frame } = committed;
        transaction.discard_changes_of(aborted);
        let is_sent = transaction.has_changes() || self.sends_empty_transactions;
        if is_sent {
            let begin = Begin { final_lsn: commit.commit_lsn, commit_time: commit.commit_time, xid: transaction.xid };
            output.push(message::encode(&Message::Begin(begin), &frame));
        }
        let mut shapes = BTreeMap::new();
        for content in transaction.into_contents() {
            let next = match content {
                Content::Change(next) | Content::Type(next) => next,
                Content::Skipped(skipped) => XLogData { data: skipped.encode(), ..frame },
                Content::Relation(shape) => {
                    let next = shape.frame.clone();
                    shapes.insert(shape.relation, shape);
                    next
                }
            };
            output.push(Frame::XLogData(next));
        }
        if is_sent {
            output.push(message::encode(&Message::Commit(commit), &frame));
        }
        self.restore_newer_shapes(shapes, output);
    }

    /// Repeats the Relation messages that an emitted transaction has replaced with older ones. The server considers
    /// them sent, and would not repeat them before the next row.
    fn restore_newer_shapes(&mut self, emitted: BTreeMap<u32, Shape>, output: &mut Vec<Frame>) {
        for (relation, shape) in emitted {
            match self.shapes.get(&relation).filter(|known| known.sequence > shape.sequence) {
                Some(newer) => output.push(Frame::XLogData(newer.frame.clone())),
                None => {
                    self.shapes.insert(relation, shape);
                }
            }
        }
    }

    fn on_control(&mut self, frame: XLogData) -> Result<Option<Box<Committed>>, Fallback> {
        if !self.has_open_transaction() {
            self.shapes.clear();
        }
        match (Control::parse(&frame.data).ok_or(Fallback::Unexpected)?, self.current.take()) {
            (Control::Start { xid, is_first }, None) => {
                let known = self.take_open(xid);
                if known.is_some() == is_first {
                    return Err(Fallback::Unexpected);
                }
                self.current = Some(known.unwrap_or_else(|| Transaction::new(xid)));
            }
            (Control::Stop, Some(transaction)) => self.keep_open(transaction),
            (Control::Commit { xid, commit }, None) => {
                let transaction = self.take_open(xid).ok_or(Fallback::Unexpected)?;
                return Ok(Some(Box::new(Committed { transaction, commit, frame })));
            }
            // PostgreSQL 18.1 can abort a transaction of which it has sent nothing.
            (Control::Abort { xid, subtransaction }, None) => {
                if let Some(mut transaction) = self.take_open(xid)
                    && subtransaction != xid
                {
                    transaction.roll_back(subtransaction);
                    self.keep_open(transaction);
                }
            }
            _ => return Err(Fallback::Unexpected),
        }
        Ok(None)
    }

    fn take_open(&mut self, xid: u32) -> Option<Transaction> {
        let transaction = self.open.remove(&xid)?;
        self.open_bytes -= transaction.bytes();
        Some(transaction)
    }

    fn keep_open(&mut self, transaction: Transaction) {
        self.open_bytes += transaction.bytes();
        self.open.insert(transaction.xid, transaction);
    }

    fn on_unstreamed(&mut self, frame: &XLogData) -> Result<(), Fallback> {
        if self.open.is_empty() {
            return Ok(());
        }
        // An unknown message may end a streamed transaction, as Stream Prepare does on a two-phase slot.
        let kind = message::kind(frame).ok_or(Fallback::Unexpected)?;
        if kind == Kind::Relation {
            let relation = message::relation(frame).ok_or(Fallback::Unexpected)?.id;
            self.sequence += 1;
            // The copy lets go of the read buffer.
            let frame = XLogData { data: frame.data.to_vec().into(), ..*frame };
            self.shapes.insert(relation, Shape { relation, sequence: self.sequence, frame });
        }
        Ok(())
    }

    fn on_change(&mut self, frame: &XLogData) -> Result<(), Fallback> {
        let transaction = self.current.as_mut().ok_or(Fallback::Unexpected)?;
        let change = Change::parse(frame).ok_or(Fallback::Unexpected)?;
        let room = self.budget.saturating_sub(self.open_bytes);
        match change.kind {
            Kind::Insert | Kind::Update | Kind::Delete => transaction.add_row(&change, room)?,
            Kind::Truncate => transaction.add(change.xid, Content::Change(change.unstreamed())),
            Kind::Type => transaction.add(change.xid, Content::Type(change.unstreamed())),
            Kind::Relation => {
                let frame = change.unstreamed();
                let relation = message::relation(&frame).ok_or(Fallback::Unexpected)?;
                // The schema's name can be stale, so the session's catalog makes the final decision.
                let may_be_outbox = self.outbox_oids.contains(&relation.id)
                    || self.kept_tables.iter().any(|kept| matches(kept, relation.name))
                    || self.outboxes.iter().any(|outbox| outbox.fits_table_name(relation.name));
                self.sequence += 1;
                let shape = Shape { relation: relation.id, sequence: self.sequence, frame: frame.clone() };
                transaction.add_shape(change.xid, shape, may_be_outbox);
            }
            Kind::Logical => {
                let prefix = change.prefix().ok_or(Fallback::Unexpected)?;
                let mut outboxes = self.outboxes.iter().filter(|outbox| outbox.input() == Input::Messages);
                if outboxes.any(|outbox| outbox.table.table.as_bytes() == prefix) {
                    return Err(Fallback::LogicalMessage);
                }
                transaction.skip(&change);
            }
            // The session ignores origins.
            Kind::Origin => {}
            Kind::Begin | Kind::Commit => return Err(Fallback::Unexpected),
        }
        if transaction.bytes() > room { Err(Fallback::Memory) } else { Ok(()) }
    }
}
