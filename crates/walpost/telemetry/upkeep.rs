//! Shows a periodic job of the relay that keeps failing.
//!
//! A single failure is normal, because a migration can hold a lock. Failures while the relay is disconnected do not
//! count, because its readiness already reports that.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime};
use walpost_core::problem::subject::Subject;
use walpost_core::time::Moment;

use super::findings::raise_once;
use super::status::SharedStatus;
use crate::config::Settings;

/// A job may fail for this many times `http.stalled_after_ms`.
const PATIENCE_FACTOR: u32 = 5;

/// The failures in a row of one job. Its finding ends with the first success, or with the job.
#[derive(Debug)]
pub(crate) struct Upkeep {
    status: SharedStatus,
    /// The finding without its cause.
    finding: Finding,
    patience: Duration,
    failing_since: Option<Moment>,
}

impl Upkeep {
    /// Follows a job that has no code of its own. `message` says what fails, and what follows from that.
    pub(crate) fn new(settings: &Settings, status: &SharedStatus, subject: impl Into<Subject>, message: &str) -> Self {
        let hint = "the relay retries; check the role's privileges and connection limit, and pg_locks";
        Self::of(settings, status, Finding::warning(codes::UPKEEP_FAILED, subject, message, hint))
    }

    pub(crate) fn of(settings: &Settings, status: &SharedStatus, finding: Finding) -> Self {
        let patience = settings.http().stalled_after().saturating_mul(PATIENCE_FACTOR);
        Self { status: status.clone(), finding, patience, failing_since: None }
    }

    /// Records one run.
    pub(crate) fn record(&mut self, outcome: Result<(), Problem>) {
        let Err(reason) = outcome else { return self.end() };
        tracing::debug!(subject = self.finding.subject.to_string(), %reason, "{}", self.finding.what);
        if self.status.lock().link.is_none() {
            return self.end();
        }
        let now = self.status.clock().now();
        if now.since(*self.failing_since.get_or_insert(now)) >= self.patience {
            let mut finding = self.finding.clone();
            // The job's own hint only guesses at the cause.
            if let Some(advice) = reason.codes().filter_map(|code| code.entry().advice).last() {
                finding.hint = advice.next_step.into();
            }
            raise_once(finding.because(&reason), Lifetime::UntilCleared);
        }
    }

    fn end(&mut self) {
        if self.failing_since.take().is_some() {
            lasting::clear(self.finding.code, &self.finding.subject);
        }
    }
}

impl Drop for Upkeep {
    fn drop(&mut self) {
        self.end();
    }
}
