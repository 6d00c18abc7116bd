//! The state of one topic's queue.
//!
//! A queue is *sending*, *closed* or *paused*. A sending one keeps two pages in the ledger. When one of its rows fails,
//! it closes and withdraws the others. A closed one sends a few [probes](super::probing) each second, and is sending
//! again as soon as one succeeds.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::probing::{MAX_KEYS, Search};
use crate::dlq::DeadLetterId;
use crate::dlq::deferral::Deferred;
use crate::dlq::topic_queue::{Page, PageRequest, QueueSize, QueueStep, StoredQueue};
use crate::port::{Ticket, Window};
use crate::table::TableName;
use crate::time::Moment;

pub(crate) const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const PROBE_PAGE: Window = Window { records: 500, bytes: 1 << 20 };

/// The bounds on the rows in the ledger. Within them, their number follows what the sink acknowledges in
/// [`TARGET_LATENCY`], so that a slow topic neither fills the sink nor delays a stop.
const MIN_PACE: usize = 16;
const MAX_PACE: usize = 10_000;
const TARGET_LATENCY: Duration = Duration::from_secs(1);

/// How long a sent row may wait for a read, with which it is deleted.
const DELETE_DELAY: Duration = Duration::from_millis(200);

/// The stream waits for the last rows only if rows are acknowledged this quickly.
const HANDOVER_LATENCY: Duration = Duration::from_millis(250);

/// The longest wait of the stream. If it expires, the stream does not wait for this queue for ten times as long.
const MAX_HANDOVER: Duration = Duration::from_secs(2);

/// How long the sink may retry a row before the queue closes.
const MAX_RETRY_TIME: Duration = Duration::from_secs(10);

const BEFORE_ALL: DeadLetterId = DeadLetterId(i64::MIN);

#[derive(Debug)]
pub(crate) struct TopicQueue {
    topic: Arc<str>,
    state: State,
    reason: Arc<Deferred>,
    is_reason_stored: bool,
    is_limited: bool,
    isolates_keys: bool,
    pub(super) size: QueueSize,
    /// The number of rows whose append is not confirmed.
    appending: u64,
    /// Every row of the topic before this ticket is settled or being stored.
    pub(crate) decided_until: Ticket,
    /// The route under which each outbox's rows are stored. Release 0.8.0 keeps only rows of one route in order.
    pub(crate) routes: BTreeMap<TableName, Option<Bytes>>,
    /// Every row up to this ID is in `taken`, or has left the queue.
    cursor: DeadLetterId,
    /// Whether the store may have a row after the cursor.
    has_unread: bool,
    /// The rows that have entered the ledger, until the store has confirmed that they have left the queue.
    taken: BTreeMap<DeadLetterId, Taken>,
    /// The number and the bytes of those that are still in the ledger.
    open: QueueSize,
    /// Counts the withdrawals, each of which makes the pages that were requested before it useless.
    pass: u64,
    /// The purpose of the page whose rows are being taken.
    reading: Option<Purpose>,
    /// Whether that page ends the queue.
    is_last_page: bool,
    pub(crate) needs_records: bool,
    pace: usize,
    latency: Duration,
    deleted_at: Moment,
    handover_until: Option<Moment>,
    search: Search,
    /// Whether the search has just found no further key, so that the first row has its turn.
    is_turn_of_first: bool,
    is_first_round: bool,
    /// The rows that have failed.
    suspects: BTreeSet<DeadLetterId>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum State {
    Sending,
    /// The next probes start at this time, once no row is left in the ledger.
    Closed {
        probe_at: Moment,
    },
    /// A probe has failed, and others are still in the ledger. The topic opens after them if one has succeeded.
    EndingProbes {
        probe_at: Moment,
        has_succeeded: bool,
    },
    /// The probes are in the ledger, and none has an outcome yet.
    Probing,
    Paused,
}

/// Why a page is read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Purpose {
    Send,
    ProbeFirstRow,
    ProbeFurtherKeys,
}

