//! Simulates exactly-once mode, in which the sink commits records, dead letters and the checkpoint in one transaction.
//!
//! A `read_committed` consumer must see each event exactly once: either as a record, in WAL order, or as an open dead
//! letter. This must hold whatever happens to the relay, the source, the broker and the responses to commits. A
//! replayed dead letter is delivered exactly once, after all earlier events of its key.
//!
//! The [`broker`] hides a transaction until it commits, may apply a commit but report a failure, and fails good records
//! together with a bad one. Each session fences the previous one, which discards any uncommitted data. The DLQ store
//! may return stale marks.

mod broker;
mod coverage;
mod failures;
mod idle;

use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::time::Duration;

use broker::{Broker, Transaction};
use coverage::Coverage;
use failures::{FailureHistory, Published};

use super::dlq_store::{DlqStore, event_of};
use super::oracle::Oracle;
use super::scenario::{random_settings, retry_limits};
use super::server::{BadRates, Server, Stream};
use super::shipped::{self, Shipped};
use super::world::{configured, describe, note, with_registry};
use super::{BUSY_COMMITS, DAY, MARKED_LIMIT, SHIPPED_SEEDS, TRACE_LINES, Violation, number_from_environment};
use crate::codes;
use crate::delivery::ledger::Origin;
use crate::diagnostics::failure::{Class, Failure};
use crate::dlq::DeadLetter;
use crate::dlq::{Conclusion, DeadLetterId, OnBadRow, OnClosedRoute, Policy};
use crate::port::{Delivery, Refusal, Ticket};
use crate::position::{Progress, Timeline};
use crate::problem::Problem;
use crate::protocol::lsn::Lsn;
use crate::time::Moment;
use crate::util::random::Random;
use crate::wal::session::{
    Action, Bisection, Cause, End, Notice, Session, SessionError, Settings, Start, TransactionLimits,
};

const STEPS: u64 = 250;
const SEEDS: u64 = 2000;
/// All events go to one partition, so the oracle checks WAL order across all of them.
const PARTITION: usize = 0;

#[derive(Debug)]
struct World {
    random: Random,
    now: Moment,
    oracle: Oracle,
    server: Server,
    broker: Broker,
    settings: Settings,
    session: Session,
    stream: Option<Stream>,
    requested: Option<u32>,
    /// The position of the last committed checkpoint.
    stored: Lsn,
    /// The highest position that any checkpoint has had.
    reached: Lsn,
    committing: Option<Progress>,
    /// The source transactions that have a row in the open Kafka transaction. Replays do not count, even if their
    /// source transaction is being read again.
    begun: BTreeSet<Lsn>,
    dlq: DlqStore,
    /// An older copy of the DLQ store, from which marks are read.
    stale_dlq: DlqStore,
    /// Whether the configuration accepts rows that lack a column. Takes effect with the next session.
    is_config_fixed: bool,
    bisection: Bisection,
    /// The delivery failures since the process started.
    failures: FailureHistory,
    next_ticket: Ticket,
    /// When the session was asked to stop.
    stopped_at: Option<Moment>,
    /// Whether the relay was suspended during this session.
    has_jumped: bool,
    /// Whether a suspension reached the silence timeout, so that another instance may have taken over the slot.
    has_slept_past_timeout: bool,
    /// The server sends an unrequested keepalive once in this many frames, or never if 0.
    keepalive_rate: u64,
    /// Whether the session has learned that the open Kafka transaction failed.
    has_transaction_failed: bool,
    /// When delivery became blocked in the middle of a source transaction.
    held_since: Option<Moment>,
    /// Set if the session is driven as walpost's own driver does.
    shipped: Option<Shipped>,
    sessions: u64,
    coverage: Coverage,
    /// The steps of the run. Recorded only when a failed seed is run again.
    trace: Option<Vec<String>>,
}

