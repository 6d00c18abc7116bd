//! Finds the rows that other relays on the same table still need.

use std::collections::BTreeMap;

use walpost_core::table::TableName;
use walpost_core::wal::startup::ServerState;

use super::event_id;
use super::range::Ranges;
use super::stored_ranges::stored_ranges;
use crate::catalog_sql::published_among;
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::{Session, TO_WRITE, field};
use crate::dlq::text;
use crate::json_fields::ColumnPath;
use crate::objects::{RelayTable, TableAccess};
use crate::own_records::statistics::Statistics;
use crate::own_records::{horizon, origin};
use crate::snapshot::Table;
use crate::xid;

// A period's setup starts with the name of the slot.
const WITH_PERIOD: &str = "
SELECT relay, split_part(setup, ' ', 1) AS slot FROM walpost.coverage
WHERE relay <> $1 AND (outbox_schema, outbox_table) = ($2, $3)";

const WITH_RANGES: &str = "SELECT DISTINCT relay FROM walpost.coverage_range WHERE relay <> $1 AND outbox = $2";

const RELEASED: &str = "
SELECT released_xid FROM walpost.horizon WHERE (relay, format_version, system_identifier) = ($1, $2, $3)";

// The message that describes the row's table has the table's OID in its bytes 2 to 5.
const OPEN_EVENT_IDS: &str = "
SELECT DISTINCT coalesce(event_id, '') FROM walpost.dead_letter
WHERE state IN ('waiting', 'replay', 'drop')
  AND ((outbox_schema, outbox_table) = ($1, $2) OR substring(relation_message FROM 2 FOR 4) = oidsend($3))";

const UNFINISHED_BACKFILLS: &str = "
SELECT relay FROM walpost.backfill WHERE (outbox_schema, outbox_table) = ($1, $2) AND finished_at IS NULL ORDER BY 1";

/// Another relay that publishes the same outbox in WAL mode.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OtherRelay {
    /// Its name.
    pub name: String,
    /// It no longer needs the rows of older transactions, apart from those in `walpost.dead_letter`.
    pub released_xid: i64,
    /// The condition that it has not missed the row `o`, because it followed the table then or had not begun to.
    pub(super) has_not_missed: String,
}

/// Returns the other relays that have followed this table. One that used `own_slot` is this relay under an earlier
/// name. `id_column` is the column for the `id` header.
///
/// # Errors
/// The session has ended, or the role cannot read `walpost.coverage`.
pub async fn other_relays(
    session: &Session,
    own_name: &str,
    own_slot: &SlotName,
    server: &ServerState,
    table: &Table,
    id_column: &ColumnPath,
) -> Result<Vec<OtherRelay>, Error> {
    let mut slots = BTreeMap::<String, Option<SlotName>>::new();
    // A relay has no period while it is being repaired.
    if RelayTable::CoverageRange.is_usable(session).await? {
        for row in session.query(WITH_RANGES, &[&own_name, &table.id]).await? {
            slots.insert(field(&row, "relay")?, None);
        }
    }
    for row in session.query(WITH_PERIOD, &[&own_name, &table.name.schema, &table.name.table]).await? {
        slots.insert(field(&row, "relay")?, SlotName::new(field::<String>(&row, "slot")?).ok());
    }
    slots.retain(|_, slot| slot.as_ref() != Some(own_slot));
    let mut relays = Vec::new();
    for (name, slot) in slots {
        let released_xid = released_xid(session, &name, slot.as_ref(), server).await?;
        let has_not_missed = has_not_missed(session, &name, table, id_column).await?;
        relays.push(OtherRelay { name, released_xid, has_not_missed });
    }
    Ok(relays)
}

