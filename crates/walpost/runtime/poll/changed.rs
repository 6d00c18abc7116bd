//! Tracks the rows that changed between their read and their mark, and are therefore published again.
//!
//! A row that the application keeps updating is never marked. The relay then reports it, and reads its bucket less
//! often to limit the duplicates.

use std::collections::BTreeMap;
use std::time::Duration;

use walpost_core::codes;
use walpost_core::poll::Outcomes;
use walpost_core::problem::Problem;
use walpost_core::table::TableName;
use walpost_core::time::Moment;

/// The number of missed marks in a row from which a row counts as looping.
const LOOPING: u32 = 3;

/// The time between two reads of a bucket with a looping row.
const PAUSE: Duration = Duration::from_secs(1);

const LOG_INTERVAL: Duration = Duration::from_secs(30);

#[derive(Debug)]
struct Misses {
    bucket: u8,
    count: u32,
    last_at: Moment,
}

#[derive(Debug)]
pub(super) struct ChangedRows {
    table: TableName,
    /// How long a row is remembered. A claimed row is read again only after a lease.
    memory: Duration,
    /// By row ID.
    rows: BTreeMap<i64, Misses>,
    logged_at: Option<Moment>,
}

impl ChangedRows {
    pub(super) fn new(table: TableName, lease: Duration) -> Self {
        Self { table, memory: (lease + PAUSE) * 2, rows: BTreeMap::new(), logged_at: None }
    }

    /// Records a write. `changed` lists the published rows that it did not mark.
    pub(super) fn record(&mut self, outcomes: &[Outcomes], changed: &[i64], now: Moment) {
        if changed.is_empty() && self.rows.is_empty() {
            return;
        }
        let mut changed = changed.to_vec();
        changed.sort_unstable();
        for Outcomes { bucket, sent, .. } in outcomes {
            for id in sent {
                let earlier = self.rows.remove(id).map_or(0, |misses| misses.count);
                if changed.binary_search(id).is_ok() {
                    self.rows.insert(*id, Misses { bucket: *bucket, count: earlier + 1, last_at: now });
                }
            }
        }
        let Some(row) = changed.first() else { return };
        if self.logged_at.is_none_or(|at| now.since(at) >= LOG_INTERVAL) {
            self.logged_at = Some(now);
            tracing::warn!(
                code = "poll_row_changed",
                table = %self.table,
                row,
                rows = changed.len(),
                "rows changed after they were read, through an update, a table rewrite or a server restart; the relay \
                 reads and publishes them again"
            );
        }
    }

    pub(super) fn is_paused(&self, bucket: u8, now: Moment) -> bool {
        let is_recent = |misses: &Misses| now.since(misses.last_at) < PAUSE;
        self.rows.values().any(|misses| misses.bucket == bucket && misses.count >= LOOPING && is_recent(misses))
    }

    /// Returns why the relay is not ready, if a row is looping.
    pub(super) fn failure(&mut self, now: Moment) -> Option<Problem> {
        self.rows.retain(|_, misses| now.since(misses.last_at) < self.memory);
        let (id, _) = self.rows.iter().find(|(_, misses)| misses.count >= LOOPING)?;
        Some(
            Problem::new(
                codes::POLL_ROW_KEEPS_CHANGING,
                format!(
                    "row {id} of {} is published again and again, because it is updated each time before the relay can \
                     mark it",
                    self.table
                ),
            )
            .hint("stop updating unsent rows"),
        )
    }
}
