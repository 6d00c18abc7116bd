//! Counts the events that have not been published, by the names that `explain` and `dlq list` give their states.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::dlq::counts::DlqCounts;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::rows::Name;
use walpost_postgres::poll::waiting::ParkedRows;

use crate::output::{Line, counted};

/// Events are late if the oldest has waited longer. The alert rule for lag has the same threshold.
const MAX_LAG: Duration = Duration::from_mins(1);

/// A younger event is merely on its way.
const TRANSIT_TIME: Duration = Duration::from_secs(1);

/// How exact a count of pending events is.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Precision {
    #[default]
    Exact,
    /// It includes an estimate for the WAL that the relay has not read.
    Estimate,
    /// The relay has stopped reading, and cannot estimate what it has not read.
    LowerBound,
}

/// Whether the pending events move.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Movement {
    /// Nothing is known to hold them.
    #[default]
    Flowing,
    /// The circuit breaker is not closed.
    Retrying,
    /// The relay is paused, or the database shows that no relay makes progress.
    Stopped,
}

impl Movement {
    /// Returns the movement of a running relay whose circuit breaker is in this state.
    pub(crate) fn of_breaker(state: &str) -> Self {
        if state == "closed" { Self::Flowing } else { Self::Retrying }
    }
}

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Events {
    /// The recent rate of one instance.
    pub(crate) per_second: Option<f64>,
    /// `None` if it is unknown.
    pub(crate) pending: Option<u64>,
    /// How exact `pending` is.
    pub(crate) precision: Precision,
    /// The age of the oldest pending event.
    pub(crate) oldest: Option<Duration>,
    pub(crate) movement: Movement,
    /// The entries of the DLQ. In poll mode, the dead rows and those that are parked behind them.
    pub(crate) dlq: DlqCounts,
    pub(crate) retrying: u64,
    /// The parked rows that a poller releases once the earlier event of their key is published.
    pub(crate) behind_retries: u64,
    pub(crate) scheduled: u64,
}

impl Events {
    /// Converts the value of a gauge.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the gauge holds a count")]
    pub(crate) fn count(gauge: f64) -> u64 {
        gauge as u64
    }

    /// Returns the counts of a polled table.
    pub(crate) fn of_table(dead: u64, retrying: u64, parked: ParkedRows) -> Self {
        let dlq =
            DlqCounts { failed: dead, parked: parked.behind_dead, deferred: parked.paused, ..DlqCounts::default() };
        Self { dlq, retrying, behind_retries: parked.behind_retries, ..Self::default() }
    }

    /// Returns the number of events that are due, and that go out by themselves.
    pub(crate) fn waiting(&self) -> Option<u64> {
        Some(self.pending? + self.dlq.deferred + self.dlq.replaying + self.retrying + self.behind_retries)
    }

    /// Returns the number of events that wait behind an earlier one, for whatever reason.
    pub(crate) fn parked(&self) -> u64 {
        self.dlq.parked + self.behind_retries
    }

    /// Returns whether events wait for an operator.
    pub(crate) fn need_decision(&self) -> bool {
        self.dlq.failed > 0 || self.dlq.parked > 0
    }

    /// Returns whether more events are due than the relay sends at once.
    pub(super) fn have_backlog(&self) -> bool {
        let is_behind = self.pending > Some(0) && !self.keeps_up();
        self.movement == Movement::Flowing && (is_behind || self.dlq.replaying > 0)
    }

    /// Returns whether the relay is known to publish the pending events without a delay.
    pub(super) fn keeps_up(&self) -> bool {
        let is_moving = self.movement == Movement::Flowing && self.oldest.is_some_and(|age| age < TRANSIT_TIME);
        self.pending.is_some_and(|pending| pending == 0 || is_moving)
    }

    /// Returns the rate and what waits. It is empty if neither is known.
    pub(super) fn text(&self) -> String {
        let mut parts = Vec::new();
        match self.per_second {
            Some(rate) if rate >= 10.0 => parts.push(format!("{rate:.0} events/s")),
            Some(rate) if rate >= 0.05 => parts.push(format!("{rate:.1} events/s")),
            Some(_) if self.waiting() == Some(0) => parts.push("idle".to_owned()),
            _ => {}
        }
        parts.extend(self.waiting_text());
        for (count, name) in [(self.scheduled, Name::Scheduled), (self.dlq.dropping, Name::Dropping)] {
            if count > 0 {
                parts.push(format!("{count} {name}"));
            }
        }
        parts.join(", ")
    }

    fn waiting_text(&self) -> Option<String> {
        let pending = if self.keeps_up() { 0 } else { self.pending.unwrap_or(0) };
        let mut kinds = vec![
            (pending, Name::Pending),
            (self.dlq.deferred, Name::Deferred),
            (self.dlq.replaying, Name::Replaying),
            (self.retrying, Name::Retrying),
            // Those behind a failed event do not go out by themselves, so `failure_lines` counts them.
            (self.behind_retries, Name::Parked),
        ];
        kinds.retain(|(count, _)| *count > 0);
        let none = if self.need_decision() { "no others" } else { "none" };
        let names = match kinds.as_slice() {
            [] if self.pending? == 0 => return Some(format!("{none} waiting")),
            [] => return Some(format!("{none} waiting for more than a second")),
            [(_, name)] => name.to_string(),
            kinds => Vec::from_iter(kinds.iter().map(|(count, name)| format!("{count} {name}"))).join(", "),
        };
        let total = counted(kinds.iter().map(|(count, _)| count).sum(), "event");
        let about = match self.precision {
            Precision::LowerBound if pending > 0 => "at least ",
            Precision::Estimate if pending > 0 => "about ",
            _ => "",
        };
        let mut text = format!("{about}{total} waiting ({names})");
        if let Some(age) = self.oldest.filter(|_| pending > 0 || self.retrying > 0) {
            text += &format!(", the oldest for {} s", age.as_secs());
        }
        Some(text)
    }

