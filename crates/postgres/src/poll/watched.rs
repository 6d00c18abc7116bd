//! Unstable: only walpost's own crates may use this path.
//!
//! Lists the failed and parked rows of a table without triggers, so that their removal can be noticed.
//!
//! Such rows stay for long, so a job that deletes by age is likely to remove them. The statistics count the update that
//! parked a row like one that marked it as sent. The list is an observation in `walpost.publisher`:
//!
//! - `ids` are the rows. walpost takes a row off the list before it marks or deletes it, so a missing one is lost.
//! - `period` names the table and the last start of a relay. An earlier release sends rows without taking them off, so
//!   the IDs count only until the next start.
//! - `lost` is the number of rows that were found missing.

use std::collections::BTreeSet;

use super::sql::{Sql, oid_of};
use super::{Columns, PolledTable};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session};
use crate::objects::RelayTable;

/// The observation's name, which is part of a stored format.
pub const WATCHED_ROWS: &str = "watched_rows_1";

/// A job that deletes by age begins with the lowest IDs.
const MAX_ROWS: u32 = 1000;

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

    /// Returns the number of listed rows that have disappeared.
    pub async fn lost(&self) -> Result<u64, Error> {
        if !RelayTable::Publisher.is_usable(self.session).await? {
            return Ok(0);
        }
        let query = format!("SELECT {} FROM walpost.publisher WHERE {}", self.lost_now(), self.is_own());
        self.session.text_rows(&query).await?.first().map_or(Ok(0), |row| row.number(0))
    }

    /// Adds rows that the relay has just failed or parked.
    pub async fn add(&self, ids: &[i64]) -> Result<BTreeSet<i64>, Error> {
        self.store(&format!("{} UNION SELECT unnest({})", self.listed(), array(ids)), &stored_loss()).await
    }

    /// Takes off the rows that walpost is about to mark or delete.
    pub async fn remove(&self, ids: &[i64]) -> Result<BTreeSet<i64>, Error> {
        self.store(&format!("{} EXCEPT SELECT unnest({})", self.listed(), array(ids)), &stored_loss()).await
    }

    /// Counts the missing rows as lost, keeps those that are still unsent, and adds the other failed and parked rows.
    pub async fn update(&self) -> Result<BTreeSet<i64>, Error> {
        let Sql { table, is_open, is_dead, may_block, columns: Columns { id, .. }, .. } = &self.table.sql;
        let unsent = format!(
            "SELECT {id}::int8 FROM {table} WHERE {id} = ANY (ARRAY({})) AND (({is_open}) OR {is_dead}) IS TRUE",
            self.listed()
        );
        // The sum keeps the planner from walking the primary key through all sent rows.
        let blocked = format!("SELECT {id}::int8 FROM {table} WHERE {may_block} ORDER BY {id} + 0 LIMIT {MAX_ROWS}");
        self.store(&format!("{unsent} UNION ({blocked})"), &self.lost_now()).await
    }

    /// Replaces the list, and returns it. The row is locked first, so that the statement sees every listed row.
    async fn store(&self, ids: &str, lost: &str) -> Result<BTreeSet<i64>, Error> {
        if !RelayTable::Publisher.is_usable(self.session).await? {
            return Ok(BTreeSet::new());
        }
        let is_own = self.is_own();
        let statements = format!(
            "{BACKGROUND_WRITE};
             SELECT FROM walpost.publisher WHERE {is_own} FOR UPDATE;
             WITH walpost_new AS (
                 SELECT ARRAY({ids} ORDER BY 1 LIMIT {MAX_ROWS}) AS ids, {lost} AS lost, {period} AS period
                 FROM walpost.publisher WHERE {is_own}
             ), walpost_stored AS (
                 UPDATE walpost.publisher SET observed = observed || jsonb_build_object('{WATCHED_ROWS}', walpost_new)
                 FROM walpost_new
                 WHERE {is_own} AND (jsonb_exists(observed, '{WATCHED_ROWS}') OR cardinality(ids) > 0)
             )
             SELECT unnest(ids) FROM walpost_new",
            period = self.period(),
        );
        let mut listed = BTreeSet::new();
        for row in self.session.text_rows(&statements).await? {
            listed.extend(row.text(0).and_then(|id| id.parse::<i64>().ok()));
        }
        Ok(listed)
    }

    fn is_own(&self) -> String {
        format!("source = {}", quote_literal(&format!("table {}", self.table.outbox.table)))
    }

    fn period(&self) -> String {
        format!("concat({}, ' ', extract(epoch FROM publisher.started_at))", oid_of(&self.table.outbox.table))
    }

    /// Returns a query for the listed IDs.
    fn listed(&self) -> String {
        format!(
            "SELECT jsonb_array_elements_text(publisher.observed #> '{{{WATCHED_ROWS},ids}}')::int8
             WHERE publisher.observed #>> '{{{WATCHED_ROWS},period}}' = {}",
            self.period()
        )
    }

    fn lost_now(&self) -> String {
        let Sql { table, columns: Columns { id, .. }, .. } = &self.table.sql;
        let listed = format!("ARRAY({})", self.listed());
        format!(
            "{} + cardinality({listed}) - (SELECT count(*) FROM {table} WHERE {id} = ANY ({listed}))",
            stored_loss()
        )
    }
}

fn stored_loss() -> String {
    format!("coalesce((publisher.observed #>> '{{{WATCHED_ROWS},lost}}')::int8, 0)")
}

fn array(ids: &[i64]) -> String {
    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
    format!("'{{{}}}'::int8[]", ids.join(","))
}
