//! Finds the rows that may be much older than the gap that includes them.
//!
//! A gap selects its rows by their transaction IDs. A row gets a new one when it is updated, rewritten or copied, so
//! without a time column nothing shows its age then.

use walpost_core::rows::Changed;
use walpost_core::table::TableName;
use walpost_postgres::Error as PostgresError;
use walpost_postgres::client::sql;
use walpost_postgres::retention::leaves::leaves;
use walpost_postgres::snapshot::stored::StoredRow;

use crate::config::Settings;
use crate::operations::rows::changes::Changes;

/// The signs that rows of a table were written again.
pub(super) struct Rewrites {
    /// The last transaction in which ALTER TABLE or pg_repack wrote all rows of the table, or of a partition.
    last_rewrite: Option<i64>,
    /// Whether the table is newer than the gap, so that any row may have been copied from the table that it has replaced.
    may_be_copy: bool,
    changes: Changes,
}

impl Rewrites {
    /// Reads them for a gap that begins with this transaction.
    pub(super) async fn read(
        sql: &sql::Session,
        settings: &Settings,
        table: &TableName,
        first_xid: i64,
    ) -> Result<Self, PostgresError> {
        let leaves = leaves(sql, table).await?;
        Ok(Self {
            last_rewrite: leaves.iter().filter_map(|leaf| leaf.rewritten_xid).max(),
            may_be_copy: leaves.iter().all(|leaf| leaf.created_xid >= first_xid),
            changes: Changes::read(sql, settings, table).await?,
        })
    }

    pub(super) fn may_include(&self, row: &StoredRow) -> bool {
        let is_rewritten = self.last_rewrite >= Some(row.transaction);
        self.may_be_copy || is_rewritten || self.changes.updated(row.transaction) == Changed::Yes
    }
}
