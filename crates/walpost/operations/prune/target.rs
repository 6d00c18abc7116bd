//! Counts and removes the rows of one outbox in WAL mode.

use std::time::Duration;

use tokio::time::sleep;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;
use walpost_postgres::client::sql;
use walpost_postgres::own_records::history::deletes::DeleteRecorder;
use walpost_postgres::retention::other_relays::OtherRelay;
use walpost_postgres::retention::partitions::{self, Partition, upkeep};
use walpost_postgres::retention::prune::batch::{Batch, Deletion};
use walpost_postgres::retention::side_effects::SideEffects;
use walpost_postgres::retention::{Criteria, Pruner, Tally, prune};
use walpost_postgres::row_state::StateSql;
use walpost_postgres::snapshot::Table;

use super::archive::Archive;
use super::locks::{self, LockWait};
use super::{Pruned, cascade_error};
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::operations::rows::changes;
use crate::operations::rows::discarded::Expiring;
use crate::operations::setting_up::setup::writers;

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
    pub(super) lock_wait: Duration,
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
        let pruner = prune::pruner(sql, &self.table, criteria, self.proven.clone(), &self.other_relays, None);
        Ok(pruner.tally(None).await?.published)
    }

    /// Waits until no other process prunes the table, and calls `on_wait` once if one does. [`prune`](Self::prune)
    /// releases the lock.
    pub(crate) async fn lock(&self, sql: &sql::Session, on_wait: impl FnOnce()) -> Result<(), SetupError> {
        let mut on_wait = Some(on_wait);
        while !prune::try_lock(sql, self.table.id).await? {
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
        recorder: &DeleteRecorder,
        report: impl FnMut(Pruned),
    ) -> Result<Pruned, SetupError> {
        let remove = self.remove(sql, settings, recorder, report);
        let pruned = self.expiring.during(sql, settings, self.archive.is_some(), remove).await;
        let pruned = pruned.map_err(|error| locks::explain(self.name(), error))?;
        prune::unlock(sql, self.table.id).await?;
        Ok(pruned)
    }

    async fn remove(
        &self,
        sql: &sql::Session,
        settings: &Settings,
        recorder: &DeleteRecorder,
        mut report: impl FnMut(Pruned),
    ) -> Result<Pruned, SetupError> {
        let pruner = self.pruner(sql);
        // Deletes that have left the counter must not excuse those of others.
        recorder.add(sql, 0, -changes::vanished_deletes(sql, self.name()).await?).await?;
        let mut pruned = Pruned::default();
        if let Some(before) = self.partitions_before {
            for partition in partitions::expired(sql, self.table.id, before).await? {
                if let Some(rows) = self.drop_partition(sql, &pruner, &partition, recorder).await? {
                    pruned.rows += rows;
                    pruned.partitions += 1;
                    report(pruned);
                }
            }
        }
        let mut expired = pruner.expired().await?;
        while let Some(batch) = expired.next_batch(settings.retention().batch_rows).await? {
            pruned.rows += self.delete_batch(sql, &pruner, batch, recorder).await?;
            report(pruned);
            sleep(settings.retention().pause).await;
        }
        Ok(pruned)
    }

    /// Archives and deletes the rows of a batch, and returns their number. Fails if that would change other rows too.
    async fn delete_batch(
        &self,
        sql: &sql::Session,
        pruner: &Pruner<'_>,
        mut batch: Batch,
        recorder: &DeleteRecorder,
    ) -> Result<u64, SetupError> {
        let wait = LockWait::new(sql, &self.table, self.lock_wait);
        let mut may_be_outdated = true;
        loop {
            let archived = match &self.archive {
                Some(archive) => Some(archive.write(pruner.read_batch(&mut batch).await?).await?),
                None => None,
            };
            let deletion = pruner.delete_batch(&mut batch, recorder).await?;
            // The rows are certainly still there, and will be archived again.
            if !matches!(deletion, Deletion::Committed(_))
                && let Some(archived) = archived
            {
                archived.discard();
            }
            match deletion {
                Deletion::Committed(rows) => return Ok(rows),
                // A second attempt leaves out the changed row. If more rows change, the batch stays for the next prune.
                Deletion::Outdated if may_be_outdated => may_be_outdated = false,
                Deletion::Outdated => return Ok(0),
                Deletion::HasSideEffects => return Err(cascade_error(self.name())),
                Deletion::Failed(error) if writers::is_lock_conflict(&error) => wait.for_holders().await?,
                Deletion::Failed(error) => return Err(error.into()),
            }
        }
    }

    /// Drops a partition if all of its rows may be removed, and returns their number.
    async fn drop_partition(
        &self,
        sql: &sql::Session,
        pruner: &Pruner<'_>,
        partition: &Partition,
        recorder: &DeleteRecorder,
    ) -> Result<Option<u64>, SetupError> {
        let wait = LockWait::new(sql, &self.table, self.lock_wait);
        loop {
            match self.try_to_drop(sql, pruner, partition, recorder).await {
                Err(SetupError::Postgres(error)) if writers::is_lock_conflict(&error) => wait.for_holders().await?,
                result => return result,
            }
        }
    }

    async fn try_to_drop(
        &self,
        sql: &sql::Session,
        pruner: &Pruner<'_>,
        partition: &Partition,
        recorder: &DeleteRecorder,
    ) -> Result<Option<u64>, SetupError> {
        let Some(counter) = upkeep::watch(sql, partition).await? else { return Ok(None) };
        let Tally { published, unconfirmed, unproven, filtered, dead_letters, for_other_relays, .. } =
            pruner.tally(Some(partition)).await?;
        if unconfirmed + unproven + filtered + dead_letters + for_other_relays > 0 {
            return Ok(None);
        }
        let archived = match &self.archive {
            Some(archive) => Some(archive.write(pruner.rows_of(partition).await?).await?),
            None => None,
        };
        let rows = published.unsigned_abs();
        let is_archived = archived.as_ref().is_none_or(|archived| archived.rows == rows);
        let dropped =
            if is_archived { upkeep::drop_watched(sql, partition, counter, rows, recorder).await } else { Ok(false) };
        // The rows are certainly still there, and will be archived again.
        if dropped.as_ref().map_or_else(writers::is_lock_conflict, |is_dropped| !is_dropped)
            && let Some(archived) = archived
        {
            archived.discard();
        }
        Ok(dropped?.then_some(rows))
    }

    fn pruner<'a>(&'a self, sql: &'a sql::Session) -> Pruner<'a> {
        let criteria = self.criteria.clone();
        prune::pruner(sql, &self.table, criteria, self.state.clone(), &self.other_relays, Some(&self.side_effects))
    }
}
