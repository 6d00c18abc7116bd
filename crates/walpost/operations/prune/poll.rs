//! Prunes a polled table. Its status column proves that a row was published.

use tokio::time::sleep;
use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::time::Timestamp;
use walpost_postgres::admin::repair;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::history::deletes::DeleteRecorder;
use walpost_postgres::poll::PolledTable;
use walpost_postgres::poll::hazards::cascade_to_events;

use super::archive::Archive;
use super::{Request, locks};
use crate::config::Settings;
use crate::config::settings::Retention;
use crate::exit::CommandError;
use crate::operations::error::SetupError;
use crate::operations::rows::discarded::Expiring;
use crate::operations::rows::tables;
use crate::operations::setting_up::polled::Polled;

/// A polled table that may be pruned.
#[derive(Debug)]
pub(crate) struct PolledTarget {
    pub(crate) sql: sql::Session,
    table: PolledTable,
    pub(crate) oid: u32,
    /// The time before which rows have expired, or `None` if all have.
    pub(crate) cutoff: Option<Timestamp>,
    archive: Option<Archive>,
    expiring: Expiring,
}

impl PolledTarget {
    pub(crate) async fn open(polled: Polled<'_>, request: Request<'_>) -> Result<Self, SetupError> {
        let sql = polled.settings.connect(sql::BULK_TIMEOUT).await?;
        let (table, now) = (polled.open(&sql, request.by).await?, repair::now(&sql).await?);
        super::require_delete(&sql, polled.settings, polled.outbox).await?;
        super::other_readers::in_poll_mode(&sql, &polled.outbox.table).await?;
        if let Some(other) = cascade_to_events(&sql, &table).await? {
            let refusal = Problem::new(codes::PRUNE_CASCADE, format!("cannot prune {}", polled.outbox.table))
                .cause(format!("ON DELETE CASCADE would also delete rows of {other}, which may be unpublished"))
                .hint("drop that foreign key, or make it ON DELETE SET NULL");
            return Err(CommandError::refusal(refusal).into());
        }
        let open = |directory| Archive::open(directory, &polled.outbox.table, now, polled.settings.archive_key());
        let archive = request.archive.map(open).transpose()?;
        let cutoff = (!request.older_than.is_zero()).then(|| now.before(request.older_than));
        let readable = tables::open(&sql, polled.settings, polled.outbox, &[], request.by).await?;
        let before = cutoff.filter(|_| readable.zone.is_none());
        let expiring = Expiring::new(&sql, polled.settings, polled.outbox, &readable, before).await?;
        Ok(Self { sql, table, oid: readable.table.id, cutoff, archive, expiring })
    }

    /// Counts the expired rows that were sent.
    pub(crate) async fn count(&self) -> Result<u64, SetupError> {
        Ok(self.table.pruning(&self.sql, self.cutoff).count().await?.unsigned_abs())
    }

    /// Removes the rows, and reports their number after each commit.
    pub(crate) async fn prune(
        &self,
        settings: &Settings,
        recorder: DeleteRecorder,
        report: impl FnMut(u64),
    ) -> Result<u64, SetupError> {
        let remove = self.remove(settings.retention(), recorder, report);
        let pruned = self.expiring.during(&self.sql, settings, self.archive.is_some(), remove).await;
        pruned.map_err(|error| locks::explain(&self.table.outbox().table, error))
    }

    async fn remove(
        &self,
        retention: &Retention,
        recorder: DeleteRecorder,
        mut report: impl FnMut(u64),
    ) -> Result<u64, SetupError> {
        let mut pruning = self.table.pruning(&self.sql, self.cutoff).recorded_by(recorder);
        let mut rows = 0;
        while let Some(batch) = pruning.delete(retention.batch_rows, self.archive.is_some()).await? {
            if let Some(archive) = &self.archive {
                archive.write(batch).await?;
            }
            rows += pruning.commit_and_count().await?;
            report(rows);
            sleep(retention.pause).await;
        }
        Ok(rows)
    }
}
