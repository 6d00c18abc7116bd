//! The sink of any `sink.type`, for every command that publishes.

use std::hash::{BuildHasher as _, RandomState};
use std::time::Duration;

use walpost_core::codes;
use walpost_core::delivery::attempts::RetryLimit;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::dlq::{Conclusion, DeadLetter, DeadLetterId};
use walpost_core::port::{Delivery, Refusal, Sink, Ticket, TransactionalSink, Window};
use walpost_core::position::Checkpoint;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::util::backoff::Backoff;
#[cfg(feature = "kafka")]
use walpost_kafka::Producer;
#[cfg(feature = "kafka")]
pub(crate) use walpost_kafka::Transactional;
use walpost_sink::{KeyOrdered, Retries, Shedding};

use super::{Null, Stdout};
use crate::backends::discards;
use crate::config::settings::{self, Settings};
#[cfg(feature = "kafka")]
use crate::config::settings::{DlqStoreKind, Store};
use crate::exit::Exit;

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

/// An uninhabited placeholder for builds without Kafka.
#[cfg(not(feature = "kafka"))]
#[derive(Debug)]
pub(crate) enum Transactional {}

/// Passes a call to the sink, whichever it is.
macro_rules! each {
    ($self:ident, $sink:ident => $call:expr) => {
        match $self {
            #[cfg(feature = "kafka")]
            Self::Kafka($sink) => $call,
            #[cfg(feature = "kafka")]
            Self::Transactional($sink) => $call,
            Self::Stdout($sink) => $call,
            Self::Null($sink) => $call,
            Self::Destination($sink) => $call,
        }
    };
}

/// Matches the transactional Kafka sink.
macro_rules! in_transactions {
    ($self:ident, $sink:ident => $call:expr, else $other:expr) => {
        match $self {
            #[cfg(feature = "kafka")]
            Self::Transactional($sink) => $call,
            _ => $other,
        }
    };
}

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
        if let (Self::Destination(destination), Some(shedding)) = (&mut sink, shedding(settings)) {
            destination.shed_stuck_topics(shedding);
        }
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
        match settings.sink() {
            #[cfg(feature = "kafka")]
            settings::Sink::Kafka(kafka) => Producer::new(kafka.clone()).map(Self::Kafka),
            #[cfg(not(feature = "kafka"))]
            settings::Sink::Kafka(never) => match *never {},
            settings::Sink::Stdout => Stdout::of_this_process(settings.limits()).map(Self::Stdout),
            settings::Sink::Null => Ok(Self::Null(Null::default())),
            settings::Sink::Destination(destination) => {
                let built = destination
                    .build()
                    .map_err(|error| Failure::new(Class::Configuration, error.reason.or_code(codes::SINK_REFUSED)))?;
                let mut sink = KeyOrdered::new(
                    built,
                    destination.reload(),
                    settings.name(),
                    retries(settings),
                    discards::recorder(settings),
                );
                // A record does not name its outbox, so one outbox decides for all.
                sink.order_across_topics(settings.orders_across_topics());
                if settings.has_several_topics() {
                    sink.share_between_topics();
                }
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

    /// Returns the exit code for a permanent failure of this sink.
    pub(crate) fn exit(&self) -> Exit {
        match self {
            Self::Stdout(_) => Exit::OutputClosed,
            Self::Null(_) => Exit::Unexpected,
            _ => Exit::SinkRefused,
        }
    }

    pub(crate) fn transactions(&self) -> Option<&Transactional> {
        in_transactions!(self, sink => Some(sink), else None)
    }

    /// Returns whether the sink commits the checkpoint together with the records.
    pub(crate) fn is_transactional(&self) -> bool {
        self.transactions().is_some()
    }

    /// Initializes transactions, which fences the previous producer. Only the holder of the slot may call this.
    ///
    /// # Errors
    /// Fails if the broker is unreachable or rejects the request.
    pub(crate) async fn open_transactions(&mut self) -> Result<(), Failure> {
        in_transactions!(self, sink => sink.open().await, else Ok(()))
    }

    /// Returns whether a newer producer has fenced this one.
    pub(crate) fn is_fenced(&self) -> bool {
        in_transactions!(self, sink => sink.is_fenced(), else false)
    }

    /// Commits a session's first checkpoint under the next epoch, and returns it as written.
    ///
    /// # Errors
    /// Fails like [`TransactionalSink::commit`].
    pub(crate) async fn claim(
        &mut self,
        stored: Option<&Checkpoint>,
        offered: &Checkpoint,
    ) -> Result<Checkpoint, Failure> {
        let claimed = offered.claimed(stored);
        self.commit(&claimed).await.map(|()| claimed)
    }
}

#[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only the Kafka sink has transactions"))]
impl TransactionalSink for SelectedSink {
    async fn commit(&mut self, checkpoint: &Checkpoint) -> Result<(), Failure> {
        in_transactions!(self, sink => sink.commit(checkpoint).await, else Err(no_transactions()))
    }

    fn needs_reopening(&self) -> bool {
        in_transactions!(self, sink => sink.needs_reopening(), else false)
    }

    fn write_dead_letter(&mut self, entry: &DeadLetter) -> Result<bool, Refusal> {
        in_transactions!(self, sink => sink.write_dead_letter(entry), else Err(dlq_not_supported().into()))
    }

    fn conclude(&mut self, id: DeadLetterId, conclusion: &Conclusion) -> Result<(), Refusal> {
        in_transactions!(self, sink => sink.conclude(id, conclusion), else Err(dlq_not_supported().into()))
    }
}

impl Sink for SelectedSink {
    #[inline]
    fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        each!(self, sink => sink.publish(ticket, record))
    }

    async fn next_deliveries(&mut self, into: &mut Vec<Delivery>) {
        each!(self, sink => sink.next_deliveries(into).await);
    }

    fn window(&self) -> Window {
        each!(self, sink => sink.window())
    }

    fn hurry(&mut self) {
        each!(self, sink => sink.hurry());
    }

    fn begin_drain(&mut self) {
        each!(self, sink => sink.begin_drain());
    }

    fn fatal_error(&self) -> Option<Failure> {
        each!(self, sink => sink.fatal_error())
    }

    fn outage(&self) -> Option<&Problem> {
        each!(self, sink => sink.outage())
    }

    async fn reset(&mut self) -> Result<(), Failure> {
        each!(self, sink => sink.reset().await)
    }
}