/// A relay's horizon also passes the rows that it has skipped, for example while its publication was interrupted. Only
/// its ranges show those.
async fn has_not_missed(
    session: &Session,
    relay: &str,
    table: &Table,
    id_column: &ColumnPath,
) -> Result<String, Error> {
    let mut ranges = Ranges::default();
    for range in stored_ranges(session, relay).await?.iter().flatten().filter(|range| range.outbox == table.id) {
        ranges.add(range, false);
    }
    if ranges.is_empty() {
        return Ok("true".to_owned());
    }
    let first_xid = Statistics::read(session, relay).await?.first_xid;
    Ok(format!("{} < {first_xid} OR {}", xid::of_row(), ranges.contain_row(&event_id(id_column))))
}

async fn released_xid(
    session: &Session,
    relay: &str,
    slot: Option<&SlotName>,
    server: &ServerState,
) -> Result<i64, Error> {
    let backlog = match slot {
        Some(slot) => horizon::backlog(session, slot).await?,
        None => None,
    };
    // A release that records no origin has run on this server if it has a slot here.
    let is_valid = origin::is_in_history(session, relay, server).await?.unwrap_or(backlog.is_some());
    if is_valid
        && RelayTable::Horizon.is_usable(session).await?
        && let Some(row) =
            session.query(RELEASED, &[&relay, &horizon::FORMAT_VERSION, &server.system.0.to_string()]).await?.first()
    {
        return field(row, "released_xid");
    }
    Ok(backlog.map_or(0, |backlog| backlog.oldest_xid))
}

/// Returns the event IDs of the table's open dead letters in `walpost.dead_letter`, of any relay. Returns `None` if
/// the role cannot read them.
pub async fn open_event_ids(session: &Session, table: &TableName, id: u32) -> Result<Option<Vec<String>>, Error> {
    match RelayTable::DeadLetter.access(session).await? {
        TableAccess::Missing => return Ok(Some(Vec::new())),
        TableAccess::Denied => return Ok(None),
        TableAccess::Granted => {}
    }
    let mut ids = Vec::new();
    for row in session.query(OPEN_EVENT_IDS, &[&table.schema, &table.table, &id]).await? {
        let bytes = text::read(field(&row, 0)?).unwrap_or_default();
        ids.push(String::from_utf8_lossy(&bytes).into_owned());
    }
    Ok(Some(ids))
}

/// Returns the relays that have started a backfill of this table and not finished it, or `None` if the role cannot read
/// them.
pub async fn backfilling_relays(session: &Session, table: &TableName) -> Result<Option<Vec<String>>, Error> {
    match RelayTable::Backfill.access(session).await? {
        TableAccess::Missing => return Ok(Some(Vec::new())),
        TableAccess::Denied => return Ok(None),
        TableAccess::Granted => {}
    }
    let rows = session.query(UNFINISHED_BACKFILLS, &[&table.schema, &table.table]).await?;
    rows.iter().map(|row| field(row, "relay")).collect::<Result<_, _>>().map(Some)
}

/// Returns whether any publication includes this table, so that a relay in WAL mode could stream it.
pub async fn is_in_a_publication(session: &Session, table: &TableName) -> Result<bool, Error> {
    let query = format!(
        "SELECT EXISTS (SELECT FROM pg_publication AS p, LATERAL ({}) AS published
                        JOIN pg_class ON pg_class.oid = relid JOIN pg_namespace ON pg_namespace.oid = relnamespace
                        WHERE (nspname::text, relname::text) = ($1, $2))",
        published_among("ARRAY[$2::text]")
    );
    session.query_value(&query, &[&table.schema, &table.table]).await
}

/// Returns whether a relay is polling this table.
pub async fn has_live_pollers(session: &Session, table: &TableName) -> Result<bool, Error> {
    if session.table_access("poller", TO_WRITE).await? != TableAccess::Granted {
        return Ok(false);
    }
    let query = "SELECT EXISTS (SELECT FROM walpost.poller WHERE outbox = $1 AND expires_at > now())";
    session.query_value(query, &[&table.to_string()]).await
}
