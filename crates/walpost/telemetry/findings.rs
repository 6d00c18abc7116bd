//! The findings of the running relay. The metrics, the status page and `walpost status` show them.

use std::collections::BTreeMap;
use std::time::Duration;

use walpost_core::diagnostics::finding::{Finding, Severity};
use walpost_core::time::Moment;

use super::events;
use super::status::SharedStatus;

/// How long a finding is shown if it is about something that has happened, and that no check can see again.
const EVENT_LIFETIME: Duration = Duration::from_hours(1);

#[derive(Debug, Clone, Default)]
pub(crate) struct Findings {
    /// The last result of each check, by its name.
    pub(super) current: BTreeMap<&'static str, Vec<Finding>>,
    events: Vec<(Finding, Moment)>,
}

impl Findings {
    pub(super) fn at(&self, now: Moment) -> impl Iterator<Item = &Finding> {
        let recent = self.events.iter().filter(move |(_, at)| now.since(*at) < EVENT_LIFETIME);
        self.current.values().flatten().chain(recent.map(|(finding, _)| finding))
    }
}

impl SharedStatus {
    /// Shows the result of a check in place of its last one. The caller logs what is new.
    pub(crate) fn show_findings(&self, check: &'static str, findings: Vec<Finding>) {
        self.measurements().findings.current.insert(check, findings);
    }

    /// Shows a finding for an hour. The caller logs it.
    pub(crate) fn show_event(&self, finding: Finding) {
        let now = self.clock().now();
        let events = &mut self.measurements().findings.events;
        events.retain(|(known, at)| *known != finding && now.since(*at) < EVENT_LIFETIME);
        events.push((finding, now));
    }

    /// Shows a finding for an hour, and logs it unless it is already shown.
    pub(crate) fn report_event(&self, finding: Finding) {
        if !self.measurements().findings.at(self.clock().now()).any(|known| *known == finding) {
            events::finding(&finding);
        }
        self.show_event(finding);
    }
}

pub(crate) fn severity_name(severity: Severity) -> &'static str {
    match severity {
        Severity::Note => "note",
        Severity::Warning => "warning",
        Severity::Error => "error",
    }
}
