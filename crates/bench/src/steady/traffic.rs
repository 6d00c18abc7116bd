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

/// Publishes an event, given its number, key and payload. It does not wait for the acknowledgement.
pub(crate) type Publisher = Box<dyn Fn(u32, &str, &str) -> Result<()> + Sync>;

/// A schedule of events to write.
pub(crate) struct Traffic {
    url: String,
    /// The INSERT of one event into the contestant's outbox.
    insert: String,
    /// The number of the first event.
    first: u32,
    pace: Pace,
    start: Instant,
    /// Set if the writers publish the events themselves.
    publisher: Option<Publisher>,
}

/// The timestamps of one event's INSERT.
#[derive(Clone, Copy, Debug)]
pub(crate) struct InsertTimes {
    pub(crate) number: u32,
    /// Just before the INSERT.
    pub(crate) began: Instant,
    /// After the transaction committed.
    pub(crate) committed: Instant,
}

impl Traffic {
    /// Creates a schedule that starts after [`LEAD`].
    pub(crate) fn new(setup: &Setup<'_>, first: u32, pace: Pace) -> Result<Self> {
        let topic_count = setup.network.map_or(1, Network::topics);
        let publisher = (setup.contestant == Contestant::Producer).then(|| producer(setup, topic_count)).transpose()?;
        let insert = if setup.contestant.polls() {
            table::insert(setup.contestant, Rows::MANY_KEYS, NUMBER) + " RETURNING 1"
        } else if pace.per_transaction > 1 {
            insert_several(pace.per_transaction, topic_count)
        } else {
            insert_into(TABLE, topic_count)
        };
        Ok(Self { insert, first, ..Self::of_one_topic(setup.outbox.database.url(), pace, publisher) })
    }

    /// Like [`new`](Self::new), for the reference outbox and any publisher.
    pub(crate) fn of_one_topic(url: String, pace: Pace, publisher: Option<Publisher>) -> Self {
        Self { url, insert: insert_into(TABLE, 1), first: 0, pace, start: Instant::now() + LEAD, publisher }
    }

    /// Writes other rows to the reference outbox. `row` is like the result of [`row`].
    pub(crate) fn with_row(self, row: &str) -> Self {
        Self { insert: format!("INSERT INTO {TABLE} ({COLUMNS}) SELECT {row} FROM {NUMBER} RETURNING 1"), ..self }
    }

    pub(crate) fn due(&self, number: u32) -> Instant {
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
    pub(crate) fn write(&self) -> Result<Vec<InsertTimes>> {
        if self.pace.per_transaction > 1 {
            return block_on(self.write_bursts());
        }
        let count = (self.pace.per_second * self.stride()).div_ceil(MAX_RATE_PER_WRITER);
        thread::scope(|scope| {
            let shares = (0..count).map(|writer| (writer..self.pace.events * self.stride()).step_by(count as usize));
            let writers: Vec<_> = shares.map(|share| scope.spawn(|| block_on(self.write_share(share)))).collect();
            Ok(writers.into_iter().map(joined).collect::<Result<Vec<_>>>()?.concat())
        })
    }

    /// Writes the transactions of several events, on one connection.
    async fn write_bursts(&self) -> Result<Vec<InsertTimes>> {
        let client = connect(&self.url).await?;
        let insert = client.prepare(&self.insert).await?;
        let size = self.pace.per_transaction;
        let mut written = Vec::new();
        for first in (self.first..self.first + self.pace.events).step_by(size as usize) {
            tokio::time::sleep_until(self.due(first).into()).await;
            let began = Instant::now();
            client.execute(&insert, &[&first.cast_signed()]).await.context("an INSERT failed")?;
            let committed = Instant::now();
            written.extend((first..first + size).map(|number| InsertTimes { number, began, committed }));
        }
        Ok(written)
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
            if let Some(publish) = &self.publisher {
                publish(number, row.try_get(0)?, row.try_get(1)?)?;
            }
        }
        Ok(written)
    }
}

/// The writers share one producer with no linger, as the threads of one application would. It is not idempotent,
/// because an idempotent producer spins while five records are in flight and would not be a lower bound.
fn producer(setup: &Setup<'_>, topic_count: u32) -> Result<Publisher> {
    let topics = setup.topics()?;
    let mut client = topics.client();
    // Allow five requests in flight, as Kafka's Java client does. Without a limit, each record becomes its own
    // request, and thousands per second overload the broker.
    client.set("linger.ms", "0").set("max.in.flight", "5").set("socket.nagle.disable", "true");
    if setup.network.is_some() {
        // Over a network, five requests in flight would not keep up with the writers.
        client.set("bootstrap.servers", setup.bootstrap()).set("max.in.flight", "100");
    }
    let producer: ThreadedProducer<DefaultProducerContext> = client.create().context("cannot create a producer")?;
    let names: Vec<String> = (0..topic_count).map(|topic| topics.name(&format!("order{topic}"))).collect();
    Ok(Box::new(move |number, key, payload| {
        let record = BaseRecord::to(&names[number as usize % names.len()]).key(key).payload(payload);
        producer.send(record).map_err(|(error, _)| error).context("cannot publish")
    }))
}

/// Returns the INSERT of `count` events, whose parameter is the number of the first.
fn insert_several(count: u32, topics: u32) -> String {
    let numbers = format!("generate_series($1::int, $1::int + {count} - 1) AS n");
    format!("INSERT INTO {TABLE} ({COLUMNS}) SELECT {} FROM {numbers}", row(Shape::PAYLOAD_BYTES, topics))
}

fn insert_into(table: &str, topics: u32) -> String {
    let event = format!("SELECT {} FROM {NUMBER}", row(Shape::PAYLOAD_BYTES, topics));
    format!("INSERT INTO {table} ({COLUMNS}) {event} RETURNING aggregateid, payload::text")
}
