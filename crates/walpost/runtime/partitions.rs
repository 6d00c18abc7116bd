//! Keeps the producer's partition counts and the stored ones in step, and warns of partitions that no key uses yet.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::lasting::{self, Lifetime};
use walpost_core::problem::subject::Subject;
use walpost_kafka::{KeyPartitions, TopicCounts};
use walpost_postgres::Error as PostgresError;

use crate::config::Settings;
use crate::operations::reconfiguring::partitions::{self, Added, Counts};
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;

const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// How often to look for a confirmation, or for the counts of another instance. `init --confirm` promises a minute.
const RELOAD_INTERVAL: Duration = Duration::from_secs(50);

/// The same while a topic has unused partitions.
const WAITING_RELOAD_INTERVAL: Duration = Duration::from_secs(5);

/// How long a write may take, and how long the last one may delay the exit.
const LIMIT: Duration = Duration::from_secs(20);
const LAST_LIMIT: Duration = Duration::from_secs(2);

/// Runs the relay, and records what its producer sees meanwhile.
pub(crate) async fn recording<T>(settings: &Settings, status: &SharedStatus, relay: impl Future<Output = T>) -> T {
    let Some(kafka) = settings.kafka() else { return relay.await };
    let message = "cannot record their number, so added partitions may move keys after the next start";
    let mut recorder = PartitionRecorder {
        settings,
        status,
        producer: kafka.key_partitions(),
        recorded: BTreeMap::new(),
        reload_at: Instant::now(),
        upkeep: Upkeep::new(settings, status, "the topics' partitions", message),
    };
    let outcome = tokio::select! {
        outcome = relay => outcome,
        never = recorder.run() => match never {},
    };
    if recorder.has_unstored_counts() {
        let _ = timeout(LAST_LIMIT, recorder.try_to_record()).await;
    }
    recorder.report();
    outcome
}

struct PartitionRecorder<'a> {
    settings: &'a Settings,
    status: &'a SharedStatus,
    producer: &'a KeyPartitions,
    /// The producer's counts at the last report.
    recorded: BTreeMap<String, TopicCounts>,
    reload_at: Instant,
    upkeep: Upkeep,
}

impl PartitionRecorder<'_> {
    async fn run(&mut self) -> Infallible {
        loop {
            let counts = self.producer.all();
            let is_due = !counts.is_empty() && (counts != self.recorded || Instant::now() >= self.reload_at);
            if !is_due {
                sleep(INTERVAL).await;
                continue;
            }
            let is_recorded = self.try_to_record().await;
            self.look_up_unused_topics().await;
            let is_waiting = self.report();
            let reload_interval = if is_waiting { WAITING_RELOAD_INTERVAL } else { RELOAD_INTERVAL };
            let has_more = !is_recorded || self.has_learned_since(&counts);
            self.reload_at = Instant::now() + if has_more { Duration::ZERO } else { reload_interval };
            sleep(if is_recorded { INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    fn has_unstored_counts(&self) -> bool {
        self.producer.all().values().any(|counts| counts.stored != Some(counts.for_keys))
    }

    /// Returns whether the producer has met a topic or lowered a count during the last write.
    fn has_learned_since(&self, before: &BTreeMap<String, TopicCounts>) -> bool {
        self.has_unstored_counts() && self.producer.all() != *before
    }

    async fn try_to_record(&mut self) -> bool {
        let Ok(outcome) = timeout(LIMIT, self.record()).await else { return false };
        let is_recorded = outcome.is_ok();
        self.upkeep.record(outcome.map_err(Problem::from));
        is_recorded
    }

    async fn record(&self) -> Result<(), PostgresError> {
        let sql = self.settings.connect(LIMIT).await?;
        sql.keep_facts();
        partitions::synchronize(&sql, self.settings).await
    }

    /// Asks once about each stored topic to which this process has sent nothing yet.
    async fn look_up_unused_topics(&self) {
        let mut unused = Counts::new();
        for (topic, counts) in self.producer.all() {
            if counts.seen.is_none() && !self.recorded.contains_key(&topic) {
                unused.insert(topic, counts.for_keys);
            }
        }
        for added in partitions::added(self.settings, &unused).await {
            self.producer.observe(&added.topic, added.now);
        }
    }

    /// Reports the changes since the last call. Returns whether any topic has unused partitions.
    fn report(&mut self) -> bool {
        let mut is_waiting = false;
        for (topic, counts) in self.producer.all() {
            let before = self.recorded.insert(topic.clone(), counts).map_or(counts.for_keys, |last| last.for_keys);
            let partitions = counts.for_keys;
            if before != partitions {
                let message = "the topic's keys now use another number of partitions";
                tracing::info!(code = "topic_partitions_adopted", topic, before, partitions, "{message}");
            }
            match counts.seen {
                Some(now) if now > partitions && partitions::has_keys(self.settings) => {
                    is_waiting = true;
                    let added = Added { topic, before: partitions, now };
                    self.status.raise_unless_shown(added.finding(), Lifetime::UntilCleared);
                }
                _ => lasting::clear(codes::TOPIC_PARTITIONS_CHANGED, Subject::topic(&topic)),
            }
        }
        is_waiting
    }
}