impl World {
    fn new(seed: u64, trace: Option<Vec<String>>) -> Self {
        let mut random = Random::new(seed);
        let transactions = TransactionLimits {
            interval: Duration::from_millis(random.pick(&[0, 20, 500])),
            max_records: random.between(1, 12),
            max_bytes: random.pick(&[500, 100_000]),
            timeout: Duration::from_secs(random.pick(&[1, 60])),
        };
        let settings = Settings { transactions: Some(transactions), ..random_settings(&mut random) };
        let fault_rate = random.pick(&[0, 10, 40, 200]);
        let mut world = Self::of(random, settings, fault_rate, trace);
        if seed >= SHIPPED_SEEDS {
            world.shipped = Some(Shipped::new(seed));
            world.begin();
        }
        world
    }

    /// Creates a world that injects a fault once in `fault_rate` steps, or never if 0.
    fn of(mut random: Random, settings: Settings, fault_rate: u64, trace: Option<Vec<String>>) -> Self {
        let server = Server::new(&mut random);
        let now = Moment::since_origin(Duration::from_secs(1));
        let stored = Lsn::new(server.insert);
        let seed = random.next();
        let mut oracle = Oracle::default();
        oracle.is_parking = settings.dlq_policy.is_parking();
        let session = Session::new(settings.clone(), configured(false), start(&server, stored, seed), now);
        let stream = Some(server.stream(stored, &mut random));
        Self {
            broker: Broker { fault_rate, ..Broker::default() },
            random,
            now,
            oracle,
            server,
            settings,
            session,
            stream,
            requested: None,
            stored,
            reached: stored,
            committing: None,
            begun: BTreeSet::new(),
            dlq: DlqStore::default(),
            stale_dlq: DlqStore::default(),
            is_config_fixed: false,
            bisection: Bisection::default(),
            failures: FailureHistory::default(),
            next_ticket: Ticket(0),
            stopped_at: None,
            has_jumped: false,
            has_slept_past_timeout: false,
            keepalive_rate: 6,
            has_transaction_failed: false,
            held_since: None,
            shipped: None,
            sessions: 1,
            coverage: Coverage::default(),
            trace,
        }
    }

    fn run(&mut self) {
        self.perform();
        for _ in 0..STEPS {
            self.step();
        }
        if let Some(shipped) = &mut self.shipped {
            shipped.stop_faults();
        }
        self.stop_faults();
        self.until_while("busy keys are unparked", Self::keep_busy, |world| {
            world.dlq.is_empty() && world.session.parked_keys() == 0
        });
        self.until("everything is committed and confirmed", |world| {
            let end = world.server.log.last().map_or(0, |transaction| transaction.commit_end);
            world.server.confirmed >= end && world.dlq.is_empty()
        });
        self.oracle.check_nothing_is_missing();
        self.server.write_unrelated(2 << 20);
        self.until("the slot advances without outbox events", |world| world.server.confirmed == world.server.insert);
        self.stop();
        let sessions = self.sessions;
        self.until("the session ends", |world| world.sessions > sessions);
    }

    fn step(&mut self) {
        match self.random.below(20) {
            0..6 => {
                let count = self.random.between(1, 12);
                self.receive(count);
            }
            6..11 => self.broker.work(&self.oracle, &mut self.random),
            11..14 => self.report(),
            14..17 => self.write(),
            17 => self.finish_commit(),
            _ => self.pass_time(),
        }
        if self.random.one_in(25) {
            self.session.set_room(self.random.window());
            self.session.set_window(self.random.window());
        }
        self.describe();
        if let Some(shipped) = &mut self.shipped {
            shipped.toggle_registry();
        }
        if self.random.one_in(4) {
            let limit = self.random.index(4) + 1;
            self.poll_marked(limit);
        }
        if self.random.one_in(6) {
            self.dlq.operator_step(&mut self.oracle, &mut self.random);
        }
        if self.random.one_in(self.broker.fault_rate) {
            self.inject_faults();
        }
        if !self.random.one_in(4) {
            self.perform();
        }
    }

    fn write(&mut self) {
        if self.random.one_in(4) {
            let bytes = self.random.pick(&[8, 8192, 2 << 20]);
            self.server.write_unrelated(bytes);
        } else {
            let rate = if self.broker.fault_rate > 0 { 25 } else { 0 };
            let has_unroutable = self.settings.dlq_policy.on_bad_row != OnBadRow::Stop;
            let bad = BadRates { record_in: rate, row_in: rate, has_unroutable };
            self.server.commit(&mut self.random, &mut self.oracle, bad);
        }
    }

