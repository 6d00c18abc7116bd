//! Gives up on a client that does not deliver to a healthy partition.
//!
//! A recreated topic's leader epochs start again at 0. librdkafka takes them for outdated metadata
//! (`rd_kafka_toppar_leader_update`), and retries the former leader forever. A new client can duplicate unacknowledged
//! records, so a stall alone is no reason for one.
//!
//! An extra client of the pool can also be stuck because a broker refuses to let it connect again, or because it has
//! [forgotten the brokers](crate::client::bootstrap). The checks therefore always go through the first client.

use std::sync::Arc;
use std::time::Duration;

use rdkafka::producer::Producer as _;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::{Instant, sleep};
use tracing::warn;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};

use super::batching::FIRST_CLIENT;
use super::{Producer, Purge};
use crate::client::Client;
use crate::client::release;
use crate::client::topic_configs::{self, value_of};
use crate::settings::Settings;

/// A batch is watched once it has been stuck for this long.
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

/// The numbers of a partition's replicas.
#[derive(Debug, Clone, Copy)]
struct Replicas {
    assigned: usize,
    in_sync: usize,
}

/// Why a partition whose leader answers takes no records.
enum Diagnosis {
    TooFewReplicas(Finding),
    /// Fewer replicas are in sync than the topic requires, which the brokers can still fix.
    ReplicasLag,
    /// The text says what is known.
    ClientMayBeStuck(&'static str),
}

impl Producer {
    /// Returns when a watchdog must start.
    pub(super) fn watch_at(&self) -> Option<Instant> {
        let (_, _, stuck_since) = self.batcher.oldest_batch()?;
        if self.watchdog.is_some() {
            return None;
        }
        Some(stuck_since + WATCH_AFTER)
    }

    pub(super) fn watch_oldest_batch(&mut self, now: Instant) {
        let Some(batch @ (topic, partition, _)) = self.batcher.oldest_batch() else {
            self.watchdog = None;
            return;
        };
        self.watchdog.take_if(|watchdog| watchdog.batch != batch);
        if self.watch_at().is_some_and(|at| now >= at) {
            let mut task = JoinSet::new();
            let extra = self.extra_client_of_oldest_batch();
            let topic = self.counts.shared_name(topic);
            task.spawn(watch(self.client().clone(), extra, self.settings.clone(), topic, partition));
            self.watchdog = Some(Watchdog { batch, _task: task });
        }
    }

    fn extra_client_of_oldest_batch(&mut self) -> Option<Client> {
        match self.batcher.oldest_sender()? {
            (FIRST_CLIENT, _) => None,
            (extra, _) => Some(self.pool.sender(extra)?.client().clone()),
        }
    }
}

/// Watches a batch of the first `client`, or of an `extra` one.
async fn watch(client: Client, extra: Option<Client>, settings: Settings, topic: Arc<str>, partition: i32) {
    let mut is_reported = false;
    let suspicion = loop {
        let replicas = await_answers(&client, &topic, partition).await;
        match diagnose(&settings, &topic, replicas).await {
            Diagnosis::ClientMayBeStuck(suspicion) => break suspicion,
            Diagnosis::ReplicasLag => {}
            Diagnosis::TooFewReplicas(finding) => {
                if !is_reported {
                    is_reported = true;
                    log_finding!(&finding, %topic, partition);
                }
                lasting::show(finding, Lifetime::For(2 * CHECKS * INTERVAL));
            }
        }
    };
    if let Some(extra) = extra {
        return withdraw_from_extra_client(extra, topic, partition).await;
    }
    warn!(code = "kafka_client_stuck", %topic, partition, "{suspicion}; replacing the Kafka client");
    // The withdrawn records make the caller reset the producer. A purge misses them while they are being retried.
    client.context().shut();
    loop {
        let client = client.clone();
        spawn_blocking(move || Purge::Queued.apply(&client));
        sleep(INTERVAL).await;
    }
}

/// The checks used another connection than the batch, so the leader may still be working on it. The extra client is
/// stuck only if a purge finds records that are in no request. Their failure shuts the pool.
async fn withdraw_from_extra_client(extra: Client, topic: Arc<str>, partition: i32) {
    loop {
        let extra = extra.clone();
        let topic = Arc::clone(&topic);
        // The report of the batch cancels this task, but not the blocking one.
        spawn_blocking(move || {
            let was_shut = extra.context().is_shut();
            Purge::Queued.apply(&extra);
            // This waits for the reports. The client has retired by now, so it gets no batch that a flush could split.
            extra.raw().flush(INTERVAL / 2);
            if !was_shut && extra.context().is_shut() {
                warn!(
                    code = "kafka_client_stuck",
                    %topic,
                    partition,
                    cause = extra.context().last_error(),
                    "the records of an extra Kafka client do not reach a healthy partition; replacing the Kafka clients"
                );
            }
        });
        sleep(INTERVAL).await;
    }
}

/// Waits until the partition has passed `CHECKS` checks in a row.
async fn await_answers(client: &Client, topic: &Arc<str>, partition: i32) -> Replicas {
    let mut passed = 0;
    loop {
        sleep(INTERVAL).await;
        let client = client.clone();
        let topic = Arc::clone(topic);
        let found = spawn_blocking(move || check(&client, &topic, partition)).await.unwrap_or_default();
        passed = if found.is_some() { passed + 1 } else { 0 };
        if let Some(replicas) = found
            && passed >= CHECKS
        {
            return replicas;
        }
    }
}

/// librdkafka retries `NOT_ENOUGH_REPLICAS` without a report, so only the topic's settings can show that cause.
async fn diagnose(settings: &Settings, topic: &str, replicas: Replicas) -> Diagnosis {
    let described = topic_configs::describe(settings, &[topic.to_owned()], INTERVAL).await.unwrap_or_default();
    let setting = |name: &str| value_of(described.first()?, name);
    if let Some(finding) = release::too_few_replicas(settings, topic, replicas.assigned, &setting) {
        if finding.is_error() {
            return Diagnosis::TooFewReplicas(finding);
        }
        // Kafka 3.6 refuses these records, but looks like a later release.
        lasting::show(finding, Lifetime::For(4 * CHECKS * INTERVAL));
        return Diagnosis::ClientMayBeStuck(
            "records do not reach a partition that has fewer replicas than min.insync.replicas, or whose topic was \
             recreated",
        );
    }
    if replicas.assigned > 0 && release::min_in_sync(&setting) > Some(replicas.in_sync) {
        return Diagnosis::ReplicasLag;
    }
    Diagnosis::ClientMayBeStuck("records do not reach a healthy partition, as happens after a topic is recreated")
}

/// Returns the partition's replicas, if most are in sync and its leader answers. A broker answers a connection's
/// requests in order, so such a leader is not still working on the batch.
fn check(client: &Client, topic: &str, partition: i32) -> Option<Replicas> {
    let metadata = client.client().fetch_metadata(Some(topic), INTERVAL).ok()?;
    let listed = metadata.topics().first().filter(|topic| topic.error().is_none())?;
    // A recreated topic may have fewer partitions.
    let Some(found) = listed.partitions().iter().find(|found| found.id() == partition) else {
        return Some(Replicas { assigned: 0, in_sync: 0 });
    };
    let replicas = Replicas { assigned: found.replicas().len(), in_sync: found.isr().len() };
    let has_majority = 2 * replicas.in_sync > replicas.assigned;
    if found.leader() < 0 || !has_majority {
        return None;
    }
    let leader_answers = client.raw().ping(found.leader(), topic, INTERVAL);
    leader_answers.then_some(replicas)
}
