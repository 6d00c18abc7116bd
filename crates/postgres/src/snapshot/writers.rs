//! Finds out what the transactions of some rows show about their order.

use super::Table;
use crate::catalog_sql::partition_tree;
use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::xid;

/// The transactions that wrote some rows.
#[derive(Debug, Clone, Copy)]
pub struct Writers {
    /// The oldest one, or `i64::MAX` if there are no rows.
    pub oldest_xid: i64,
    /// Whether the server knows when each one committed, and none can be a rewrite of the table.
    pub has_commit_times: bool,
}

impl Writers {
    /// Reads the rows of `source`, which has the FROM and WHERE clauses.
    pub(super) async fn of(session: &Session, table: &Table, source: &str) -> Result<Self, Error> {
        let query = format!(
            "SELECT min({row_xid}) AS oldest_xid,
                    bool_and(CASE WHEN current_setting('track_commit_timestamp')::bool
                                  THEN pg_xact_commit_timestamp(o.xmin) IS NOT NULL ELSE false END) AS has_times,
                    {} AS rewritten_until
             {source}",
            last_rewrite(table),
            row_xid = xid::of_row(),
        );
        let row = session.query_one(&query, &[]).await?;
        let oldest_xid = field::<Option<i64>>(&row, "oldest_xid")?.unwrap_or(i64::MAX);
        let may_be_rewritten = field::<Option<i64>>(&row, "rewritten_until")?.is_some_and(|until| oldest_xid <= until);
        let has_times = field::<Option<bool>>(&row, "has_times")?.unwrap_or(false);
        Ok(Self { oldest_xid, has_commit_times: has_times && !may_be_rewritten })
    }
}

/// Returns the expression for the last transaction that may have rewritten the table, which is NULL if none has.
///
/// ALTER TABLE gives the rows that it rewrites its own commit time, and only the new file shows that.
pub(super) fn last_rewrite(table: &Table) -> String {
    format!(
        "(SELECT max({}) FROM pg_class
          WHERE oid = ANY (ARRAY({}))
            AND relfilenode NOT IN (0, oid))",
        xid::widened("pg_class.xmin"),
        partition_tree(&format!("'{}'::oid", table.id))
    )
}
