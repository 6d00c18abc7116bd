//! Builds the SQL condition that a row was inserted while the relay followed its table.
//!
//! The time column only decides when a row expires. The proof that it was published rests on its transaction ID
//! (`xmin`).
//!
//! - **A stored transaction ID** counts only on the timeline on which the relay recorded it, or on a descendant that
//!   forked later. After `pg_upgrade`, a dump or a move by logical replication, the older rows are unproven. A polled
//!   row's status is proof on any server.
//! - **PostgreSQL's statistics** show updates and deletes only for a period in which the relay has seen no reset. A
//!   crash and a promotion reset them. Older rows of a filtered table are then unproven, and a replay does not trust
//!   their commit times.
//! - **A drop** is recorded in `walpost.dropped`. The record survives a rename of the table and the expiry of the dead
//!   letter. A prune without an archive removes it with its row. The record has the row's ID and time, so it does not
//!   apply to a later row with that ID, nor to the dropped row once its time is updated.
//!
//! An update could make an excluded row pass a filter, and PostgreSQL does not show which column changed. So the rows
//! from before an update, or before a reset of the server's statistics, are unproven. Later rows are pruned as usual. A
//! session reports its updates late, so a prune of such a table first waits for the open transactions of the database,
//! and then for up to 11 seconds.

use std::ops;

use walpost_core::continuity::{OutboxFacts, Period, Range, Records};
use walpost_core::rows::Reason;

use super::event_id;
use super::range::Ranges;
use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::Session;
use crate::json_fields::ColumnPath;
use crate::row_state::StateSql;
use crate::snapshot::local_time::latest_until;
use crate::snapshot::{Table, Time};
use crate::xid;

/// Which rows are published as soon as the relay has settled their transactions. The default proves none.
#[derive(Debug, Clone, Default)]
pub struct Proof {
    /// The condition that a range has the row `o`.
    is_covered: Option<String>,
    /// The groups of leaves that a read of the whole outbox must take one at a time.
    parts: Vec<Vec<u32>>,
    /// The transactions that may have made an excluded row pass the filter.
    pub suspects: Option<ops::Range<i64>>,
}

/// How far the relay has confirmed the transactions.
#[derive(Debug, Clone, Copy)]
pub struct Confirmed {
    /// All older transactions have ended, and are confirmed.
    pub horizon: i64,
    /// No older transaction is waiting in the slot. It is later than `horizon` while a transaction is open.
    pub oldest_waiting: i64,
}

impl Confirmed {
    /// Takes the transactions from `horizon` on to be waiting.
    #[must_use]
    pub fn before(horizon: i64) -> Self {
        Self { horizon, oldest_waiting: horizon }
    }
}

impl Proof {
    /// Combines the ranges of all leaves. Without a valid period, all of them are closed.
    ///
    /// The table's time must be a column if it has a usable one, and `zone` that column's time zone if it lacks one.
    pub async fn of(
        session: &Session,
        records: &Records,
        outbox: &OutboxFacts,
        table: &Table,
        id_column: &ColumnPath,
        zone: Option<&str>,
    ) -> Result<Self, Error> {
        let stored = records.ranges_in_scope(outbox);
        let period = records.period(&outbox.table);
        let period = period.filter(|period| outbox.is_unchanged_in(period) && period.awaits_start.is_none());
        Self::of_ranges(session, &stored, period, outbox, table, id_column, zone).await
    }

    /// Like [`of`](Self::of), for a caller that knows the period to be valid.
    pub(super) async fn of_ranges(
        session: &Session,
        stored: &[Range],
        period: Option<&Period>,
        outbox: &OutboxFacts,
        table: &Table,
        id_column: &ColumnPath,
        zone: Option<&str>,
    ) -> Result<Self, Error> {
        let mut ranges = Ranges::default();
        for leaf in &outbox.leaves {
            let derived = period.and_then(|period| Range::derive(outbox, leaf, period, stored));
            for range in stored.iter().filter(|range| range.is_of(leaf)).chain(&derived) {
                let is_open = period.is_some_and(|period| range.is_open(leaf, period));
                if range.is_complete || !may_have_old_rows(session, range, table).await? {
                    ranges.add(range, is_open);
                } else if let Time::Column(column) = &table.time {
                    ranges.add_since(range, is_open, column, latest_until(session, range.began_at, zone).await?);
                }
            }
        }
        let is_covered = ranges.contain_row(&event_id(id_column));
        Ok(Self { is_covered: Some(is_covered), parts: ranges.parts(), suspects: None })
    }

    /// Returns a proof that takes an operator's word for every row whose transaction the relay has passed.
    #[must_use]
    pub fn waived() -> Self {
        Self { is_covered: Some("true".to_owned()), ..Self::default() }
    }

    /// Returns the condition that no range has the row `o`.
    pub(crate) fn lacks_row(&self) -> String {
        format!("({}) IS NOT TRUE", self.is_covered.as_deref().unwrap_or("false"))
    }

    /// Returns each row's state by its transaction ID.
    #[must_use]
    pub fn state(&self, confirmed: Confirmed) -> StateSql {
        let transaction = xid::of_row();
        let mut state = StateSql::all(Reason::Settled);
        state.parts.clone_from(&self.parts);
        if let Some(ops::Range { start, end }) = self.suspects.as_ref().filter(|suspects| !suspects.is_empty()) {
            state = state.except(format!("{transaction} >= {start} AND {transaction} < {end}"), Reason::FilterUnproven);
        }
        state = state.except(format!("{transaction} >= {}", confirmed.horizon), Reason::OlderTransactionOpen);
        state = state.except(self.lacks_row(), Reason::NotFollowed);
        state = state.except(format!("{transaction} = {}", confirmed.oldest_waiting), Reason::Unconfirmed);
        state.except(format!("{transaction} > {}", confirmed.oldest_waiting), Reason::BehindUnconfirmed)
    }
}

/// Returns whether an incomplete range may have unproven rows that it could not list. An update, a rewrite or a
/// wraparound can move their transaction IDs into the range, but leaves their time as it is. Only that time can then
/// exclude them, and without a time column the range proves nothing.
///
/// The statistics can rule out all three, but they arrive up to ten seconds late. So they decide only where there is no
/// time column, and for a period from before there were lists.
async fn may_have_old_rows(session: &Session, range: &Range, table: &Table) -> Result<bool, Error> {
    if range.is_migrated || table.time == Time::Commit {
        return may_have_new_xids(session, range).await;
    }
    Ok(true)
}

// A crash resets the statistics. A rewrite, like most other DDL, gives the table's pg_class row a new xmin.
async fn may_have_new_xids(session: &Session, range: &Range) -> Result<bool, Error> {
    let query = format!(
        "SELECT greatest(pg_postmaster_start_time(), pg_stat_get_bgwriter_stat_reset_time(),
                         (SELECT stats_reset FROM pg_stat_database WHERE datname = current_database())) > $3
                OR NOT current_setting('track_counts')::bool
                OR pg_stat_get_tuples_updated($1) > 0
                OR NOT EXISTS (SELECT FROM pg_class WHERE oid = $1 AND {} < $2)
                OR {} >= {}",
        xid::widened("xmin"),
        xid::NEXT,
        xid::EPOCH
    );
    session.query_value(&query, &[&range.leaf, &range.from_xid, &ServerTime(range.began_at)]).await
}
