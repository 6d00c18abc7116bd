//! `walpost check`: reports every problem that would stop the relay from running, without changing anything.

use std::cmp::Reverse;

use walpost_core::diagnostics::finding::Severity;

use super::{Outcome, counted};
use crate::checks::{self, Context, Server, User};
use crate::config::Settings;
use crate::exit::Exit;
use crate::output;
use crate::telemetry::findings::severity_name;

/// Runs all checks and prints the findings. An unreachable database is one finding, and the other checks still run.
///
/// # Errors
/// None at present: every failure is reported as a finding.
pub async fn check(settings: Settings) -> Outcome {
    let context = Context::new(&settings, User::Check);
    let mut findings = Vec::new();
    for server in Server::ALL {
        findings.extend(checks::run(&context, server).await.into_findings());
    }
    findings.sort_by_key(|finding| Reverse(finding.severity));
    for finding in &findings {
        say!("{}", output::labelled(severity_name(finding.severity), &finding.without_severity()));
    }
    let count = |severity| findings.iter().filter(|finding| finding.severity == severity).count() as u64;
    let name = settings.name();
    match (count(Severity::Error), count(Severity::Warning)) {
        (0, 0) => say!("check passed: relay {name:?} is ready to run"),
        (0, warnings) => say!("check passed: relay {name:?} is ready to run, but has {}", counted(warnings, "warning")),
        (errors, _) => {
            say!("check failed: {} found", counted(errors, "error"));
            return Ok(Exit::Findings);
        }
    }
    Ok(Exit::Success)
}
