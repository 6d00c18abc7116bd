//! Decides which record to send next. It does no I/O and reads no clock.
//!
//! No destination refuses the successors of a failed message, so each key has at most one unanswered run: a single
//! record, or several of one topic that the destination stores atomically. A failure withdraws the later records of its key.
//! The caller publishes them again, and the failed one then waits here for its backoff while other keys go on.
//!
//! Records without a key have no order. If the destination allows it, those of one topic form a run too.
//!
//! The topics take turns in [`lanes`], and one that is stuck [gives its records back](shedding).

mod lanes;
mod shedding;

use std::collections::hash_map::Entry;
use std::collections::{BTreeMap, HashMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use lanes::{LaneId, Lanes};
pub use shedding::Shedding;
use walpost_core::codes;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::{Delivery, Ticket, Window};
use walpost_core::position::Identity;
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

/// How long to remember that a record was delivered after it had been given back.
const LATE_SUCCESS_KEPT: Duration = Duration::from_mins(10);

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
    /// Whether the records can have more than one topic. Otherwise their lane needs to leave no room.
    pub(crate) has_several_topics: bool,
    /// Whether each topic has its own address, so that a pause concerns only that topic.
    pub(crate) pauses_by_topic: bool,
    pub(crate) shedding: Option<Shedding>,
    ambiguous_attempts: u32,
    /// The later records of each key whose first one is new, delayed or open.
    successors: HashMap<OrderKey, VecDeque<(Ticket, Arc<Record>)>>,
    lanes: Lanes,
    /// The number of records that are not reported yet.
    held: usize,
    newest: Ticket,
    delayed: BTreeMap<(Moment, Ticket), Arc<Record>>,
    open: BTreeMap<Ticket, Attempt>,
    /// The open retries, and the open requests of suspect lanes.
    open_retries: usize,
    /// The records that were given back, and whose request has then succeeded. They need not be sent again.
    late_successes: BTreeMap<Identity, (Arc<Record>, Moment)>,
    paused_until: Option<Moment>,
    retried_at: Option<Moment>,
    shed_at: Moment,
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
    lane: LaneId,
    turn: Turn,
    /// Whether its records have already been reported as failed.
    is_given_back: bool,
}

/// Which record starts next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Turn {
    New(LaneId),
    /// A new record that exceeds the limit by one, because the open requests of other topics may all hang.
    Extra(LaneId),
    Suspect(LaneId),
    Retry,
}

