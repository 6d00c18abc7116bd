//! A session's settings, the actions that it returns, and its result.

use crate::pause::Paused;
use std::sync::Arc;
use std::time::Duration;

use super::{Bisection, Notice, SessionError, TransactionLimits};
#[cfg(doc)]
use super::{Session, Start};
use crate::delivery::attempts::RetryLimits;
use crate::delivery::throttle::RateLimit;
use crate::delivery::topic_queues::TopicLimits;
use crate::diagnostics::failure::Failure;
use crate::dlq::topic_queue::QueueStep;
use crate::dlq::{Conclusion, DeadLetter, DeadLetterId, Policy};
use crate::port::Ticket;
use crate::position::{Identity, Progress};
use crate::protocol::frame::StatusUpdate;
use crate::protocol::lsn::Lsn;
use crate::record::Record;
use crate::table::TableName;
use crate::table::name_lookup::{NameRequest, Rename};
use crate::time::Timestamp;
use crate::wal::feedback;

/// The settings of a session.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Settings {
    /// The maximum number of pending rows.
    pub max_records: usize,
    /// The maximum total [`Item::weight`](crate::delivery::ledger::Item::weight) of pending rows, in bytes.
    pub max_bytes: usize,
    /// The intervals of checkpoints and status updates.
    pub feedback: feedback::Settings,
    /// The initial backoff after a failed delivery.
    pub retry_initial: Duration,
    /// The maximum backoff after a failed delivery.
    pub retry_ceiling: Duration,
    /// The session ends if the server sends nothing for this long. After half this time, it asks the server for a
    /// reply.
    pub silence_timeout: Duration,
    /// How long an ending session waits for pending rows and its last checkpoint.
    pub drain_timeout: Duration,
    /// If set, the session stops once it has received everything before this position.
    pub stop_at: Option<Lsn>,
    /// What an operator has paused. A change needs a new session. Topics can be paused only if rows are deferred.
    pub paused: Paused,
    /// If set, turns on exactly-once mode: the sink commits records and the checkpoint in one transaction, and
    /// [`Action::Commit`] replaces [`Action::Checkpoint`].
    pub transactions: Option<TransactionLimits>,
    /// How to handle rows that cannot be published.
    pub dlq_policy: Policy,
    /// The most records and bytes to publish in a second.
    pub rate_limit: RateLimit,
    /// The rate limits of single topics. A row above its limit waits in its topic's queue.
    pub topic_limits: TopicLimits,
    /// A rejected record is retried within these limits before the dead-letter policy applies.
    pub retry_limits: RetryLimits,
    /// Whether the sink isolates keys, so that a failure need not stop the other keys.
    pub isolates_keys: bool,
    /// Whether the sink's addresses depend on the key, so that one key's address can be closed alone.
    pub addresses_by_key: bool,
    /// Whether the session waits for a stop request at its last position, and replays dead letters meanwhile.
    pub awaits_stop: bool,
    /// Whether it looks up the current names of tables, with [`Action::LookUpName`].
    pub follows_renames: bool,
    /// An inventory of at most this many dead letters is cheap. For a larger DLQ, the session first asks only about
    /// the keys that appear to be empty.
    pub small_dlq: u64,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_records: 5_000,
            max_bytes: 16 << 20,
            feedback: feedback::Settings::default(),
            retry_initial: Duration::from_millis(100),
            retry_ceiling: Duration::from_secs(30),
            silence_timeout: Duration::from_secs(60),
            drain_timeout: Duration::from_secs(10),
            stop_at: None,
            paused: Paused::default(),
            transactions: None,
            dlq_policy: Policy::default(),
            rate_limit: RateLimit::default(),
            retry_limits: RetryLimits::default(),
            topic_limits: TopicLimits::default(),
            isolates_keys: false,
            addresses_by_key: false,
            awaits_stop: false,
            follows_renames: false,
            small_dlq: 500,
        }
    }
}

