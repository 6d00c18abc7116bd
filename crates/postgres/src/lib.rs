//! walpost's PostgreSQL adapter.
//!
//! - [`client`] opens SQL and replication sessions. Both use the same [`ConnectionSettings`] and [`Error`] type.
//! - [`wal`] streams the WAL, and reads from the system catalogs the table details that the WAL omits.
//! - [`checkpoint`] stores the relay's position.
//! - [`dlq`] stores dead letters in a table.
//! - [`snapshot`] reads outbox rows directly from their tables, and [`backfill`] stores the progress of a backfill.
//! - [`poll`] reads and marks the rows of a polled outbox, and keeps the leases.
//! - [`retention`] removes published rows.
//! - [`admin`] inspects the server, runs preflight checks and analyzes gaps after WAL was lost.
//! - [`objects`] lists what walpost can create, and [`set_up`] plans and creates it.
//!
//! This crate neither decides what to publish nor reconnects a stream. `walpost-core` makes those decisions, and the
//! driver carries them out.

pub mod admin;
pub mod backfill;
mod bounds;
mod catalog_sql;
pub mod checkpoint;
pub mod client;
mod column_search;
mod compat;
mod continuity;
mod destination;
pub mod dlq;
mod dropped;
mod erased;
mod history;
mod horizon;
#[doc(hidden)]
pub mod internal;
mod json_fields;
mod objects;
mod origin;
mod outbox_records;
pub mod poll;
mod publisher;
pub mod retention;
mod row_state;
mod sample;
mod sequences;
// The name `setup` is a released path.
mod set_up;
pub mod snapshot;
mod statistics;
pub mod wal;
mod xid;

pub use client::connection::{ConnectionSettings, Endpoint};
pub use client::error::{Class, Error};
pub use client::identifier::SlotName;
#[doc(hidden)]
pub use compat::*;
