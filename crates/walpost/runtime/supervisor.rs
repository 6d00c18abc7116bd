//! The reconnect loop, which runs until the relay is stopped or an error needs an operator.
//!
//! Each attempt [connects](connect), which acquires the slot and the checkpoint, and then [streams](stream) until the
//! session ends, unless a [backfill] or a [fill] is due. [`decide`](mod@decide) then chooses between another attempt
//! and an exit. The sink and the [`Carryover`] of the last session outlive an attempt.

#![expect(clippy::result_large_err, reason = "an `AttemptEnd` is returned once for each connection")]

mod attachments;
mod backfill;
mod busy;
mod bypasses;
mod carryover;
mod connect;
mod continuity;
mod decide;
mod fill;
mod horizon;
mod login;
mod maintenance;
mod marker;
mod pause;
mod progress;
mod protocol;
mod publications;
mod replicated;
mod standby;
mod stream;
mod synchronous;
pub(crate) mod takeover;
mod unlisted;
mod waits;
mod walsender;
mod watches;

use std::time::Duration;

use carryover::Carryover;
use decide::{AttemptEnd, Decision, decide};
use standby::Standby;
use tokio::time::{Instant, sleep};
use waits::{STAND_BY_INTERVAL, Waits};
use walpost_core::delivery::breaker::Breaker;
use walpost_core::problem::Problem;
use walpost_core::problem::logged;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::recovery::may_fill;
use walpost_core::wal::session;
use walpost_postgres::admin::synchronous::Conflict;
use walsender::StandbyFlag;
use watches::Watches;

use crate::backends::dlq;
use crate::backends::dlq::AnyDlq;
use crate::backends::sink::SelectedSink;
use crate::config::Settings;
use crate::exit::Outcome;
use crate::operations::long_reads;
use crate::operations::setting_up::schema::Schema;
use crate::runtime::driver::Clock;
use crate::runtime::signals::Stop;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::{events, lock_wait};

/// The longest delay after a standby's failed connection or during a failover, because it adds to the outage.
const STANDBY_RETRY_CEILING: Duration = Duration::from_secs(3);

/// Runs one session after another, and keeps the state that outlives a connection.
#[derive(Debug)]
pub(crate) struct Supervisor {
    /// The settings of the file.
    configured: Settings,
    /// The same, without the outboxes whose setup has not run yet.
    settings: Settings,
    session_settings: session::Settings,
    sink: SelectedSink,
    stop: Stop,
    clock: Clock,
    seed: u64,
    recorder: Recorder,
    dlq_cache: dlq::AnyDlqCache,
    /// The number of open dead letters at the end of the last session.
    open_dead_letters: u64,
    /// The tables that the last connection found.
    schema: Schema,
    milestones: Milestones,
    carryover: Carryover,
    waits: Waits,
    watches: Watches,
    standby: Standby,
    walsender: WalsenderState,
    /// Whether a session that has reached its last position waits for a stop request.
    pub(crate) awaits_stop: bool,
}

/// The things that happen once in the life of a process.
#[derive(Debug, Default)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
struct Milestones {
    /// Whether the database may have this instance's marker.
    is_marked: bool,
    /// Whether the setup for `source.create` has completed.
    is_prepared: bool,
    has_taken_slot: bool,
    has_streamed: bool,
    /// Whether a difference from the active instance was logged.
    has_logged_difference: bool,
}

/// What the relay has learned from the walsenders that have served it.
#[derive(Debug)]
struct WalsenderState {
    /// The PID of the last one.
    pid: Option<u32>,
    /// Why and when the relay last closed its stream because it was a synchronous standby.
    last_conflict: Option<(Conflict, Instant)>,
    has_standbys: StandbyFlag,
    /// How long a busy walsender may stay silent.
    busy_limit: Duration,
    /// Set while the relay uses protocol 1 for a transaction, to a position within that transaction.
    fallback_position: Option<Lsn>,
}

impl Default for WalsenderState {
    fn default() -> Self {
        Self {
            pid: None,
            last_conflict: None,
            has_standbys: StandbyFlag::default(),
            busy_limit: busy::INITIAL_LIMIT,
            fallback_position: None,
        }
    }
}

/// `is_race` means that the previous instance wrote its last checkpoint while this one took over, which is normal.
fn log_retry(reason: &Problem, tries: u32, wait: Duration, is_race: bool) {
    let wait_ms = wait.as_millis();
    if is_race {
        tracing::info!(
            code = "reconnecting",
            reason = logged::reason(reason),
            tries,
            wait_ms,
            "retrying after a delay"
        );
    } else {
        tracing::warn!(
            code = "reconnecting",
            reason = logged::reason(reason),
            tries,
            wait_ms,
            "retrying after a delay"
        );
    }
}

