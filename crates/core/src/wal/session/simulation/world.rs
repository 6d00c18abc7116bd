//! The simulated driver for at-least-once mode. It performs the session's actions as the real driver does, against
//! components that may all fail.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use super::broker::Broker;
use super::dlq_store::{self, DlqStore, StoreAnswer, StoreCommand};
use super::model::SessionModel;
use super::oracle::{Defect, KEY_PREFIX, Oracle};
use super::scenario::{Coverage, Rates, random_settings, retry_limits};
use super::server::{OTHER_ROUTES, Server, Stream, TABLES, TOPICS};
use super::shipped::{Registry, Shipped};
use super::{DEFERRING_SEEDS, ISOLATING_SEEDS, QUEUE_SEEDS, SHIPPED_SEEDS, TEMPLATE_SEEDS, topic_queues};
use crate::codes;
use crate::delivery::attempts::RetryLimits;
use crate::diagnostics::failure::Class;
use crate::dlq::{Inventory, Marked, OnBadRow, OnClosedRoute, Request};
use crate::port::{Delivery, Ticket};
use crate::position::{Identity, Progress, Timeline};
use crate::problem::Problem;
use crate::protocol::frame::{Frame, Keepalive};
use crate::protocol::lsn::Lsn;
use crate::protocol::pgoutput::Message;
use crate::record::Record;
use crate::router::outbox::{Outbox, Outboxes};
use crate::router::template::Template;
use crate::router::{Mapping, Router};
use crate::table::TableName;
use crate::table::description::Description;
use crate::time::{Moment, Timestamp};
use crate::util::random::Random;
use crate::wal::session::{Action, Cause, End, Session, SessionError, Settings, Start};

/// A session and all the simulated components around it.
#[derive(Debug)]
pub(super) struct World {
    pub(super) random: Random,
    pub(super) now: Moment,
    pub(super) oracle: Oracle,
    pub(super) server: Server,
    pub(super) broker: Broker,
    pub(super) store: Store,
    pub(super) catalog: Catalog,
    pub(super) dlq: DlqStore,
    /// When the session last learned that the DLQ store had failed.
    pub(super) dlq_failed_at: Option<Moment>,
    /// Whether the configuration accepts rows that lack a column. Takes effect with the next session.
    pub(super) is_config_fixed: bool,
    /// Whether sessions may have paused or limited topics.
    pub(super) restricts_topics: bool,
    pub(super) settings: Settings,
    pub(super) session: Session,
    first_start: Start,
    pub(super) model: SessionModel,
    pub(super) stream: Option<Stream>,
    /// The earlier delivery reports of this process, each with the number of its session. The sink may repeat them.
    pub(super) old_reports: Vec<(u64, Delivery)>,
    /// Set if the session is driven as walpost's own driver does.
    pub(super) shipped: Option<Shipped>,
    /// How often the store has confirmed that keys are empty, in place of an inventory.
    pub(super) unparked: u64,
    pub(super) rates: Rates,
    pub(super) coverage: Coverage,
    /// The steps of the run. Recorded only when a failed seed is run again.
    pub(super) trace: Option<Vec<String>>,
}

/// The checkpoint store.
#[derive(Debug)]
pub(super) struct Store {
    pub(super) position: Lsn,
    commit_time: Option<Timestamp>,
    pub(super) saving: Option<Progress>,
    pub(super) is_down: bool,
}

/// The system catalog, which answers describe requests outside the replication stream.
#[derive(Debug, Default)]
pub(super) struct Catalog {
    /// The OID in the unanswered describe request.
    pub(super) requested: Option<u32>,
    pub(super) is_down: bool,
}

/// Adds a line to the trace, if the run is being traced.
macro_rules! note {
    ($world:expr, $($text:tt)*) => {
        if let Some(trace) = &mut $world.trace {
            let text = format!($($text)*);
            trace.push(format!("{:>9} ms  {text}", $world.now.elapsed().as_millis()));
        }
    };
}
pub(super) use note;

