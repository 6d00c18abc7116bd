//! Begins ranges by listing the rows that no earlier range proves.
//!
//! This reads the outbox, so it is no part of a plan's transaction. A relay stops at a deadline, and its next plan asks
//! for the leaves that it has not listed.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use walpost_core::continuity::{Leaf, Listing, OutboxFacts, Period, Range, Records, ServerPoint};
use walpost_core::table::TableName;

use super::RecordStore;
use super::apply::{RANGE_COLUMNS, has_id};
use crate::admin::inspect;
use crate::bounds::Bounds;
use crate::client::error::Error;
use crate::client::identifier::{quote_literal, quote_table};
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::dlq::deferred::unlisted_entries;
use crate::json_fields::ColumnPath;
use crate::json_fields::event_id;
use crate::objects::RelayTable;
use crate::retention::range::{Ranges, hashed};
use crate::xid;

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
    pub id_column: &'a ColumnPath,
    /// When the facts about the outbox were read.
    pub checked_at: ServerPoint,
    /// No leaf is read after this time.
    pub deadline: Option<Instant>,
    /// Whether the relay has had no range of this outbox before.
    pub is_first: bool,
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

/// What the statements for all leaves have in common.
#[derive(Debug)]
struct Shared {
    /// The leaves that the role can read by their own names. It reads the others through the outbox.
    readable: Vec<u32>,
    bounds: Bounds,
    except_deferred: String,
}

