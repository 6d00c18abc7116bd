//! The state machine of one replication connection.
//!
//! A session does no I/O. The driver passes it frames, delivery reports and the current time. The driver then calls
//! [`Session::poll`] and performs each returned [`Action`], until `poll` returns `None`.
//!
//! A session lasts for one connection, so no stale relation, open transaction or late delivery report can affect the
//! next one. Only the state in [`End`] carries over, through the next session's [`Start`].
//!
//! A session has three parts:
//!
//! - `Decoder` turns frames into routed rows.
//! - `Dispatcher` publishes or dead-letters the rows. It does not depend on their source.
//! - [`Feedback`] schedules checkpoints and confirms them to the server.
//!
//! # Terms
//!
//! A row is *settled* when it is acknowledged by the sink or dead-lettered, and *pending* until then. A session tracks
//! four WAL positions:
//!
//! | position | meaning |
//! |---|---|
//! | received | the end of the WAL that has been decoded |
//! | watermark | every row before it is settled |
//! | checkpointed | the last watermark that is durable in the checkpoint store |
//! | confirmed | the last position reported to the server, which may discard the WAL before it |
//!
//! In *exactly-once mode* ([`Settings::transactions`]), the sink commits records, dead letters and the checkpoint in
//! one Kafka transaction. A *source transaction* is a PostgreSQL transaction.
//!
//! # Invariants
//!
//! The simulation checks all of these. A few, such as the first, also have a `debug_assert`.
//!
//! 1. `confirmed ≤ checkpointed ≤ watermark ≤ received`, and none of them ever decreases.
//! 2. The watermark moves only to a commit's end LSN, or to a keepalive's WAL end while no row is pending.
//! 3. A ticket settles at most once.
//! 4. Records are published in WAL order. Only unacknowledged records are published again.
//! 5. Pending rows never exceed [`Settings::max_records`] or [`Settings::max_bytes`], except for a single row that is
//!    larger than the byte limit. Pending rows and the settled rows after them total at most four times `max_records`.
//! 6. A frame is either applied completely or ends the session.
//! 7. Every COMMIT matches the preceding BEGIN.
//! 8. No frame is accepted while an outbox awaits its description. So every row is read with its table's latest
//!    `Relation` message and the description for that message.
//!    Nor is one accepted while a row waits for its registered schema, or for a lookup of its table's current name,
//!    or after a row of an unlisted table that cannot be deferred.
//! 9. A dead-lettered row settles only after its dead letter is durable. In exactly-once mode, the dead letter and the
//!    checkpoint after it become durable together. While a key has an open dead letter, no later row of that key is
//!    published, unless the policy allows overtaking.
//! 10. In exactly-once mode, only a commit writes a checkpoint. A commit happens only at the end of a source
//!     transaction, and covers all records, dead letters and conclusions passed to the sink. Nothing is passed to the
//!     sink while a commit is in progress.
//! 11. In exactly-once mode, a replayed record and the conclusion that it was sent commit together. A dead letter that
//!     was sent or dropped is never replayed again.
//! 12. If delivery is blocked in the middle of a source transaction, the open Kafka transaction is aborted after a
//!     grace period.
//! 13. If the stream starts before the start position, the slot does not advance and no row is published until the WAL
//!     up to that position has passed the divergence check (see [`Diverged`]).
//! 14. Once another instance may have the slot, no record is published and no row is dead-lettered, and the sink
//!     abandons the records that it has not sent.

mod api;
mod commit;
mod decoder;
mod deferring;
mod divergence;
mod outcomes;
mod pages;
mod renames;
mod schema_wait;
mod shutdown;
#[cfg(test)]
pub(super) mod simulation;
mod status;
#[cfg(test)]
mod tests;

pub use api::{Action, Cause, End, Settings};
use decoder::Decoder;
pub use decoder::LossyValues;
pub use divergence::Diverged;
pub use outcomes::{Counters, Notice, SessionError};
use schema_wait::Wait;
use shutdown::Loss;
pub use status::View;

