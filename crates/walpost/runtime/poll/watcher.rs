//! Keeps the [list of failed and parked rows](walpost_postgres::poll::watched) up to date.
//!
//! A failure here never stops the delivery. The next sweep corrects the list.

use std::collections::BTreeSet;

use walpost_core::diagnostics::failure::chain;
use walpost_core::poll::Outcomes;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql::Session;
use walpost_postgres::poll::removals::{records_removals, shift_limit};
use walpost_postgres::poll::watched::Watched;
use walpost_postgres::poll::write::Written;
use walpost_postgres::poll::{PolledTable, Sweep};

#[derive(Debug, Default)]
pub(super) struct Watcher {
    /// The list as this instance last saw it, so that an ordinary write needs no further statement.
    listed: BTreeSet<i64>,
    /// The dead, parked and retrying rows when the list was last updated.
    counts: Option<[u64; 3]>,
    /// Whether triggers record the removed rows instead.
    has_triggers: bool,
}

impl Watcher {
    pub(super) async fn before_write(&mut self, sql: &Session, table: &PolledTable, all: &[Outcomes]) {
        if self.listed.is_empty() {
            return;
        }
        let sent = all.iter().flat_map(|outcomes| &outcomes.sent);
        let ids: Vec<i64> = sent.filter(|id| self.listed.contains(id)).copied().collect();
        if !ids.is_empty() {
            self.keep(Watched::new(sql, table).remove(&ids).await);
        }
    }

    pub(super) async fn after_write(
        &mut self,
        sql: &Session,
        table: &PolledTable,
        all: &[Outcomes],
        written: &Written,
    ) {
        let mut ids = Vec::new();
        for outcomes in all.iter().filter(|outcomes| !written.fenced.contains(&outcomes.bucket)) {
            ids.extend(&outcomes.parked);
            ids.extend(outcomes.failed.iter().map(|failed| failed.id));
        }
        if ids.is_empty() || self.has_triggers {
            return;
        }
        let updates = i64::try_from(ids.len()).unwrap_or_default();
        let work = async {
            shift_limit(sql, table, -updates).await?;
            Watched::new(sql, table).add(&ids).await
        };
        self.keep(work.await);
    }

    /// Updates the list when the counts have changed, as after a replay, a delete or the work of another instance.
    pub(super) async fn after_sweep(&mut self, sql: &Session, table: &PolledTable, sweep: &Sweep) {
        let counts = Some([sweep.dead, sweep.parked, sweep.retrying]);
        // A sweep that has released rows has counted nothing.
        if sweep.released > 0 || std::mem::replace(&mut self.counts, counts) == counts {
            return;
        }
        let work = async {
            self.has_triggers = records_removals(sql, table).await?;
            if self.has_triggers { Ok(BTreeSet::new()) } else { Watched::new(sql, table).update().await }
        };
        let listed = work.await;
        self.keep(listed);
    }

    fn keep(&mut self, listed: Result<BTreeSet<i64>, PostgresError>) {
        match listed {
            Ok(listed) => self.listed = listed,
            Err(error) => {
                self.counts = None;
                tracing::debug!(error = chain(&error), "cannot update the list of failed and parked rows");
            }
        }
    }
}
