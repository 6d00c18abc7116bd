//! `walpost status`: reports health from outside the relay, by querying the database and the relay's HTTP endpoint.
//!
//! The command works while no relay is running, and changes nothing. A failed query becomes a finding, and the rest of
//! the report is still printed.

mod delivery;
mod details;
mod dlq;
mod json;
mod poll;
mod problems;
mod report;
pub(crate) mod several;
mod watch;

use crate::operations::relays;
use std::time::Duration;
use walpost_core::problem::Problem;
use walpost_postgres::own_records::pause::Pauses;

use delivery::Delivery;
use problems::Problems;
use tokio::time::{Instant, sleep};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::severity::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::poll::Summary;
pub(crate) use watch::watch;

use super::Outcome;
use crate::checks::dlq::DlqStatus;
use crate::checks::{self, Context, Position, Server, User};
use crate::config::Settings;
use crate::exit::Exit;
use crate::operations::monitoring::endpoint::{self, Readiness};
use crate::operations::monitoring::relay_problems;
use crate::report::problems::Detail;

/// How long to wait for a lock before it is reported.
const LOCK_PATIENCE: Duration = Duration::from_secs(2);

/// The output format of `walpost status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum StatusFormat {
    /// Human-readable text.
    Table,
    /// One JSON object.
    Json,
    /// What a line of the report on [several] relays needs.
    Summary,
}

/// Everything that the report shows.
struct Status<'a> {
    /// `None` if the database cannot be queried, or the polled table is not set up.
    source: Option<Source<'a>>,
    relay: Readiness,
    /// What the database shows, if the relay has not answered.
    delivery: Option<Delivery>,
    problems: Problems,
    /// What the instance that holds the slot has stored about its problems.
    recorded: Vec<Finding>,
    pauses: Pauses,
}

#[derive(Clone, Copy)]
enum Source<'a> {
    Slot(&'a Position, &'a DlqStatus),
    Table(&'a Summary),
}

/// Prints the status report. Returns [`Exit::Unwell`] if it has any findings.
///
/// # Errors
/// None at present: every failure is reported as a finding.
pub(crate) async fn status(settings: Settings, format: StatusFormat, detail: Detail) -> Outcome {
    let context = Context::new(&settings, User::Status);
    let (source, relay) = tokio::join!(read_source(&context), endpoint::query(&settings));
    let mut status = Status {
        source: None,
        relay,
        delivery: None,
        problems: Problems::default(),
        recorded: Vec::new(),
        pauses: Pauses::default(),
    };
    if let Err(error) = relays::require_readable_dlq(&settings) {
        let limited = Finding::error(codes::STATUS_LIMITED, "", "cannot see the dead letters", "");
        status.problems.add([limited.because(error.problem())]);
    }
    match source {
        // The checks would advise a setup, which creates a slot that nobody reads.
        Ok(_) if let Some(problem) = other_relay_meant(&context).await => {
            status.problems.add([Finding::of(Severity::Error, "", problem)]);
        }
        Ok(source) => {
            status.source = source;
            status.add_checks(&context).await;
        }
        Err(error) => status.problems.add([unreadable_source(&context, error).await]),
    }
    status.problems.add_relay(&status.relay, context.observer().is_none());
    status.add_delivery(&context).await;
    match format {
        StatusFormat::Table => {
            report::print(&settings, &status, detail);
            if detail == Detail::Full && status.source.is_some() {
                details::print_objects(&context).await;
            }
        }
        StatusFormat::Json => json::print(&settings, &status),
        StatusFormat::Summary => {
            say!("{}", serde_json::json!(several::Summary::of(&report::report(&settings, &status))));
        }
    }
    Ok(if status.problems.is_healthy() { Exit::Success } else { Exit::Unwell })
}

/// Returns the problem of a file whose relay was never set up, if the database has others.
async fn other_relay_meant(context: &Context) -> Option<Problem> {
    // The checks report a query that fails.
    let (problem, has_others) = relays::missing(context.connected()?, &context.configured).await.ok()??;
    has_others.then_some(problem)
}