impl Supervisor {
    /// Creates a supervisor, which stops at `until` if that is given. `seed` seeds the retry jitter, so that relays do
    /// not retry in step.
    #[must_use]
    pub(crate) fn new(
        settings: Settings,
        until: Option<Lsn>,
        sink: SelectedSink,
        stop: Stop,
        clock: Clock,
        seed: u64,
        recorder: Recorder,
    ) -> Self {
        let session_settings = session::Settings { stop_at: until, ..settings.session() };
        Self {
            dlq_cache: dlq::AnyDlqCache::new(&settings),
            waits: Waits::new(&session_settings, seed),
            configured: settings.clone(),
            settings,
            session_settings,
            sink,
            stop,
            clock,
            seed,
            recorder,
            open_dead_letters: 0,
            schema: Schema::default(),
            milestones: Milestones::default(),
            carryover: Carryover::new(),
            watches: Watches::default(),
            standby: Standby::default(),
            walsender: WalsenderState::default(),
            awaits_stop: false,
        }
    }

    /// Connects and streams until a stop is requested or an error needs an operator. Calls `on_first_stream` once, when
    /// the first stream has started.
    ///
    /// Returns the sink with the outcome, and the caller must close it.
    pub(crate) async fn run(mut self, on_first_stream: impl Fn()) -> (SelectedSink, Outcome) {
        loop {
            let ending = self.attempt(&on_first_stream).await;
            self.sink.close_extra_clients();
            let cause = ending.metric_label();
            let is_fenced = matches!(ending, AttemptEnd::Fenced(_));
            let is_race = matches!(ending, AttemptEnd::CheckpointMoved) && self.waits.retries() == 0;
            let is_failover = matches!(ending, AttemptEnd::NoPrimary(_));
            if ending.is_broker_failure() {
                self.recorder.set_breaker(Breaker::Open);
            }
            if !ending.is_rejection() {
                self.carryover.note_outage();
            }
            let decision = match self.retry_login(&ending) {
                Some(retry) => retry,
                None => decide(ending, self.relay()),
            };
            match decision {
                Decision::End(outcome) => {
                    events::open_dead_letters(self.open_dead_letters);
                    self.recorder.stopping();
                    if outcome.is_ok() {
                        self.clear_marker().await;
                    }
                    return (self.sink, outcome);
                }
                Decision::Reconnect => {}
                Decision::Retry(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    let ceiling = if self.is_standby() || is_failover { STANDBY_RETRY_CEILING } else { Duration::MAX };
                    let wait = self.waits.next_retry().min(ceiling);
                    log_retry(&reason, self.waits.retries(), wait, is_race);
                    self.wait(wait).await;
                }
                Decision::StandBy(reason) => {
                    if is_fenced {
                        self.recorder.reconnecting(cause, &reason);
                    }
                    self.open_dead_letters = 0;
                    self.recorder.standing_by(&reason);
                    if self.waits.is_new_reason(&reason) {
                        self.log_standing_by(&reason, is_fenced).await;
                    }
                    self.wait_for_slot().await;
                }
                Decision::Pause(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    if self.waits.is_new_reason(&reason) {
                        synchronous::log_conflict(&reason);
                    }
                    self.wait(STAND_BY_INTERVAL).await;
                }
                Decision::Linger(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    if self.waits.is_new_reason(&reason) {
                        tracing::warn!(
                            code = "slot_held_by_own_connection",
                            reason = logged::reason(&reason),
                            "waiting for the previous connection to end"
                        );
                    }
                    self.wait_for_slot().await;
                }
            }
        }
    }

    fn relay(&self) -> decide::Relay<'_> {
        decide::Relay {
            slot: self.settings.slot().as_str(),
            keeps_a_checkpoint: self.settings.checkpoint().is_beside_the_slot(),
            sink_refusal: self.sink.exit(),
        }
    }

    /// Opens the DLQ store. All stores that this returns share one index of the DLQ topic.
    pub(crate) fn open_dlq(&self) -> AnyDlq {
        AnyDlq::of_relay(&self.settings, &self.sink, &self.dlq_cache)
    }

    /// Sleeps for `wait` or until a stop is requested. The next attempt handles the stop.
    async fn wait(&mut self, wait: Duration) {
        tokio::select! {
            () = sleep(wait) => {}
            () = self.stop.asked() => {}
        }
    }

    async fn attempt(&mut self, on_first_stream: &impl Fn()) -> AttemptEnd {
        let mut stop = self.stop.clone();
        let source = self.settings.connection().clone();
        let status = self.recorder.status().clone();
        let connected = tokio::select! {
            connected = lock_wait::recording(&source, &status, self.connect()) => connected,
            () = stop.asked() => Err(AttemptEnd::StoppedBefore(self.save_progress().await)),
        };
        match connected {
            Ok(mut connection) => match connection.backfill.take() {
                Some(pending) if connection.pauses.relay.is_none() => {
                    long_reads::yielding(&source, self.backfill(connection, *pending)).await
                }
                // A paused session reads nothing, so it cannot pass a backfill.
                _ => self.stream(connection, on_first_stream).await,
            },
            Err(AttemptEnd::Start(state)) if self.settings.source().fills_lost_slot() && may_fill(&state) => {
                long_reads::yielding(&source, self.recover(state)).await
            }
            Err(ending) => ending,
        }
    }
}
