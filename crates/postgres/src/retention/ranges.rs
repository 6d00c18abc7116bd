//! Keeps the ranges in `walpost.coverage_range`.
//!
//! A range is open only during the [period](super::coverage) in which it began. Whatever ends a period therefore closes
//! its ranges, even an older walpost that does not know them.

use std::collections::BTreeSet;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use super::attachments::Attachments;
use super::coverage::Period;
use super::event_id;
use super::leaves::Leaf;
use super::range::{Range, hashed};
use crate::admin::inspect;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::dlq::deferred::unlisted_entries;
use crate::objects::RelayTable;

use crate::xid;

/// The format version of a row. A row of another version proves nothing.
const FORMAT_VERSION: i32 = 1;

/// The most rows that a range lists as unproven. The list then takes 1.6 MB.
const MAX_LISTED: i64 = 200_000;

/// The time limit for listing the rows of one leaf. A migration may wait for that read, and writers behind it.
const LIST_TIMEOUT: &str = "1s";

/// How long a new range waits for the transactions that are writing to its leaf.
const WRITERS_LIMIT: Duration = Duration::from_secs(1);
const WRITERS_INTERVAL: Duration = Duration::from_millis(50);

const LOAD: &str = "
SELECT id, leaf, created_by, period_xid, links, storage, from_xid, until_xid, began_at, is_complete, is_migrated,
       unproven_ids <> '{}' AS has_list
FROM walpost.coverage_range WHERE (relay, format_version, outbox) = ($1, $2, $3) AND scope = coalesce($4, scope)";

const OTHER_SCOPE: &str = "SELECT FROM walpost.coverage_range WHERE (relay, outbox) = ($1, $2) AND scope <> $3 LIMIT 1";

const FORMER_LEAVES: &str = "
SELECT string_agg(stored.id::text, ', ') AS ids, class.oid::regclass::text AS name
FROM walpost.coverage_range AS stored LEFT JOIN pg_class AS class ON class.oid = stored.leaf
WHERE stored.relay = $1 AND stored.leaf <> ALL ($3) AND (stored.outbox = ANY ($2) OR class.oid IS NULL)
GROUP BY class.oid";

// A change of a column also rewrites a table, and it updates the column's row in the same transaction.
const HAS_UNEXPLAINED_REWRITE: &str = "
SELECT EXISTS (
    SELECT FROM unnest($1::oid[], $2::int8[], $3::int8[]) AS leaf(id, rewriter, creator)
    WHERE pg_relation_size(id) > 0
      AND NOT EXISTS (SELECT FROM pg_attribute
                      WHERE attrelid = id AND attnum > 0 AND xmin::text::int8 = rewriter AND rewriter <> creator))";

const COLUMNS: &str = "relay, format_version, outbox, scope, period_xid, leaf, created_by, links, storage, \
                       from_xid, until_xid, began_at, unproven_ids, is_complete, is_migrated";

/// An outbox as a relay follows it now.
#[derive(Debug, Clone)]
pub struct Subject {
    /// The OID of the outbox.
    pub outbox: u32,
    /// Its tables.
    pub leaves: Vec<Leaf>,
    /// Its current period.
    pub period: Period,
    /// The caller's description of what "published" means: the destination, the ID column and the row filter.
    pub scope: String,
    /// The column for the `id` header.
    pub id_column: String,
}

/// The circumstances of an [update](Ranges::update).
#[derive(Debug, Clone, Copy)]
pub struct Update<'a> {
    /// The attached partitions that the stream includes. No range begins for the others.
    pub attachments: &'a Attachments,
    /// The relay's horizon, which must have been sampled before the subject was read.
    pub horizon: Option<i64>,
    /// The leaves whose ranges already have all their rows.
    pub dormant: Option<&'a BTreeSet<u32>>,
    /// Whether the period has just begun.
    pub is_new_period: bool,
    /// No leaf is read after this time. A later update begins the remaining ranges.
    pub deadline: Instant,
}

/// Rows that a new range cannot prove.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The table or partition.
    pub leaf: TableName,
    /// Their number, if it is known.
    pub rows: Option<i64>,
    /// Whether the relay has followed the outbox only for another sink, filter, ID column or server.
    pub has_new_scope: bool,
}

/// What happens to a new range whose list is incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Incomplete {
    Stored,
    Discarded,
}

/// The ranges of one relay.
#[derive(Debug, Clone, Copy)]
pub struct Ranges<'a> {
    session: &'a Session,
    relay: &'a str,
}

