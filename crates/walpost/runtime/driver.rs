//! The event loop of one session, which connects the session to its adapters.
//!
//! The session makes the decisions. The driver feeds it frames, delivery reports and the time, and [performs](perform)
//! its actions. The loop uses only the ports of `walpost-core`, not PostgreSQL or Kafka directly.
//!
//! The driver never waits for one port alone, so a stalled or resetting sink cannot block status updates to the server
//! or a stop request. The checkpoint store, the catalog and the DLQ store can be slow, so each has its own task.

mod checkpointer;
mod describer;
mod dlq_writer;
mod perform;
mod report;
mod sink_operation;
mod throttled_log;

use std::collections::{BTreeMap, VecDeque};
use std::future::Future;
use std::pin::Pin;

pub(crate) use checkpointer::Checkpointer;
pub(crate) use describer::{Describer, describer_for};
pub(crate) use dlq_writer::DlqWriter;
use perform::Awaited;
use report::Report;
pub(crate) use throttled_log::LossLog;
use throttled_log::{ConclusionLog, DeadLetterLog};
use tokio::time::{Sleep, sleep_until};
use walpost_core::diagnostics::failure::Failure;
use walpost_core::port::{Source, Ticket, TransactionalSink, Window};
use walpost_core::protocol::frame::Frame;
use walpost_core::wal::session::Start;
use walpost_core::wal::session::{Cause, End, Session};

use crate::runtime::signals;
pub(crate) use crate::telemetry::clock::Clock;
use crate::telemetry::recorder::Recorder;

/// The outcome of driving a session.
#[derive(Debug)]
pub(crate) struct Driven<E> {
    /// How the session ended.
    pub end: End,
    /// The error that ended the source, if it failed.
    pub source_error: Option<E>,
    /// The sink's fatal error, if the sink reported one before any record failed.
    pub sink_error: Option<Failure>,
}

/// Inputs from outside the session, and the recorder for its status.
#[derive(Debug)]
pub(crate) struct Signals<'a, Stop, Gone> {
    /// Completes when the relay should stop.
    pub stop: Stop,
    /// Completes when the server ends the relay's SQL session, which is the first sign of a shutdown. The driver then
    /// closes the stream immediately, so that the shutdown does not wait for unsettled records.
    pub server_gone: Gone,
    /// Records the session's status and metrics.
    pub recorder: &'a mut Recorder,
}

/// The background tasks of a session.
#[derive(Debug)]
pub(crate) struct Workers {
    /// Writes checkpoints.
    pub checkpointer: Checkpointer,
    /// Reads table descriptions from the catalog.
    pub describer: Describer,
    /// Writes dead letters, if the policy uses a DLQ. If the sink writes them in its own transactions, this worker only
    /// polls for marked entries.
    pub dlq_writer: Option<DlqWriter>,
}

impl Workers {
    /// Adds what the DLQ store has found with its inventory to the start of a session.
    pub(crate) fn complete(&self, start: Start) -> Start {
        let Some(writer) = &self.dlq_writer else { return start };
        Start { dlq_table_names: writer.table_names.clone(), deferral: writer.deferral.clone(), ..start }
    }
}

/// What restricts a session's sink from outside.
pub(crate) struct SinkLimits<Room, E> {
    /// Returns what a source that keeps rows in memory has left of the session's limits.
    pub(crate) room: Room,
    /// The process's stop request. The session stops later, after the relay's last query, but the sink must open no
    /// further connection meanwhile.
    pub(crate) stop: Option<signals::Stop>,
    /// Returns whether the pending records may still be sent after this error of the source, because no other instance
    /// can overtake them.
    pub(crate) may_drain: fn(&E) -> bool,
}