impl<'a> Lister<'a> {
    /// Begins the ranges, and returns the rows that they cannot prove. It calls `on_leaf` after each new range.
    pub async fn run(&self, listing: &Listing, on_leaf: impl Fn()) -> Result<Vec<UnprovenRows<'a>>, Error> {
        if listing.is_new_period {
            self.note_empty_table().await?;
        }
        if self.records.ranges.is_none() {
            return Ok(Vec::new());
        }
        let fitting = self.that_may_fit(&listing.incomplete).await?;
        let ids = [fitting.as_slice(), &listing.unlisted].concat();
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let shared = self.read_shared(&ids).await?;
        let unproven = self.begin_all(&self.leaves(&listing.unlisted), &shared, on_leaf).await?;
        for leaf in self.leaves(&fitting) {
            if self.is_late() {
                break;
            }
            self.list_again(leaf, &shared).await?;
        }
        Ok(unproven)
    }

    /// Returns the leaves with these OIDs, the newest first. A new one is the most likely to get rows meanwhile, and
    /// those would count as old.
    fn leaves(&self, ids: &[u32]) -> Vec<&'a Leaf> {
        self.outbox.leaves.iter().rev().filter(|leaf| ids.contains(&leaf.id)).collect()
    }

    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    async fn read_shared(&self, leaves: &[u32]) -> Result<Shared, Error> {
        const READABLE: &str = "
            SELECT id FROM unnest($1::oid[]) AS id
            WHERE has_table_privilege(id, 'SELECT') AND NOT row_security_active(id)
              AND has_schema_privilege((SELECT relnamespace FROM pg_class WHERE oid = id), 'USAGE')";
        let session = self.store.session;
        let (readable, bounds, except_deferred) = tokio::join!(
            async { session.query_values(READABLE, &[&leaves]).await },
            Bounds::of_leaves(session, leaves),
            self.except_deferred()
        );
        let bounds = match bounds {
            // A partition is locked. Without their constraints, the statements read all partitions, or fail too.
            Err(Error::Server { .. }) => Bounds::default(),
            bounds => bounds?,
        };
        Ok(Shared { readable: readable?, bounds, except_deferred: except_deferred? })
    }

    /// Begins a range for each leaf, in one round trip each.
    async fn begin_all(
        &self,
        leaves: &[&'a Leaf],
        shared: &Shared,
        on_leaf: impl Fn(),
    ) -> Result<Vec<UnprovenRows<'a>>, Error> {
        let names: Vec<TableName> = leaves.iter().map(|leaf| leaf.name.clone()).collect();
        let has_no_old_writer = await_writers(self.store.session, &names, WRITERS_LIMIT).await?;
        let mut listed = Vec::new();
        let mut unproven = Vec::new();
        let mut unreached = Vec::new();
        for &leaf in leaves {
            if self.is_late() {
                unreached.push(leaf);
                continue;
            }
            match self.list(leaf, shared, has_no_old_writer, Incomplete::Stored).await {
                Ok(()) => listed.push(leaf),
                // The leaf is too large or locked, or the role cannot read it.
                Err(Error::Server { .. }) => {
                    self.begin_without_list(&[leaf]).await?;
                    unproven.push(UnprovenRows { leaf, count: None });
                }
                Err(error) => return Err(error),
            }
            on_leaf();
        }
        // A later plan would take the old rows of these leaves for ones that have missed the stream, and the rows until
        // then for old ones. It adds a list to a range without one.
        if self.is_first && !unreached.is_empty() {
            self.begin_without_list(&unreached).await?;
        }
        let counts = self.count_listed(&listed).await?;
        for leaf in listed {
            let count = counts.get(&leaf.id).copied().filter(|count| *count < MAX_LISTED);
            if count != Some(0) {
                unproven.push(UnprovenRows { leaf, count });
            }
        }
        Ok(unproven)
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

    /// Returns those of some leaves that the role can read, and that seem small enough for a complete list.
    async fn that_may_fit(&self, leaves: &[u32]) -> Result<Vec<u32>, Error> {
        // After a reset, the statistics count no rows until a vacuum. The planner's estimate survives that.
        const QUERY: &str = "
            SELECT id FROM unnest($1::oid[]) AS id
            WHERE has_table_privilege($2::oid, 'SELECT')
              AND CASE WHEN pg_stat_get_live_tuples(id) > 0 OR pg_stat_get_tuples_deleted(id) > 0
                       THEN pg_stat_get_live_tuples(id)
                       ELSE (SELECT reltuples::int8 FROM pg_class WHERE oid = id) END < $3";
        if leaves.is_empty() {
            return Ok(Vec::new());
        }
        self.store.session.query_values(QUERY, &[&leaves, &self.outbox.relation, &MAX_LISTED]).await
    }

    /// Begins a range with a complete list, if the rows that prevented one are gone. Without a time column, an
    /// incomplete range proves nothing after a restart of the server or a wraparound.
    async fn list_again(&self, leaf: &Leaf, shared: &Shared) -> Result<(), Error> {
        if !await_writers(self.store.session, std::slice::from_ref(&leaf.name), WRITERS_LIMIT).await? {
            return Ok(());
        }
        match self.list(leaf, shared, true, Incomplete::Discarded).await {
            Err(Error::Server { .. }) => Ok(()),
            result => result,
        }
    }

    /// Lists the unproven rows of a leaf, and stores a range with that list.
    ///
    /// A complete list has every row that is older than both the running transactions and the earlier ranges, unless a
    /// deferred row was taken off it. The range then starts there, so that no later read needs the list for those rows.
    async fn list(
        &self,
        leaf: &Leaf,
        shared: &Shared,
        has_no_old_writer: bool,
        incomplete: Incomplete,
    ) -> Result<(), Error> {
        let stores_any = incomplete == Incomplete::Stored;
        let id = event_id(self.id_column);
        let mut earlier = Ranges::default();
        let mut replaced = Vec::new();
        let mut earliest_xid = i64::MAX;
        for range in self.records.ranges_in_scope(self.outbox) {
            if range.is_of(leaf) && range.is_complete {
                earlier.add(&range, false);
                replaced.extend(range.id);
                earliest_xid = earliest_xid.min(range.from_xid);
            }
        }
        // Through the outbox, the server would read all partitions of a hash partitioning.
        let is_readable = shared.readable.contains(&leaf.id);
        let source = quote_table(if is_readable { &leaf.name } else { &self.outbox.table });
        let mut sees_all_rows = has_no_old_writer.to_string();
        if is_readable {
            // Another table may have taken the leaf's name since the catalog was read.
            sees_all_rows += &format!(" AND {}::regclass = '{}'::oid", quote_literal(&source), leaf.id);
        }
        let statements = format!(
            "SET LOCAL statement_timeout = '{LIST_TIMEOUT}'; SET LOCAL row_security = off;
             LOCK TABLE ONLY {outbox} IN ACCESS SHARE MODE;
             WITH listed AS (
                 SELECT {hash} AS hash FROM {source} AS o WHERE {is_in_leaf} AND NOT ({is_proven}) LIMIT {MAX_LISTED}
             ), unproven AS (
                 SELECT ARRAY(TABLE listed {except_deferred}) AS ids, count(*) AS row_count,
                        count(*) < {MAX_LISTED} AND {sees_all_rows} AS is_all
                 FROM listed
             ), replaced AS (
                 DELETE FROM walpost.coverage_range WHERE {is_replaced} AND (SELECT is_all FROM unproven)
             )
             INSERT INTO walpost.coverage_range ({RANGE_COLUMNS})
             SELECT {key},
                    CASE WHEN NOT is_all THEN pg_current_xact_id()::text::int8
                         WHEN row_count > 0 AND row_count = cardinality(ids) THEN least({oldest_running}, {earliest_xid})
                         ELSE 0 END,
                    {checked_xid}, clock_timestamp(), ids, is_all, false
             FROM unproven WHERE is_all OR {stores_any}",
            outbox = quote_table(&self.outbox.table),
            hash = hashed(&id),
            is_in_leaf = shared.bounds.select(&[leaf.id]),
            is_proven = earlier.contain_row(&id),
            except_deferred = shared.except_deferred,
            is_replaced = has_id(&replaced),
            key = self.key(leaf),
            oldest_running = xid::OLDEST_RUNNING,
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

    async fn begin_without_list(&self, leaves: &[&Leaf]) -> Result<(), Error> {
        let mut ranges = Vec::new();
        for leaf in leaves {
            ranges.push(format!(
                "({}, pg_current_xact_id()::text::int8, {}, clock_timestamp(), '{{}}', false, false)",
                self.key(leaf),
                self.checked_at.xid
            ));
        }
        self.write(&format!("INSERT INTO walpost.coverage_range ({RANGE_COLUMNS}) VALUES {}", ranges.join(", "))).await
    }

    /// Returns the length of the newest list of each leaf.
    async fn count_listed(&self, leaves: &[&Leaf]) -> Result<BTreeMap<u32, i64>, Error> {
        const QUERY: &str = "
            SELECT leaf, cardinality(unproven_ids)::int8 AS count FROM walpost.coverage_range
            WHERE id IN (SELECT max(id) FROM walpost.coverage_range WHERE relay = $1 AND leaf = ANY ($2) GROUP BY leaf)";
        let mut counts = BTreeMap::new();
        if leaves.is_empty() {
            return Ok(counts);
        }
        let ids: Vec<u32> = leaves.iter().map(|leaf| leaf.id).collect();
        for row in self.store.session.query(QUERY, &[&self.store.relay, &ids]).await? {
            counts.insert(field(&row, "leaf")?, field(&row, "count")?);
        }
        Ok(counts)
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
