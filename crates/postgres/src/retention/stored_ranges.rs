//! Reads the ranges in `walpost.coverage_range`, and deletes those of a pruned partition.

use tokio_postgres::Row;
use walpost_core::internal::continuity::Range;

use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;

const FORMAT_VERSION: i32 = 1;

const RANGES: &str = "
SELECT id, outbox, scope, leaf, created_by, period_xid, links, storage, from_xid, until_xid, began_at, is_complete,
       is_migrated, unproven_ids <> '{}' AS has_list
FROM walpost.coverage_range WHERE (relay, format_version) = ($1, $2) ORDER BY id";

/// Returns a relay's ranges, unless the role cannot use their table.
pub async fn stored_ranges(session: &Session, relay: &str) -> Result<Option<Vec<Range>>, Error> {
    if !RelayTable::CoverageRange.is_usable(session).await? {
        return Ok(None);
    }
    let rows = session.query_prepared(RANGES, &[&relay, &FORMAT_VERSION]).await?;
    rows.iter().map(range).collect::<Result<_, _>>().map(Some)
}

/// Deletes the ranges of a partition that a prune has dropped, so that no relay takes its absence for a loss.
pub(crate) async fn forget_pruned_leaf(session: &Session, leaf: u32) -> Result<(), Error> {
    if !RelayTable::CoverageRange.is_usable(session).await? {
        return Ok(());
    }
    session.execute_batch(&format!("{BACKGROUND_WRITE}; DELETE FROM walpost.coverage_range WHERE leaf = {leaf}")).await
}

fn range(row: &Row) -> Result<Range, Error> {
    Ok(Range {
        id: field(row, "id")?,
        outbox: field(row, "outbox")?,
        scope: field(row, "scope")?,
        leaf: field(row, "leaf")?,
        created_by: field(row, "created_by")?,
        period_xid: field(row, "period_xid")?,
        links: field(row, "links")?,
        storage: field(row, "storage")?,
        from_xid: field(row, "from_xid")?,
        until_xid: field(row, "until_xid")?,
        began_at: field::<ServerTime>(row, "began_at")?.0,
        has_list: field(row, "has_list")?,
        is_complete: field(row, "is_complete")?,
        is_migrated: field(row, "is_migrated")?,
    })
}