/// Drives a session to its end.
pub(crate) async fn drive<S, K, Stop, Gone>(
    session: &mut Session,
    source: S,
    sink: &mut K,
    workers: Workers,
    signals: Signals<'_, Stop, Gone>,
    clock: Clock,
    limits: SinkLimits<impl Fn() -> Window, S::Error>,
) -> Driven<S::Error>
where
    S: Source,
    K: TransactionalSink,
    Stop: Future<Output = ()>,
    Gone: Future<Output = ()>,
{
    let Signals { stop, server_gone, recorder } = signals;
    let inputs = Inputs {
        stop: std::pin::pin!(stop),
        server_gone: std::pin::pin!(server_gone),
        timer: std::pin::pin!(sleep_until(tokio::time::Instant::now())),
    };
    let driver = Driver {
        session,
        source: Some(source),
        source_error: None,
        may_drain: limits.may_drain,
        sink_error: None,
        checkpointer: workers.checkpointer,
        describer: workers.describer,
        dlq_writer: workers.dlq_writer,
        recorder,
        clock,
        batch: Vec::new(),
        frames: VecDeque::new(),
        failures: 0,
        failures_since: None,
        failed_attempts: BTreeMap::new(),
        dead_letter_log: DeadLetterLog::default(),
        conclusion_log: ConclusionLog::default(),
        loss_log: LossLog::default(),
        has_logged_poll_failure: false,
        is_stopping: false,
        end: None,
    };
    driver.run(sink, inputs, limits).await
}

struct Driver<'a, S: Source> {
    session: &'a mut Session,
    source: Option<S>,
    source_error: Option<S::Error>,
    may_drain: fn(&S::Error) -> bool,
    sink_error: Option<Failure>,
    checkpointer: Checkpointer,
    describer: Describer,
    recorder: &'a mut Recorder,
    dlq_writer: Option<DlqWriter>,
    clock: Clock,
    /// The buffer that the source reads into.
    batch: Vec<Frame>,
    /// Frames that were read but that the session is not ready for.
    frames: VecDeque<Frame>,
    /// The number of failed deliveries since the last sink reset or `failures_since`, excluding withdrawn records.
    failures: u64,
    failures_since: Option<std::time::Instant>,
    /// The number of failed deliveries of each pending record that has any, for its log lines.
    failed_attempts: BTreeMap<Ticket, u32>,
    dead_letter_log: DeadLetterLog,
    conclusion_log: ConclusionLog,
    loss_log: LossLog,
    /// Whether the failure to read replay requests has been logged.
    has_logged_poll_failure: bool,
    is_stopping: bool,
    end: Option<End>,
}

/// The futures that the driver waits for besides the source, the sink and the workers.
struct Inputs<'a> {
    stop: Pin<&'a mut dyn Future<Output = ()>>,
    server_gone: Pin<&'a mut dyn Future<Output = ()>>,
    timer: Pin<&'a mut Sleep>,
}

