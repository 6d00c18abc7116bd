//! Decides when the rows of each [topic queue](crate::dlq::topic_queue) are read, sent and deleted.
//!
//! # Order
//!
//! - While a topic has a queue, all of its new rows are appended. A row is appended only when the topic's earlier rows
//!   are settled or being stored. So a restarted session may skip the topic's rows up to the last stored one.
//! - A sent row is deleted only together with all earlier rows of its key. So the rows that a crash repeats are in order.
//! - A queue ends only when the store has confirmed that it is empty. Under constant writes that would never happen, so
//!   the stream waits once, for about one round trip, when only a few rows are left.
//! - A dead letter is not replayed while its topic's queue has an earlier row.

mod limits;
mod probing;
mod queue;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use limits::Allowances;
pub use limits::TopicLimits;
use queue::Purpose;
pub(crate) use queue::{PROBE_INTERVAL, TopicQueue};

use crate::dlq::deferral::Deferred;
use crate::dlq::topic_queue::{Page, QueueSize, QueueStep, StoredQueue};
use crate::dlq::{DeadLetterId, Marked};
use crate::port::Window;
use crate::position::Place;
use crate::time::Moment;

/// Topic names come from rows, so their number needs a bound. The rows of further topics are deferred by key.
const MAX_QUEUES: usize = 10_000;

/// The shortest time between two probes of any topics, so that many closed topics do not keep the store busy.
const PROBE_SPACING: Duration = Duration::from_millis(50);

/// The queues of one session.
#[derive(Debug, Default)]
pub(crate) struct TopicQueues {
    queues: BTreeMap<Arc<str>, TopicQueue>,
    size: QueueSize,
    /// For each topic, the place up to which an earlier session has settled its rows.
    settled_until: BTreeMap<Arc<str>, Place>,
    pub(crate) allowances: Allowances,
    /// The unanswered step. There is only one at a time.
    asked: Option<Asked>,
    /// The page whose rows have not all entered the ledger.
    pub(crate) page: Option<OpenPage>,
    /// The topic of the last step. The queues take turns.
    last_turn: Option<Arc<str>>,
    next_probe_at: Moment,
    schedule: Schedule,
    phase: Phase,
    /// Whether the sink isolates keys.
    pub(crate) isolates_keys: bool,
}

#[derive(Debug)]
struct Asked {
    step: QueueStep,
    purpose: Purpose,
    /// The queue's [pass](TopicQueue::pass) at that time.
    pass: u64,
}

/// A page that the store has returned.
#[derive(Debug)]
pub(crate) struct OpenPage {
    pub(crate) topic: Arc<str>,
    pub(crate) entries: std::vec::IntoIter<Marked>,
    pub(crate) has_records: bool,
    pub(crate) pass: u64,
}

/// When the next step is due. It saves a search through all queues at each poll of the session.
#[derive(Debug, Default, Clone, Copy)]
enum Schedule {
    /// A queue has changed since the last search.
    #[default]
    Unknown,
    At(Moment),
    Never,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Running,
    /// Nothing more is read, but sent rows are still deleted.
    Stopping,
    /// Another instance may be reading the queues, so nothing is deleted either.
    Abandoned,
}

impl TopicQueues {
    pub(crate) fn new(stored: Vec<StoredQueue>, limits: TopicLimits, isolates_keys: bool) -> Self {
        let mut all = Self { allowances: Allowances::new(limits), isolates_keys, ..Self::default() };
        for queue in stored {
            all.size.rows += queue.size.rows;
            all.size.bytes += queue.size.bytes;
            if let Some(place) = queue.settled_until {
                all.settled_until.insert(Arc::clone(&queue.topic), place);
            }
            let is_limited = all.allowances.is_limited(&queue.topic);
            all.queues.insert(Arc::clone(&queue.topic), TopicQueue::stored(queue, is_limited, isolates_keys));
        }
        all
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.queues.is_empty()
    }

    /// Returns whether another topic can get a queue.
    pub(crate) fn has_room(&self) -> bool {
        self.queues.len() < MAX_QUEUES
    }

    pub(crate) fn get(&self, topic: &str) -> Option<&TopicQueue> {
        self.queues.get(topic)
    }

