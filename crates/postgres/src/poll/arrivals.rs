//! Notices the new rows of a polled table, without marking or locking any.
//!
//! IDs are not in commit order, so each call lists the newest IDs again and compares them with those that it has seen.

use std::collections::BTreeSet;

use super::PolledTable;
use super::sql::{Sql, array, opaque};
use crate::client::error::Error;
use crate::client::sql::Session;
use crate::snapshot::stored::{RowQuery, StoredRow};

/// The newest IDs that a table has had.
#[derive(Debug)]
pub struct Arrivals {
    sql: Sql,
    seen: BTreeSet<i64>,
    /// No row with this ID or a lower one is noticed.
    floor: Option<i64>,
}

impl Arrivals {
    /// A row is missed if this many rows with higher IDs commit before it.
    pub const WINDOW: usize = 10_000;

    /// Notes the rows that the table has now.
    pub async fn start(session: &Session, table: &PolledTable) -> Result<Self, Error> {
        let mut arrivals = Self { sql: table.sql.clone(), seen: BTreeSet::new(), floor: None };
        arrivals.list(session, "DESC").await?;
        Ok(arrivals)
    }

    /// Makes a query select only the events up to the newest that has arrived. Among them can be a row that has
    /// committed since, so pass the IDs of the result to [`Self::pass_over`].
    pub fn restrict(&self, query: &mut RowQuery) {
        let has_arrived = match self.seen.last() {
            Some(newest) => format!("{} <= {newest}", self.sql.columns.id),
            None => "false".to_owned(),
        };
        query.conditions.extend([has_arrived, self.is_event()]);
    }

    /// Keeps a row from counting as new.
    pub fn pass_over(&mut self, id: i64) {
        if self.floor.is_none_or(|floor| id > floor) {
            self.seen.insert(id);
        }
    }

    /// Returns the IDs that are new since the last call, in order.
    pub async fn next_ids(&mut self, session: &Session) -> Result<Vec<i64>, Error> {
        self.list(session, "ASC").await
    }

    /// Reads those rows with these IDs that the query selects.
    pub async fn read(&self, session: &Session, mut query: RowQuery, ids: &[i64]) -> Result<Vec<StoredRow>, Error> {
        let has_id = format!("{} = ANY ({})", self.sql.columns.id, opaque(&array(ids.iter().copied())));
        query.conditions.extend([has_id, self.is_event()]);
        query.fetch(session).await
    }

    /// No relay publishes a row with another status.
    fn is_event(&self) -> String {
        let Sql { is_open, is_sent, is_dead, .. } = &self.sql;
        format!("({is_open}) OR ({is_sent}) OR ({is_dead})")
    }

    async fn list(&mut self, session: &Session, direction: &str) -> Result<Vec<i64>, Error> {
        let id = &self.sql.columns.id;
        let is_watched = self.floor.map_or("IS NOT NULL".to_owned(), |floor| format!("> {floor}"));
        let limit = 2 * Self::WINDOW;
        let query = format!(
            "SELECT {id} FROM {} WHERE {id} {is_watched} ORDER BY {id} {direction} LIMIT {limit}",
            self.sql.table
        );
        let rows = session.text_rows(&query).await?;
        let mut ids = rows.iter().map(|row| row.number(0)).collect::<Result<Vec<i64>, _>>()?;
        ids.retain(|id| self.seen.insert(*id));
        while self.seen.len() > Self::WINDOW {
            self.floor = self.seen.pop_first();
        }
        Ok(ids)
    }
}
