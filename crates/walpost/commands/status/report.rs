//! Fills the report from the database and the relay's answer, and prints it.

use walpost_core::codes;
use walpost_core::problem::hint::Hint;

use super::delivery::{Delivery, State};
use super::{Source, Status, details};
use crate::checks::dlq::DlqStatus;
use crate::commands::dlq::printable_line;
use crate::config::Settings;
use crate::operations::monitoring::endpoint::Readiness;
use crate::output::{self, Line, ProblemLines};
use crate::report::problems::Detail;
use crate::report::{COLUMN, Events, Movement, Relay, Report, Route, Wal};

pub(super) fn print(settings: &Settings, status: &Status<'_>, detail: Detail) {
    let report = report(settings, status);
    let mut lines = report.lines(detail);
    if detail == Detail::Short && is_unheard(status) && settings.description().is_none() {
        lines.push(Line::new("endpoint", details::endpoint(settings, &status.relay)));
    }
    output::report_problem(&ProblemLines::of_lines(COLUMN, &lines).healthy_if(report.is_healthy()));
    if detail == Detail::Full {
        details::print(settings, status);
    }
}

/// Returns whether a relay may be running, whose own findings the report lacks.
fn is_unheard(status: &Status<'_>) -> bool {
    match status.relay {
        Readiness::Other { .. } => true,
        Readiness::NotQueried | Readiness::Unreachable { .. } | Readiness::WithoutToken { .. } => {
            status.state().is_some_and(|state| state != State::Stopped)
        }
        Readiness::Responded { .. } | Readiness::Unauthorized { .. } | Readiness::Unresponsive { .. } => false,
    }
}

pub(super) fn report(settings: &Settings, status: &Status<'_>) -> Report {
    let mut relay = Relay {
        name: Some(settings.name().to_owned()),
        is_polling: settings.is_polling(),
        instances: 0,
        is_standby: status.relay.is_standby(),
    };
    let mut wal = None;
    match status.source {
        Some(Source::Slot(position, _)) => wal = Wal::of(&position.usage),
        Some(Source::Table(summary)) => relay.instances = summary.instances.len() as u64,
        None => {}
    }
    let mut findings = status.problems.findings();
    // While no event is parked, the counts of the failed and retrying ones say all.
    findings.retain(|finding| finding.code != codes::POLL_KEYS_BLOCKED || finding.is_error());
    let events = events(status);
    let mut route = Route::of(settings);
    if let Some(Source::Slot(_, DlqStatus::Open(tally))) = status.source {
        route.delayed_topics = tally.following_topics.iter().map(|(topic, _)| format!("{topic:?}")).collect();
    }
    Report {
        findings,
        state: (status.state() == Some(State::Unknown)).then(|| "delivery: unknown".to_owned()),
        relay,
        route: Some(route),
        flow: status.delivery.as_ref().and_then(|delivery| flow(settings, delivery, &events)),
        has_backlog: status.delivery.as_ref().is_some_and(|delivery| delivery.is_backlog),
        events,
        wal,
        pauses: status.pauses.clone(),
        hides_names: false,
    }
}

fn flow(settings: &Settings, delivery: &Delivery, events: &Events) -> Option<Hint> {
    let state = Hint::new(format!("{:?}", delivery.state).to_lowercase());
    match delivery.state {
        State::Idle if events.waiting() > Some(0) => None,
        State::Idle | State::Paused => Some(state),
        // The counts of the table say the rest.
        _ if settings.is_polling() => Some(state),
        _ => Some(state.text(" (").append(printable_line(&delivery.reason)).text(")")),
    }
}

fn events(status: &Status<'_>) -> Events {
    let mut events = match status.state() {
        None => status.relay.events(),
        Some(State::Idle) => Events { pending: Some(0), ..Events::default() },
        Some(State::Flowing) => Events::default(),
        Some(State::Stalled | State::Stopped | State::Paused | State::Unknown) => {
            Events { movement: Movement::Stopped, ..Events::default() }
        }
    };
    match status.source {
        Some(Source::Slot(_, DlqStatus::Open(tally))) => events.dlq = tally.counts,
        Some(Source::Table(summary)) => {
            events = Events {
                per_second: events.per_second,
                movement: events.movement,
                pending: Some(summary.pending),
                oldest: summary.oldest_ready.max(summary.oldest_retrying),
                scheduled: summary.scheduled,
                ..Events::of_table(summary.dead, summary.retrying, summary.parked_rows)
            };
        }
        Some(Source::Slot(..)) | None => {}
    }
    events
}

impl Status<'_> {
    /// Returns the state of delivery, if it was read from the database.
    fn state(&self) -> Option<State> {
        self.delivery.as_ref().map(|delivery| delivery.state)
    }
}
