//! Gives up on a client that does not deliver to a healthy partition.
//!
//! A recreated topic's leader epochs start again at 0. librdkafka takes them for outdated metadata
//! (`rd_kafka_toppar_leader_update`), and retries the former leader forever. A new client can duplicate unacknowledged
//! records, so a stall alone is no reason for one.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::producer::{Producer as _, PurgeConfig};
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};
use tracing::warn;

use super::Producer;
use crate::client::Client;

/// The age at which a batch is watched.
const WATCH_AFTER: Duration = Duration::from_secs(5);

/// The time between two checks, and the time limit of their requests.
const INTERVAL: Duration = Duration::from_secs(2);

/// The partition must pass this many checks in a row, so that the client has time to retry after an outage.
const CHECKS: u32 = 4;

/// Watches the oldest batch in flight, until it is dropped.
pub(super) struct Watchdog {
    batch: (usize, i32, Instant),
    _task: JoinSet<()>,
}

impl Producer {
    /// Returns when a watchdog must start.
    pub(super) fn watch_at(&self) -> Option<Instant> {
        let (_, _, sent_at) = self.batcher.oldest_batch()?;
        self.watchdog.is_none().then(|| sent_at + WATCH_AFTER)
    }

    pub(super) fn watch_oldest_batch(&mut self, now: Instant) {
        let Some(batch @ (topic, partition, _)) = self.batcher.oldest_batch() else {
            self.watchdog = None;
            return;
        };
        self.watchdog.take_if(|watchdog| watchdog.batch != batch);
        if self.watch_at().is_some_and(|at| now >= at) {
            let mut task = JoinSet::new();
            task.spawn(watch(self.client.clone(), self.counts.shared_name(topic), partition));
            self.watchdog = Some(Watchdog { batch, _task: task });
        }
    }
}

async fn watch(client: Client, topic: Arc<str>, partition: i32) {
    let mut passed = 0;
    while passed < CHECKS {
        sleep(INTERVAL).await;
        let client = client.clone();
        let topic = Arc::clone(&topic);
        let check = spawn_blocking(move || is_healthy(&client, &topic, partition));
        passed = if check.await.unwrap_or(false) { passed + 1 } else { 0 };
    }
    warn!(
        code = "kafka_client_stuck",
        %topic,
        partition,
        "records do not reach a healthy partition, as happens after a topic is recreated; replacing the Kafka client"
    );
    // The withdrawn records make the caller reset the producer. A purge misses them while they are being retried.
    client.context().shut();
    loop {
        let client = client.clone();
        spawn_blocking(move || client.purge(PurgeConfig::default().queue()));
        sleep(INTERVAL).await;
    }
}

/// A broker answers a connection's requests in order, so a leader that answers is not still working on the batch.
fn is_healthy(client: &Client, topic: &str, partition: i32) -> bool {
    let Ok(metadata) = client.client().fetch_metadata(Some(topic), INTERVAL) else { return false };
    let Some(listed) = metadata.topics().first().filter(|topic| topic.error().is_none()) else { return false };
    // A recreated topic may have fewer partitions.
    let Some(found) = listed.partitions().iter().find(|found| found.id() == partition) else { return true };
    found.leader() >= 0
        && 2 * found.isr().len() > found.replicas().len()
        && client.raw().ping(found.leader(), topic, INTERVAL)
}
