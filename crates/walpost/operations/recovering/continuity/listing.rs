//! Begins the ranges that a plan asks for, and reports the rows that they cannot prove.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::codes;
use walpost_core::continuity::{Listing, OutboxFacts, Records};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::lasting::{self, Lifetime, log_finding};
use walpost_core::problem::subject::Subject;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::continuity::{Lister, UnprovenRows, stored_periods, stored_ranges};

use super::{Continuity, Planned};
use crate::operations::rows::tables;
use crate::progress;

/// How long a relay may spend on the listings of one plan, because that can delay the start of the stream.
const LISTING_LIMIT: Duration = Duration::from_secs(5);

impl Continuity<'_> {
    /// Runs the listings of a plan whose writes are applied.
    pub(crate) async fn list(self, planned: &Planned) -> Result<(), PostgresError> {
        if planned.plan.listings.is_empty() {
            return Ok(());
        }
        let deadline = (!self.lists_all).then(|| Instant::now() + LISTING_LIMIT);
        let leaves: usize = planned.plan.listings.iter().map(|listing| listing.unlisted.len()).sum();
        let bar = self.lists_all.then(|| progress::start("tables and partitions recorded", Some(leaves as u64)));
        let count_leaf = || {
            if let Some(bar) = &bar {
                bar.inc(1);
            }
        };
        let relay = self.settings.name();
        let (periods, ranges) = tokio::try_join!(stored_periods(self.sql, relay), stored_ranges(self.sql, relay))?;
        let records = &Records { periods, ranges, ..Records::default() };
        for (configured, outbox) in self.settings.outboxes().iter().zip(&planned.catalog.outboxes) {
            let Some(listing) = planned.plan.listings.iter().find(|listing| listing.table == outbox.table) else {
                continue;
            };
            // Another process may have ended the period since.
            let Some(period) = records.period(&outbox.table).filter(|period| outbox.is_unchanged_in(period)) else {
                continue;
            };
            let id_column = &tables::id_path(configured);
            let checked_at = planned.catalog.read_at;
            let before = &planned.stored.records;
            let is_first = before.ranges.iter().flatten().all(|range| Some(range.outbox) != outbox.relation);
            let store = self.store();
            let lister = Lister { store, records, outbox, period, id_column, checked_at, deadline, is_first };
            let unproven = lister.run(listing, count_leaf).await?;
            // Setup reports the rows that an outbox has when the relay first follows it.
            if is_first {
                continue;
            }
            for rows in unproven {
                report(before, outbox, listing, rows);
            }
        }
        Ok(())
    }
}

fn report(before: &Records, outbox: &OutboxFacts, listing: &Listing, rows: UnprovenRows<'_>) {
    let has_new_scope = before.has_changed_scope(outbox);
    let is_explained = listing.explained.contains(&rows.leaf.id);
    let message = if has_new_scope {
        "the earlier rows are unproven, because the sink type, a filter, the ID column or the server has changed"
    } else if is_explained {
        "some rows are unproven, because the table or its publication has changed"
    } else if rows.leaf.name == outbox.table {
        "some rows may have missed the stream, because the relay did not follow the table for a while"
    } else {
        "some rows may have missed the stream, because the relay did not follow their partition from its start"
    };
    let table = &outbox.table;
    let hint = Hint::new("pruning keeps them; for the ways to verify or remove them, run: ")
        .walpost("prune --older-than published");
    let finding = Finding::warning(codes::ROWS_UNPROVEN, Subject::outbox(table), message, hint);
    let partition = (rows.leaf.name != *table).then(|| rows.leaf.name.to_string());
    log_finding!(&finding, %table, partition, rows = rows.count);
    // After a deliberate change, nothing is wrong with the stream. Only a prune cares, and it says so itself.
    if !has_new_scope && !is_explained {
        lasting::show(finding, Lifetime::HOUR);
    }
}