#[derive(Debug, Clone, Copy)]
struct Taken {
    bytes: u64,
    at: Moment,
    is_sent: bool,
}

impl TopicQueue {
    pub(super) fn new(
        topic: Arc<str>,
        reason: Arc<Deferred>,
        probe_at: Moment,
        is_limited: bool,
        isolates_keys: bool,
    ) -> Self {
        let state = match &*reason {
            Deferred::Behind { .. } => State::Sending,
            reason if reason.is_paused() => State::Paused,
            _ => State::Closed { probe_at },
        };
        Self {
            topic,
            state,
            reason,
            // The store takes it from the first row.
            is_reason_stored: true,
            is_limited,
            isolates_keys,
            size: QueueSize::default(),
            appending: 0,
            decided_until: Ticket(0),
            routes: BTreeMap::new(),
            cursor: BEFORE_ALL,
            has_unread: false,
            taken: BTreeMap::new(),
            open: QueueSize::default(),
            pass: 0,
            reading: None,
            is_last_page: false,
            needs_records: false,
            pace: MIN_PACE,
            latency: Duration::ZERO,
            deleted_at: Moment::default(),
            handover_until: None,
            search: Search::default(),
            is_turn_of_first: false,
            is_first_round: true,
            suspects: BTreeSet::new(),
        }
    }

    /// Continues the queue of an earlier session. It starts with a probe, whatever it was waiting for.
    pub(super) fn stored(stored: StoredQueue, is_limited: bool, isolates_keys: bool) -> Self {
        let mut queue = Self::new(stored.topic, stored.reason, Moment::default(), is_limited, isolates_keys);
        if !matches!(queue.state, State::Closed { .. }) {
            queue.set_reason(Deferred::behind(&queue.topic, is_limited).into());
        }
        queue.state = State::Closed { probe_at: Moment::default() };
        queue.size = stored.size;
        queue.routes = BTreeMap::from([stored.route]);
        queue.cursor = before(stored.first);
        queue.has_unread = true;
        queue
    }

    pub(crate) fn reason(&self) -> &Arc<Deferred> {
        &self.reason
    }

    pub(crate) fn rows(&self) -> u64 {
        self.size.rows
    }

    pub(crate) fn is_sending(&self) -> bool {
        self.state == State::Sending
    }

    /// Returns whether its rows in the ledger may still be published.
    pub(crate) fn may_publish(&self) -> bool {
        matches!(self.state, State::Sending | State::Probing)
    }

    pub(crate) fn pass(&self) -> u64 {
        self.pass
    }

    pub(super) fn is_empty(&self) -> bool {
        !self.has_unread && self.appending == 0 && self.taken.is_empty() && self.reading.is_none()
    }

    /// Returns whether it may have a row before this dead letter.
    pub(crate) fn has_row_before(&self, id: DeadLetterId) -> bool {
        let has_taken_row = self.taken.keys().next().is_some_and(|first| *first < id);
        let has_other_rows = self.has_unread || self.appending > 0 || self.reading.is_some();
        has_taken_row || (has_other_rows && self.cursor < before(id))
    }

    /// Returns until when the topic's new rows wait for the queue to end.
    pub(crate) fn handover_until(&self, now: Moment) -> Option<Moment> {
        self.handover_until.filter(|until| now < *until && self.is_sending())
    }

    pub(super) fn cancel_handover(&mut self) {
        self.handover_until = None;
    }

    pub(super) fn begin_append(&mut self, bytes: u64) {
        self.size.add_row(bytes);
        self.appending += 1;
    }

    pub(super) fn appended(&mut self) {
        self.appending -= 1;
        self.has_unread = true;
    }

    pub(crate) fn pause(&mut self, reason: &Arc<Deferred>) {
        self.state = State::Paused;
        self.set_reason(Arc::clone(reason));
    }

