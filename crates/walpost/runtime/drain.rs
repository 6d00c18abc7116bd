//! Decides when `walpost run --drain` is done, and when it or `--until` gives up.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::log_finding;
use walpost_core::problem::list::FindingList;
use walpost_core::problem::logged;
use walpost_core::protocol::lsn::Lsn;

use crate::backends::database::STATEMENT_TIMEOUT;
use crate::checks::{self, User};
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::error::SetupError;
use crate::operations::monitoring::delivery::{OpenDeadLetters, Unsettled, Watch};
use crate::operations::setting_up::polled::Polled;
use crate::telemetry::events;
use crate::telemetry::health::{Limits, evaluate};
use crate::telemetry::status::SharedStatus;
use crate::telemetry::takeover::Role;

const MIN_STALL_TIMEOUT: Duration = Duration::from_mins(1);
const INTERVAL: Duration = Duration::from_secs(1);

/// The time since an event was last settled.
struct StallTimer {
    limit: Duration,
    since: Instant,
    /// The number of events that the relay in this process had settled then.
    settled: u64,
}

impl StallTimer {
    fn new(settings: &Settings) -> Self {
        Self { limit: MIN_STALL_TIMEOUT.max(2 * settings.sink_timeout()), since: Instant::now(), settled: 0 }
    }

    fn renew(&mut self) {
        self.since = Instant::now();
    }

    /// Renews it if the relay in this process has settled an event. A stream that has none to settle is not stalled,
    /// because the server may be decoding a large transaction.
    fn follow(&mut self, status: &SharedStatus, may_be_idle: bool) {
        let snapshot = status.lock();
        let counters = &snapshot.totals.counters;
        let settled = snapshot.totals.delivered + counters.failed + counters.parked + counters.given_up;
        let is_idle = snapshot.link.as_ref().is_some_and(|stream| stream.view.oldest_unsettled.is_none());
        if std::mem::replace(&mut self.settled, settled) != settled || (is_idle && may_be_idle) {
            self.renew();
        }
    }

    /// Fails once it has run out.
    fn check(&self, reasons: impl FnOnce() -> Vec<Reason>) -> Result<(), CommandError> {
        if self.since.elapsed() < self.limit {
            return Ok(());
        }
        let what = format!("delivery has made no progress for {} s", self.limit.as_secs());
        let mut failure = Problem::new(codes::EVENTS_UNSETTLED, what);
        let reasons = reasons();
        failure = match reasons.as_slice() {
            [Reason::Problem(only)] => failure.because(&**only),
            all => failure.cause(Vec::from_iter(all.iter().map(Reason::to_string)).join("; ")),
        };
        let failure = failure.also("the next run publishes the rest");
        Err(CommandError::new(Exit::ForcedStop, failure))
    }
}

/// Returns the position before which the relay in this process has settled and checkpointed all events, if it streams.
fn settled_position(status: &SharedStatus) -> Option<Lsn> {
    status.lock().progress.map(|progress| progress.settled)
}

async fn until_settled(status: &SharedStatus, end: Option<Lsn>) {
    while settled_position(status) < end {
        sleep(Duration::from_millis(5)).await;
    }
}

/// Lets the relay's first checks end, because a short drain would otherwise never log their findings.
async fn await_checks(status: &SharedStatus) {
    const LIMIT: Duration = Duration::from_secs(20);
    let deadline = Instant::now() + LIMIT;
    status.lock().awaits_checks = true;
    while !status.lock().has_checked && Instant::now() < deadline {
        sleep(Duration::from_millis(10)).await;
    }
}

/// Returns why the relay in this process is not ready.
fn reasons(settings: &Settings, status: &SharedStatus) -> Vec<Reason> {
    let health = evaluate(&status.read(), status.clock().now(), Limits::of(settings));
    health.unready.into_iter().map(|finding| finding.problem.into()).collect()
}

/// Returns an error once `run --until` has stalled. A standby waits for its turn.
pub(crate) async fn until_stalled(settings: &Settings, status: &SharedStatus) -> CommandError {
    let mut stall_timer = StallTimer::new(settings);
    loop {
        sleep(INTERVAL).await;
        stall_timer.follow(status, true);
        if status.lock().takeover.role == Role::Standby {
            stall_timer.renew();
        }
        if let Err(error) = stall_timer.check(|| reasons(settings, status)) {
            return error;
        }
    }
}

/// Follows the events that were committed at the start of `run --drain`.
pub(crate) struct Drain {
    settings: Settings,
    watch: Watch,
    stall_timer: StallTimer,
    /// What the last look was waiting for.
    oldest: Option<Unsettled>,
    open: OpenDeadLetters,
    /// The findings that the relay in this process has logged.
    logged: FindingList,
}

