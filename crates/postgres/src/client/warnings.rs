//! Reports the problems of the connection settings. Each is logged once per process, because the relay reconnects often
//! and the cause stays the same. The relay's checks connect each minute, which renews the finding.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use walpost_core::codes::Code;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::severity::Severity;

/// Reports a setting that is ignored, or that weakens each connection.
pub(crate) fn weak_setting(problem: Problem) {
    lasting::show_setting(log_once(Finding::of(Severity::Warning, "source", problem)), Lifetime::UNLESS_RENEWED);
}

/// Like [`weak_setting`], for the replication connection, which stays open.
pub(crate) fn weak_engine(code: Code, message: &str, hint: &str) {
    lasting::show_setting(log_once(Finding::warning(code, "source.engine", message, hint)), Lifetime::UntilCleared);
}

/// Reports a changed file that the relay cannot use.
pub(crate) fn reload_failed(finding: Finding) {
    lasting::show(log_once(finding), Lifetime::UNLESS_RENEWED);
}

fn log_once(finding: Finding) -> Finding {
    static LOGGED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if LOGGED.lock().unwrap_or_else(PoisonError::into_inner).insert(finding.to_string()) {
        log_finding!(&finding);
    }
    finding
}
