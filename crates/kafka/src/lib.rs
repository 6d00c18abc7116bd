//! The Kafka adapter, built on librdkafka.
//!
//! - [`Producer`] implements [`walpost_core::port::Sink`].
//! - [`Transactional`] also implements [`walpost_core::port::TransactionalSink`].
//! - [`CheckpointTopic`] implements [`walpost_core::port::Checkpoints`].
//! - [`DlqTopic`] implements [`walpost_core::port::DeadLetters`].
//! - [`Settings`] validates the client properties.
//! - [`TopicReader`] reads the event topics, for comparisons.
//! - [`check`](mod@check) inspects brokers and topics before anything is sent.
//!
//! One module maps Kafka errors to a [`walpost_core::diagnostics::failure::Class`]. No Kafka error type leaves this
//! crate.
//!
//! # Design decisions
//!
//! - **Validate topic names before the client sees them.** An illegal name can break the metadata request for other
//!   topics.
//! - **Allow 100 requests in flight per connection, by changing librdkafka's limit after it has created the client.**
//!   librdkafka sends one partition per request, and idempotence needs the limit of five only per partition. The change
//!   is not a documented use of its API, so a test checks it.

mod bearer;
pub mod check;
pub mod checkpoint;
pub mod client;
pub mod dlq;
mod internal_topic;
mod oauth;
pub mod producer;
pub mod reader;
mod settings;
mod transaction;

pub use checkpoint::{CheckpointError, CheckpointTopic};
pub use client::classify::{create_command, grant_command};
pub use dlq::{DlqAdmin, DlqCache, DlqError, DlqTopic};
pub use producer::Producer;
pub use producer::record::is_legal_topic;
pub use reader::events::{Consumed, TopicReader};
pub use reader::stable_offset::settle_topic;
pub use reader::{LastValues, ReadError, read_topic};
pub use settings::{Cluster, KeyPartitions, Limits, SettingError, Settings, TopicCounts, TopicCreation};
pub use transaction::Transactional;
