//! The inventory service. It uses the inbox to reserve stock once for each order, however often the event arrives.

use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};
use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::message::{BorrowedMessage, Headers as _, Message as _};
use serde::Deserialize;
use tokio::runtime::Runtime;
use tokio_postgres::Client;
use walpost_inbox::tokio_postgres::{install, prune, receive};
use walpost_inbox::{Delivery, Inbox, Message};

/// The table has no unique key on purpose: only the inbox prevents a second reservation.
const TABLE: &str = "
    CREATE TABLE IF NOT EXISTS reservations (order_id bigint NOT NULL, sku text NOT NULL, quantity bigint NOT NULL)";

const RESERVE: &str = "INSERT INTO reservations (order_id, sku, quantity) VALUES ($1, $2, $3)";

/// Longer than Kafka's default retention of seven days.
const KEEP_IDS: Duration = Duration::from_hours(30 * 24);
const PRUNE_INTERVAL: Duration = Duration::from_hours(1);

#[derive(clap::Args)]
pub(crate) struct Options {
    /// The URL of the inventory database
    #[arg(long, env = "INVENTORY_URL", hide_env_values = true)]
    database: String,
    /// Kafka's bootstrap servers
    #[arg(long, env = "KAFKA_BROKERS")]
    brokers: String,
    /// The topic of the order events
    #[arg(long, default_value = "outbox.event.order")]
    topic: String,
    /// Set a librdkafka property
    #[arg(short = 'X', value_name = "NAME=VALUE")]
    properties: Vec<String>,
}

#[derive(Deserialize)]
struct OrderPlaced {
    order_id: i64,
    sku: String,
    quantity: i64,
}

/// Consumes until a record cannot be processed. After a restart, Kafka delivers that record again.
pub(crate) fn run(runtime: &Runtime, options: &Options) -> Result<()> {
    let mut client = runtime.block_on(crate::connect(&options.database))?;
    runtime.block_on(client.batch_execute(TABLE))?;
    runtime.block_on(install(&client))?;
    let inbox = Inbox::new("inventory").known_versions_of("OrderPlaced", &[1]);
    let consumer = subscribe(options)?;
    let mut next_prune = Instant::now();
    loop {
        if Instant::now() >= next_prune {
            runtime.block_on(prune(&client, &inbox, KEEP_IDS))?;
            next_prune = Instant::now() + PRUNE_INTERVAL;
        }
        match consumer.poll(Duration::from_secs(1)) {
            Some(Ok(record)) => {
                runtime.block_on(handle(&mut client, &inbox, &record)).with_context(|| {
                    format!("cannot process offset {} of partition {}", record.offset(), record.partition())
                })?;
                // This fails if the partition has moved to another instance, which then sees a duplicate.
                if let Err(error) = consumer.store_offset_from_message(&record) {
                    eprintln!("cannot store the offset: {error}");
                }
            }
            Some(Err(error)) => eprintln!("cannot read {}, retrying: {error}", options.topic),
            None => {}
        }
    }
}

fn subscribe(options: &Options) -> Result<BaseConsumer> {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", &options.brokers)
        .set("group.id", "inventory")
        .set("auto.offset.reset", "earliest")
        // By default, the client could commit an offset before the database transaction commits.
        .set("enable.auto.offset.store", "false")
        // The relay creates the topic with the first event.
        .set("topic.metadata.refresh.interval.ms", "2000")
        // The group waits this long for a killed instance.
        .set("session.timeout.ms", "10000");
    for property in &options.properties {
        let (name, value) = property.split_once('=').context("-X needs NAME=VALUE")?;
        config.set(name, value);
    }
    let consumer: BaseConsumer = config.create().context("cannot create the Kafka consumer")?;
    consumer.subscribe(&[&options.topic])?;
    Ok(consumer)
}

/// Records the message ID and the reservation in one transaction.
async fn handle(client: &mut Client, inbox: &Inbox, record: &BorrowedMessage<'_>) -> Result<()> {
    let headers = record.headers().into_iter().flat_map(|headers| headers.iter());
    let message = Message::from_headers(headers.map(|header| (header.key, header.value)))?;
    let key = String::from_utf8_lossy(record.key().unwrap_or_default());
    // The inbox now fails on a missing event, so it must also see the types that this service ignores.
    let message = message.in_sequence(record.topic(), key.as_ref())?;
    let transaction = client.transaction().await?;
    let delivery = receive(&transaction, inbox, &message).await?;
    if delivery == Delivery::First && message.event_type() == Some("OrderPlaced") {
        let order: OrderPlaced = serde_json::from_slice(record.payload().unwrap_or_default())?;
        transaction.execute(RESERVE, &[&order.order_id, &order.sku, &order.quantity]).await?;
    }
    transaction.commit().await?;
    println!("order {key}: {delivery:?}");
    Ok(())
}
