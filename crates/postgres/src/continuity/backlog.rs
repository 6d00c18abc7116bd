//! Reads where a slot's backlog begins, and how old the catalog rows of publication entries are.

use std::collections::BTreeMap;

use walpost_core::continuity::{Backlog, PublicationEntry};

use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::server_time::ServerTime;
use crate::client::sql::{Session, field};
use crate::xid::{self, EPOCH, NEXT};

/// The backlog's earliest commit is sought among this many of its first transactions.
const FIRST_TRANSACTIONS: i64 = 1000;

/// Lower transaction IDs are reserved in each epoch.
const FIRST_NORMAL_XID: i64 = 3;

/// Reads the backlog of a slot, with the age of these entries. A missing or invalidated slot has none.
pub async fn backlog(
    session: &Session,
    slot: &SlotName,
    entries: &[&PublicationEntry],
) -> Result<Option<Backlog>, Error> {
    let start_query = format!(
        "SELECT oldest, CASE WHEN current_setting('track_commit_timestamp')::bool THEN (
                    SELECT min(pg_xact_commit_timestamp((id % {EPOCH})::text::xid))
                    FROM generate_series(oldest, least(oldest + {FIRST_TRANSACTIONS}, {NEXT} - 1)) AS id
                    WHERE id % {EPOCH} >= {FIRST_NORMAL_XID}) END AS first_commit
         FROM (SELECT {} AS oldest FROM pg_replication_slots
               WHERE slot_name = $1::text AND database = current_database() AND catalog_xmin IS NOT NULL) AS slot",
        xid::widened("catalog_xmin")
    );
    let writer = xid::widened("xmin");
    let publication_query = format!("SELECT oid AS id, {writer} AS writer FROM pg_publication WHERE oid = ANY ($1)");
    // A membership's dependency on its publication is written with it, and is never updated.
    let member_query = format!(
        "SELECT objid AS id, {writer} AS writer FROM pg_depend
         WHERE refclassid = 'pg_publication'::regclass AND objid = ANY ($1)"
    );
    let publication_ids: Vec<u32> = entries.iter().map(|entry| entry.publication).collect();
    let member_ids: Vec<u32> = entries.iter().flat_map(|entry| &entry.members).copied().collect();
    let (start, publications, members) = tokio::try_join!(
        async { session.query(&start_query, &[&slot.as_str()]).await },
        writers(session, &publication_query, &publication_ids),
        writers(session, &member_query, &member_ids),
    )?;
    let Some(start) = start.first() else { return Ok(None) };
    let first_commit: Option<ServerTime> = field(start, "first_commit")?;
    Ok(Some(Backlog { xid: field(start, "oldest")?, time: first_commit.map(|time| time.0), publications, members }))
}

async fn writers(session: &Session, query: &str, ids: &[u32]) -> Result<BTreeMap<u32, i64>, Error> {
    let mut writers = BTreeMap::new();
    for row in session.query(query, &[&ids]).await? {
        writers.insert(field(&row, "id")?, field(&row, "writer")?);
    }
    Ok(writers)
}
