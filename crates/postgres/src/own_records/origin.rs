//! Stores in `walpost.origin` on which server a relay recorded the transaction IDs in its other tables.
//!
//! Physical replication and a restore keep those IDs valid, because they keep each row's `xmin`. A dump or a subscription
//! does not. The record therefore has its position in the WAL, and its own `xmin`.
//!
//! A tool such as `pg_repack` also gives the record a new `xmin`, but it leaves the table in its database.

use tokio_postgres::Row;
use walpost_core::position::Timeline;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::ServerState;

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session, field, lsn};
use crate::objects::RelayTable;
use crate::xid;

const FORMAT_VERSION: i32 = 1;

const LOAD: &str = "
SELECT system_identifier, timeline, position, settled_xid, written_by, xmin::text::int8 = written_by AS is_original
FROM walpost.origin
WHERE (relay, format_version) = ($1, $2)
  AND settled_xid IS NOT DISTINCT FROM (SELECT settled_xid FROM walpost.horizon WHERE relay = $1)";

/// What makes each table's rows of a relay prove nothing. The ranges stay, because they show other relays that this one
/// needs the table's rows.
const DISCARD: [(RelayTable, &str); 5] = [
    (RelayTable::Horizon, "DELETE FROM walpost.horizon"),
    (RelayTable::Coverage, "DELETE FROM walpost.coverage"),
    // This is `ANOTHER_SERVER`.
    (RelayTable::CoverageRange, "UPDATE walpost.coverage_range SET scope = 'another server'"),
    (RelayTable::Statistics, "DELETE FROM walpost.statistics"),
    (RelayTable::Dropped, "UPDATE walpost.dropped SET next_xid = 0"),
];

/// Returns whether the relay recorded its transaction IDs in this server's history, or `None` if nothing says where.
pub async fn is_in_history(session: &Session, relay: &str, server: &ServerState) -> Result<Option<bool>, Error> {
    if !is_usable(session).await? {
        return Ok(None);
    }
    let rows = session.query(LOAD, &[&relay, &FORMAT_VERSION]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let is_same_cluster = field::<&str>(row, "system_identifier")? == server.system.0.to_string();
    let timeline = timeline_of(row)?;
    let position = lsn(row, "position")?.unwrap_or(Lsn::INVALID);
    if !is_same_cluster || !server.has_in_history(timeline, position) {
        return Ok(Some(false));
    }
    Ok(Some(field(row, "is_original")? || was_rewritten(session, relay, field(row, "written_by")?).await?))
}

/// Returns whether the table has got a new file since the record was written, in the database that wrote it.
///
/// The relay's row in `walpost.statistics` has the OID of that table. A copy in the same cluster has other OIDs.
async fn was_rewritten(session: &Session, relay: &str, written_by: i64) -> Result<bool, Error> {
    if !RelayTable::Statistics.is_usable(session).await? {
        return Ok(false);
    }
    let query = format!(
        "SELECT relfilenode <> oid AND {} >= {}
                AND EXISTS (SELECT FROM walpost.statistics WHERE relay = $1 AND own_oid = statistics.tableoid)
         FROM pg_class WHERE oid = 'walpost.origin'::regclass",
        xid::widened("pg_class.xmin"),
        xid::widened("$2::int8")
    );
    session.query_value(&query, &[&relay, &written_by]).await
}

/// Returns the timeline on which the relay last recorded its transaction IDs, if anything says so.
pub async fn timeline(session: &Session, relay: &str) -> Result<Option<Timeline>, Error> {
    if !is_usable(session).await? {
        return Ok(None);
    }
    session.query(LOAD, &[&relay, &FORMAT_VERSION]).await?.first().map(timeline_of).transpose()
}

fn timeline_of(row: &Row) -> Result<Timeline, Error> {
    Ok(Timeline(field::<i64>(row, "timeline")?.try_into().unwrap_or_default()))
}

/// Returns the relay's horizon from before `pg_upgrade`, if that is where its record comes from.
///
/// The upgraded cluster has another system identifier and a new WAL. But it takes over the tables' files and the
/// transaction counter, so the record still has its `xmin`, as do the outbox rows.
pub async fn horizon_before_upgrade(
    session: &Session,
    relay: &str,
    server: &ServerState,
) -> Result<Option<i64>, Error> {
    if !is_usable(session).await? {
        return Ok(None);
    }
    let rows = session.query(LOAD, &[&relay, &FORMAT_VERSION]).await?;
    let Some(row) = rows.first() else { return Ok(None) };
    let is_other_cluster = field::<&str>(row, "system_identifier")? != server.system.0.to_string();
    if is_other_cluster && field(row, "is_original")? { field(row, "settled_xid") } else { Ok(None) }
}

/// Discards the relay's transaction IDs.
pub async fn discard(session: &Session, relay: &str) -> Result<(), Error> {
    let mut statements = vec![BACKGROUND_WRITE.to_owned()];
    for (table, statement) in DISCARD {
        if table.is_usable(session).await? {
            statements.push(format!("{statement} WHERE relay = {}", quote_literal(relay)));
        }
    }
    session.execute_batch(&statements.join("; ")).await
}

/// Records that the relay's transaction IDs belong to this server, after `statements` and in their transaction.
///
/// # Errors
/// The session has ended, or a table is locked.
pub async fn record(session: &Session, relay: &str, server: &ServerState, statements: &str) -> Result<(), Error> {
    let relay = quote_literal(relay);
    let record = format!(
        "INSERT INTO walpost.origin
         VALUES ({relay}, {FORMAT_VERSION}, '{}', {}, pg_current_wal_insert_lsn(), pg_current_xact_id()::text::int8 % {},
                 (SELECT settled_xid FROM walpost.horizon WHERE relay = {relay}))
         ON CONFLICT (relay) DO UPDATE
         SET format_version = excluded.format_version, system_identifier = excluded.system_identifier,
             timeline = excluded.timeline, position = excluded.position, written_by = excluded.written_by,
             settled_xid = excluded.settled_xid",
        server.system.0,
        server.timeline.0,
        xid::EPOCH
    );
    let record = if is_usable(session).await? { record.as_str() } else { "" };
    session.execute_batch(&format!("{BACKGROUND_WRITE}; {statements}; {record}")).await
}

pub(super) async fn is_usable(session: &Session) -> Result<bool, Error> {
    Ok(RelayTable::Origin.is_usable(session).await? && RelayTable::Horizon.is_usable(session).await?)
}