pub use crate::delivery::bisection::Bisection;
use crate::delivery::dispatcher::{Dispatcher, ReadAhead};
use crate::delivery::dlq_tracker::DlqTracker;
use crate::delivery::ledger::{Item, Ledger, Origin};
use crate::delivery::throttle::Throttle;
use crate::delivery::topic_queues::TopicQueues;
use crate::delivery::transaction::SinkTransaction;
pub use crate::delivery::transaction::TransactionLimits;
use crate::diagnostics::failure::Failure;
use crate::dlq::{DeadLetterId, Inventory, Marked};
use crate::port::{Delivery, Refusal, Ticket, Window};
use crate::problem::Problem;
use crate::protocol::frame::Frame;
use crate::protocol::lsn::Lsn;
use crate::router::outbox::Outboxes;
use crate::router::row_fields::RowFields;
use crate::table::description::Description;
use crate::time::{Moment, Timestamp};
use crate::util::backoff::Backoff;
use crate::wal::feedback::Feedback;
pub use crate::wal::resume::Start;

/// The state machine of one replication connection. The [module documentation](self) lists its invariants.
#[derive(Debug)]
pub struct Session {
    settings: Settings,
    decoder: Decoder,
    dispatcher: Dispatcher<Lsn>,
    feedback: Feedback,
    /// The open Kafka transaction. Set only in exactly-once mode.
    sink_transaction: Option<SinkTransaction>,
    phase: Phase,
    /// Set once the stream has ended.
    loss: Option<Loss>,
    heard_at: Moment,
    polled_at: Moment,
    /// Whether the server was asked for a reply and has sent nothing since.
    is_reply_pending: bool,
    /// Set while replays wait for a schema.
    replay_wait: Option<Wait>,
    /// How to read the rows of topic queues, by their `Relation` message.
    layouts: pages::Layouts,
    /// Whether the rows of a page have entered the ledger since the last poll.
    has_new_page: bool,
}

/// The lifecycle of a session.
#[derive(Debug)]
enum Phase {
    Running,
    /// The session starts no new source transaction, and drains pending rows until the deadline.
    Ending {
        cause: Cause,
        deadline: Moment,
    },
    Ended,
}

impl Session {
    /// Creates a session for a connection that has just started streaming.
    #[must_use]
    pub fn new(settings: Settings, outboxes: Outboxes, mut start: Start, now: Moment) -> Self {
        let inventory = std::mem::take(&mut start.inventory);
        let ledger = Ledger::new(start.first_ticket, start.position, start.commit_time);
        let backoff =
            |part| Backoff::new(settings.retry_initial, settings.retry_ceiling, start.seed.wrapping_add(part));
        let mut dlq = DlqTracker::new(settings.dlq_policy.clone(), inventory, backoff(2));
        dlq.fields = RowFields::new(&outboxes);
        dlq.table_names = std::mem::take(&mut start.dlq_table_names);
        let defers = start.deferral.is_configured;
        dlq.deferral = std::mem::take(&mut start.deferral);
        let queues = std::mem::take(&mut dlq.deferral.queues);
        dlq.topics = TopicQueues::new(queues, settings.topic_limits.clone(), settings.isolates_keys);
        if settings.paused.everything {
            dlq.topics.stop();
        }
        let capacity = Window { records: settings.max_records, bytes: settings.max_bytes };
        let mut dispatcher = Dispatcher::new(ledger, dlq, backoff(0), capacity);
        if settings.transactions.is_some() {
            let mut bisection = std::mem::take(&mut start.bisection);
            bisection.retain_rows(|row| row.commit_lsn >= start.position);
            // On another timeline, the same LSN can hold another row.
            bisection.retain_rows(|row| row.timeline == start.timeline);
            dispatcher.enable_transactions(bisection);
        }
        dispatcher.throttle = Throttle::new(settings.rate_limit);
        dispatcher.read_ahead = ReadAhead::new(settings.drain_timeout / 2);
        dispatcher.retry_limits = settings.retry_limits;
        dispatcher.set_isolates_keys(settings.isolates_keys);
        dispatcher.addresses_by_key = settings.addresses_by_key;
        dispatcher.pause_topics(&settings.paused.topics);
        let mut decoder = Decoder::new(outboxes, settings.dlq_policy.on_bad_row, &start);
        decoder.catalog.unlisted.tables = std::mem::take(&mut start.unlisted_tables);
        decoder.defers_unlisted = defers;
        if settings.follows_renames {
            decoder.catalog.follow_renames();
        }
        Self {
            decoder,
            dispatcher,
            feedback: Feedback::new(settings.feedback.clone(), &start, now),
            sink_transaction: settings.transactions.clone().map(SinkTransaction::new),
            phase: Phase::Running,
            loss: None,
            heard_at: now,
            polled_at: now,
            is_reply_pending: false,
            replay_wait: None,
            layouts: pages::Layouts::new(),
            has_new_page: false,
            settings,
        }
    }

