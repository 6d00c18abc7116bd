//! Advances the relay's [horizon](walpost_postgres::own_records::horizon) while it streams, and extends the ranges for pruning to
//! it.
//!
//! A sample pairs a transaction ID with a WAL position. It is stored only once the relay has settled all events before
//! that position.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use walpost_core::problem::Problem;
use walpost_core::wal::session::Session;
use walpost_core::wal::startup::ServerState;
use walpost_postgres::Error;
use walpost_postgres::client::sql;
use walpost_postgres::retention::dormant::Dormancy;

use super::continuity::Checker;
use crate::config::Settings;
use crate::operations::reconfiguring::switch;
use crate::operations::rows::origin::{self, Sample};
use crate::telemetry::status::SharedStatus;
use crate::telemetry::upkeep::Upkeep;

/// The time between two samples while events arrive, and while none do.
const INTERVAL: Duration = Duration::from_secs(5);
const IDLE_INTERVAL: Duration = Duration::from_mins(1);

/// A sample reads the catalog of every table and partition. The interval therefore grows with their number, by
/// one [`INTERVAL`] for this many.
const TABLES_PER_INTERVAL: usize = 100;

/// How often to check whether the relay has passed the sample. The first check waits too, for the first events.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// How long a stopping relay waits for a last sample, and for storing it.
const LAST_SAMPLE_LIMIT: Duration = Duration::from_secs(1);
const LAST_STORE_LIMIT: Duration = Duration::from_secs(3);

/// Keeps the horizon during one session.
pub(super) struct HorizonKeeper<'a> {
    sql: &'a sql::Session,
    settings: &'a Settings,
    server: &'a ServerState,
    checker: Checker<'a>,
    /// The samples that are not stored yet, oldest first.
    pending: Vec<Sample>,
    /// The number of open dead letters that was recorded last.
    open_dead_letters: Option<u64>,
    dormancy: Dormancy,
}

impl<'a> HorizonKeeper<'a> {
    pub(super) fn new(checker: Checker<'a>, server: &'a ServerState, first: Sample) -> Self {
        Self {
            sql: checker.sql,
            settings: checker.settings,
            server,
            checker,
            pending: vec![first],
            open_dead_letters: None,
            dormancy: Dormancy::default(),
        }
    }

    pub(super) async fn run(&mut self, status: &SharedStatus) -> Infallible {
        let message = "cannot store the relay's progress, so pruning may stop and a fill would repeat more rows";
        let mut upkeep = Upkeep::new(self.settings, status, "walpost.horizon", message);
        let mut sampled_at = Instant::now();
        let mut events_at_sample = None;
        let mut busy_interval = INTERVAL;
        loop {
            sleep(CHECK_INTERVAL).await;
            let Some((durable, open_dead_letters)) = status.durable() else { continue };
            self.record_dead_letters(open_dead_letters).await;
            if let Some(oldest) = self.pending.first() {
                if durable >= oldest.point.position {
                    // After an error, all ranges are extended.
                    let dormant = self.dormancy.leaves(self.sql, self.settings.name()).await.unwrap_or_default();
                    upkeep.record(self.store(oldest, open_dead_letters, &dormant).await.map_err(Problem::from));
                    self.pending.clear();
                }
                continue;
            }
            let events = status.lock().totals.counters.events;
            let interval = if events_at_sample == Some(events) { IDLE_INTERVAL } else { busy_interval };
            if sampled_at.elapsed() < interval {
                continue;
            }
            match origin::sample(self.sql, self.settings).await {
                Ok(sample) => {
                    sampled_at = Instant::now();
                    // An open transaction keeps the sample from covering the events so far.
                    events_at_sample = (sample.point.xid >= sample.point.next_xid).then_some(events);
                    busy_interval = interval_for(sample.tables());
                    self.pending.push(sample);
                }
                Err(error) => upkeep.record(Err(error.into())),
            }
        }
    }

    /// Takes a last sample, before the session stops reading.
    pub(super) async fn prepare_stop(&mut self) {
        self.sql.keep_facts();
        if let Ok(Ok(sample)) = timeout(LAST_SAMPLE_LIMIT, origin::sample(self.sql, self.settings)).await {
            self.pending.push(sample);
        }
    }

    /// Stores the latest sample that a stopped session has passed.
    pub(super) async fn finish(mut self, session: &Session) {
        // A stop must not hang because of the database.
        let _ = timeout(LAST_STORE_LIMIT, self.record_dead_letters(session.open_dead_letters())).await;
        if let Some(passed) = self.pending.iter().rfind(|sample| sample.point.position <= session.durable_position()) {
            // An earlier horizon is valid too.
            let _ = timeout(LAST_STORE_LIMIT, self.store(passed, session.open_dead_letters(), &BTreeSet::new())).await;
        } else {
            // After the stop, nothing could show that a change of the last seconds was harmless.
            let _ = timeout(LAST_STORE_LIMIT, self.checker.check(None, &BTreeSet::new())).await;
        }
    }

    async fn record_dead_letters(&mut self, count: u64) {
        if self.open_dead_letters != Some(count)
            && switch::record_dead_letters(self.sql, self.settings, count).await.is_ok()
        {
            self.open_dead_letters = Some(count);
        }
    }

    async fn store(&self, sample: &Sample, open_dead_letters: u64, dormant: &BTreeSet<u32>) -> Result<(), Error> {
        let Self { sql, settings, server, checker, .. } = *self;
        // A gap that is found later starts at the horizon, so the horizon must not pass the last complete check.
        let is_intact = checker.check(Some(sample.point.xid), dormant).await?;
        if !is_intact || !settings.checkpoint().is_beside_the_slot() {
            return Ok(());
        }
        // Another relay's prune can read the DLQ table, but not this relay's DLQ topic.
        let releases = open_dead_letters == 0 || settings.dead_letter().is_used_table();
        origin::store_horizon(sql, settings, server, sample, releases).await
    }
}

fn interval_for(tables: usize) -> Duration {
    let sets = u32::try_from(tables.div_ceil(TABLES_PER_INTERVAL)).unwrap_or(u32::MAX);
    INTERVAL.saturating_mul(sets).clamp(INTERVAL, IDLE_INTERVAL)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn interval_grows_with_the_tables_up_to_a_minute() {
        for (tables, seconds) in [(0, 5), (100, 5), (101, 10), (1_100, 55), (usize::MAX, 60)] {
            assert_eq!(interval_for(tables).as_secs(), seconds, "{tables}");
        }
    }
}