impl<S: Source> Driver<'_, S> {
    async fn run<K: TransactionalSink>(
        mut self,
        sink: &mut K,
        mut inputs: Inputs<'_>,
        limits: SinkLimits<impl Fn() -> Window, S::Error>,
    ) -> Driven<S::Error> {
        let SinkLimits { room, mut stop, .. } = limits;
        let mut deliveries = Vec::new();
        // Claiming the checkpoint was a commit too.
        self.end_if_sink_closed(sink);
        loop {
            if stop.take_if(|stop| stop.is_asked()).is_some() {
                sink.begin_drain();
            }
            self.session.set_room(room());
            self.session.set_window(sink.window());
            while let Some(awaited) = self.advance(Some(sink)) {
                match awaited {
                    Awaited::Sink(operation) => self.run_sink_operation(operation, sink, &mut inputs).await,
                    Awaited::StartOfStep => self.start_next_dlq_write().await,
                }
            }
            self.report_throttled();
            if let Some(end) = self.end.take() {
                self.conclusion_log.flush();
                return self.close(end).await;
            }
            if self.session.is_waiting_for_sink() {
                sink.hurry();
            }
            if self.is_stopping {
                sink.begin_drain();
            }
            if sink.outage().is_some() {
                self.session.note_outage();
            }
            self.recorder.sink_unreachable(sink.outage());
            self.record_unreadable_requests();
            self.recorder.turn(self.session, self.clock.now());
            tokio::select! {
                report = self.next_report(&mut inputs) => {
                    if let Report::Dlq(Ok(dlq_writer::Response::DeadLetter(_))) = &report {
                        self.start_next_dlq_write().await;
                    }
                    self.handle(report);
                }
                () = signals::until_stop(stop.as_ref(), sink.next_deliveries(&mut deliveries)) => {
                    self.apply_reports(&mut deliveries);
                    self.stop_on_fatal_error(sink.fatal_error());
                }
            }
        }
    }

    async fn start_next_dlq_write(&mut self) {
        if let Some(writer) = &mut self.dlq_writer {
            writer.start_next_write(self.session.wants_marked()).await;
        }
    }

    /// Waits for the next event from anything but the sink. Cancel-safe, because each branch is.
    async fn next_report(&mut self, inputs: &mut Inputs<'_>) -> Report<S::Error> {
        let Inputs { stop, server_gone, timer } = inputs;
        let wants_frames = self.frames.is_empty() && self.session.wants_frames();
        let has_source = self.source.is_some();
        let wants_marked = self.session.wants_marked();
        self.set_timer(timer.as_mut());
        tokio::select! {
            received = next_frames(self.source.as_mut(), &mut self.batch), if wants_frames => Report::Frames(received),
            outcome = self.checkpointer.response() => Report::Checkpoint(outcome),
            response = self.describer.response() => Report::Description(response),
            response = dlq_response(self.dlq_writer.as_mut(), wants_marked) => Report::Dlq(response),
            () = timer.as_mut() => Report::Deadline,
            () = stop.as_mut(), if !self.is_stopping => Report::Stop,
            () = server_gone.as_mut(), if has_source => Report::ServerGone,
        }
    }

    /// Counts lost values and writes the rate-limited log events that are due.
    fn report_throttled(&mut self) {
        let now = self.clock.now();
        let lossy = self.session.take_lossy_values();
        if !lossy.is_empty() {
            self.recorder.status().add_lossy_values(lossy.values().sum());
            self.loss_log.record(lossy, now);
        }
        self.conclusion_log.tick(now);
    }

    fn set_timer(&self, mut timer: Pin<&mut Sleep>) {
        let now = self.clock.now();
        let deadline = self.recorder.deadline(now).into_iter().fold(self.session.deadline(now), Ord::min);
        let deadline = self.clock.instant_of(deadline);
        if timer.deadline() != deadline {
            timer.as_mut().reset(deadline);
        }
    }

    /// Closes the stream immediately and keeps the first error as the cause.
    fn lose_source(&mut self, error: Option<S::Error>) {
        if error.as_ref().is_some_and(self.may_drain) {
            self.session.source_lost(self.clock.now());
        } else {
            self.session.slot_lost(self.clock.now());
        }
        self.source = None;
        self.source_error = self.source_error.take().or(error);
        self.frames.clear();
    }

    async fn close(self, end: End) -> Driven<S::Error> {
        if let Some(source) = self.source
            && end.cause == Cause::Stopped
        {
            source.finish().await;
        }
        Driven { end, source_error: self.source_error, sink_error: self.sink_error }
    }
}

async fn next_frames<S: Source>(source: Option<&mut S>, into: &mut Vec<Frame>) -> Result<(), S::Error> {
    match source {
        Some(source) => source.next_frames(into).await,
        None => std::future::pending().await,
    }
}

async fn dlq_response(
    dlq_writer: Option<&mut DlqWriter>,
    wants_marked: bool,
) -> Result<dlq_writer::Response, dlq_writer::Failed> {
    match dlq_writer {
        Some(dlq_writer) => dlq_writer.response(wants_marked).await,
        None => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests;
