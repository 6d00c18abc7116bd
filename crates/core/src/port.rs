//! The traits that adapters implement. The driver in the binary connects them to a session.
//!
//! | trait | role |
//! |---|---|
//! | [`Source`] | reads the replication stream and confirms positions to the server |
//! | [`Sink`] | publishes records, at least once |
//! | [`TransactionalSink`] | commits records and the checkpoint atomically, for exactly-once delivery |
//! | [`Checkpoints`] | stores the position up to which all rows are settled |
//! | [`DeadLetters`] | stores rows that cannot be published (the DLQ) |
//! | [`Describe`] | reads table definitions from the system catalogs |
//!
//! A *session* is the state machine for one replication connection. A row is *settled* once the broker has acknowledged
//! its record or the DLQ has stored it.
//!
//! No trait depends on a specific broker or client library. `CONTRIBUTING.md` describes how to add a destination.

use std::future::Future;

use crate::diagnostics::failure::Failure;
use crate::dlq::topic_queue::{Page, QueueStep};
use crate::dlq::{Conclusion, DeadLetter, DeadLetterId, Inventory, Marked, ParkingKey};
use crate::position::{Checkpoint, Epoch};
use crate::problem::Problem;
use crate::protocol::frame::{Frame, StatusUpdate};
use crate::record::Record;
use crate::table::description::Description;
use crate::table::name_lookup::{NameLookup, NameRequest};
pub use crate::util::window::Window;

/// A started replication stream, owned by one driver.
pub trait Source {
    /// The error that ends the stream.
    type Error: std::error::Error + Send + Sync + 'static;

    /// Waits for data from the server, then appends all complete frames to `into` in stream order.
    ///
    /// May append nothing if only part of a long frame has arrived. The driver still takes that as a sign that the
    /// server is alive.
    ///
    /// Must be cancel-safe: dropping the future must not lose a frame.
    ///
    /// # Errors
    /// Fails if the stream has ended. No more frames will arrive.
    fn next_frames(&mut self, into: &mut Vec<Frame>) -> impl Future<Output = Result<(), Self::Error>>;

    /// Queues a standby status update, which allows the server to discard WAL before the confirmed position.
    ///
    /// Must not block. The update must be sent promptly, even if no frame arrives or the caller is not reading. Updates
    /// that are still queued may be merged into one.
    ///
    /// # Errors
    /// May fail if the stream has ended. A source may instead return `Ok` and report the cause from `next_frames`.
    fn confirm(&mut self, status: StatusUpdate) -> Result<(), Self::Error>;

    /// Sends the last queued status update and closes the stream. Must return within a few seconds.
    ///
    /// Dropping a source instead closes it immediately.
    fn finish(self) -> impl Future<Output = ()>;
}

/// Identifies a record from the moment it is queued until it is settled.
///
/// Tickets increase in the order in which records are queued, which is WAL order except for DLQ replays. A retry within
/// a session keeps its ticket. No other record gets the same ticket within a process, so a late delivery report cannot
/// be mistaken for the report of another record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Ticket(pub u64);

/// A delivery report: the outcome of publishing one record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Delivery {
    /// The ticket that was passed to [`Sink::publish`].
    pub ticket: Ticket,
    /// `Ok` if the record is durable at the broker. Otherwise the failure's class decides how the session reacts.
    pub outcome: Result<(), Failure>,
}

/// The reason why a sink did not accept a record.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The sink's queue is full, or the record must wait for earlier ones. This is backpressure, not a failure: the
    /// caller offers the same record again after a delivery report or a short wait.
    #[error("the sink's queue is full")]
    Full,
    /// The sink rejected the record. This counts as a failed delivery.
    #[error(transparent)]
    Failed(#[from] Failure),
}