    /// Returns whether the driver may call [`receive`](Self::receive). If not, the driver must keep the next frame.
    #[must_use]
    pub fn wants_frames(&self) -> bool {
        self.is_reading() && self.dispatcher.has_room() && !self.decoder.is_paused()
    }

    /// Reads no further ahead than the [window](crate::port::Sink::window) that the sink asks for. The limits of the
    /// [`Settings`] apply in any case.
    pub fn set_window(&mut self, window: Window) {
        self.dispatcher.set_window(window);
    }

    /// Reports what the source's uncommitted rows leave of the limits. Call [`set_window`](Self::set_window) after it.
    pub fn set_room(&mut self, room: Window) {
        self.dispatcher.set_room(room);
    }

    /// Reports that the broker is unreachable, so that this time counts toward no retry limit.
    pub fn note_outage(&mut self) {
        self.dispatcher.bisection.note_outage();
    }

    /// Returns whether the session cannot publish more until the sink reports earlier records. The driver then calls
    /// [`Sink::hurry`](crate::port::Sink::hurry). Valid once [`poll`](Self::poll) has returned `None`.
    #[must_use]
    pub fn is_waiting_for_sink(&self) -> bool {
        !self.wants_frames() || self.dispatcher.ledger.has_waiting()
    }

    /// Applies the next frame of the stream. A frame that cannot be applied ends the session with [`Cause::Broken`].
    pub fn receive(&mut self, frame: &Frame, now: Moment) {
        if !self.wants_frames() {
            return self.end(Cause::Broken(SessionError::NotReady), now);
        }
        self.heard(now);
        let applied = match frame {
            Frame::XLogData(data) => self.decoder.apply(data, &mut self.dispatcher.ledger).map(|item| {
                if let Some(item) = item {
                    self.admit(item);
                }
            }),
            Frame::Keepalive(keepalive) => {
                if keepalive.reply_requested {
                    self.feedback.reply_requested();
                }
                self.decoder.on_keepalive(keepalive, &mut self.dispatcher.ledger)
            }
        };
        if !self.decoder.is_checking_divergence() {
            self.feedback.divergence_check_passed();
        }
        if let Err(error) = applied {
            self.end(Cause::Broken(error), now);
        }
        self.check_invariants();
    }

    /// Passes a row to the dispatcher, unless the DLQ shows that an earlier session has settled it.
    #[inline]
    fn admit(&mut self, item: Item) {
        let standalone_end = self.decoder.standalone_end.take();
        let dlq = &mut self.dispatcher.dlq;
        if (!dlq.deferral.in_wal_order.is_empty() || dlq.topics.may_have_settled_rows())
            && let Origin::Log(row) = &item.origin
            && (dlq.is_settled(item.identity, row) || dlq.is_settled_by_topic(&item))
        {
            return self.decoder.count_as_skipped();
        }
        self.dispatcher.standalone_end = standalone_end;
        self.dispatcher.admit(item);
    }

    /// Reports that the sink did not accept the record of an [`Action::Publish`].
    pub fn refused(&mut self, ticket: Ticket, refusal: Refusal, now: Moment) {
        let was_offered = self.dispatcher.ledger.is_in_flight(ticket);
        let failure = match &refusal {
            Refusal::Full => None,
            Refusal::Failed(failure) => Some(failure.clone()),
        };
        self.dispatcher.refused(ticket, refusal, now);
        self.end_on_fatal_error(now);
        if !was_offered {
            return;
        }
        let Some(transaction) = &mut self.sink_transaction else { return };
        transaction.undo_add();
        // A sink that needs a reset has lost the open transaction.
        if let Some(failure) = failure
            && self.dispatcher.is_resetting()
        {
            self.fail_transaction(failure, now);
        }
    }