impl World {
    pub(super) fn new(seed: u64, trace: Option<Vec<String>>) -> Self {
        let mut random = Random::new(seed);
        let mut settings = random_settings(&mut random);
        let rates = Rates::new(&mut random);
        let defers = seed % ISOLATING_SEEDS >= DEFERRING_SEEDS;
        if defers {
            settings.dlq_policy.on_bad_row = OnBadRow::Park;
            settings.dlq_policy.on_closed_route = OnClosedRoute::Hold;
        }
        let mut world = Self::of(random, settings, rates, trace);
        world.dlq.defers = defers;
        world.dlq.is_table = defers || seed.is_multiple_of(2);
        world.dlq.has_topic_queues = defers && seed % TEMPLATE_SEEDS >= QUEUE_SEEDS;
        world.restricts_topics = world.dlq.has_topic_queues && seed.is_multiple_of(2);
        if world.dlq.has_topic_queues && !seed.is_multiple_of(3) {
            world.settings.dlq_policy.queue_bytes = Some(if seed % 3 == 1 { 5000 } else { 1 << 30 });
        }
        world.broker.isolates_keys = seed >= ISOLATING_SEEDS;
        world.shipped = (seed % DEFERRING_SEEDS >= SHIPPED_SEEDS).then(|| Shipped::new(seed));
        world.oracle.has_templates = world.shipped.is_none() && seed % SHIPPED_SEEDS >= TEMPLATE_SEEDS;
        let start = world.first_start.clone();
        world.session = world.new_session(RetryLimits::default(), start);
        world
    }

    fn new_session(&mut self, retry_limits: RetryLimits, mut start: Start) -> Session {
        let mut settings = Settings { retry_limits, isolates_keys: self.broker.isolates_keys, ..self.settings.clone() };
        start.deferral = self.dlq.deferral(&self.oracle);
        start.deferral.queues = self.dlq.stored_queues(&mut self.oracle);
        if self.restricts_topics {
            topic_queues::restrict_topics(&mut settings, &mut self.oracle, &mut self.random);
        }
        let Some(shipped) = &mut self.shipped else {
            let outboxes = if self.oracle.has_templates { with_templates } else { configured };
            return Session::new(settings, outboxes(self.is_config_fixed), start, self.now);
        };
        shipped.begin(&mut settings, &mut start);
        if let Some((position, awaits_stop)) = shipped.last_position(&self.server) {
            settings.stop_at = Some(position);
            settings.awaits_stop = awaits_stop;
        }
        Session::new(settings, with_registry(self.is_config_fixed), start, self.now)
    }

    pub(super) fn of(mut random: Random, settings: Settings, rates: Rates, trace: Option<Vec<String>>) -> Self {
        let now = Moment::since_origin(Duration::from_secs(1000));
        let server = Server::new(&mut random);
        let seed = random.next();
        let position = Lsn::new(server.insert);
        let start = Start::at(position, Timeline(server.timeline), seed);
        let session = Session::new(settings.clone(), configured(false), start.clone(), now);
        let mut oracle = Oracle::default();
        oracle.is_parking = settings.dlq_policy.is_parking();
        let stream = Some(server.stream(position, &mut random));
        Self {
            broker: Broker::new(&mut random),
            model: SessionModel::new(&start, &session, now),
            random,
            now,
            oracle,
            server,
            store: Store { position, commit_time: None, saving: None, is_down: false },
            catalog: Catalog::default(),
            dlq: DlqStore::default(),
            dlq_failed_at: None,
            is_config_fixed: false,
            restricts_topics: false,
            settings,
            session,
            first_start: start,
            stream,
            old_reports: Vec::new(),
            shipped: None,
            unparked: 0,
            rates,
            coverage: Coverage::default(),
            trace,
        }
    }