/// A broker that acknowledges each record separately. Delivery is at-least-once.
///
/// An implementation must keep these rules:
///
/// - Report every accepted record once through [`next_deliveries`](Self::next_deliveries). Reports may arrive in any
///   order. Never report a refused record.
/// - Report success only when the record is durable at the broker, because the relay then checkpoints past it.
/// - Within a partition, write records in the order in which they were accepted.
/// - Let no record overtake a failed one. After a failure, write no later record until the reset. Report each later
///   record as failed too, unless the broker has already written it.
/// - Give each failure the right [`Class`](crate::diagnostics::failure::Class). A record that failed only because of
///   another record or a reset is `Withdrawn`.
///
/// After a failed delivery, the caller calls [`reset`](Self::reset), collects the remaining reports, and publishes the
/// unacknowledged records again in WAL order.
pub trait Sink {
    /// Accepts a record for delivery. Must not block.
    ///
    /// # Errors
    /// Returns [`Refusal::Full`] to apply backpressure, or [`Refusal::Failed`] if the record is rejected immediately.
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal>;

    /// Waits for at least one delivery report, then appends all available reports to `into`. Must be cancel-safe.
    ///
    /// A sink may hold accepted records back until the caller waits here.
    ///
    /// May return without a report, to make the caller check [`fatal_error`](Self::fatal_error) and
    /// [`window`](Self::window).
    fn next_deliveries(&mut self, into: &mut Vec<Delivery>) -> impl Future<Output = ()>;

    /// Returns how many pending records the sink needs to run at full speed. The caller reads no further ahead than
    /// this or its own limits allow, which saves memory during a backlog.
    fn window(&self) -> Window {
        Window::UNLIMITED
    }

    /// Signals that no record will follow until earlier ones are reported. A sink that is waiting for more records to
    /// fill a batch should stop waiting.
    fn hurry(&mut self) {}

    /// Signals that the caller only waits for the pending records before it stops. More connections would come
    /// too late to be of use.
    fn begin_drain(&mut self) {}

    /// Returns a fatal error that prevents the sink from ever delivering any record, such as a wrong password.
    ///
    /// This lets a sink report such an error before the first record is published. The caller checks it each time
    /// `next_deliveries` returns, and stops the session if there is one.
    fn fatal_error(&self) -> Option<Failure> {
        None
    }

    /// Returns why the broker is unreachable, or `None` if the sink knows of no outage. The caller uses this only to
    /// report the relay's status. It lets an outage show even while no record is in flight.
    ///
    /// A sink may find out by probing the broker periodically while the caller awaits
    /// [`next_deliveries`](Self::next_deliveries).
    fn outage(&self) -> Option<&Problem> {
        None
    }

    /// Abandons all records that were accepted but not yet reported, and makes a report for each available to
    /// [`next_deliveries`](Self::next_deliveries). The sink then accepts records again, including earlier tickets. A
    /// `TransactionalSink` may refuse them until it is reopened.
    ///
    /// After a reset, the sink must not send any record that it accepted earlier. The broker may still write a request
    /// that is already on the wire. The retry then creates a duplicate, but the first copies of all records stay in
    /// order.
    ///
    /// Need not be cancel-safe. If the caller drops the future, it must call `reset` again before any other method.
    ///
    /// # Errors
    /// Fails if the sink cannot be recreated. The caller retries later, unless the failure's class is `Configuration`.
    fn reset(&mut self) -> impl Future<Output = Result<(), Failure>>;
}

/// A broker that commits records and their checkpoint in one transaction, for exactly-once delivery.
///
/// Everything written since the last commit belongs to one open transaction. A successful delivery report does not make
/// a record visible; only [`commit`](Self::commit) does. [`Sink::reset`] aborts the open transaction.
///
/// The sink also stores dead letters, so that they commit with the records.
///
/// Opening the sink, which fences earlier writers and begins the first transaction, is outside this trait. The binary
/// does it before each session, because a reset or a failed commit may leave the sink closed.
pub trait TransactionalSink: Sink {
    /// Commits everything written since the last commit, together with `checkpoint`, and begins the next transaction.
    /// Success settles all of its rows.
    ///
    /// The caller may drop the future when the session ends. The outcome is then unknown.
    ///
    /// # Errors
    /// Fails if the transaction was not committed or its outcome is unknown. The session ends, and the next one reads
    /// the stored checkpoint and publishes from there.
    fn commit(&mut self, checkpoint: &Checkpoint) -> impl Future<Output = Result<(), Failure>>;

