//! Delivers records in order until each is *settled*: acknowledged by the sink or dead-lettered.
//!
//! This module takes routed rows from any source, and treats their positions as opaque. It does no I/O.
//!
//! | module | role |
//! |---|---|
//! | [`ledger`] | keeps pending rows in order and advances the watermark |
//! | `dispatcher` | decides whether to publish, dead-letter or hold the next row, and retries failures |
//! | [`breaker`] | names the states of those retries |
//! | [`throttle`] | applies the rate limits |
//! | `bisection` | finds the bad records in a failed batch |
//! | `attempts` | ends the retries of a rejected record |
//! | `resender` | sends the records of `walpost replay`, which need no DLQ and no checkpoint |
//! | `dlq_tracker` | tracks parked keys, DLQ writes and replays |
//! | [`topic_queues`] | reads, sends and deletes the rows that wait for their topic |
//! | `transaction` | tracks the open Kafka transaction in exactly-once mode |
//!
//! # Design decisions
//!
//! - **Store a deferred row as a dead letter with a special reason, and probe it without a mark.** An earlier release
//!   keeps its key parked, and a closed route causes no writes.
//! - **Keep a copy of each row that waits for its topic.** Holding the slot at that row would retain the WAL of the whole
//!   server. The outbox table has no commit order, and may have lost the row.
//!
//! # Failed deliveries
//!
//! After a failure, the dispatcher stops publishing, resets the sink, and collects all outstanding reports. It then
//! resends the unacknowledged records in WAL order. The sink assigns each failure a class:
//!
//! | Class | Example | Default reaction |
//! |---|---|---|
//! | `Row` | The record is too large. | Bisect the batch, and dead-letter the row that fails alone. |
//! | `Route` | The topic is missing. | Hold the stream, and retry with backoff. With `"defer"`, write the row to the DLQ, and probe the route from there. |
//! | `Sink` | The broker is unreachable, or the error is unknown. | Retry with backoff. |
//! | `Withdrawn` | An earlier record failed. | Resend in order. |
//! | `Configuration` | No broker has ever accepted the password. | Exit. |
//!
//! That path suits Kafka, which fails whole batches. `KeyOrdered` *isolates keys* instead: it fails one record,
//! withdraws that key's later ones, and delays the retry itself. The dispatcher and the poller then skip the reset and
//! the bisection, and their simulations run with both kinds of sink.
//!
//! # Rows that are read again
//!
//! After a crash, a row that precedes its key's first dead letter is published again, not parked, unless the server's
//! clock was set back between the two rows.
//!
//! If the checkpoint moves back, a row whose ended dead letter is still stored does not go to the DLQ again. If that
//! row is still bad, later rows with its key may be parked briefly; they replay automatically.

pub mod attempts;
pub(crate) mod bisection;
pub mod breaker;
pub(crate) mod dispatcher;
pub(crate) mod dlq_tracker;
pub mod ledger;
pub mod resender;
pub mod throttle;
pub mod topic_queues;
pub(crate) mod transaction;