    /// Returns the finding about the keys of a polled table that failed or retrying events block.
    pub(crate) fn blocked_keys(&self, subject: Subject) -> Finding {
        let blockers = match (self.dlq.failed, self.retrying) {
            (0, retrying) => counted(retrying, "retrying event"),
            (failed, 0) => counted(failed, "failed event"),
            (failed, retrying) => format!("{failed} failed and {retrying} retrying events"),
        };
        let hint = Hint::new("to see the events, run: ").walpost("dlq list");
        if self.parked() == 0 {
            let message = format!("later events with the same key would be parked behind {blockers}");
            return Finding::warning(codes::POLL_KEYS_BLOCKED, subject, message, hint);
        }
        let parked = format!("{} {}", events_are(self.parked()), Name::Parked);
        let message = match self.dlq.failed + self.retrying {
            ..=1 => format!("{parked} behind {blockers} with the same key"),
            _ => format!("{parked}, because {blockers} block their keys"),
        };
        Finding::error(codes::POLL_KEYS_BLOCKED, subject, message, hint)
    }

    pub(super) fn failure_remark(&self) -> Option<String> {
        match self.dlq.failed {
            _ if !self.need_decision() => None,
            0 => Some(format!("{} {}", events_are(self.dlq.parked), Name::Parked)),
            1 => Some(format!("1 event has {}", Name::Failed)),
            failed => Some(format!("{failed} events have {}", Name::Failed)),
        }
    }

    pub(super) fn delay_remark(&self) -> Option<&'static str> {
        if self.movement == Movement::Retrying {
            return Some("the relay is retrying");
        }
        ((self.pending > Some(0) || self.retrying > 0) && self.oldest > Some(MAX_LAG)).then_some("events are late")
    }

    /// Returns the lines about the events that wait for an operator.
    pub(crate) fn failure_lines(&self) -> Vec<Line> {
        if !self.need_decision() {
            return Vec::new();
        }
        let DlqCounts { failed, parked, .. } = self.dlq;
        let (name, count) = if failed > 0 { (Name::Failed, failed) } else { (Name::Parked, parked) };
        let them = if count == 1 { "it" } else { "them" };
        let mut text = format!("{} not published until you replay or drop {them}", events_are(count));
        if failed > 0 && parked > 0 {
            text += &format!("; {} {} behind {them}", events_are(parked), Name::Parked);
        }
        let hint = Hint::new("to see why, run: ").walpost("dlq list");
        vec![Line::new(&name.to_string(), text), Line::new("hint", hint)]
    }
}

fn events_are(count: u64) -> String {
    if count == 1 { "1 event is".to_owned() } else { format!("{count} events are") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn text_leaves_out_what_is_zero_or_unknown() {
        let none = DlqCounts::default();
        let known = Events { pending: Some(0), ..Events::default() };
        let backlog = Events {
            pending: Some(340),
            precision: Precision::Estimate,
            oldest: Some(Duration::from_secs(12)),
            ..known
        };
        for (events, expected) in [
            (Events::default(), ""),
            (Events { per_second: Some(0.0), ..known }, "idle, none waiting"),
            (Events { per_second: Some(0.3), scheduled: 2, ..known }, "0.3 events/s, none waiting, 2 scheduled"),
            (Events { oldest: Some(Duration::ZERO), ..backlog }, "none waiting for more than a second"),
            (backlog, "about 340 events waiting (pending), the oldest for 12 s"),
            (Events { dlq: DlqCounts { deferred: 1, ..none }, ..Events::default() }, "1 event waiting (deferred)"),
            (Events { retrying: 1, behind_retries: 2, ..known }, "3 events waiting (1 retrying, 2 parked)"),
            (Events { dlq: DlqCounts { failed: 1, ..none }, ..known }, "no others waiting"),
            (Events { dlq: DlqCounts { failed: 1, parked: 2, ..none }, ..known }, "no others waiting"),
        ] {
            assert_eq!(events.text(), expected);
        }
    }

    #[test]
    fn only_failed_events_and_those_behind_them_need_a_decision() {
        let dlq = DlqCounts { deferred: 3, replaying: 1, dropping: 1, ..DlqCounts::default() };
        assert!(Events { retrying: 1, behind_retries: 2, dlq, ..Events::default() }.failure_lines().is_empty());
        let events = Events {
            pending: Some(0),
            ..Events::of_table(1, 2, ParkedRows { behind_dead: 2, behind_retries: 4, paused: 0 })
        };
        let expected = "1 event is not published until you replay or drop it; 2 events are parked behind it";
        assert_eq!(events.failure_lines()[0], Line::new("failed", expected));
        assert_eq!(events.waiting(), Some(6));
    }
}