    /// The text of a failure may differ from row to row, so only another code is worth a write.
    fn set_reason(&mut self, reason: Arc<Deferred>) {
        if !self.reason.problem().codes().eq(reason.problem().codes()) {
            self.is_reason_stored = false;
        }
        self.reason = reason;
    }

    pub(super) fn reason_stored(&mut self, reason: &Deferred) {
        self.is_reason_stored = self.reason.problem().codes().eq(reason.problem().codes());
    }

    /// Returns whether a sending queue has room for another page.
    pub(super) fn wants_page(&self, share: Window) -> bool {
        let open_rows = usize::try_from(self.open.rows).unwrap_or(usize::MAX);
        let open_bytes = usize::try_from(self.open.bytes).unwrap_or(usize::MAX);
        let page = self.page_size(share);
        self.has_unread && (open_rows == 0 || (open_rows <= page.records && open_bytes <= page.bytes))
    }

    fn page_size(&self, share: Window) -> Window {
        Window { records: (self.pace.min(share.records) / 2).max(1), bytes: share.bytes / 2 }
    }

    pub(super) fn next_probe(&self) -> Option<Moment> {
        let State::Closed { probe_at } = self.state else { return None };
        (self.open.rows == 0 && self.has_unread).then_some(probe_at)
    }

    /// Returns when a step is due even if it reads nothing.
    pub(super) fn next_write(&self) -> Option<Moment> {
        if !self.is_reason_stored {
            return Some(Moment::default());
        }
        let delete_at = if self.open.rows == 0 { Moment::default() } else { self.deleted_at.after(DELETE_DELAY) };
        self.has_deletable_rows().then_some(delete_at)
    }

    pub(super) fn has_deletable_rows(&self) -> bool {
        self.taken.len() as u64 > self.open.rows && self.deletable_rows().next().is_some()
    }

    /// A sink that isolates keys acknowledges each key's rows in order. Another sink may not, so only a prefix is safe.
    fn deletable_rows(&self) -> impl Iterator<Item = DeadLetterId> {
        let is_in_prefix = |(id, row): &(&DeadLetterId, &Taken)| row.is_sent && **id <= self.cursor;
        let candidates = self.taken.iter().take_while(move |row| self.isolates_keys || is_in_prefix(row));
        candidates.filter(|(_, row)| row.is_sent).map(|(id, _)| *id)
    }

    /// Returns the next step, which reads a page if it gets a share of the window. The topic may send `allowed` rows.
    pub(super) fn step(&mut self, share: Option<Window>, allowed: u64, now: Moment) -> (QueueStep, Purpose) {
        let purpose = match self.state {
            State::Sending => Purpose::Send,
            _ if self.isolates_keys && !self.is_turn_of_first => Purpose::ProbeFurtherKeys,
            _ => Purpose::ProbeFirstRow,
        };
        let read = share.map(|share| {
            let (after, size) = match purpose {
                Purpose::Send => {
                    let allowed = Window { records: usize::try_from(allowed).unwrap_or(usize::MAX), ..share };
                    (self.cursor, self.page_size(share).within(allowed))
                }
                Purpose::ProbeFirstRow => (self.cursor, PROBE_PAGE),
                Purpose::ProbeFurtherKeys => (self.search.position.unwrap_or(BEFORE_ALL).max(self.cursor), PROBE_PAGE),
            };
            PageRequest { after, size, with_records: self.needs_records }
        });
        self.deleted_at = now;
        let reason = (!self.is_reason_stored).then(|| Arc::clone(&self.reason));
        (QueueStep { topic: Arc::clone(&self.topic), sent: self.deletable_rows().collect(), reason, read }, purpose)
    }