    /// Commits more good rows whenever the relay has caught up, so that it never becomes idle.
    fn keep_busy(&mut self) {
        let has_read_all = self.stream.as_ref().is_some_and(|stream| stream.has_read_all(&self.server));
        for _ in 0..if has_read_all { BUSY_COMMITS } else { 0 } {
            self.server.commit(&mut self.random, &mut self.oracle, BadRates::NONE);
        }
    }

    fn inject_faults(&mut self) {
        match self.random.below(12) {
            8 => self.promote(),
            9 => self.jump(),
            10 => self.set_clock(),
            0 => {
                self.coverage.kills += 1;
                self.next_ticket = Ticket(0);
                self.bisection = Bisection::default();
                self.failures = FailureHistory::default();
                if self.random.one_in(3) {
                    self.move_back();
                }
                self.begin();
            }
            1 => self.is_config_fixed |= self.random.one_in(4),
            5..8 => {
                let topic = self.random.index(self.broker.closed.len());
                self.broker.closed[topic] = !self.broker.closed[topic];
                self.oracle.were_closed[topic] = true;
            }
            2 | 3 => self.lose_source(),
            4 => {
                self.server.crash();
                self.lose_source();
            }
            _ => self.stop(),
        }
    }

    /// Advances the clock without polling the session, as if its host were suspended.
    fn jump(&mut self) {
        let span = self.random.jump();
        self.now = self.now.after(span);
        self.has_jumped = true;
        self.has_slept_past_timeout |= span >= self.settings.silence_timeout;
        self.coverage.jumps += 1;
        self.coverage.day_long_jumps += u64::from(span >= DAY);
        note!(self, "suspended for {span:?}");
    }

    fn set_clock(&mut self) {
        let is_back = self.server.set_clock(&mut self.random);
        self.coverage.clock_back += u64::from(is_back);
        self.coverage.clock_forward += u64::from(!is_back);
        note!(self, "the server's clock changed, backwards: {is_back}");
    }

    /// Simulates an operator who resets the checkpoint to the slot's position, so that events are read again.
    fn move_back(&mut self) {
        if let Some(progress) = self.committing.take() {
            note!(self, "commit {} never reached the broker", progress.position);
        }
        self.server.fall_behind(&mut self.random);
        let position = Lsn::new(self.server.confirmed);
        note!(self, "checkpoint moved back from {} to {position}", self.stored);
        self.coverage.moved_back += u64::from(position < self.stored);
        self.stored = position;
        self.oracle.rewind_to(position, |event| self.dlq.open_of(event));
    }

    fn stop(&mut self) {
        self.stopped_at.get_or_insert(self.now);
        self.session.stop(self.now);
    }

    fn lose_source(&mut self) {
        if self.stream.take().is_some() {
            self.session.source_lost(self.now);
        }
    }

    /// Fails over to a standby that has all checkpointed transactions, but may lack later ones. The new primary can
    /// write different rows at the same LSNs.
    fn promote(&mut self) {
        if self.committing.is_none() {
            self.coverage.promotions += 1;
            // The session is replaced without ending, so what it learned about suspects is lost.
            self.failures = FailureHistory::default();
            self.server.promote(self.reached, &mut self.oracle, &mut self.random);
            note!(self, "promoted: timeline {}", self.server.timeline);
            self.begin();
        }
    }