    /// Performs the session's actions until it has none left or it ends.
    pub(super) fn perform(&mut self) {
        for _ in 0..10_000 {
            self.before_poll();
            match self.session.poll(self.now) {
                None => {
                    assert!(self.session.poll(self.now).is_none(), "poll returned an action right after None");
                    self.model.check_idle(&self.session, &self.settings, self.now);
                    let is_requested = self.model.undescribed.is_none() || self.catalog.requested.is_some();
                    assert!(is_requested || !self.session.is_reading(), "a needed description was not requested");
                    let is_awaiting = self.session.dispatcher.dlq.is_awaiting_store();
                    assert_eq!(is_awaiting, !self.dlq.commands.is_empty(), "unanswered DLQ commands");
                    return self.check();
                }
                Some(Action::Notice(notice)) => note!(self, "notice: {notice:?}"),
                Some(Action::Publish(ticket, record)) => {
                    let record = record.clone();
                    self.publish(ticket, &record);
                }
                Some(Action::LookUpName(lookup)) => {
                    let shipped = self.shipped.as_mut().expect("only these runs follow renames");
                    shipped.look_up(lookup, self.catalog.requested.is_some());
                }
                Some(Action::ReportRename(rename)) => note!(self, "renamed: {rename:?}"),
                Some(Action::Describe(relation, table)) => {
                    note!(self, "describe {table}");
                    self.request_description(relation);
                }
                Some(Action::DeadLetter(ticket, dead_letter)) => {
                    let event = dlq_store::event_of(&dead_letter);
                    note!(self, "dead-letter {ticket:?}, event {event}: {:?}", dead_letter.cause);
                    self.submit(StoreCommand::DeadLetter(ticket, dead_letter));
                }
                Some(Action::Separate(ticket, id, dead_letter)) => {
                    note!(self, "separate {ticket:?}, {id:?}: {:?}", dead_letter.cause);
                    self.submit(StoreCommand::Separate(ticket, id, dead_letter));
                }
                Some(Action::Step(step)) => {
                    note!(self, "{step:?}");
                    self.submit(StoreCommand::Step(step));
                }
                Some(Action::Conclude(id, conclusion)) => {
                    note!(self, "conclude {id:?}: {conclusion:?}");
                    self.submit(StoreCommand::Conclude(id, conclusion));
                }
                Some(Action::TakeInventory) => self.take_inventory(),
                Some(Action::ResetSink) => {
                    note!(self, "reset the sink");
                    self.coverage.resets += 1;
                    self.broker.begin_reset();
                }
                Some(Action::Checkpoint(progress)) => self.checkpoint(progress),
                Some(Action::Commit(_)) => panic!("at-least-once mode has no Kafka transactions"),
                Some(Action::Confirm(status)) => {
                    note!(self, "confirm {status:?}");
                    assert!(status.confirmed <= self.store.position, "confirmed a position past the checkpoint");
                    self.model.status_sent(self.now);
                    let (stream, oracle) = (self.stream.as_mut(), &self.oracle);
                    self.server.confirm(status, stream, oracle, &mut self.random);
                }
                Some(Action::End(end)) => {
                    self.on_end(&end);
                    return self.check();
                }
            }
        }
        panic!("the session never stops returning actions");
    }

    fn publish(&mut self, ticket: Ticket, record: &Record) {
        let event = self.oracle.event_of(record);
        let is_late = self.model.is_past_drain_timeout(&self.settings, self.now);
        assert!(!is_late, "published after the drain timeout");
        self.model.publishing(ticket, event, &self.session);
        let outcome = self.broker.publish(ticket, record, &self.oracle, &mut self.random);
        note!(self, "publish {ticket:?}, event {event}: {outcome:?}");
        if let Err(refusal) = outcome {
            self.model.refused(ticket, &refusal, &self.session, self.broker.isolates_keys);
            self.session.refused(ticket, refusal, self.now);
        }
    }

    fn request_description(&mut self, relation: u32) {
        let is_for_replay = self.session.dispatcher.dlq.awaits_description_of(relation);
        let is_expected = is_for_replay || self.model.undescribed == Some(relation);
        assert!(is_expected, "the table needs no description");
        let is_looking_up = self.shipped.as_ref().is_some_and(|shipped| shipped.lookup.is_some());
        assert!(self.catalog.requested.is_none() && !is_looking_up, "a query is already outstanding");
        self.catalog.requested = Some(relation);
    }

    fn take_inventory(&mut self) {
        note!(self, "take the inventory");
        self.coverage.inventories += 1;
        let keys = if self.shipped.is_some() { self.session.take_emptied_keys() } else { None };
        self.submit(StoreCommand::Inventory(keys));
    }

    /// Does what walpost's own driver does between two polls.
    fn before_poll(&mut self) {
        let Some(shipped) = &mut self.shipped else { return };
        shipped.check_pause(&self.session);
        shipped.query(&mut self.session, self.model.in_flight.first().copied());
        if self.broker.is_down {
            self.session.note_outage();
        }
        // The next poll stops a session that has settled everything before its last position.
        if self.session.has_settled_until_stop_at() && !self.session.settings.awaits_stop {
            self.model.ending_since.get_or_insert(self.now);
            self.model.was_stopped = true;
        }
    }

    pub(super) fn check(&mut self) {
        self.model.check(&self.session, &self.settings);
        self.dlq.check(&self.settings.dlq_policy);
        self.check_counts();
        let stall = self.session.stall_reason();
        let is_held = stall.is_some_and(|stall| stall.to_string().contains("walpost dlq list"));
        assert!(!is_held || self.session.pending().records > 0, "a row is reported as held, but none is pending");
        self.coverage.held += u64::from(is_held);
    }