    /// Returns whether the last commit succeeded, but left the sink closed. The caller then ends the session.
    fn needs_reopening(&self) -> bool;

    /// Adds a dead letter to the open transaction. It becomes visible together with the transaction's records and
    /// checkpoint, or not at all. Returns whether it is new, as [`DeadLetters::write`] does.
    ///
    /// An accepted dead letter gets no delivery report. If it cannot be written, [`commit`](Self::commit) must fail.
    ///
    /// # Errors
    /// Returns [`Refusal::Full`] to apply backpressure. After [`Refusal::Failed`], the transaction can only be aborted.
    fn write_dead_letter(&mut self, dead_letter: &DeadLetter) -> Result<bool, Refusal>;

    /// Adds the outcome of a replay or drop to the open transaction, under the same rules as
    /// [`write_dead_letter`](Self::write_dead_letter).
    ///
    /// # Errors
    /// The same as for [`write_dead_letter`](Self::write_dead_letter).
    fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal>;
}

/// Durable storage for a relay's checkpoint.
///
/// A relay calls [`claim`](Self::claim) before it calls [`save`](Self::save). The epoch from the claim is a fencing
/// token: it stops an earlier instance that is still running from overwriting the checkpoint.
///
/// The store that uses the slot's confirmed position is an exception to these rules. It writes nothing and relies on
/// the slot for fencing, and its position can move back if the server crashes.
pub trait Checkpoints {
    /// The error of a failed operation.
    type Error: std::error::Error + Into<Problem> + Send + Sync + 'static;

    /// Returns the relay's checkpoint, or `None` if it has none.
    ///
    /// # Errors
    /// Fails if the store cannot be read or its content cannot be parsed.
    fn load(&mut self) -> impl Future<Output = Result<Option<Checkpoint>, Self::Error>>;

    /// Makes this instance the only writer: stores `checkpoint` under the next epoch and returns that epoch. From then
    /// on, writes by earlier instances must fail.
    ///
    /// A claim must not move the stored position backwards, unless that position belongs to another cluster or slot.
    /// [`Checkpoint::claimed`] computes the value to store.
    ///
    /// # Errors
    /// Fails if the store cannot be written.
    fn claim(&mut self, checkpoint: &Checkpoint) -> impl Future<Output = Result<Epoch, Self::Error>>;

    /// Stores the checkpoint under the claimed epoch. Must never move the position backwards.
    ///
    /// Must return only when the checkpoint is durable, because the relay then confirms the position to the server.
    ///
    /// # Errors
    /// Fails if the store cannot be written, this instance has not claimed it, another writer has claimed it since, or
    /// the position is before the stored one.
    fn save(&mut self, checkpoint: &Checkpoint) -> impl Future<Output = Result<(), Self::Error>>;
}

/// The DLQ store: durable storage for rows that cannot be published.
///
/// The relay writes dead letters and records their outcomes. An operator only *marks* them, which requests a replay or
/// a drop. A dead letter is *open* until it is sent or dropped. The open dead letters of one
/// [`ParkingKey`] form a queue, in the order in which they were written.
///
/// A [parked](crate::dlq::Cause::Parked) dead letter has not failed. It only waits behind an earlier one with the same
/// key, and needs no operator. The store must treat it as marked for replay once every earlier dead letter of its key
/// is sent, dropped or marked for replay, unless an operator has unmarked it. If its replay fails, it becomes a
/// [root](crate::dlq::Cause::is_root): it needs an operator, and later dead letters of its key wait for it.
pub trait DeadLetters {
    /// The error of a failed operation.
    type Error: std::error::Error + Into<Problem> + Send + Sync + 'static;

    /// Returns the totals of the open dead letters and the keys that they park. The result must reflect all earlier
    /// writes through this store.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn inventory(&mut self) -> impl Future<Output = Result<Inventory, Self::Error>>;

    /// Returns whether none of these keys is parked, if that is cheaper to find out than an inventory.
    fn are_unparked(&mut self, keys: &[ParkingKey]) -> impl Future<Output = Result<bool, Self::Error>>;