    /// Starts the next session, which fences the previous one. A commit in progress may or may not be applied, and the
    /// checkpoint shows which.
    fn begin(&mut self) {
        if let Some(progress) = self.committing.take()
            && self.random.one_in(2)
        {
            self.apply(progress);
        }
        let counters = self.session.counters();
        self.coverage.dead_lettered += counters.failed;
        self.coverage.parked += counters.parked;
        self.coverage.replayed += counters.replayed;
        self.coverage.returned += counters.returned;
        self.coverage.dropped += counters.given_up;
        self.broker.fence();
        self.begun.clear();
        self.requested = None;
        self.held_since = None;
        self.stopped_at = None;
        (self.has_jumped, self.has_slept_past_timeout) = (false, false);
        self.has_transaction_failed = false;
        self.sessions += 1;
        self.stale_dlq = self.dlq.clone();
        let mut start = Start {
            bisection: self.bisection.clone(),
            inventory: self.dlq.inventory(),
            first_ticket: self.next_ticket,
            ..start(&self.server, self.stored, self.random.next())
        };
        note!(self, "connected: {start:?}");
        let mut settings = Settings { retry_limits: retry_limits(&start), ..self.settings.clone() };
        let mut outboxes = configured(self.is_config_fixed);
        if let Some(shipped) = &mut self.shipped {
            shipped.begin(&mut settings, &mut start);
            outboxes = with_registry(self.is_config_fixed);
        }
        self.session = Session::new(settings, outboxes, start, self.now);
        self.stream = Some(self.server.stream(self.stored, &mut self.random));
    }

    fn perform(&mut self) {
        for _ in 0..10_000 {
            self.before_poll();
            match self.session.poll(self.now) {
                None => {
                    assert!(
                        self.session.deadline(self.now) > self.now,
                        "the deadline has passed, so the driver would spin"
                    );
                    return self.check_hold();
                }
                Some(Action::Notice(Notice::GroupOld(age, timeout))) => {
                    assert!(age >= timeout / 2);
                    self.coverage.age_warnings += 1;
                }
                Some(Action::Notice(_) | Action::ReportRename(_)) => {}
                Some(Action::LookUpName(lookup)) => {
                    let shipped = self.shipped.as_mut().expect("only these runs follow renames");
                    shipped.look_up(lookup, self.requested.is_some());
                }
                Some(Action::Publish(ticket, record)) => {
                    assert!(self.committing.is_none(), "a record was published during a commit");
                    assert!(!self.has_transaction_failed, "a record was published into a failed transaction");
                    assert!(!self.has_slept_past_timeout, "a record was published after a long suspension");
                    let can_complete = self.stream.is_some() || self.stopped_at.is_some();
                    assert!(can_complete, "a record was published after the source was lost");
                    let outcome = self.broker.publish(ticket, record, &self.oracle, &mut self.random);
                    note!(self, "publish {ticket:?}: {outcome:?}");
                    let begun = record.identity.commit_lsn;
                    if let Err(refusal) = outcome {
                        self.session.refused(ticket, refusal, self.now);
                    } else if !self.session.dispatcher.ledger.is_replay(ticket) {
                        self.begun.insert(begun);
                    }
                }
                Some(Action::Describe(relation, _)) => self.requested = Some(relation),
                Some(Action::DeadLetter(ticket, dead_letter)) => self.dead_letter(ticket, *dead_letter),
                Some(Action::Conclude(id, conclusion)) => {
                    assert!(self.committing.is_none(), "a dead letter was concluded during a commit");
                    assert!(!self.has_transaction_failed, "a dead letter was concluded in a failed transaction");
                    note!(self, "conclude {id:?}: {conclusion:?}");
                    match self.broker.conclude(id, conclusion, &mut self.random) {
                        Ok(()) => self.session.concluded(id),
                        Err(refusal) => self.refuse_dlq_write(refusal),
                    }
                }
                Some(Action::TakeInventory) => panic!("exactly-once mode needs no inventory"),
                Some(Action::Separate(..) | Action::Step(_)) => panic!("exactly-once mode has no topic queues"),
                Some(Action::ResetSink) => panic!("the sink must be reset only between sessions"),
                Some(Action::Checkpoint(_)) => panic!("a checkpoint was written outside a commit"),
                Some(Action::Commit(progress)) => self.commit(progress),
                Some(Action::Confirm(status)) => {
                    assert!(status.confirmed <= self.stored, "an uncommitted position was confirmed");
                    self.server.confirm(status, self.stream.as_mut(), &self.oracle, &mut self.random);
                }
                Some(Action::End(end)) => return self.on_end(&end),
            }
        }
        panic!("the session never stops returning actions");
    }

