//! Decides which record to send next. It does no I/O and reads no clock.
//!
//! No destination refuses the successors of a failed message, so each key has at most one unanswered run: a single
//! record, or several of one topic that the destination stores atomically. A failure withdraws the later records of its key.
//! The caller publishes them again, and the failed one then waits here for its backoff while other keys go on.
//!
//! Records without a key have no order. If the destination allows it, those of one topic form a run too.

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Ticket, Window};
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::time::Moment;
use walpost_core::util::backoff::Backoff;

use crate::history::History;
use crate::limit::{Limit, Requests};
use crate::run_size::RunSize;
use crate::{ErrorKind, SendError};

/// The time between two retries during an outage, for all keys together. First attempts do not wait, because what looks
/// like an outage may be a run of bad records.
const OUTAGE_INTERVAL: Duration = Duration::from_millis(250);

/// The longest pause that a server can ask for. The slot retains WAL meanwhile.
const MAX_PAUSE: Duration = Duration::from_mins(5);

/// How many records to read while busy keys make progress. Once a record fails or waits this long for its answer, the
/// relay reads as far as its limits allow, in search of other keys.
const READ_AHEAD: usize = 20_000;
const STUCK_AFTER: Duration = Duration::from_millis(500);

/// How a failed record is retried.
#[derive(Debug, Clone)]
pub struct Retries {
    /// The delays between its attempts.
    pub backoff: Backoff,
    /// The number of [ambiguous](ErrorKind::Ambiguous) failures after which it counts as rejected, if others succeed.
    pub ambiguous_attempts: u32,
}

/// A key, with its topic unless keys keep their order across topics.
type OrderKey = (Option<Arc<str>>, Bytes);

#[derive(Debug)]
pub(crate) struct Queues {
    concurrency: usize,
    limit: Limit,
    run_size: RunSize,
    pub(crate) orders_across_topics: bool,
    pub(crate) defers_closed_routes: bool,
    pub(crate) batches_keyless_records: bool,
    ambiguous_attempts: u32,
    /// The later records of each key whose first one is new, delayed or open.
    successors: HashMap<OrderKey, VecDeque<(Ticket, Arc<Record>)>>,
    /// The oldest record goes first, because the checkpoint waits for it.
    new: BTreeMap<Ticket, Arc<Record>>,
    delayed: BTreeMap<(Moment, Ticket), Arc<Record>>,
    open: BTreeMap<Ticket, Attempt>,
    open_retries: usize,
    /// After a timeout, the newest record goes next, because the oldest may all be of keys that hang.
    prefers_newest: bool,
    paused_until: Option<Moment>,
    retried_at: Option<Moment>,
    pub(crate) history: History,
    pub(crate) reports: Vec<Delivery>,
}

/// Consecutive records of one key, or records without a key, under the ticket of the first.
pub(crate) struct Run {
    pub(crate) ticket: Ticket,
    pub(crate) first: Arc<Record>,
    pub(crate) later: Vec<Arc<Record>>,
}

#[derive(Debug)]
struct Attempt {
    record: Arc<Record>,
    later: Vec<(Ticket, Arc<Record>)>,
    started_at: Moment,
    is_retry: bool,
}