    /// Prepares for the rows of a page. The caller offers each to [`selects`](Self::selects), and then calls
    /// [`end_page`](Self::end_page).
    pub(super) fn begin_page(
        &mut self,
        request: &PageRequest,
        page: &Page,
        purpose: Purpose,
        allowed: u64,
        now: Moment,
    ) {
        self.reading = Some(purpose);
        self.is_last_page = page.is_last;
        if request.after == self.cursor {
            if let Some(first) = page.entries.first() {
                self.cursor = before(first.id);
            }
            self.has_unread = !page.is_last || (purpose != Purpose::Send && !page.entries.is_empty());
        }
        match purpose {
            Purpose::Send if page.is_last => self.consider_handover(page.entries.len() as u64, allowed, now),
            Purpose::Send => {}
            Purpose::ProbeFirstRow => self.state = State::Probing,
            Purpose::ProbeFurtherKeys => {
                self.state = State::Probing;
                self.search.begin_page(std::mem::take(&mut self.is_first_round));
            }
        }
    }

    fn consider_handover(&mut self, page_rows: u64, allowed: u64, now: Moment) {
        let unsent = page_rows + self.appending;
        let is_short = unsent + self.open.rows <= (self.pace / 4).max(MIN_PACE) as u64;
        let has_late_row = self.taken.values().any(|row| !row.is_sent && now.since(row.at) > HANDOVER_LATENCY);
        let is_cooling_down = self.handover_until.is_some_and(|until| now < until.after(10 * MAX_HANDOVER));
        // A topic that is still at its limit would only get another queue.
        let stays_below_limit = !self.is_limited || 2 * unsent <= allowed;
        if is_short && self.latency <= HANDOVER_LATENCY && !has_late_row && !is_cooling_down && stays_below_limit {
            self.handover_until = Some(now.after(MAX_HANDOVER));
        }
    }

    /// Returns whether to take the next row of the page, or `None` if the page has served its purpose.
    pub(crate) fn selects(&mut self, id: DeadLetterId, key: Option<&Bytes>, is_parked: bool) -> Option<bool> {
        let purpose = self.reading?;
        if self.taken.contains_key(&id) {
            self.pass_over(id);
            return Some(false);
        }
        match purpose {
            Purpose::Send => self.pass_over(id),
            Purpose::ProbeFirstRow => {
                self.pass_over(id);
                if !is_parked {
                    self.reading = None;
                }
            }
            Purpose::ProbeFurtherKeys => return self.search.selects(id, key, is_parked),
        }
        Some(true)
    }

    /// Moves past a row of the page that is taken or dropped.
    pub(crate) fn pass_over(&mut self, id: DeadLetterId) {
        if matches!(self.reading, Some(Purpose::Send | Purpose::ProbeFirstRow)) {
            self.cursor = id;
        }
    }

    pub(crate) fn take(&mut self, id: DeadLetterId, bytes: u64, now: Moment) {
        self.taken.insert(id, Taken { bytes, at: now, is_sent: false });
        self.open.add_row(bytes);
    }

    /// Ends a page. `is_complete` says whether all of its rows were examined.
    pub(crate) fn end_page(&mut self, is_complete: bool) {
        let purpose = self.reading.take();
        self.has_unread |= !is_complete;
        self.is_turn_of_first = false;
        if purpose == Some(Purpose::ProbeFurtherKeys) {
            self.is_turn_of_first = self.open.rows == 0;
            if (is_complete && self.is_last_page) || self.search.is_full() {
                self.search = Search::default();
            }
        }
        self.end_probes();
    }

    /// Ends a round of probes, if none is left.
    fn end_probes(&mut self) {
        if self.open.rows > 0 || self.reading.is_some() {
            return;
        }
        match self.state {
            // The probes were dropped or separated. That has shown nothing, so others follow at once.
            State::Probing => self.state = State::Closed { probe_at: Moment::default() },
            State::EndingProbes { has_succeeded: true, .. } => self.open_topic(),
            State::EndingProbes { probe_at, .. } => self.state = State::Closed { probe_at },
            State::Sending | State::Closed { .. } | State::Paused => {}
        }
    }

