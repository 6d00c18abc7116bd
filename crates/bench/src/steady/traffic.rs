//! Writes events on a fixed schedule.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use walpost_testkit::workload::connection::{block_on, connect};

use crate::contestant::Contestant;
use crate::joined;
use crate::network::Network;
use crate::outbox::{COLUMNS, TABLE, row};
use crate::poll::table;
use crate::setup::Setup;
use crate::workload::{Pace, Rows, Shape};

/// The maximum transactions per second for one connection, because each commit waits for the disk.
const MAX_RATE_PER_WRITER: u32 = 250;
/// The delay before the schedule starts, so that all writers can connect.
const LEAD: Duration = Duration::from_millis(300);
/// The `FROM` item that supplies an event's number.
const NUMBER: &str = "(SELECT $1::int AS n) AS event";

/// A schedule of events to write.
pub(super) struct Traffic {
    url: String,
    /// The INSERT of one event into the contestant's outbox.
    insert: String,
    /// The number of the first event.
    first: u32,
    pace: Pace,
    start: Instant,
    /// Event `n` goes to topic `n`, modulo their number.
    topics: Vec<String>,
    /// The direct producer, if the writers publish the events themselves. They share one producer with no linger, as
    /// the threads of one application would. It is not idempotent, because an idempotent producer spins while five
    /// records are in flight and would not be a lower bound.
    producer: Option<ThreadedProducer<DefaultProducerContext>>,
}

/// The timestamps of one event's INSERT.
#[derive(Clone, Copy, Debug)]
pub(super) struct InsertTimes {
    pub(super) number: u32,
    /// Just before the INSERT.
    pub(super) began: Instant,
    /// After the transaction committed.
    pub(super) committed: Instant,
}

impl Traffic {
    /// Creates a schedule that starts after [`LEAD`].
    pub(super) fn new(setup: &Setup<'_>, first: u32, pace: Pace) -> Result<Self> {
        let topics = setup.topics()?;
        let mut client = topics.client();
        // Allow five requests in flight, as Kafka's Java client does. Without a limit, each record becomes its own
        // request, and thousands per second overload the broker.
        client.set("linger.ms", "0").set("max.in.flight", "5").set("socket.nagle.disable", "true");
        if setup.network.is_some() {
            // Over a network, five requests in flight would not keep up with the writers.
            client.set("bootstrap.servers", setup.bootstrap()).set("max.in.flight", "100");
        }
        let producer = (setup.contestant == Contestant::Producer)
            .then(|| client.create())
            .transpose()
            .context("cannot create a producer")?;
        let topic_count = setup.network.map_or(1, Network::topics);
        let insert = if setup.contestant.polls() {
            table::insert(setup.contestant, Rows::MANY_KEYS, NUMBER) + " RETURNING 1"
        } else {
            insert_into(TABLE, topic_count)
        };
        Ok(Self {
            url: setup.outbox.database.url(),
            insert,
            first,
            pace,
            start: Instant::now() + LEAD,
            topics: (0..topic_count).map(|topic| topics.name(&format!("order{topic}"))).collect(),
            producer,
        })
    }

    pub(super) fn due(&self, number: u32) -> Instant {
        self.due_of_transaction((number - self.first) * self.stride())
    }

    /// Returns the number of transactions per event. The first writes the event, and the others write to another table.
    fn stride(&self) -> u32 {
        1 + self.pace.other_rows
    }

    fn due_of_transaction(&self, transaction: u32) -> Instant {
        self.start + Duration::from_secs(transaction.into()) / (self.pace.per_second * self.stride())
    }

    /// Writes all events and returns their timestamps.
    pub(super) fn write(&self) -> Result<Vec<InsertTimes>> {
        let count = (self.pace.per_second * self.stride()).div_ceil(MAX_RATE_PER_WRITER);
        thread::scope(|scope| {
            let shares = (0..count).map(|writer| (writer..self.pace.events * self.stride()).step_by(count as usize));
            let writers: Vec<_> = shares.map(|share| scope.spawn(|| block_on(self.write_share(share)))).collect();
            Ok(writers.into_iter().map(joined).collect::<Result<Vec<_>>>()?.concat())
        })
    }

    async fn write_share(&self, transactions: impl Iterator<Item = u32>) -> Result<Vec<InsertTimes>> {
        let client = connect(&self.url).await?;
        let insert = client.prepare(&self.insert).await?;
        let other = if self.stride() > 1 { Some(client.prepare(&insert_into("other", 1)).await?) } else { None };
        let mut written = Vec::new();
        for transaction in transactions {
            tokio::time::sleep_until(self.due_of_transaction(transaction).into()).await;
            let number = self.first + transaction / self.stride();
            if let Some(other) = &other
                && transaction % self.stride() > 0
            {
                client.execute(other, &[&number.cast_signed()]).await.context("an INSERT failed")?;
                continue;
            }
            let began = Instant::now();
            let row = client.query_one(&insert, &[&number.cast_signed()]).await.context("an INSERT failed")?;
            written.push(InsertTimes { number, began, committed: Instant::now() });
            if let Some(producer) = &self.producer {
                let record = BaseRecord::<str, str>::to(&self.topics[number as usize % self.topics.len()])
                    .key(row.try_get(0)?)
                    .payload(row.try_get(1)?);
                producer.send(record).map_err(|(error, _)| error).context("cannot publish")?;
            }
        }
        Ok(written)
    }
}

fn insert_into(table: &str, topics: u32) -> String {
    let event = format!("SELECT {} FROM {NUMBER}", row(Shape::PAYLOAD_BYTES, topics));
    format!("INSERT INTO {table} ({COLUMNS}) {event} RETURNING aggregateid, payload::text")
}