impl Turn {
    fn counts_as_retry(self) -> bool {
        matches!(self, Self::Suspect(_) | Self::Retry)
    }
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
            has_several_topics: false,
            pauses_by_topic: false,
            shedding: None,
            lanes: Lanes::default(),
            held: 0,
            newest: Ticket(0),
            delayed: BTreeMap::new(),
            open: BTreeMap::new(),
            open_retries: 0,
            late_successes: BTreeMap::new(),
            shed_at: Moment::default(),
            paused_until: None,
            retried_at: None,
            history: History::new(retries.backoff),
            reports: Vec::new(),
        }
    }

    pub(crate) fn push(&mut self, ticket: Ticket, record: Arc<Record>, now: Moment) {
        self.lanes.sweep(now);
        let lane = self.lanes.of(&record.topic);
        self.newest = self.newest.max(ticket);
        self.lanes[lane].hold(self.newest, &record, now);
        self.held += 1;
        if let Some(key) = self.order_key(&record) {
            match self.successors.entry(key) {
                Entry::Occupied(mut busy) => return busy.get_mut().push_back((ticket, record)),
                Entry::Vacant(idle) => idle.insert(VecDeque::new()),
            };
        }
        self.schedule(ticket, record);
    }

    /// Asks for more records only while too few can start, because busy keys or a stuck topic may fill a small window.
    pub(crate) fn window(&self, now: Moment) -> Window {
        let is_late = self.open.values().next().is_some_and(|first| now.since(first.started_at) >= STUCK_AFTER);
        let is_failing = !self.delayed.is_empty() || self.open_retries > 0 || self.lanes.troubled().next().is_some();
        if self.has_several_topics && self.shedding.is_some() && (is_late || is_failing) {
            return Window::UNLIMITED;
        }
        if let Some(lane) = self.lanes.first_ready().map(|id| &self.lanes[id]) {
            if lane.new.values().next().is_some_and(|oldest| self.is_batched_without_key(oldest)) {
                return Window::for_records(READ_AHEAD);
            }
            let can_start = !self.has_several_topics || !is_late;
            if can_start && self.lanes.has_ready_records(self.concurrency) {
                return Window::for_records(2 * self.concurrency);
            }
        }
        if is_late || is_failing { Window::UNLIMITED } else { Window::for_records(READ_AHEAD) }
    }

    /// Returns a run to send now. The caller must pass its outcome to [`finish`](Self::finish).
    pub(crate) fn start(&mut self, now: Moment, max_run: impl Fn(&str) -> usize) -> Option<Run> {
        let (_, turn) = self.next_turn(now).filter(|(at, _)| *at <= now)?;
        let (lane, (ticket, record)) = match turn {
            Turn::Retry => {
                self.retried_at = Some(now);
                let ((_, ticket), record) = self.delayed.pop_first()?;
                (self.lanes.of(&record.topic), (ticket, record))
            }
            Turn::New(id) | Turn::Extra(id) | Turn::Suspect(id) => (id, self.lanes[id].take_turn(now)?),
        };
        if !matches!(turn, Turn::Extra(_)) {
            self.limit.started(self.open.len(), now);
        }
        self.open_retries += usize::from(turn.counts_as_retry());
        let max_run = Window { records: max_run(&record.topic), bytes: self.run_size.bytes() };
        let later = match (self.is_batched_without_key(&record), turn == Turn::Retry) {
            (true, false) => take_keyless(&mut self.lanes[lane].new, &record, max_run, |ticket| *ticket),
            // The others need not be due, because they add no request. Their backoffs would spread them over many.
            (true, true) => take_keyless(&mut self.delayed, &record, max_run, |(_, ticket)| *ticket),
            (false, false) => self.take_successors(&record, max_run),
            (false, true) => Vec::new(),
        };
        self.lanes[lane].open += 1;
        self.lanes.rank(lane);
        let records = later.iter().map(|(_, record)| Arc::clone(record)).collect();
        let attempt = Attempt { record: Arc::clone(&record), later, started_at: now, lane, turn, is_given_back: false };
        self.open.insert(ticket, attempt);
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
        self.next_turn(now).map(|(at, _)| at)
    }

    /// Returns the earliest turn. Retries and suspect lanes may all time out, so they get at most half of the limit.
    fn next_turn(&self, now: Moment) -> Option<(Moment, Turn)> {
        let open = self.open.len();
        let has_share = |id: &LaneId| !self.has_several_topics || self.lanes[*id].has_share(open, self.concurrency);
        let due_at = |id: LaneId| self.lanes[id].paused_until.map_or(now, |until| until.max(now));
        let first_of = |is_suspect: bool, ready: Option<LaneId>| {
            let troubled = self.lanes.troubled().filter(|id| self.lanes[*id].is_suspect == is_suspect);
            troubled.chain(ready).filter(has_share).min_by_key(|id| (due_at(*id), self.lanes[*id].open))
        };
        let new = first_of(false, self.lanes.first_ready());
        // With a limit of one, retries wait for the new records.
        let has_due_record = new.is_some_and(|id| due_at(id) <= now);
        let may_retry = self.open_retries < (self.limit.current() / 2).max(usize::from(!has_due_record));
        let mut turns = [None, None, new.map(|id| (due_at(id), Turn::New(id)))];
        if may_retry {
            turns[0] = first_of(true, None).map(|id| (due_at(id), Turn::Suspect(id)));
            turns[1] = self.next_retry(has_share).map(|at| (at.max(now), Turn::Retry));
        }
        let allowed_at = self.limit.next_start(open, now);
        let turns = turns.into_iter().flatten().filter_map(|(at, turn)| Some((at.max(allowed_at?), turn)));
        let extra = new.and_then(|id| Some((self.extra_start(id)?.max(due_at(id)), Turn::Extra(id))));
        let (at, turn) = turns.chain(extra).min_by_key(|(at, _)| *at)?;
        Some((at.max(self.paused_until.unwrap_or(now)), turn))
    }

    /// Returns when an idle lane may start although the limit is reached. A slow server gets no further request, unless
    /// some of the open ones are likely to hang.
    fn extra_start(&self, id: LaneId) -> Option<Moment> {
        let open = self.open.len();
        if !self.has_several_topics
            || self.lanes[id].open > 0
            || open < self.limit.current()
            || open >= self.concurrency
        {
            return None;
        }
        let is_suspect = |attempt: &Attempt| attempt.is_given_back || self.lanes[attempt.lane].is_suspect;
        let last = self.open.values().filter(|attempt| !is_suspect(attempt)).map(|attempt| attempt.started_at).max();
        match last {
            None => Some(Moment::default()),
            Some(started_at) => {
                (open == self.limit.current() && !self.limit.is_slow()).then(|| started_at.after(STUCK_AFTER))
            }
        }
    }

    /// Reports the outcome of an open run, which on success is the number of its later records that were delivered.
    pub(crate) fn finish(&mut self, ticket: Ticket, outcome: Result<usize, SendError>, now: Moment) {
        let Some(attempt) = self.open.remove(&ticket) else { return };
        self.open_retries -= usize::from(attempt.turn.counts_as_retry());
        self.adapt(&attempt, outcome.as_ref(), now);
        let lane = attempt.lane;
        if attempt.is_given_back {
            self.finish_given_back(attempt, outcome, now);
        } else {
            self.report(ticket, attempt, outcome, now);
        }
        self.lanes.rank(lane);
    }

    /// Adapts the limits to an outcome.
    fn adapt(&mut self, attempt: &Attempt, outcome: Result<&usize, &SendError>, now: Moment) {
        let Attempt { ref record, ref later, started_at, lane: id, turn, .. } = *attempt;
        let lane = &mut self.lanes[id];
        lane.open -= 1;
        lane.answered = Some((now, outcome.is_ok()));
        match outcome {
            Ok(delivered) => lane.succeeded(delivered + 1, started_at, self.newest, now),
            Err(error) => lane.last_error = Some(Problem::clone(&error.message)),
        }
        let bytes = record.weight() + later.iter().map(|(_, record)| record.weight()).sum::<usize>();
        match outcome.map_err(|error| error.kind) {
            Ok(_) => {
                self.limit.succeeded(started_at, self.open.len() + 1, now);
                self.run_size.succeeded(bytes, now.since(started_at));
            }
            Err(ErrorKind::TimedOut) => {
                if !later.is_empty() {
                    self.run_size.timed_out(bytes, now.since(started_at));
                }
                self.limit.timed_out(started_at, now);
                lane.prefers_newest = true;
                lane.is_suspect = self.has_several_topics;
            }
            // A retry has a backoff of its own, and the server may throttle only its key.
            Err(ErrorKind::Throttled(_)) if turn != Turn::Retry => {
                if self.lanes.throttled(id, now) {
                    self.limit.throttled(started_at, now);
                } else {
                    let lane = &mut self.lanes[id];
                    lane.is_suspect = true;
                    lane.max_open = Some(lane.open.div_ceil(2).max(1).min(lane.max_open.unwrap_or(usize::MAX)));
                }
            }
            Err(_) => {}
        }
    }

    /// Lets the key go on. Its records were reported, and the caller may have published them again since.
    fn finish_given_back(&mut self, attempt: Attempt, outcome: Result<usize, SendError>, now: Moment) {
        let Attempt { record, later, started_at, .. } = attempt;
        match outcome {
            Ok(delivered) => {
                for sent in std::iter::once(&record).chain(later.iter().take(delivered).map(|(_, record)| record)) {
                    self.history.succeeded(sent, started_at);
                    self.late_successes.insert(sent.identity, (Arc::clone(sent), now));
                }
            }
            Err(error) => drop(self.classify(&record, error, now)),
        }
        self.schedule_successor(&record);
    }

    /// Lets the next record of a key start, or frees the key.
    fn schedule_successor(&mut self, record: &Record) {
        if let Some((ticket, next)) = self.take_successor(record) {
            self.schedule(ticket, next);
        }
    }

    fn take_successor(&mut self, record: &Record) -> Option<(Ticket, Arc<Record>)> {
        let Entry::Occupied(mut queue) = self.successors.entry(self.order_key(record)?) else { return None };
        let next = queue.get_mut().pop_front();
        if next.is_none() {
            queue.remove();
        }
        next
    }

    fn report(&mut self, ticket: Ticket, attempt: Attempt, outcome: Result<usize, SendError>, now: Moment) {
        let Attempt { record, mut later, started_at, lane, .. } = attempt;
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
                None => {
                    let successors = queue.remove();
                    self.withdraw(successors);
                }
            }
        } else {
            self.withdraw(undelivered);
        }
        self.release(lane, 1 + later.len());
        self.reports.push(Delivery { ticket, outcome });
        self.reports.extend(tickets(later).map(|ticket| Delivery { ticket, outcome: Ok(()) }));
    }

    fn withdraw(&mut self, records: impl IntoIterator<Item = (Ticket, Arc<Record>)>) {
        for (ticket, record) in records {
            self.report_one(ticket, &record, Err(Failure::new(Class::Withdrawn, not_sent())));
        }
    }

    fn report_one(&mut self, ticket: Ticket, record: &Record, outcome: Result<(), Failure>) {
        let lane = self.lanes.of(&record.topic);
        self.release(lane, 1);
        self.reports.push(Delivery { ticket, outcome });
    }

    /// Counts records of a lane that are being reported.
    fn release(&mut self, lane: LaneId, records: usize) {
        self.lanes[lane].held -= records;
        self.held -= records;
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
                    self.report_one(ticket, &record, Err(failure));
                }
                _ => self.schedule(ticket, record),
            }
        }
    }

    /// Withdraws every record that is not open. No record may be pushed until the open ones have ended too.
    pub(crate) fn withdraw_waiting(&mut self) {
        let mut waiting = Vec::new();
        for id in Vec::from_iter(self.lanes.iter().map(|(id, _)| id)) {
            waiting.extend(std::mem::take(&mut self.lanes[id].new));
            self.lanes.rank(id);
        }
        waiting.extend(std::mem::take(&mut self.delayed).into_iter().map(|((_, ticket), record)| (ticket, record)));
        waiting.extend(self.successors.drain().flat_map(|(_, queue)| queue));
        self.withdraw(waiting);
    }

    /// Gives up on the open records, whose outcomes stay unknown.
    pub(crate) fn withdraw_open(&mut self) {
        // A run without a key that has ended since `withdraw_waiting` may have put records back.
        self.withdraw_waiting();
        let reason = || Problem::new(codes::RECORD_WITHDRAWN, "the sink was reset before the answer arrived");
        for (ticket, attempt) in std::mem::take(&mut self.open) {
            self.lanes[attempt.lane].open -= 1;
            if !attempt.is_given_back {
                self.release(attempt.lane, 1 + attempt.later.len());
                self.reports.extend(withdrawn(std::iter::once(ticket).chain(tickets(attempt.later)), reason));
            }
        }
        self.open_retries = 0;
    }

    /// Forgets what is known about records and topics that have not come back for long.
    pub(crate) fn expire(&mut self, now: Moment) {
        self.history.expire(now);
        self.lanes.expire(now);
        self.late_successes.retain(|_, (_, at)| now.since(*at) < LATE_SUCCESS_KEPT);
    }

    fn is_batched_without_key(&self, record: &Record) -> bool {
        self.batches_keyless_records && record.key.is_none()
    }

    /// Records without a key have no order.
    fn order_key(&self, record: &Record) -> Option<OrderKey> {
        let topic = if self.orders_across_topics { None } else { Some(Arc::clone(&record.topic)) };
        Some((topic, record.key.clone()?))
    }

    fn schedule(&mut self, mut ticket: Ticket, mut record: Arc<Record>) {
        while self.late_successes.remove(&record.identity).is_some_and(|(sent, _)| sent == record) {
            self.report_one(ticket, &record, Ok(()));
            let Some(next) = self.take_successor(&record) else { return };
            (ticket, record) = next;
        }
        let id = self.lanes.of(&record.topic);
        let lane = &mut self.lanes[id];
        match self.history.retry_at(&record) {
            Some(retry_at) => {
                self.delayed.insert((retry_at.max(lane.paused_until.unwrap_or(retry_at)), ticket), record)
            }
            None => lane.new.insert(ticket, record),
        };
        self.lanes.rank(id);
    }

    /// Pauses a record's topic, or all topics if they share one address.
    fn pause(&mut self, record: &Record, until: Moment) {
        if !self.pauses_by_topic {
            self.paused_until = self.paused_until.max(Some(until));
            return;
        }
        let id = self.lanes.of(&record.topic);
        self.lanes[id].paused_until = self.lanes[id].paused_until.max(Some(until));
        let early = self.delayed.extract_if(..(until, Ticket(0)), |_, other| other.topic == record.topic);
        let postponed = Vec::from_iter(early.map(|((_, ticket), record)| ((until, ticket), record)));
        self.delayed.extend(postponed);
    }

    fn next_retry(&self, has_share: impl Fn(&LaneId) -> bool) -> Option<Moment> {
        let ((retry_at, _), record) = self.delayed.first_key_value()?;
        self.lanes.find(&record.topic).filter(has_share)?;
        match self.retried_at {
            Some(at) if self.history.is_outage() => Some(at.after(OUTAGE_INTERVAL).max(*retry_at)),
            _ => Some(*retry_at),
        }
    }

    fn classify(&mut self, record: &Record, error: SendError, now: Moment) -> Failure {
        let kind = error.kind;
        let mut message = *error.message;
        if let ErrorKind::Throttled(pause) = kind
            && !pause.is_zero()
        {
            self.pause(record, now.after(pause.min(MAX_PAUSE)));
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
