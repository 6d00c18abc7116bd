//! The setting and the queries for transactions that the server streams before they commit.

use std::collections::BTreeSet;

use walpost_core::protocol::lsn::Lsn;

use super::stream::StreamSettings;
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, field, lsn};
use crate::xid::NEXT;

/// Selects protocol 2 for the native engine. The caller must reassemble the frames.
#[must_use]
pub fn enable(mut settings: StreamSettings) -> StreamSettings {
    settings.is_streaming = true;
    settings
}

/// Returns the aborted ones among the subtransactions of a transaction whose commit is in the WAL.
///
/// The others may still count as in progress, for example while the commit waits for a synchronous standby.
///
/// # Errors
/// The query failed, or the server no longer knows a status.
pub async fn aborted(session: &Session, subtransactions: BTreeSet<u32>) -> Result<BTreeSet<u32>, Error> {
    // An ID that is in progress may be after the snapshot, so the distance is signed.
    let query = format!(
        "SELECT id, pg_xact_status(({NEXT} + (id::int8 - {NEXT})::bit(32)::int4)::text::xid8) AS status
         FROM unnest($1::oid[]) AS id"
    );
    let mut aborted = BTreeSet::new();
    for row in session.query(&query, &[&Vec::from_iter(subtransactions)]).await? {
        let status: &str = field(&row, "status")?;
        if status == "aborted" {
            aborted.insert(field(&row, "id")?);
        }
    }
    Ok(aborted)
}

/// Returns the position from which a new connection to the slot would decode the WAL.
pub async fn restart_position(session: &Session, slot: &SlotName) -> Result<Option<Lsn>, Error> {
    let query = "SELECT max(restart_lsn) AS position FROM pg_replication_slots WHERE slot_name = $1::text";
    lsn(&session.query_one(query, &[&slot.as_str()]).await?, "position")
}