    fn dead_letter(&mut self, ticket: Ticket, dead_letter: DeadLetter) {
        assert!(self.committing.is_none(), "a row was dead-lettered during a commit");
        assert!(!self.has_transaction_failed, "a row was dead-lettered in a failed transaction");
        let can_complete = self.stream.is_some() || self.stopped_at.is_some();
        assert!(can_complete, "a row was dead-lettered after the source was lost");
        note!(self, "dead-letter {ticket:?}, event {}: {:?}", event_of(&dead_letter), dead_letter.cause);
        let is_new = !self.dlq.has(dead_letter.identity);
        self.coverage.known_dead_letters += u64::from(!is_new);
        let begun = dead_letter.identity.commit_lsn;
        match self.broker.dead_letter(dead_letter, is_new, &mut self.random) {
            Ok(is_new) => {
                self.begun.insert(begun);
                self.session.dead_lettered(ticket, is_new);
            }
            Err(refusal) => self.refuse_dlq_write(refusal),
        }
    }

    /// Does what walpost's own driver does between two polls.
    fn before_poll(&mut self) {
        let Some(shipped) = &mut self.shipped else { return };
        shipped.check_pause(&self.session);
        shipped.query(&mut self.session, None);
    }

    fn refuse_dlq_write(&mut self, refusal: Refusal) {
        self.has_transaction_failed |= refusal != Refusal::Full;
        self.session.dlq_write_refused(refusal, self.now);
    }

    fn commit(&mut self, progress: Progress) {
        let Broker { in_flight, reports, transaction, is_broken, .. } = &self.broker;
        assert!(in_flight.is_empty() && reports.is_empty(), "a commit includes unacknowledged records");
        assert!(!is_broken, "a failed transaction was committed");
        assert!(self.committing.is_none(), "a commit started during another commit");
        assert!(progress.position > self.stored || transaction.len() > 0, "a commit is empty and makes no progress");
        note!(self, "commit {} with {} records", progress.position, transaction.len());
        self.coverage.commits += 1;
        self.coverage.idle_commits += u64::from(transaction.len() == 0);
        self.coverage.large_commits += u64::from(transaction.len() > 5);
        self.coverage.dlq_only_commits += u64::from(progress.position == self.stored);
        self.committing = Some(progress);
    }

    /// Makes the whole transaction visible. Drops are applied first, because a dropped event no longer blocks its key.
    fn apply(&mut self, progress: Progress) {
        let Transaction { records, dead_letters, conclusions, known: _ } = std::mem::take(&mut self.broker.transaction);
        let (dropped, others): (Vec<_>, Vec<_>) =
            conclusions.into_iter().partition(|(_, conclusion)| *conclusion == Conclusion::Dropped);
        self.conclude(dropped);
        for record in records {
            // This panics on a duplicate or an out-of-order event.
            self.oracle.deliver(PARTITION, &record);
        }
        for dead_letter in dead_letters {
            assert!(self.dlq.dead_letter(dead_letter, &mut self.oracle), "a row was dead-lettered twice");
        }
        self.conclude(others);
        self.dlq.check_exactly_once(&self.oracle);
        self.dlq.check(&self.settings.dlq_policy);
        self.stored = progress.position;
        self.reached = self.reached.max(self.stored);
        self.server.check_durable(progress.position, &self.oracle);
    }

    fn conclude(&mut self, conclusions: Vec<(DeadLetterId, Conclusion)>) {
        for (id, conclusion) in conclusions {
            assert!(self.dlq.is_open(id), "{id:?} was concluded twice");
            self.dlq.conclude(id, &conclusion, &mut self.oracle);
            if let Conclusion::Returned(_) = conclusion {
                self.failures.returned(id);
            }
        }
    }