    pub(crate) fn is_taken(&self, id: DeadLetterId) -> bool {
        self.taken.contains_key(&id)
    }

    pub(super) fn bytes_of(&self, id: DeadLetterId) -> Option<u64> {
        self.taken.get(&id).map(|row| row.bytes)
    }

    /// Forgets a row that has left the queue.
    pub(super) fn forget(&mut self, id: DeadLetterId) {
        self.suspects.remove(&id);
        if let Some(row) = self.taken.remove(&id).filter(|row| !row.is_sent) {
            self.open.remove_row(row.bytes);
            if !self.is_sending() {
                // The rows that the search has passed because of this one's key can be separated too.
                self.restart_search();
                self.end_probes();
            }
        }
    }

    pub(crate) fn acknowledged(&mut self, id: DeadLetterId, now: Moment) {
        let Some(row) = self.taken.get_mut(&id).filter(|row| !row.is_sent) else { return };
        row.is_sent = true;
        self.open.remove_row(row.bytes);
        self.latency = now.since(row.at);
        self.pace = if self.latency <= TARGET_LATENCY { self.pace + 1 } else { self.pace - 1 };
        self.pace = self.pace.clamp(MIN_PACE, MAX_PACE);
        match &mut self.state {
            State::Probing => self.open_topic(),
            State::EndingProbes { has_succeeded, .. } => *has_succeeded = true,
            State::Sending | State::Closed { .. } | State::Paused => {}
        }
        self.end_probes();
    }

    fn open_topic(&mut self) {
        self.state = State::Sending;
        self.restart_search();
        self.is_turn_of_first = false;
        self.is_first_round = true;
        self.set_reason(Deferred::behind(&self.topic, self.is_limited).into());
    }

    fn restart_search(&mut self) {
        self.search = Search::default();
        self.pass += 1;
    }

    /// Returns whether the sink may go on retrying a row.
    pub(crate) fn allows_retry(&self, id: DeadLetterId, now: Moment) -> bool {
        let is_recent = self.taken.get(&id).is_some_and(|row| now.since(row.at) < MAX_RETRY_TIME);
        self.is_sending() && is_recent && !self.suspects.contains(&id)
    }

    /// Returns whether a row has failed before the topic last accepted another, so that only its key is at fault.
    pub(crate) fn fails_alone(&self, id: DeadLetterId) -> bool {
        self.is_sending() && self.suspects.contains(&id)
    }

    /// Closes the topic after a failure of this row. It is not probed before `probe_at`.
    pub(crate) fn close(&mut self, id: DeadLetterId, reason: Arc<Deferred>, probe_at: Option<Moment>, now: Moment) {
        if self.isolates_keys && self.suspects.len() < MAX_KEYS {
            self.suspects.insert(id);
        }
        // One key may have failed, and then the others need no pause.
        let usual = if self.isolates_keys && self.is_sending() { now } else { now.after(PROBE_INTERVAL) };
        let probe_at = probe_at.unwrap_or_default().max(usual);
        self.state = match self.state {
            State::Sending => State::Closed { probe_at },
            State::Probing => State::EndingProbes { probe_at, has_succeeded: false },
            State::Closed { .. } | State::EndingProbes { .. } | State::Paused => return,
        };
        self.set_reason(reason);
        self.pass += 1;
        self.pace = MIN_PACE;
        self.handover_until = None;
    }

    /// Takes back a row that has left the ledger unsent. A later page has it again.
    pub(crate) fn withdraw(&mut self, id: DeadLetterId) {
        if let Some(row) = self.taken.remove(&id) {
            self.open.remove_row(row.bytes);
        }
        self.cursor = self.cursor.min(before(id));
        self.has_unread = true;
        self.pass += 1;
        self.end_probes();
    }
}

fn before(DeadLetterId(id): DeadLetterId) -> DeadLetterId {
    DeadLetterId(id.saturating_sub(1))
}