    /// Checks that the session's DLQ counts are never too low. They may be too high. Skips the check while conclusions
    /// are unacknowledged.
    fn check_counts(&self) {
        let tracker = &self.session.dispatcher.dlq;
        if tracker.has_unsaved_conclusions() {
            return;
        }
        let Inventory { entries: open, parked, roots, parked_bytes } = self.dlq.inventory();
        let (counted, stored) = (tracker.totals(), [open, roots, parked_bytes]);
        assert!(
            counted.iter().zip(&stored).all(|(counted, stored)| counted >= stored),
            "stored: {stored:?}, counted: {counted:?}"
        );
        let unknown = parked.iter().find(|parked| !tracker.is_known(&parked.key));
        assert_eq!(unknown, None, "the key of an open dead letter is not parked");
    }

    /// Queues a command for the DLQ store, and checks that the session backed off after the last failure.
    fn submit(&mut self, command: StoreCommand) {
        let min_backoff = self.settings.retry_initial / 2;
        let has_backed_off = self.dlq_failed_at.is_none_or(|failed_at| self.now.since(failed_at) >= min_backoff);
        assert!(has_backed_off, "the DLQ store was retried without a backoff");
        self.dlq.commands.push_back(command);
    }

    /// Makes the DLQ store answer a few commands, or fail.
    pub(super) fn finish_dlq_commands(&mut self) {
        if self.dlq.commands.is_empty() {
            return;
        }
        if self.dlq.is_down || self.random.one_in(self.rates.dlq_fails) {
            self.dlq.fail(&mut self.oracle, &mut self.random);
            note!(self, "the DLQ store failed");
            self.coverage.dlq_failures += 1;
            self.dlq_failed_at = Some(self.now);
            self.session.dlq_failed(Problem::new(codes::UNEXPECTED, "the store is down"), self.now);
            return self.check();
        }
        for _ in 0..self.random.between(1, 6) {
            let Some(answer) = self.dlq.perform(&mut self.oracle) else { return };
            match &answer {
                StoreAnswer::Page(page) => {
                    let rows =
                        || page.entries.iter().map(|row| (row.id.0, dlq_store::event_of(&row.letter), row.request));
                    note!(self, "the DLQ store answers {:?}, last: {}", Vec::from_iter(rows()), page.is_last);
                }
                other => note!(self, "the DLQ store answers {other:?}"),
            }
            match answer {
                StoreAnswer::Separated(ticket, was_queued) => self.session.dead_lettered(ticket, was_queued),
                StoreAnswer::Page(page) => self.session.stepped(page, self.now),
                StoreAnswer::DeadLetter(ticket, is_new) => {
                    self.model.dead_lettered();
                    self.session.dead_lettered(ticket, is_new);
                }
                StoreAnswer::Concluded(id) => self.session.concluded(id),
                StoreAnswer::Inventory(inventory) => {
                    self.dlq.inventoried(&self.oracle);
                    self.session.inventoried(inventory);
                }
                StoreAnswer::Unparked(keys) => {
                    self.unparked += 1;
                    self.dlq.unparked(&keys, &self.oracle);
                    self.session.unparked(keys);
                }
            }
            self.check();
        }
    }

    /// Polls the DLQ store for marks.
    pub(super) fn poll_marked(&mut self, limit: usize) {
        if self.dlq.is_down || !self.session.wants_marked() {
            return;
        }
        let marked = self.dlq.marked(limit, !self.settings.dlq_policy.is_parking());
        for Marked { id, request, letter: dead_letter, .. } in &marked {
            note!(self, "{id:?} is marked: {request:?}");
            let event = dlq_store::event_of(dead_letter);
            self.oracle.replay(event);
            self.oracle.events[event].is_being_dropped |= *request == Request::Drop;
        }
        self.session.replay(marked);
        self.check();
    }

    /// Passes up to `count` frames to the session.
    pub(super) fn receive(&mut self, count: u64) {
        for _ in 0..count {
            let Some(stream) = self.stream.as_mut().filter(|_| self.session.wants_frames()) else { return };
            let Some(frame) = self.server.next_frame(stream, &self.oracle, &mut self.random, self.rates.keepalive_rate)
            else {
                return;
            };
            note!(self, "receive {}", describe(&frame));
            let before = self.session.watermark();
            // The driver reports the first bytes of a frame before it has all of them.
            if self.shipped.is_some() {
                self.session.heard(self.now);
            }
            let stale = self.shipped.as_ref().and_then(|shipped| shipped.with_stale_name(&frame));
            if stale.is_none() {
                self.model.receiving(&frame);
            }
            let frame = stale.unwrap_or(frame);
            self.session.receive(&frame, self.now);
            self.model.received(&frame, before, &self.session);
            self.check();
        }
    }

