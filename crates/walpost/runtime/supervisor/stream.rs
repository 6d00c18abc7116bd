//! Runs one session on an established connection, and cleans up after it.

use super::pause::PauseWatch;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::{Class as DeliveryClass, Failure};
use walpost_core::port::{Sink, TransactionalSink as _};
use walpost_core::position::Checkpoint;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::logged;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::session::{self, Cause, End, Session, Start};
use walpost_postgres::admin::synchronous::Conflict;
use walpost_postgres::client::error::{Class, Error as PostgresError};
use walpost_postgres::client::sql;

use super::connect::Connection;
use super::continuity::Checker;
use super::decide::AttemptEnd;
use super::horizon::HorizonKeeper;
use super::progress::{LastSession, Unfinished};
use super::protocol::{Reassembled, Switch};
use super::replicated::Replicated;
use super::unlisted::{Unlisted, Watched};
use super::walsender::Loss;
use super::watches::{StopReason, Subjects};
use super::{Supervisor, attachments, busy, synchronous};
use crate::backends::checkpoint::AnyStore;
use crate::backends::dlq::AnyDlq;
use crate::runtime::driver::{Checkpointer, DlqWriter, Driven, Signals, SinkLimits, Workers, drive};
use crate::runtime::signals::within_deadline;
use crate::telemetry::events;

/// How long a stopping relay waits for the sink to reset.
const RESET_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns whether the server refuses to go on, so that no other instance can get past this point either.
fn is_refusal(error: &PostgresError) -> bool {
    matches!(error.class(), Class::NeedsOperator | Class::Undecodable)
}

/// A session that has ended.
struct Stopped {
    driven: Driven<PostgresError>,
    /// Set if the relay asked it to stop.
    reason: Option<StopReason>,
    /// Set if the relay closed the stream at once. That can also happen while the session is stopping.
    loss: Option<Loss>,
}

/// Why the relay itself has ended a session, which the session sees only as "stopped" or "the source was lost".
enum OwnAction {
    /// An outbox is no longer published.
    Unpublished(Finding),
    /// The next session needs the other protocol, other unlisted tables, or other pauses.
    StreamChanged,
    PartitionAttached,
    /// The relay had become a synchronous standby.
    Paused(Conflict),
    /// The server has not confirmed in time that the relay still has the slot.
    LeaseEnded,
}

impl Supervisor {
    fn own_action(&self, stopped: &mut Stopped, has_stream_changed: bool) -> Option<OwnAction> {
        let goes_on = !self.stop.is_asked();
        let needs_new_stream = has_stream_changed && stopped.loss.is_none() && goes_on;
        match (&stopped.driven.end.cause, stopped.reason.take()) {
            (Cause::Stopped, Some(StopReason::Unpublished(finding))) => Some(OwnAction::Unpublished(finding)),
            (Cause::Stopped | Cause::SourceLost, _) if needs_new_stream => Some(OwnAction::StreamChanged),
            (Cause::Stopped, Some(StopReason::PartitionAttached)) if goes_on => Some(OwnAction::PartitionAttached),
            (Cause::SourceLost, _) => match stopped.loss.take()? {
                Loss::Synchronous(conflict) => Some(OwnAction::Paused(conflict)),
                Loss::Silent => Some(OwnAction::LeaseEnded),
                Loss::Released => None,
            },
            _ => None,
        }
    }

    /// Streams until the session ends, and returns why it ended.
    pub(super) async fn stream(&mut self, connection: Connection, on_first_stream: &impl Fn()) -> AttemptEnd {
        self.announce(&connection, on_first_stream);
        let pauses = connection.pauses.clone();
        let schema = connection.schema.clone();
        self.session_settings.paused = pauses.paused();
        let Connection { sql, stream, store, dlq_store, checkpoint, beginning, server, attachments, .. } = connection;
        let start = beginning.position;
        let epoch = checkpoint.epoch;
        let marker = self.set_marker(&sql, &checkpoint);
        let workers = self.start_workers(&sql, store, checkpoint, dlq_store);
        let unlisted =
            Unlisted::new(&sql, self.configured.clone(), connection.unlisted, connection.awaited, &beginning);
        let mut session = self.new_session(beginning, &workers, &unlisted);
        self.recorder.streaming(&session);
        self.recorder.status().show_pauses(&pauses);
        let settings = self.settings.clone();
        let status = self.recorder.status().clone();
        let last_check = self.watches.last_check();
        let checker =
            Checker { sql: &sql, settings: &settings, attachments: &attachments, status: &status, last: &last_check };
        let mut horizon = HorizonKeeper::new(checker, &server, connection.sample);
        let switch = Switch::default();
        let stream = Reassembled::new(stream, connection.reassembler, &sql, &switch);
        let stream =
            unlisted.watch(Replicated::new(stream, &sql, server.timeline, self.walsender.has_standbys.clone()));
        let walsender = self.walsender.pid;
        let pauses = PauseWatch { sql: &sql, settings: &settings, status: &status, applied: &pauses, schema: &schema, walsender };
        let mut stopped = self.drive(&mut session, stream, workers, &mut horizon, checker, &pauses).await;
        let end = &stopped.driven.end;
        if marker.finish(&sql, end).await {
            self.milestones.is_marked = false;
        }
        if !matches!(stopped.reason, Some(StopReason::PartitionAttached)) {
            attachments::check_at_end(&sql, &settings, &attachments).await;
        }
        // After an outbox has left the publication, the stream proves nothing about its rows.
        if end.cause == Cause::Stopped && !matches!(stopped.reason, Some(StopReason::Unpublished(_))) {
            horizon.finish(&session).await;
        }
        let is_fenced = self.sink.is_fenced();
        self.finish_session(&session, start, end, LastSession::of(end, &server, epoch));
        self.report_unfinished_divergence_check(&session, start, &stopped.driven);
        let lost_sink = if end.needs_reset { self.reset_sink().await } else { None };
        // The stream also closes itself for these changes, so the stop reason does not show all of them.
        let has_pause_changed = matches!(stopped.reason, Some(StopReason::PauseChanged));
        let has_stream_changed = self.switch_protocol(&switch) || unlisted.has_changed() || has_pause_changed;
        let is_reopening = self.reopens_at_once(&session, start);
        if has_stream_changed || is_reopening {
            self.await_release(&sql).await;
        }
        let own_action = self.own_action(&mut stopped, has_stream_changed);
        match main_cause(stopped.driven, is_fenced, lost_sink) {
            AttemptEnd::Session { cause: Cause::Aborted(..), .. } if is_reopening => AttemptEnd::CommitRepeated,
            ending => self.attribute(ending, own_action, &session).await,
        }
    }

