//! Tracks the `ATTACH PARTITION` commands that a stream takes into account.
//!
//! In PostgreSQL 14, pgoutput remembers for the whole connection that a table is not published, and attaching the
//! table does not make it forget. If the table was written to before, the stream therefore omits its later inserts
//! too. A stream that starts after the command has them.

use walpost_core::table::TableName;

use crate::admin::inspect;
use crate::client::error::Error;
use crate::client::sql::{Session, field, table_name};
use crate::xid;

/// The first `server_version_num` in which a running stream notices an attached partition.
const FIXED_IN: i32 = 150_000;

// ATTACH PARTITION updates the catalog rows of all columns but the system columns.
const ATTACHED_SINCE: &str = "
SELECT WIDENED AS xid, link.inhrelid::regclass::text AS partition,
       schema.nspname::text AS parent_schema, parent.relname::text AS parent_name
FROM pg_inherits AS link
CROSS JOIN pg_partition_ancestors(link.inhrelid) AS ancestor
JOIN pg_class AS parent ON parent.oid = ancestor.relid AND parent.relkind = 'p'
JOIN pg_namespace AS schema ON schema.oid = parent.relnamespace
WHERE WIDENED >= $1 AND WIDENED <> ALL ($2)
  AND NOT EXISTS (SELECT FROM pg_attribute AS sys JOIN pg_attribute AS own USING (attrelid)
                  WHERE attrelid = link.inhrelid AND sys.attnum = -1 AND own.attnum > 0
                    AND own.xmin = sys.xmin AND own.cmin = sys.cmin)";

/// A partition that was attached below a table.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// The transaction that attached it.
    pub xid: i64,
    /// The partition's name.
    pub partition: String,
    /// Its parent, or a further ancestor.
    pub ancestor: TableName,
}

/// The transactions whose attached partitions a stream includes.
#[derive(Debug, Clone)]
pub struct Attachments {
    /// All transactions before this one.
    before: i64,
    later: Vec<i64>,
}

impl Attachments {
    /// Returns those that every stream includes, wherever it starts.
    pub async fn of_any_stream(session: &Session) -> Result<Self, Error> {
        let is_fixed = inspect::version(session).await? >= FIXED_IN;
        Ok(Self { before: if is_fixed { i64::MAX } else { 0 }, later: Vec::new() })
    }

    /// Returns whether the stream includes every partition, whenever it is attached.
    #[must_use]
    pub fn is_complete(&self) -> bool {
        self.before == i64::MAX
    }

    /// Adds all transactions before this one.
    pub fn add_before(&mut self, xid: i64) {
        self.before = self.before.max(xid);
    }

    /// Adds one transaction.
    pub fn add(&mut self, xid: i64) {
        self.later.push(xid);
    }

    /// Returns whether the stream includes the partitions that this transaction has attached.
    #[must_use]
    pub fn contains(&self, xid: i64) -> bool {
        xid < self.before || self.later.contains(&xid)
    }

    /// Returns the partitions that the other transactions have attached, once for each ancestor.
    pub async fn others(&self, session: &Session) -> Result<Vec<Attachment>, Error> {
        let query = ATTACHED_SINCE.replace("WIDENED", &xid::widened("link.xmin"));
        let mut others = Vec::new();
        for row in session.query(&query, &[&self.before, &self.later]).await? {
            let ancestor = table_name(&row, "parent_schema", "parent_name")?;
            others.push(Attachment { xid: field(&row, "xid")?, partition: field(&row, "partition")?, ancestor });
        }
        Ok(others)
    }
}
