//! The work that the commands and the relay share: setup, backfills, fills, pruning, and the records on which they rely.
//!
//! The modules are grouped by what the user does. All groups share `error`, `history`, `long_reads` and `rows`.
//!
//! # Design decisions
//!
//! - **In WAL mode, flag no row as published, and prune by transaction ID.** Delivery needs no write to the outbox, and
//!   a wrong timestamp cannot delete an unpublished row.
//! - **Store new progress in tables beside the checkpoint.** An older standby and a rollback still read the checkpoint.
//!   The tables fail over together with the transaction IDs in them.
//! - **Terminate a long read when anything waits for it, from a loop on the server.** A migration queues behind the
//!   read, and every insert behind the migration. A frozen relay could not end the read itself.
//! - **Record an unfinished fill in `walpost.history`, with the checkpoint that it started from.** Any instance can
//!   then tell its slot from a moved one, also after a failover. The record stops counting when the checkpoint moves.
//! - **Give the rows of an unlisted table their keys when an instance with that table starts.** Only that instance has
//!   the router. The rows then leave like any parked row.
//! - **Backfill from a new snapshot at each start, minus the rows in the slot.** An exported snapshot dies with its
//!   connection, and a row does not show its WAL position.
//! - **Sort a replay in a temporary file before sending it.** It knows every topic and bad row in advance, holds no
//!   snapshot during an outage, and treats archives like tables.

pub(crate) mod checking;
pub(crate) mod earlier;
pub(crate) mod error;
pub(crate) mod history;
pub(crate) mod long_reads;
pub(crate) mod monitoring;
pub(crate) mod pausing;
pub(crate) mod prune;
pub(crate) mod reading;
pub(crate) mod reconfiguring;
pub(crate) mod recovering;
pub(crate) mod relays;
pub(crate) mod rows;
pub(crate) mod setting_up;
