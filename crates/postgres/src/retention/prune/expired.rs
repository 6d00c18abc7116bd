//! Finds the rows that a prune removes, and divides them into batches.

use std::collections::VecDeque;

use super::Pruner;
use super::batch::Batch;
use crate::bounds::{Bounds, MAX_LEAVES};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::field;

/// A row that was found.
#[derive(Debug)]
struct Found {
    /// Its `ctid` and its event ID, as literals.
    place: String,
    id: String,
    leaf: u32,
}

/// The rows that a prune has not put into a batch yet.
#[derive(Debug)]
pub struct Expired<'a> {
    pruner: &'a Pruner<'a>,
    bounds: Bounds,
    /// The conditions for the parts of the outbox that are still to be searched.
    parts: VecDeque<String>,
    /// Whether the cursor may have further rows.
    is_open: bool,
    fetched: VecDeque<Found>,
}

impl Pruner<'_> {
    /// Prepares the search for the rows to delete.
    pub async fn expired(&self) -> Result<Expired<'_>, Error> {
        let mut bounds = Bounds::default();
        if self.table.is_partitioned {
            bounds = Bounds::of_table(self.session, self.table.id).await?;
        }
        let parts = bounds.split(&self.parts).into();
        Ok(Expired { pruner: self, bounds, parts, is_open: false, fetched: VecDeque::new() })
    }
}

impl Expired<'_> {
    /// Takes up to `limit` rows. Returns `None` if no rows are left.
    pub async fn next_batch(&mut self, limit: u64) -> Result<Option<Batch>, Error> {
        self.fetch(limit).await?;
        let mut leaves = Vec::new();
        let mut places = Vec::new();
        let mut ids = Vec::new();
        while let Some(row) = self.fetched.pop_front() {
            if !leaves.contains(&row.leaf) {
                if leaves.len() == MAX_LEAVES {
                    self.fetched.push_front(row);
                    break;
                }
                leaves.push(row.leaf);
            }
            places.push(row.place);
            ids.push(row.id);
        }
        if places.is_empty() {
            return Ok(None);
        }
        let places = format!("ARRAY[{}]", places.join(","));
        let ids = format!("ARRAY[{}]", ids.join(","));
        if self.pruner.table.is_partitioned {
            return Ok(Some(Batch::of(self.rows_in_partitions(&leaves, &places, &ids))));
        }
        Ok(Some(Batch::of(self.pruner.found_rows(&places, &ids))))
    }

    /// Reads from the server until `limit` rows are here, or none are left.
    async fn fetch(&mut self, limit: u64) -> Result<(), Error> {
        loop {
            let wanted = limit.saturating_sub(self.fetched.len() as u64);
            if wanted == 0 {
                return Ok(());
            }
            if !self.is_open {
                let Some(part) = self.parts.pop_front() else { return Ok(()) };
                self.pruner.find_among(&part).await?;
            }
            let rows = self.pruner.session.query(&format!("FETCH {wanted} FROM expired"), &[]).await?;
            self.is_open = rows.len() as u64 == wanted;
            for row in rows {
                self.fetched.push_back(Found {
                    place: quote_literal(field(&row, "place")?),
                    id: quote_literal(field(&row, "id")?),
                    leaf: field(&row, "leaf")?,
                });
            }
        }
    }

    /// Like [`Pruner::found_rows`]. The server copies a statement's conditions for each partition, but not its
    /// subqueries, so the arrays are in those. That also keeps the planner from preferring an index to the places.
    fn rows_in_partitions(&self, leaves: &[u32], places: &str, ids: &str) -> String {
        let Pruner { target, id, .. } = self.pruner;
        format!(
            "{target} WHERE {} AND o.ctid = ANY ((SELECT {places}::text[]::tid[])::tid[])
             AND (SELECT {id} = ANY ({ids}::text[]) AND {})",
            self.bounds.select(leaves),
            self.pruner.is_prunable()
        )
    }
}
