//! The source edge of walpost: everything that is said to PostgreSQL.
//!
//! An ordinary session ([`sql`]) reads what start and preflight need ([`inspect`]) and what the slot costs ([`mod@usage`]), creates what
//! is missing when it is told to ([`setup`]), keeps the checkpoint ([`checkpoint`]) and the rows that were set aside
//! ([`dead_letter`]), looks for what a lost log leaves behind in the tables ([`repair`], [`snapshot`]), and tells of a table what the log does not ([`mod@describe`]). A
//! replication session ([`stream`]) brings the log. Both are described by one [`connection::ConnectionSettings`] and classify
//! what the server says by one table ([`error`]).
//!
//! Nothing here decides what to publish, and nothing here reconnects a stream: core decides, the driver does.

pub mod admin;
pub mod checkpoint;
pub mod client;
mod compat;
pub mod dlq;
pub mod snapshot;
pub mod wal;

pub use client::connection::{ConnectionSettings, Endpoint};
pub use client::error::{Class, Error};
pub use client::identifier::SlotName;
#[doc(hidden)]
pub use compat::*;
