//! Hands batches to the sink, and decides what a failed delivery means for each row.
//!
//! After a failed delivery, publishing stops until the sink is reset and has reported every record. The unacknowledged
//! rows are then sent again in their order:
//!
//! - Kafka rejects a whole batch for one bad record. The rejected rows are suspects, and are sent in ever smaller parts
//!   with nothing else in flight. A row is dead only if it fails alone.
//! - A topic that rejects records is *closed*. Its rows fail without being sent, because Kafka's client needs seconds
//!   to report a missing topic. The driver asks the brokers whether the topic has opened, or else one row at a time
//!   tests it.
//! - Any other failure is an outage. It delays the next attempt, and counts against no row.
//!
//! A sink that isolates keys needs neither a reset nor a bisection, and delays a retry itself. A row that keeps failing
//! there waits in the table, so that the later rows of its key are parked instead of filling every read. Its address
//! may depend on an event's type and key. So each type is closed on its own, and each row gets its first attempt.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;

use super::batch::{Batch, State};
use super::failures::Failures;
use super::{Failed, PAUSED_ROW_DELAY, Row, Settings};
use crate::delivery::throttle::Throttle;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::{OnBadRow, OnClosedRoute};
use crate::pause;
use crate::port::{Delivery, Refusal, Ticket};
use crate::problem::Problem;
use crate::record::Record;
use crate::router::own_headers::TYPE_HEADER;
use crate::time::Moment;
use crate::util::backoff::Backoff;

/// The number of parts into which suspects are split. Each split costs a reset, and each part a round trip.
const PARTS: usize = 10;

/// How long a topic stays closed after a failure, before a row tests it.
const CLOSED_FOR: Duration = Duration::from_secs(2);

/// How long an untested topic is remembered as closed.
const FORGET_AFTER: Duration = Duration::from_secs(60);

/// If the sink isolates keys, a row that fails this long after the start of its batch waits in the table.
const QUICK_RETRIES_FOR: Duration = Duration::from_secs(1);

/// A failure that stops the relay.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Fatal {
    /// The row with this ID can never be published, and the policy is to stop.
    Row(i64, Problem),
    /// The sink has failed permanently.
    Sink(Failure),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Flow {
    /// Records are published from this time on.
    Open(Moment),
    /// The sink must be reset at this time.
    ResetDue(Moment),
    Resetting,
    /// The sink was reset, and some reports are outstanding.
    Collecting,
}

/// A topic, and the event type if the destination's address depends on it.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Route {
    topic: Arc<str>,
    event_type: Option<Bytes>,
}

impl Route {
    fn of(record: &Record) -> Self {
        let header = record.headers.iter().find(|header| *header.name == *TYPE_HEADER);
        // A slice would keep the whole row in memory.
        let event_type = header.and_then(|header| header.value.as_deref()).map(Bytes::copy_from_slice);
        Self { topic: Arc::clone(&record.topic), event_type }
    }
}

#[derive(Debug, Default)]
struct ClosedRoutes(BTreeMap<Route, ClosedTopic>);

impl ClosedRoutes {
    fn of(&mut self, record: &Record) -> Option<&mut ClosedTopic> {
        if self.0.is_empty() { None } else { self.0.get_mut(&Route::of(record)) }
    }

    fn open(&mut self, record: &Record) {
        if !self.0.is_empty() {
            self.0.remove(&Route::of(record));
        }
    }

    fn close(&mut self, route: Route, problem: Problem, is_confirmed: bool, now: Moment) {
        self.0.retain(|_, topic| topic.until.is_none_or(|until| now.since(until) < FORGET_AFTER));
        self.0.insert(route, ClosedTopic { problem, until: None, probe: None, is_confirmed });
    }
}

#[derive(Debug)]
struct ClosedTopic {
    problem: Problem,
    /// The end of the period in which its rows fail. The period starts when publishing resumes.
    until: Option<Moment>,
    /// The record that is testing the topic.
    probe: Option<Ticket>,
    /// Whether its rows may become dead. A topic that was just created can seem missing.
    is_confirmed: bool,
}

/// The position of an entry: the index of its batch, and its index in that batch.
type Position = (usize, usize);

#[derive(Debug)]
pub(super) struct Publisher {
    settings: Settings,
    /// The batches in ticket order.
    pub(super) batches: Vec<Batch>,
    next_ticket: Ticket,
    flow: Flow,
    pub(super) in_flight: usize,
    /// The number of records that the sink has accepted since it last had none, and the part size of the first.
    group: (usize, usize),
    new_suspects: Vec<Ticket>,
    /// Whether a row or a topic explains the current reset, so that no backoff is needed.
    is_explained: bool,
    closed: ClosedRoutes,
    /// The number of rows that have failed without being sent, because their topic was closed.
    pub(super) failed_unsent: u64,
    pub(super) paused_topics: BTreeSet<Arc<str>>,
    backoff: Backoff,
    seed: u64,
    pub(super) failures: Failures,
    pub(super) throttle: Throttle,
    /// The last failure of the sink, until it acknowledges a record.
    pub(super) outage: Option<Failure>,
    pub(super) fatal: Option<Fatal>,
}

