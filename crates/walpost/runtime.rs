//! Runs the relay: the supervisor reconnects, and the driver performs the actions of one session.
//!
//! # Design decisions
//!
//! - **Write to the replication connection from one separate task.** Status updates neither race each other nor wait
//!   for a read.
//! - **Run one slot and one sink per process.** A broken sink cannot block another, and relays share no state.
//!
//! # Batching
//!
//! A wakeup or a request costs more than an event. The adapters therefore pass a single event on immediately, and batch
//! only under load:
//!
//! | File | Technique |
//! |---|---|
//! | `crates/postgres/src/client/socket/low_water.rs` | Coalesces reads at high data rates, and during runs of keepalives. |
//! | `crates/postgres/src/wal/stream/native/read_pause.rs` | Pauses reads while a backlog drains over loopback, which saves the walsender work. |
//! | `crates/kafka/src/producer/batching.rs` | Queues records by partition, and keeps one batch per partition in flight. |
//!
//! The sink also tells the session how far to read ahead (`Sink::window`). The Kafka sink asks for more with many
//! partitions, a long round trip or a stalled partition. Its batcher does no I/O, and has its own simulation.

pub(crate) mod background;
pub(crate) mod checker;
pub(crate) mod create;
pub(crate) mod dlq_age;
pub(crate) mod drain;
pub(crate) mod driver;
pub(crate) mod fill;
pub(crate) mod guard;
pub(crate) mod identity;
#[cfg(feature = "kafka")]
pub(crate) mod partitions;
pub(crate) mod poll;
pub(crate) mod problem_record;
pub(crate) mod reconcile;
pub(crate) mod retention;
pub(crate) mod signals;
mod standbys;
pub(crate) mod supervisor;
pub(crate) mod systemd;
pub(crate) mod table_session;
