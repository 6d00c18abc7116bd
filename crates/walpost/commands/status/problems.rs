//! Merges what the checks have found with what the relay reports, so that each problem is listed once.

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::severity::Severity;

use crate::operations::monitoring::endpoint::{Readiness, Reported};
use crate::telemetry::findings::List;

/// This command looks for these itself, and they can end at any moment.
const RECHECKED: [Code; 12] = [
    codes::SLOT_NEAR_LIMIT,
    codes::SLOT_UNRESERVED,
    codes::TRANSACTION_RETAINS_WAL,
    codes::DLQ_FLOOD_LIMIT,
    codes::POLL_INDEX_UNUSED,
    codes::WAITING_FOR_LOCK,
    codes::ROWS_DEFERRED,
    codes::POLL_ROWS_RETRYING,
    codes::OUTBOX_ROWS_SKIPPED,
    codes::OUTBOX_ROWS_MAYBE_SKIPPED,
    codes::OUTBOX_TABLE_MISSING,
    codes::OUTBOX_NOT_PUBLISHED,
];

#[derive(Debug, Default)]
pub(super) struct Problems(Vec<Entry>);

#[derive(Debug, Clone)]
struct Entry {
    finding: Finding,
    /// Whether it is a reason why the relay is not ready.
    is_reason: bool,
}

impl Problems {
    pub(super) fn add(&mut self, finding: Finding) {
        self.0.push(Entry { finding, is_reason: false });
    }

    pub(super) fn add_reasons(&mut self, relay: &Readiness) {
        let is_reason = matches!(relay, Readiness::Responded { .. });
        self.0.extend(relay.reasons().into_iter().map(|finding| Entry { finding: as_error(finding), is_reason }));
    }

    /// `has_run_all_checks` is whether this command could have found each error of the relay's checks itself.
    pub(super) fn add_relay(&mut self, relay: &Readiness, has_run_all_checks: bool) {
        if !relay.is_standby() {
            self.add_reasons(relay);
        }
        // The relay's warning of the guard also has an estimate of the time left.
        for Reported { finding, .. } in relay.list(List::Warnings) {
            self.0.retain(|known| known.finding.code != finding.code);
            self.add(as_error(finding.clone()));
        }
        let checked = self.0.len();
        for Reported { finding, is_rechecked, .. } in relay.list(List::Findings) {
            let is_known = self.0[..checked].iter().any(|known| {
                if *is_rechecked { known.finding.code == finding.code } else { known.finding.is_same_problem(finding) }
            });
            // This command has printed the warnings about its own configuration.
            let is_printed = *is_rechecked && finding.severity == Severity::Note;
            if is_known || is_printed || (*is_rechecked && RECHECKED.contains(&finding.code)) {
                continue;
            }
            // The relay's result of a check can be a minute old, and this command has not found the same.
            let highest = if *is_rechecked && has_run_all_checks { Severity::Warning } else { Severity::Error };
            self.add(Finding { severity: finding.severity.min(highest), ..finding.clone() });
        }
    }

    pub(super) fn is_healthy(&self) -> bool {
        !self.0.iter().any(|entry| entry.finding.is_error())
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        self.0.iter().map(|entry| entry.finding.clone()).collect()
    }

    pub(super) fn has_error(&self, code: Code) -> bool {
        self.0.iter().any(|entry| entry.finding.code == code && entry.finding.is_error())
    }

    /// Returns one line for each finding, for the JSON report.
    pub(super) fn messages(&self, severity: Severity) -> Vec<String> {
        let message = |Entry { finding, is_reason }: &Entry| match is_reason {
            true => format!("the relay reports: {finding}"),
            false => finding.to_string(),
        };
        self.0.iter().filter(|entry| entry.finding.severity == severity).map(message).collect()
    }
}

fn as_error(finding: Finding) -> Finding {
    Finding { severity: Severity::Error, ..finding }
}