    /// Reports that a transactional sink did not accept an [`Action::DeadLetter`] or [`Action::Conclude`].
    pub fn dlq_write_refused(&mut self, refusal: Refusal, now: Moment) {
        let Some(transaction) = &mut self.sink_transaction else { return };
        transaction.undo_add();
        self.dispatcher.retry_dlq_soon(now);
        if let Refusal::Failed(failure) = refusal {
            self.fail_transaction(failure, now);
        }
    }

    /// Passes on a delivery report from the sink. Returns the commit time of an acknowledged row. A replay has none.
    pub fn delivery_reported(&mut self, delivery: Delivery, now: Moment) -> Option<Timestamp> {
        let failed = self.transactional_failure(&delivery);
        let committed = self.dispatcher.delivery_reported(delivery, now);
        self.end_on_fatal_error(now);
        if let Some((identity, failure)) = failed {
            self.abort(identity, failure, now);
        }
        self.abort_failed_transaction(now);
        self.check_invariants();
        committed
    }

    /// Answers an [`Action::Describe`] of this session. The description must have been read after the request. An
    /// unrequested description is ignored.
    pub fn described(&mut self, relation: u32, description: &Description) {
        // If a `Relation` message arrived after the replays' request, it needs a newer description and gets its own.
        if self.dispatcher.dlq.awaits_description_of(relation) {
            let decoder = &mut self.decoder;
            let pending = self.dispatcher.route_replays(relation, |entry| decoder.reroute(entry, description));
            self.replay_wait =
                pending.map(|problem| Wait::for_replays(&problem, self.replay_wait.as_ref(), self.polled_at));
            return self.describe_page(relation, description);
        }
        self.decoder.described(relation, description);
        self.apply_deferred();
    }

    /// Applies the insert that waited for its table's description or name. An ending session leaves it to the next.
    fn apply_deferred(&mut self) {
        let Some(frame) = self.decoder.take_deferred() else { return };
        if !self.is_reading() {
            return;
        }
        match self.decoder.apply(&frame, &mut self.dispatcher.ledger) {
            Ok(Some(item)) => self.admit(item),
            Ok(None) => {}
            Err(error) => self.end(Cause::Broken(error), self.polled_at),
        }
    }

    /// Returns the values that records did not preserve since the last call.
    pub fn take_lossy_values(&mut self) -> LossyValues {
        self.decoder.take_lossy_values()
    }

    /// Reports that the dead letter of an [`Action::DeadLetter`] is durable. `is_new` is false if the store already had
    /// it.
    pub fn dead_lettered(&mut self, ticket: Ticket, is_new: bool) {
        self.dispatcher.dead_lettered(ticket, is_new);
        self.check_invariants();
    }

    /// Reports that the conclusion of an [`Action::Conclude`] is durable.
    pub fn concluded(&mut self, id: DeadLetterId) {
        self.dispatcher.dlq.concluded(id);
    }

    /// Answers an [`Action::TakeInventory`].
    pub fn inventoried(&mut self, inventory: Inventory) {
        let next_ticket = self.dispatcher.ledger.next_ticket();
        self.dispatcher.dlq.inventoried(inventory, next_ticket);
    }

    /// Reports that the DLQ store failed. The session repeats all unanswered DLQ actions after a backoff.
    pub fn dlq_failed(&mut self, cause: Problem, now: Moment) {
        self.dispatcher.dlq.store_failed(cause, now);
    }

