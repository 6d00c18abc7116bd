//! Begins ranges by listing the rows that no earlier range proves.
//!
//! This reads the outbox, so it is no part of a plan's transaction. A leaf that it does not reach has no proven new rows,
//! and the next plan asks for it again.

use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::internal::continuity::{Leaf, Listing, Moment, OutboxFacts, Period, Range, Records};
use walpost_core::table::TableName;

use super::RecordStore;
use super::apply::{RANGE_COLUMNS, has_id};
use crate::admin::inspect;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{BACKGROUND_WRITE, Session};
use crate::dlq::deferred::unlisted_entries;
use crate::json_fields::event_id;
use crate::objects::RelayTable;
use crate::retention::range::{contains, hashed};

/// The most rows that a range lists as unproven. The list then takes 1.6 MB.
const MAX_LISTED: i64 = 200_000;

/// The time limit for listing the rows of one leaf. A migration may wait for that read, and writers behind it.
const LIST_TIMEOUT: &str = "1s";

/// How long a new range waits for the transactions that are writing to its leaf.
const WRITERS_LIMIT: Duration = Duration::from_secs(1);
const WRITERS_INTERVAL: Duration = Duration::from_millis(50);

/// Lists the rows of one outbox.
#[derive(Debug, Clone, Copy)]
pub struct Lister<'a> {
    /// Where the ranges go.
    pub store: RecordStore<'a>,
    /// The records after the plan's writes.
    pub records: &'a Records,
    /// The outbox.
    pub outbox: &'a OutboxFacts,
    /// Its valid period.
    pub period: &'a Period,
    /// The column for the `id` header.
    pub id_column: &'a str,
    /// When the facts about the outbox were read.
    pub checked_at: Moment,
    /// No leaf is read after this time.
    pub deadline: Instant,
}

/// Rows that a new range cannot prove.
#[derive(Debug, Clone, Copy)]
pub struct UnprovenRows<'a> {
    /// The table or partition.
    pub leaf: &'a Leaf,
    /// Their number, if it is known.
    pub count: Option<i64>,
}

/// What happens to a new range whose list is incomplete.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Incomplete {
    Stored,
    Discarded,
}

