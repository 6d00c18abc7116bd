//! The logic of walpost, without any I/O: decoding, routing, delivery tracking and the replication session.
//!
//! This crate uses no async runtime, socket, file, clock or environment variable. Callers pass in time and bytes, so
//! any run can be reproduced from a seed. The adapters (`walpost-postgres`, `walpost-kafka`) implement the traits in
//! [`port`], and the driver in the binary performs the actions that this crate returns.
//!
//! An event takes this path:
//!
//! 1. [`wal::session::Session::receive`] takes a [`protocol::frame::Frame`] from the replication stream.
//! 2. [`protocol::pgoutput::Message::parse`] parses the pgoutput message in it.
//! 3. [`wal::catalog::Catalog`] looks up whether the row's table is an outbox.
//! 4. The [`router::Router`] builds the [`record::Record`]. If a column's text needs conversion,
//!    [`connect::column::ColumnType::read`] parses it and [`connect::convert::Prepared::convert`] serializes it.
//! 5. [`delivery::ledger::Ledger`] keeps the record until it is settled: acknowledged or dead-lettered.
//! 6. [`wal::session::Session::poll`] returns the next action for the driver, such as publishing the record.
//!
//! In poll mode, [`poll::Poller`] takes the place of the session, and the router gets its rows from the table.

pub mod codes;
pub mod connect;
pub mod continuity;
pub mod delivery;
pub mod diagnostics;
pub mod dlq;
pub mod fill;
pub mod guard;
pub mod matching;
pub mod pause;
pub mod poll;
pub mod port;
pub mod position;
pub mod problem;
pub mod protocol;
pub mod quoting;
pub mod record;
pub mod router;
pub mod rows;
pub mod severity;
pub mod table;
pub mod time;
pub mod trace;
pub mod util;
pub mod wal;
