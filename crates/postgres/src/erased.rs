//! Stores in `walpost.erased` the unpublished events that `walpost dlq erase` has removed.
//!
//! A table read recognizes such an event by the hash of its ID, and the stream by its position in the WAL.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use walpost_core::dlq::admin::Listed;
use walpost_core::position::{Identity, SystemIdentifier};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::ServerState;

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{Session, field, lsn};
use crate::retention::event_id;
use crate::snapshot::Table;

const FORMAT_VERSION: i32 = 1;

const RECORD: &str = "
INSERT INTO walpost.erased
SELECT $1, outbox, outbox_schema, outbox_table, id_sha256, $2, $3, timeline, commit_lsn::pg_lsn, ordinal
FROM unnest($4::oid[], $5::text[], $6::text[], $7::bytea[], $8::int8[], $9::text[], $10::int8[])
    AS event (outbox, outbox_schema, outbox_table, id_sha256, timeline, commit_lsn, ordinal)
ON CONFLICT (relay, system_identifier, commit_lsn, ordinal, timeline) DO UPDATE SET id_sha256 = excluded.id_sha256";

const ACCESS: &str = "
SELECT has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT')
FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE n.nspname = 'walpost' AND c.relname = 'erased'";

const IN_STREAM: &str = "
SELECT timeline, commit_lsn, ordinal FROM walpost.erased
WHERE (relay, system_identifier) = ($1, $2) AND commit_lsn >= $3::text::pg_lsn AND timeline > 0";

const DROPPED_IN_STREAM: &str = "
SELECT timeline, commit_lsn, ordinal FROM walpost.dead_letter
WHERE (relay, system_identifier) = ($1, $2::text::numeric) AND commit_lsn >= $3::text::pg_lsn AND timeline > 0
  AND state = 'dropped'";

/// The erased events of one table.
#[derive(Debug, Clone, Default)]
pub struct ErasedIds(BTreeSet<Vec<u8>>);

impl ErasedIds {
    /// Reads the hashes. There are none if the role cannot read the table.
    ///
    /// # Errors
    /// The session has ended.
    pub async fn load(session: &Session, table: &Table) -> Result<Self, Error> {
        if access(session).await? != Some(true) {
            return Ok(Self::default());
        }
        let rows = session.query(&hashes_of(table), &[]).await?;
        rows.iter().map(|row| field(row, 0)).collect::<Result<_, _>>().map(Self)
    }

    /// Returns whether the event with this ID was erased. The ID must be truncated as in a dead letter.
    #[must_use]
    pub fn contains(&self, id: &str) -> bool {
        !self.0.is_empty() && self.0.contains(&hash(id))
    }

    /// Returns the number of erased IDs.
    #[must_use]
    pub fn count(&self) -> usize {
        self.0.len()
    }
}

/// Returns whether the role may read the table, or `None` if it does not exist.
///
/// # Errors
/// The session has ended.
pub async fn access(session: &Session) -> Result<Option<bool>, Error> {
    session.query(ACCESS, &[]).await?.first().map(|row| field(row, 0)).transpose()
}

/// Returns the number of erased events that the role can see.
///
/// # Errors
/// The session has ended.
pub async fn count(session: &Session) -> Result<i64, Error> {
    if access(session).await? != Some(true) {
        return Ok(0);
    }
    field(&session.query_one("SELECT count(*) FROM walpost.erased", &[]).await?, 0)
}