    /// Passes a delivery report to the session.
    pub(super) fn report(&mut self, delivery: Delivery) {
        note!(self, "report {delivery:?}");
        let is_awaited = self.model.reporting(&delivery, &self.session, self.broker.isolates_keys);
        let ticket = delivery.ticket;
        let has_failed = is_awaited && delivery.outcome.is_err();
        self.settle(delivery, is_awaited);
        if has_failed {
            self.model.failure_reported(ticket, &self.session);
        }
    }

    /// Repeats a delivery report, if it is from an earlier session or its record is no longer in flight.
    pub(super) fn report_again(&mut self, session: u64, delivery: Delivery) {
        if session < self.coverage.sessions || !self.model.in_flight.contains(&delivery.ticket) {
            note!(self, "report again {delivery:?}");
            self.settle(delivery, false);
        }
    }

    fn settle(&mut self, delivery: Delivery, is_awaited: bool) {
        let before = self.session.counters().stale_reports;
        self.session.delivery_reported(delivery, self.now);
        let is_stale = self.session.counters().stale_reports > before;
        assert_ne!(is_awaited, is_stale, "a stale report was applied, or a valid one was ignored");
        self.check();
    }

    /// Completes the checkpoint in progress. A checkpoint that is reported as failed may still have been saved.
    pub(super) fn finish_saving(&mut self) {
        let Some(progress) = self.store.saving.take() else { return };
        let has_failed = self.store.is_down || self.random.one_in(self.rates.store_fails);
        let is_applied = !has_failed || (!self.store.is_down && self.random.one_in(2));
        if is_applied {
            self.store.apply(progress);
        }
        note!(self, "checkpoint {} failed: {has_failed}, saved: {is_applied}", progress.position);
        if has_failed {
            self.coverage.failed_checkpoints += 1;
            self.session.checkpoint_failed(self.now);
        } else {
            self.session.checkpointed();
        }
        self.check();
    }

    /// Answers the describe request, unless the catalog is down.
    pub(super) fn finish_describing(&mut self) {
        let (Some(stream), false) = (&self.stream, self.catalog.is_down) else { return };
        if let Some(shipped) = &mut self.shipped
            && shipped.lookup.is_some()
        {
            note!(self, "the name is looked up: {:?}", shipped.lookup);
            let is_reading = self.session.is_reading();
            self.model.undescribed = shipped.answer(&mut self.session, &self.server).filter(|_| is_reading);
            return self.check();
        }
        let Some(relation) = self.catalog.requested.take() else { return };
        let mut description = stream.description(relation);
        if self.shipped.is_some() {
            description = Shipped::with_all_types(description);
        }
        note!(self, "{relation} is described");
        self.coverage.descriptions += 1;
        let is_for_replay = self.session.dispatcher.dlq.awaits_description_of(relation);
        assert!(is_for_replay || self.model.describing(relation), "the request was for another table");
        self.session.described(relation, &description);
        self.check();
    }

    /// Passes the session a wrong description that it did not request.
    pub(super) fn describe_unrequested(&mut self) {
        let relation = TABLES[self.random.index(TABLES.len())].0;
        let is_for_replay = self.session.dispatcher.dlq.awaits_description_of(relation);
        if self.model.undescribed != Some(relation) && !is_for_replay {
            note!(self, "{relation} is described without a request");
            self.coverage.unrequested_descriptions += 1;
            self.session.described(relation, &Description::default());
            self.check();
        }
    }

    pub(super) fn finish_reset(&mut self) {
        if self.broker.is_resetting() {
            let outcome = self.broker.finish_reset(&mut self.oracle, &mut self.random);
            note!(self, "the sink was reset: {outcome:?}");
            self.session.sink_reset(outcome, self.now);
            self.check();
        }
    }

    /// Simulates `kill -9`, which loses all state in memory.
    pub(super) fn kill(&mut self) {
        note!(self, "killed");
        self.coverage.kills += 1;
        self.begin_process(true);
    }

