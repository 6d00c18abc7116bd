//! The reconnect loop, which runs until the relay is stopped or an error needs an operator.
//!
//! Each attempt [connects](connect), which acquires the slot and the checkpoint, and then [streams](stream) until the
//! session ends, unless a [backfill] or a [fill] is due. [`decide`](mod@decide) then chooses between another attempt
//! and an exit. The sink and the last session's [progress] carry over between attempts.

mod attachments;
mod backfill;
mod busy;
mod bypasses;
mod connect;
mod continuity;
mod decide;
mod fill;
mod horizon;
mod login;
mod maintenance;
mod marker;
mod progress;
mod protocol;
mod publications;
mod standby;
mod stream;
mod synchronous;
pub(crate) mod takeover;
mod unlisted;

use std::sync::Arc;
use std::time::Duration;

use decide::{AttemptEnd, Decision, decide};
use progress::LastSession;
use tokio::time::{Instant, sleep};
use walpost_core::delivery::breaker::Breaker;
use walpost_core::internal::recovery::may_fill;
use walpost_core::port::Ticket;
use walpost_core::position::Identity;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::util::backoff::Backoff;
use walpost_core::wal::session;
use walpost_core::wal::session::Bisection;
use walpost_postgres::admin::preflight::Coverage;
use walpost_postgres::admin::synchronous::Conflict;

use crate::backends::dlq;
use crate::backends::dlq::AnyDlq;
use crate::backends::sink::{AnySink, SelectedSink};
use crate::config::Settings;
use crate::exit::Outcome;
use crate::operations::long_reads;
use crate::runtime::driver::Clock;
use crate::runtime::signals::Stop;
use crate::telemetry::recorder::Recorder;
use crate::telemetry::{events, lock_wait};

/// The longest delay between checks of a slot that another process holds.
const STAND_BY_INTERVAL: Duration = Duration::from_secs(1);

/// The longest delay after a standby's failed connection or during a failover, because it adds to the outage.
const STANDBY_RETRY_CEILING: Duration = Duration::from_secs(3);

/// Runs one session after another, and keeps the state that outlives a connection.
#[derive(Debug)]
pub struct Supervisor {
    /// The settings of the file.
    configured: Settings,
    /// The same, without the outboxes whose setup has not run yet.
    settings: Settings,
    session_settings: session::Settings,
    sink: SelectedSink,
    stop: Stop,
    clock: Clock,
    /// The delays between failed attempts.
    backoff: Backoff,
    /// The delays between checks of a slot that another process holds.
    standby_backoff: Backoff,
    slot_watch: standby::SlotWatch,
    seed: u64,
    recorder: Recorder,
    last_session: Option<LastSession>,
    /// The state of the search for records that abort a Kafka transaction.
    bisection: Bisection,
    /// The rows that the last session settled after its first pending row. Valid only together with `last_session`.
    settled_ahead: Arc<[Identity]>,
    dlq_cache: dlq::AnyDlqCache,
    /// Keeps `dlq_cache` up to date while another instance writes the DLQ.
    standby_dlq: Option<AnyDlq>,
    next_ticket: Ticket,
    has_taken_slot: bool,
    has_streamed: bool,
    /// Whether the setup for `source.create` has completed.
    is_prepared: bool,
    /// The last logged reason for waiting.
    wait_reason: Option<String>,
    /// How the outboxes were published when this connection began.
    coverage: Option<Coverage>,
    last_check: Arc<tokio::sync::Mutex<continuity::LastCheck>>,
    bypasses: bypasses::BypassWatch,
    /// The attachments of partitions for which the relay has reconnected.
    attached: Vec<attachments::Attached>,
    maintenance: maintenance::Maintenance,
    /// The PID of the walsender that last served this relay.
    walsender_pid: Option<u32>,
    /// Why and when the relay last closed its stream because it was a synchronous standby.
    last_conflict: Option<(Conflict, Instant)>,
    /// How long a busy walsender may stay silent.
    busy_limit: Duration,
    /// Set while the relay uses protocol 1 for a transaction, to a position within that transaction.
    fallback_position: Option<Lsn>,
    /// The number of open dead letters at the end of the last session.
    open_dead_letters: u64,
    /// Whether a difference from the active instance was logged.
    has_logged_difference: bool,
    /// Whether a session that has reached its last position waits for a stop request.
    pub(crate) awaits_stop: bool,
}

/// `is_race` means that the previous instance wrote its last checkpoint while this one took over, which is normal.
fn log_retry(reason: &str, tries: u32, wait: Duration, is_race: bool) {
    let wait_ms = wait.as_millis();
    if is_race {
        tracing::info!(code = "reconnecting", reason, tries, wait_ms, "retrying after a delay");
    } else {
        tracing::warn!(code = "reconnecting", reason, tries, wait_ms, "retrying after a delay");
    }
}

impl Supervisor {
    /// Creates a supervisor, which stops at `until` if that is given. `seed` seeds the retry jitter, so that relays do
    /// not retry in step.
    #[must_use]
    pub fn new(
        settings: Settings,
        until: Option<Lsn>,
        sink: AnySink,
        stop: Stop,
        clock: Clock,
        seed: u64,
        recorder: Recorder,
    ) -> Self {
        Self::of_sink(settings, until, sink.into(), stop, clock, seed, recorder)
    }

