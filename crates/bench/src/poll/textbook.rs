//! The textbook relay: claim a batch with `FOR UPDATE SKIP LOCKED`, publish it, and mark it as sent.
//!
//! It publishes the same records as walpost. It does not keep order across workers, and has no retries or recovery of
//! expired claims, which a run without failures would not use.

use std::collections::BTreeMap;
use std::process;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use anyhow::{Context as _, Result};
use rdkafka::error::KafkaResult;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseRecord, DeliveryResult, ProducerContext, ThreadedProducer};
use rdkafka::{ClientConfig, ClientContext};
use walpost_testkit::workload::connection::{block_on, connect};

use super::PRODUCER;
use crate::TIMEOUT;
use crate::meter::cpu_of;
use crate::setup::Setup;

/// The pause after a claim that found no rows.
const IDLE_INTERVAL: Duration = Duration::from_millis(100);

/// The index starts with `occurred_at`. With `ORDER BY id`, the planner could walk the primary key through sent rows.
const INDEX: &str = "CREATE INDEX ON outbox (occurred_at, id) WHERE status = 'pending'";

const CLAIM: &str = "\
    WITH claimed AS (
        UPDATE outbox SET status = 'processing', next_attempt_at = now() + interval '30 seconds'
        WHERE id = ANY (ARRAY(
            SELECT id FROM outbox WHERE status = 'pending' ORDER BY occurred_at, id LIMIT 500 FOR UPDATE SKIP LOCKED))
        RETURNING id, aggregate_type, aggregate_id, payload::text, headers::text,
            (date_part('epoch', occurred_at) * 1000)::bigint,
            message_id::text, event_type, schema_version::text, correlation_id, causation_id)
    SELECT * FROM claimed ORDER BY id";

/// The headers that the last columns of [`CLAIM`] fill.
const HEADERS: [&str; 5] = ["id", "event_type", "schema_version", "correlation_id", "causation_id"];

const MARK: &str = "UPDATE outbox SET status = 'sent', sent_at = now(), next_attempt_at = NULL WHERE id = ANY ($1)";

/// The loop's workers, which are threads of the benchmark. Dropping it stops them.
pub(crate) struct Textbook {
    workers: Vec<JoinHandle<()>>,
    is_stopped: Arc<AtomicBool>,
    cpu_before: Duration,
}

/// Forwards a producer's delivery reports to its worker.
struct Reports(Sender<KafkaResult<()>>);

impl ClientContext for Reports {}

impl ProducerContext for Reports {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
        // The worker may have failed already.
        let _ = self.0.send(result.as_ref().map(drop).map_err(|(error, _)| error.clone()));
    }
}

/// Returns the SQL for walpost's table, with the loop's index in place of walpost's.
pub(super) fn schema() -> Result<String> {
    let migration = include_str!("../../../../migrations/0009_polling_outbox.sql");
    let (table, _) = migration.split_once("CREATE INDEX").context("the outbox migration creates no index")?;
    Ok(format!("{table}{INDEX}"))
}

impl Textbook {
    /// Starts the workers. Each has its own connection and producer.
    pub(super) fn start(setup: &Setup<'_>, workers: usize) -> Result<Self> {
        let (topics, cpu_before) = (setup.topics()?, cpu_of(process::id())?);
        let mut client = topics.client();
        client.extend(PRODUCER.iter().map(|&(name, value)| (name.to_owned(), value.to_owned())));
        // A worker waits for its whole batch, so a longer linger would only add to that wait.
        client.set("linger.ms", "1").set("partitioner", "murmur2_random");
        let is_stopped = Arc::new(AtomicBool::new(false));
        let spawn = |_| {
            let (url, prefix) = (setup.outbox.database.url(), topics.name(""));
            let (client, is_stopped) = (client.clone(), Arc::clone(&is_stopped));
            thread::spawn(move || {
                // The turn then fails, because the claimed events do not arrive.
                if let Err(error) = block_on(work(&url, &client, &prefix, &is_stopped)) {
                    eprintln!("the textbook loop failed: {error:#}");
                }
            })
        };
        Ok(Self { workers: (0..workers).map(spawn).collect(), is_stopped, cpu_before })
    }

    /// Returns the CPU time of the benchmark's process since the start.
    pub(super) fn cpu(&self) -> Result<Duration> {
        Ok(cpu_of(process::id())?.saturating_sub(self.cpu_before))
    }
}

impl Drop for Textbook {
    fn drop(&mut self) {
        self.is_stopped.store(true, Ordering::Relaxed);
        for worker in self.workers.drain(..) {
            // A panic has been printed already.
            let _ = worker.join();
        }
    }
}

async fn work(url: &str, kafka: &ClientConfig, prefix: &str, is_stopped: &AtomicBool) -> Result<()> {
    let (sender, reports) = mpsc::channel();
    let producer: ThreadedProducer<Reports> = kafka.create_with_context(Reports(sender))?;
    let client = connect(url).await?;
    let (claim, mark) = (client.prepare(CLAIM).await?, client.prepare(MARK).await?);
    while !is_stopped.load(Ordering::Relaxed) {
        let rows = client.query(&claim, &[]).await?;
        if rows.is_empty() {
            tokio::time::sleep(IDLE_INTERVAL).await;
            continue;
        }
        let mut ids = Vec::<i64>::new();
        for row in &rows {
            let mut headers = OwnedHeaders::new();
            for (key, column) in HEADERS.into_iter().zip(row.len() - HEADERS.len()..) {
                headers = headers.insert(Header { key, value: row.try_get::<_, Option<&str>>(column)? });
            }
            let members = row.try_get::<_, Option<&str>>(4)?.unwrap_or("{}");
            for (key, value) in serde_json::from_str::<BTreeMap<&str, &str>>(members)? {
                headers = headers.insert(Header { key, value: Some(value) });
            }
            let topic = format!("{prefix}{}", row.try_get::<_, &str>(1)?);
            let record = BaseRecord::<str, str>::to(&topic).key(row.try_get(2)?).payload(row.try_get(3)?);
            let record = record.timestamp(row.try_get(5)?).headers(headers);
            producer.send(record).map_err(|(error, _)| error)?;
            ids.push(row.try_get(0)?);
        }
        for _ in &ids {
            reports.recv_timeout(TIMEOUT)??;
        }
        client.execute(&mark, &[&ids]).await?;
    }
    Ok(())
}