    pub(super) fn lose_source(&mut self) {
        if self.stream.take().is_some() {
            note!(self, "the source is lost");
            self.model.ending_since.get_or_insert(self.now);
            if self.random.one_in(4) {
                self.session.source_lost(self.now);
            } else {
                self.model.has_lost_slot = true;
                self.session.slot_lost(self.now);
            }
            self.check();
        }
    }

    pub(super) fn stop(&mut self) {
        note!(self, "stop");
        self.model.ending_since.get_or_insert(self.now);
        self.model.was_stopped = true;
        self.session.stop(self.now);
        self.check();
    }

    fn checkpoint(&mut self, progress: Progress) {
        note!(self, "checkpoint {}", progress.position);
        assert!(self.store.saving.is_none(), "a checkpoint started during another checkpoint");
        self.server.check_durable(progress.position, &self.oracle);
        self.store.saving = Some(progress);
    }

    fn on_end(&mut self, end: &End) {
        note!(self, "ended: {end:?}");
        assert_eq!(end.unsettled as u64, self.model.unsettled(&self.session), "unsettled rows");
        assert_eq!(end.in_flight, self.model.in_flight.len(), "records in flight");
        assert_eq!(end.position, self.session.watermark(), "start position of the next session");
        let is_saved = end.position == self.session.checkpointed_position();
        let is_partial = end.is_within_transaction();
        let is_clean = end.unsettled == 0 && !is_partial && is_saved;
        let ends_process = match &end.cause {
            Cause::Stopped => {
                assert!(self.model.was_stopped, "no stop was requested");
                let waited = self.now.since(self.model.ending_since.unwrap_or(self.now));
                // The session may already have been ending because the server was silent.
                let is_source_gone =
                    self.model.has_jumped || self.stream.as_ref().is_none_or(|stream| stream.is_silent);
                let is_late = waited >= self.settings.drain_timeout;
                // A stop does not wait for a registry.
                let lacks_schema = self.shipped.as_ref().is_some_and(|shipped| shipped.has_awaited_schema);
                assert!(
                    is_clean || is_late || is_source_gone || lacks_schema,
                    "a stop did not drain although it could have"
                );
                self.coverage.stopped += 1;
                true
            }
            Cause::SourceLost => {
                assert!(
                    self.stream.is_none() && !self.model.was_stopped,
                    "the source was not lost, or a stop was requested"
                );
                self.coverage.source_lost += 1;
                false
            }
            Cause::Silent => {
                let is_silent = self.stream.as_ref().is_none_or(|stream| stream.is_silent);
                assert!(is_silent || self.model.has_jumped, "the server was not silent");
                self.coverage.silent += 1;
                false
            }
            Cause::Broken(SessionError::Row { identity, .. }) => {
                self.on_bad_row(*identity);
                true
            }
            Cause::Broken(error) => panic!("cannot apply a frame: {error}"),
            Cause::Aborted(..) => panic!("at-least-once mode has no Kafka transactions"),
            Cause::Undeliverable(identity, failure) => {
                self.on_undeliverable(*identity, failure.class);
                true
            }
        };
        if ends_process { self.begin_process(!is_clean) } else { self.begin_session(end) }
    }

    /// Simulates an operator who reconfigures the broker to accept the row that stopped the relay.
    fn on_undeliverable(&mut self, identity: Identity, class: Class) {
        if class == Class::Configuration {
            return;
        }
        let is_this_row = |event: &&mut super::oracle::Event| {
            (event.identity.commit_lsn, event.identity.ordinal) == (identity.commit_lsn, identity.ordinal)
                && !event.is_lost
        };
        let event = self.oracle.events.iter_mut().find(is_this_row).expect("the undeliverable row was committed");
        assert!(event.is_bad, "a good row was treated as bad: {identity:?}");
        assert_eq!(self.settings.dlq_policy.on_bad_row, OnBadRow::Stop, "the policy was to dead-letter {identity:?}");
        event.is_bad = false;
        self.coverage.bad_rows += 1;
    }

    /// Simulates an operator who fixes the configuration after a row stopped the relay.
    fn on_bad_row(&mut self, identity: Identity) {
        assert_eq!(self.settings.dlq_policy.on_bad_row, OnBadRow::Stop, "the policy was to dead-letter {identity:?}");
        let place = (identity.commit_lsn, identity.ordinal);
        let event = self.oracle.events.iter().find(|event| event.place() == place && !event.is_lost);
        assert_eq!(event.and_then(|event| event.defect), Some(Defect::Column), "not a bad row: {identity:?}");
        self.is_config_fixed = true;
    }

