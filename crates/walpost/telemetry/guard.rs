//! Compares the backlog with the limits of `[guard]`.

use std::time::Duration;

use indicatif::{HumanBytes, HumanCount, HumanDuration};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::severity::Severity;
use walpost_postgres::admin::usage::Usage;

use crate::config::settings::Guard;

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

    /// Returns the warning, if the amount has reached its level.
    pub(crate) fn warning(&self) -> Option<Finding> {
        let &Self { backlog, amount, max, is_exceeded, drops_slot, time_left } = self;
        let (code, state) = match backlog {
            Backlog::Wal => (
                codes::GUARD_RETAINED_WAL,
                format!("the slot retains {} of WAL, and the maximum is {}", HumanBytes(amount), HumanBytes(max)),
            ),
            Backlog::Rows => (
                codes::GUARD_PENDING_ROWS,
                format!("the outbox has {} unsent rows, and the maximum is {}", HumanCount(amount), HumanCount(max)),
            ),
        };
        let outlook = match time_left.filter(|_| amount < max) {
            Some(left) => format!("; at the current rate, the time left is about {}", HumanDuration(left)),
            None => String::new(),
        };
        let action = if drops_slot { "; guard.drop_slot is on" } else { "" };
        let hint = "see `walpost man --read runbook#the-guard-warns`";
        is_exceeded.then(|| Finding::warning(code, "", format!("{state}{outlook}{action}"), hint))
    }

    /// Like [`warning`](Self::warning), as the error of a check.
    pub(crate) fn error(&self) -> Option<Finding> {
        Some(Finding::of(Severity::Error, "guard", self.warning()?))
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
}
