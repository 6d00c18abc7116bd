//! An idempotent consumer for walpost's events.
//!
//! walpost delivers at least once. The inbox records each message ID in the transaction that processes the message, so
//! the ID and the message's effects commit or roll back together.
//!
//! 1. Call `install` once, or add [`SCHEMA`] to your migrations.
//! 2. Read a [`Message`] from each record's headers.
//! 3. Begin a transaction and call `receive`. Process the message only if the result is [`Delivery::First`].
//! 4. Commit the transaction, and then the Kafka offset.
//!
//! The features `tokio-postgres` and `sqlx` each add a module with `install`, `receive` and `prune`. Both call the SQL
//! functions in [`SCHEMA`], which make all decisions. Both work through PgBouncer in transaction mode.
//!
//! Each module also has `record_latency` and `latency`, which measure a consumer's [`Latency`].
//!
//! The feature `decrypt` adds a `Keyring`, which decrypts the values that the relay's redaction rules encrypted.
//!
//! # Concurrency
//!
//! If two transactions receive the same ID, the second waits for the first. It gets [`Delivery::First`] if the first
//! rolls back, and [`Delivery::Duplicate`] if the first commits. Under `REPEATABLE READ` and `SERIALIZABLE`, a commit
//! after the second transaction's snapshot causes [`ErrorKind::Conflict`] instead, and a retry finds the duplicate.

#![cfg_attr(not(any(feature = "sqlx", feature = "tokio-postgres")), allow(dead_code, reason = "only drivers use it"))]

#[cfg(feature = "decrypt")]
mod decryptor;
mod error;
mod inbox;
#[cfg(feature = "decrypt")]
mod keyring;
mod latency;
mod message;
#[cfg(feature = "sqlx")]
pub mod sqlx;
mod statements;
#[cfg(feature = "tokio-postgres")]
pub mod tokio_postgres;

#[cfg(feature = "decrypt")]
pub use decryptor::Decryptor;
pub use error::{Error, ErrorKind};
pub use inbox::{Delivery, Inbox, OnGap, OnUnknownVersion};
#[cfg(feature = "decrypt")]
pub use keyring::Keyring;
pub use latency::Latency;
pub use message::Message;

/// The SQL statement that creates the schema `walpost_inbox`, with its tables and functions. It is idempotent.
pub const SCHEMA: &str = include_str!("../inbox.sql");

/// Compiles the Rust examples of the manual.
#[cfg(doctest)]
#[doc = include_str!("../../../docs/consumers.md")]
struct Manual;

#[cfg(all(doctest, feature = "decrypt"))]
#[doc = include_str!("../../../docs/personal-data.md")]
struct PersonalDataManual;
