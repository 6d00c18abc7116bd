//! Counts and removes the expired rows of one outbox that are proven to be published.

use walpost_core::time::Timestamp;

use super::coverage::Period;
use super::partitions::Partition;
use super::without_epoch;
use crate::client::error::Error;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::client::server_time::ServerTime;
use crate::client::sql::{Results, Session, field};
use crate::snapshot::Table;

/// `age` cannot compare transaction IDs that are about this far apart, or further.
const COMPARABLE_XIDS: i64 = 2_000_000_000;

// A crash resets the statistics. A rewrite, like most other DDL, gives the table's pg_class row a new xmin.
const MAY_HAVE_REWRITTEN: &str = "
SELECT greatest(pg_postmaster_start_time(), pg_stat_get_bgwriter_stat_reset_time(),
                (SELECT stats_reset FROM pg_stat_database WHERE datname = current_database())) > $3
       OR NOT current_setting('track_counts')::bool
       OR bool_or(pg_stat_get_tuples_updated(oid) > 0 OR age(xmin) BETWEEN 0 AND age($2::text::xid)),
       pg_snapshot_xmax(pg_current_snapshot())::text::int8
FROM pg_class WHERE oid = $1 OR oid IN (SELECT relid FROM pg_partition_tree($1::regclass))";

// The leaves below a table that joined the outbox during the period by ATTACH PARTITION. Attaching updates the catalog
// rows of all its columns, so none is left from the command that created the table with its system columns.
const ATTACHED: &str = "
SELECT DISTINCT leaf.relid::oid
FROM pg_partition_tree($1::oid::regclass) leaf, pg_partition_ancestors(leaf.relid) a JOIN pg_inherits i ON i.inhrelid = a.relid
WHERE leaf.isleaf AND age(i.xmin) BETWEEN 0 AND least(age($2::text::xid)::int8 & 4294967295, 2147483647)
  AND NOT EXISTS (SELECT FROM pg_attribute sys JOIN pg_attribute own USING (attrelid)
                  WHERE attrelid = a.relid AND sys.attnum = -1 AND own.attnum > 0
                    AND own.xmin = sys.xmin AND own.cmin = sys.cmin)";

/// What a prune may remove.
#[derive(Debug, Clone, Default)]
#[non_exhaustive]
pub struct Criteria {
    /// Rows expire if their time is before this. With `None`, all rows have expired.
    pub cutoff: Option<Timestamp>,
    /// Whether the table's time source is usable.
    pub has_time: bool,
    /// The relay has confirmed every transaction that is older than this one.
    pub horizon: u32,
    /// The column for the `id` header.
    pub id_column: String,
    /// The distinct event IDs of the table's open dead letters, with an empty one for NULL.
    pub dead_letters: Vec<String>,
}

/// The expired rows, by what happens to them.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Tally {
    /// Rows that are proven to be published.
    pub published: i64,
    /// Rows that the relay has not confirmed yet.
    pub unconfirmed: i64,
    /// Rows from before the period in which the relay has followed the table.
    pub unproven: i64,
    /// Rows that the publication's row filter excludes.
    pub filtered: i64,
    /// Rows with an open dead letter.
    pub dead_letters: i64,
}

/// Rows that are about to be removed.
pub struct Removed(pub(crate) Results);

impl Removed {
    /// Returns the next row as JSON. It is empty unless JSON was requested.
    ///
    /// # Errors
    /// The statement failed.
    pub async fn next(&mut self) -> Result<Option<String>, Error> {
        self.0.next().await?.map(|row| field(&row, 0)).transpose()
    }
}

impl std::fmt::Debug for Removed {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Removed").finish_non_exhaustive()
    }
}

/// Prunes one table. After an error, the session must not be used again.
#[derive(Debug)]
pub struct Pruner<'a> {
    session: &'a Session,
    criteria: Criteria,
    table: &'a Table,
    /// The table with the alias `o`. The other strings are SQL expressions about that row.
    target: String,
    id: String,
    is_expired: String,
    is_included: String,
    is_confirmed: String,
    is_covered: String,
}

