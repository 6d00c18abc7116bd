//! Counts the events that have not been published, by the names that `explain` and `dlq list` give their states.

use std::time::Duration;

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::rows::Name;

use crate::output::{Line, counted};

/// Events are late if the oldest has waited longer. The alert rule for lag has the same threshold.
const MAX_LAG: Duration = Duration::from_mins(1);

/// A younger event is merely on its way.
const TRANSIT_TIME: Duration = Duration::from_secs(1);

#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Events {
    /// The recent rate of one instance.
    pub(crate) per_second: Option<f64>,
    /// `None` if it is unknown.
    pub(crate) pending: Option<u64>,
    /// Whether `pending` includes an estimate for the WAL that the relay has not read.
    pub(crate) is_estimate: bool,
    /// The age of the oldest pending event.
    pub(crate) oldest: Option<Duration>,
    /// Whether the circuit breaker is not closed.
    pub(crate) is_paused: bool,
    /// Whether the database shows that no relay publishes, or that none makes progress.
    pub(crate) is_stopped: bool,
    pub(crate) deferred: u64,
    pub(crate) retrying: u64,
    pub(crate) scheduled: u64,
    pub(crate) failed: u64,
    /// The events that are behind an earlier one of their key, unless that is deferred.
    pub(crate) parked: u64,
    /// The entries of the DLQ that an operator has marked.
    pub(crate) marked: u64,
}

impl Events {
    /// Converts the value of a gauge.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "the gauge holds a count")]
    pub(crate) fn count(gauge: f64) -> u64 {
        gauge as u64
    }

    /// Returns the number of events that are due, and that go out by themselves.
    pub(crate) fn waiting(&self) -> Option<u64> {
        Some(self.pending? + self.deferred + self.retrying + self.behind_retries())
    }

    /// A poller releases these once the earlier event of their key is published.
    fn behind_retries(&self) -> u64 {
        if self.failed == 0 && self.retrying > 0 { self.parked } else { 0 }
    }

    /// Returns whether events wait for an operator.
    pub(crate) fn need_decision(&self) -> bool {
        self.failed > 0 || self.parked > self.behind_retries()
    }

    /// Returns whether the relay is known to publish the pending events without a delay.
    pub(super) fn keeps_up(&self) -> bool {
        let is_moving = !self.is_stopped && !self.is_paused && self.oldest.is_some_and(|age| age < TRANSIT_TIME);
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
        if self.scheduled > 0 {
            parts.push(format!("{} {}", self.scheduled, Name::Scheduled));
        }
        parts.join(", ")
    }

    fn waiting_text(&self) -> Option<String> {
        let pending = if self.keeps_up() { 0 } else { self.pending.unwrap_or(0) };
        let mut kinds = vec![
            (pending, Name::Pending),
            (self.deferred, Name::Deferred),
            (self.retrying, Name::Retrying),
            (self.behind_retries(), Name::Parked),
        ];
        kinds.retain(|(count, _)| *count > 0);
        let names = match kinds.as_slice() {
            [] if self.pending? == 0 => return Some("none waiting".to_owned()),
            [] => return Some("none waiting for more than a second".to_owned()),
            [(_, name)] => name.to_string(),
            kinds => Vec::from_iter(kinds.iter().map(|(count, name)| format!("{count} {name}"))).join(", "),
        };
        let total = counted(kinds.iter().map(|(count, _)| count).sum(), "event");
        let about = if self.is_estimate && pending > 0 { "about " } else { "" };
        let mut text = format!("{about}{total} waiting ({names})");
        if let Some(age) = self.oldest.filter(|_| pending > 0) {
            text += &format!(", the oldest for {} s", age.as_secs());
        }
        Some(text)
    }

    /// Returns the finding about the keys of a polled table that failed or retrying events block.
    pub(crate) fn blocked_keys(&self, subject: String) -> Finding {
        let blockers = match (self.failed, self.retrying) {
            (0, retrying) => counted(retrying, "retrying event"),
            (failed, 0) => counted(failed, "failed event"),
            (failed, retrying) => format!("{failed} failed and {retrying} retrying events"),
        };
        let hint = Hint::new("to see the events, run: ").walpost("dlq list");
        if self.parked == 0 {
            let message = format!("later events with the same key would wait behind {blockers}");
            return Finding::warning(codes::POLL_KEYS_BLOCKED, subject, message, hint);
        }
        let message = format!("{} {} behind {blockers} with the same key", events_are(self.parked), Name::Parked);
        Finding::error(codes::POLL_KEYS_BLOCKED, subject, message, hint)
    }

    pub(super) fn failure_remark(&self) -> Option<String> {
        match self.failed {
            _ if !self.need_decision() => None,
            0 => Some(format!("{} {}", events_are(self.parked), Name::Parked)),
            1 => Some(format!("1 event has {}", Name::Failed)),
            failed => Some(format!("{failed} events have {}", Name::Failed)),
        }
    }

    pub(crate) fn delay_remark(&self) -> Option<&'static str> {
        if self.is_paused {
            return Some("the relay is retrying");
        }
        (self.pending > Some(0) && self.oldest > Some(MAX_LAG)).then_some("events are late")
    }

    /// Returns the lines about the events that wait for an operator.
    pub(crate) fn failure_lines(&self) -> Vec<Line> {
        if !self.need_decision() {
            return Vec::new();
        }
        let (name, count) = if self.failed > 0 { (Name::Failed, self.failed) } else { (Name::Parked, self.parked) };
        let them = if count == 1 { "it" } else { "them" };
        let mut text = format!("{} not published until you replay or drop {them}", events_are(count));
        if self.failed > 0 && self.parked > 0 {
            let others = if self.retrying > 0 { " or a retrying event" } else { "" };
            text += &format!("; {} {} behind {them}{others}", events_are(self.parked), Name::Parked);
        }
        if self.marked > 0 {
            text += &format!("; {} marked for that already", events_are(self.marked));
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
        let known = Events { pending: Some(0), ..Events::default() };
        let backlog = Events { pending: Some(340), is_estimate: true, oldest: Some(Duration::from_secs(12)), ..known };
        for (events, expected) in [
            (Events::default(), ""),
            (Events { per_second: Some(0.0), ..known }, "idle, none waiting"),
            (Events { per_second: Some(0.3), scheduled: 2, ..known }, "0.3 events/s, none waiting, 2 scheduled"),
            (Events { oldest: Some(Duration::ZERO), ..backlog }, "none waiting for more than a second"),
            (backlog, "about 340 events waiting (pending), the oldest for 12 s"),
            (Events { deferred: 1, ..Events::default() }, "1 event waiting (deferred)"),
            (Events { retrying: 1, parked: 2, ..known }, "3 events waiting (1 retrying, 2 parked)"),
        ] {
            assert_eq!(events.text(), expected);
        }
    }

    #[test]
    fn only_failed_events_and_those_without_a_retry_before_them_need_a_decision() {
        assert!(Events { retrying: 1, parked: 2, deferred: 3, ..Events::default() }.failure_lines().is_empty());
        let lines = Events { failed: 1, parked: 2, ..Events::default() }.failure_lines();
        let expected = "1 event is not published until you replay or drop it; 2 events are parked behind it";
        assert_eq!(lines[0], Line::new("failed", expected));
    }
}
