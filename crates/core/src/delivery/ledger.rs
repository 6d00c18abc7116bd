//! Tracks pending rows, which were read from the WAL but are not settled, and computes the watermark.
//!
//! A row is *settled* when it is acknowledged or dead-lettered. Rows settle in any order. The *watermark* is the
//! position before which all rows are settled. Only the ledger moves it, and only to the end of a complete transaction,
//! so confirming it to the server never loses a row.
//!
//! The ledger also owns the records, so that they can be published again in WAL order after a failure.
//!
//! A replayed dead letter is queued after the rows that were read before it. It does not count as pending and does not
//! hold back the watermark. A session that ends may forget it, because it stays marked in the DLQ. A row of a
//! topic's queue counts as a replay here.

use std::collections::VecDeque;
use std::sync::Arc;

use slab::Slab;

use crate::diagnostics::row_error::RowError;
use crate::dlq::{DeadLetterId, WalRow};
use crate::port::Ticket;
use crate::position::Identity;
use crate::record::Record;
use crate::time::Timestamp;

/// The position before which all rows are settled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Watermark<P> {
    /// The position. All rows before it are settled.
    pub position: P,
    /// The commit time of the last transaction before the position, if known.
    pub commit_time: Option<Timestamp>,
    /// The number of rows settled before the position. Only outbox rows count, so other WAL activity does not raise it.
    pub events: u64,
}

/// A row or a replay to deliver.
#[derive(Debug)]
pub struct Item {
    /// The row's identity.
    pub identity: Identity,
    /// The record, or the error that prevented routing.
    pub made: Result<Record, RowError>,
    /// Whether it is a row from the WAL or a replay.
    pub origin: Origin,
}

/// The source of an item.
#[derive(Debug)]
pub enum Origin {
    /// A row from the WAL.
    Log(WalRow),
    /// A replay of this dead letter.
    Replay(DeadLetterId),
    /// A row of a topic's queue.
    Queued(Box<QueuedRow>),
}

/// A row that was read from a [topic's queue](crate::dlq::topic_queue).
#[derive(Debug)]
pub struct QueuedRow {
    /// Its ID in the store.
    pub id: DeadLetterId,
    /// The topic of the queue.
    pub topic: Arc<str>,
    /// The row.
    pub row: WalRow,
    /// Whether its key can be read, so that the later rows of that key can be parked behind it.
    pub has_known_key: bool,
}

impl Origin {
    /// Returns the row, unless the item is the replay of a dead letter.
    pub(crate) fn row(&self) -> Option<&WalRow> {
        match self {
            Self::Log(row) => Some(row),
            Self::Queued(queued) => Some(&queued.row),
            Self::Replay(_) => None,
        }
    }
}

/// The ledger removes the settled entries that follow an unsettled replay each time that it has grown by this many.
const COMPACTION_STEP: usize = 1024;

impl Item {
    /// Returns the bytes that the item counts against the memory limit, including the frame that it keeps alive.
    #[must_use]
    pub fn weight(&self) -> usize {
        let frame = self.origin.row().map_or(&[][..], |row| &row.insert);
        let extra = self.made.as_ref().map_or(0, |record| record.weight_beside(frame));
        Record::OVERHEAD + frame.len() + extra
    }

    /// Returns the dead letter's ID if the item is a replay.
    #[must_use]
    pub fn replay_id(&self) -> Option<DeadLetterId> {
        match self.origin {
            Origin::Replay(id) => Some(id),
            Origin::Log(_) | Origin::Queued(_) => None,
        }
    }

    /// Returns the row if it comes from a topic's queue.
    pub(crate) fn queued(&self) -> Option<&QueuedRow> {
        match &self.origin {
            Origin::Queued(queued) => Some(queued),
            Origin::Log(_) | Origin::Replay(_) => None,
        }
    }