    /// Starts a new process, which resumes from the checkpoint.
    fn begin_process(&mut self, may_duplicate: bool) {
        self.forget_saving();
        self.broker.kill(&mut self.oracle, &mut self.random);
        self.old_reports.clear();
        if may_duplicate {
            self.oracle.allow_duplicates_from(self.store.position, 0);
        }
        self.begin(&Start { commit_time: self.store.commit_time, ..Start::at(self.store.position, Timeline(1), 0) });
    }

    /// Reconnects within the same process.
    fn begin_session(&mut self, end: &End) {
        self.forget_saving();
        // The driver waits for a reset in progress, and ignores its outcome.
        if self.broker.is_resetting() {
            let _ = self.broker.finish_reset(&mut self.oracle, &mut self.random);
        }
        let mut needs_reset = end.needs_reset;
        while needs_reset {
            self.broker.begin_reset();
            needs_reset = self.broker.finish_reset(&mut self.oracle, &mut self.random).is_err();
        }
        if end.unsettled > 0 {
            let Identity { commit_lsn, ordinal, .. } = end.first_pending.expect("the first unsettled row is known");
            self.oracle.allow_duplicates_from(commit_lsn, ordinal);
            self.oracle.forbid_duplicates_of(&end.settled_ahead);
            self.coverage.undrained += 1;
        }
        self.begin(&Start {
            checkpointed: self.session.checkpointed_position(),
            commit_time: end.commit_time,
            first_pending: end.first_pending,
            settled_ahead: Arc::clone(&end.settled_ahead),
            first_ticket: end.next_ticket,
            ..Start::at(end.position, Timeline(1), 0)
        });
    }

    fn begin(&mut self, start: &Start) {
        self.dlq_failed_at = None;
        // The previous session's DLQ commands get no answer.
        self.dlq.fail(&mut self.oracle, &mut self.random);
        self.session.dispatcher.ledger.dead_lettering().for_each(|identity| self.oracle.delay(identity));
        let counters = self.session.counters();
        self.coverage.dead_lettered += counters.failed;
        self.coverage.parked += counters.parked;
        self.coverage.replayed += counters.replayed;
        self.coverage.returned += counters.returned;
        self.coverage.dropped += counters.given_up;
        self.coverage.events += counters.events;
        self.coverage.stale_reports += counters.stale_reports;
        self.coverage.skipped_transactions += counters.skipped_transactions;
        self.coverage.skipped_rows += counters.skipped_rows;
        self.coverage.sessions += 1;
        // A describe request belongs to its session, so the next session gets no answer to it.
        self.coverage.unanswered_describes += u64::from(self.catalog.requested.take().is_some());
        if self.random.one_in(self.rates.promotion) {
            self.server.promote(
                start.position.max(self.session.watermark()).max(self.store.position),
                &mut self.oracle,
                &mut self.random,
            );
            note!(self, "promoted: timeline {}, the WAL continues at {:X}", self.server.timeline, self.server.insert);
            self.coverage.promotions += 1;
            // On the new timeline, a partly delivered transaction is indistinguishable from another one at its LSN.
            if let Some(first) = start.first_pending {
                self.oracle.allow_duplicates_from(first.commit_lsn, 0);
            }
        }
        let (timeline, inventory) = (Timeline(self.server.timeline), self.dlq.inventory());
        self.dlq.inventoried(&self.oracle);
        // The simulation never restores a server from a snapshot, so the divergence check must pass despite clock
        // changes.
        let slot = Lsn::new(self.server.confirmed);
        let retraces_from = (start.commit_time.is_some() && slot < start.checkpointed).then_some(slot);
        let start = Start { timeline, inventory, retraces_from, seed: self.random.next(), ..start.clone() };
        note!(self, "connected: {start:?}");
        let limits = if self.dlq.defers { RetryLimits::default() } else { retry_limits(&start) };
        self.session = self.new_session(limits, start.clone());
        self.dlq.session_began();
        self.model = SessionModel::new(&start, &self.session, self.now);
        // Either position is valid, because the session skips transactions before its start position.
        let requested_start = self.random.pick(&[start.position, start.checkpointed]);
        self.stream = Some(self.server.stream(retraces_from.unwrap_or(requested_start), &mut self.random));
    }