impl<'a> Lister<'a> {
    /// Begins the ranges, and returns the rows that they cannot prove.
    pub async fn run(&self, listing: &Listing) -> Result<Vec<UnprovenRows<'a>>, Error> {
        if listing.is_new_period {
            self.note_empty_table().await?;
        }
        let mut unproven = Vec::new();
        if self.records.ranges.is_none() {
            return Ok(unproven);
        }
        for leaf in self.leaves(&listing.incomplete) {
            self.list_again(leaf).await?;
        }
        let names: Vec<TableName> = self.leaves(&listing.unlisted).map(|leaf| leaf.name.clone()).collect();
        let has_no_old_writer = await_writers(self.store.session, &names, WRITERS_LIMIT).await?;
        for leaf in self.leaves(&listing.unlisted) {
            let count = self.begin(leaf, has_no_old_writer).await?;
            if count != Some(0) {
                unproven.push(UnprovenRows { leaf, count });
            }
        }
        Ok(unproven)
    }

    /// Returns the leaves with these OIDs, until the deadline has passed.
    fn leaves(&self, ids: &[u32]) -> impl Iterator<Item = &'a Leaf> {
        let wanted = self.outbox.leaves.iter().filter(|leaf| ids.contains(&leaf.id));
        wanted.take_while(|_| Instant::now() < self.deadline)
    }

    /// Lets the period alone prove the rows of a table that was empty at its start.
    async fn note_empty_table(&self) -> Result<(), Error> {
        // A table that the role cannot read may have rows.
        if inspect::has_rows(self.store.session, &self.outbox.table).await.unwrap_or(true) {
            return Ok(());
        }
        let update = self.store.update_period(&self.outbox.table, "had_rows = false");
        self.write(&format!("{update} AND since_xid = {}", self.period.since_xid)).await
    }

    /// Begins a range now. Returns the number of its unproven rows if it is known.
    async fn begin(&self, leaf: &Leaf, has_no_old_writer: bool) -> Result<Option<i64>, Error> {
        match self.list(leaf, has_no_old_writer, Incomplete::Stored).await {
            Ok(()) => self.count_listed(leaf).await,
            // The leaf is too large or locked, or the role cannot read it.
            Err(Error::Server { .. }) => self.begin_without_list(leaf).await.map(|()| None),
            Err(error) => Err(error),
        }
    }

    /// Begins a range with a complete list, if the rows that prevented one are gone. Without a time column, an
    /// incomplete range proves nothing after a restart of the server or a wraparound.
    async fn list_again(&self, leaf: &Leaf) -> Result<(), Error> {
        let session = self.store.session;
        let query = "SELECT pg_stat_get_live_tuples($1) < $3 AND has_table_privilege($2::oid, 'SELECT')";
        let may_fit: bool = session.query_value(query, &[&leaf.id, &self.outbox.relation, &MAX_LISTED]).await?;
        if !may_fit || !await_writers(session, std::slice::from_ref(&leaf.name), WRITERS_LIMIT).await? {
            return Ok(());
        }
        match self.list(leaf, true, Incomplete::Discarded).await {
            Err(Error::Server { .. }) => Ok(()),
            result => result,
        }
    }

    async fn list(&self, leaf: &Leaf, has_no_old_writer: bool, incomplete: Incomplete) -> Result<(), Error> {
        let stores_any = incomplete == Incomplete::Stored;
        let id = event_id(self.id_column);
        let mut earlier = self.records.ranges_in_scope(self.outbox);
        earlier.retain(|range| range.is_of(leaf) && range.is_complete);
        let is_proven: String = earlier.iter().map(|range| format!(" OR ({})", contains(range, &id, false))).collect();
        let replaced: Vec<i64> = earlier.iter().filter_map(|range| range.id).collect();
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
                 DELETE FROM walpost.coverage_range WHERE {is_replaced} AND (SELECT is_all FROM unproven)
             )
             INSERT INTO walpost.coverage_range ({RANGE_COLUMNS})
             SELECT {key}, CASE WHEN is_all THEN 0 ELSE pg_current_xact_id()::text::int8 END, {checked_xid},
                    clock_timestamp(), ids, is_all, false
             FROM unproven WHERE is_all OR {stores_any}",
            outbox = quote_table(&self.outbox.table),
            hash = hashed(&id),
            except_deferred = self.except_deferred().await?,
            leaf = leaf.id,
            bounds = self.bounds(leaf).await?,
            is_replaced = has_id(&replaced),
            key = self.key(leaf),
            checked_xid = self.checked_at.xid,
        );
        self.write(&statements).await
    }

    /// Returns the clause that takes the rows of a formerly unlisted table off a list. They have not missed the stream,
    /// and their dead letters protect them until they are sent.
    async fn except_deferred(&self) -> Result<String, Error> {
        if !RelayTable::DeadLetter.is_usable(self.store.session).await? {
            return Ok(String::new());
        }
        let entries = unlisted_entries(self.store.relay, &self.outbox.table);
        Ok(format!("EXCEPT ALL SELECT {} FROM {entries}", hashed("event_id")))
    }

    async fn begin_without_list(&self, leaf: &Leaf) -> Result<(), Error> {
        let insert = format!(
            "INSERT INTO walpost.coverage_range ({RANGE_COLUMNS})
             VALUES ({}, pg_current_xact_id()::text::int8, {}, clock_timestamp(), '{{}}', false, false)",
            self.key(leaf),
            self.checked_at.xid
        );
        self.write(&insert).await
    }

    /// Returns the condition by which the server skips the other partitions. The role may have a privilege only on the
    /// outbox itself, so it cannot read the leaf directly.
    async fn bounds(&self, leaf: &Leaf) -> Result<String, Error> {
        let query = "SELECT coalesce(pg_get_partition_constraintdef($1), 'true')";
        let bounds: String = self.store.session.query_value(query, &[&leaf.id]).await?;
        Ok(format!("({bounds})"))
    }

    async fn count_listed(&self, leaf: &Leaf) -> Result<Option<i64>, Error> {
        let query = "SELECT cardinality(unproven_ids)::int8 FROM walpost.coverage_range
                     WHERE (relay, leaf) = ($1, $2) ORDER BY id DESC LIMIT 1";
        let count: i64 = self.store.session.query_value(query, &[&self.store.relay, &leaf.id]).await?;
        Ok(Some(count).filter(|count| *count < MAX_LISTED))
    }

    fn key(&self, leaf: &Leaf) -> String {
        self.store.range_key(&Range::placeholder(self.outbox, leaf, self.period))
    }

    async fn write(&self, statements: &str) -> Result<(), Error> {
        self.store.session.execute_batch(&format!("{BACKGROUND_WRITE}; {statements}")).await
    }
}

/// Waits for the transactions that are writing to these tables now, because no read can include their rows before they
/// commit. Returns whether they have ended within the limit.
pub async fn await_writers(session: &Session, tables: &[TableName], limit: Duration) -> Result<bool, Error> {
    if tables.is_empty() {
        return Ok(true);
    }
    let deadline = Instant::now() + limit;
    let mut open = inspect::writers(session, tables).await?;
    while !open.is_empty() && Instant::now() < deadline {
        sleep(WRITERS_INTERVAL).await;
        let current = inspect::writers(session, tables).await?;
        open.retain(|writer| current.contains(writer));
    }
    Ok(open.is_empty())
}