    /// Returns the commit time if the item is a row from the WAL.
    pub(crate) fn commit_time(&self) -> Option<Timestamp> {
        match &self.origin {
            Origin::Log(row) => Some(row.commit_time),
            Origin::Replay(_) | Origin::Queued(_) => None,
        }
    }

    fn is_from_wal(&self) -> bool {
        matches!(self.origin, Origin::Log(_))
    }
}

/// The number and size of pending rows.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Load {
    /// The number of rows.
    pub records: usize,
    /// Their total [`Item::weight`].
    pub bytes: usize,
}

/// Whether the ledger accepted a report about a ticket.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Report {
    /// The report matched an outstanding record.
    Answered,
    /// The report was ignored, because it is a duplicate or comes from an earlier session.
    Stale,
}

/// The queue of unsettled items in WAL order, and the watermark. `P` is the source's position type.
#[derive(Debug)]
pub struct Ledger<P> {
    /// All entries from the first unsettled one on. A settled entry stays until all earlier ones are settled. Finished
    /// replays at the back are removed at once, so that replays past a held row use no memory afterwards. Their ticket
    /// numbers are not reused.
    entries: VecDeque<Entry>,
    /// The unsettled items. They are large, so they are stored apart from the entries, which may outlive them.
    items: Slab<Item>,
    /// The ticket number of the first entry.
    head: u64,
    /// The next ticket number to issue.
    next: u64,
    /// The ticket number of the first pending row. Replays before it do not hold back the watermark.
    first_pending: u64,
    /// The ticket number at which the search for a waiting item starts.
    cursor: u64,
    /// Likewise for a waiting replay.
    replay_cursor: u64,
    /// The number of entries at which the next [compaction](Self::compact) is due.
    compact_at: usize,
    /// The number of WAL rows issued so far.
    events: u64,
    /// The ends of transactions that are not fully settled.
    boundaries: VecDeque<Boundary<P>>,
    watermark: Watermark<P>,
    pending: Load,
    in_flight: usize,
    waiting: usize,
    replays: ReplayCounts,
}

/// The numbers of replays in the ledger.
#[derive(Debug, Clone, Copy, Default)]
struct ReplayCounts {
    unsettled: usize,
    waiting: usize,
}

/// The state of an item.
#[derive(Debug)]
struct Entry {
    number: u64,
    identity: Identity,
    weight: usize,
    /// The number of WAL rows before this entry.
    events: u64,
    state: State,
    is_from_wal: bool,
    /// The item's key in [`Ledger::items`], or `None` once it is settled.
    item: Option<usize>,
}

/// The delivery state of an entry.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    /// Not yet published or dead-lettered. A settled row also has this state, but no item.
    Waiting,
    /// Accepted by the sink and not yet reported.
    InFlight,
    /// Being written to the DLQ. It will not be published.
    DeadLettering,
    /// A replay that was delivered or cancelled.
    ReplayFinished,
}

/// The end of a transaction.
#[derive(Debug, Clone, Copy)]
struct Boundary<P> {
    /// The first ticket number after the transaction.
    end_ticket: u64,
    /// The number of WAL rows up to the end of the transaction.
    events: u64,
    commit_end: P,
    commit_time: Option<Timestamp>,
}

impl<P: Copy + Ord> Ledger<P> {
    /// Creates an empty ledger at a settled position. Its first item gets the ticket `first`.
    #[must_use]
    pub fn new(first: Ticket, position: P, commit_time: Option<Timestamp>) -> Self {
        Self {
            entries: VecDeque::new(),
            items: Slab::new(),
            head: first.0,
            next: first.0,
            first_pending: first.0,
            cursor: first.0,
            replay_cursor: first.0,
            compact_at: COMPACTION_STEP,
            events: 0,
            boundaries: VecDeque::new(),
            watermark: Watermark { position, commit_time, events: 0 },
            pending: Load::default(),
            in_flight: 0,
            waiting: 0,
            replays: ReplayCounts::default(),
        }
    }