    fn finish_commit(&mut self) {
        let Some(progress) = self.committing.take() else { return };
        let has_failed = self.broker.fault_rate > 0 && self.random.one_in(4);
        if !has_failed || self.random.one_in(2) {
            self.apply(progress);
            self.coverage.applied_but_failed += u64::from(has_failed);
        }
        note!(self, "commit {} failed: {has_failed}", progress.position);
        let failure = Failure::new(Class::Sink, Problem::new(codes::UNEXPECTED, "no answer"));
        self.session.committed(if has_failed { Err(failure) } else { Ok(()) }, self.now);
        // The request may have been sent twice, so the producer needs a new epoch.
        if !has_failed && self.shipped.is_some() && self.random.one_in(4 * self.broker.fault_rate) {
            self.session.sink_closed(self.now);
        }
        if !has_failed {
            self.begun.clear();
            self.check_counts();
        }
    }

    /// Checks that the session's DLQ counts equal the stored dead letters plus those that it has yet to write.
    fn check_counts(&self) {
        let inventory = self.dlq.inventory();
        let unwritten = self.session.dispatcher.ledger.dead_lettering().count();
        assert_eq!(self.session.open_dead_letters(), inventory.entries + unwritten as u64, "open dead letters");
        if unwritten == 0 {
            assert_eq!(self.session.parked_keys(), inventory.parked.len(), "parked keys");
            let [_, roots, parked_bytes] = self.session.dispatcher.dlq.totals();
            assert_eq!((roots, parked_bytes), (inventory.roots, inventory.parked_bytes), "roots and parked bytes");
        }
    }

    /// Checks that blocked delivery keeps no Kafka transaction open. The session must commit immediately if it is
    /// between source transactions, and abort after a grace period if it is inside one.
    fn check_hold(&mut self) {
        let dispatcher = &self.session.dispatcher;
        let is_blocked = dispatcher.blocker().is_some() && self.broker.is_open() && self.committing.is_none();
        let Some(held) = dispatcher.ledger.first_waiting().filter(|_| is_blocked) else {
            self.coverage.held_between += u64::from(dispatcher.blocker().is_some());
            return self.held_since = None;
        };
        let Broker { in_flight, reports, .. } = &self.broker;
        if self.begun.contains(&held.commit_lsn) {
            let since = *self.held_since.get_or_insert(self.now);
            let timeout = self.settings.transactions.as_ref().unwrap().timeout;
            let grace = Duration::from_secs(5).min(timeout / 4);
            assert!(self.now.since(since) < grace, "a blocked transaction outlasted the grace period");
        } else {
            let waits_for_room =
                dispatcher.dlq.has_unsaved_conclusions() || dispatcher.ledger.dead_lettering().next().is_some();
            let is_moving = !in_flight.is_empty()
                || !reports.is_empty()
                || dispatcher.ledger.has_waiting_replays()
                || waits_for_room;
            assert!(is_moving, "the transaction stays open although it has no row of the blocked source transaction");
            self.held_since = None;
        }
    }

    /// Polls the DLQ store for marks, which may be stale.
    fn poll_marked(&mut self, limit: usize) {
        if !self.session.wants_marked() {
            return;
        }
        // A `read_committed` consumer sees nothing after an open transaction's first write to the DLQ topic.
        let Transaction { dead_letters, known, conclusions, records: _ } = &self.broker.transaction;
        let is_hidden = !(dead_letters.is_empty() && known.is_empty() && conclusions.is_empty());
        if !is_hidden && self.random.one_in(2) {
            self.stale_dlq = self.dlq.clone();
        }
        let marked = self.stale_dlq.marked(limit, !self.settings.dlq_policy.is_parking());
        let is_stale = |id| !self.dlq.is_open(id);
        self.coverage.stale_marks += marked.iter().filter(|marked| is_stale(marked.id)).count() as u64;
        note!(self, "marked: {:?}", marked.iter().map(|marked| (marked.id, marked.request)).collect::<Vec<_>>());
        self.session.replay(marked);
    }

    /// Stops all faults, and raises the DLQ limits above what one transaction can reach. A bad row stays bad until it
    /// is dead-lettered or stops the relay.
    fn stop_faults(&mut self) {
        self.broker.fault_rate = 0;
        self.broker.closed = Default::default();
        self.is_config_fixed = true;
        self.settings.dlq_policy =
            Policy { flood_limit: 1000, parked_bytes: 1 << 20, ..self.settings.dlq_policy.clone() };
        self.lose_source();
    }

