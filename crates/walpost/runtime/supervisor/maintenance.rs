//! Occasional work while the relay streams: creating partitions, and checking for skipped and renamed tables.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::diagnostics::failure::chain;
use walpost_core::diagnostics::finding::Finding;
use walpost_core::table::TableName;
use walpost_postgres::Error;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::internal::retention::{Upcoming, upcoming};
use walpost_postgres::retention::partitions;

use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::setup::postgres_error;
use crate::operations::{orphaned_dlq, patterns, prune};
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;

/// The delay before the first round, which keeps it from slowing down the first events.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_mins(1);

/// Remembers the last round's findings, so that each is logged once.
#[derive(Debug, Default)]
pub(super) struct Maintenance {
    skipped_tables: Vec<Finding>,
    /// The outboxes whose default partition is too large for new partitions.
    blocked: BTreeSet<TableName>,
    /// The tables of the database when the dead letters were last compared with them.
    tables: Vec<TableName>,
}

impl Maintenance {
    pub(super) async fn run(&mut self, sql: &sql::Session, settings: &Settings, status: &SharedStatus) -> Infallible {
        sleep(FIRST_DELAY).await;
        loop {
            // A reload can fence the server without ending any session.
            if let Err(fenced @ Error::Unreachable { .. }) = sql.reject_fenced(settings.source().connection()).await {
                sql.give_up(fenced);
            }
            if let Err(error) = self.round(sql, settings).await {
                tracing::debug!(reason = chain(&error), "cannot read the catalog");
            }
            let has_dead_letters = status.durable().is_some_and(|(_, open)| open > 0);
            if has_dead_letters && let Err(error) = self.check_dead_letters(sql, settings).await {
                tracing::debug!(%error, "cannot compare the dead letters with the tables");
            }
            sleep(INTERVAL).await;
        }
    }

    async fn round(&mut self, sql: &sql::Session, settings: &Settings) -> Result<(), Error> {
        for table in settings.outboxes().iter().map(|outbox| &outbox.table) {
            if partitions::is_maintained(sql, table).await?
                && let Err(error) = self.add_partitions(sql, table).await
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

    /// Looks for the dead letters of renamed tables. It reads the DLQ only after the list of tables has changed.
    async fn check_dead_letters(&mut self, sql: &sql::Session, settings: &Settings) -> Result<(), CommandError> {
        let tables = inspect::all_tables(sql).await.map_err(|error| postgres_error(&error))?;
        if tables != self.tables {
            orphaned_dlq::of_renamed_tables(settings, &tables).await?.iter().for_each(events::finding);
            self.tables = tables;
        }
        Ok(())
    }

    async fn add_partitions(&mut self, sql: &sql::Session, table: &TableName) -> Result<(), Error> {
        match upcoming(sql, table).await? {
            Upcoming::Complete => {}
            Upcoming::Missing => partitions::add_upcoming(sql, table).await?,
            Upcoming::Blocked => {
                if self.blocked.insert(table.clone()) {
                    events::finding(&prune::partitions_blocked(table));
                }
                return Ok(());
            }
        }
        self.blocked.remove(table);
        Ok(())
    }
}
