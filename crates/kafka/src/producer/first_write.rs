//! Partitions to which this client has not written yet: nothing follows its first record there before that is acknowledged.
//!
//! A broker knows the order of a producer's batches by their numbers, for each partition. Of a producer that it does not know there, or knows no more,
//! it takes a batch of any number for the first (KIP-360; `ProducerAppendInfo.checkSequence`). So where the very first batch is refused, one behind it
//! that is on its way already may be taken. If the refusal is for good, a row has overtaken the one in front of it. If it is for the moment, as with too few
//! replicas in step, librdkafka even takes the first for delivered, since what stands behind it was (`rd_kafka_dr_implicit_ack`), and it is lost.
//! Once the broker has taken one batch it holds every later one against it. That lasts as long as the client: librdkafka asks for another producer id only after a
//! failure that ends this client here too, and of one whose epoch it raised itself a broker that knew the old one takes number 0 alone.
//!
//! It costs one round trip for each partition, and a few comparisons for each record once they are open.
//!
//! Where a record goes is decided here, so that a topic that grows has no partition that librdkafka knows before we do. How many there are is asked
//! for with the first record, and again as often as librdkafka asks, also while nothing is published: that is when partitions are added to topics whose order
//! matters. Until it is known, one record of the topic is on its way at a time: to brokers
//! that are away or a topic that does not exist too, of which librdkafka then says what it always says.
//!
//! Not for transactions. There a refusal for good takes all with it, and against the other kind brokers guard by themselves, since 3.6 (KIP-890).
//!
//! Not seen is that a topic was deleted and made again while nothing was published to it, and that brokers were told to forget producers sooner than
//! after [`FORGET`].

mod counts;
mod topic;

use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use counts::Counts;
use tokio::time::{Instant, sleep_until};
use topic::Topic;
use walpost_core::port::Ticket;
use walpost_core::record::Record;

use crate::client::Client;
use crate::client::inbox::Report;
use crate::producer::by_topic::ByTopic;
use crate::producer::partitioner::Partitioner;
use crate::settings::Settings;

/// After how long every partition counts as new. Brokers forget a producer that was silent for `producer.id.expiration.ms`, a day by default.
const FORGET: Duration = Duration::from_hours(6);

/// What becomes of a record that is offered.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Admission {
    /// It may go to this partition, or wherever the client likes.
    Go(Option<usize>),
    /// It may go, as the first.
    First(First),
    /// A first record is awaited.
    Wait,
}

/// The first record for a partition; where it cannot be told which, for all of a topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct First {
    topic: usize,
    partition: Option<usize>,
}

impl First {
    pub(crate) fn partition(self) -> Option<usize> {
        self.partition
    }
}

/// See the module's documentation.
#[derive(Debug)]
pub(crate) struct Opening {
    /// `None` where nothing is awaited.
    partitioner: Option<Partitioner>,
    recount: Option<Duration>,
    topics: ByTopic<Topic>,
    /// First records that are on their way.
    firsts: HashMap<Ticket, First>,
    counts: Counts,
    recount_at: Option<Instant>,
    forget_at: Instant,
}

impl Opening {
    pub(crate) fn new(settings: &Settings) -> Self {
        let partitioner = (!settings.is_transactional()).then(|| Partitioner::of(settings));
        Self::of(partitioner, settings.metadata_refresh())
    }

    fn of(partitioner: Option<Partitioner>, recount: Option<Duration>) -> Self {
        let now = Instant::now();
        Self {
            partitioner,
            recount,
            topics: ByTopic::default(),
            firsts: HashMap::new(),
            counts: Counts::default(),
            recount_at: recount.map(|recount| now + recount),
            forget_at: now + FORGET,
        }
    }

    /// There is another client, which has written nothing yet.
    pub(crate) fn renew(&mut self) {
        *self = Self::of(self.partitioner, self.recount);
    }

    /// Takes note of the time: whenever reports are taken, before a record is offered that has none on its way in front of it, and when a recount is due.
    pub(crate) fn tend(&mut self, now: Instant) {
        if now >= self.forget_at && self.firsts.is_empty() {
            self.renew();
        }
        if let Some((at, recount)) = self.recount_at.zip(self.recount)
            && now >= at
        {
            self.recount_at = Some(now + recount);
            self.take_answers();
            let known = self.topics.values_mut().filter(|topic| topic.count().is_some());
            known.filter_map(Topic::question).for_each(|question| self.counts.note(question));
        }
    }

    /// Waits until the numbers of partitions are to be asked for again. Cancel-safe.
    pub(crate) async fn recount_is_due(&self) {
        match self.recount_at {
            Some(at) => sleep_until(at).await,
            None => std::future::pending().await,
        }
    }

    /// What becomes of a record that is offered now.
    pub(crate) fn admit(&mut self, record: &Record) -> Admission {
        let Some(partitioner) = self.partitioner else { return Admission::Go(None) };
        self.take_answers();
        let number = self.number_of(&record.topic);
        let Some(topic) = self.topics.get_mut(number) else { return Admission::Go(None) };
        let partition = match (record.partition, &record.key, topic.count()) {
            // Below zero there is none, as beyond the last one.
            (Some(asked), ..) => Some(usize::try_from(asked).unwrap_or(usize::MAX)),
            (None, Some(key), Some(count)) => partitioner.partition(key, count),
            (None, ..) => None,
        };
        topic.admit(partition)
    }

    /// The client has taken a record that was admitted as the first.
    pub(crate) fn sent(&mut self, ticket: Ticket, first: First) {
        let Some(topic) = self.topics.get_mut(first.topic) else { return };
        topic.sent(first.partition);
        if first.partition.is_none()
            && let Some(question) = topic.question()
        {
            self.counts.note(question);
        }
        self.firsts.insert(ticket, first);
    }

    /// Brokers have reported.
    pub(crate) fn reported(&mut self, reports: &[Report]) {
        if self.firsts.is_empty() {
            return;
        }
        for report in reports {
            let Some(first) = self.firsts.remove(&report.ticket) else { continue };
            let partition = usize::try_from(report.partition).ok().filter(|_| report.outcome.is_ok());
            if let Some(topic) = self.topics.get_mut(first.topic) {
                topic.reported(first.partition, partition);
            }
        }
    }

    /// The client knows a topic otherwise than we do, or no more.
    pub(crate) fn forget(&mut self, topic: &Arc<str>) {
        let number = self.number_of(topic);
        if let Some(topic) = self.topics.get_mut(number) {
            topic.forget();
        }
    }

    /// Asks what is not known.
    pub(crate) fn ask(&mut self, client: &Client) {
        self.counts.ask(client);
    }

    fn take_answers(&mut self) {
        while let Some((number, count)) = self.counts.next() {
            if let Some(topic) = self.topics.get_mut(number) {
                topic.answered(count);
            }
        }
    }

    fn number_of(&mut self, topic: &Arc<str>) -> usize {
        let make = |number| Ok::<_, Infallible>(Topic::new(number, Arc::clone(topic)));
        let Ok(number) = self.topics.number_of(topic, make);
        number
    }
}

#[cfg(test)]
mod tests;
