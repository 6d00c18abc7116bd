//! The sink edge: Kafka, by way of librdkafka.
//!
//! [`Producer`] implements [`walpost_core::port::Sink`], [`Transactional`] also [`walpost_core::port::TransactionalSink`], with
//! [`CheckpointTopic`] beside it; [`DlqTopic`] implements [`walpost_core::port::DeadLetters`]; [`Settings`] says what an operator may choose about it, and
//! [`check`] looks at the brokers and topics before anything is sent. What an error of Kafka means is decided in one place,
//! in the classes of [`walpost_core::diagnostics::failure::Class`], and nobody outside this crate sees an error of Kafka.

mod check;
mod checkpoint;
mod client;
mod compat;
mod dlq;
mod internal_topic;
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
pub use reader::stable_offset::settle_topic;
pub use reader::{LastValues, ReadError, read_topic};
pub use settings::{Limits, SettingError, Settings};
pub use transaction::Transactional;
