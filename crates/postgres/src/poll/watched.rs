//! Unstable: only walpost's own crates may use this path.
//!
//! Lists the failed and parked rows of a table without triggers, so that their removal can be noticed.
//!
//! Such rows stay for long, so a job that deletes by age is likely to remove them. The statistics count the update that
//! parked a row like one that marked it as sent. The list is an observation in `walpost.publisher`:
//!
//! - `ids` are the rows. walpost takes a row off the list before it marks or deletes it, so a missing one is lost.
//! - `period` names the last start of a relay. An earlier release sends rows without taking them off, so
//!   the IDs count only until the next start.
//! - `file` names the table's file. After a `TRUNCATE`, and in a new table, other rows can have the listed IDs.
//! - `lost` is the number of rows that were found missing.

use std::collections::BTreeSet;

use super::sql::Sql;
use super::{Columns, PolledTable};
use crate::catalog_sql::oid_of;
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session};
use crate::objects::RelayTable;

/// The observation's name, which is part of a stored format.
pub const WATCHED_ROWS: &str = "watched_rows_1";

/// A job that deletes by age begins with the lowest IDs.
const MAX_ROWS: u32 = 1000;

const PERIOD: &str = "extract(epoch FROM publisher.started_at)::text";

/// The list of one table.
#[derive(Debug)]
pub struct Watched<'a> {
    session: &'a Session,
    table: &'a PolledTable,
}

impl<'a> Watched<'a> {
    /// Prepares the statements, and runs none.
    #[must_use]
    pub fn new(session: &'a Session, table: &'a PolledTable) -> Self {
        Self { session, table }
    }

    /// Waits until no lock keeps the session from reading the table or a partition.
    ///
    /// A change of the list gives up after a second, which is too soon for walpost to report who holds the lock. A start
    /// or a command therefore calls this first.
    pub async fn wait_for_table(&self) -> Result<(), Error> {
        self.session.execute_batch(&format!("SELECT FROM {} LIMIT 0", self.table.sql.table)).await
    }

    /// Returns the number of listed rows that have disappeared.
    pub async fn lost(&self) -> Result<u64, Error> {
        if !RelayTable::Publisher.is_usable(self.session).await? {
            return Ok(0);
        }
        let query = format!("SELECT {} FROM walpost.publisher WHERE {}", self.lost_of(&listed()), self.is_own());
        self.session.text_rows(&query).await?.first().map_or(Ok(0), |row| row.number(0))
    }

    /// Adds rows that the relay has just failed or parked.
    pub async fn add(&self, ids: &[i64]) -> Result<BTreeSet<i64>, Error> {
        self.store(&listed(), &format!("UNION SELECT unnest({})", array(ids))).await
    }

    /// Takes off the rows that the relay is about to mark as sent.
    pub async fn remove(&self, ids: &[i64]) -> Result<BTreeSet<i64>, Error> {
        self.store(&listed(), &format!("EXCEPT SELECT unnest({})", array(ids))).await
    }

    /// Takes off the rows that walpost deletes, whether or not they are gone already.
    pub async fn excuse(&self, ids: &[i64]) -> Result<BTreeSet<i64>, Error> {
        self.store(&format!("{} EXCEPT SELECT unnest({})", listed(), array(ids)), "").await
    }

    /// Adds all failed and parked rows, as far as the list has room.
    pub async fn update(&self) -> Result<BTreeSet<i64>, Error> {
        let Sql { table, may_block, columns: Columns { id, .. }, .. } = &self.table.sql;
        // The sum keeps the planner from walking the primary key through all sent rows.
        let blocked = format!("SELECT {id}::int8 FROM {table} WHERE {may_block} ORDER BY {id} + 0 LIMIT {MAX_ROWS}");
        self.store(&listed(), &format!("UNION ({blocked})")).await
    }

    /// Counts the missing ones among the `listed` rows as lost, keeps those that are still unsent, and applies a set
    /// operation. Returns the new list. The relay's record is locked first, so that the statement sees every listed
    /// row.
    async fn store(&self, listed: &str, operation: &str) -> Result<BTreeSet<i64>, Error> {
        if !RelayTable::Publisher.is_usable(self.session).await? {
            return Ok(BTreeSet::new());
        }
        let Sql { is_open, is_dead, columns: Columns { id, .. }, .. } = &self.table.sql;
        let unsent = format!("SELECT {id}::int8 {} AND (({is_open}) OR {is_dead}) IS TRUE", self.remaining(listed));
        let is_own = self.is_own();
        let statements = format!(
            "{BACKGROUND_WRITE};
             SELECT FROM walpost.publisher WHERE {is_own} FOR UPDATE;
             WITH walpost_new AS (
                 SELECT ARRAY({unsent} {operation} ORDER BY 1 LIMIT {MAX_ROWS}) AS ids, {lost} AS lost,
                        {PERIOD} AS period, {file} AS file
                 FROM walpost.publisher WHERE {is_own}
             ), walpost_stored AS (
                 UPDATE walpost.publisher SET observed = observed || jsonb_build_object('{WATCHED_ROWS}', walpost_new)
                 FROM walpost_new
                 WHERE {is_own} AND (jsonb_exists(observed, '{WATCHED_ROWS}') OR cardinality(ids) > 0)
             )
             SELECT unnest(ids) FROM walpost_new",
            lost = self.lost_of(listed),
            file = self.file(),
        );
        let mut ids = BTreeSet::new();
        for row in self.session.text_rows(&statements).await? {
            ids.extend(row.text(0).and_then(|id| id.parse::<i64>().ok()));
        }
        Ok(ids)
    }

    fn is_own(&self) -> String {
        format!("source = {}", quote_literal(&format!("table {}", self.table.outbox.table)))
    }

    fn file(&self) -> String {
        let oid = oid_of(&self.table.outbox.table);
        format!("concat({oid}, ' ', pg_relation_filenode({oid}))")
    }

    /// Returns the clauses that select the listed rows. A rewrite changes the file too, but leaves them blocked.
    fn remaining(&self, listed: &str) -> String {
        let Sql { table, may_block, columns: Columns { id, .. }, .. } = &self.table.sql;
        let is_same_file = format!("{} = {}", member("file"), self.file());
        format!("FROM {table} WHERE {id} = ANY (ARRAY({listed})) AND ({is_same_file} OR {may_block}) IS TRUE")
    }

    fn lost_of(&self, listed: &str) -> String {
        let earlier = format!("coalesce(({})::int8, 0)", member("lost"));
        format!("{earlier} + cardinality(ARRAY({listed})) - (SELECT count(*) {})", self.remaining(listed))
    }
}

fn member(name: &str) -> String {
    format!("publisher.observed #>> '{{{WATCHED_ROWS},{name}}}'")
}

/// Returns a query for the listed IDs.
fn listed() -> String {
    format!(
        "SELECT jsonb_array_elements_text(publisher.observed #> '{{{WATCHED_ROWS},ids}}')::int8 WHERE {} = {PERIOD}",
        member("period")
    )
}

fn array(ids: &[i64]) -> String {
    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
    format!("'{{{}}}'::int8[]", ids.join(","))
}
