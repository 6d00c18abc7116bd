//! The decisions of a relay that polls its outbox table.
//!
//! A hash of its key puts each row into one of [`BUCKETS`] buckets. An instance leases buckets, and repeats three steps
//! for each: read the first unsent rows in ID order, publish them, and write their outcomes. Every read starts at the
//! beginning of the bucket, so it finds rows that committed late.
//!
//! [`Poller`] returns the database [`Request`]s and the records to publish, and the driver reports their results. The
//! simulation checks these invariants:
//!
//! 1. A row is marked as sent only after the sink has acknowledged its record.
//! 2. The first deliveries of a key are in ID order, apart from scheduled rows and rows that committed late.
//! 3. Only a failure of its own record or topic makes a row dead. An outage does not.
//! 4. Once the faults end, every row is sent, dead, or parked behind a dead row.
//! 5. An instance that keeps its lease does not publish an acknowledged row again.
//!
//! The order does not depend on the leases. An instance that lost a lease without noticing publishes the same rows in
//! the same order as the new owner, so it can only add duplicates.

mod batch;
mod failures;
mod large_rows;
mod leases;
mod pace;
mod poller;
mod publisher;
#[cfg(test)]
mod simulation;
mod slow_keys;
pub mod work_time;

use std::sync::Arc;
use std::time::Duration;

pub use large_rows::Room;
pub use poller::{Poller, Status};
pub use publisher::Fatal;

use crate::delivery::throttle::RateLimit;
use crate::diagnostics::label::EventLabel;
use crate::diagnostics::row_error::RowError;
use crate::dlq::{OnBadRow, OnClosedRoute};
use crate::port::Window;
use crate::problem::Problem;
use crate::record::Record;

/// The number of buckets. The table's indexes depend on it, so it cannot change.
pub const BUCKETS: u8 = 16;

/// The delay of a row whose topic is paused. Only a row with an attempt blocks its key, so it gets one. The sweep that
/// finds the topic resumed takes back both.
pub const PAUSED_ROW_DELAY: Duration = Duration::from_hours(10 * 365 * 24);

/// The settings of a [`Poller`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// Whether the instance leases buckets, which keeps each key in order. Otherwise it claims rows.
    pub is_ordered: bool,
    /// The most rows that one read takes from a bucket.
    pub batch_rows: usize,
    /// The factor by which a batch may exceed `batch_rows` while only a few buckets have a backlog. Those buckets then
    /// share the rows that the others do not need.
    pub batch_growth: usize,
    /// The limits on the rows in memory. Each bucket gets an equal share.
    pub limits: Window,
    /// The rate limits of this instance.
    pub rate_limit: RateLimit,
    /// The duration of a lease or claim.
    pub lease: Duration,
    /// The time between two reads of an idle table.
    pub idle_interval: Duration,
    /// The number of failed attempts that makes a row dead.
    pub max_attempts: u32,
    /// The reaction to a row that can never be published.
    pub on_bad_row: OnBadRow,
    /// The reaction to a topic that accepts no records.
    pub on_closed_route: OnClosedRoute,
    /// The first delay of a backoff.
    pub retry_initial: Duration,
    /// The longest delay of a backoff.
    pub retry_ceiling: Duration,
    /// The most rows of one topic that become dead. Further rows that fail are retried.
    pub flood_limit: u64,
    /// Whether the sink isolates keys, so that a failure need not stop the other keys.
    pub isolates_keys: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            is_ordered: true,
            batch_rows: 500,
            batch_growth: 1,
            limits: Window::UNLIMITED,
            rate_limit: RateLimit::default(),
            lease: Duration::from_secs(10),
            idle_interval: Duration::from_millis(250),
            max_attempts: 20,
            on_bad_row: OnBadRow::Park,
            on_closed_route: OnClosedRoute::Hold,
            retry_initial: Duration::from_millis(100),
            retry_ceiling: Duration::from_secs(30),
            flood_limit: u64::MAX,
            isolates_keys: false,
        }
    }
}

/// Work for the database. At most one lease request, one read, and one write or sweep are outstanding at a time.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Request {
    /// Give up these buckets, renew the other leases, and take free ones up to the instance's share. Answer with
    /// [`Poller::leased`].
    Lease(Vec<u8>),
    /// Read rows. Answer with [`Poller::read`].
    Read(Read),
    /// Store the outcomes of each bucket whose token is still valid. Answer with [`Poller::written`].
    Write(Vec<Outcomes>),
    /// Release parked rows that nothing blocks any more. Answer with [`Poller::swept`].
    Sweep,
    /// Like `Lease` without buckets to give up, but renew only the leases that have reached this age. An idle
    /// instance still notices the others as often, and leaves fewer dead row versions.
    IdleLease(Duration),
}