async fn unreadable_source(context: &Context, error: PostgresError) -> Finding {
    if error.is_lock_timeout() {
        return checks::neighbours::unfinished(context, Severity::Error).await;
    }
    if let Some(observer) = context.observer().filter(|_| error.is_denied()) {
        // The error's own next step is for the relay's role.
        return checks::observer::blind(observer, "the state of the events").because(error.problem().without_hint());
    }
    let finding = Finding::error(codes::DATABASE_UNAVAILABLE, "", "cannot query the database", "");
    finding.because(error)
}

/// Outlasts a brief lock.
async fn read_source(context: &Context) -> Result<Option<Source<'_>>, PostgresError> {
    let deadline = Instant::now() + LOCK_PATIENCE;
    loop {
        match try_to_read_source(context).await {
            Err(error) if error.is_lock_timeout() && Instant::now() < deadline => sleep(LOCK_PATIENCE / 5).await,
            result => return result,
        }
    }
}

async fn try_to_read_source(context: &Context) -> Result<Option<Source<'_>>, PostgresError> {
    if context.configured.is_polling() {
        return Ok(context.summary().await?.map(Source::Table));
    }
    Ok(Some(Source::Slot(context.position().await?, context.dlq().await?)))
}

impl Status<'_> {
    async fn add_checks(&mut self, context: &Context) {
        let (report, recorded) = tokio::join!(checks::run(context, Server::Postgres), self.read_record(context));
        self.recorded = recorded;
        // The checks report a database that cannot be read.
        self.pauses = context.pauses().await.cloned().unwrap_or_default();
        self.problems.add(report.findings);
        if let Some(error) = report.failure {
            let finding = Finding::error(codes::CHECK_FAILED, "", "cannot finish the checks", "");
            self.problems.add([finding.because(error)]);
        }
    }

    /// The checks report a database that cannot be read.
    async fn read_record(&self, context: &Context) -> Vec<Finding> {
        let Some((Source::Slot(position, _), sql)) = self.source.zip(context.connected()) else { return Vec::new() };
        let has_answered = matches!(self.relay, Readiness::Responded { .. }) && !self.relay.is_standby();
        match position.usage.slot.as_ref().and_then(|slot| slot.active_pid) {
            Some(walsender) if !has_answered => {
                relay_problems::findings(sql, &context.configured, walsender).await.unwrap_or_default()
            }
            _ => Vec::new(),
        }
    }

    async fn add_delivery(&mut self, context: &Context) {
        // A relay that responds but is not ready reports its own reason. A standby knows nothing about the delivery.
        let is_standby = self.relay.is_standby();
        let Some(source) = self.source.filter(|_| is_standby || self.relay.reasons().is_empty()) else { return };
        let has_answered = matches!(self.relay, Readiness::Responded { .. }) && !is_standby;
        let delivery = match delivery::without_relay(context, source).await {
            Some(delivery) => delivery,
            None if self.pauses.relay.is_some() => Delivery::paused(),
            None if has_answered => return self.add_stuck_event(context, source).await,
            None => delivery::judge(context, source, &self.problems, !self.recorded.is_empty()).await,
        };
        let mut recorded = std::mem::take(&mut self.recorded);
        // The record can be ten seconds old. An idle relay can still lack its destination.
        recorded.retain(|finding| delivery.state != delivery::State::Idle || finding.code == codes::SINK_UNREACHABLE);
        self.problems.add(recorded);
        self.problems.add(delivery.problem.clone());
        if is_standby && delivery.state == delivery::State::Unknown {
            self.problems.add_reasons(&self.relay);
        }
        self.delivery = Some(delivery);
    }

    /// A relay stays ready while one partition or key is stuck and the others flow.
    async fn add_stuck_event(&mut self, context: &Context, source: Source<'_>) {
        if self.relay.oldest_pending() > Some(delivery::MAX_AGE)
            && let Some(problem) = delivery::judge(context, source, &self.problems, false).await.problem
        {
            self.problems.add([problem]);
        }
    }
}
