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
//! | `transaction` | tracks the open Kafka transaction in exactly-once mode |

pub(crate) mod attempts;
pub(crate) mod bisection;
pub mod breaker;
pub(crate) mod dispatcher;
pub(crate) mod dlq_tracker;
pub mod ledger;
pub(crate) mod resender;
pub mod throttle;
pub(crate) mod transaction;