    /// Replaces the session's view of its end with the real cause.
    async fn attribute(&mut self, ending: AttemptEnd, own_action: Option<OwnAction>, session: &Session) -> AttemptEnd {
        match (ending, own_action) {
            (AttemptEnd::Session { .. }, Some(OwnAction::Unpublished(finding))) => AttemptEnd::Unpublished(finding),
            (AttemptEnd::Session { .. }, Some(OwnAction::StreamChanged)) => AttemptEnd::StreamChanged,
            (AttemptEnd::Session { .. }, Some(OwnAction::PartitionAttached)) => AttemptEnd::PartitionAttached,
            (AttemptEnd::Session { cause: Cause::SourceLost, source_error: Some(error), .. }, _)
                if error.class() == Class::Undecodable =>
            {
                // The process is about to exit, so no later session can use the in-memory progress.
                self.save_progress().await;
                AttemptEnd::Undecodable { error, received: session.received(), commit: session.open_commit() }
            }
            (AttemptEnd::Session { .. }, Some(OwnAction::Paused(conflict))) => {
                // `drive` has logged it.
                self.waits.set_reason(&conflict.problem());
                self.pause_for(conflict)
            }
            (AttemptEnd::Session { unfinished, source_error, .. }, Some(OwnAction::LeaseEnded)) => {
                AttemptEnd::Session { cause: Cause::Silent, unfinished, source_error }
            }
            (ending, _) => ending,
        }
    }

    /// Logs that the server refused to send the WAL before `start`, which the divergence check reads.
    fn report_unfinished_divergence_check(&self, session: &Session, start: Lsn, driven: &Driven<PostgresError>) {
        if session.confirmed() < start && driven.source_error.as_ref().is_some_and(is_refusal) {
            events::not_retraced(self.settings.slot().as_str(), start);
        }
    }

    /// Returns whether the sink only needs a new epoch, after a session that began at `start`.
    ///
    /// A session without progress counts as failed. Otherwise the relay would reconnect forever, without a warning or a
    /// delay, if every commit were repeated.
    pub(super) fn reopens_at_once(&self, session: &Session, start: Lsn) -> bool {
        self.sink.needs_reopening() && session.checkpointed_position() > start
    }

    fn new_session(&self, start: Start, workers: &Workers, unlisted: &Unlisted<'_>) -> Session {
        let settings = session::Settings { awaits_stop: self.awaits_stop, ..self.session_settings.clone() };
        let start = Start { unlisted_tables: unlisted.tables.clone(), ..workers.complete(start) };
        Session::new(settings, self.settings.all_outboxes().clone(), start, self.clock.now())
    }

    fn announce(&mut self, connection: &Connection, on_first_stream: &impl Fn()) {
        let Connection { store, beginning, server, .. } = connection;
        tracing::info!(code = "streaming",
            position = %beginning.position,
            timeline = server.timeline.0,
            slot = %self.settings.slot(),
            checkpoint = store.place(),
            "streaming"
        );
        self.waits.clear_reason();
        self.waits.reset_slot_checks();
        self.walsender.last_conflict = None;
        if !self.milestones.has_streamed {
            self.milestones.has_streamed = true;
            on_first_stream();
        }
    }

