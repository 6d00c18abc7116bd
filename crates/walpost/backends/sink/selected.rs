//! The sink of any `sink.type`, for every command that publishes.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use walpost_core::delivery::attempts::RetryLimit;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::Delivery;
use walpost_core::util::backoff::Backoff;
#[cfg(feature = "kafka")]
use walpost_kafka::{Producer, Transactional};
use walpost_sink::{KeyOrdered, Retries};

use super::dispatch::{dispatch, in_transactions, no_transactions};
use super::{Null, Stdout};
use crate::backends::discards;
#[cfg(feature = "kafka")]
use crate::config::settings::{DlqStoreKind, Store};
use crate::config::settings::{Settings, SinkSettings};

/// With the default backoff, these take about five minutes. If half of all requests fail at random, one record in a
/// million reaches the limit.
const AMBIGUOUS_ATTEMPTS: u32 = 20;

/// A polled row holds its bucket while it is in the sink, so it spends longer delays in the table.
const POLL_RETRY_CEILING: Duration = Duration::from_millis(200);

/// It is an enum rather than a trait object because the trait's futures are not boxed.
#[derive(Debug)]
#[allow(clippy::large_enum_variant, reason = "a process has one sink")]
pub(crate) enum SelectedSink {
    #[cfg(feature = "kafka")]
    Kafka(Producer),
    #[cfg(feature = "kafka")]
    Transactional(Box<Transactional>),
    Stdout(Stdout),
    Null(Null),
    Destination(Box<KeyOrdered>),
}

dispatch!(pub(crate) SelectedSink, [Destination]);

impl SelectedSink {
    /// Opens the sink of a relay.
    pub(crate) fn open(settings: &Settings) -> Result<Self, Failure> {
        #[cfg(feature = "kafka")]
        if let (Some(kafka), Store::Kafka(_)) = (settings.kafka(), settings.checkpoint().store()) {
            let sink = Transactional::new(kafka, settings.name(), settings.checkpoint().topic())?;
            let dead_letter = settings.dead_letter();
            let sink = match dead_letter.store() {
                DlqStoreKind::Kafka(kafka) if dead_letter.is_used() => sink.with_dlq(kafka, dead_letter.topic()),
                _ => sink,
            };
            return Ok(Self::Transactional(Box::new(sink)));
        }
        Self::open_beside_dlq(settings)
    }

    /// Opens the sink of a session that has the relay's DLQ, and may therefore defer rows.
    pub(crate) fn open_beside_dlq(settings: &Settings) -> Result<Self, Failure> {
        let mut sink = Self::open_without_transactions(settings)?;
        match &mut sink {
            _ if !settings.dead_letter().defers => {}
            #[cfg(feature = "kafka")]
            Self::Kafka(producer) => producer.defer_closed_routes(),
            Self::Destination(destination) => destination.defer_closed_routes(),
            _ => {}
        }
        Ok(sink)
    }

    /// Closes the connections that only a busy sink needs. Nothing polls the sink between two sessions.
    pub(crate) fn close_extra_clients(&mut self) {
        #[cfg(feature = "kafka")]
        if let Self::Kafka(producer) = self {
            walpost_kafka::producer::pool::close_extra_clients(producer);
        }
    }

    /// Opens the sink of a command that publishes but writes no checkpoint.
    pub(crate) fn open_without_transactions(settings: &Settings) -> Result<Self, Failure> {
        match settings.sink_settings() {
            #[cfg(feature = "kafka")]
            SinkSettings::Kafka(kafka) => Producer::new(kafka.clone()).map(Self::Kafka),
            #[cfg(not(feature = "kafka"))]
            SinkSettings::Kafka(never) => match *never {},
            SinkSettings::Stdout => Stdout::of_this_process(settings.limits()).map(Self::Stdout),
            SinkSettings::Null => Ok(Self::Null(Null::default())),
            SinkSettings::Destination(destination) => {
                let built = destination.build().map_err(|error| Failure::new(Class::Configuration, error.reason))?;
                let mut sink = KeyOrdered::new(
                    built,
                    destination.reload(),
                    settings.name(),
                    retries(settings),
                    discards::recorder(settings),
                );
                // A record does not name its outbox, so one outbox decides for all.
                let mut outboxes = settings.all_outboxes().iter();
                sink.order_across_topics(outboxes.any(|outbox| outbox.router.mapping().orders_across_topics));
                Ok(Self::Destination(Box::new(sink)))
            }
        }
    }

    /// Waits at most `timeout` for pending records, and returns the remaining delivery reports.
    pub(crate) async fn close(self, timeout: Duration) -> Vec<Delivery> {
        match self {
            #[cfg(feature = "kafka")]
            Self::Kafka(sink) => sink.close(timeout).await,
            #[cfg(feature = "kafka")]
            Self::Transactional(sink) => sink.close(timeout).await,
            Self::Stdout(sink) => sink.close(timeout).await,
            Self::Null(sink) => sink.close(),
            Self::Destination(sink) => sink.close(timeout).await,
        }
    }

    /// Commits the open transaction with the progress of a backfill.
    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only the Kafka sink has transactions"))]
    pub(crate) async fn commit_backfill(&mut self, progress: Vec<u8>) -> Result<(), Failure> {
        in_transactions!(self, sink => sink.commit_backfill(progress).await, else Err(no_transactions()))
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