    /// Appends an item and returns its ticket. A row from the WAL is pending from now on.
    pub fn issue(&mut self, item: Item) -> Ticket {
        let ticket = self.next_ticket();
        let weight = item.weight();
        if item.is_from_wal() {
            self.events += 1;
            self.pending.records += 1;
            self.pending.bytes += weight;
        } else {
            self.replays.unsettled += 1;
            self.replays.waiting += 1;
        }
        self.waiting += 1;
        let is_replay = !item.is_from_wal();
        // The count of events before this one. A replay was not added to it.
        let events = if is_replay { self.events } else { self.events - 1 };
        let number = self.next;
        let identity = item.identity;
        let state = State::Waiting;
        // Grow by a quarter instead of doubling. A ring buffer eventually touches all of its capacity, so spare
        // capacity becomes resident memory.
        if self.entries.len() == self.entries.capacity() {
            self.entries.reserve_exact(self.entries.len() / 4 + 1);
        }
        let item = Some(self.items.insert(item));
        self.entries.push_back(Entry { number, identity, weight, events, state, is_from_wal: !is_replay, item });
        self.next += 1;
        if is_replay {
            self.advance();
        }
        ticket
    }

    /// Records the end of a transaction. The watermark moves there once all rows issued so far are settled.
    pub fn close_transaction(&mut self, commit_end: P, commit_time: Timestamp) {
        self.close_at(commit_end, Some(commit_time));
    }

    /// Like [`close_transaction`](Self::close_transaction). Without a commit, the watermark keeps its time.
    pub(crate) fn close_at(&mut self, commit_end: P, commit_time: Option<Timestamp>) {
        let end_ticket = self.next_ticket().0;
        let boundary = Boundary { end_ticket, events: self.events, commit_end, commit_time };
        match self.boundaries.back_mut() {
            Some(last) if last.end_ticket == end_ticket => *last = boundary,
            _ => self.boundaries.push_back(boundary),
        }
        self.advance();
    }

    /// Moves the watermark to `wal_end`, up to which the server has sent all commits. Does nothing while rows are
    /// pending.
    pub fn advance_to(&mut self, wal_end: P) {
        if self.pending.records == 0 {
            self.watermark.position = self.watermark.position.max(wal_end);
        }
    }

    /// Returns the first waiting item. It stays first until it is published or dead-lettered.
    pub fn next_waiting(&mut self) -> Option<Ticket> {
        while self.cursor < self.next {
            if self.entry(Ticket(self.cursor)).is_some_and(Entry::is_waiting) {
                return Some(Ticket(self.cursor));
            }
            self.cursor += 1;
        }
        None
    }

    /// Returns the first waiting replay, skipping waiting rows.
    pub fn next_replay(&mut self) -> Option<Ticket> {
        if self.replays.waiting == 0 {
            return None;
        }
        let start = self.entries.partition_point(|entry| entry.number < self.replay_cursor);
        let first = self.entries.range(start..).find(|entry| entry.is_waiting() && entry.is_replay())?;
        self.replay_cursor = first.number;
        Some(Ticket(first.number))
    }

    /// Returns the ticket of this dead letter's replay, if it is waiting.
    #[must_use]
    pub fn waiting_replay(&self, id: DeadLetterId) -> Option<Ticket> {
        let is_match = |entry: &&Entry| {
            entry.is_waiting()
                && entry.is_replay()
                && self.item(Ticket(entry.number)).and_then(Item::replay_id) == Some(id)
        };
        self.entries.iter().find(is_match).map(|entry| Ticket(entry.number))
    }

    /// Marks a waiting item as in flight.
    pub fn mark_in_flight(&mut self, ticket: Ticket) {
        if self.stop_waiting(ticket, State::InFlight) {
            self.in_flight += 1;
        }
    }

