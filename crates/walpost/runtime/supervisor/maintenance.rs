//! Occasional work while the relay streams: creating partitions, and checking for renamed tables.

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
use crate::operations::orphaned_dlq;
use crate::telemetry::events;
use crate::telemetry::status::SharedStatus;

/// The delay before the first round, which keeps it from slowing down the first events.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// The tables of the database when the dead letters were last compared with them, and the result.
    tables: Vec<TableName>,
    renamed: Vec<Finding>,
}

impl Maintenance {
    pub(super) async fn run(&mut self, sql: &sql::Session, settings: &Settings, status: &SharedStatus) -> Infallible {
        sleep(FIRST_DELAY).await;
        loop {
            // A reload can fence the server without ending any session.
            if let Err(fenced @ Error::Unreachable { .. }) = sql.reject_fenced(settings.connection()).await {
                sql.give_up(fenced);
            }
            if let Err(error) = add_partitions(sql, settings).await {
                tracing::debug!(reason = chain(&error), "cannot read the catalog");
            }
            let has_dead_letters = status.durable().is_some_and(|(_, open)| open > 0);
            if !has_dead_letters {
                self.renamed.clear();
            } else if let Err(error) = self.check_dead_letters(sql, settings).await {
                tracing::debug!(%error, "cannot compare the dead letters with the tables");
            }
            status.show_findings("renamed tables", self.renamed.clone());
            sleep(INTERVAL).await;
        }
    }

    /// Looks for the dead letters of renamed tables. It reads the DLQ only while it has some, or after the list of
    /// tables has changed.
    async fn check_dead_letters(&mut self, sql: &sql::Session, settings: &Settings) -> Result<(), CommandError> {
        let tables = inspect::all_tables(sql).await?;
        if tables != self.tables || !self.renamed.is_empty() {
            let renamed = orphaned_dlq::unparked_keys(settings, &tables).await?;
            renamed.iter().filter(|finding| !self.renamed.contains(finding)).for_each(events::finding);
            self.renamed = renamed;
            self.tables = tables;
        }
        Ok(())
    }
}

/// Creates the upcoming partitions. The checks report a default partition that is too large for that.
async fn add_partitions(sql: &sql::Session, settings: &Settings) -> Result<(), Error> {
    for table in settings.outboxes().iter().map(|outbox| &outbox.table) {
        let add = async {
            match upcoming(sql, table).await? {
                Upcoming::Missing => partitions::add_upcoming(sql, table).await,
                Upcoming::Complete | Upcoming::Blocked => Ok(()),
            }
        };
        if partitions::is_maintained(sql, table).await?
            && let Err(error) = add.await
        {
            tracing::warn!(
                code = "partitions_not_created",
                %table,
                reason = chain(&error),
                "cannot create the upcoming partitions; retrying. Rows without one go to the default partition"
            );
        }
    }
    Ok(())
}
