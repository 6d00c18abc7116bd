//! Puts what the checks have found, and what the relay reports, into the list of findings.

use walpost_core::codes::{self, Code};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::list::{FindingList, Listed, Origin};
use walpost_core::severity::Severity;

use crate::operations::monitoring::endpoint::{Readiness, Reported};
use crate::telemetry::findings::List;

/// This command looks for these itself, and they can end at any moment.
const RECHECKED: [Code; 13] = [
    codes::SLOT_NEAR_LIMIT,
    codes::SLOT_UNRESERVED,
    codes::TRANSACTION_RETAINS_WAL,
    codes::DLQ_FLOOD_LIMIT,
    codes::POLL_INDEX_UNUSED,
    codes::WAITING_FOR_LOCK,
    codes::ROWS_DEFERRED,
    codes::POLL_ROWS_RETRYING,
    codes::POLL_KEYS_BLOCKED,
    codes::OUTBOX_ROWS_SKIPPED,
    codes::OUTBOX_ROWS_MAYBE_SKIPPED,
    codes::OUTBOX_TABLE_MISSING,
    codes::OUTBOX_NOT_PUBLISHED,
];

#[derive(Debug, Default)]
pub(super) struct Problems(FindingList);

impl Problems {
    /// Adds what this command has found.
    pub(super) fn add(&mut self, findings: impl IntoIterator<Item = Finding>) {
        self.0.add(Origin::Check { is_rechecked: false }, findings);
    }

    pub(super) fn add_reasons(&mut self, relay: &Readiness) {
        match relay {
            Readiness::Responded { .. } => self.0.add(Origin::Reason, relay.reasons()),
            // This command has found that the relay does not answer.
            _ => self.add(relay.reasons()),
        }
    }

    /// `has_run_all_checks` is whether this command could have found each error of the relay's checks itself.
    pub(super) fn add_relay(&mut self, relay: &Readiness, has_run_all_checks: bool) {
        if !relay.is_standby() {
            self.add_reasons(relay);
        }
        self.0.add(Origin::Alarm, relay.list(List::Warnings).map(|reported| reported.finding.clone()));
        // The relay's result of a check can be a minute old, and this command has not found the same.
        let highest = if has_run_all_checks { Severity::Warning } else { Severity::Error };
        let mut earlier = Vec::new();
        let mut conditions = Vec::new();
        for Reported { finding, is_rechecked, .. } in relay.list(List::Findings) {
            // This command has printed the notes about its own configuration.
            let is_printed = finding.severity() == Severity::Note;
            if !is_rechecked {
                conditions.push(finding.clone());
            } else if !is_printed && !RECHECKED.contains(&finding.code) {
                earlier.push(finding.clone().at_most(highest));
            }
        }
        self.0.add(Origin::Earlier, earlier);
        self.0.add(Origin::Condition, conditions);
    }

    pub(super) fn is_healthy(&self) -> bool {
        self.0.is_healthy()
    }

    pub(super) fn findings(&self) -> Vec<Finding> {
        self.0.to_vec()
    }

    pub(super) fn has_error(&self, code: Code) -> bool {
        self.0.iter().any(|finding| finding.code == code && finding.is_error())
    }

    /// Returns one line for each finding, for the JSON report.
    pub(super) fn messages(&self, severity: Severity) -> Vec<String> {
        let message = |Listed { finding, origin }: &Listed| match origin {
            Origin::Reason => format!("the relay reports: {finding}"),
            _ => finding.to_string(),
        };
        self.0.entries().iter().filter(|listed| listed.finding.severity() == severity).map(message).collect()
    }
}
