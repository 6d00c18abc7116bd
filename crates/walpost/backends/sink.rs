//! The built-in sinks, and the selection of the configured sink.
//!
//! Two sinks need no broker and live here: `stdout`, for inspecting what a relay publishes, and `null`, for benchmarks.
//! A broker's sink lives in its own crate and implements the same trait.

mod dispatch;
pub(crate) mod line;
pub mod null;
mod selected;
pub mod stdout;

use std::time::Duration;

pub use null::Null;
pub(crate) use selected::SelectedSink;
pub use stdout::Stdout;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::Delivery;
#[cfg(feature = "kafka")]
use walpost_kafka::Producer;

pub(crate) use self::dispatch::Transactional;
use self::dispatch::dispatch;
use crate::config::Settings;

/// A sink that the public API can open: Kafka, `stdout` or `null`.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has one sink")]
pub enum AnySink {
    /// Kafka, with at-least-once delivery.
    #[cfg(feature = "kafka")]
    Kafka(Producer),
    /// Kafka, with transactions that also carry the checkpoint.
    #[cfg(feature = "kafka")]
    Transactional(Box<Transactional>),
    /// Standard output.
    Stdout(Stdout),
    /// A sink that discards every record.
    Null(Null),
}

dispatch!(pub AnySink, []);

impl AnySink {
    /// Opens the configured sink.
    ///
    /// # Errors
    /// Fails if the sink cannot be created. A retry will not help.
    pub fn open(settings: &Settings) -> Result<Self, Failure> {
        SelectedSink::open(settings)?.try_into()
    }

    /// Opens the configured sink without Kafka transactions, for a caller that publishes but writes no checkpoint.
    ///
    /// # Errors
    /// Fails if the sink cannot be created. A retry will not help.
    pub fn open_without_transactions(settings: &Settings) -> Result<Self, Failure> {
        SelectedSink::open_without_transactions(settings)?.try_into()
    }

    /// Flushes pending records for at most `timeout` and closes the sink. Returns the remaining delivery reports.
    pub async fn close(self, timeout: Duration) -> Vec<Delivery> {
        SelectedSink::from(self).close(timeout).await
    }
}

impl From<AnySink> for SelectedSink {
    fn from(sink: AnySink) -> Self {
        match sink {
            #[cfg(feature = "kafka")]
            AnySink::Kafka(sink) => Self::Kafka(sink),
            #[cfg(feature = "kafka")]
            AnySink::Transactional(sink) => Self::Transactional(sink),
            AnySink::Stdout(sink) => Self::Stdout(sink),
            AnySink::Null(sink) => Self::Null(sink),
        }
    }
}

impl TryFrom<SelectedSink> for AnySink {
    type Error = Failure;

    fn try_from(sink: SelectedSink) -> Result<Self, Failure> {
        match sink {
            #[cfg(feature = "kafka")]
            SelectedSink::Kafka(sink) => Ok(Self::Kafka(sink)),
            #[cfg(feature = "kafka")]
            SelectedSink::Transactional(sink) => Ok(Self::Transactional(sink)),
            SelectedSink::Stdout(sink) => Ok(Self::Stdout(sink)),
            SelectedSink::Null(sink) => Ok(Self::Null(sink)),
            SelectedSink::Destination(_) => {
                Err(Failure::new(Class::Configuration, "[unexpected] AnySink has no variant for this destination"))
            }
        }
    }
}
