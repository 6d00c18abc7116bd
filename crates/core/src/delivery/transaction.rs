//! Tracks the open Kafka transaction in exactly-once mode.
//!
//! The transaction contains records, dead letters and conclusions, and commits them with the checkpoint. It can end
//! only where a source transaction ends, because a checkpoint cannot point inside one.
//!
//! An acknowledgement does not settle a record until the transaction commits. The record is freed all the same, and
//! only counted here. After any failure, the whole transaction is aborted, and the next session reads its rows again
//! from the checkpoint.

use std::time::Duration;

use crate::diagnostics::failure::Failure;
use crate::time::Moment;

/// The limits of one Kafka transaction.
///
/// They are checked only between source transactions, so a large source transaction is never split.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionLimits {
    /// The age at which the transaction stops accepting records. During a backlog, this grows to a tenth of the lag, up
    /// to one second.
    pub interval: Duration,
    /// The number of records at which the transaction stops accepting more.
    pub max_records: u64,
    /// The size in bytes at which the transaction stops accepting records.
    pub max_bytes: u64,
    /// The age at which the broker aborts the transaction.
    pub timeout: Duration,
}

/// The size, age and health of the open Kafka transaction.
#[derive(Debug)]
pub(crate) struct SinkTransaction {
    limits: TransactionLimits,
    records: u64,
    bytes: u64,
    /// The size of the last addition, in case the sink refuses it.
    last_weight: usize,
    /// When the first record was added, or `None` while the transaction is empty.
    started_at: Option<Moment>,
    /// Whether a record or the commit failed. The transaction can then only be aborted.
    is_broken: bool,
    /// The reason why the sink accepts nothing more in this transaction.
    failure: Option<Failure>,
    has_warned: bool,
    /// When delivery became blocked in the middle of a source transaction.
    held_since: Option<Moment>,
}

/// How long delivery may be blocked in the middle of a source transaction. An open Kafka transaction blocks all
/// `read_committed` consumers of its partitions.
const HOLD_GRACE: Duration = Duration::from_secs(5);

/// The longest commit interval during a backlog. A commit takes four round trips, during which nothing is published.
/// When events are already late, throughput helps consumers more than an early commit does.
const MAX_BACKLOG_INTERVAL: Duration = Duration::from_secs(1);

impl SinkTransaction {
    pub(crate) fn new(limits: TransactionLimits) -> Self {
        Self {
            limits,
            records: 0,
            bytes: 0,
            last_weight: 0,
            started_at: None,
            is_broken: false,
            failure: None,
            has_warned: false,
            held_since: None,
        }
    }

    /// Counts a record, dead letter or conclusion that is about to be passed to the sink.
    pub(crate) fn add(&mut self, weight: usize, now: Moment) {
        self.records += 1;
        self.last_weight = weight;
        self.bytes = self.bytes.saturating_add(weight as u64);
        self.started_at.get_or_insert(now);
    }

    /// Reverts the last `add`, which the sink refused. This avoids committing an empty transaction.
    pub(crate) fn undo_add(&mut self) {
        self.records = self.records.saturating_sub(1);
        self.bytes = self.bytes.saturating_sub(self.last_weight as u64);
        if self.records == 0 {
            self.started_at = None;
        }
    }

    /// Starts a new, empty transaction after a commit.
    pub(crate) fn committed(&mut self) {
        *self = Self::new(self.limits.clone());
    }

    pub(crate) fn mark_broken(&mut self) {
        self.is_broken = true;
    }

    /// Records that the sink accepts nothing more in this transaction.
    pub(crate) fn fail(&mut self, failure: Failure) {
        self.is_broken = true;
        self.failure = Some(failure);
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    pub(crate) fn is_broken(&self) -> bool {
        self.is_broken
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.started_at.is_none()
    }

    /// Returns whether the transaction should end at the next source transaction boundary. `delay` is the current lag
    /// between a commit and the server sending it.
    pub(crate) fn is_full(&self, now: Moment, delay: Duration) -> bool {
        let TransactionLimits { interval, max_records, max_bytes, timeout } = self.limits;
        // In a backlog, a longer transaction adds little to the lag and saves commits. It must stay far from its timeout.
        let backlog_interval = (delay / 10).min(MAX_BACKLOG_INTERVAL).min(timeout / 4);
        let max_age = interval.max(backlog_interval);
        self.started_at.is_some_and(|since| now.since(since) >= max_age)
            || self.records >= max_records
            || self.bytes >= max_bytes
    }

    /// Returns the age and the timeout once the transaction has used half of its timeout. Does so only once.
    pub(crate) fn take_age_warning(&mut self, now: Moment) -> Option<(Duration, Duration)> {
        if now < self.warn_at()? {
            return None;
        }
        self.has_warned = true;
        Some((now.since(self.started_at?), self.limits.timeout))
    }

    /// Records that delivery is blocked in the middle of a source transaction.
    pub(crate) fn hold(&mut self, now: Moment) {
        self.held_since.get_or_insert(now);
    }

    /// Records that delivery is not blocked.
    pub(crate) fn release_hold(&mut self) {
        self.held_since = None;
    }

    /// Returns when the blocked transaction must be aborted.
    pub(crate) fn hold_ends_at(&self) -> Option<Moment> {
        let grace = HOLD_GRACE.min(self.limits.timeout / 4);
        self.held_since.map(|since| since.after(grace))
    }

    /// Returns when to warn about the transaction's age.
    pub(crate) fn warn_at(&self) -> Option<Moment> {
        if self.has_warned {
            return None;
        }
        Some(self.started_at?.after(self.limits.timeout / 2))
    }
}