/// Records that the events of these dead letters must never be published. `outboxes` has the OID of each one's table.
///
/// # Errors
/// The table is missing or cannot be written.
pub async fn record(
    session: &Session,
    relay: &str,
    system: SystemIdentifier,
    entries: &[Listed],
    outboxes: &[Option<u32>],
) -> Result<(), Error> {
    let schemas: Vec<&str> = entries.iter().map(|entry| entry.outbox.schema.as_str()).collect();
    let tables: Vec<&str> = entries.iter().map(|entry| entry.outbox.table.as_str()).collect();
    let hashes: Vec<Option<Vec<u8>>> = entries.iter().map(|entry| entry.event_id.as_deref().map(hash)).collect();
    let timelines: Vec<i64> = entries.iter().map(|entry| entry.timeline).collect();
    let positions: Vec<String> = entries.iter().map(|entry| entry.commit_lsn.to_string()).collect();
    let ordinals: Vec<i64> = entries.iter().map(|entry| entry.ordinal).collect();
    let system = system.0.to_string();
    session.execute_batch("SET synchronous_commit = on").await?;
    session
        .query(
            RECORD,
            &[
                &FORMAT_VERSION,
                &relay,
                &system,
                &outboxes,
                &schemas,
                &tables,
                &hashes,
                &timelines,
                &positions,
                &ordinals,
            ],
        )
        .await
        .map(drop)
}

/// Returns the erased events that a stream from `position` sends again, with the identities that they have there.
///
/// # Errors
/// The session has ended.
pub async fn in_stream(
    session: &Session,
    relay: &str,
    server: &ServerState,
    position: Lsn,
) -> Result<Vec<Identity>, Error> {
    if access(session).await? != Some(true) {
        return Ok(Vec::new());
    }
    identities(session, IN_STREAM, relay, server, position).await
}

/// Like [`in_stream`], for the dead letters that were dropped but are still in their table.
///
/// # Errors
/// That table cannot be read.
pub async fn dropped_in_stream(
    session: &Session,
    relay: &str,
    server: &ServerState,
    position: Lsn,
) -> Result<Vec<Identity>, Error> {
    identities(session, DROPPED_IN_STREAM, relay, server, position).await
}

async fn identities(
    session: &Session,
    query: &str,
    relay: &str,
    server: &ServerState,
    position: Lsn,
) -> Result<Vec<Identity>, Error> {
    let mut identities = Vec::new();
    for row in session.query(query, &[&relay, &server.system.0.to_string(), &position.to_string()]).await? {
        let timeline: i64 = field(&row, "timeline")?;
        let commit_lsn = lsn(&row, "commit_lsn")?.unwrap_or(Lsn::INVALID);
        // After the end of an earlier timeline, the same position belongs to another transaction.
        let mut ancestors = server.history.iter().flatten();
        let is_inherited = ancestors.any(|switch| i64::from(switch.timeline.0) == timeline && commit_lsn < switch.end);
        if timeline == i64::from(server.timeline.0) || is_inherited {
            let ordinal = field::<i64>(&row, "ordinal")?.cast_unsigned();
            identities.push(Identity { timeline: server.timeline, commit_lsn, ordinal });
        }
    }
    Ok(identities)
}

/// Makes every read of this table leave out the erased events, unless the role cannot read `walpost.erased`.
///
/// # Errors
/// The session has ended.
pub async fn exclude(session: &Session, table: &mut Table, id_column: &str) -> Result<(), Error> {
    if access(session).await? != Some(true) {
        return Ok(());
    }
    let hashes = hashes_of(table);
    let id = event_id(id_column);
    // The first condition saves hashing the IDs of a table that has no erased event.
    let is_kept = format!("NOT EXISTS ({hashes}) OR sha256(convert_to({id}, 'UTF8')) NOT IN ({hashes})");
    table.filter = Some(match table.filter.take() {
        Some(filter) => format!("({filter}) AND ({is_kept})"),
        None => is_kept,
    });
    Ok(())
}

fn hashes_of(table: &Table) -> String {
    format!(
        "SELECT erased.id_sha256 FROM walpost.erased WHERE erased.id_sha256 IS NOT NULL
         AND (erased.outbox = {} OR (erased.outbox_schema, erased.outbox_table) = ({}, {}))",
        table.id,
        quote_literal(&table.name.schema),
        quote_literal(&table.name.table)
    )
}

fn hash(id: &str) -> Vec<u8> {
    Sha256::digest(id).to_vec()
}
