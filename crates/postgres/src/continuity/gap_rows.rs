//! Selects the rows that could be in a gap.
//!
//! A row's time can be anything, so the selection rests on transaction IDs. A row could be in the gap if no range proves
//! it, and its transaction is not older than the last check before the gap. An update or a rewrite only makes a row look
//! newer, so it cannot hide one.

use walpost_core::continuity::{Gap, Leaf};

use crate::client::error::Error;
use crate::client::sql::{Session, field};
use crate::json_fields::ColumnPath;
use crate::json_fields::{event_id, expression};
use crate::retention::proof::Proof;
use crate::snapshot::Table;
use crate::snapshot::fill_scan::FillTable;
use crate::snapshot::stored::RowQuery;
use crate::xid;

/// The rows of one table that could be in a gap.
#[derive(Debug, Clone)]
pub struct GapRows {
    table: Table,
    first_xid: i64,
    is_unproven: String,
}

impl GapRows {
    /// Describes them.
    #[must_use]
    pub fn new(table: Table, gap: &Gap, proof: &Proof) -> Self {
        Self { table, first_xid: gap.details.from_xid, is_unproven: proof.lacks_row() }
    }

    /// Returns the oldest transaction that can have written one.
    #[must_use]
    pub fn first_xid(&self) -> i64 {
        self.first_xid
    }

    /// Passes the event ID of each row to `visit`.
    pub async fn visit_ids(
        &self,
        session: &Session,
        id_path: &ColumnPath,
        mut visit: impl FnMut(&str),
    ) -> Result<(), Error> {
        let query = format!("SELECT {} {}", event_id(id_path), self.table.source_where([self.condition()]));
        let mut rows = session.stream(&query, &[]).await?;
        while let Some(row) = rows.next().await? {
            visit(field(&row, 0)?);
        }
        Ok(())
    }

    /// Counts the rows that this fill does not select, or without one all of them.
    pub async fn count_outside(&self, session: &Session, fill: Option<&FillTable>) -> Result<u64, Error> {
        let mut conditions = vec![self.condition()];
        conditions.extend(fill.map(|fill| format!("({}) IS NOT TRUE", fill.selects_at_least())));
        let count: i64 =
            session.query_value(&format!("SELECT count(*) {}", self.table.source_where(conditions)), &[]).await?;
        Ok(count.unsigned_abs())
    }

    /// Lets a query select only these rows.
    pub fn restrict(&self, query: &mut RowQuery) {
        query.conditions.push(self.condition());
    }

    /// Lets a query select these rows and the later ones of their keys, so that no key ends on an old event.
    pub fn restrict_to_keys(&self, query: &mut RowQuery, key_path: &ColumnPath) {
        let key = format!("format('%s', {})", expression("o.", key_path));
        let source = self.table.source_where([self.condition()]);
        query.conditions.push(xid::is_row_since(self.first_xid));
        // Outside an OR, the server can run this as a join, however many keys there are.
        query.conditions.push(format!("{key} IN (SELECT {key} {source})"));
    }

    fn condition(&self) -> String {
        format!("{} AND {}", xid::is_row_since(self.first_xid), self.is_unproven)
    }
}

/// Returns whether a leaf may have been truncated in this transaction or a later one.
///
/// VACUUM FULL and ALTER TABLE also give it a new file, but they leave rows that are not newer than that file.
pub async fn may_be_truncated(session: &Session, table: &Table, leaf: &Leaf, since_xid: i64) -> Result<bool, Error> {
    let Some(refiled_xid) = leaf.refiled_xid.filter(|refiled| *refiled >= since_xid) else { return Ok(false) };
    let whole = Table { filter: None, ..table.clone() };
    let rows_before =
        |xid: i64| whole.source_where([format!("o.tableoid = {} AND {} < {xid}", leaf.id, xid::of_row())]);
    // Only ALTER TABLE gives the old rows its own transaction ID.
    let is_altered = leaf.rewritten_xid == Some(refiled_xid);
    let survivors = rows_before(refiled_xid + i64::from(is_altered));
    // A later VACUUM FULL hides the TRUNCATE, but the table then lacks rows, and has none from before the gap.
    let has_kept_ids = leaf.rewritten_xid < Some(since_xid);
    let lacks_rows = format!(
        "{has_kept_ids} AND NOT EXISTS (SELECT {}) AND (SELECT count(*) {})
             < pg_stat_get_tuples_inserted({id}::oid) - pg_stat_get_tuples_deleted({id}::oid)",
        rows_before(since_xid),
        rows_before(i64::MAX),
        id = leaf.id
    );
    // A rewrite of a partitioned table also gives new files to the partitions that are still empty.
    let had_rows = match table.is_partitioned {
        true => format!("pg_stat_get_tuples_inserted({0}::oid) > pg_stat_get_tuples_deleted({0}::oid)", leaf.id),
        false => "true".to_owned(),
    };
    session.query_value(&format!("SELECT {had_rows} AND NOT EXISTS (SELECT {survivors}) OR {lacks_rows}"), &[]).await
}