impl<'a> Pruner<'a> {
    /// Prepares the conditions.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn new(
        session: &'a Session,
        table: &'a Table,
        period: &Period,
        criteria: Criteria,
    ) -> Result<Self, Error> {
        let only = if table.is_partitioned { "" } else { "ONLY " };
        Ok(Self {
            session,
            table,
            target: format!("{only}{} AS o", quote_table(&table.name)),
            // `format` calls the type's output function, like pgoutput. A dead letter keeps 100 characters of its ID.
            id: format!("left(format('%s', o.{}), 100)", quote_identifier(&criteria.id_column)),
            is_expired: criteria.cutoff.map_or("true".to_owned(), |cutoff| table.time.compared("<", cutoff)),
            is_included: table.filter.as_ref().map_or("true".to_owned(), |filter| format!("(({filter}) IS TRUE)")),
            is_confirmed: format!("(age(o.xmin) > age('{}'::xid))", criteria.horizon),
            is_covered: covered(session, table, period, criteria.has_time).await?,
            criteria,
        })
    }

    /// Counts the expired rows of the table, or of one partition.
    ///
    /// # Errors
    /// The table cannot be read.
    pub async fn tally(&self, partition: Option<&Partition>) -> Result<Tally, Error> {
        let Self { target, id, is_expired, is_included, is_confirmed, is_covered, .. } = self;
        let count = format!(
            "SELECT CASE WHEN NOT {is_included} THEN 0 WHEN NOT {is_covered} THEN 1 WHEN NOT {is_confirmed} THEN 2 \
             WHEN walpost_id IS NOT NULL THEN 3 ELSE 4 END, count(*) \
             FROM {target} LEFT JOIN unnest($1::text[]) AS walpost_id ON walpost_id = {id} \
             WHERE {is_expired} AND {} GROUP BY 1",
            self.within(partition)
        );
        let mut tally = Tally::default();
        for row in self.session.query(&count, &[&self.criteria.dead_letters]).await? {
            *match field::<i32>(&row, 0)? {
                0 => &mut tally.filtered,
                1 => &mut tally.unproven,
                2 => &mut tally.unconfirmed,
                3 => &mut tally.dead_letters,
                _ => &mut tally.published,
            } = field(&row, 1)?;
        }
        Ok(tally)
    }

    /// Returns the rows of a partition as JSON.
    ///
    /// # Errors
    /// The table cannot be read.
    pub async fn rows_of(&self, partition: &Partition) -> Result<Removed, Error> {
        let read = format!("SELECT row_to_json(o.*)::text FROM {} WHERE {}", self.target, self.within(Some(partition)));
        self.session.stream(&read, &[]).await.map(Removed)
    }

    /// Drops a partition, unless it has changed since it had this many published rows. Returns whether it did.
    ///
    /// # Errors
    /// The role lacks a privilege, or an open transaction has used the table for more than half a second.
    pub async fn drop_partition(&self, partition: &Partition, rows: i64) -> Result<bool, Error> {
        let statement = "SELECT walpost.drop_partition($1::oid::regclass, $2, $3::text::xid)";
        let horizon = self.criteria.horizon.to_string();
        field(&self.session.query_one(statement, &[&partition.id, &rows, &horizon]).await?, 0)
    }

    /// Finds the rows to delete. The server stores the result, so no snapshot stays open during the pauses.
    ///
    /// # Errors
    /// The table cannot be read.
    pub async fn find(&self) -> Result<(), Error> {
        let Self { target, id, .. } = self;
        let find = format!(
            "DECLARE expired NO SCROLL CURSOR WITH HOLD FOR SELECT o.ctid::text, {id} FROM {target} WHERE {} \
             AND NOT EXISTS (SELECT FROM unnest($1::text[]) AS walpost_id WHERE walpost_id = {id})",
            self.is_prunable()
        );
        self.session.execute_batch("CLOSE ALL; SET cursor_tuple_fraction = 1").await?;
        self.session.query(&find, &[&self.criteria.dead_letters]).await.map(drop)
    }

    /// Deletes up to `limit` of the rows that were [found](Self::find), in a transaction that stays open until
    /// [`commit`](Self::commit). Returns `None` if no rows are left.
    ///
    /// # Errors
    /// The rows cannot be deleted.
    pub async fn delete(&self, limit: u64, as_json: bool) -> Result<Option<Removed>, Error> {
        let found = self.session.query(&format!("FETCH {limit} FROM expired"), &[]).await?;
        if found.is_empty() {
            return Ok(None);
        }
        let column = |index: usize| found.iter().map(|row| field(row, index)).collect::<Result<Vec<&str>, Error>>();
        let returned = if as_json { "row_to_json(o.*)::text" } else { "''::text" };
        // Another row may have taken the place of one that was found, so all conditions apply again.
        let delete = format!(
            "DELETE FROM {} WHERE o.ctid = ANY ($1::text[]::tid[]) AND {} = ANY ($2::text[]) AND {} RETURNING {returned}",
            self.target,
            self.id,
            self.is_prunable()
        );
        self.session.execute_batch("BEGIN; SET LOCAL lock_timeout = '10s'").await?;
        self.session.stream(&delete, &[&column(0)?, &column(1)?]).await.map(|rows| Some(Removed(rows)))
    }

    /// Commits a [deletion](Self::delete), all of whose rows must have been read.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn commit(&self) -> Result<(), Error> {
        self.session.execute_batch("COMMIT").await
    }

    fn is_prunable(&self) -> String {
        [&self.is_expired, &self.is_included, &self.is_confirmed, &self.is_covered].map(String::as_str).join(" AND ")
    }

    fn within(&self, partition: Option<&Partition>) -> String {
        let Some(Partition { range: (first, last), .. }) = partition else { return "true".to_owned() };
        format!("{} AND {}", self.table.time.compared(">=", *first), self.table.time.compared("<", *last))
    }
}

/// Returns the condition that the row `o` was inserted into the outbox within the period.
async fn covered(session: &Session, table: &Table, period: &Period, has_time: bool) -> Result<String, Error> {
    let since = without_epoch(period.since_xid).to_string();
    let row = session.query_one(MAY_HAVE_REWRITTEN, &[&table.id, &since, &ServerTime(period.since)]).await?;
    let is_comparable = field::<i64>(&row, 1)? - period.since_xid < COMPARABLE_XIDS;
    let mut conditions = vec!["true".to_owned()];
    if !period.is_backfilled && is_comparable {
        conditions.push(format!("age(o.xmin) < age('{since}'::xid)"));
    }
    if !period.is_backfilled && period.had_rows && (!is_comparable || field(&row, 0)?) {
        conditions.push(if has_time { table.time.compared(">=", period.since) } else { "false".to_owned() });
    }
    for row in session.query(ATTACHED, &[&table.id, &since]).await? {
        conditions.push(format!("o.tableoid <> {}", field::<u32>(&row, 0)?));
    }
    Ok(format!("(({}) IS TRUE)", conditions.join(" AND ")))
}
