//! Records the partitions of each Kafka topic, so that the next start notices if their number has changed.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{sleep, timeout};
use walpost_core::diagnostics::failure::chain;
use walpost_postgres::Error as PostgresError;

use crate::config::Settings;
use crate::operations::observed::{self, Partitions};
use crate::operations::redactions;
use crate::telemetry::status::SharedStatus;

const INTERVAL: Duration = Duration::from_secs(1);
const RETRY_INTERVAL: Duration = Duration::from_secs(30);

/// How long a write may take, because the last one delays the exit.
const LIMIT: Duration = Duration::from_secs(2);

/// Runs the relay, and records what its producer sees meanwhile. At the end, it also records the last redactions.
pub(crate) async fn recording<T>(settings: &Settings, status: &SharedStatus, relay: impl Future<Output = T>) -> T {
    let mut recorder = PartitionRecorder { settings, status, seen: Partitions::new() };
    let outcome = tokio::select! {
        outcome = relay => outcome,
        never = recorder.run() => match never {},
    };
    tokio::join!(recorder.try_to_record(), redactions::record_last(settings));
    outcome
}

struct PartitionRecorder<'a> {
    settings: &'a Settings,
    status: &'a SharedStatus,
    /// What the producer had seen at the last write.
    seen: Partitions,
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
        outcome.inspect_err(|error| tracing::debug!(reason = chain(error), "cannot record the partitions")).is_ok()
    }

    async fn record(&mut self) -> Result<(), PostgresError> {
        let seen = observed::seen_partitions(self.settings);
        if seen == self.seen {
            return Ok(());
        }
        let sql = self.settings.connect(LIMIT).await?;
        let mut recorded = observed::partitions(&sql, self.settings).await?;
        // The producer has logged the changes that it saw itself.
        let logged = observed::partition_changes(&self.seen, &seen);
        recorded.extend(self.seen.clone());
        for finding in observed::partition_changes(&recorded, &seen) {
            if logged.contains(&finding) {
                self.status.show_event(finding);
            } else {
                self.status.report_event(finding);
            }
        }
        recorded.extend(seen.clone());
        observed::store_partitions(&sql, self.settings, &recorded).await?;
        self.seen = seen;
        Ok(())
    }
}
