//! Runs one session on an established connection, and cleans up after it.

use super::pause::PauseWatch;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::{Class as DeliveryClass, Failure};
use walpost_core::port::{Sink, TransactionalSink as _};
use walpost_core::position::Checkpoint;
use walpost_core::problem::logged;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::ending::{Ending, Interruption, Loss, Reason, Reconnect, SinkState};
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
use super::watches::Subjects;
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

const STREAM_CHANGED: Interruption<Conflict> = Interruption::Reconnect(Reconnect::StreamChanged);
const PARTITION_ATTACHED: Interruption<Conflict> = Interruption::Reconnect(Reconnect::PartitionAttached);

/// A session that has ended.
pub(super) struct Stopped {
    pub(super) driven: Driven<PostgresError>,
    /// What the watchers have reported.
    pub(super) interruptions: Vec<Interruption<Conflict>>,
}

impl Supervisor {
    /// Streams until the session ends, and returns why it ended.
    pub(super) async fn stream(&mut self, connection: Connection, on_first_stream: &impl Fn()) -> AttemptEnd {
        self.announce(&connection, on_first_stream);
        let pauses = connection.pauses.clone();
        let schema = self.schema.clone();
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
        let pauses = PauseWatch {
            sql: &sql,
            settings: &settings,
            status: &status,
            applied: &pauses,
            schema: &schema,
            walsender,
        };
        let mut stopped = self.drive(&mut session, stream, workers, &mut horizon, checker, &pauses).await;
        let end = &stopped.driven.end;
        if marker.finish(&sql, end).await {
            self.milestones.is_marked = false;
        }
        if !stopped.interruptions.contains(&PARTITION_ATTACHED) {
            attachments::check_at_end(&sql, &settings, &attachments).await;
        }
        // After an outbox has left the publication, the stream proves nothing about its rows.
        let is_refused = stopped.interruptions.iter().any(|reported| matches!(reported, Interruption::Refuse(_)));
        if end.cause == Cause::Stopped && !is_refused {
            horizon.finish(&session).await;
        }
        self.finish_session(&session, start, end, LastSession::of(end, &server, epoch));
        self.report_unfinished_divergence_check(&session, start, &stopped.driven);
        let sink = self.sink_after(&session, start, &stopped.driven).await;
        // The stream also closes itself for these changes.
        if self.switch_protocol(&switch) || unlisted.has_changed() {
            stopped.interruptions.push(STREAM_CHANGED);
        }
        if stopped.interruptions.contains(&STREAM_CHANGED) || sink.needs_new_epoch {
            self.await_release(&sql).await;
        }
        self.end_attempt(stopped, sink, &session).await
    }

    /// Resets the sink if the session needs that, and returns its state. The session began at `start`.
    pub(super) async fn sink_after(
        &mut self,
        session: &Session,
        start: Lsn,
        driven: &Driven<PostgresError>,
    ) -> SinkState {
        let is_fenced = self.sink.is_fenced();
        let failed_reset = if driven.end.needs_reset { self.reset_sink().await } else { None };
        // A session without progress counts as failed. Otherwise the relay would reconnect forever, without a warning
        // or a delay, if every commit were repeated.
        let needs_new_epoch = self.sink.needs_reopening() && session.checkpointed_position() > start;
        SinkState { is_fenced, needs_new_epoch, failure: failed_reset.or_else(|| driven.sink_error.clone()) }
    }

    /// Finds the reason why a session has ended, and does what that reason requires at once.
    pub(super) async fn end_attempt(&mut self, stopped: Stopped, sink: SinkState, session: &Session) -> AttemptEnd {
        let Stopped { driven: Driven { end, source_error, .. }, interruptions } = stopped;
        let unfinished = Unfinished::of(&end);
        let is_undecodable = source_error.as_ref().is_some_and(|error| error.class() == Class::Undecodable);
        let is_stop_asked = self.stop.is_asked();
        let ending = Ending { cause: end.cause, interruptions, sink, is_stop_asked, is_undecodable };
        match (ending.reason(), source_error) {
            (Reason::Fenced(failure), _) => AttemptEnd::Fenced(failure),
            (Reason::Sink(failure), _) => AttemptEnd::Sink(failure),
            (Reason::NewEpoch, _) => AttemptEnd::CommitRepeated,
            (Reason::Refused(finding), _) => AttemptEnd::Unpublished(finding),
            (Reason::Reconnect(Reconnect::StreamChanged), _) => AttemptEnd::StreamChanged,
            (Reason::Reconnect(Reconnect::PartitionAttached), _) => AttemptEnd::PartitionAttached,
            (Reason::Synchronous(conflict), _) => {
                // `drive` has logged it.
                self.waits.set_reason(&conflict.problem());
                self.close_for(conflict)
            }
            (Reason::Undecodable, Some(error)) => {
                // The process is about to exit, so no later session can use the in-memory progress.
                self.save_progress().await;
                AttemptEnd::Undecodable { error, received: session.received(), commit: session.open_commit() }
            }
            (Reason::Undecodable, None) => {
                AttemptEnd::Session { cause: Cause::SourceLost, unfinished, source_error: None }
            }
            (Reason::Session(cause), source_error) => AttemptEnd::Session { cause, unfinished, source_error },
        }
    }

    /// Logs that the server refused to send the WAL before `start`, which the divergence check reads.
    fn report_unfinished_divergence_check(&self, session: &Session, start: Lsn, driven: &Driven<PostgresError>) {
        if session.confirmed() < start && driven.source_error.as_ref().is_some_and(is_refusal) {
            events::not_retraced(self.settings.slot().as_str(), start);
        }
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
        let mut request = None;
        let stop = async {
            request = self.watches.run(subjects, horizon, self.stop.clone()).await;
            horizon.prepare_stop().await;
        };
        let signals = Signals { stop, server_gone, recorder: &mut self.recorder };
        let room = || switch.room(self.session_settings.max_bytes);
        let limits = SinkLimits { room, stop: Some(self.stop.clone()), may_drain: is_refusal };
        let driven = drive(session, monitor.wrap(stream), &mut self.sink, workers, signals, self.clock, limits).await;
        Stopped { driven, interruptions: request.into_iter().chain(loss.map(Interruption::Lost)).collect() }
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
    async fn reset_sink(&mut self) -> Option<Failure> {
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