impl Publisher {
    pub(super) fn new(settings: Settings, seed: u64, now: Moment) -> Self {
        Self {
            batches: Vec::new(),
            next_ticket: Ticket(0),
            flow: Flow::Open(now),
            in_flight: 0,
            group: (0, 0),
            new_suspects: Vec::new(),
            is_explained: false,
            closed: ClosedRoutes::default(),
            failed_unsent: 0,
            paused_topics: BTreeSet::new(),
            backoff: Backoff::new(settings.retry_initial, settings.retry_ceiling, seed),
            seed,
            failures: Failures::default(),
            throttle: Throttle::new(settings.rate_limit),
            outage: None,
            fatal: None,
            settings,
        }
    }

    pub(super) fn push(&mut self, lease: (u8, i64), rows: Vec<Row>, bytes: usize) {
        let batch = Batch::new(self.next_ticket, lease, rows, bytes);
        self.next_ticket = batch.ticket(batch.entries.len());
        self.batches.push(batch);
    }

    /// Stops publishing the batches whose bucket and token have expired, and withdraws their rows in flight.
    pub(super) fn abandon(&mut self, has_expired: impl Fn(u8, i64) -> bool, now: Moment) {
        let mut must_reset = false;
        for batch in &mut self.batches {
            if !batch.is_abandoned && has_expired(batch.outcomes.bucket, batch.outcomes.token) {
                batch.is_abandoned = true;
                must_reset |= batch.entries.iter().any(|entry| entry.state == State::InFlight);
            }
        }
        if must_reset {
            self.require_reset(now);
        }
    }

    /// Removes and returns a batch whose rows are all finished.
    pub(super) fn take_finished(&mut self) -> Option<Batch> {
        let is_finished = |batch: &mut Batch| batch.next_waiting().is_none() && batch.unfinished == 0;
        let batch = self.batches.iter_mut().position(is_finished).map(|index| self.batches.remove(index))?;
        if !batch.outcomes.sent.is_empty() && self.batches.iter().all(|other| other.first > batch.first) {
            self.backoff.reset();
        }
        Some(batch)
    }

    pub(super) fn is_open(&self, now: Moment) -> bool {
        matches!(self.flow, Flow::Open(from) if from <= now)
    }

    pub(super) fn deadline(&self) -> Option<Moment> {
        match self.flow {
            Flow::Open(at) | Flow::ResetDue(at) => Some(at),
            Flow::Resetting | Flow::Collecting => None,
        }
    }

    /// Offers records to the sink until it refuses one, or none may be sent. Returns whether the sink is full or
    /// the rate limit is reached.
    pub(super) fn publish(
        &mut self,
        now: Moment,
        mut sink: impl FnMut(Ticket, &Record) -> Result<(), Refusal>,
    ) -> bool {
        let mut current = 0;
        while self.is_open(now) && current < self.batches.len() {
            let Some(index) = self.batches[current].next_waiting() else {
                current += 1;
                continue;
            };
            let position = (current, index);
            let ticket = self.batches[current].ticket(index);
            if self.fails_unsent(position, now) {
                continue;
            }
            let entry = &mut self.batches[current].entries[index];
            if self.in_flight == 0 {
                self.group = (0, entry.part_size);
            } else if entry.part_size != self.group.1 || self.group.0 == entry.part_size {
                break;
            }
            let Some(record) = entry.record() else { break };
            if self.throttle.wait_until(now).is_some() {
                return true;
            }
            match sink(ticket, record) {
                Ok(()) => {
                    self.throttle.charge(record);
                    if let Some(topic) = self.closed.of(record) {
                        topic.probe = Some(ticket);
                    }
                    entry.state = State::InFlight;
                    self.in_flight += 1;
                    self.group.0 += 1;
                    self.batches[current].started_at.get_or_insert(now);
                }
                Err(Refusal::Full) => return true,
                Err(Refusal::Failed(failure)) => self.refused(position, failure, now),
            }
        }
        false
    }