    fn report(&mut self) {
        while let Some((report, was_alone)) = self.broker.reports.pop_front() {
            note!(self, "report {report:?}");
            self.record_failure(&report, was_alone);
            self.has_transaction_failed |= report.outcome.is_err();
            self.session.delivery_reported(report, self.now);
        }
    }

    /// Adds a failed delivery to the history. Ignores a row with a closed route if the policy is to wait for the route.
    fn record_failure(&mut self, report: &Delivery, was_alone: bool) {
        let ledger = &self.session.dispatcher.ledger;
        let item = ledger.item(report.ticket).filter(|_| ledger.is_in_flight(report.ticket));
        let (Some(item), Err(failure)) = (item, &report.outcome) else { return };
        let is_waited_for = self.settings.dlq_policy.on_closed_route == OnClosedRoute::Hold;
        let published = match (failure.class, &item.origin) {
            (Class::Row | Class::Route, Origin::Replay(id)) => Published::Replay(*id),
            (Class::Route, Origin::Log(_)) if is_waited_for => return,
            (Class::Row | Class::Route, Origin::Log(_)) => Published::Row(item.identity),
            _ => return,
        };
        let max_backoff = self.settings.retry_ceiling.max(self.settings.retry_initial);
        let was_rejected = self.session.dispatcher.bisection.rejection(item.identity).is_some();
        self.failures.failed(published, was_alone, was_rejected, max_backoff, self.now);
    }

    fn receive(&mut self, count: u64) {
        for _ in 0..count {
            let Some(stream) = self.stream.as_mut().filter(|_| self.session.wants_frames()) else { return };
            let Some(frame) = self.server.next_frame(stream, &self.oracle, &mut self.random, self.keepalive_rate)
            else {
                return;
            };
            note!(self, "receive {}", describe(&frame));
            let stale = self.shipped.as_ref().and_then(|shipped| shipped.with_stale_name(&frame));
            self.session.receive(&stale.unwrap_or(frame), self.now);
        }
    }

    fn describe(&mut self) {
        if let Some(shipped) = &mut self.shipped {
            shipped.answer(&mut self.session, &self.server);
        }
        if let (Some(stream), Some(relation)) = (&self.stream, self.requested.take()) {
            let mut description = stream.description(relation);
            if self.shipped.is_some() {
                description = Shipped::with_all_types(description);
            }
            self.session.described(relation, &description);
        }
    }

    fn pass_time(&mut self) {
        self.perform();
        self.receive(1);
        self.perform();
        let wait = self.session.deadline(self.now).since(self.now);
        self.now = self.now.after(if self.random.one_in(2) { wait } else { wait / 3 });
        self.perform();
    }

    fn on_end(&mut self, end: &End) {
        note!(self, "ended: {end:?}");
        self.next_ticket = end.next_ticket;
        assert_eq!(end.position, self.session.checkpointed_position(), "the next session must start at the checkpoint");
        assert_eq!(end.first_pending, None, "a source transaction was committed in part");
        let Broker { in_flight, transaction, is_broken, .. } = &self.broker;
        let is_clean = in_flight.is_empty() && transaction.len() == 0 && !is_broken;
        assert!(is_clean || end.needs_reset, "uncommitted data would leak into the next transaction");
        assert!(end.bisection.rows().all(|row| row.commit_lsn >= end.position), "a committed row is still a suspect");
        self.bisection.clone_from(&end.bisection);
        let stops = self.settings.dlq_policy.on_bad_row == OnBadRow::Stop;
        match &end.cause {
            Cause::Stopped => {
                let is_late = self.now.since(self.stopped_at.unwrap_or_default()) >= self.settings.drain_timeout;
                let could_commit = self.broker.is_open() && self.stream.is_some() && !is_late && !self.has_jumped;
                // A stop does not wait for a registry.
                let lacks_schema = self.shipped.as_ref().is_some_and(|shipped| shipped.has_awaited_schema);
                assert!(!could_commit || lacks_schema, "a stop did not commit although it could have");
            }
            Cause::SourceLost | Cause::Silent => {}
            Cause::Broken(SessionError::Row { .. }) if stops => self.is_config_fixed = true,
            Cause::Broken(error) => panic!("cannot apply a frame: {error}"),
            Cause::Aborted(_, failure) => {
                self.coverage.aborted += 1;
                self.coverage.aborted_holds += u64::from(failure.to_string().contains("walpost dlq list"));
            }
            Cause::Undeliverable(identity, _) => {
                assert!(stops, "the policy was to dead-letter {identity:?}");
                // The operator reconfigures the broker to accept the row.
                let place = (identity.commit_lsn, identity.ordinal);
                let mut events = self.oracle.events.iter_mut();
                let event = events.find(|event| event.place() == place && !event.is_lost).unwrap();
                assert!(event.is_bad, "a good row was treated as bad: {identity:?}");
                event.is_bad = false;
                self.coverage.bad_rows += 1;
            }
        }
        self.begin();
    }