impl Drain {
    /// Reaches the database, which may have to wake up first.
    pub(crate) async fn start(settings: &Settings) -> Result<Self, CommandError> {
        let mut watch = Watch::new(settings);
        let stall_timer = StallTimer::new(settings);
        let mut connect = async || {
            if let Some(polled) = Polled::of(settings).filter(|_| settings.source().may_create()) {
                polled.create(&polled.settings.connect(STATEMENT_TIMEOUT).await?).await?;
            }
            watch.connect().await.map(drop)
        };
        while let Err(error) = connect().await {
            let reason = retried(error)?;
            tracing::warn!(code = "reconnecting", reason = logged::reason(&reason), "retrying after a delay");
            stall_timer.check(|| vec![reason.into()])?;
            sleep(INTERVAL).await;
        }
        Ok(Self {
            settings: settings.clone(),
            watch,
            stall_timer,
            oldest: None,
            open: OpenDeadLetters::default(),
            logged: FindingList::default(),
        })
    }

    /// Returns the WAL position after which the relay need not read.
    pub(crate) fn end(&self) -> Option<Lsn> {
        self.watch.end()
    }

    /// Waits for another instance. Returns `false` as soon as none is connected.
    pub(crate) async fn wait_for_other(&mut self) -> Result<bool, CommandError> {
        let mut is_logged = false;
        // The relay reports a database that fails.
        while self.watch.is_connected().await.unwrap_or(false) {
            if !std::mem::replace(&mut is_logged, true) {
                tracing::info!(code = "standing_by", "another instance is publishing; waiting for it");
            }
            if self.is_done(None).await? {
                return Ok(true);
            }
            self.stall_timer.check(|| self.cause(Vec::new()))?;
            self.watch.pause().await;
        }
        Ok(false)
    }

    /// Waits until the relay in this process has settled the events, or an instance that has started meanwhile has.
    pub(crate) async fn wait_for_own(&mut self, status: &SharedStatus) -> Result<(), CommandError> {
        loop {
            let own = settled_position(status);
            let is_standby = status.lock().takeover.role == Role::Standby;
            // Until then, the relay may still refuse to start.
            let has_started = own.is_some() || is_standby || status.poll().is_some();
            if has_started && self.is_done(own).await? {
                if !is_standby {
                    await_checks(status).await;
                }
                self.logged = status.lock().findings.all();
                return Ok(());
            }
            // A poller also publishes later rows, which are no progress of these.
            if !self.settings.is_polling() {
                self.stall_timer.follow(status, own < self.end());
            }
            self.stall_timer.check(|| self.cause(reasons(&self.settings, status)))?;
            tokio::select! {
                () = self.watch.pause() => {}
                () = until_settled(status, self.end()), if own < self.end() => {}
            }
        }
    }

    /// Logs the end, and what remains. Fails if the relay does not see some events.
    pub(crate) async fn finish(&self) -> Result<(), CommandError> {
        for finding in checks::refuse_skipped_events(&self.settings, User::Drain).await? {
            if !self.logged.iter().any(|logged| logged.is_same_problem(&finding)) {
                log_finding!(&finding);
            }
        }
        if let Some(warning) = self.open.problem() {
            events::warning(
                &warning.hint(Hint::new("replay or drop the dead letters; to list them, run: ").walpost("dlq list")),
            );
        }
        tracing::info!(code = "drained", "no event from before the start is waiting");
        Ok(())
    }

    async fn is_done(&mut self, own: Option<Lsn>) -> Result<bool, CommandError> {
        let look = async {
            let (look, open) = self.watch.look_with_marks(own).await?;
            if let Some(oldest) = &look.oldest {
                self.watch.refuse_pause(oldest).await?;
            }
            Ok((look, open))
        };
        match look.await {
            Ok((look, open)) => {
                if look.has_advanced {
                    self.stall_timer.renew();
                }
                self.oldest = look.oldest;
                self.open = open;
            }
            Err(error) => self.oldest = Some(Unsettled::Unknown(retried(error)?.to_line())),
        }
        Ok(self.oldest.is_none())
    }

    fn cause(&self, mut reasons: Vec<Reason>) -> Vec<Reason> {
        reasons.extend(self.oldest.as_ref().map(|oldest| oldest.to_string().into()));
        reasons
    }
}

/// Returns the problem of an error that may pass, and fails for any other.
fn retried(error: SetupError) -> Result<Problem, CommandError> {
    if error.is_transient() { Ok(error.problem()) } else { Err(error.into()) }
}
