//! Removes sent rows in batches.
//!
//! A batch is read into memory first, and deleted after the caller has archived it. The table is not locked meanwhile,
//! because a migration would queue behind that lock, and all writers behind the migration.

use walpost_core::time::Timestamp;

use super::PolledTable;
use super::sql::{Sql, array, opaque};
use super::time::TimeColumn;
use crate::client::error::Error;
use crate::client::long_reads;
use crate::client::planner::NO_SORT;
use crate::client::sql::{FINISH_WITHOUT_CLIENT, Results, Session, field};
use crate::own_records::history::deletes::DeleteRecorder;
use crate::retention::Removed;

/// A batch ends with the row that brings its JSON to this size.
const BATCH_BYTES: usize = 16 << 20;

/// The progress of a prune, which removes sent rows in ID order.
#[derive(Debug)]
pub struct Pruning<'a> {
    session: &'a Session,
    sql: &'a Sql,
    is_prunable: String,
    /// The time column of a partitioned table, which is usually its partition key.
    time: Option<&'a TimeColumn>,
    /// The condition on that column that the current batch meets. Without it, a delete is planned for each partition.
    in_batch: String,
    /// The IDs and versions of the current batch.
    ids: Vec<i64>,
    versions: Vec<i64>,
    /// The number of rows that are expected to fit in a batch.
    fitting_rows: u64,
    /// The lowest and the highest ID to remove. Without them, a batch could walk the primary key through all other rows.
    bounds: Option<(i64, i64)>,
    recorder: DeleteRecorder,
}

impl PolledTable {
    /// Prepares the removal of the sent rows that are older than `cutoff`, or of all sent rows. Without a time column,
    /// the age counts from when a row was sent. So does that of a row that waited for its time.
    #[must_use]
    pub fn pruning<'a>(&'a self, session: &'a Session, cutoff: Option<Timestamp>) -> Pruning<'a> {
        let Sql { columns, is_sent, sent_at, due_column, .. } = &self.sql;
        let mut conditions = vec![is_sent.clone()];
        if let Some(cutoff) = cutoff {
            let cutoff = format!("timestamptz '{}'", cutoff.to_rfc3339());
            conditions.push(self.time.as_ref().unwrap_or(sent_at).is_before(&cutoff));
            let due = due_column.as_deref().unwrap_or("NULL");
            let has_waited = format!("({} IS NOT NULL OR {due} IS NOT NULL)", columns.next_attempt_at);
            conditions.push(format!("({has_waited} AND {} >= {cutoff}) IS NOT TRUE", sent_at.instant()));
        }
        Pruning {
            session,
            sql: &self.sql,
            is_prunable: conditions.join(" AND "),
            time: self.time.as_ref().filter(|_| self.sql.is_partitioned),
            in_batch: String::new(),
            ids: Vec::new(),
            versions: Vec::new(),
            fitting_rows: u64::MAX,
            bounds: None,
            recorder: DeleteRecorder::default(),
        }
    }
}

