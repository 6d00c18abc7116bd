//! Publishes rows that were read from tables. A backfill, `repair --fill` and `reconcile --publish-missing` use it.
//!
//! The rows are an ordinary [`Source`](walpost_core::port::Source), so the relay's own session and driver publish them,
//! with the same router, limits, ordering, retries and handling of bad rows.

use std::cell::Cell;
use std::convert::Infallible;
use std::hash::{BuildHasher as _, Hasher as _};
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::oneshot;
use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::port::Window;
use walpost_core::port::{Checkpoints, TransactionalSink};
use walpost_core::position::{Checkpoint, Epoch};
use walpost_core::problem::Problem;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::session;
use walpost_core::wal::session::{Cause, Session};
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Rows;

use crate::config::Settings;
use crate::operations::long_reads;
use crate::runtime::driver::{Checkpointer, Driven, Signals, SinkLimits, Workers, drive};
use crate::runtime::signals::Stop;
use crate::telemetry::health::Limits;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::stall;
use crate::telemetry::status::SharedStatus;

/// A timeout that never expires in practice, because the server may sort for a long time. [`server_gone`] checks that
/// the server is alive.
const NO_TIMEOUT: Duration = Duration::from_secs(366 * 24 * 3600);

/// How long a read may wait for the sink. Up to twice this time passes before it is ended.
const STALL_LIMIT: Duration = Duration::from_secs(10);

/// How often to ping the server.
const PING_INTERVAL: Duration = Duration::from_secs(5);

/// How often to check whether the last rows are settled.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// What surrounds a session. Its status is not the relay's, because its LSNs are synthetic.
pub(crate) struct Context<'a, Gone, Outdated> {
    pub(crate) settings: &'a Settings,
    pub(crate) status: &'a SharedStatus,
    pub(crate) stop: Stop,
    pub(crate) server_gone: Gone,
    /// Completes when the session must stop, although the process goes on.
    pub(crate) outdated: Outdated,
}

/// Returns the relay's session settings without the silence timeout.
pub(crate) fn session_settings(settings: &Settings) -> session::Settings {
    session::Settings { silence_timeout: NO_TIMEOUT, ..settings.session() }
}

/// Returns the thresholds after which such a session counts as stalled.
pub(crate) fn limits(settings: &Settings) -> Limits {
    Limits { silence_timeout: NO_TIMEOUT, ..Limits::of(settings) }
}

/// Drives a session to its end. Also returns whether every row was read and settled.
pub(crate) async fn publish(
    session: &mut Session,
    (rows, exhausted): (Rows, oneshot::Receiver<Lsn>),
    sink: &mut impl TransactionalSink,
    workers: Workers,
    context: Context<'_, impl Future<Output = ()>, impl Future<Output = ()>>,
) -> (Driven<PostgresError>, bool) {
    let Context { settings, status, mut stop, server_gone, outdated } = context;
    let is_complete = Cell::new(false);
    // A failed read of the table releases neither the slot nor the lock of a fill.
    let sink_limits = SinkLimits { room: || Window::UNLIMITED, stop: Some(stop.clone()), may_drain: |_| true };
    let stop = async {
        tokio::select! {
            () = all_settled(exhausted, status) => is_complete.set(true),
            () = stop.asked() => {}
            () = outdated => {}
        }
    };
    let mut recorder = Recorder::new(status.clone());
    let signals = Signals { stop, server_gone, recorder: &mut recorder };
    let driven = tokio::select! {
        driven = drive(session, rows, sink, workers, signals, status.clock(), sink_limits) => driven,
        never = stall::tell(status.clone(), limits(settings)) => match never {},
        never = end_stalled_read(settings, status) => match never {},
    };
    recorder.ended(session);
    (driven, is_complete.get())
}

/// Ends the transaction that reads the table if no row is settled for a while, because its snapshot holds back VACUUM.
/// The session goes on with the rows that it has, and fails only when it needs more.
async fn end_stalled_read(settings: &Settings, status: &SharedStatus) -> Infallible {
    let mut before = None;
    loop {
        sleep(STALL_LIMIT).await;
        let snapshot = status.read();
        let waiting = snapshot.last.filter(|view| view.pending.records > 0 || !view.wants_frames);
        let progress = waiting.map(|view| (snapshot.totals.delivered, view.counters.events));
        let is_stalled = progress.is_some() && before == progress;
        before = progress;
        if is_stalled && long_reads::end_all(settings.connection()).await.unwrap_or(false) {
            tracing::warn!(
                code = "read_stalled",
                "closed the transaction that reads the outbox, because no row was delivered for {} s",
                STALL_LIMIT.as_secs()
            );
        }
    }
}

/// Completes when the last row has been read and settled, and never if reading fails. A session that was stopped
/// earlier would ignore DLQ marks, so it could never get past a DLQ limit.
async fn all_settled(exhausted: oneshot::Receiver<Lsn>, status: &SharedStatus) {
    let Ok(end) = exhausted.await else { return std::future::pending().await };
    while status.lock().last.as_ref().is_none_or(|view| view.watermark < end) {
        // `SharedStatus` has no change notification, so poll it.
        sleep(POLL_INTERVAL).await;
    }
}

/// Completes when the SQL session ends, or a ping times out. The sessions that copy rows cannot detect a dead server
/// themselves, because a server that is sorting is silent too.
pub(crate) async fn server_gone(sql: &sql::Session, settings: &Settings) -> Arc<PostgresError> {
    let mut watcher = sql.watcher();
    tokio::select! {
        error = watcher.ended() => error,
        never = ping(sql, settings.connection().connect_timeout()) => match never {},
    }
}

async fn ping(sql: &sql::Session, limit: Duration) -> Infallible {
    loop {
        sleep(PING_INTERVAL).await;
        // The session's watcher reports any other failure.
        if let Err(error @ PostgresError::Deadline { .. }) = sql.ping(limit).await {
            sql.give_up(error);
        }
    }
}

/// Describes why a session ended.
pub(crate) fn describe_cause(cause: &Cause) -> Problem {
    match cause {
        Cause::Broken(error) => error.problem(),
        Cause::Undeliverable(_, failure) | Cause::Aborted(_, failure) => failure.into(),
        Cause::SourceLost | Cause::Silent => {
            Problem::new(codes::SERVER_UNREACHABLE, "lost the connection to PostgreSQL")
        }
        Cause::Stopped => Problem::new(codes::STOPPING, "stopped"),
    }
}

/// Returns a random seed for the jitter of retry delays.
pub(crate) fn seed() -> u64 {
    std::hash::RandomState::new().build_hasher().finish()
}

/// Starts a checkpointer that stores nothing, for a session that either completes or is rerun.
pub(crate) fn progress_only(template: Checkpoint, report: impl FnMut(&Checkpoint) + 'static) -> Checkpointer {
    Checkpointer::start(ProgressOnly(report), template, |never| match *never {})
}

struct ProgressOnly<F>(F);

impl<F: FnMut(&Checkpoint)> Checkpoints for ProgressOnly<F> {
    type Error = Infallible;

    async fn load(&mut self) -> Result<Option<Checkpoint>, Infallible> {
        Ok(None)
    }

    async fn claim(&mut self, _: &Checkpoint) -> Result<Epoch, Infallible> {
        Ok(Epoch(0))
    }

    async fn save(&mut self, checkpoint: &Checkpoint) -> Result<(), Infallible> {
        (self.0)(checkpoint);
        Ok(())
    }
}
