//! Stores in `walpost.erased` the unpublished events that `walpost dlq erase` has removed.
//!
//! A table read recognizes such an event by the hash of its ID, and the stream by its position in the WAL.

use std::collections::BTreeSet;

use sha2::{Digest as _, Sha256};
use walpost_core::dlq::admin::Listed;
use walpost_core::position::{Identity, SystemIdentifier, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::wal::startup::ServerState;

use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session, field, lsn};
use crate::json_fields::ColumnPath;
use crate::json_fields::event_id;
use crate::objects::RelayTable;
use crate::snapshot::Table;

const FORMAT_VERSION: i32 = 1;

const RECORD: &str = "
INSERT INTO walpost.erased
SELECT $1, outbox, outbox_schema, outbox_table, id_sha256, $2, $3, timeline, commit_lsn::pg_lsn, ordinal
FROM unnest($4::oid[], $5::text[], $6::text[], $7::bytea[], $8::int8[], $9::text[], $10::int8[])
    AS event (outbox, outbox_schema, outbox_table, id_sha256, timeline, commit_lsn, ordinal)
ON CONFLICT (relay, system_identifier, commit_lsn, ordinal, timeline) DO UPDATE SET id_sha256 = excluded.id_sha256";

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
    pub async fn load(session: &Session, table: &Table) -> Result<Self, Error> {
        if !RelayTable::Erased.is_readable(session).await? {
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

/// Returns the number of erased events that the role can see.
pub async fn count(session: &Session) -> Result<i64, Error> {
    if !RelayTable::Erased.is_readable(session).await? {
        return Ok(0);
    }
    session.query_value("SELECT count(*) FROM walpost.erased", &[]).await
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
    let timelines: Vec<i64> = entries.iter().map(|entry| entry.stored.timeline).collect();
    let positions: Vec<String> = entries.iter().map(|entry| entry.stored.commit_lsn.to_string()).collect();
    let ordinals: Vec<i64> = entries.iter().map(|entry| entry.stored.ordinal).collect();
    let system = system.0.to_string();
    session.commit_durably().await?;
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
pub async fn in_stream(
    session: &Session,
    relay: &str,
    server: &ServerState,
    position: Lsn,
) -> Result<Vec<Identity>, Error> {
    if !RelayTable::Erased.is_readable(session).await? {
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
        let timeline = Timeline(field::<i64>(&row, "timeline")?.try_into().unwrap_or_default());
        let commit_lsn = lsn(&row, "commit_lsn")?.unwrap_or(Lsn::INVALID);
        // From the end of an earlier timeline on, the same position belongs to another transaction.
        if server.has_in_history(timeline, Lsn::new(commit_lsn.get().saturating_add(1))) {
            let ordinal = field::<i64>(&row, "ordinal")?.cast_unsigned();
            identities.push(Identity { timeline: server.timeline, commit_lsn, ordinal });
        }
    }
    Ok(identities)
}

/// Returns the condition that the row `o` was erased, unless the role cannot read `walpost.erased`.
pub async fn condition(session: &Session, table: &Table, id_column: &ColumnPath) -> Result<Option<String>, Error> {
    let hashes = hashes_of(table);
    // The first test saves hashing the IDs of a table that has no erased event.
    let condition = format!("(EXISTS ({hashes}) AND {} IN ({hashes}))", hash_sql(&event_id(id_column)));
    Ok(RelayTable::Erased.is_readable(session).await?.then_some(condition))
}

/// Gives the records of erasures and drops the current names of their tables, which a later restore needs.
pub async fn follow_renames(session: &Session) -> Result<(), Error> {
    for records in [RelayTable::Erased, RelayTable::Dropped] {
        if records.is_usable(session).await? {
            let update = format!(
                "{BACKGROUND_WRITE};
                 UPDATE walpost.{} SET outbox_schema = nspname, outbox_table = relname
                 FROM pg_class JOIN pg_namespace ON pg_namespace.oid = relnamespace
                 WHERE pg_class.oid = outbox AND relkind IN ('r', 'p')
                   AND NOT EXISTS (SELECT FROM pg_tables WHERE (schemaname, tablename) = (outbox_schema, outbox_table))",
                records.name()
            );
            session.execute_batch(&update).await?;
        }
    }
    Ok(())
}

fn hashes_of(table: &Table) -> String {
    let is_of_table = is_of_table("erased", table);
    format!("SELECT erased.id_sha256 FROM walpost.erased WHERE erased.id_sha256 IS NOT NULL AND {is_of_table}")
}

/// Returns the condition that a row of `records` is about this outbox, by its OID or by its name.
pub(crate) fn is_of_table(records: &str, table: &Table) -> String {
    format!(
        "({records}.outbox = {} OR ({records}.outbox_schema, {records}.outbox_table) = ({}, {}))",
        table.id,
        quote_literal(&table.name.schema),
        quote_literal(&table.name.table)
    )
}

/// Like [`hash`], for an SQL expression.
pub(crate) fn hash_sql(id: &str) -> String {
    format!("sha256(convert_to({id}, 'UTF8'))")
}

pub(crate) fn hash(id: &str) -> Vec<u8> {
    Sha256::digest(id).to_vec()
}
