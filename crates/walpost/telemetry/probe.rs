//! Polls the server for slot metrics, and reports the relay's progress to it. It uses its own session, because the metrics
//! matter most while the stream is down.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_postgres::admin::usage::{Usage, usage};
use walpost_postgres::client::error::Error;
use walpost_postgres::client::sql;
use walpost_postgres::wal::report::{Report, Reporter, Walsender};
use walpost_postgres::{ConnectionSettings, SlotName};

use super::status::SharedStatus;

/// The time between two queries, and between two reports of the same progress.
const INTERVAL: Duration = Duration::from_secs(2);

/// How often to look for new progress, and the shortest time between two reports.
const CHECK_INTERVAL: Duration = Duration::from_millis(50);
const REPORT_INTERVAL: Duration = Duration::from_millis(500);

/// The pause after two failed reports. A session with another server or role than the stream's would fail again.
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// The timeout for one query.
const STATEMENT_TIMEOUT: Duration = Duration::from_secs(5);

/// The server and slot to poll.
#[derive(Debug, Clone)]
pub(crate) struct Probe {
    connection: ConnectionSettings,
    slot: SlotName,
}

impl Probe {
    /// Creates a probe for this server and slot.
    #[must_use]
    pub(crate) fn new(connection: ConnectionSettings, slot: SlotName) -> Self {
        Self { connection, slot }
    }

    /// Polls and reports forever, and stores the results in the shared status.
    pub(crate) async fn run(self, status: &SharedStatus) {
        self.repeat(status, true).await;
    }

    /// Like [`run`](Self::run), but polls only if `measures` is set.
    pub(crate) async fn repeat(self, status: &SharedStatus, measures: bool) {
        let mut session = None;
        let mut measure_at = Instant::now();
        let mut schedule =
            Schedule { reported: None, repeat_at: Instant::now(), not_before: Instant::now(), has_failed: false };
        loop {
            if measures && Instant::now() >= measure_at {
                match self.measure(&mut session).await {
                    Ok(usage) => record_usage(status, usage),
                    Err(error) => record_failure(status, &error.problem()),
                }
                measure_at = Instant::now() + INTERVAL;
            }
            if let Some(progress) = progress(status).filter(|progress| schedule.is_due(*progress)) {
                if let Err(error) = self.report(&mut session, progress).await {
                    tracing::debug!(reason = chain(&error), "cannot report the progress");
                }
                schedule.advance(progress, session.is_none());
            }
            sleep(CHECK_INTERVAL).await;
        }
    }

    async fn measure(&self, kept: &mut Option<Reporter>) -> Result<Usage, Error> {
        let reporter = self.take(kept).await?;
        let usage = usage(&reporter.session, &self.slot).await?;
        *kept = Some(reporter);
        Ok(usage)
    }

    /// Keeps the session only if it shows the report.
    async fn report(&self, kept: &mut Option<Reporter>, progress: Progress) -> Result<(), Error> {
        *kept = self.take(kept).await?.write(progress.report, progress.walsender).await?;
        Ok(())
    }

    async fn take(&self, kept: &mut Option<Reporter>) -> Result<Reporter, Error> {
        match kept.take() {
            Some(reporter) => Ok(reporter),
            None => sql::Session::connect(&self.connection, STATEMENT_TIMEOUT).await.map(Reporter::new),
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
struct Progress {
    walsender: Walsender,
    report: Report,
}

/// Returns the progress of a relay that streams, unless its event loop hangs.
fn progress(status: &SharedStatus) -> Option<Progress> {
    let snapshot = status.lock();
    let progress = Progress { walsender: snapshot.walsender?, report: snapshot.progress? };
    (status.since_beat() < INTERVAL).then_some(progress)
}

/// When the next report is due.
struct Schedule {
    reported: Option<Progress>,
    repeat_at: Instant,
    not_before: Instant,
    has_failed: bool,
}

impl Schedule {
    fn is_due(&self, progress: Progress) -> bool {
        let Some(reported) = self.reported.filter(|reported| reported.walsender == progress.walsender) else {
            return true;
        };
        let now = Instant::now();
        now >= self.not_before && (reported != progress || self.has_failed || now >= self.repeat_at)
    }

    fn advance(&mut self, progress: Progress, has_failed: bool) {
        let pause = if has_failed && self.has_failed { RETRY_INTERVAL } else { REPORT_INTERVAL };
        let now = Instant::now();
        *self = Self { reported: Some(progress), repeat_at: now + INTERVAL, not_before: now + pause, has_failed };
    }
}

fn record_usage(status: &SharedStatus, usage: Usage) {
    let now = status.clock().now();
    let mut snapshot = status.lock();
    let received = snapshot.last.as_ref().map(|view| view.received);
    snapshot.server.horizon.see(now, usage.flushed, received);
    snapshot.server.usage = Some((usage, now));
    if snapshot.server.failure.take().is_some() {
        lasting::clear(codes::SLOT_METRICS_FAILED, "");
    }
}

/// Counts a failed query. Only the first of a series is logged, because the reconnect loop reports the same outage.
fn record_failure(status: &SharedStatus, reason: &Problem) {
    let finding = Finding::warning(codes::SLOT_METRICS_FAILED, "", "cannot query the slot metrics; retrying", "");
    let finding = finding.because(reason);
    let mut snapshot = status.lock();
    snapshot.server.failures += 1;
    if snapshot.server.failure.replace(reason.to_string()).is_none() {
        log_finding!(&finding);
    } else if snapshot.link.is_some() {
        lasting::show(finding, Lifetime::UntilCleared);
    } else {
        lasting::clear(finding.code, "");
    }
}
