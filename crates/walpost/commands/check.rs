//! `walpost check`: reports every problem that would stop the relay from running, without changing anything.

use walpost_core::diagnostics::finding::Severity;
use walpost_core::internal::codes::{self, Code};

use super::{Outcome, counted, effects};
use crate::checks::{self, Context, Server, User};
use crate::config::Settings;
use crate::exit::Exit;
use crate::output;
use crate::telemetry::findings::severity_name;

/// The notes that only confirm a part.
const CONFIRMATIONS: [Code; 4] =
    [codes::ROWS_TRIED, codes::KAFKA_REACHABLE, codes::FAILOVER_KEEPS_SLOT, codes::FAILOVER_NEEDS_FILL];

/// Runs all checks and prints the findings. An unreachable database is one finding, and the other checks still run.
///
/// # Errors
/// None at present: every failure is reported as a finding.
pub async fn check(settings: Settings) -> Outcome {
    let context = Context::new(&settings, User::Check);
    let mut findings = Vec::new();
    for server in Server::ALL {
        let found = checks::run(&context, server).await.into_findings();
        let is_fine = !found.iter().any(checks::is_error);
        match (server, context.connected()) {
            (Server::Postgres, Some(sql)) if is_fine => {
                report!("ok: PostgreSQL at {}, as {}", sql.endpoint(), settings.connection().user());
            }
            (Server::Broker, _)
                if is_fine && let Some(length) = settings.destination().and_then(|sink| sink.max_length()) =>
            {
                report!(
                    "ok: destination {}; each stream keeps its newest {length} events, and discards older ones even if they are unread",
                    settings.sink_place()
                );
            }
            (Server::Broker, _) if found.is_empty() => report!("ok: destination {}", settings.sink_place()),
            _ => {}
        }
        for finding in found {
            match CONFIRMATIONS.contains(&finding.code) {
                true => output::report_finding("ok", &finding),
                false => findings.push(finding),
            }
        }
    }
    for severity in [Severity::Error, Severity::Warning, Severity::Note] {
        for problem in effects::laid_out(&Vec::from_iter(&findings), severity, 0, severity_name(severity)) {
            output::report_problem(&problem);
        }
    }
    let count = |severity| effects::count(&Vec::from_iter(&findings), severity);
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