    /// Fails a row that has no record or whose topic is closed or paused. Returns whether it did.
    fn fails_unsent(&mut self, position @ (batch, index): Position, now: Moment) -> bool {
        let row = &self.batches[batch].entries[index].row;
        let topic = match &row.record {
            Some(Ok(record)) if self.paused_topics.contains(&record.topic) => {
                let failed = Failed {
                    id: row.id,
                    attempts: row.attempts.saturating_add(1),
                    problem: pause::row_reason(&record.topic),
                    retry_after: Some(PAUSED_ROW_DELAY),
                    label: row.label(),
                    version: row.version,
                };
                self.batches[batch].failed(index, failed, true);
                return true;
            }
            Some(Ok(_)) if self.settings.isolates_keys && row.attempts == 0 => None,
            Some(Ok(record)) => self.closed.of(record),
            Some(Err(error)) => {
                self.reject(position, error.into());
                return true;
            }
            None => None,
        };
        let Some(topic) = topic else { return false };
        let is_certain = now < *topic.until.get_or_insert(now.after(CLOSED_FOR));
        if !is_certain && topic.probe.is_none() {
            return false;
        }
        let is_final = is_certain && is_last_attempt(row, &self.settings) && topic.is_confirmed;
        let problem = topic.problem.clone();
        self.failed_unsent += 1;
        self.fail(position, problem, is_final);
        true
    }

    /// Handles a row that can never be published.
    fn reject(&mut self, position @ (batch, index): Position, problem: Problem) {
        if self.settings.on_bad_row == OnBadRow::Stop {
            let batch = &mut self.batches[batch];
            self.fatal.get_or_insert(Fatal::Row(batch.entries[index].row.id, problem));
            batch.is_abandoned = true;
        } else {
            self.fail(position, problem, true);
        }
    }

    /// Fails a row. After a final failure it is dead, unless its topic has reached the flood limit.
    fn fail(&mut self, (batch, index): Position, mut problem: Problem, is_final: bool) {
        let batch = &mut self.batches[batch];
        let entry = &batch.entries[index];
        let Row { id, attempts, version, .. } = entry.row;
        let label = entry.row.label();
        let topic = entry.record().map(|record| Arc::clone(&record.topic)).or_else(|| entry.row.route.clone());
        let is_dead = is_final && self.failures.admit_dead(topic.unwrap_or_default(), self.settings.flood_limit);
        if is_final && !is_dead {
            problem = problem.also("the row is retried, because its topic has reached dead_letter.flood_limit");
        }
        // No row uses up two attempts on one failure of its topic.
        let delay = self.failures.delay(&self.settings, attempts, self.seed ^ id.cast_unsigned()).max(CLOSED_FOR);
        let retry_after = if is_dead { None } else { Some(delay) };
        let blocks_key = retry_after.is_some() || self.settings.on_bad_row != OnBadRow::DeadLetter;
        let attempts = attempts.saturating_add(1);
        batch.failed(index, Failed { id, attempts, problem, retry_after, label, version }, blocks_key);
    }

    fn refused(&mut self, position @ (batch, index): Position, failure: Failure, now: Moment) {
        match failure.class {
            Class::Row if self.in_flight == 0 => self.reject(position, failure.into()),
            // The failure of a record in flight may be the real cause.
            Class::Row => {
                self.batches[batch].entries[index].part_size = 1;
                self.group.1 = usize::MAX;
            }
            Class::Route if self.settings.isolates_keys => {
                self.close_topic(position, Problem::from(&failure), now);
                self.fail(position, failure.into(), false);
            }
            Class::Route => self.close_topic(position, failure.into(), now),
            Class::Sink | Class::Withdrawn | Class::Configuration => {
                self.sink_failed(failure);
                self.require_reset(now);
            }
        }
    }

    /// Handles a delivery report, and returns the record if it was acknowledged.
    pub(super) fn delivered(&mut self, Delivery { ticket, outcome }: Delivery, now: Moment) -> Option<Record> {
        let position @ (batch, index) = self.position_of(ticket)?;
        let entry = &self.batches[batch].entries[index];
        if entry.state != State::InFlight {
            return None;
        }
        let record = entry.record()?;
        self.in_flight -= 1;
        if let Some(topic) = self.closed.of(record) {
            topic.probe = None;
        }
        let acknowledged = match outcome {
            Ok(()) => {
                self.closed.open(record);
                self.outage = None;
                self.batches[batch].sent(index)
            }
            Err(failure) if self.settings.isolates_keys => {
                self.key_failed(position, failure, now);
                None
            }
            Err(failure) => {
                self.batches[batch].send_again(index);
                self.require_reset(now);
                self.is_explained |= matches!(failure.class, Class::Row | Class::Route);
                match failure.class {
                    Class::Row if self.group.0 == 1 => self.reject(position, failure.into()),
                    Class::Row => self.new_suspects.push(ticket),
                    Class::Route => self.close_topic(position, failure.into(), now),
                    Class::Sink | Class::Withdrawn | Class::Configuration => self.sink_failed(failure),
                }
                None
            }
        };
        self.resume_if_collected(now);
        acknowledged
    }

