//! Writers that keep to a schedule.

use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use walpost_testkit::workload::connection::{block_on, connect};

use crate::contestant::Contestant;
use crate::entry::Entry;
use crate::joined;
use crate::outbox::{COLUMNS, TABLE, row};
use crate::workload::{Pace, Shape};

/// What one connection is asked for at most: a commit waits for the disk.
const RATE_OF_WRITER: u32 = 250;
/// Time for all to connect.
const LEAD: Duration = Duration::from_millis(300);

/// Events to be written.
pub(super) struct Traffic {
    url: String,
    /// The number of the first event.
    first: u32,
    pace: Pace,
    start: Instant,
    topic: String,
    /// Where the writers publish by themselves. They share one that waits for nothing, as those of one program would. It is not idempotent: that one
    /// spins behind five records in flight, and would be no floor.
    producer: Option<ThreadedProducer<DefaultProducerContext>>,
}

/// When one event was written.
#[derive(Clone, Copy, Debug)]
pub(super) struct Written {
    pub(super) number: u32,
    /// Before the INSERT.
    pub(super) began: Instant,
    /// After it: the transaction has committed.
    pub(super) committed: Instant,
}

impl Traffic {
    /// The schedule begins in a moment.
    pub(super) fn new(entry: &Entry<'_>, first: u32, pace: Pace) -> Result<Self> {
        let topics = entry.topics()?;
        let mut client = topics.client();
        // Five as in Kafka's Java client. Without a limit each record is a request, and thousands a second swamp the broker.
        client.set("linger.ms", "0").set("max.in.flight", "5").set("socket.nagle.disable", "true");
        let producer = (entry.contestant == Contestant::Producer)
            .then(|| client.create())
            .transpose()
            .context("cannot make a producer")?;
        Ok(Self {
            url: entry.outbox.database.url(),
            first,
            pace,
            start: Instant::now() + LEAD,
            topic: topics.name("order0"),
            producer,
        })
    }

    pub(super) fn due(&self, number: u32) -> Instant {
        self.due_of_transaction((number - self.first) * self.stride())
    }

    /// Of so many transactions the first has an event, and each of the rest a row of another table.
    fn stride(&self) -> u32 {
        1 + self.pace.other_rows
    }

    fn due_of_transaction(&self, transaction: u32) -> Instant {
        self.start + Duration::from_secs(transaction.into()) / (self.pace.per_second * self.stride())
    }

    /// Writes all of them.
    pub(super) fn write(&self) -> Result<Vec<Written>> {
        let count = (self.pace.per_second * self.stride()).div_ceil(RATE_OF_WRITER);
        thread::scope(|scope| {
            let shares = (0..count).map(|writer| (writer..self.pace.events * self.stride()).step_by(count as usize));
            let writers: Vec<_> = shares.map(|share| scope.spawn(|| block_on(self.write_share(share)))).collect();
            Ok(writers.into_iter().map(joined).collect::<Result<Vec<_>>>()?.concat())
        })
    }

    async fn write_share(&self, transactions: impl Iterator<Item = u32>) -> Result<Vec<Written>> {
        let client = connect(&self.url).await?;
        let insert = client.prepare(&insert_into(TABLE)).await?;
        let other = client.prepare(&insert_into("other")).await?;
        let mut written = Vec::new();
        for transaction in transactions {
            // The schedule is what makes the rate.
            tokio::time::sleep_until(self.due_of_transaction(transaction).into()).await;
            let number = self.first + transaction / self.stride();
            if transaction % self.stride() > 0 {
                client.execute(&other, &[&number.cast_signed()]).await.context("an INSERT failed")?;
                continue;
            }
            let began = Instant::now();
            let row = client.query_one(&insert, &[&number.cast_signed()]).await.context("an INSERT failed")?;
            written.push(Written { number, began, committed: Instant::now() });
            if let Some(producer) = &self.producer {
                let record = BaseRecord::<str, str>::to(&self.topic).key(row.try_get(0)?).payload(row.try_get(1)?);
                producer.send(record).map_err(|(error, _)| error).context("cannot publish")?;
            }
        }
        Ok(written)
    }
}

fn insert_into(table: &str) -> String {
    let event = format!("SELECT {} FROM (SELECT $1::int AS n) AS event", row(Shape::PAYLOAD_BYTES, 1));
    format!("INSERT INTO {table} ({COLUMNS}) {event} RETURNING aggregateid, payload::text")
}
