//! The Kafka adapter, built on librdkafka.
//!
//! - [`Producer`] implements [`walpost_core::port::Sink`].
//! - [`Transactional`] also implements [`walpost_core::port::TransactionalSink`].
//! - [`CheckpointTopic`] implements [`walpost_core::port::Checkpoints`].
//! - [`DlqTopic`] implements [`walpost_core::port::DeadLetters`].
//! - [`Settings`] validates the client properties.
//! - [`TopicReader`] reads the event topics, for comparisons.
//! - [`check()`] inspects brokers and topics before anything is sent.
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
mod check;
mod checkpoint;
mod client;
mod compat;
mod dlq;
mod internal_topic;
mod oauth;
mod producer;
mod reader;
mod settings;
mod transaction;

pub use check::check;
pub use checkpoint::{CheckpointError, CheckpointTopic};
#[doc(hidden)]
pub use compat::*;
pub use dlq::{DlqAdmin, DlqCache, DlqError, DlqTopic};
pub use producer::Producer;
pub use producer::record::is_legal_topic;
pub use reader::events::{Consumed, TopicReader};
pub use reader::stable_offset::settle_topic;
pub use reader::{LastValues, ReadError, read_topic};
pub use settings::{Limits, SettingError, Settings, TopicCreation};
pub use transaction::Transactional;

/// Unstable: only the walpost binary may use this module, and any release can change it.
#[doc(hidden)]
pub mod internal {
    pub use crate::check::{
        TopicLookup, current_partitions, findings, log_in, max_record_bytes, request_timeout, seen_partitions,
    };
    pub use crate::checkpoint::checkpoint_topic_findings;
    pub use crate::client::release::too_old_for_transactions;
    pub use crate::dlq::dlq_topic_findings;
    pub use crate::producer::partitioner::{key_hash, partitioner_name};
    pub use crate::producer::pool::close_extra_clients;
    pub use crate::reader::events::{Removals, is_compacted, partition_count, removals, topic_exists};
}
