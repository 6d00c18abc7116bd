//! The built-in sinks, and the selection of the configured sink.
//!
//! Two sinks need no broker and live here: `stdout`, for inspecting what a relay publishes, and `null`, for benchmarks.
//! A broker's sink lives in its own crate and implements the same trait.

pub(crate) mod line;
pub mod null;
mod selected;
pub mod stdout;

use std::time::Duration;

pub use null::Null;
pub(crate) use selected::SelectedSink;
pub use stdout::Stdout;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, TransactionalSink, Window};
use walpost_core::position::Checkpoint;
use walpost_core::record::Record;
#[cfg(feature = "kafka")]
use walpost_kafka::{Producer, Transactional};

use crate::config::settings::{self, Settings};
use crate::exit::Exit;

/// The configured sink. It is an enum rather than a trait object because the trait's futures are not boxed.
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

impl AnySink {
    /// Opens the configured sink.
    ///
    /// # Errors
    /// Fails if the sink cannot be created. A retry will not help.
    pub fn open(settings: &Settings) -> Result<Self, Failure> {
        #[cfg(feature = "kafka")]
        if let (settings::Sink::Kafka(kafka), settings::Store::Kafka(_)) =
            (settings.sink(), settings.checkpoint().store())
        {
            let sink = Transactional::new(kafka, settings.name(), settings.checkpoint().topic())?;
            let dead_letter = settings.dead_letter();
            let sink = match dead_letter.store() {
                settings::DlqStoreKind::Kafka(kafka) if dead_letter.is_used() => {
                    sink.with_dlq(kafka, dead_letter.topic())
                }
                _ => sink,
            };
            return Ok(Self::Transactional(Box::new(sink)));
        }
        Self::open_without_transactions(settings)
    }

    /// Opens the configured sink without Kafka transactions, for a caller that publishes but writes no checkpoint.
    ///
    /// # Errors
    /// Fails if the sink cannot be created. A retry will not help.
    pub fn open_without_transactions(settings: &Settings) -> Result<Self, Failure> {
        match settings.sink() {
            _ if settings.destination().is_some() => {
                Err(Failure::new(Class::Configuration, "[unexpected] AnySink has no variant for this destination"))
            }
            settings::Sink::Stdout => Stdout::of_this_process(settings.limits()).map(Self::Stdout),
            settings::Sink::Null => Ok(Self::Null(Null::default())),
            #[cfg(feature = "kafka")]
            settings::Sink::Kafka(kafka) => Producer::new(kafka.clone()).map(Self::Kafka),
            #[cfg(not(feature = "kafka"))]
            settings::Sink::Kafka(never) => match *never {},
        }
    }

    /// Flushes pending records for at most `timeout` and closes the sink. Returns the remaining delivery reports.
    pub async fn close(self, timeout: Duration) -> Vec<Delivery> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.close(timeout).await,
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.close(timeout).await,
            Self::Stdout(sink) => sink.close(timeout).await,
            Self::Null(sink) => sink.close(),
        }
    }

    /// Returns the exit code for a permanent failure of this sink ([`Class::Configuration`]).
    #[must_use]
    pub fn exit(&self) -> Exit {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(_) | Self::Transactional(_) => Exit::SinkRefused,
            Self::Stdout(_) => Exit::OutputClosed,
            Self::Null(_) => Exit::Unexpected,
        }
    }
}

/// Operations that matter only for a transactional sink.
impl AnySink {
    /// Returns whether the sink commits the checkpoint together with the records.
    #[must_use]
    pub fn is_transactional(&self) -> bool {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(_) => true,
            _ => false,
        }
    }

    /// Initializes transactions, which fences the previous producer. Only the holder of the slot may call this.
    ///
    /// # Errors
    /// Fails if the broker is unreachable or rejects the request.
    pub async fn open_transactions(&mut self) -> Result<(), Failure> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.open().await,
            _ => Ok(()),
        }
    }

    /// Returns whether a newer producer has fenced this one.
    #[must_use]
    pub fn is_fenced(&self) -> bool {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.is_fenced(),
            _ => false,
        }
    }

    /// Commits the open transaction with the progress of a backfill.
    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only the Kafka sink has transactions"))]
    pub(crate) async fn commit_backfill(&mut self, progress: Vec<u8>) -> Result<(), Failure> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.commit_backfill(progress).await,
            _ => Err(Failure::new(Class::Configuration, "[unexpected] this sink has no transactions")),
        }
    }

    /// Commits a session's first checkpoint under the next epoch, and returns it as written.
    ///
    /// # Errors
    /// Fails like [`TransactionalSink::commit`].
    pub async fn claim(&mut self, stored: Option<&Checkpoint>, offered: &Checkpoint) -> Result<Checkpoint, Failure> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => {
                let claimed = offered.claimed(stored);
                sink.commit(&claimed).await.map(|()| claimed)
            }
            _ => Err(no_transactions(stored.unwrap_or(offered))),
        }
    }
}

impl TransactionalSink for AnySink {
    async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.commit(checkpoint).await,
            _ => Err(no_transactions(checkpoint)),
        }
    }

    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only the Kafka sink stores dead letters"))]
    fn set_aside(&mut self, entry: &DeadLetter) -> Result<bool, Refusal> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.set_aside(entry),
            _ => Err(dlq_not_supported().into()),
        }
    }

    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only the Kafka sink stores dead letters"))]
    fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.conclude(id, conclusion),
            _ => Err(dlq_not_supported().into()),
        }
    }
}

fn dlq_not_supported() -> Failure {
    Failure::new(
        Class::Configuration,
        "[dlq_not_supported] this sink cannot store dead letters; choose another dead_letter.store",
    )
}

fn no_transactions(checkpoint: &Checkpoint) -> Failure {
    let reason = format!(
        "[config_conflict] the sink of relay {:?} cannot store a checkpoint; choose another checkpoint.store",
        checkpoint.relay
    );
    Failure::new(Class::Configuration, reason)
}

impl Sink for AnySink {
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.publish(ticket, record),
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.publish(ticket, record),
            Self::Stdout(sink) => sink.publish(ticket, record),
            Self::Null(sink) => sink.publish(ticket, record),
        }
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.next_deliveries(into).await,
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.next_deliveries(into).await,
            Self::Stdout(sink) => sink.next_deliveries(into).await,
            Self::Null(sink) => sink.next_deliveries(into).await,
        }
    }

    fn window(&self) -> Window {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.window(),
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.window(),
            Self::Stdout(_) | Self::Null(_) => Window::SMALLEST,
        }
    }

    fn hurry(&mut self) {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.hurry(),
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.hurry(),
            Self::Stdout(_) | Self::Null(_) => {}
        }
    }

    fn verdict(&self) -> Option<Failure> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.verdict(),
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.verdict(),
            Self::Stdout(sink) => sink.verdict(),
            Self::Null(sink) => sink.verdict(),
        }
    }

    fn away(&self) -> Option<&str> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.away(),
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.away(),
            Self::Stdout(sink) => sink.away(),
            Self::Null(sink) => sink.away(),
        }
    }

    async fn reset(&mut self) -> Result<(), Failure> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.reset().await,
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.reset().await,
            Self::Stdout(sink) => sink.reset().await,
            Self::Null(sink) => sink.reset().await,
        }
    }
}