    /// Returns whether exactly-once mode is on. [`Action::DeadLetter`] and [`Action::Conclude`] then go to the sink.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        self.sink_transaction.is_some()
    }

    /// Returns whether the driver should poll the DLQ store for marks: a dead letter is open, and no replay is active.
    #[must_use]
    pub fn wants_marked(&self) -> bool {
        matches!(self.phase, Phase::Running) && !self.settings.paused.everything && self.dispatcher.dlq.wants_marked()
    }

    /// Accepts the result of [`DeadLetters::marked`](crate::port::DeadLetters::marked).
    ///
    /// Replays do not count toward the limits on pending rows. A session that ends forgets its replays, which stay
    /// marked in the store.
    pub fn replay(&mut self, marked: Vec<Marked>) {
        if matches!(self.phase, Phase::Running) {
            self.dispatcher.replay(marked, self.polled_at);
        }
    }

    /// Reports the outcome of an [`Action::ResetSink`].
    pub fn sink_reset(&mut self, outcome: Result<(), Failure>, now: Moment) {
        self.dispatcher.sink_reset(outcome, now);
        self.end_on_fatal_error(now);
    }

    /// Reports that the checkpoint of an [`Action::Checkpoint`] is durable.
    pub fn checkpointed(&mut self) {
        self.feedback.checkpointed();
        self.check_invariants();
    }

    /// Reports that the checkpoint of an [`Action::Checkpoint`] failed. The session retries it after a backoff.
    pub fn checkpoint_failed(&mut self, now: Moment) {
        self.feedback.checkpoint_failed(now);
    }

    /// Reports the outcome of an [`Action::Commit`]. A failure ends the session, because the transaction's records are
    /// no longer in memory.
    pub fn committed(&mut self, outcome: Result<(), Failure>, now: Moment) {
        match outcome {
            Ok(()) => {
                self.feedback.checkpointed();
                if let Some(transaction) = &mut self.sink_transaction {
                    transaction.committed();
                }
                let position = self.feedback.checkpointed_position();
                self.dispatcher.committed(|row| row.commit_lsn >= position);
            }
            Err(failure) => {
                self.feedback.checkpoint_failed(now);
                self.abort(None, failure, now);
            }
        }
        self.check_invariants();
    }

    /// Reports that the stream has ended, and that another instance may have the slot. That instance publishes the
    /// pending rows and then newer ones, so a further attempt from here could end a key on an old event.
    pub fn slot_lost(&mut self, now: Moment) {
        self.source_lost(now);
        self.stop_publishing();
    }

    /// Reports that the stream has ended at a point that no other instance can pass. The pending rows are still
    /// settled.
    pub fn source_lost(&mut self, now: Moment) {
        self.loss.get_or_insert(Loss::Source);
        self.end(Cause::SourceLost, now);
    }

    /// Starts a graceful stop. The session reads the rest of the open source transaction, drains pending rows, writes a
    /// last checkpoint and confirms it.
    pub fn stop(&mut self, now: Moment) {
        self.end(Cause::Stopped, now);
    }

    /// Returns the next action, or `None` if there is nothing to do until the next input or the
    /// [`deadline`](Self::deadline). Always returns `None` after [`Action::End`].
    pub fn poll(&mut self, now: Moment) -> Option<Action<'_>> {
        self.watch_sleep(now);
        if matches!(self.phase, Phase::Ended) {
            return None;
        }
        self.watch_silence(now);
        if self.has_settled_until_stop_at() && !self.settings.awaits_stop {
            self.stop(now);
        }
        if self.decoder.schema_wait.is_some() {
            self.retry_schema_wait(now);
        }
        if let Some(action) = self.next_rename_action() {
            return Some(action);
        }
        let age = self.sink_transaction.as_mut().and_then(|transaction| transaction.take_age_warning(now));
        let age = age.map(|(age, timeout)| Notice::GroupOld(age, timeout));
        if let Some(notice) = age.or_else(|| self.decoder.take_notice()) {
            return Some(Action::Notice(notice));
        }
        if !self.is_past_deadline(now) {
            if self.take_stream_describe_request() {
                return self.decoder.undescribed().map(|(relation, table)| Action::Describe(relation, table));
            }
            if self.take_replay_describe_request() {
                return self.dispatcher.dlq.undescribed().map(|(relation, table)| Action::Describe(relation, table));
            }
            // In exactly-once mode, a failure ends the session, and the sink is reset before the next one.
            if self.sink_transaction.is_none() && self.dispatcher.take_reset(now) {
                return Some(Action::ResetSink);
            }
            // The store then works on the next page while this one is published.
            if std::mem::take(&mut self.has_new_page)
                && let Some(command) = self.next_dlq_command(now)
            {
                return self.dlq_action(command, now);
            }
            if let Some(ticket) = self.next_publication(now) {
                return self.dispatcher.record(ticket).map(|record| Action::Publish(ticket, record));
            }
            if let Some(command) = self.next_dlq_command(now) {
                return self.dlq_action(command, now);
            }
            self.watch_hold(now);
        }
        if let Some(progress) = self.poll_progress(now) {
            return Some(if self.sink_transaction.is_some() {
                Action::Commit(progress)
            } else {
                Action::Checkpoint(progress)
            });
        }
        if let Some(status) = self.feedback.poll_status(now) {
            self.check_invariants();
            return Some(Action::Confirm(status));
        }
        self.poll_end(now).map(Action::End)
    }

    /// Returns when to poll again if no input arrives first.
    #[must_use]
    pub fn deadline(&self, now: Moment) -> Moment {
        let watermark = self.dispatcher.ledger.watermark();
        let feedback = match self.checkpoint_urgency(now) {
            Some(urgency) => self.feedback.deadline(watermark, urgency, now),
            None => self.feedback.deadline_of_status(now),
        };
        let transaction_timers = self
            .sink_transaction
            .iter()
            .flat_map(|transaction| [transaction.warn_at(), transaction.hold_ends_at()])
            .flatten();
        let phase = match &self.phase {
            Phase::Running => self.heard_at.after(self.silence_step()),
            Phase::Ending { deadline, .. } => *deadline,
            Phase::Ended => now,
        };
        // Poll at least this often, whatever the configured intervals, so that a longer gap proves that the process was
        // suspended.
        let awake = self.polled_at.after(self.settings.silence_timeout / 2);
        self.dispatcher
            .deadline(now)
            .into_iter()
            .chain(transaction_timers)
            .chain(self.schema_retry_at())
            .chain(self.replay_wait.as_ref().map(|wait| wait.retry_at).filter(|at| *at > now))
            .chain([feedback, phase])
            .fold(awake, Moment::min)
    }

    fn has_reached_stop_at(&self) -> bool {
        self.settings.stop_at.is_some_and(|position| self.received() >= position) && !self.decoder.is_in_transaction()
    }

    /// The drain timeout begins only then, so that a slow sink has all the time that it needs.
    fn has_settled_until_stop_at(&self) -> bool {
        let is_settled = || self.pending().records == 0 && self.dispatcher.overflow().is_none();
        matches!(self.phase, Phase::Running) && self.has_reached_stop_at() && is_settled()
    }

    /// Returns whether the session still reads frames, even if it has no room for one at the moment.
    fn is_reading(&self) -> bool {
        match &self.phase {
            _ if self.settings.paused.everything => false,
            Phase::Running => !self.has_reached_stop_at() || self.decoder.is_checking_divergence(),
            // A stop finishes the open source transaction, so that a restart publishes no duplicates. It also finishes
            // the divergence check, so that the position can be confirmed. It does not wait for a held row.
            Phase::Ending { cause: Cause::Stopped, .. } => {
                let is_unfinished = self.decoder.is_in_transaction() || self.decoder.is_checking_divergence();
                self.loss.is_none() && is_unfinished && self.decoder.hold().is_none()
            }
            Phase::Ending { .. } | Phase::Ended => false,
        }
    }

    /// Returns whether to request a description for the stream. Only one request is outstanding at a time, so that
    /// answers cannot be confused.
    fn take_stream_describe_request(&mut self) -> bool {
        self.is_reading() && !self.dispatcher.dlq.is_awaiting_description() && self.decoder.take_describe_request()
    }

    fn take_replay_describe_request(&mut self) -> bool {
        let may_request = matches!(self.phase, Phase::Running) && !self.decoder.is_awaiting_description();
        may_request
            && self.replay_wait.as_ref().is_none_or(|wait| self.polled_at >= wait.retry_at)
            && self.dispatcher.dlq.take_describe_request()
    }

    fn check_invariants(&self) {
        debug_assert!(self.confirmed() <= self.checkpointed_position(), "confirmed before it was durable");
        debug_assert!(self.checkpointed_position() <= self.watermark(), "checkpointed before it was settled");
        debug_assert!(self.watermark() <= self.received(), "settled before it was received");
    }
}