    /// Starts the session's background tasks.
    fn start_workers(
        &self,
        sql: &sql::Session,
        store: AnyStore,
        checkpoint: Checkpoint,
        dlq_store: Option<AnyDlq>,
    ) -> Workers {
        let checkpointer = if self.sink.is_transactional() {
            Checkpointer::of_sink(checkpoint)
        } else {
            Checkpointer::start(store, checkpoint, |error| !error.is_retried_while_streaming())
        };
        let is_overtaking = !self.session_settings.dlq_policy.is_parking();
        let dlq_writer = dlq_store.map(|store| DlqWriter::of(store, is_overtaking));
        let describer = crate::runtime::driver::describer_for(&self.settings, sql.endpoint(), self.seed);
        Workers { checkpointer, describer, dlq_writer }
    }

    /// Drives the session to its end.
    async fn drive(
        &mut self,
        session: &mut Session,
        stream: Watched<'_, Replicated<'_, Reassembled<'_>>>,
        workers: Workers,
        horizon: &mut HorizonKeeper<'_>,
        checker: Checker<'_>,
        pauses: &PauseWatch<'_>,
    ) -> Stopped {
        let Checker { sql, status, .. } = checker;
        let mut watcher = sql.watcher();
        let session_ended = async {
            let reason = watcher.ended().await.problem();
            tracing::warn!(
                code = "postgres_session_lost",
                reason = logged::reason(reason),
                "the SQL session ended; closing the stream so that it cannot delay a server shutdown"
            );
        };
        let watch = self.walsender_watch();
        let source = self.settings.source();
        let walsender = self.walsender.pid;
        let busy_limit = &mut self.walsender.busy_limit;
        let monitor = busy::Monitor::default();
        let mut loss = None;
        // The driver closes the stream as soon as this completes.
        let server_gone = async {
            tokio::select! {
                () = session_ended => {}
                found = watch.loss(sql) => {
                    if let Loss::Synchronous(conflict) = loss.insert(found) {
                        synchronous::report(status, conflict);
                    }
                }
                never = monitor.run(sql, walsender, source.wal_sender_timeout(), busy_limit) => match never {},
            }
        };
        let switch = stream.stream.stream.switch;
        let fallback_position = self.walsender.fallback_position;
        let subjects = Subjects { checker, switch, unlisted: stream.unlisted, fallback_position, pauses };
        let mut reason = None;
        let stop = async {
            reason = Some(self.watches.run(subjects, horizon, self.stop.clone()).await);
            horizon.prepare_stop().await;
        };
        let signals = Signals { stop, server_gone, recorder: &mut self.recorder };
        let room = || switch.room(self.session_settings.max_bytes);
        let limits = SinkLimits { room, stop: Some(self.stop.clone()), may_drain: is_refusal };
        let driven = drive(session, monitor.wrap(stream), &mut self.sink, workers, signals, self.clock, limits).await;
        Stopped { driven, reason, loss }
    }

    /// Logs the end of a session that began at `start`, and keeps the state that the next one needs.
    fn finish_session(&mut self, session: &Session, start: Lsn, end: &End, last_session: LastSession) {
        // Any progress resets the backoff, even through WAL without outbox rows. In exactly-once mode only committed
        // progress counts, because the rest is received again.
        let reached = if self.sink.is_transactional() { session.checkpointed_position() } else { session.received() };
        // Progress in the bisection counts too: each bad row aborts a transaction, and the next attempt differs.
        if reached > start || self.carryover.has_bisection_advanced(end) {
            self.waits.reset_retries();
        }
        self.carryover.keep_stream(end, last_session);
        self.open_dead_letters = session.open_dead_letters();
        events::ended(session, end);
        self.recorder.ended(session);
    }

    /// Resets the sink, which must succeed before the next session starts. After a stop request, gives up on a sink
    /// that is stuck, such as a pipe without a reader. Returns the failure if the sink has failed permanently.
    pub(super) async fn reset_sink(&mut self) -> Option<Failure> {
        let mut stop = self.stop.clone();
        loop {
            let given_up = async {
                stop.asked().await;
                sleep(within_deadline(RESET_TIMEOUT)).await;
            };
            let outcome = tokio::select! {
                outcome = self.sink.reset() => outcome,
                () = given_up => return None,
            };
            let Err(failure) = outcome else { return None };
            if failure.class == DeliveryClass::Configuration {
                return Some(failure);
            }
            events::reset_failed(&failure);
            if self.stop.is_asked() {
                return None;
            }
            let wait = self.waits.next_retry();
            self.wait(wait).await;
        }
    }
}

/// Picks the main cause from everything that was reported when a session ended.
pub(super) fn main_cause(driven: Driven<PostgresError>, is_fenced: bool, lost_sink: Option<Failure>) -> AttemptEnd {
    let unfinished = Unfinished::of(&driven.end);
    let Driven { end: End { cause, .. }, source_error, sink_error } = driven;
    if is_fenced && let Cause::Aborted(_, failure) = &cause {
        return AttemptEnd::Fenced(failure.clone());
    }
    match (cause, lost_sink.or(sink_error)) {
        // This says more than the sink's fatal error, because it identifies the rejected record.
        (cause @ Cause::Undeliverable(..), _) => AttemptEnd::Session { cause, unfinished, source_error },
        (_, Some(failure)) => AttemptEnd::Sink(failure),
        (cause, None) => AttemptEnd::Session { cause, unfinished, source_error },
    }
}
