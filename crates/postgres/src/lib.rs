//! walpost's PostgreSQL adapter.
//!
//! - [`client`] opens SQL and replication sessions. Both use the same [`ConnectionSettings`] and [`Error`] type.
//! - [`wal`] streams the WAL, and reads from the system catalogs the table details that the WAL omits.
//! - [`checkpoint`] stores the relay's position.
//! - [`dlq`] stores dead letters in a table.
//! - [`snapshot`] reads outbox rows directly from their tables, and [`backfill`] stores the progress of a backfill.
//! - [`poll`] reads and marks the rows of a polled outbox, and keeps the leases.
//! - [`own_records`] stores what else a relay must remember, in the schema `walpost`.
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
pub mod column_search;
pub mod continuity;
pub mod dlq;
pub mod json_fields;
pub mod objects;
pub mod own_records;
pub mod poll;
mod relay_tables;
pub mod retention;
pub mod row_state;
pub mod sample;
pub mod set_up;
pub mod snapshot;
pub mod wal;
mod xid;

pub use client::connection::{ConnectionSettings, Endpoint};
pub use client::error::{Class, Error};
pub use client::identifier::SlotName;