fn no_transactions() -> Failure {
    let reason = Problem::new(codes::CONFIG_CONFLICT, "this sink cannot store a checkpoint")
        .hint("choose another checkpoint.store");
    Failure::new(Class::Configuration, reason)
}

/// Returns when the rows of a stuck topic should wait in the database, if they can.
fn shedding(settings: &Settings) -> Option<Shedding> {
    let room = Window { records: settings.limits().in_flight_records(), bytes: settings.limits().in_flight_bytes() };
    if settings.is_polling() {
        // A bucket is read only while it has few unfinished batches, and it gets another each second.
        return Some(Shedding { room, patience: Duration::from_secs(3), harmless_records: 16 });
    }
    settings.has_topic_queues().then_some(Shedding { room, patience: Duration::from_secs(30), harmless_records: 1 })
}

fn dlq_not_supported() -> Failure {
    let reason = Problem::new(codes::DLQ_NOT_SUPPORTED, "this sink cannot store dead letters")
        .hint("choose another dead_letter.store");
    Failure::new(Class::Configuration, reason)
}

fn retries(settings: &Settings) -> Retries {
    let mut ceiling = settings.retry().max();
    let mut ambiguous_attempts = AMBIGUOUS_ATTEMPTS;
    if settings.is_polling() {
        ceiling = ceiling.min(POLL_RETRY_CEILING);
        let configured = Some(settings.poll().settings.max_attempts).filter(|attempts| *attempts < u32::MAX);
        ambiguous_attempts = configured.unwrap_or(AMBIGUOUS_ATTEMPTS);
    } else if settings.retry().limits().row != RetryLimit::default() {
        // The session applies that limit.
        ambiguous_attempts = 1;
    }
    let seed = RandomState::new().hash_one(settings.name());
    Retries { backoff: Backoff::new(settings.retry().initial().min(ceiling), ceiling, seed), ambiguous_attempts }
}