    /// Like [`new`](Self::new), for any sink. Run the result with [`supervise`](Self::supervise).
    pub(crate) fn of_sink(
        settings: Settings,
        until: Option<Lsn>,
        sink: SelectedSink,
        stop: Stop,
        clock: Clock,
        seed: u64,
        recorder: Recorder,
    ) -> Self {
        let session_settings = session::Settings { stop_at: until, ..settings.session() };
        let (initial, ceiling) = (session_settings.retry_initial, session_settings.retry_ceiling);
        Self {
            dlq_cache: dlq::AnyDlqCache::new(&settings),
            standby_dlq: None,
            configured: settings.clone(),
            settings,
            session_settings,
            sink,
            stop,
            clock,
            backoff: Backoff::new(initial, ceiling, seed),
            standby_backoff: Backoff::new(initial.min(STAND_BY_INTERVAL), STAND_BY_INTERVAL, seed),
            slot_watch: standby::SlotWatch::default(),
            seed,
            recorder,
            last_session: None,
            bisection: Bisection::default(),
            settled_ahead: Arc::default(),
            next_ticket: Ticket(0),
            has_taken_slot: false,
            has_streamed: false,
            is_prepared: false,
            wait_reason: None,
            coverage: None,
            last_check: Arc::default(),
            bypasses: bypasses::BypassWatch::default(),
            attached: Vec::new(),
            maintenance: maintenance::Maintenance::default(),
            walsender_pid: None,
            last_conflict: None,
            busy_limit: busy::INITIAL_LIMIT,
            fallback_position: None,
            open_dead_letters: 0,
            has_logged_difference: false,
            awaits_stop: false,
        }
    }

    /// Connects and streams until a stop is requested or an error needs an operator. Calls `on_first_stream` once, when
    /// the first stream has started.
    ///
    /// Returns the sink with the outcome, and the caller must close it.
    pub async fn run(self, on_first_stream: impl Fn()) -> (AnySink, Outcome) {
        let (sink, outcome) = self.supervise(on_first_stream).await;
        (sink.try_into().expect("the public constructor takes an AnySink"), outcome)
    }

    pub(crate) async fn supervise(mut self, on_first_stream: impl Fn()) -> (SelectedSink, Outcome) {
        loop {
            let ending = self.attempt(&on_first_stream).await;
            self.sink.close_extra_clients();
            let cause = ending.metric_label();
            let is_fenced = matches!(ending, AttemptEnd::Fenced(_));
            let is_race = matches!(ending, AttemptEnd::CheckpointMoved) && self.backoff.tries() == 0;
            let is_failover = matches!(ending, AttemptEnd::NoPrimary(_));
            if ending.is_broker_failure() {
                self.recorder.set_breaker(Breaker::Open);
            }
            if !ending.is_rejection() {
                self.bisection.note_outage();
            }
            match self.retry_login(&ending).unwrap_or_else(|| decide(ending, self.relay())) {
                Decision::End(outcome) => {
                    events::open_dead_letters(self.open_dead_letters);
                    self.recorder.stopping();
                    return (self.sink, outcome);
                }
                Decision::Reconnect => {}
                Decision::Retry(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    let ceiling = if self.is_standby() || is_failover { STANDBY_RETRY_CEILING } else { Duration::MAX };
                    let wait = self.backoff.next_wait().min(ceiling);
                    log_retry(&reason, self.backoff.tries(), wait, is_race);
                    self.wait(wait).await;
                }
                Decision::StandBy(reason) => {
                    if is_fenced {
                        self.recorder.reconnecting(cause, &reason);
                    }
                    self.open_dead_letters = 0;
                    self.recorder.standing_by(&reason);
                    if self.is_new_reason(&reason) {
                        self.log_standing_by(&reason, is_fenced).await;
                    }
                    self.wait_for_slot().await;
                }
                Decision::Pause(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    if self.is_new_reason(&reason) {
                        synchronous::log_pause(&reason);
                    }
                    self.wait(STAND_BY_INTERVAL).await;
                }
                Decision::Linger(reason) => {
                    self.recorder.reconnecting(cause, &reason);
                    if self.is_new_reason(&reason) {
                        tracing::warn!(
                            code = "slot_held_by_own_connection",
                            reason,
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

    /// Records the reason for a wait, and returns whether it has changed, so that each reason is logged once.
    fn is_new_reason(&mut self, reason: &str) -> bool {
        self.wait_reason.replace(reason.to_owned()).is_none_or(|previous| previous != reason)
    }

    /// Opens the DLQ store. All stores that this returns share one index of the DLQ topic.
    pub(crate) fn open_dlq(&self) -> AnyDlq {
        AnyDlq::of_relay(&self.settings, &self.sink, &self.dlq_cache)
    }

    /// Keeps up with the dead letters while standing by, so that a takeover does not take longer the more there are.
    async fn catch_up_dlq(&mut self) {
        if !self.session_settings.poison.needs_store() {
            return;
        }
        let open = || AnyDlq::of_relay(&self.settings, &self.sink, &self.dlq_cache);
        let dlq_store = self.standby_dlq.get_or_insert_with(open);
        tokio::select! {
            read = dlq_store.catch_up() => if let Err(error) = read {
                tracing::debug!(reason = error.message(), "cannot read the DLQ on standby; will read it at takeover");
            },
            () = self.stop.asked() => {}
        }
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
        let (source, status) = (self.settings.connection().clone(), self.recorder.status().clone());
        let report = |wait: &_| lock_wait::record(&status, wait);
        let connected = tokio::select! {
            connected = lock_wait::reporting(&source, report, self.connect()) => connected,
            () = stop.asked() => Err(AttemptEnd::StoppedBefore(self.save_progress().await)),
        };
        match connected {
            Ok(mut connection) => match connection.backfill.take() {
                Some(pending) => long_reads::yielding(&source, self.backfill(connection, *pending)).await,
                None => self.stream(connection, on_first_stream).await,
            },
            Err(AttemptEnd::Start(state)) if self.settings.source().fills_lost_slot() && may_fill(&state) => {
                long_reads::yielding(&source, self.recover(state)).await
            }
            Err(ending) => ending,
        }
    }
}