impl Queues {
    pub(crate) fn new(concurrency: usize, requests: Option<Requests>, retries: Retries) -> Self {
        Self {
            concurrency,
            limit: Limit::new(concurrency, requests),
            run_size: RunSize::default(),
            orders_across_topics: false,
            defers_closed_routes: false,
            batches_keyless_records: false,
            ambiguous_attempts: retries.ambiguous_attempts,
            successors: HashMap::new(),
            new: BTreeMap::new(),
            delayed: BTreeMap::new(),
            open: BTreeMap::new(),
            open_retries: 0,
            prefers_newest: false,
            paused_until: None,
            retried_at: None,
            history: History::new(retries.backoff),
            reports: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, ticket: Ticket, record: Arc<Record>) {
        if let Some(key) = self.order_key(&record) {
            match self.successors.entry(key) {
                Entry::Occupied(mut busy) => return busy.get_mut().push_back((ticket, record)),
                Entry::Vacant(idle) => idle.insert(VecDeque::new()),
            };
        }
        self.schedule(ticket, record);
    }

    /// Asks for more records only while too few keys have one, because busy keys may fill a small window.
    pub(crate) fn window(&self, now: Moment) -> Window {
        if self.new.values().next().is_some_and(|oldest| self.is_batched_without_key(oldest)) {
            return Window::for_records(READ_AHEAD);
        }
        if self.new.len() >= self.concurrency {
            return Window::for_records(2 * self.concurrency);
        }
        let is_late = self.open.values().next().is_some_and(|first| now.since(first.started_at) >= STUCK_AFTER);
        let is_failing = !self.delayed.is_empty() || self.open_retries > 0;
        if is_late || is_failing { Window::UNLIMITED } else { Window::for_records(READ_AHEAD) }
    }

    /// Returns a run to send now. The caller must pass its outcome to [`finish`](Self::finish).
    pub(crate) fn start(&mut self, now: Moment, max_run: impl Fn(&str) -> usize) -> Option<Run> {
        self.next_start(now).filter(|at| *at <= now)?;
        let is_retry = self.next_retry().is_some_and(|at| at <= now);
        let (ticket, record) = if is_retry {
            self.retried_at = Some(now);
            self.delayed.pop_first().map(|((_, ticket), record)| (ticket, record))?
        } else if std::mem::take(&mut self.prefers_newest) {
            self.new.pop_last()?
        } else {
            self.new.pop_first()?
        };
        self.limit.started(self.open.len(), now);
        if is_retry {
            self.open_retries += 1;
        }
        let max_run = Window { records: max_run(&record.topic), bytes: self.run_size.bytes() };
        let later = match (self.is_batched_without_key(&record), is_retry) {
            (true, false) => take_keyless(&mut self.new, &record, max_run, |ticket| *ticket),
            // The others need not be due, because they add no request. Their backoffs would spread them over many.
            (true, true) => take_keyless(&mut self.delayed, &record, max_run, |(_, ticket)| *ticket),
            (false, false) => self.take_successors(&record, max_run),
            (false, true) => Vec::new(),
        };
        let records = later.iter().map(|(_, record)| Arc::clone(record)).collect();
        self.open.insert(ticket, Attempt { record: Arc::clone(&record), later, started_at: now, is_retry });
        Some(Run { ticket, first: record, later: records })
    }

    fn take_successors(&mut self, first: &Record, max_run: Window) -> Vec<(Ticket, Arc<Record>)> {
        if max_run.records == 1 {
            return Vec::new();
        }
        let Some(queue) = self.order_key(first).and_then(|key| self.successors.get_mut(&key)) else {
            return Vec::new();
        };
        let mut bytes = first.weight();
        let fitting = queue.iter().take(max_run.records - 1).take_while(|(_, record)| {
            bytes += record.weight();
            bytes <= max_run.bytes && record.topic == first.topic
        });
        let count = fitting.count();
        queue.drain(..count).collect()
    }

    /// Returns when a record can start, or `None` if that needs another record or an outcome first.
    pub(crate) fn next_start(&self, now: Moment) -> Option<Moment> {
        let allowed_at = self.limit.next_start(self.open.len(), now)?;
        let due_at = if self.new.is_empty() { self.next_retry()? } else { now };
        Some(due_at.max(allowed_at)).max(self.paused_until)
    }

    /// Reports the outcome of an open run, which on success is the number of its later records that were delivered.
    pub(crate) fn finish(&mut self, ticket: Ticket, outcome: Result<usize, SendError>, now: Moment) {
        let Some(Attempt { record, mut later, started_at, is_retry }) = self.open.remove(&ticket) else { return };
        if is_retry {
            self.open_retries -= 1;
        }
        let bytes = record.weight() + later.iter().map(|(_, record)| record.weight()).sum::<usize>();
        match outcome.as_ref().map_err(|error| error.kind) {
            Ok(_) => {
                self.limit.succeeded(started_at, self.open.len() + 1, now);
                self.run_size.succeeded(bytes, now.since(started_at));
            }
            Err(ErrorKind::TimedOut) => {
                if !later.is_empty() {
                    self.run_size.timed_out(bytes, now.since(started_at));
                }
                self.limit.timed_out(started_at, now);
                self.prefers_newest = true;
            }
            // A retry has a backoff of its own, and the server may throttle only its key.
            Err(ErrorKind::Throttled(_)) if !is_retry => self.limit.throttled(started_at, now),
            Err(_) => {}
        }
        let mut undelivered = later.split_off(*outcome.as_ref().unwrap_or(&0));
        if self.is_batched_without_key(&record) {
            for (_, delivered) in &later {
                self.history.succeeded(delivered, started_at);
            }
            self.finish_keyless(std::mem::take(&mut undelivered), outcome.as_ref().err(), now);
        }
        let outcome = outcome.map(drop).map_err(|error| self.classify(&record, error, now));
        if outcome.is_ok() {
            self.history.succeeded(&record, started_at);
        }
        if let Some(Entry::Occupied(mut queue)) = self.order_key(&record).map(|key| self.successors.entry(key)) {
            for successor in undelivered.into_iter().rev() {
                queue.get_mut().push_front(successor);
            }
            match queue.get_mut().pop_front_if(|_| outcome.is_ok()) {
                Some((next, record)) => self.schedule(next, record),
                None => self.reports.extend(withdrawn(tickets(queue.remove()), not_sent)),
            }
        } else {
            self.reports.extend(withdrawn(tickets(undelivered), not_sent));
        }
        self.reports.push(Delivery { ticket, outcome });
        self.reports.extend(tickets(later).map(|ticket| Delivery { ticket, outcome: Ok(()) }));
    }

    /// Handles the records without a key that their run has not delivered. If the run has failed through no fault of its
    /// first record, they have failed too. Otherwise each would start another run at once, without a backoff.
    fn finish_keyless(&mut self, undelivered: Vec<(Ticket, Arc<Record>)>, error: Option<&SendError>, now: Moment) {
        let concerns_one_record =
            |error: &SendError| matches!(error.kind, ErrorKind::Unfit | ErrorKind::Rejected | ErrorKind::Ambiguous);
        for (ticket, record) in undelivered {
            match error {
                Some(error) if !concerns_one_record(error) => {
                    let failure = self.classify(&record, error.clone(), now);
                    self.reports.push(Delivery { ticket, outcome: Err(failure) });
                }
                _ => self.schedule(ticket, record),
            }
        }
    }

    /// Withdraws every record that is not open. No record may be pushed until the open ones have ended too.
    pub(crate) fn withdraw_waiting(&mut self) {
        let new = std::mem::take(&mut self.new).into_keys();
        let delayed = std::mem::take(&mut self.delayed).into_keys().map(|(_, ticket)| ticket);
        let later = self.successors.drain().flat_map(|(_, queue)| tickets(queue));
        self.reports.extend(withdrawn(new.chain(delayed).chain(later), not_sent));
    }

    /// Gives up on the open records, whose outcomes stay unknown.
    pub(crate) fn withdraw_open(&mut self) {
        // A run without a key that has ended since `withdraw_waiting` may have put records back.
        self.withdraw_waiting();
        let reason = || Problem::new(codes::RECORD_WITHDRAWN, "the sink was reset before the answer arrived");
        for (ticket, attempt) in std::mem::take(&mut self.open) {
            self.reports.extend(withdrawn(std::iter::once(ticket).chain(tickets(attempt.later)), reason));
        }
        self.open_retries = 0;
    }

    fn is_batched_without_key(&self, record: &Record) -> bool {
        self.batches_keyless_records && record.key.is_none()
    }

    /// Records without a key have no order.
    fn order_key(&self, record: &Record) -> Option<OrderKey> {
        let topic = if self.orders_across_topics { None } else { Some(Arc::clone(&record.topic)) };
        Some((topic, record.key.clone()?))
    }

    fn schedule(&mut self, ticket: Ticket, record: Arc<Record>) {
        match self.history.retry_at(&record) {
            Some(retry_at) => self.delayed.insert((retry_at, ticket), record),
            None => self.new.insert(ticket, record),
        };
    }

    /// Retries may all time out, so they get at most half of the limit. A single request goes to a new record first.
    fn next_retry(&self) -> Option<Moment> {
        let (retry_at, _) = self.delayed.keys().next()?;
        // Retries get half of the limit, so that they cannot starve new records. With a limit of one, they wait for those.
        let min_share = if self.new.is_empty() { 1 } else { 0 };
        let share = (self.limit.current() / 2).max(min_share);
        if self.open_retries >= share {
            return None;
        }
        match self.retried_at {
            Some(at) if self.history.is_outage() => Some(at.after(OUTAGE_INTERVAL).max(*retry_at)),
            _ => Some(*retry_at),
        }
    }

    fn classify(&mut self, record: &Record, error: SendError, now: Moment) -> Failure {
        let kind = error.kind;
        let mut message = *error.message;
        if let ErrorKind::Throttled(pause) = kind {
            self.paused_until = self.paused_until.max(Some(now.after(pause.min(MAX_PAUSE))));
        }
        let class = match kind {
            ErrorKind::RouteClosed if self.defers_closed_routes => Class::Route,
            ErrorKind::Unfit | ErrorKind::Rejected | ErrorKind::RouteClosed => {
                self.history.rejected(record, now);
                if kind == ErrorKind::RouteClosed { Class::Route } else { Class::Row }
            }
            ErrorKind::Ambiguous => match self.history.failed_ambiguously(record, now) {
                Some(attempts) if attempts >= self.ambiguous_attempts => {
                    let cause = format!("this record has failed {attempts} times while others succeeded");
                    message = Problem::new(codes::DESTINATION_REJECTED, message.message_with_cause()).cause(cause);
                    Class::Row
                }
                _ => Class::Sink,
            },
            ErrorKind::Temporary
            | ErrorKind::TimedOut
            | ErrorKind::Throttled(_)
            | ErrorKind::Unreachable
            | ErrorKind::Denied => {
                self.history.failed(record, now);
                Class::Sink
            }
        };
        if class == Class::Route {
            message = message.of_topic(Arc::clone(&record.topic));
        }
        Failure::new(class, message)
    }
}

/// Removes the records that can join `first` in a run without a key. It searches only as many as a run can have.
fn take_keyless<Place: Ord + Copy>(
    queue: &mut BTreeMap<Place, Arc<Record>>,
    first: &Record,
    max_run: Window,
    ticket_of: impl Fn(&Place) -> Ticket,
) -> Vec<(Ticket, Arc<Record>)> {
    let mut bytes = first.weight();
    let mut places = Vec::new();
    let mut taken = Vec::new();
    for (place, record) in queue.iter().take(max_run.records - 1) {
        if record.key.is_some() || record.topic != first.topic {
            continue;
        }
        bytes += record.weight();
        if bytes > max_run.bytes {
            break;
        }
        places.push(*place);
        taken.push((ticket_of(place), Arc::clone(record)));
    }
    for place in places {
        queue.remove(&place);
    }
    taken
}

fn tickets(records: impl IntoIterator<Item = (Ticket, Arc<Record>)>) -> impl Iterator<Item = Ticket> {
    records.into_iter().map(|(ticket, _)| ticket)
}

fn not_sent() -> Problem {
    Problem::new(codes::RECORD_NOT_SENT, "an earlier record failed")
}

fn withdrawn(tickets: impl Iterator<Item = Ticket>, reason: fn() -> Problem) -> impl Iterator<Item = Delivery> {
    tickets.map(move |ticket| Delivery { ticket, outcome: Err(Failure::new(Class::Withdrawn, reason())) })
}

#[cfg(test)]
mod simulation;