impl Pruning<'_> {
    /// Makes each batch record its count.
    #[must_use]
    pub fn recorded_by(self, recorder: DeleteRecorder) -> Self {
        Self { recorder, ..self }
    }

    /// Counts the rows to remove.
    pub async fn count(&self) -> Result<i64, Error> {
        let count = format!("SELECT count(*) {}", self.scan());
        self.session.query_value(&count, &[]).await
    }

    /// Selects up to `limit` further rows, which [`commit`](Self::commit) then deletes. Other prunes of the table wait
    /// until then. Returns `None` if no rows are left.
    ///
    /// # Errors
    /// The rows cannot be read. The session must not be used again.
    pub async fn delete(&mut self, limit: u64, as_json: bool) -> Result<Option<Removed>, Error> {
        let Sql { table, name, columns, version, .. } = self.sql;
        let id = &columns.id;
        if self.bounds.is_none() {
            // The sums keep the planner from the primary key.
            let query = format!("SELECT min({id} + 0)::int8, max({id} + 0)::int8 {}", self.scan());
            let row = self.session.query_one(&query, &[]).await?;
            self.bounds = Option::zip(field(&row, "min")?, field(&row, "max")?);
        }
        let Some((lowest, highest)) = self.bounds else { return Ok(None) };
        let after = self.ids.last().map(|last| format!(" AND {id} > {last}")).unwrap_or_default();
        let json = if as_json { "row_to_json(walpost_row.*)::text" } else { "''::text" };
        let time = self.time.map_or_else(|| "NULL::text".to_owned(), TimeColumn::text);
        let select = format!(
            "SELECT {json} AS walpost_json, {id}::int8 AS walpost_row_id, {version} AS walpost_version,
                    {time} AS walpost_time
             FROM {table} AS walpost_row WHERE {}{after} AND {id} BETWEEN {lowest} AND {highest}
             ORDER BY {id} LIMIT {}",
            self.is_prunable,
            limit.min(self.fitting_rows)
        );
        self.session.begin().await?;
        let take_turn = format!(
            "SET LOCAL lock_timeout = '60s'; {NO_SORT};
             SELECT pg_advisory_xact_lock(hashtext('walpost poll prune'), hashtext({name}));
             SAVEPOINT reading"
        );
        self.session.execute_batch(&take_turn).await?;
        let batch = self.keep_batch(self.session.stream(&select, &[]).await?).await?;
        if self.ids.is_empty() {
            return self.session.execute_batch("COMMIT").await.map(|()| None);
        }
        // This releases the lock on the table, but not the advisory lock.
        self.session.execute_batch("ROLLBACK TO reading; RELEASE reading").await?;
        Ok(Some(Removed(batch)))
    }

    /// Returns the clauses that read all rows to remove. That can take long, so the read yields to a migration.
    fn scan(&self) -> String {
        format!("FROM {} WHERE {} AND {}", self.sql.table, long_reads::marking_condition(), self.is_prunable)
    }

    /// Reads all rows, and keeps those that fit in a batch.
    async fn keep_batch(&mut self, mut results: Results) -> Result<Results, Error> {
        self.ids.clear();
        self.versions.clear();
        let mut rows = Vec::new();
        let mut bytes = 0;
        while let Some(row) = results.next().await? {
            if bytes < BATCH_BYTES {
                bytes += field::<&str>(&row, "walpost_json")?.len();
                self.ids.push(field(&row, "walpost_row_id")?);
                self.versions.push(field(&row, "walpost_version")?);
                rows.push(row);
            }
        }
        let times: Option<Vec<&str>> =
            rows.iter().map(|row| field::<Option<&str>>(row, "walpost_time")).collect::<Result<_, _>>()?;
        let times = times.filter(|times| times.iter().all(|time| sorts_as_text(time))).unwrap_or_default();
        self.in_batch = match (self.time, times.iter().min(), times.iter().max()) {
            (Some(time), Some(first), Some(last)) => format!(" AND {}", time.is_between(first, last)),
            _ => String::new(),
        };
        let kept = rows.len() as u64;
        self.fitting_rows = if bytes < BATCH_BYTES { self.fitting_rows.saturating_mul(2) } else { kept };
        Ok(Results::buffered(rows))
    }

    /// Deletes the rows that [`delete`](Self::delete) selected.
    ///
    /// # Errors
    /// The rows cannot be deleted. The session must not be used again.
    pub async fn commit(&self) -> Result<(), Error> {
        self.commit_and_count().await.map(drop)
    }

    /// Like [`commit`](Self::commit), but returns the number of deleted rows. A row that is locked or has
    /// changed stays for the next prune.
    ///
    /// # Errors
    /// The rows cannot be deleted. The session must not be used again.
    pub async fn commit_and_count(&self) -> Result<u64, Error> {
        let Sql { table, columns, version, prepare_triggers, .. } = self.sql;
        let id = &columns.id;
        let in_batch = &self.in_batch;
        let ids = opaque(&array(self.ids.iter().copied()));
        let versions = opaque(&array(self.versions.iter().copied()));
        // The lock has a statement of its own, so that the server never holds two plans for all partitions. A setting
        // passes its result on, because a round trip would let a slow client keep the rows locked.
        let lock = format!(
            "SELECT FROM (
                 SELECT set_config('walpost.locked_ids', ARRAY(
                     SELECT {id} FROM {table} WHERE {id} = ANY ({ids}){in_batch} FOR UPDATE SKIP LOCKED)::text, true) AS ids
             ) AS locked WHERE ids IS NULL"
        );
        let locked_ids = opaque("current_setting('walpost.locked_ids')::int8[]");
        // `width_bucket` finds an ID's places in the sorted list by binary search. Several partitions can have that ID.
        // With `IN`, the server would build a hash table for each partition.
        let places = format!("width_bucket({id}::int8 - 1, {ids}) + 1 : width_bucket({id}::int8, {ids})");
        let delete = self.recorder.around(&format!(
            "DELETE FROM {table} WHERE {version} = ANY (({versions})[{places}]) AND {id} = ANY ({locked_ids}){in_batch}"
        ));
        let statements = format!(
            "{FINISH_WITHOUT_CLIENT}; SET LOCAL lock_timeout = '1s'; {lock}; {prepare_triggers}; {delete}; COMMIT"
        );
        self.session.text_row(&statements).await?.number(0)
    }
}

/// Returns whether a time has a year from 1 to 9999. The texts of other times have another order than the times.
fn sorts_as_text(time: &str) -> bool {
    time.find('-') == Some(4) && !time.ends_with("BC")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_usual_times_bound_a_batch() {
        let times = ["2027-01-08 10:00:00.5+00", "12027-01-01 00:00:00", "0001-12-31 23:00:00+00 BC", "-infinity"];
        assert_eq!(times.map(sorts_as_text), [true, false, false, false]);
    }
}