    /// Abandons the checkpoint in progress, which may or may not be saved.
    fn forget_saving(&mut self) {
        if let Some(progress) = self.store.saving.take()
            && !self.store.is_down
            && self.random.one_in(2)
        {
            self.store.apply(progress);
        }
    }
}

impl Store {
    fn apply(&mut self, progress: Progress) {
        assert!(progress.position >= self.position, "a checkpoint went backwards");
        self.position = progress.position;
        self.commit_time = progress.commit_time;
    }
}

/// Returns two outboxes with the default router.
pub(in crate::wal) fn outboxes() -> Outboxes {
    static OUTBOXES: OnceLock<Outboxes> = OnceLock::new();
    Arc::clone(OUTBOXES.get_or_init(|| with_options(&[])))
}

/// Returns two outboxes that require the `type` column, unless the configuration has been fixed.
pub(super) fn configured(is_config_fixed: bool) -> Outboxes {
    static OUTBOXES: OnceLock<[Outboxes; 2]> = OnceLock::new();
    const PLACEMENT: (&str, &str) = ("table.fields.additional.placement", "type:header:eventType");
    let both = OUTBOXES.get_or_init(|| {
        ["error", "ignore"].map(|missing| with_options(&[PLACEMENT, ("table.field.additional.missing", missing)]))
    });
    Arc::clone(&both[usize::from(is_config_fixed)])
}

/// Like [`configured`], with a schema registry.
pub(super) fn with_registry(is_config_fixed: bool) -> Outboxes {
    static OUTBOXES: OnceLock<[Outboxes; 2]> = OnceLock::new();
    let add_registry = |outbox: &Outbox| Outbox {
        table: outbox.table.clone(),
        router: outbox.router.clone().with_transform(Arc::new(Registry)),
    };
    let both =
        OUTBOXES.get_or_init(|| [false, true].map(|is_fixed| configured(is_fixed).iter().map(add_registry).collect()));
    Arc::clone(&both[usize::from(is_config_fixed)])
}

/// Like [`configured`], with templates that give the same topics, and keys with [`KEY_PREFIX`].
fn with_templates(is_config_fixed: bool) -> Outboxes {
    static OUTBOXES: OnceLock<[Outboxes; 2]> = OnceLock::new();
    let add_templates = |outbox: &Outbox| {
        let mut mapping = outbox.router.mapping().clone();
        mapping.shape.topic = Template::parse("outbox.event.{aggregatetype|lower}").ok();
        mapping.shape.key = Template::parse(&format!("{KEY_PREFIX}{{aggregateid}}")).ok();
        Outbox { table: outbox.table.clone(), router: Router::new(mapping).expect("the templates are valid") }
    };
    let both =
        OUTBOXES.get_or_init(|| [false, true].map(|is_fixed| configured(is_fixed).iter().map(add_templates).collect()));
    Arc::clone(&both[usize::from(is_config_fixed)])
}

fn with_options(pairs: &[(&str, &str)]) -> Outboxes {
    let outbox = |place: usize| {
        let mut mapping = Mapping::from_pairs(pairs.iter().copied()).expect("the options are known").options;
        if place == 1 {
            for (route, topic) in OTHER_ROUTES.into_iter().zip(TOPICS) {
                mapping.route_mapping.topics.insert(route.to_owned(), format!("outbox.event.{topic}"));
            }
        }
        Outbox {
            table: TableName { schema: TABLES[place].1.to_owned(), table: TABLES[place].2.to_owned() },
            router: Router::new(mapping).expect("the topics are valid"),
        }
    };
    Arc::from([outbox(0), outbox(1)])
}

pub(super) fn describe(frame: &Frame) -> String {
    match frame {
        Frame::Keepalive(Keepalive { wal_end, reply_requested: false, .. }) => format!("keepalive {wal_end}"),
        Frame::Keepalive(Keepalive { wal_end, reply_requested: true, .. }) => {
            format!("keepalive {wal_end}, reply requested")
        }
        Frame::XLogData(data) => match Message::parse(&data.data) {
            Ok(Message::Begin(begin)) => format!("BEGIN {}", begin.final_lsn),
            Ok(Message::Commit(commit)) => format!("COMMIT {} ending at {}", commit.commit_lsn, commit.end_lsn),
            Ok(Message::Relation(relation)) => format!("relation {}", relation.id),
            Ok(Message::Insert(insert)) => format!("insert into {}", insert.relation),
            Ok(_) => "another message".to_owned(),
            Err(error) => format!("invalid message: {error}"),
        },
    }
}
