//! Occasional work while the relay streams: creating upcoming partitions, and checking the tables of a pattern.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Finding;
use walpost_postgres::Error;
use walpost_postgres::client::sql;
use walpost_postgres::retention::partitions;

use crate::backends::patterns;
use crate::config::Settings;
use crate::telemetry::events;

/// The delay before the first round, which keeps it from slowing down the first events.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_mins(1);

/// Remembers the last round's findings, so that each is logged once.
#[derive(Debug, Default)]
pub(super) struct Maintenance {
    skipped_tables: Vec<Finding>,
}

impl Maintenance {
    pub(super) async fn run(&mut self, sql: &sql::Session, settings: &Settings) -> Infallible {
        sleep(FIRST_DELAY).await;
        loop {
            if let Err(error) = self.round(sql, settings).await {
                tracing::debug!(reason = chain(&error), "cannot read the catalog");
            }
            sleep(INTERVAL).await;
        }
    }

    async fn round(&mut self, sql: &sql::Session, settings: &Settings) -> Result<(), Error> {
        for table in settings.outboxes().iter().map(|outbox| &outbox.table) {
            if partitions::is_maintained(sql, table).await?
                && let Err(error) = partitions::add_upcoming(sql, table).await
            {
                tracing::warn!(
                    code = "partitions_not_created",
                    %table,
                    reason = chain(&error),
                    "cannot create the upcoming partitions; retrying. Rows without one go to the default partition"
                );
            }
        }
        let skipped = patterns::unpublished(sql, settings).await?;
        skipped.iter().filter(|finding| !self.skipped_tables.contains(finding)).for_each(events::finding);
        self.skipped_tables = skipped;
        Ok(())
    }
}
