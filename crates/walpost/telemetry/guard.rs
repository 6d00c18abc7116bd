//! Compares the backlog with the limits of `[guard]`, and estimates the time until it reaches the maximum.

use std::collections::VecDeque;
use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, HumanDuration};
use walpost_core::time::Moment;
use walpost_postgres::admin::usage::Usage;

use crate::config::settings::Guard;

/// The period from which the growth rate is taken.
const WINDOW: Duration = Duration::from_secs(300);

/// How long a slot above the maximum must fall further behind before it is dropped.
pub(crate) const GRACE_PERIOD: Duration = Duration::from_secs(30);

/// What the guard measures.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Backlog {
    /// Bytes of retained WAL.
    Wal,
    Rows,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Assessment {
    pub(crate) backlog: Backlog,
    pub(crate) amount: u64,
    /// The configured maximum, or the amount at which the server may invalidate the slot if that is lower.
    pub(crate) max: u64,
    /// Whether the amount has reached the warning level.
    pub(crate) is_exceeded: bool,
    pub(crate) drops_slot: bool,
    /// Set while the amount is growing.
    pub(crate) time_left: Option<Duration>,
}

impl Assessment {
    /// Assesses the retained WAL. Returns `None` if the guard is off or there is no slot.
    pub(crate) fn of_slot(guard: Guard, usage: &Usage) -> Option<Self> {
        let amount = usage.retained()?;
        let lost_at = usage.slot.as_ref()?.safe_bytes.map_or(u64::MAX, |safe| amount.saturating_add_signed(safe));
        Some(Self::new(guard, Backlog::Wal, amount, guard.max?.min(lost_at)))
    }

    /// Assesses the pending rows. Returns `None` if the guard is off.
    pub(crate) fn of_rows(guard: Guard, rows: u64) -> Option<Self> {
        Some(Self::new(guard, Backlog::Rows, rows, guard.max?))
    }

    fn new(guard: Guard, backlog: Backlog, amount: u64, max: u64) -> Self {
        let is_exceeded = u128::from(amount) * 100 >= u128::from(max) * u128::from(guard.warn_percent);
        Self { backlog, amount, max, is_exceeded, drops_slot: guard.drops_slot, time_left: None }
    }

    /// Returns the warning, which starts with its code.
    pub(crate) fn warning(&self) -> Option<String> {
        let &Self { backlog, amount, max, is_exceeded, drops_slot, time_left } = self;
        let state = match backlog {
            Backlog::Wal => format!(
                "[guard_retained_wal] the slot retains {} of WAL, and the maximum is {}",
                HumanBytes(amount),
                HumanBytes(max)
            ),
            Backlog::Rows => format!(
                "[guard_pending_rows] the outbox has {} unsent rows, and the maximum is {}",
                HumanCount(amount),
                HumanCount(max)
            ),
        };
        let outlook = match time_left.filter(|_| amount < max) {
            Some(left) => format!("; at the current rate, the time left is about {}", HumanDuration(left)),
            None => String::new(),
        };
        let action = if drops_slot { "; guard.drop_slot is on" } else { "" };
        is_exceeded.then(|| format!("{state}{outlook}{action}; see \"The guard warns\" in docs/runbook.md"))
    }
}

/// The recent measurements. Growth counts from the lowest of them, because retained WAL falls in steps.
#[derive(Debug, Default)]
pub(crate) struct Growth(VecDeque<(Moment, u64)>);

impl Growth {
    /// Adds a measurement, and returns the time until the amount reaches `max` if it has grown.
    pub(crate) fn time_left(&mut self, (at, amount): (Moment, u64), max: u64) -> Option<Duration> {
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
pub(crate) struct Overflow {
    /// When the slot last gained or was below the maximum, and its unconfirmed WAL then.
    since: Option<(Moment, u64)>,
}

impl Overflow {
    /// Adds a measurement of the retained and the unconfirmed WAL, and returns whether to drop the slot.
    pub(crate) fn must_drop(&mut self, at: Moment, (retained, unconfirmed): (u64, u64), max: u64) -> bool {
        let is_over = retained >= max && unconfirmed >= max / 2;
        let unchanged = self.since.filter(|(_, before)| unconfirmed >= *before);
        self.since = is_over.then(|| unchanged.unwrap_or((at, unconfirmed)));
        self.since.is_some_and(|(since, before)| at.since(since) >= GRACE_PERIOD && unconfirmed > before)
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::protocol::lsn::Lsn;
    use walpost_postgres::admin::usage::SlotUsage;

    use super::*;

    #[test]
    fn warns_before_a_lower_limit_of_the_server() {
        let guard = Guard { max: Some(1000), warn_percent: 50, drops_slot: false, rows_are_kept: false };
        let assess = |safe_bytes| {
            let restart = Some(Lsn::new(1));
            let slot = SlotUsage {
                active_pid: None,
                restart,
                confirmed: None,
                wal_status: None,
                safe_bytes,
                catalog_age: None,
            };
            let usage = Usage { flushed: Lsn::new(101), limit: None, oldest_writer_s: None, slot: Some(slot) };
            Assessment::of_slot(guard, &usage).map(|found| (found.max, found.is_exceeded)).unwrap()
        };
        assert_eq!([None, Some(100), Some(-500)].map(assess), [(1000, false), (200, true), (0, true)]);
    }

    #[test]
    fn drops_only_a_slot_that_keeps_falling_behind() {
        for (case, measurements, expected) in [
            ("stuck", [(100, 90), (101, 91), (102, 92)], [false, false, true]),
            ("below the maximum at first", [(99, 90), (101, 91), (102, 92)], [false; 3]),
            ("catching up", [(100, 90), (101, 80), (102, 81)], [false; 3]),
            ("held by a transaction", [(100, 1), (110, 2), (120, 3)], [false; 3]),
            ("no writes", [(100, 90); 3], [false; 3]),
        ] {
            let (mut overflow, mut at) = (Overflow::default(), Moment::default());
            let drops = measurements.map(|sizes| {
                at = at.after(GRACE_PERIOD / 2);
                overflow.must_drop(at, sizes, 100)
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
            growth.time_left((at, amount), 1000).map(|left| left.as_secs())
        });
        assert_eq!(left, [None, None, Some(40), None, Some(80), None, Some(0)]);
    }
}