impl<'a> Ranges<'a> {
    /// Returns the relay's ranges, or `None` if the table is missing or the role cannot write it.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn open(session: &'a Session, relay: &'a str) -> Result<Option<Self>, Error> {
        Ok(RelayTable::CoverageRange.is_usable(session).await?.then_some(Self { session, relay }))
    }

    pub(super) async fn load(&self, subject: &Subject) -> Result<Vec<Range>, Error> {
        let rows = self.session.query(LOAD, &[&self.relay, &FORMAT_VERSION, &subject.outbox, &subject.scope]).await?;
        rows.iter().map(Range::read).collect()
    }

    /// Returns the ranges of an outbox, also those from before a change of the sink or a filter.
    pub(super) async fn of_any_scope(&self, outbox: u32) -> Result<Vec<Range>, Error> {
        let rows = self.session.query(LOAD, &[&self.relay, &FORMAT_VERSION, &outbox, &None::<&str>]).await?;
        rows.iter().map(Range::read).collect()
    }

    /// Extends the open ranges to the horizon, and begins a range for each leaf that has none. Returns the rows that
    /// have become unproven, apart from those that the outbox had when the relay first followed it.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn update(&self, subject: &Subject, update: Update<'_>) -> Result<Vec<Gap>, Error> {
        let stored = self.load(subject).await?;
        let mut statements = Vec::new();
        let mut unlisted = Vec::new();
        let mut incomplete = Vec::new();
        for leaf in &subject.leaves {
            let open: Vec<&Range> = stored.iter().filter(|range| range.is_open(leaf, &subject.period)).collect();
            if !open.is_empty() {
                if open.iter().all(|range| !range.is_complete) {
                    incomplete.push(leaf);
                }
                let open: Vec<String> = open.iter().filter_map(|range| range.id).map(|id| id.to_string()).collect();
                let is_dormant = update.dormant.is_some_and(|dormant| dormant.contains(&leaf.id));
                statements.extend(update.horizon.filter(|_| !is_dormant).map(|horizon| extend(&open, leaf, horizon)));
                continue;
            }
            if leaf.attached_xid.is_some_and(|xid| !update.attachments.contains(xid)) {
                continue;
            }
            match Range::derive(leaf, &subject.period, &stored).filter(|_| !update.is_new_period) {
                Some(range) => {
                    statements.push(self.insert(subject, leaf, &range, update.horizon));
                    // A list proves the later rows without the help of their time.
                    unlisted.extend((!range.is_complete).then_some(leaf));
                }
                None => unlisted.push(leaf),
            }
        }
        if !statements.is_empty() {
            self.write(&statements.join(";")).await?;
        }
        for leaf in incomplete.into_iter().take_while(|_| Instant::now() < update.deadline) {
            self.list_again(subject, leaf, &stored).await?;
        }
        let mut gaps = Vec::new();
        if unlisted.is_empty() {
            return Ok(gaps);
        }
        let others = self.session.query(OTHER_SCOPE, &[&self.relay, &subject.outbox, &subject.scope]).await?;
        let was_followed = !stored.is_empty() || !others.is_empty();
        let has_no_old_writer = self.await_writers(&unlisted).await?;
        for leaf in unlisted.into_iter().take_while(|_| Instant::now() < update.deadline) {
            let rows = self.begin(subject, leaf, &stored, has_no_old_writer).await?;
            if rows != Some(0) && was_followed {
                gaps.push(Gap { leaf: leaf.name.clone(), rows, has_new_scope: stored.is_empty() });
            }
        }
        Ok(gaps)
    }

    /// Returns whether `SET LOGGED` may have rewritten a non-empty table or partition during the period. The next
    /// [update](Self::update) removes that evidence.
    ///
    /// # Errors
    /// The session has ended, or the leaf is locked.
    pub async fn may_have_been_unlogged(&self, subject: &Subject) -> Result<bool, Error> {
        let mut rewritten: Vec<&Leaf> = subject.leaves.iter().collect();
        rewritten.retain(|leaf| leaf.was_rewritten_in_place_since(subject.period.since_xid));
        if !rewritten.is_empty() {
            let stored = self.load(subject).await?;
            rewritten.retain(|leaf| !stored.iter().any(|range| range.is_open(leaf, &subject.period)));
        }
        if rewritten.is_empty() {
            return Ok(false);
        }
        let ids: Vec<u32> = rewritten.iter().map(|leaf| leaf.id).collect();
        let rewriters: Vec<i64> = rewritten.iter().filter_map(|leaf| Some(leaf.relogged_xid? % xid::EPOCH)).collect();
        let creators: Vec<i64> = rewritten.iter().map(|leaf| leaf.created_by).collect();
        self.session.query_value(HAS_UNEXPLAINED_REWRITE, &[&ids, &rewriters, &creators]).await
    }

    /// Records that a backfill has published all rows of each leaf whose range began before it started.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn backfilled(&self, subject: &Subject, started_at: Timestamp) -> Result<(), Error> {
        let stored = self.load(subject).await?;
        let is_open = |range: &Range| subject.leaves.iter().any(|leaf| range.is_open(leaf, &subject.period));
        let covered = stored.iter().filter(|range| is_open(range) && range.began_at <= started_at);
        let ids: Vec<i64> = covered.filter_map(|range| range.id).collect();
        let update = "UPDATE walpost.coverage_range SET from_xid = 0, unproven_ids = '{}', is_complete = true
                      WHERE id = ANY ($1)";
        self.session.query(update, &[&ids]).await.map(drop)
    }

    /// Deletes the ranges of dropped tables, and of the partitions that have left these outboxes. Returns the names of
    /// those partitions.
    ///
    /// An outbox that is no longer configured keeps its ranges, so that they reveal its missed rows if it returns.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn forget_former_leaves(&self, subjects: &[Subject]) -> Result<Vec<String>, Error> {
        let outboxes: Vec<u32> = subjects.iter().map(|subject| subject.outbox).collect();
        let leaves: Vec<u32> = subjects.iter().flat_map(|subject| &subject.leaves).map(|leaf| leaf.id).collect();
        let rows = self.session.query(FORMER_LEAVES, &[&self.relay, &outboxes, &leaves]).await?;
        let mut ids = Vec::new();
        let mut detached = Vec::new();
        for row in &rows {
            ids.push(field::<&str>(row, "ids")?);
            detached.extend(field::<Option<String>>(row, "name")?);
        }
        if !ids.is_empty() {
            self.write(&format!("DELETE FROM walpost.coverage_range WHERE id IN ({})", ids.join(", "))).await?;
        }
        Ok(detached)
    }

    /// Waits briefly for the transactions that may have written to these leaves during a break, because no list can
    /// include their rows before they commit. Returns whether they have ended.
    async fn await_writers(&self, leaves: &[&Leaf]) -> Result<bool, Error> {
        let tables: Vec<TableName> = leaves.iter().map(|leaf| leaf.name.clone()).collect();
        let deadline = Instant::now() + WRITERS_LIMIT;
        let mut open = inspect::writers(self.session, &tables).await?;
        while !open.is_empty() && Instant::now() < deadline {
            sleep(WRITERS_INTERVAL).await;
            let current = inspect::writers(self.session, &tables).await?;
            open.retain(|writer| current.contains(writer));
        }
        Ok(open.is_empty())
    }

    /// Begins a range now, and lists the rows that the earlier ranges do not prove. Returns their number if it is
    /// known.
    async fn begin(
        &self,
        subject: &Subject,
        leaf: &Leaf,
        stored: &[Range],
        has_no_old_writer: bool,
    ) -> Result<Option<i64>, Error> {
        match self.list(subject, leaf, stored, has_no_old_writer, Incomplete::Stored).await {
            // The leaf is too large or locked, or the role cannot read it.
            Err(Error::Server { .. }) => self.begin_without_list(subject, leaf).await.map(|()| None),
            result => result.and(self.count_listed(leaf).await),
        }
    }

    /// Begins a range with a complete list, if the rows that prevented one are gone. Without a time column, an
    /// incomplete range proves nothing after a restart of the server or a wraparound.
    async fn list_again(&self, subject: &Subject, leaf: &Leaf, stored: &[Range]) -> Result<(), Error> {
        let query = "SELECT pg_stat_get_live_tuples($1) < $3 AND has_table_privilege($2::oid, 'SELECT')";
        let may_fit: bool = self.session.query_value(query, &[&leaf.id, &subject.outbox, &MAX_LISTED]).await?;
        if !may_fit || !self.await_writers(&[leaf]).await? {
            return Ok(());
        }
        match self.list(subject, leaf, stored, true, Incomplete::Discarded).await {
            Err(Error::Server { .. }) => Ok(()),
            result => result,
        }
    }

    async fn list(
        &self,
        subject: &Subject,
        leaf: &Leaf,
        stored: &[Range],
        has_no_old_writer: bool,
        incomplete: Incomplete,
    ) -> Result<(), Error> {
        let stores_any = incomplete == Incomplete::Stored;
        let id = event_id(&subject.id_column);
        let earlier: Vec<&Range> = stored.iter().filter(|range| range.is_of(leaf) && range.is_complete).collect();
        let is_proven: String = earlier.iter().map(|range| format!(" OR ({})", range.contains(&id, false))).collect();
        let replaced: Vec<String> = earlier.iter().filter_map(|range| range.id).map(|id| id.to_string()).collect();
        let statements = format!(
            "SET LOCAL statement_timeout = '{LIST_TIMEOUT}'; SET LOCAL row_security = off;
             LOCK TABLE {outbox} IN ACCESS SHARE MODE;
             WITH listed AS (
                 SELECT {hash} AS hash FROM {outbox} AS o
                 WHERE o.tableoid = {leaf} AND {bounds} AND NOT (false{is_proven}) LIMIT {MAX_LISTED}
             ), unproven AS (
                 SELECT ARRAY(TABLE listed {except_deferred}) AS ids, count(*) < {MAX_LISTED} AND {has_no_old_writer} AS is_all
                 FROM listed
             ), replaced AS (
                 DELETE FROM walpost.coverage_range WHERE id = ANY ('{{{replaced}}}') AND (SELECT is_all FROM unproven)
             )
             INSERT INTO walpost.coverage_range ({COLUMNS})
             SELECT {key}, CASE WHEN is_all THEN 0 ELSE pg_current_xact_id()::text::int8 END, {oldest},
                    clock_timestamp(), ids, is_all, false
             FROM unproven WHERE is_all OR {stores_any}",
            outbox = quote_table(&subject.period.table),
            hash = hashed(&id),
            except_deferred = self.except_deferred(&subject.period.table).await?,
            leaf = leaf.id,
            bounds = self.bounds(leaf).await?,
            replaced = replaced.join(","),
            key = self.key(subject, leaf),
            oldest = xid::OLDEST_RUNNING,
        );
        self.write(&statements).await
    }

    /// Returns the clause that takes the rows of a formerly unlisted table off a list. They have not missed the stream,
    /// and their dead letters protect them until they are sent.
    async fn except_deferred(&self, table: &TableName) -> Result<String, Error> {
        if inspect::may_write(self.session, "dead_letter").await? != Some(true) {
            return Ok(String::new());
        }
        Ok(format!("EXCEPT ALL SELECT {} FROM {}", hashed("event_id"), unlisted_entries(self.relay, table)))
    }

    async fn begin_without_list(&self, subject: &Subject, leaf: &Leaf) -> Result<(), Error> {
        let key = self.key(subject, leaf);
        self.write(&format!(
            "INSERT INTO walpost.coverage_range ({COLUMNS})
             VALUES ({key}, pg_current_xact_id()::text::int8, 0, clock_timestamp(), '{{}}', false, false)"
        ))
        .await
    }

    /// Returns the condition by which the server skips the other partitions. The role may have a privilege only on the
    /// outbox itself, so it cannot read the leaf directly.
    async fn bounds(&self, leaf: &Leaf) -> Result<String, Error> {
        let query = "SELECT coalesce(pg_get_partition_constraintdef($1), 'true')";
        let bounds: String = self.session.query_value(query, &[&leaf.id]).await?;
        Ok(format!("({bounds})"))
    }

    async fn count_listed(&self, leaf: &Leaf) -> Result<Option<i64>, Error> {
        let query = "SELECT cardinality(unproven_ids)::int8 FROM walpost.coverage_range
                     WHERE (relay, leaf) = ($1, $2) ORDER BY id DESC LIMIT 1";
        let count: i64 = self.session.query_value(query, &[&self.relay, &leaf.id]).await?;
        Ok(Some(count).filter(|count| *count < MAX_LISTED))
    }

    fn insert(&self, subject: &Subject, leaf: &Leaf, range: &Range, horizon: Option<i64>) -> String {
        let Range { from_xid, is_complete, is_migrated, .. } = range;
        let key = self.key(subject, leaf);
        let until_xid = horizon.unwrap_or(0);
        let began_at = range.began_at.to_rfc3339();
        format!(
            "INSERT INTO walpost.coverage_range ({COLUMNS})
             VALUES ({key}, {from_xid}, {until_xid}, '{began_at}', '{{}}', {is_complete}, {is_migrated})"
        )
    }

    /// Returns the values of the first nine [`COLUMNS`].
    fn key(&self, subject: &Subject, leaf: &Leaf) -> String {
        let Leaf { id, created_by, storage, .. } = leaf;
        let relay = quote_literal(self.relay);
        let outbox = subject.outbox;
        let scope = quote_literal(&subject.scope);
        let period = subject.period.since_xid;
        let links = quote_literal(&leaf.links);
        format!("{relay}, {FORMAT_VERSION}, {outbox}, {scope}, {period}, {id}, {created_by}, {links}, {storage}")
    }

    async fn write(&self, statements: &str) -> Result<(), Error> {
        self.session.execute_batch(&format!("{BACKGROUND_WRITE}; {statements}")).await
    }
}

fn extend(ids: &[String], leaf: &Leaf, horizon: i64) -> String {
    format!(
        "UPDATE walpost.coverage_range SET until_xid = greatest(until_xid, {horizon}), storage = {} WHERE id IN ({})",
        leaf.storage,
        ids.join(", ")
    )
}