    /// Writes dead letters durably and in the given order. Returns for each whether it is new, so that the caller
    /// counts nothing twice.
    ///
    /// Must be idempotent by [`DeadLetter::identity`], because rows are read again after a crash. Writing an open
    /// dead letter again counts as another attempt and keeps its place in the queue. Writing one that was sent or
    /// dropped changes nothing, until the cleanup deletes it.
    ///
    /// # Errors
    /// Fails if the write failed or its outcome is unknown. The write need not be atomic, so some dead letters may have
    /// been stored. All the rows stay pending, and the caller writes them again.
    fn write(&mut self, dead_letters: &[DeadLetter]) -> impl Future<Output = Result<Vec<bool>, Self::Error>>;

    /// Returns up to `limit` marked dead letters in ID order, including parked ones that count as marked. A store may
    /// return fewer, for example to limit their size, so only an empty result means that none is ready.
    ///
    /// For each key, the result starts at the first open dead letter and stops before the first unmarked one. If
    /// `is_overtaking` is set, unmarked dead letters do not block later ones.
    ///
    /// The result may be slightly stale, but never older than the result of an earlier call.
    ///
    /// # Errors
    /// Fails if the store cannot be read.
    fn marked(&mut self, limit: usize, is_overtaking: bool) -> impl Future<Output = Result<Vec<Marked>, Self::Error>>;

    /// Stores the outcomes of marked dead letters durably. Must be idempotent: a dead letter that is already sent or
    /// dropped stays unchanged. After a failed replay, the dead letter stays open and its mark is cleared.
    ///
    /// # Errors
    /// Fails if the store cannot be written. The write need not be atomic, so some outcomes may have been stored. The
    /// caller writes them all again.
    fn conclude(&mut self, conclusions: &[(DeadLetterId, Conclusion)])
    -> impl Future<Output = Result<(), Self::Error>>;

    /// Takes rows out of their [topic queues](crate::dlq::topic_queue). Each keeps its ID, and gets the cause and the key
    /// of its dead letter. Returns for each whether it was still in its queue. A store without queues has no such row.
    ///
    /// # Errors
    /// The same as for [`write`](Self::write).
    fn separate(
        &mut self,
        rows: &[(DeadLetterId, DeadLetter)],
    ) -> impl Future<Output = Result<Vec<bool>, Self::Error>> {
        std::future::ready(Ok(vec![false; rows.len()]))
    }

    /// Performs a step on a topic's queue durably, and returns the page that it has read. Must be idempotent. A sent row
    /// that an operator has marked for drop is kept as sent, so that the operator learns that the mark came too late.
    ///
    /// # Errors
    /// Fails if the store cannot be read or written. The caller repeats the step.
    fn step(&mut self, _step: &QueueStep) -> impl Future<Output = Result<Page, Self::Error>> {
        std::future::ready(Ok(Page { entries: Vec::new(), is_last: true }))
    }

    /// Deletes a batch of sent or dropped dead letters whose retention period has expired, if a cleanup is due.
    ///
    /// The caller calls this when it has no other work for the store. Errors are not returned; a later call retries.
    fn tidy(&mut self) -> impl Future<Output = ()>;
}

/// Reads table details that pgoutput does not send from the system catalogs.
pub trait Describe {
    /// The error of a failed query.
    type Error: std::error::Error + Into<Problem> + Send + Sync + 'static;

    /// Returns the current description of the relation with this OID, or an empty one if it no longer exists.
    ///
    /// Must be cancel-safe: dropping the future must not affect the next call.
    ///
    /// # Errors
    /// Fails if the catalogs cannot be read. The caller retries with backoff, and reconnects if the server stays
    /// silent.
    fn describe(&mut self, relation: u32) -> impl Future<Output = Result<Description, Self::Error>>;

    /// Looks up a table's current name, under the same rules as [`describe`](Self::describe).
    fn look_up_name(&mut self, request: &NameRequest) -> impl Future<Output = Result<NameLookup, Self::Error>>;
}
