//! Creates the topics of one turn and verifies their records.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use walpost_testkit::servers::{KafkaEndpoint, wait_until};
use walpost_testkit::workload::connection::block_on;

use crate::TIMEOUT;
use crate::outbox::number_of;

/// The new topics of one turn. Dropping it deletes every topic with the turn's prefix.
pub(crate) struct Topics {
    prefix: String,
    names: Vec<String>,
    partitions: i32,
    client: ClientConfig,
    /// Queries offsets and never consumes.
    offset_client: BaseConsumer,
}

/// The times at which an event first arrived.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// When the broker appended it, in whole milliseconds.
    pub(crate) appended: SystemTime,
    /// When the consumer received it.
    pub(crate) received: Instant,
}

/// The events that a `read_committed` consumer received. None is missing.
#[derive(Debug)]
pub(crate) struct Consumed {
    /// Indexed by event number.
    pub(crate) arrivals: Vec<Arrival>,
    pub(crate) duplicates: u32,
}

/// Accumulates a [`Consumed`].
struct Tally {
    arrivals: Vec<Option<Arrival>>,
    missing: u32,
    duplicates: u32,
}

impl Topics {
    /// Creates the topics and waits until every partition is available, so that their creation is not measured.
    pub(crate) fn create(kafka: &KafkaEndpoint, turn: &str, count: u32, partitions: i32) -> Result<Self> {
        let prefix = format!("{turn}.");
        let names: Vec<String> = (0..count).map(|topic| format!("{prefix}order{topic}")).collect();
        kafka.create_topics(&names.iter().map(|name| (name.as_str(), partitions)).collect::<Vec<_>>())?;
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", kafka.bootstrap());
        let offset_client = client.clone().set("isolation.level", "read_uncommitted").create()?;
        let topics = Self { prefix, names, partitions, client, offset_client };
        wait_until("the broker to serve new topics", TIMEOUT, || topics.appended().is_ok())?;
        Ok(topics)
    }

    /// Returns the name of this turn's topic with the given suffix.
    pub(crate) fn name(&self, suffix: &str) -> String {
        format!("{}{suffix}", self.prefix)
    }

    /// Returns the client configuration for the broker.
    pub(crate) fn client(&self) -> ClientConfig {
        self.client.clone()
    }

    /// Returns the sum of the end offsets, using one small request. It includes transaction markers and aborted
    /// records.
    pub(crate) fn appended(&self) -> Result<i64> {
        let ends = self.offset_client.offsets_for_times(self.all_at(Offset::End)?, TIMEOUT)?;
        let ends = ends.elements().into_iter().map(|end| end.offset().to_raw().filter(|offset| *offset >= 0));
        ends.sum::<Option<i64>>().context("the broker returned no end offset for a partition")
    }

    /// Consumes committed records until all `events` events have arrived and every partition is read to its end.
    pub(crate) fn consume(&self, events: u32) -> Result<Consumed> {
        self.consume_with(events, |record| record.payload().and_then(number_of))
    }

    /// Like [`Self::consume`], with a function that returns the number of a record's event.
    pub(crate) fn consume_with(
        &self,
        events: u32,
        number_of: impl Fn(&BorrowedMessage<'_>) -> Option<usize>,
    ) -> Result<Consumed> {
        let partitions = self.all_at(Offset::Offset(0))?;
        let consumer = self.consumer(&partitions).context("cannot create a consumer")?;
        let (mut tally, mut ends, mut received_at) = (Tally::new(events), 0, Instant::now());
        while tally.missing > 0 || ends < partitions.count() {
            match consumer.poll(TIMEOUT) {
                Some(Ok(record)) => {
                    received_at = Instant::now();
                    let appended_ms = record.timestamp().to_millis().context("a record has no timestamp")?;
                    let appended = SystemTime::UNIX_EPOCH + Duration::from_millis(appended_ms.unsigned_abs());
                    tally.add(number_of(&record), Arrival { appended, received: received_at })?;
                }
                Some(Err(KafkaError::PartitionEOF(_))) => ends += 1,
                // The client recovers from errors on its own.
                Some(Err(_)) | None => {
                    ensure!(received_at.elapsed() < TIMEOUT, "{} of {events} events did not arrive", tally.missing);
                }
            }
        }
        Ok(Consumed { arrivals: tally.arrivals.into_iter().flatten().collect(), duplicates: tally.duplicates })
    }

    fn consumer(&self, partitions: &TopicPartitionList) -> Result<BaseConsumer> {
        let consumer: BaseConsumer = self
            .client()
            // The client requires a group ID, although it is unused.
            .set("group.id", "walpost-bench")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("isolation.level", "read_committed")
            .set("fetch.wait.max.ms", "100")
            // By default the consumer pauses for a second whenever its queue is full.
            .set("fetch.queue.backoff.ms", "10")
            .create()?;
        consumer.assign(partitions)?;
        Ok(consumer)
    }

    fn all_at(&self, offset: Offset) -> Result<TopicPartitionList> {
        let mut list = TopicPartitionList::new();
        for name in &self.names {
            list.add_partition_range(name, 0, self.partitions - 1);
        }
        list.set_all_offsets(offset)?;
        Ok(list)
    }

    fn delete(&self) -> Result<()> {
        let admin: AdminClient<DefaultClientContext> = self.client.create()?;
        let all = admin.inner().fetch_metadata(None, TIMEOUT)?;
        let names: Vec<&str> =
            all.topics().iter().map(|topic| topic.name()).filter(|name| name.starts_with(&self.prefix)).collect();
        block_on(admin.delete_topics(&names, &AdminOptions::new().operation_timeout(Some(TIMEOUT))))?;
        Ok(())
    }
}

impl Drop for Topics {
    fn drop(&mut self) {
        // Any remaining topics are removed with the broker.
        let _ = self.delete();
    }
}

impl Consumed {
    /// Fails if any event arrived more than once.
    pub(crate) fn without_duplicates(self) -> Result<Self> {
        ensure!(self.duplicates == 0, "expected no duplicates, but received {}", self.duplicates);
        Ok(self)
    }

    /// Returns the times at which the broker appended the events.
    pub(crate) fn appends(&self) -> impl Iterator<Item = SystemTime> {
        self.arrivals.iter().map(|arrival| arrival.appended)
    }
}

impl Tally {
    fn new(events: u32) -> Self {
        Self { arrivals: vec![None; events as usize], missing: events, duplicates: 0 }
    }

    fn add(&mut self, number: Option<usize>, arrival: Arrival) -> Result<()> {
        match number
            .and_then(|number| self.arrivals.get_mut(number))
            .context("received a record that matches no event")?
        {
            Some(_) => self.duplicates += 1,
            first => {
                *first = Some(arrival);
                self.missing -= 1;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tally_counts_duplicates_and_rejects_unknown_events() {
        let arrival = Arrival { appended: SystemTime::now(), received: Instant::now() };
        let mut tally = Tally::new(3);
        for number in [0, 2, 2] {
            tally.add(Some(number), arrival).unwrap();
        }
        assert_eq!((tally.missing, tally.duplicates), (1, 1));
        assert!(tally.add(Some(3), arrival).is_err() && tally.add(None, arrival).is_err());
    }
}