    /// Marks a waiting item as being dead-lettered, so that it is not published.
    pub fn begin_dead_letter(&mut self, ticket: Ticket) {
        self.stop_waiting(ticket, State::DeadLettering);
    }

    /// Returns the first row before `end` that is neither settled nor being dead-lettered.
    ///
    /// The search starts at `from`, which lets the caller skip rows that it has already checked.
    #[must_use]
    pub fn first_undecided(&self, from: Option<Ticket>, end: Ticket) -> Option<Ticket> {
        let is_match = |ticket: &Ticket| {
            self.entry(*ticket).is_some_and(|entry| entry.is_pending() && entry.state != State::DeadLettering)
        };
        let from = from.map_or(self.first_pending, |from| from.0.max(self.first_pending));
        (from..end.0).map(Ticket).find(is_match)
    }

    /// Returns whether any item is waiting.
    #[must_use]
    pub fn has_waiting(&self) -> bool {
        self.waiting > 0
    }

    /// Returns whether any replay is waiting.
    #[must_use]
    pub fn has_waiting_replays(&self) -> bool {
        self.replays.waiting > 0
    }

    /// Returns the item of a ticket that is not settled.
    #[must_use]
    pub fn item(&self, ticket: Ticket) -> Option<&Item> {
        self.items.get(self.entry(ticket)?.item?)
    }

    /// Returns the record of a ticket that is not settled, if it has one.
    #[must_use]
    pub fn record(&self, ticket: Ticket) -> Option<&Record> {
        self.item(ticket)?.made.as_ref().ok()
    }

    /// Returns whether a record is in flight.
    #[must_use]
    pub fn is_in_flight(&self, ticket: Ticket) -> bool {
        self.entry(ticket).is_some_and(|entry| entry.state == State::InFlight)
    }

    /// Returns whether an item is waiting or in flight.
    #[must_use]
    pub fn is_waiting_or_in_flight(&self, ticket: Ticket) -> bool {
        self.entry(ticket).is_some_and(|entry| entry.is_waiting() || entry.state == State::InFlight)
    }

    /// Settles an in-flight record that the sink acknowledged.
    pub fn acknowledge(&mut self, ticket: Ticket) -> Report {
        if !self.is_in_flight(ticket) {
            return Report::Stale;
        }
        self.in_flight -= 1;
        self.close(ticket);
        Report::Answered
    }

    /// Settles a row whose dead letter is now durable.
    pub fn finish_dead_letter(&mut self, ticket: Ticket) -> Report {
        if self.entry(ticket).is_none_or(|entry| entry.state != State::DeadLettering) {
            return Report::Stale;
        }
        self.close(ticket);
        Report::Answered
    }

    /// Removes a waiting replay. Does nothing if the ticket is a row from the WAL.
    pub fn cancel_replay(&mut self, ticket: Ticket) {
        let is_replay = self.item(ticket).is_some_and(|item| !item.is_from_wal());
        if is_replay && self.stop_waiting(ticket, State::DeadLettering) {
            self.close(ticket);
        }
    }

    /// Makes an in-flight record wait again, after the sink refused it or failed to deliver it.
    pub fn requeue(&mut self, ticket: Ticket) -> Report {
        let Some(entry @ Entry { state: State::InFlight, .. }) = self.entry_mut(ticket) else { return Report::Stale };
        entry.state = State::Waiting;
        let is_replay = entry.is_replay();
        self.in_flight -= 1;
        self.waiting += 1;
        if is_replay {
            self.replays.waiting += 1;
            self.replay_cursor = self.replay_cursor.min(ticket.0);
        }
        self.cursor = self.cursor.min(ticket.0);
        Report::Answered
    }

    /// Returns the position before which all rows are settled.
    #[must_use]
    pub fn watermark(&self) -> Watermark<P> {
        self.watermark
    }

    /// Returns the number and size of the pending rows.
    #[must_use]
    pub fn pending(&self) -> Load {
        self.pending
    }

