//! Finds the partitions whose ranges need no update, because they have no new rows.
//!
//! The end of a range counts only after a break, and an early end only keeps rows from being pruned. The statistics are
//! therefore good enough, although they arrive late.

use std::collections::{BTreeMap, BTreeSet};

use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;

/// Up to this many leaves are cheap to update each time.
const FEW_LEAVES: usize = 16;

const WRITES: &str = "
SELECT leaf, max(until_xid) AS until_xid, pg_snapshot_xmax(pg_current_snapshot())::text::int8 AS next_xid,
       concat_ws(' ', pg_stat_get_tuples_inserted(leaf), pg_stat_get_tuples_updated(leaf), pg_relation_filenode(leaf)) AS writes
FROM walpost.coverage_range WHERE relay = $1 AND current_setting('track_counts')::bool GROUP BY leaf";

/// For each leaf and its counters, the transaction at which they were first seen.
#[derive(Debug, Default)]
pub struct Dormancy(BTreeMap<(u32, String), i64>);

impl Dormancy {
    /// Returns the leaves whose range ends after their last write.
    pub async fn leaves(&mut self, session: &Session, relay: &str) -> Result<BTreeSet<u32>, Error> {
        let mut dormant = BTreeSet::new();
        if !RelayTable::CoverageRange.is_usable(session).await? {
            return Ok(dormant);
        }
        let rows = session.query_prepared(WRITES, &[&relay]).await?;
        let before = std::mem::take(&mut self.0);
        for row in &rows {
            let leaf = field(row, "leaf")?;
            let state = (leaf, field(row, "writes")?);
            let since = before.get(&state).copied().unwrap_or(field(row, "next_xid")?);
            if rows.len() > FEW_LEAVES && field::<i64>(row, "until_xid")? > since {
                dormant.insert(leaf);
            }
            self.0.insert(state, since);
        }
        Ok(dormant)
    }
}