    pub(crate) fn get_mut(&mut self, topic: &str) -> Option<&mut TopicQueue> {
        self.schedule = Schedule::Unknown;
        self.queues.get_mut(topic)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (&Arc<str>, &TopicQueue)> {
        self.queues.iter()
    }

    /// Returns the size of all queues, including the rows that are being appended.
    pub(crate) fn size(&self) -> QueueSize {
        self.size
    }

    /// Returns whether an earlier session has settled a row of this topic.
    pub(crate) fn is_settled(&mut self, topic: &str, place: &Place) -> bool {
        let Some(last) = self.settled_until.get(topic) else { return false };
        if last.is_before(place) {
            self.settled_until.remove(topic);
            return false;
        }
        place == last || place.is_before(last)
    }

    pub(crate) fn may_have_settled_rows(&self) -> bool {
        !self.settled_until.is_empty()
    }

    /// Counts a row that will be appended, and creates the queue if necessary. A closed topic is first probed at
    /// `probe_at`.
    pub(crate) fn begin_append(
        &mut self,
        topic: &Arc<str>,
        reason: &Arc<Deferred>,
        bytes: u64,
        probe_at: Moment,
    ) -> &mut TopicQueue {
        self.size.add_row(bytes);
        let new = || {
            let is_limited = self.allowances.is_limited(topic);
            TopicQueue::new(Arc::clone(topic), Arc::clone(reason), probe_at, is_limited, self.isolates_keys)
        };
        let queue = self.queues.entry(Arc::clone(topic)).or_insert_with(new);
        queue.begin_append(bytes);
        queue
    }

    /// Handles the store's confirmation of an appended row.
    pub(crate) fn appended(&mut self, topic: &str, bytes: u64, is_new: bool) {
        if let Some(queue) = self.get_mut(topic) {
            queue.appended();
        }
        if !is_new {
            self.uncount(topic, bytes);
        }
    }

    /// Forgets a row that has left its queue without being sent.
    pub(crate) fn left(&mut self, topic: &str, id: DeadLetterId, bytes: u64) {
        if let Some(queue) = self.get_mut(topic) {
            queue.forget(id);
        }
        self.uncount(topic, bytes);
    }

    fn uncount(&mut self, topic: &str, bytes: u64) {
        if let Some(queue) = self.queues.get_mut(topic) {
            let before = queue.size;
            queue.size.remove_row(bytes);
            self.size.rows -= before.rows - queue.size.rows;
            self.size.bytes -= before.bytes - queue.size.bytes;
        }
    }

    /// Returns whether a row is about to be sent, or has been, so that it is too late to drop it.
    pub(crate) fn is_taken(&self, id: DeadLetterId) -> bool {
        let is_in_page = self.page.as_ref().is_some_and(|page| page.entries.as_slice().iter().any(|row| row.id == id));
        is_in_page || self.queues.values().any(|queue| queue.is_taken(id))
    }

    /// Returns the next step for the store. All queues together get `window` for the rows that they send.
    pub(crate) fn next_step(&mut self, window: Window, now: Moment) -> Option<QueueStep> {
        if self.deadline().is_none_or(|due_at| due_at > now) {
            return None;
        }
        let sending = self.queues.values().filter(|queue| queue.is_sending()).count().max(1);
        let share = Window { records: window.records / sending, bytes: window.bytes / sending };
        let may_read = self.phase == Phase::Running && self.page.is_none();
        let mut earliest: Option<Moment> = None;
        let mut chosen: Option<(&Arc<str>, bool)> = None;
        for (topic, queue) in &self.queues {
            let read_at = if may_read { self.next_read(topic, queue, share) } else { None };
            let Some(due_at) = read_at.into_iter().chain(queue.next_write()).min() else { continue };
            earliest = Some(earliest.map_or(due_at, |earliest| earliest.min(due_at)));
            let has_had_turn = self.last_turn.as_ref().is_some_and(|last| topic <= last);
            if due_at <= now && (chosen.is_none() || !has_had_turn) {
                chosen = Some((topic, read_at.is_some_and(|read_at| read_at <= now)));
                if !has_had_turn {
                    break;
                }
            }
        }
        let Some((topic, reads)) = chosen else {
            self.schedule = earliest.map_or(Schedule::Never, Schedule::At);
            return None;
        };
        let topic = Arc::clone(topic);
        let allowed = self.allowances.available(&topic, now);
        let queue = self.queues.get_mut(&topic)?;
        let (step, purpose) = queue.step(reads.then_some(share), allowed, now);
        if reads && purpose != Purpose::Send {
            self.next_probe_at = now.after(PROBE_SPACING);
        }
        self.asked = Some(Asked { step: step.clone(), purpose, pass: queue.pass() });
        self.last_turn = Some(topic);
        self.schedule = Schedule::Unknown;
        Some(step)
    }

    fn next_read(&self, topic: &str, queue: &TopicQueue, share: Window) -> Option<Moment> {
        if queue.is_sending() {
            return queue.wants_page(share).then(|| self.allowances.next_page_at(topic, queue.size.rows));
        }
        Some(queue.next_probe()?.max(self.next_probe_at))
    }

    /// Handles the answer to a step, and returns the number of rows that it has deleted.
    pub(crate) fn answered(&mut self, page: Page, now: Moment) -> u64 {
        let Some(Asked { step, purpose, pass }) = self.asked.take() else { return 0 };
        let QueueStep { topic, sent, reason, read } = step;
        for id in &sent {
            if let Some(bytes) = self.queues.get(&topic).and_then(|queue| queue.bytes_of(*id)) {
                self.left(&topic, *id, bytes);
            }
        }
        let is_running = self.phase == Phase::Running;
        let allowed = self.allowances.available(&topic, now);
        let Some(queue) = self.get_mut(&topic) else { return 0 };
        if let Some(reason) = &reason {
            queue.reason_stored(reason);
        }
        if let Some(request) = read.filter(|_| is_running && pass == queue.pass()) {
            queue.begin_page(&request, &page, purpose, allowed, now);
            let entries = page.entries.into_iter();
            self.page = Some(OpenPage { topic: Arc::clone(&topic), entries, has_records: request.with_records, pass });
        }
        self.end_if_empty(&topic);
        sent.len() as u64
    }

    /// Removes a queue that the store has shown to be empty. The topic's rows then flow again.
    pub(crate) fn end_if_empty(&mut self, topic: &str) {
        if self.queues.get(topic).is_some_and(TopicQueue::is_empty)
            && let Some(queue) = self.queues.remove(topic)
        {
            self.size.rows -= queue.size.rows;
            self.size.bytes -= queue.size.bytes;
        }
    }

    /// Forgets the unanswered step, whose parts the next one repeats, and lets no row wait for the store.
    pub(crate) fn store_failed(&mut self) {
        self.asked = None;
        self.schedule = Schedule::Unknown;
        self.cancel_handovers();
    }

    fn cancel_handovers(&mut self) {
        for queue in self.queues.values_mut() {
            queue.cancel_handover();
        }
    }

    /// Reads no further page.
    pub(crate) fn stop(&mut self) {
        if self.phase == Phase::Running {
            self.phase = Phase::Stopping;
        }
        self.page = None;
        self.schedule = Schedule::Unknown;
        self.cancel_handovers();
    }

    /// Takes no further step, because another instance may have the slot. If that instance has sent a row again, a late
    /// deletion of the key's next row would leave the older one last.
    pub(crate) fn abandon(&mut self) {
        self.stop();
        self.phase = Phase::Abandoned;
    }

    /// Returns when to call [`next_step`](Self::next_step).
    pub(crate) fn deadline(&self) -> Option<Moment> {
        if self.queues.is_empty() || self.asked.is_some() || self.phase == Phase::Abandoned {
            return None;
        }
        match self.schedule {
            Schedule::Unknown => Some(Moment::default()),
            Schedule::At(due_at) => Some(due_at),
            Schedule::Never => None,
        }
    }

    pub(crate) fn is_awaiting_store(&self) -> bool {
        self.asked.is_some()
    }

    /// Returns whether the store has yet to delete rows that were sent.
    pub(crate) fn has_undeleted_rows(&self) -> bool {
        self.phase != Phase::Abandoned && self.queues.values().any(TopicQueue::has_deletable_rows)
    }
}
