//! Reads the ranges in `walpost.coverage_range`, and deletes those of a pruned partition.

use std::sync::LazyLock;

use tokio_postgres::Row;
use walpost_core::continuity::Range;

use crate::client::error::Error;
use crate::client::server_time::ServerTime;
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;

const FORMAT_VERSION: i32 = 1;

const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// An empty array takes at most 16 bytes. Unlike any function for arrays, `pg_column_size` does not read a list.
static RANGES: LazyLock<String> = LazyLock::new(|| ranges_sql("greatest(pg_column_size(unproven_ids) - 16, 0)"));

/// For a hardened server that denies that function.
static RANGES_BY_READING: LazyLock<String> = LazyLock::new(|| ranges_sql("cardinality(unproven_ids) * 8"));

fn ranges_sql(list_bytes: &str) -> String {
    format!(
        "SELECT id, outbox, scope, leaf, created_by, period_xid, links, storage, from_xid, until_xid, began_at,
                is_complete, is_migrated, {list_bytes} AS list_bytes
         FROM walpost.coverage_range WHERE (relay, format_version) = ($1, $2) ORDER BY id"
    )
}

/// Returns a relay's ranges, unless the role cannot use their table.
pub async fn stored_ranges(session: &Session, relay: &str) -> Result<Option<Vec<Range>>, Error> {
    if !RelayTable::CoverageRange.is_usable(session).await? {
        return Ok(None);
    }
    let rows = match session.query_prepared(&RANGES, &[&relay, &FORMAT_VERSION]).await {
        Err(error) if error.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => {
            session.query_prepared(&RANGES_BY_READING, &[&relay, &FORMAT_VERSION]).await?
        }
        rows => rows?,
    };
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
        list_bytes: field(row, "list_bytes")?,
        is_complete: field(row, "is_complete")?,
        is_migrated: field(row, "is_migrated")?,
    })
}