    fn key_failed(&mut self, position @ (batch, index): Position, failure: Failure, now: Moment) {
        let batch = &mut self.batches[batch];
        batch.send_again(index);
        let entry = &mut batch.entries[index];
        let has_attempt_limit = self.settings.max_attempts < u32::MAX;
        match failure.class {
            Class::Row => self.reject(position, failure.into()),
            // The sink has given back the rows of a stuck topic. Like an outage, that must make no row dead.
            Class::Route if failure.is_untried => {
                entry.row.attempts = entry.row.attempts.saturating_sub(1);
                self.fail(position, failure.into(), false);
            }
            // The answer may concern only this key, so it must make no other row dead.
            Class::Route if has_attempt_limit || self.settings.on_closed_route == OnClosedRoute::DeadLetter => {
                let is_final = is_last_attempt(&entry.row, &self.settings);
                self.fail(position, failure.into(), is_final);
            }
            Class::Route => {
                self.close_topic(position, Problem::from(&failure), now);
                self.fail(position, failure.into(), false);
            }
            Class::Withdrawn => {
                if let Some(record) = entry.record() {
                    self.throttle.refund(record);
                }
            }
            Class::Sink => {
                let is_late = batch.started_at.is_some_and(|started_at| now.since(started_at) >= QUICK_RETRIES_FOR);
                if is_late || entry.row.attempts > 0 {
                    // An outage must not use up the limit. Only a first attempt counts, because it parks the key.
                    if has_attempt_limit {
                        entry.row.attempts = entry.row.attempts.saturating_sub(1);
                    }
                    self.fail(position, Problem::from(&failure), false);
                }
                self.sink_failed(failure);
            }
            Class::Configuration => {
                self.sink_failed(failure);
                self.require_reset(now);
            }
        }
    }

    pub(super) fn row(&self, ticket: Ticket) -> Option<&Row> {
        self.position_of(ticket).map(|(batch, index)| &self.batches[batch].entries[index].row)
    }

    fn position_of(&self, ticket: Ticket) -> Option<Position> {
        self.batches.iter().enumerate().find_map(|(at, batch)| Some((at, batch.index_of(ticket)?)))
    }

    fn close_topic(&mut self, (batch, index): Position, problem: Problem, now: Moment) {
        let Some(record) = self.batches[batch].entries[index].record() else { return };
        self.closed.close(Route::of(record), problem, true, now);
    }

    pub(super) fn close(&mut self, name: Arc<str>, problem: Problem, is_confirmed: bool, now: Moment) {
        self.closed.close(Route { topic: name, event_type: None }, problem, is_confirmed, now);
    }

    pub(super) fn open(&mut self, name: &str) {
        self.closed.0.remove(&Route { topic: name.into(), event_type: None });
    }

    fn sink_failed(&mut self, failure: Failure) {
        match failure.class {
            Class::Configuration => {
                for batch in &mut self.batches {
                    batch.is_abandoned = true;
                }
                self.fatal.get_or_insert(Fatal::Sink(failure));
            }
            Class::Sink => self.outage = Some(failure),
            _ => {}
        }
    }

    fn require_reset(&mut self, now: Moment) {
        if let Flow::Open(_) = self.flow {
            self.flow = Flow::ResetDue(now);
        }
    }

    pub(super) fn take_reset(&mut self, now: Moment) -> bool {
        let is_due = matches!(self.flow, Flow::ResetDue(at) if at <= now);
        if is_due {
            self.flow = Flow::Resetting;
        }
        is_due
    }

    pub(super) fn sink_reset(&mut self, outcome: Result<(), Failure>, now: Moment) {
        self.flow = match outcome {
            Ok(()) => Flow::Collecting,
            Err(failure) => {
                self.sink_failed(failure);
                Flow::ResetDue(now.after(self.backoff.next_wait()))
            }
        };
        self.resume_if_collected(now);
    }

    fn resume_if_collected(&mut self, now: Moment) {
        if self.flow != Flow::Collecting || self.in_flight > 0 {
            return;
        }
        let part_size = self.new_suspects.len().div_ceil(PARTS);
        for ticket in self.new_suspects.drain(..) {
            for batch in &mut self.batches {
                if let Some(index) = batch.index_of(ticket) {
                    batch.entries[index].part_size = part_size;
                }
            }
        }
        let is_explained = std::mem::take(&mut self.is_explained);
        self.flow = Flow::Open(if is_explained { now } else { now.after(self.backoff.next_wait()) });
    }
}

/// Returns whether a row is dead if its topic refuses it now.
fn is_last_attempt(row: &Row, settings: &Settings) -> bool {
    row.attempts.saturating_add(1) >= settings.max_attempts || settings.on_closed_route == OnClosedRoute::DeadLetter
}