    /// Returns the number of records in flight.
    #[must_use]
    pub fn in_flight(&self) -> usize {
        self.in_flight
    }

    /// Returns the number of unsettled replays.
    #[must_use]
    pub fn replays(&self) -> usize {
        self.replays.unsettled
    }

    /// Returns the number of entries in memory, including settled ones that follow an unsettled one.
    #[must_use]
    pub fn span(&self) -> usize {
        self.entries.len()
    }

    /// Returns whether nothing is in flight and the settled rows form whole transactions. Replays belong to no
    /// transaction.
    #[must_use]
    pub fn is_settled_at_boundary(&self) -> bool {
        let settled = self.events - self.pending.records as u64;
        self.in_flight == 0 && settled == self.watermark.events
    }

    /// Returns whether the rows dispatched so far end at a transaction boundary.
    #[must_use]
    pub fn is_between_transactions(&self) -> bool {
        let events = self.entry(Ticket(self.cursor)).map_or(self.events, |entry| entry.events);
        self.watermark.events == events
            || self.boundaries.binary_search_by_key(&events, |boundary| boundary.events).is_ok()
    }

    /// Returns the first pending row in WAL order.
    #[must_use]
    pub fn first_pending(&self) -> Option<Identity> {
        self.item(Ticket(self.first_pending)).map(|item| item.identity)
    }

    /// Returns the settled rows that still have an entry because an earlier item is unsettled, in WAL order.
    pub fn settled_ahead(&self) -> impl Iterator<Item = Identity> {
        let is_settled_row = |entry: &&Entry| entry.item.is_none() && entry.state != State::ReplayFinished;
        self.entries.iter().filter(is_settled_row).map(|entry| entry.identity)
    }

    /// Returns the commit time of the oldest transaction that is fully received but not fully settled.
    #[must_use]
    pub fn oldest_commit_time(&self) -> Option<Timestamp> {
        self.boundaries.iter().find_map(|boundary| boundary.commit_time)
    }

    /// Returns the end of the oldest complete transaction that the watermark has not passed.
    pub(crate) fn oldest_commit_end(&self) -> Option<P> {
        self.boundaries.front().map(|boundary| boundary.commit_end)
    }

    /// Returns the ticket that the next item will get.
    #[must_use]
    pub fn next_ticket(&self) -> Ticket {
        Ticket(self.next)
    }

    #[cfg(test)]
    pub(crate) fn is_replay(&self, ticket: Ticket) -> bool {
        self.entry(ticket).is_some_and(Entry::is_replay)
    }

    #[cfg(test)]
    pub(crate) fn is_dead_lettering(&self, ticket: Ticket) -> bool {
        self.entry(ticket).is_some_and(|entry| entry.state == State::DeadLettering)
    }

    #[cfg(test)]
    pub(crate) fn waiting(&self) -> impl Iterator<Item = Ticket> {
        self.entries.iter().filter(|entry| entry.is_waiting()).map(|entry| Ticket(entry.number))
    }

    /// Returns the first waiting row from the WAL.
    #[cfg(test)]
    pub(crate) fn first_waiting(&self) -> Option<Identity> {
        self.entries.iter().find(|entry| entry.is_waiting() && entry.is_pending()).map(|entry| entry.identity)
    }

    #[cfg(test)]
    pub(crate) fn dead_lettering(&self) -> impl Iterator<Item = Identity> {
        let dead_lettering = self.entries.iter().filter(|entry| entry.state == State::DeadLettering);
        dead_lettering.map(|entry| entry.identity)
    }

    /// Moves a waiting entry to `state`. Returns `false` if it was not waiting.
    fn stop_waiting(&mut self, ticket: Ticket, state: State) -> bool {
        let Some(entry) = self.entry_mut(ticket).filter(|entry| entry.is_waiting()) else { return false };
        entry.state = state;
        let is_replay = entry.is_replay();
        self.waiting -= 1;
        if is_replay {
            self.replays.waiting -= 1;
        }
        if self.cursor == ticket.0 {
            self.cursor += 1;
        }
        true
    }

