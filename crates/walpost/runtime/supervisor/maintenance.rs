//! Occasional work while the relay streams: creating partitions, and checking for renamed tables.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;
use walpost_postgres::Error;
use walpost_postgres::admin::inspect;
use walpost_postgres::client::sql;
use walpost_postgres::retention::partitions;
use walpost_postgres::retention::partitions::upkeep::{Upcoming, obstacle, upcoming};

use crate::config::Settings;
use crate::exit::CommandError;
use crate::operations::reconfiguring::orphaned_dlq;
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;

/// The delay before the first round, which keeps it from slowing down the first events.
const FIRST_DELAY: Duration = Duration::from_secs(1);
const INTERVAL: Duration = Duration::from_mins(1);

#[derive(Debug, Default)]
pub(super) struct Maintenance {
    /// The tables of the database when the dead letters were last compared with them, and the result.
    tables: Vec<TableName>,
    renamed: Vec<Finding>,
    /// The outboxes whose partitions could not be created in the last round.
    failing: BTreeSet<TableName>,
}

impl Maintenance {
    pub(super) async fn run(&mut self, sql: &sql::Session, settings: &Settings, status: &SharedStatus) -> Infallible {
        let message = "cannot read their partitions, so upcoming ones may be missing";
        let mut catalog = Upkeep::new(settings, status, "the outboxes", message);
        let message = "cannot compare its rows with the configuration, so a change that reorders them goes unnoticed";
        let mut comparison = Upkeep::new(settings, status, "the DLQ", message);
        sleep(FIRST_DELAY).await;
        loop {
            // A reload can fence the server without ending any session.
            if let Err(fenced @ Error::Unreachable { .. }) = sql.reject_fenced(settings.connection()).await {
                sql.give_up(fenced);
            }
            catalog.record(self.add_partitions(sql, settings).await.map_err(Problem::from));
            let has_dead_letters = status.durable().is_some_and(|(_, open)| open > 0);
            if !has_dead_letters {
                self.renamed.clear();
                comparison.record(Ok(()));
            } else {
                comparison.record(self.check_dead_letters(sql, settings).await.map_err(Problem::from));
            }
            status.show_findings("renamed tables", self.renamed.clone(), true);
            sleep(INTERVAL).await;
        }
    }

    /// Looks for the dead letters of renamed tables. It reads the DLQ only while it has some, or after the list of
    /// tables has changed.
    async fn check_dead_letters(&mut self, sql: &sql::Session, settings: &Settings) -> Result<(), CommandError> {
        let tables = inspect::all_tables(sql).await?;
        if tables != self.tables || !self.renamed.is_empty() {
            let renamed = orphaned_dlq::unparked_keys(settings, &tables).await?;
            for finding in renamed.iter().filter(|finding| !self.renamed.contains(finding)) {
                log_finding!(finding);
            }
            self.renamed = renamed;
            self.tables = tables;
        }
        Ok(())
    }

    /// Creates the upcoming partitions. The checks report a default partition that is too large for that.
    async fn add_partitions(&mut self, sql: &sql::Session, settings: &Settings) -> Result<(), Error> {
        for table in settings.outboxes().iter().map(|outbox| &outbox.table) {
            let subject = Subject::outbox(table);
            let added =
                if partitions::is_maintained(sql, table).await? { add_missing(sql, table).await } else { Ok(()) };
            let Err(error) = added else {
                if self.failing.remove(table) {
                    lasting::clear(codes::PARTITIONS_NOT_CREATED, &subject);
                }
                continue;
            };
            let message =
                "cannot create the upcoming partitions; retrying. Rows without one go to the default partition";
            let finding = Finding::warning(codes::PARTITIONS_NOT_CREATED, subject, message, "").because(&error);
            log_finding!(&finding, %table);
            // A single lock timeout is normal.
            if !self.failing.insert(table.clone()) {
                lasting::show(finding, Lifetime::UNLESS_RENEWED);
            }
        }
        Ok(())
    }
}

async fn add_missing(sql: &sql::Session, table: &TableName) -> Result<(), Error> {
    // A check reports this, with its remedy.
    if obstacle(sql, table).await?.is_some() {
        return Ok(());
    }
    match upcoming(sql, table).await? {
        Upcoming::Missing => partitions::add_upcoming(sql, table).await,
        Upcoming::Complete | Upcoming::Blocked => Ok(()),
    }
}
