//! The topics of one turn, and what arrived in them.

use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};
use rdkafka::admin::{AdminClient, AdminOptions};
use rdkafka::client::DefaultClientContext;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use walpost_testkit::servers::{KafkaEndpoint, wait_until};
use walpost_testkit::workload::connection::block_on;

use crate::LIMIT;
use crate::outbox::number_of;

/// Up to so many topics have three partitions each, and more have one.
const FEW: u32 = 100;

/// Topics that nobody has written to before. Dropped, they are deleted, with all others of their prefix.
pub(crate) struct Topics {
    prefix: String,
    names: Vec<String>,
    partitions: i32,
    client: ClientConfig,
    /// Asks and never reads.
    questions: BaseConsumer,
}

/// When an event came for the first time.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Arrival {
    /// To the broker's log, in whole milliseconds.
    pub(crate) appended: SystemTime,
    /// To the reader.
    pub(crate) received: Instant,
}

/// What a reader of committed records found: every event.
#[derive(Debug)]
pub(crate) struct Census {
    /// By the number of the event.
    pub(crate) arrivals: Vec<Arrival>,
    pub(crate) repeats: u32,
}

/// A [`Census`] in the making.
struct Tally {
    arrivals: Vec<Option<Arrival>>,
    missing: u32,
    repeats: u32,
}

impl Topics {
    /// Returns when each partition is served, so that its making is not measured.
    pub(crate) fn create(kafka: &KafkaEndpoint, turn: &str, count: u32) -> Result<Self> {
        let prefix = format!("{turn}.");
        let names: Vec<String> = (0..count).map(|topic| format!("{prefix}order{topic}")).collect();
        let partitions = if count <= FEW { 3 } else { 1 };
        kafka.create_topics(&names.iter().map(|name| (name.as_str(), partitions)).collect::<Vec<_>>())?;
        let mut client = ClientConfig::new();
        client.set("bootstrap.servers", kafka.bootstrap());
        let questions = client.clone().set("isolation.level", "read_uncommitted").create()?;
        let topics = Self { prefix, names, partitions, client, questions };
        wait_until("the broker to serve new topics", LIMIT, || topics.appended().is_ok())?;
        Ok(topics)
    }

    /// The topic of an aggregate type; of a placeholder, the route.
    pub(crate) fn name(&self, of: &str) -> String {
        format!("{}{of}", self.prefix)
    }

    /// How a client reaches them.
    pub(crate) fn client(&self) -> ClientConfig {
        self.client.clone()
    }

    /// How many offsets are taken, by whatever: one small request.
    pub(crate) fn appended(&self) -> Result<i64> {
        let ends = self.questions.offsets_for_times(self.all_at(Offset::End)?, LIMIT)?;
        let ends = ends.elements().into_iter().map(|end| end.offset().to_raw().filter(|offset| *offset >= 0));
        ends.sum::<Option<i64>>().context("the broker does not tell the end of a partition")
    }

    /// Reads committed records one by one, until each of so many events has come and the partitions were read to their ends.
    pub(crate) fn census(&self, events: u32) -> Result<Census> {
        let partitions = self.all_at(Offset::Offset(0))?;
        let reader = self.reader(&partitions).context("cannot make a consumer")?;
        let (mut tally, mut ends, mut heard_at) = (Tally::new(events), 0, Instant::now());
        while tally.missing > 0 || ends < partitions.count() {
            match reader.poll(LIMIT) {
                Some(Ok(record)) => {
                    heard_at = Instant::now();
                    let appended_ms = record.timestamp().to_millis().context("a record has no time")?;
                    let appended = SystemTime::UNIX_EPOCH + Duration::from_millis(appended_ms.unsigned_abs());
                    tally.note(record.payload().and_then(number_of), Arrival { appended, received: heard_at })?;
                }
                Some(Err(KafkaError::PartitionEOF(_))) => ends += 1,
                // The client gets over its troubles by itself.
                Some(Err(_)) | None => {
                    ensure!(heard_at.elapsed() < LIMIT, "{} of {events} events did not come", tally.missing);
                }
            }
        }
        Ok(Census { arrivals: tally.arrivals.into_iter().flatten().collect(), repeats: tally.repeats })
    }

    fn reader(&self, partitions: &TopicPartitionList) -> Result<BaseConsumer> {
        let reader: BaseConsumer = self
            .client()
            // Demanded by the client, and used for nothing.
            .set("group.id", "walpost-bench")
            .set("enable.auto.commit", "false")
            .set("enable.partition.eof", "true")
            .set("isolation.level", "read_committed")
            .set("fetch.wait.max.ms", "100")
            // By default it rests for a second whenever its queue was full.
            .set("fetch.queue.backoff.ms", "10")
            .create()?;
        reader.assign(partitions)?;
        Ok(reader)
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
        let all = admin.inner().fetch_metadata(None, LIMIT)?;
        let ours: Vec<&str> =
            all.topics().iter().map(|topic| topic.name()).filter(|name| name.starts_with(&self.prefix)).collect();
        block_on(admin.delete_topics(&ours, &AdminOptions::new().operation_timeout(Some(LIMIT))))?;
        Ok(())
    }
}

impl Drop for Topics {
    fn drop(&mut self) {
        // What stays goes with the broker.
        let _ = self.delete();
    }
}

impl Census {
    /// Refuses unless each event came once.
    pub(crate) fn without_repeats(self) -> Result<Self> {
        ensure!(self.repeats == 0, "{} events came again, and none may", self.repeats);
        Ok(self)
    }

    /// When the events came to the broker's log.
    pub(crate) fn appends(&self) -> impl Iterator<Item = SystemTime> {
        self.arrivals.iter().map(|arrival| arrival.appended)
    }
}

impl Tally {
    fn new(events: u32) -> Self {
        Self { arrivals: vec![None; events as usize], missing: events, repeats: 0 }
    }

    fn note(&mut self, number: Option<usize>, arrival: Arrival) -> Result<()> {
        match number.and_then(|number| self.arrivals.get_mut(number)).context("a record is none of the events")? {
            Some(_) => self.repeats += 1,
            place => {
                *place = Some(arrival);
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
    fn a_repeat_does_not_stand_in_for_a_missing_event_and_a_stranger_is_refused() {
        let arrival = Arrival { appended: SystemTime::now(), received: Instant::now() };
        let mut tally = Tally::new(3);
        for number in [0, 2, 2] {
            tally.note(Some(number), arrival).unwrap();
        }
        assert_eq!((tally.missing, tally.repeats), (1, 1));
        assert!(tally.note(Some(3), arrival).is_err() && tally.note(None, arrival).is_err());
    }
}