/// An operation for the driver to perform.
///
/// The driver must perform the DLQ actions (from `DeadLetter` to `TakeInventory`) in order. If one fails, it
/// must discard the ones still queued and call [`Session::dlq_failed`]. In exactly-once mode, `DeadLetter` and
/// `Conclude` go to the sink, and the driver reports a refusal to [`Session::dlq_write_refused`].
#[derive(Debug)]
pub enum Action<'a> {
    /// Log the notice.
    Notice(Notice),
    /// Publish the record. Report a refusal to [`Session::refused`], and the delivery report to
    /// [`Session::delivery_reported`].
    Publish(Ticket, &'a Record),
    /// Write the dead letter to the DLQ store, then call [`Session::dead_lettered`].
    DeadLetter(Ticket, Box<DeadLetter>),
    /// Take this row out of its topic's queue, and give it the dead letter's cause and key. Then call
    /// [`Session::dead_lettered`].
    Separate(Ticket, DeadLetterId, Box<DeadLetter>),
    /// Perform the step on a topic's queue, and pass its page to [`Session::stepped`].
    Step(QueueStep),
    /// Store the outcome of a marked dead letter, then call [`Session::concluded`].
    Conclude(DeadLetterId, Conclusion),
    /// Read the DLQ store's inventory, and pass it to [`Session::inventoried`].
    TakeInventory,
    /// Describe the outbox with this OID and name, and pass the result to [`Session::described`]. The stream may be
    /// paused until then, so retry until it succeeds.
    Describe(u32, &'a TableName),
    /// Read a table's current name, and pass it to [`Session::name_looked_up`]. The stream is paused until then.
    LookUpName(NameRequest),
    /// Log a change of name.
    ReportRename(Rename),
    /// Reset the sink, and report the outcome to [`Session::sink_reset`].
    ResetSink,
    /// Save a checkpoint, then call [`Session::checkpointed`] or [`Session::checkpoint_failed`].
    Checkpoint(Progress),
    /// Commit the open transaction with this checkpoint, and report the outcome to [`Session::committed`].
    Commit(Progress),
    /// Send the status update to the server. Skip this if the connection is lost.
    Confirm(StatusUpdate),
    /// The session has ended. Close its connection.
    End(End),
}

/// The result of a session, including the state that the next session starts from.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct End {
    /// Why the session ended.
    pub cause: Cause,
    /// The position at which the next session of this process starts. It is the watermark, which may not be
    /// checkpointed yet. In exactly-once mode, it is the last committed position.
    pub position: Lsn,
    /// The commit time of the last transaction before the position, in case the checkpoint store does not have it.
    pub commit_time: Option<Timestamp>,
    /// The value for the next session's [`Start::first_pending`].
    pub first_pending: Option<Identity>,
    /// The value for the next session's [`Start::settled_ahead`].
    pub settled_ahead: Arc<[Identity]>,
    /// The value for the next session's [`Start::bisection`].
    pub bisection: Box<Bisection>,
    /// The value for the next session's [`Start::first_ticket`].
    pub next_ticket: Ticket,
    /// The number of rows that were read but not settled. The next session publishes them.
    pub unsettled: usize,
    /// The number of settled rows that no confirmed checkpoint covers. A restarted process publishes them again.
    pub unsaved: u64,
    /// The number of records still in flight.
    pub in_flight: usize,
    /// Whether the sink must be reset before the next session, because it still has records or has not been reset since
    /// a failure.
    pub needs_reset: bool,
}

impl End {
    /// Returns whether any row after the position is settled.
    ///
    /// A restarted process publishes those rows again, because a checkpoint covers only whole transactions, up to the
    /// first one that is not fully settled.
    #[must_use]
    pub fn is_within_transaction(&self) -> bool {
        self.first_pending.is_some_and(|first| first.ordinal > 0) || !self.settled_ahead.is_empty()
    }
}

/// Why a session ended.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Cause {
    /// A stop was requested.
    Stopped,
    /// The replication connection was lost.
    SourceLost,
    /// The server sent nothing for [`Settings::silence_timeout`], or the process was suspended for that long.
    Silent,
    /// A frame could not be applied.
    Broken(SessionError),
    /// A record cannot be delivered, and retrying does not help.
    Undeliverable(Identity, Failure),
    /// The Kafka transaction was aborted, or the outcome of its commit is unknown. Includes the row that failed, if
    /// any. The next session learns the outcome from the checkpoint.
    Aborted(Option<Identity>, Failure),
}