    fn close(&mut self, ticket: Ticket) {
        let Some(entry) = self.entry_mut(ticket) else { return };
        let Some(item) = entry.item.take() else { return };
        let is_from_wal = entry.is_from_wal;
        entry.state = if is_from_wal { State::Waiting } else { State::ReplayFinished };
        let weight = entry.weight;
        self.items.remove(item);
        if is_from_wal {
            self.pending.records -= 1;
            self.pending.bytes -= weight;
        } else {
            self.replays.unsettled -= 1;
        }
        while let Some(Entry { state: State::ReplayFinished, .. }) = self.entries.back() {
            self.entries.pop_back();
        }
        self.advance();
    }

    /// Drops the settled prefix, and moves the watermark past the transactions that have no pending row.
    fn advance(&mut self) {
        while self.entries.front().is_some_and(|entry| entry.item.is_none()) {
            self.entries.pop_front();
        }
        self.head = self.entries.front().map_or(self.next, |entry| entry.number);
        self.cursor = self.cursor.max(self.head);
        self.first_pending = self.first_pending.max(self.head);
        while self.first_pending < self.next && !self.entry(Ticket(self.first_pending)).is_some_and(Entry::is_pending) {
            self.first_pending += 1;
        }
        while let Some(boundary) = self.boundaries.front().copied().filter(|next| next.end_ticket <= self.first_pending)
        {
            self.boundaries.pop_front();
            self.move_watermark_to(boundary);
        }
        self.compact_at = self.compact_at.min(self.entries.len() + COMPACTION_STEP);
        if self.replays.unsettled > 0 && self.entries.len() >= self.compact_at {
            self.compact();
        }
    }

    /// Removes the entries that only an unsettled replay keeps. A replay can take until a timeout, and the rows after it
    /// must not fill the ledger meanwhile.
    #[cold]
    fn compact(&mut self) {
        let first_pending = self.first_pending;
        self.entries.retain(|entry| entry.item.is_some() || (entry.is_from_wal && entry.number > first_pending));
        self.compact_at = self.entries.len() + COMPACTION_STEP;
    }

    fn move_watermark_to(&mut self, boundary: Boundary<P>) {
        self.watermark = Watermark {
            position: self.watermark.position.max(boundary.commit_end),
            commit_time: boundary.commit_time.or(self.watermark.commit_time),
            events: boundary.events,
        };
    }

    fn entry(&self, ticket: Ticket) -> Option<&Entry> {
        self.entries.get(self.index(ticket)?)
    }

    fn entry_mut(&mut self, ticket: Ticket) -> Option<&mut Entry> {
        let index = self.index(ticket)?;
        self.entries.get_mut(index)
    }

    /// Returns the index of a ticket's entry. Gaps in the ticket numbers are rare, so a search is seldom needed.
    #[inline]
    fn index(&self, Ticket(number): Ticket) -> Option<usize> {
        if number >= self.next {
            return None;
        }
        let index = usize::try_from(number.checked_sub(self.head)?).ok()?;
        if self.next - self.head == self.entries.len() as u64 {
            return Some(index);
        }
        self.search(number)
    }

    #[cold]
    fn search(&self, number: u64) -> Option<usize> {
        self.entries.binary_search_by_key(&number, |entry| entry.number).ok()
    }
}

impl Entry {
    fn is_waiting(&self) -> bool {
        self.state == State::Waiting && self.item.is_some()
    }

    fn is_pending(&self) -> bool {
        self.item.is_some() && self.is_from_wal
    }

    fn is_replay(&self) -> bool {
        self.item.is_some() && !self.is_from_wal
    }
}

#[cfg(test)]
mod tests;
