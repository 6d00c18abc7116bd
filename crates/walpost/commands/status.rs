//! `walpost status`: reports health from outside the relay, by querying the database and the relay's HTTP endpoint.
//!
//! The command works while no relay is running, and changes nothing. A failed query becomes a finding, and the rest of
//! the report is still printed.

mod delivery;
mod dlq;
mod json;
mod poll;

mod report;
mod watch;

use delivery::Delivery;
use walpost_core::internal::codes;

use walpost_core::diagnostics::code;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Severity;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::poll::Summary;
pub(crate) use watch::watch;

use super::Outcome;
use crate::checks::dlq::DlqStatus;
use crate::checks::{self, Context, Position, Server, User};
use crate::config::Settings;
use crate::exit::Exit;
use crate::operations::endpoint::{self, Readiness};

/// The output format of `walpost status`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StatusFormat {
    /// Human-readable text.
    Table,
    /// One JSON object.
    Json,
}

/// Everything that the report shows.
struct Status<'a> {
    /// `None` if the database cannot be queried, or the polled table is not set up.
    source: Option<Source<'a>>,
    relay: Readiness,
    /// What the database shows, if the relay has not answered.
    delivery: Option<Delivery>,
    /// One message per problem. Empty if the relay is healthy.
    findings: Vec<String>,
    /// These two do not affect the exit code.
    warnings: Vec<String>,
    notes: Vec<String>,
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
pub async fn status(settings: Settings, format: StatusFormat) -> Outcome {
    let context = Context::new(&settings, User::Status);
    let (source, relay) = tokio::join!(read_source(&context), endpoint::query(&settings));
    let mut status =
        Status { source: None, relay, delivery: None, findings: Vec::new(), warnings: Vec::new(), notes: Vec::new() };
    match source {
        Ok(source) => {
            status.source = source;
            status.add_checks(&context).await;
        }
        Err(error) => {
            status.findings.push(format!("[database_unavailable] cannot query the database: {}", chain(&error)));
        }
    }
    status.add_relay();
    status.add_delivery(&context).await;
    match format {
        StatusFormat::Table => report::table(&settings, &status),
        StatusFormat::Json => json::print(&settings, &status),
    }
    Ok(if status.findings.is_empty() { Exit::Success } else { Exit::Unwell })
}

async fn read_source(context: &Context) -> Result<Option<Source<'_>>, PostgresError> {
    if context.configured.is_polling() {
        return Ok(context.summary().await?.map(Source::Table));
    }
    Ok(Some(Source::Slot(context.position().await?, context.dlq().await?)))
}

impl Status<'_> {
    async fn add_checks(&mut self, context: &Context) {
        let report = checks::run(context, Server::Postgres).await;
        for finding in report.findings {
            self.messages(finding.severity).push(finding.without_severity());
        }
        self.findings
            .extend(report.failure.map(|error| format!("[check_failed] cannot finish the checks: {}", chain(&error))));
    }

    /// Adds what the relay reports. Its findings can be a minute old, so they are at most warnings.
    fn add_relay(&mut self) {
        if !self.relay.is_standby() {
            self.findings.extend(self.relay.reasons());
        }
        // The relay's warning of the guard also has an estimate of the time left.
        for problem in self.relay.problems() {
            self.findings.retain(|finding| !has_same_code(finding, &problem));
            self.findings.push(problem);
        }
        let known = [self.findings.clone(), self.warnings.clone(), self.notes.clone()].concat();
        for (severity, message) in self.relay.findings() {
            // This command has just looked for these itself, and they can end at any moment.
            let rechecked = [
                codes::ROWS_DEFERRED,
                codes::OUTBOX_ROWS_SKIPPED,
                codes::OUTBOX_TABLE_MISSING,
                codes::OUTBOX_NOT_PUBLISHED,
            ];
            let is_outdated = rechecked.iter().any(|code| code.is_code_of(&message));
            if !is_outdated && !known.iter().any(|known| has_same_code(known, &message)) {
                self.messages(severity).push(message);
            }
        }
    }

    async fn add_delivery(&mut self, context: &Context) {
        // A relay that responds but is not ready reports its own reason. A standby knows nothing about the delivery.
        let is_standby = self.relay.is_standby();
        let Some(source) = self.source.filter(|_| is_standby || self.relay.reasons().is_empty()) else { return };
        let has_answered = matches!(self.relay, Readiness::Responded { .. }) && !is_standby;
        let delivery = match delivery::without_relay(context, source).await {
            Some(delivery) => delivery,
            None if has_answered => return,
            None => delivery::judge(&context.configured, source, &self.findings).await,
        };
        self.findings.extend(delivery.problem.clone());
        if is_standby && delivery.state == delivery::State::Unknown {
            self.findings.extend(self.relay.reasons());
        }
        self.delivery = Some(delivery);
    }

    fn messages(&mut self, severity: Severity) -> &mut Vec<String> {
        match severity {
            Severity::Error => &mut self.findings,
            Severity::Warning => &mut self.warnings,
            Severity::Note => &mut self.notes,
        }
    }
}

fn has_same_code(one: &str, other: &str) -> bool {
    code::split(one).0 == code::split(other).0
}
