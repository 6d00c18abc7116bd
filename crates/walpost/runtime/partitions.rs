//! Records the partitions of each Kafka topic, so that the next start notices if their number has changed.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_core::problem::lasting::Lifetime;
use walpost_postgres::Error as PostgresError;

use crate::config::Settings;
use crate::operations::checking::redactions;
use crate::operations::reconfiguring::observed::{self, Partitions};
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;

const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// How long a write may take, and how long the last one may delay the exit.
const LIMIT: Duration = Duration::from_secs(20);
const LAST_LIMIT: Duration = Duration::from_secs(2);

/// Runs the relay, and records what its producer sees meanwhile. At the end, it also records the last redactions.
pub(crate) async fn recording<T>(settings: &Settings, status: &SharedStatus, relay: impl Future<Output = T>) -> T {
    let message = "cannot record their number, so the next start may not notice a change";
    let upkeep = Upkeep::new(settings, status, "the topics' partitions", message);
    let mut recorder = PartitionRecorder { settings, status, seen: Partitions::new(), upkeep };
    let outcome = tokio::select! {
        outcome = relay => outcome,
        never = recorder.run() => match never {},
    };
    let _ = tokio::join!(timeout(LAST_LIMIT, recorder.try_to_record()), redactions::record_last(settings));
    outcome
}

struct PartitionRecorder<'a> {
    settings: &'a Settings,
    status: &'a SharedStatus,
    /// What the producer had seen at the last write.
    seen: Partitions,
    upkeep: Upkeep,
}

impl PartitionRecorder<'_> {
    async fn run(&mut self) -> Infallible {
        loop {
            let is_recorded = self.try_to_record().await;
            sleep(if is_recorded { INTERVAL } else { RETRY_INTERVAL }).await;
        }
    }

    async fn try_to_record(&mut self) -> bool {
        let Ok(outcome) = timeout(LIMIT, self.record()).await else { return false };
        let is_recorded = outcome.is_ok();
        self.upkeep.record(outcome.map_err(|error| chain(&error)));
        is_recorded
    }

    async fn record(&mut self) -> Result<(), PostgresError> {
        let seen = observed::seen_partitions(self.settings);
        if seen == self.seen {
            return Ok(());
        }
        let sql = self.settings.connect(LIMIT).await?;
        sql.keep_facts();
        let mut recorded = observed::partitions(&sql, self.settings).await?;
        // The producer has reported the changes that it saw itself, and a check may have found the others.
        recorded.extend(self.seen.clone());
        for finding in observed::partition_changes(&recorded, &seen) {
            self.status.raise_unless_shown(finding, Lifetime::HOUR);
        }
        recorded.extend(seen.clone());
        observed::store_partitions(&sql, self.settings, &recorded).await?;
        self.seen = seen;
        Ok(())
    }
}
