//! The rules of `[guard]`: when a backlog will reach its maximum, and when to drop the slot.

use std::collections::VecDeque;
use std::time::Duration;

use crate::time::Moment;

/// The period from which the growth rate is taken.
const WINDOW: Duration = Duration::from_secs(300);

/// How long a slot above the maximum must fall further behind before it is dropped.
pub const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// The recent measurements. Growth counts from the lowest of them, because retained WAL falls in steps.
#[derive(Debug, Default)]
pub struct Growth(VecDeque<(Moment, u64)>);

impl Growth {
    /// Adds a measurement, and returns the time until the amount reaches `max` if it has grown.
    pub fn time_left(&mut self, at: Moment, amount: u64, max: u64) -> Option<Duration> {
        while self.0.len() > 1 && self.0.front().is_some_and(|(first, _)| at.since(*first) > WINDOW) {
            self.0.pop_front();
        }
        self.0.push_back((at, amount));
        let (since, lowest) = self.0.iter().rev().min_by_key(|(_, amount)| *amount).copied()?;
        let grown = u128::from(amount - lowest);
        let millis = (u128::from(max.saturating_sub(amount)) * at.since(since).as_millis()).checked_div(grown)?;
        Some(Duration::from_millis(u64::try_from(millis).unwrap_or(u64::MAX)))
    }
}

/// Decides whether dropping the slot is the only way to stop the retained WAL from growing.
///
/// It is not while a relay gains on its backlog. Nor is it if the slot has confirmed most of the WAL: then
/// `restart_lsn` either follows soon, or an open transaction holds it, which would also block the new slot of a fill.
#[derive(Debug, Default)]
pub struct Overflow {
    /// When the slot last gained or was below the maximum, and its unconfirmed WAL then.
    since: Option<(Moment, u64)>,
}

impl Overflow {
    /// Adds a measurement of the retained and the unconfirmed WAL, and returns whether to drop the slot.
    pub fn must_drop(&mut self, at: Moment, retained: u64, unconfirmed: u64, max: u64) -> bool {
        let is_over = retained >= max && unconfirmed >= max / 2;
        let unchanged = self.since.filter(|(_, before)| unconfirmed >= *before);
        self.since = is_over.then(|| unchanged.unwrap_or((at, unconfirmed)));
        self.since.is_some_and(|(since, before)| at.since(since) >= GRACE_PERIOD && unconfirmed > before)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn drops_only_a_slot_that_keeps_falling_behind() {
        for (case, measurements, expected) in [
            ("stuck", [(100, 90), (101, 91), (102, 92)], [false, false, true]),
            ("below the maximum at first", [(99, 90), (101, 91), (102, 92)], [false; 3]),
            ("catching up", [(100, 90), (101, 80), (102, 81)], [false; 3]),
            ("held by a transaction", [(100, 1), (110, 2), (120, 3)], [false; 3]),
            ("no writes", [(100, 90); 3], [false; 3]),
        ] {
            let mut overflow = Overflow::default();
            let mut at = Moment::default();
            let drops = measurements.map(|(retained, unconfirmed)| {
                at = at.after(GRACE_PERIOD / 2);
                overflow.must_drop(at, retained, unconfirmed, 100)
            });
            assert_eq!(drops, expected, "{case}");
        }
    }

    #[test]
    fn time_left_follows_the_growth_since_the_lowest_recent_amount() {
        let mut growth = Growth::default();
        let measurements = [(0, 500), (10, 500), (20, 600), (30, 100), (40, 200), (400, 200), (410, 1200)];
        let left = measurements.map(|(second, amount)| {
            let at = Moment::since_origin(Duration::from_secs(second));
            growth.time_left(at, amount, 1000).map(|left| left.as_secs())
        });
        assert_eq!(left, [None, None, Some(40), None, Some(80), None, Some(0)]);
    }
}
