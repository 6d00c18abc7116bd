//! `walpost check`: reports every problem that would stop the relay from running, without changing anything.

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::severity::Severity;

use super::{Outcome, counted};
use crate::checks::{self, Context, Server, User};
use crate::config::Settings;
use crate::exit::Exit;
use crate::output::{self, ProblemLines};
use crate::report::problems::{self, Detail};
use crate::telemetry::findings::severity_name;

/// The notes that only confirm a part.
const CONFIRMATIONS: [Code; 4] =
    [codes::ROWS_TRIED, codes::KAFKA_REACHABLE, codes::FAILOVER_KEEPS_SLOT, codes::FAILOVER_NEEDS_FILL];

/// Runs all checks and prints the findings. An unreachable database is one finding, and the other checks still run.
///
/// # Errors
/// None at present: every failure is reported as a finding.
pub(crate) async fn check(settings: Settings, detail: Detail) -> Outcome {
    let mut context = Context::new(&settings, User::Check);
    context.is_verbose = detail == Detail::Full;
    let mut findings = Vec::new();
    for server in Server::ALL {
        let found = checks::run(&context, server).await.into_findings();
        let is_fine = !found.iter().any(checks::is_error);
        match (server, context.connected()) {
            (Server::Postgres, Some(sql)) if is_fine => {
                let protection = sql.protection().confirmation().map(|words| format!("; {words}")).unwrap_or_default();
                report!("ok: PostgreSQL at {}, as {}{protection}", sql.endpoint(), settings.connection().user());
            }
            (Server::Broker, _)
                if is_fine && let Some(length) = settings.destination().and_then(|sink| sink.max_length()) =>
            {
                report!(
                    "ok: destination {}; each stream keeps its newest {length} events, and discards older ones even if \
                     they are unread",
                    settings.sink_place()
                );
            }
            (Server::Broker, _) if found.is_empty() => report!("ok: destination {}", settings.sink_place()),
            _ => {}
        }
        let (confirmations, others): (Vec<_>, Vec<_>) =
            found.into_iter().partition(|finding| CONFIRMATIONS.contains(&finding.code));
        print(&confirmations, Severity::Note, "ok", detail);
        findings.extend(others);
    }
    for severity in [Severity::Error, Severity::Warning, Severity::Note] {
        print(&findings, severity, severity_name(severity), detail);
    }
    let count = |severity| problems::count(&findings, severity);
    let name = settings.name();
    match (count(Severity::Error), count(Severity::Warning)) {
        (0, 0) => report!("check passed: relay {name:?} is ready to run"),
        (0, warnings) => {
            report!("check passed: relay {name:?} is ready to run, but has {}", counted(warnings, "warning"));
        }
        (errors, _) => {
            report!("check failed: {} found", counted(errors, "error"));
            return Ok(Exit::Findings);
        }
    }
    Ok(Exit::Success)
}

fn print(findings: &[Finding], severity: Severity, label: &str, detail: Detail) {
    for problem in problems::arrange(findings, severity, detail) {
        output::report_problem(&ProblemLines::of_lines(0, &problem.lines(label, "check")));
    }
}
