//! Finds out whether a slot that nobody has read has all rows of a table.
//!
//! A row shows its transaction, and a slot its LSN, so only decoding can compare them. This counts the table's inserts
//! in a copy of the slot. If the backlog is long, it compares only the first of them with the oldest row.

use std::time::Duration;

use tokio::time::Instant;
use walpost_core::table::TableName;

use super::unreadable::UNDEFINED_OBJECT;
use super::{AWAIT_FLUSH, NAME, TemporarySlot};
use crate::client::connection::ConnectionSettings;
use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_table};
use crate::client::sql::{Parameter, Session, field};
use crate::xid;

const TIME_LIMIT: Duration = Duration::from_secs(30);

/// The server ends a read after the transaction that reaches this many messages.
const MESSAGES: i64 = 50_000;

/// Whether a table has a row from before a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum OlderRows {
    /// The slot has all its rows.
    Absent,
    /// The slot lacks one.
    Present,
    /// The role could not read the table, or a copy of the slot.
    Unknown,
}

/// What one read has found.
struct Inserts {
    /// Those of the transactions that the snapshot shows.
    visible: i64,
    /// The oldest top-level transaction among them. A row's own subtransaction is never older.
    oldest_xid: Option<i64>,
    has_reached_end: bool,
}

/// Compares a table with a copy of the slot. `oldest_xid` is the transaction of its oldest row.
pub async fn older_rows(
    session: &Session,
    connection: &ConnectionSettings,
    slot: &SlotName,
    publications: &[String],
    table: &TableName,
    oldest_xid: i64,
) -> Result<OlderRows, Error> {
    let copy = match TemporarySlot::create(connection, session.endpoint(), publications, Some(slot)).await {
        Ok(copy) => copy.with_messages(false),
        // The role may not replicate, no slot is free, or the URL leads to a pooler.
        Err(Error::Server { .. } | Error::SharedBackend { .. }) => return Ok(OlderRows::Unknown),
        Err(error) => return Err(error),
    };
    match copy.compare(table, oldest_xid).await {
        Ok(found) => copy.close().await.map(|()| found),
        // The slot is even older than the publication. Another check reports that.
        Err(error) if error.sqlstate() == Some(UNDEFINED_OBJECT) => Ok(OlderRows::Absent),
        Err(Error::Server { .. }) => Ok(OlderRows::Unknown),
        Err(error) => Err(error),
    }
}

impl TemporarySlot {
    async fn compare(&self, table: &TableName, oldest_row_xid: i64) -> Result<OlderRows, Error> {
        let count = format!(
            "SELECT pg_current_snapshot()::text AS snapshot, count(*) AS rows
             FROM (SELECT FROM {} LIMIT 2 * {MESSAGES}) AS first",
            quote_table(table)
        );
        let counted = self.session.query_one_within(TIME_LIMIT, &count, &[]).await?;
        let snapshot: &str = field(&counted, "snapshot")?;
        let rows: i64 = field(&counted, "rows")?;
        self.session.query(AWAIT_FLUSH, &[]).await?;
        let deadline = Instant::now() + TIME_LIMIT;
        while Instant::now() < deadline {
            let inserts = self.read_inserts(table, snapshot).await?;
            let has_older_rows = match inserts.oldest_xid {
                _ if inserts.has_reached_end && rows > inserts.visible => true,
                Some(first_xid) => oldest_row_xid < first_xid,
                None if inserts.has_reached_end => false,
                None => continue,
            };
            return Ok(if has_older_rows { OlderRows::Present } else { OlderRows::Absent });
        }
        Ok(OlderRows::Unknown)
    }

    async fn read_inserts(&self, table: &TableName, snapshot: &str) -> Result<Inserts, Error> {
        // An Insert message starts with 'I' and the OID of its table.
        let read = format!(
            "SELECT count(*) AS messages, count(*) FILTER (WHERE is_wanted) AS visible,
                    min(full_xid) FILTER (WHERE is_wanted) AS oldest_xid
             FROM pg_logical_slot_get_binary_changes({NAME}, NULL, {MESSAGES}, {options}),
                  LATERAL (SELECT {full_xid} AS full_xid) AS widened,
                  LATERAL (SELECT substring(data FOR 5) = 'I'::bytea || oidsend((SELECT $2::text::regclass::oid))
                                  AND pg_visible_in_snapshot(full_xid::text::xid8, $3::text::pg_snapshot)
                                  AS is_wanted) AS wanted",
            options = self.plugin_options(),
            full_xid = full_xid(),
        );
        let table = quote_table(table);
        let parameters: [Parameter<'_>; 3] = [&self.publications, &table, &snapshot];
        let row = self.session.query_one_within(TIME_LIMIT, &read, &parameters).await?;
        Ok(Inserts {
            visible: field(&row, "visible")?,
            oldest_xid: field(&row, "oldest_xid")?,
            has_reached_end: field::<i64>(&row, "messages")? < MESSAGES,
        })
    }
}

/// Returns the 64-bit ID of a decoded transaction, which may be newer than the statement's snapshot.
fn full_xid() -> String {
    format!("{next} + (xid::text::int8 - {next})::bit(32)::int4", next = xid::NEXT)
}
