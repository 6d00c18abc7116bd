//! Counts and removes the rows of one outbox in WAL mode.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::client::sql;
use walpost_postgres::internal::retention::{self, OtherRelay, SideEffects};
use walpost_postgres::internal::stored::StateSql;
use walpost_postgres::retention::partitions::{self, Partition};
use walpost_postgres::retention::{Criteria, Pruner, Removed, Tally};
use walpost_postgres::snapshot::Table;

use super::archive::Archive;
use super::{Pruned, cascade_error, consume};
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::rows::changes;
use crate::operations::rows::discarded::Expiring;
use crate::operations::setup::writers;

/// How often to check whether another prune of the table has finished.
const LOCK_INTERVAL: Duration = Duration::from_millis(200);

/// An outbox that may be pruned.
#[derive(Debug)]
pub(crate) struct Target {
    pub(crate) table: Table,
    pub(super) criteria: Criteria,
    pub(super) state: StateSql,
    /// The state that the proof alone gives a row. It differs from `state` if the unproven rows are removed too.
    pub(super) proven: StateSql,
    pub(super) expiring: Expiring,
    pub(super) side_effects: SideEffects,
    /// The time before which rows have expired, or `None` if all have.
    pub(crate) cutoff: Option<Timestamp>,
    /// The other relays on this table, the one that is furthest behind first.
    pub(crate) other_relays: Vec<OtherRelay>,
    /// The time before which whole partitions are dropped, if walpost maintains them.
    pub(super) partitions_before: Option<Timestamp>,
    pub(super) archive: Option<Archive>,
}

impl Target {
    pub(crate) fn name(&self) -> &TableName {
        &self.table.name
    }

    /// Counts the expired rows.
    pub(crate) async fn tally(&self, sql: &sql::Session) -> Result<Tally, SetupError> {
        Ok(self.pruner(sql).tally(None).await?)
    }

    /// Counts the expired rows that are proven to be published.
    pub(crate) async fn count_proven(&self, sql: &sql::Session) -> Result<i64, SetupError> {
        let criteria = self.criteria.clone();
        let pruner = retention::pruner(sql, &self.table, criteria, self.proven.clone(), &self.other_relays, None);
        Ok(pruner.tally(None).await?.published)
    }

    /// Waits until no other process prunes the table, and calls `on_wait` once if one does. [`prune`](Self::prune)
    /// releases the lock.
    pub(crate) async fn lock(&self, sql: &sql::Session, on_wait: impl FnOnce()) -> Result<(), SetupError> {
        let mut on_wait = Some(on_wait);
        while !retention::try_lock(sql, self.table.id).await? {
            if let Some(on_wait) = on_wait.take() {
                on_wait();
            }
            sleep(LOCK_INTERVAL).await;
        }
        Ok(())
    }

    /// Removes the rows, and reports the totals after each commit. After an error, the session must be closed.
    pub(crate) async fn prune(
        &self,
        sql: &sql::Session,
        settings: &Settings,
        report: impl FnMut(Pruned),
    ) -> Result<Pruned, SetupError> {
        let remove = self.remove(sql, settings, report);
        let pruned = self.expiring.during(sql, settings, self.archive.is_some(), remove).await?;
        retention::unlock(sql, self.table.id).await?;
        Ok(pruned)
    }

    async fn remove(
        &self,
        sql: &sql::Session,
        settings: &Settings,
        mut report: impl FnMut(Pruned),
    ) -> Result<Pruned, SetupError> {
        let pruner = self.pruner(sql);
        let uncounted = changes::vanished_deletes(sql, self.name()).await?;
        let mut pruned = Pruned { relation: Some(self.table.id), uncounted, ..Pruned::default() };
        report(pruned);
        if let Some(before) = self.partitions_before {
            for partition in partitions::expired(sql, self.table.id, before).await? {
                let deletes = retention::counted_deletes(sql, &partition).await?;
                if let Some(rows) = self.drop_partition(sql, &pruner, &partition).await? {
                    pruned.rows += rows;
                    pruned.partitions += 1;
                    pruned.uncounted += rows + deletes;
                    report(pruned);
                }
            }
        }
        pruner.find().await?;
        while let Some(removed) = pruner.delete(settings.retention().batch_rows, self.archive.is_some()).await? {
            pruned.rows += self.archive_deleted(sql, removed).await?;
            pruner.commit().await?;
            report(pruned);
            sleep(settings.retention().pause).await;
        }
        Ok(pruned)
    }

    /// Archives the rows of an uncommitted deletion, and returns their number. Fails if it has changed other rows too.
    async fn archive_deleted(&self, sql: &sql::Session, removed: Removed) -> Result<u64, SetupError> {
        let (rows, archived) = match &self.archive {
            Some(archive) => archive.write(removed).await.map(|archived| (archived.rows, Some(archived)))?,
            None => (consume(removed, None).await?, None),
        };
        if !self.side_effects.exceed(sql, rows).await? {
            return Ok(rows);
        }
        if let Some(archived) = archived {
            archived.discard();
        }
        Err(cascade_error(self.name()))
    }

    /// Drops a partition if all of its rows may be removed, and returns their number.
    async fn drop_partition(
        &self,
        sql: &sql::Session,
        pruner: &Pruner<'_>,
        partition: &Partition,
    ) -> Result<Option<u64>, SetupError> {
        let Some(counter) = retention::watch(sql, partition).await? else { return Ok(None) };
        let Tally { published, unconfirmed, unproven, filtered, dead_letters, for_other_relays, .. } =
            pruner.tally(Some(partition)).await?;
        if unconfirmed + unproven + filtered + dead_letters + for_other_relays > 0 {
            return Ok(None);
        }
        let archived = match &self.archive {
            Some(archive) => Some(archive.write(pruner.rows_of(partition).await?).await?),
            None => None,
        };
        let is_archived = archived.as_ref().is_none_or(|archived| archived.rows == published.unsigned_abs());
        let dropped = if is_archived { retention::drop_watched(sql, partition, counter).await } else { Ok(false) };
        // The rows are certainly still there, and will be archived again.
        if dropped.as_ref().map_or_else(writers::is_lock_conflict, |is_dropped| !is_dropped)
            && let Some(archived) = archived
        {
            archived.discard();
        }
        Ok(dropped?.then_some(published.unsigned_abs()))
    }

    fn pruner<'a>(&'a self, sql: &'a sql::Session) -> Pruner<'a> {
        let criteria = self.criteria.clone();
        retention::pruner(sql, &self.table, criteria, self.state.clone(), &self.other_relays, Some(&self.side_effects))
    }
}
