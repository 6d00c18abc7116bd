//! Reads the checkpoint directly from its store. After a crash, the relay may resend only events after the checkpoint.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use rdkafka::consumer::Consumer as _;
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use tokio::runtime::Runtime;
use tokio_postgres::Client;

use super::Error;
use crate::consumer;
use crate::workload::connection::connect;

/// A server that does not respond within this time counts as unreachable.
pub(super) const LIMIT: Duration = Duration::from_secs(1);

/// Selects the commit time from the only row of the checkpoint table.
const QUERY: &str = "SELECT (extract(epoch FROM commit_time) * 1000)::bigint FROM walpost.checkpoint";

/// The PostgreSQL epoch (2000-01-01) in milliseconds since the Unix epoch.
const POSTGRES_EPOCH_MS: i64 = 946_684_800_000;

/// Where the relay keeps its checkpoint.
#[derive(Clone, Debug)]
pub(super) enum Location {
    /// In the database at this URL.
    Postgres(String),
    /// In this file.
    File(PathBuf),
    /// In a topic with one partition, given as bootstrap servers and topic name.
    Kafka(String, String),
}

/// A reader of the checkpoint.
pub(super) struct Probe {
    location: Location,
    runtime: Runtime,
    client: Option<Client>,
    /// The consumer of the checkpoint topic, if the store is Kafka.
    reader: Option<consumer::Client>,
    /// The commit time of the newest checkpoint that the consumer has read.
    newest: Option<i64>,
}

impl Probe {
    pub(super) fn new(location: Location) -> Result<Self, Error> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        Ok(Self {
            location,
            runtime: runtime.map_err(Error::io("create a Tokio runtime"))?,
            client: None,
            reader: None,
            newest: None,
        })
    }

    /// Returns the time of the last commit before the checkpoint, in milliseconds since the Unix epoch. Returns `None`
    /// if the store cannot be read now.
    pub(super) fn commit_ms(&mut self) -> Option<i64> {
        match &self.location {
            Location::File(path) => {
                let document: serde_json::Value = serde_json::from_slice(&fs::read(path).ok()?).ok()?;
                commit_ms(document.get("checkpoint")?)
            }
            Location::Kafka(bootstrap, topic) => {
                let reader = match self.reader.take() {
                    Some(reader) => reader,
                    None => consumer_of(bootstrap, topic)?,
                };
                let mut wait = LIMIT / 10;
                while let Some(Ok(message)) = reader.poll(wait) {
                    let document = message.payload().and_then(|value| serde_json::from_slice(value).ok());
                    self.newest = document.as_ref().and_then(commit_ms).or(self.newest);
                    wait = Duration::ZERO;
                }
                self.reader = Some(reader);
                self.newest
            }
            Location::Postgres(url) => {
                let client = &mut self.client;
                let query = async {
                    let connected = match client.take() {
                        Some(connected) => connected,
                        None => connect(url).await?,
                    };
                    let row = connected.query_one(QUERY, &[]).await?;
                    *client = Some(connected);
                    row.try_get::<_, Option<i64>>(0)
                };
                self.runtime.block_on(async { tokio::time::timeout(LIMIT, query).await }).ok()?.ok()?
            }
        }
    }
}

fn commit_ms(checkpoint: &serde_json::Value) -> Option<i64> {
    Some(checkpoint.get("commit_time_postgres_micros")?.as_i64()? / 1_000 + POSTGRES_EPOCH_MS)
}

/// Creates a `read_committed` consumer at the beginning of partition 0 of the topic.
pub(super) fn consumer_of(bootstrap: &str, topic: &str) -> Option<consumer::Client> {
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", bootstrap).set("group.id", "walpost-testkit").set("enable.auto.commit", "false");
    config.set("isolation.level", "read_committed").set("auto.offset.reset", "earliest");
    let reader = consumer::Client::new(&config).ok()?;
    let mut list = TopicPartitionList::new();
    list.add_partition_offset(topic, 0, Offset::Beginning).ok()?;
    reader.assign(&list).ok()?;
    Some(reader)
}
