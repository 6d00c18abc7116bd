//! The sink of any `sink.type`, for every command that publishes.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::internal::RetryLimit;
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, TransactionalSink, Window};
use walpost_core::position::Checkpoint;
use walpost_core::record::Record;
use walpost_core::util::backoff::Backoff;
use walpost_sink::{KeyOrdered, Retries};

use super::AnySink;
use crate::config::settings::{Destination, Settings};
use crate::exit::Exit;

/// With the default backoff, these take about five minutes. If half of all requests fail at random, one record in a
/// million reaches the limit.
const AMBIGUOUS_ATTEMPTS: u32 = 20;

/// A polled row holds its bucket while it is in the sink, so it spends longer delays in the table.
const POLL_RETRY_CEILING: Duration = Duration::from_millis(200);

#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has one sink")]
pub(crate) enum SelectedSink {
    Released(AnySink),
    Destination(Box<KeyOrdered>),
}

impl SelectedSink {
    /// Opens the sink of a relay.
    pub(crate) fn open(settings: &Settings) -> Result<Self, Failure> {
        match settings.destination() {
            Some(destination) => Self::of_destination(destination, settings),
            None => AnySink::open(settings).map(Self::Released),
        }
    }

    /// Opens the sink of a command that publishes but writes no checkpoint.
    pub(crate) fn open_without_transactions(settings: &Settings) -> Result<Self, Failure> {
        match settings.destination() {
            Some(destination) => Self::of_destination(destination, settings),
            None => AnySink::open_without_transactions(settings).map(Self::Released),
        }
    }

    fn of_destination(destination: &Destination, settings: &Settings) -> Result<Self, Failure> {
        let built = destination.build().map_err(|error| Failure::new(Class::Configuration, error.reason))?;
        let sink = KeyOrdered::new(built, destination.reload(), settings.name(), retries(settings));
        Ok(Self::Destination(Box::new(sink)))
    }

    /// Waits at most `timeout` for pending records, and returns the remaining delivery reports.
    pub(crate) async fn close(self, timeout: Duration) -> Vec<Delivery> {
        match self {
            Self::Released(sink) => sink.close(timeout).await,
            Self::Destination(sink) => sink.close(timeout).await,
        }
    }

    pub(crate) fn released(&self) -> Option<&AnySink> {
        if let Self::Released(sink) = self { Some(sink) } else { None }
    }

    /// Returns the exit code for a permanent failure.
    pub(crate) fn exit(&self) -> Exit {
        self.released().map_or(Exit::SinkRefused, AnySink::exit)
    }

    pub(crate) fn is_transactional(&self) -> bool {
        self.released().is_some_and(AnySink::is_transactional)
    }

    pub(crate) fn is_fenced(&self) -> bool {
        self.released().is_some_and(AnySink::is_fenced)
    }

    pub(crate) async fn open_transactions(&mut self) -> Result<(), Failure> {
        if let Self::Released(sink) = self { sink.open_transactions().await } else { Ok(()) }
    }

    /// Returns the sink for an operation that needs Kafka transactions.
    pub(crate) fn transactional(&mut self) -> Result<&mut AnySink, Failure> {
        match self {
            Self::Released(sink) => Ok(sink),
            Self::Destination(_) => {
                Err(Failure::new(Class::Configuration, "[unexpected] this sink has no transactions"))
            }
        }
    }
}

fn retries(settings: &Settings) -> Retries {
    let mut ceiling = settings.retry().max();
    let mut ambiguous_attempts = AMBIGUOUS_ATTEMPTS;
    if settings.is_polling() {
        ceiling = ceiling.min(POLL_RETRY_CEILING);
        let configured = Some(settings.poll().settings.max_attempts).filter(|attempts| *attempts < u32::MAX);
        ambiguous_attempts = configured.unwrap_or(AMBIGUOUS_ATTEMPTS);
    } else if settings.retry_limits().row != RetryLimit::default() {
        // The session applies that limit.
        ambiguous_attempts = 1;
    }
    let seed = RandomState::new().hash_one(settings.name());
    Retries { backoff: Backoff::new(settings.retry().initial().min(ceiling), ceiling, seed), ambiguous_attempts }
}

impl Sink for SelectedSink {
    #[inline]
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        match self {
            Self::Released(sink) => sink.publish(ticket, record),
            Self::Destination(sink) => sink.publish(ticket, record),
        }
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        match self {
            Self::Released(sink) => sink.next_deliveries(into).await,
            Self::Destination(sink) => sink.next_deliveries(into).await,
        }
    }

    fn window(&self) -> Window {
        match self {
            Self::Released(sink) => sink.window(),
            Self::Destination(sink) => sink.window(),
        }
    }

    fn hurry(&mut self) {
        match self {
            Self::Released(sink) => sink.hurry(),
            Self::Destination(sink) => sink.hurry(),
        }
    }

    fn verdict(&self) -> Option<Failure> {
        match self {
            Self::Released(sink) => sink.verdict(),
            Self::Destination(sink) => sink.verdict(),
        }
    }

    fn away(&self) -> Option<&str> {
        match self {
            Self::Released(sink) => sink.away(),
            Self::Destination(sink) => sink.away(),
        }
    }

    async fn reset(&mut self) -> Result<(), Failure> {
        match self {
            Self::Released(sink) => sink.reset().await,
            Self::Destination(sink) => sink.reset().await,
        }
    }
}

impl TransactionalSink for SelectedSink {
    async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        self.transactional()?.commit(checkpoint).await
    }

    fn set_aside(&mut self, entry: &DeadLetter) -> Result<bool, Refusal> {
        self.transactional()?.set_aside(entry)
    }

    fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal> {
        self.transactional()?.conclude(id, conclusion)
    }
}
