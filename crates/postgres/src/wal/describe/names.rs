//! Looks up a table's current name, and the names of all schemas if any has changed.
//!
//! It is one statement, so the names belong to the snapshot that it returns. It locks no user table.
//!
//! From PostgreSQL 16 on, pgoutput sends new `Relation` messages after a change to `pg_namespace`
//! (`init_rel_sync_cache` in pgoutput.c). The session then needs no snapshot.

use tokio_postgres::Row;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::table::name_lookup::{Location, NameLookup, NameRequest, Schema, Schemas, Snapshot};

use super::LossyText;
use crate::client::error::Error;
use crate::client::sql::{Session, field, lsn};

// The OID seeds each row's hash, so the version also changes when two schemas swap names. Transaction IDs are cast to
// `oid`, which is the unsigned 32-bit type that the client can read.
const NAMES: &str = "
SELECT c.relnamespace AS schema, c.relname AS table, schemas.version,
       CASE WHEN schemas.version <> $2 THEN ARRAY(SELECT oid FROM pg_namespace ORDER BY oid) END AS schema_ids,
       CASE WHEN schemas.version <> $2 THEN ARRAY(SELECT nspname FROM pg_namespace ORDER BY oid) END AS schema_names,
       CASE WHEN schemas.version <> $2 THEN ARRAY(SELECT xmin::text::oid FROM pg_namespace ORDER BY oid) END AS xmins,
       CASE WHEN current_setting('server_version_num')::int < 160000 THEN pg_current_wal_lsn() END AS position,
       pg_snapshot_xmax(pg_current_snapshot())::xid::text::oid AS snapshot_xmax,
       ARRAY(SELECT id::xid::text::oid FROM pg_snapshot_xip(pg_current_snapshot()) AS id) AS in_progress
FROM (SELECT sum(hashtextextended(xmin::text || nspname::text, oid::bigint))::text AS version FROM pg_namespace) AS schemas
LEFT JOIN pg_class c ON c.oid = $1";

pub(super) async fn look_up(session: &Session, request: &NameRequest) -> Result<NameLookup, Error> {
    let row = session.query_one_prepared(NAMES, &[&request.relation, &request.schemas_version]).await?;
    let snapshot = lsn(&row, "position")?.map(|position| snapshot(&row, position)).transpose()?;
    Ok(NameLookup { location: location(&row)?, schemas: schemas(&row)?, snapshot })
}

fn location(row: &Row) -> Result<Option<Location>, Error> {
    let Some(schema) = field(row, "schema")? else { return Ok(None) };
    Ok(Some(Location { schema, table: field::<LossyText>(row, "table")?.0 }))
}

fn schemas(row: &Row) -> Result<Option<Schemas>, Error> {
    let Some(ids) = field::<Option<Vec<u32>>>(row, "schema_ids")? else { return Ok(None) };
    let names = field::<Vec<LossyText>>(row, "schema_names")?.into_iter();
    let xmins = field::<Vec<u32>>(row, "xmins")?;
    let schemas = names.zip(xmins).map(|(name, xmin)| Schema { name: name.0, xmin });
    Ok(Some(Schemas { version: field(row, "version")?, by_oid: ids.into_iter().zip(schemas).collect() }))
}

fn snapshot(row: &Row, position: Lsn) -> Result<Snapshot, Error> {
    Ok(Snapshot { position, xmax: field(row, "snapshot_xmax")?, in_progress: field(row, "in_progress")? })
}
