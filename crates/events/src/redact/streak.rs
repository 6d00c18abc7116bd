//! Decides whether a rule has stopped matching, or its value is only optional.

use serde::{Deserialize, Serialize};

/// How unlikely a run of misses must be to count as a change.
const CHANCE: f64 = 1e-9;

/// The longest run of misses that passes for a burst of events without an optional value.
const MAX_BURST: u64 = 1000;

/// How one rule has matched a series of similar events. The field names are part of a stored format.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Streak {
    events: u64,
    /// The events in which the rule matched.
    pub matched: u64,
    /// The events since the last of those.
    pub misses: u64,
}

impl Streak {
    pub(super) fn of_event(has_matched: bool) -> Self {
        Self { events: 1, matched: has_matched.into(), misses: (!has_matched).into() }
    }

    /// Continues the series with later events.
    pub fn append(&mut self, mut later: Self) {
        // A last instance of the old release must not end the warning.
        let is_stray = later.matched > 0 && (later.matched as f64) < later.events as f64 * self.earlier_rate() / 2.0;
        if is_stray && self.has_stopped() {
            let misses = later.events - later.matched;
            later = Self { events: misses, matched: 0, misses };
        }
        self.events += later.events;
        self.matched += later.matched;
        self.misses = if later.matched > 0 { later.misses } else { self.misses + later.misses };
    }

    fn earlier_rate(self) -> f64 {
        self.matched as f64 / self.events.saturating_sub(self.misses) as f64
    }

    /// Returns whether chance cannot explain that every match came before the latest misses.
    #[must_use]
    pub fn has_stopped(self) -> bool {
        let earlier_share = 1.0 - self.misses as f64 / self.events as f64;
        let earlier_misses = self.events.saturating_sub(self.matched + self.misses);
        let may_be_burst = self.misses <= MAX_BURST.min(2 * earlier_misses);
        !may_be_burst && earlier_share.powf(self.matched as f64) < CHANCE
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the first event at which the rule counts as stopped.
    fn first_alarm(has_matched: impl Fn(u32) -> bool) -> Option<u32> {
        let mut streak = Streak::default();
        (0..100_000).find(|event| {
            streak.append(Streak::of_event(has_matched(*event)));
            streak.has_stopped()
        })
    }

    #[test]
    fn a_rare_value_needs_a_longer_run_of_misses() {
        assert_eq!(first_alarm(|event| event < 2000), Some(2020));
        assert!(matches!(first_alarm(|event| event < 50_000 && event % 100 == 0), Some(51_000..53_000)));
    }

    #[test]
    fn a_stray_match_keeps_the_alarm_and_a_rollback_ends_it() {
        let mut streak = Streak { events: 116, matched: 60, misses: 56 };
        streak.append(Streak { events: 35, matched: 1, misses: 34 });
        assert!(streak.has_stopped());
        streak.append(Streak { events: 35, matched: 30, misses: 0 });
        assert!(!streak.has_stopped());
    }

    #[test]
    fn optional_and_absent_values_raise_no_alarm() {
        for interval in [1, 2, 100, 30_000] {
            assert_eq!(first_alarm(|event| event % interval == 0), None, "{interval}");
        }
        assert_eq!(first_alarm(|event| event / 200 % 2 == 1), None);
        assert_eq!(first_alarm(|_| false), None);
    }
}