/// A request for the first rows of some buckets that are due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Read {
    /// The buckets.
    pub buckets: Vec<u8>,
    /// The fencing token of each of their leases. With a new token, another instance may have changed the bucket's rows.
    pub tokens: Vec<i64>,
    /// The limits for each bucket. The row that crosses the byte limit is the last one.
    pub limit: Window,
    /// What all buckets together may take of the rows that exceed that byte limit by themselves.
    pub room: Room,
    /// The keys whose rows the read leaves out.
    pub skipped_keys: Vec<i64>,
}

/// The result of [`Request::Lease`].
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Grant {
    /// Each bucket that the instance holds, with its fencing token.
    pub leases: Vec<(u8, i64)>,
    /// The number of buckets that the instance should hold.
    pub share: usize,
    /// The time since the oldest of those leases was taken or renewed.
    pub age: Duration,
}

/// The rows that a read took from one bucket.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Rows {
    /// The bucket.
    pub bucket: u8,
    /// The fencing token, if the read claimed the rows.
    pub claim: Option<i64>,
    /// The rows in ID order.
    pub rows: Vec<Row>,
    /// Their size in bytes.
    pub bytes: usize,
    /// Whether the bucket may have more rows that are due.
    pub has_more: bool,
    /// The size of the large row before which the read has ended, because it had no [`Room`].
    pub waiting_bytes: Option<usize>,
}

impl Rows {
    /// Creates the result for a bucket without rows.
    #[must_use]
    pub fn new(bucket: u8) -> Self {
        Self { bucket, claim: None, rows: Vec::new(), bytes: 0, has_more: false, waiting_bytes: None }
    }
}

/// A row that is due.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Row {
    /// Its ID.
    pub id: i64,
    /// A hash of its route and key, or `None` if its order does not matter.
    pub key: Option<i64>,
    /// The number of its failed attempts.
    pub attempts: u32,
    /// Its record, or `None` if an earlier row with the same key has failed or is parked.
    pub record: Option<Result<Record, RowError>>,
    /// Whether its writer scheduled it, so that its age is not the relay's delay.
    pub is_scheduled: bool,
    /// The label from its columns, if it could not be routed.
    pub label: Option<Box<EventLabel>>,
    /// Distinguishes the row, as it was read, from any other that has or will have its ID.
    pub version: Option<i64>,
    /// The value that selects its topic, if it could not be routed.
    pub route: Option<Arc<str>>,
}

impl Row {
    /// Creates a row.
    #[must_use]
    pub fn new(id: i64, key: Option<i64>, attempts: u32, record: Option<Result<Record, RowError>>) -> Self {
        Self { id, key, attempts, record, is_scheduled: false, label: None, version: None, route: None }
    }

    /// Returns the values that identify its event.
    #[must_use]
    pub fn label(&self) -> EventLabel {
        let record = self.record.as_ref().and_then(|record| record.as_ref().ok());
        self.label.as_deref().cloned().unwrap_or_default().or(record)
    }
}

/// What happened to the rows of one read of a bucket. Rows that are not listed stay unchanged.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Outcomes {
    /// The bucket.
    pub bucket: u8,
    /// The fencing token under which the rows were read.
    pub token: i64,
    /// The rows that the sink acknowledged.
    pub sent: Vec<i64>,
    /// The rows to park behind an earlier row.
    pub parked: Vec<i64>,
    /// The rows that failed.
    pub failed: Vec<Failed>,
    /// The version of each row in `sent`.
    pub sent_versions: Vec<Option<i64>>,
    /// The version of each row in `parked`.
    pub parked_versions: Vec<Option<i64>>,
}

impl Outcomes {
    fn len(&self) -> usize {
        self.sent.len() + self.parked.len() + self.failed.len()
    }
}

/// A failed attempt to publish a row.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failed {
    /// The row's ID.
    pub id: i64,
    /// The number of its failed attempts, including this one. Writing it twice therefore does no harm.
    pub attempts: u32,
    /// The error message.
    pub problem: Problem,
    /// The delay before the next attempt, or `None` if the row is dead.
    pub retry_after: Option<Duration>,
    /// The values that identify its event.
    pub label: EventLabel,
    /// The row's version.
    pub version: Option<i64>,
}