    fn until(&mut self, what: &str, condition: impl Fn(&Self) -> bool) {
        self.until_while(what, |_| {}, condition);
    }

    /// Runs the simulation until the condition holds, and calls `each_round` at the start of each round.
    fn until_while(&mut self, what: &str, mut each_round: impl FnMut(&mut Self), condition: impl Fn(&Self) -> bool) {
        for _ in 0..3000 {
            if condition(self) {
                return;
            }
            each_round(self);
            self.receive(30);
            for _ in 0..8 {
                self.broker.work(&self.oracle, &mut self.random);
            }
            self.report();
            self.finish_commit();
            self.describe();
            self.dlq.resolve_all(&mut self.oracle);
            self.poll_marked(MARKED_LIMIT);
            self.perform();
            if condition(self) {
                return;
            }
            if self.stream.as_ref().is_none_or(|stream| stream.has_read_all(&self.server))
                || !self.session.wants_frames()
            {
                self.pass_time();
            }
        }
        panic!("gave up waiting until {what}");
    }
}

fn start(server: &Server, position: Lsn, seed: u64) -> Start {
    Start::at(position, Timeline(server.timeline), seed)
}

fn run(seed: u64, trace: Option<Vec<String>>) -> Result<(Coverage, shipped::Coverage), Violation> {
    let mut world = World::new(seed, trace);
    match catch_unwind(AssertUnwindSafe(|| world.run())) {
        Ok(()) => Ok((world.coverage, world.shipped.map(|shipped| shipped.coverage).unwrap_or_default())),
        Err(panic) => Err(Violation::of(&*panic, world.trace)),
    }
}

#[test]
fn delivers_each_event_exactly_once_for_every_seed() {
    let count = number_from_environment("WALPOST_SEEDS").unwrap_or(SEEDS);
    let seeds: Vec<u64> = match number_from_environment("WALPOST_SEED") {
        Some(seed) => vec![seed],
        None => (0..count).chain(SHIPPED_SEEDS..SHIPPED_SEEDS + count / 2).collect(),
    };
    let runs = seeds.len();
    let mut seen = Coverage::default();
    let mut shipped = shipped::Coverage::default();
    for seed in seeds {
        // Runs are deterministic, so only a failed seed is run again with tracing.
        match run(seed, None).or_else(|_| run(seed, Some(Vec::new()))) {
            Ok((coverage, of_shipped)) => {
                seen.add(coverage);
                shipped.add(of_shipped);
            }
            Err(Violation { message, trace }) => {
                let shown = trace[trace.len().saturating_sub(TRACE_LINES)..].join("\n");
                panic!("{shown}\n\nseed {seed}: {message}\nreplay it with WALPOST_SEED={seed}");
            }
        }
    }
    println!("{seen:?} {shipped:?}");
    assert!(runs < 500 || shipped.is_complete(), "the simulation no longer covers every case: {shipped:?}");
    assert!(
        runs < 500 || seen.clone().counts().iter().all(|count| **count > 0),
        "the simulation no longer covers every case: {seen:?}"
    );
}
