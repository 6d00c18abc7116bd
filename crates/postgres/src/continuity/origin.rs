//! Reads how an outbox came to be, and whether anything has read its slot.

use walpost_core::continuity::{Origin, OutboxFacts};
use walpost_core::table::TableName;

use super::RecordStore;
use crate::catalog_sql::partition_tree;
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_table};
use crate::client::sql::{Session, field};
use crate::xid;

/// In a table without updates and deletes, the oldest rows come first in its files.
const FIRST_ROWS: u32 = 1000;

/// The `pgoutput` slots of this database that a program has read. A copy of a slot has statistics of its own, and
/// advancing a slot counts no transaction.
const READ_SLOTS: &str = "
SELECT slot_name FROM pg_replication_slots LEFT JOIN pg_stat_replication_slots USING (slot_name)
WHERE database = current_database() AND plugin = 'pgoutput' AND NOT temporary AND (active OR total_txns > 0)";

/// Reads the origin of an existing table.
pub async fn origin(store: RecordStore<'_>, outbox: &OutboxFacts) -> Result<Option<Origin>, Error> {
    let session = store.session;
    // The catalog rows of a table's system columns never change, so they show the transaction that created it.
    let query = format!(
        "SELECT {created_xid} AS created_xid,
                EXISTS (SELECT FROM ({tree}) AS tree WHERE pg_stat_get_tuples_updated(relid) > 0) AS has_updates
         FROM pg_attribute AS created WHERE attrelid = $1::oid AND attnum = -1",
        created_xid = xid::widened("created.xmin"),
        tree = partition_tree("$1::oid"),
    );
    let Some(row) = session.query(&query, &[&outbox.relation]).await?.pop() else {
        return Ok(None);
    };
    let mut origin = Origin {
        created_xid: field(&row, "created_xid")?,
        has_updates: field(&row, "has_updates")?,
        ..Origin::default()
    };
    if !store.outboxes().was_written(&outbox.table).await? {
        return Ok(Some(origin));
    }
    origin.may_have_had_rows = match oldest_row_xid(session, &outbox.table).await {
        Ok(oldest) => {
            origin.oldest_row_xid = oldest;
            oldest.is_some() || outbox.deletes > 0
        }
        // The role cannot read the table.
        Err(Error::Server { .. }) => true,
        Err(error) => return Err(error),
    };
    Ok(Some(origin))
}

/// Returns whether a program is reading a slot, or the statistics show that one has. A crash resets those.
pub async fn is_slot_read(session: &Session, slot: &SlotName) -> Result<bool, Error> {
    session.query_value(&format!("SELECT EXISTS ({READ_SLOTS} AND slot_name = $1::text)"), &[&slot.as_str()]).await
}

/// Returns the oldest transaction among the first rows in a table's files.
pub async fn oldest_row_xid(session: &Session, table: &TableName) -> Result<Option<i64>, Error> {
    let query = format!(
        "SET LOCAL row_security = off;
         SELECT min(writer) AS oldest FROM (SELECT {} AS writer FROM {} AS o LIMIT {FIRST_ROWS}) AS first",
        xid::of_row(),
        quote_table(table)
    );
    let row = session.text_row(&query).await?;
    row.named("oldest")?.map(|_| row.parse("oldest")).transpose()
}
