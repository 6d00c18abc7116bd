//! Stores in `walpost.publisher` how each slot or polled table was last published.

use tokio_postgres::Row;

use crate::client::error::Error;
use crate::client::identifier::{SlotName, quote_literal};
use crate::client::sql::{BACKGROUND_WRITE, Session, field};
use crate::objects::RelayTable;

const FORMAT_VERSION: i32 = 1;

const SELECT: &str = "SELECT source, relay, profile::text, dlq_topic, open_dead_letters FROM walpost.publisher";

/// How a relay publishes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Publisher {
    /// Its name.
    pub relay: String,
    /// Its slot or its polled table, as in `walpost.destination`.
    pub source: String,
    /// The JSON by which an instance recognizes another relay.
    pub profile: String,
    /// Its DLQ topic, if its dead letters are in Kafka.
    pub dlq_topic: Option<String>,
    /// The number of open dead letters in that topic.
    pub open_dead_letters: i64,
}

impl Publisher {
    /// Returns the latest record of this source, or of a relay with this name and one of these outboxes.
    pub async fn previous(&self, session: &Session, outboxes: &[String]) -> Result<Option<Self>, Error> {
        let outboxes: Vec<String> = outboxes.iter().map(|outbox| quote_literal(outbox)).collect();
        let condition = format!(
            "(source = {} OR (relay = {} AND profile->'filters' ?| ARRAY[{}]::text[])) ORDER BY started_at DESC",
            quote_literal(&self.source),
            quote_literal(&self.relay),
            outboxes.join(", ")
        );
        first(session, &condition).await
    }

    /// Returns the latest record of a relay that has streamed this outbox, and is not running.
    pub async fn stopped(session: &Session, outbox: &str) -> Result<Option<Self>, Error> {
        let active = "SELECT 'slot ' || slot_name FROM pg_replication_slots WHERE active";
        let outbox = quote_literal(outbox);
        first(session, &format!("profile->'filters' ? {outbox} AND source NOT IN ({active}) ORDER BY started_at DESC"))
            .await
    }

    /// Returns the slot, unless the relay polls.
    #[must_use]
    pub fn slot(&self) -> Option<SlotName> {
        SlotName::new(self.source.strip_prefix("slot ")?).ok()
    }

    /// Returns the record of the instance that is reading this slot, if it has written one.
    pub async fn running(&self, session: &Session) -> Result<Option<Self>, Error> {
        let readers = "SELECT 'slot ' || slot_name, active_pid FROM pg_replication_slots";
        first(session, &format!("source = {} AND (source, walsender) IN ({readers})", quote_literal(&self.source)))
            .await
    }

    /// Stores the record, unless the role cannot use the table. `walsender` is the process that streams to this instance.
    /// The number of open dead letters stays, unless the topic has changed.
    ///
    /// # Errors
    /// The session has ended, or the table is locked.
    pub async fn store(&self, session: &Session, walsender: Option<u32>) -> Result<(), Error> {
        let upsert = format!(
            "INSERT INTO walpost.publisher AS stored VALUES ({}, {FORMAT_VERSION}, {}, now(), {}, {}, {}, 0)
             ON CONFLICT (source) DO UPDATE
             SET format_version = excluded.format_version, relay = excluded.relay, started_at = now(),
                 walsender = excluded.walsender, profile = excluded.profile, dlq_topic = excluded.dlq_topic,
                 open_dead_letters = CASE WHEN stored.dlq_topic = excluded.dlq_topic THEN stored.open_dead_letters ELSE 0 END",
            quote_literal(&self.source),
            quote_literal(&self.relay),
            walsender.map_or("NULL".to_owned(), |pid| pid.to_string()),
            quote_literal(&self.profile),
            self.dlq_topic.as_deref().map_or("NULL".to_owned(), quote_literal),
        );
        write(session, &upsert).await
    }

    /// Stores the number of open dead letters in the DLQ topic.
    ///
    /// # Errors
    /// The session has ended, or the table is locked.
    pub async fn store_open_dead_letters(&self, session: &Session, count: u64) -> Result<(), Error> {
        let source = quote_literal(&self.source);
        write(session, &format!("UPDATE walpost.publisher SET open_dead_letters = {count} WHERE source = {source}"))
            .await
    }

    fn read(row: &Row) -> Result<Self, Error> {
        Ok(Self {
            relay: field(row, "relay")?,
            source: field(row, "source")?,
            profile: field(row, "profile")?,
            dlq_topic: field(row, "dlq_topic")?,
            open_dead_letters: field(row, "open_dead_letters")?,
        })
    }
}

/// Returns the name under which a slot's records are stored.
#[must_use]
pub fn slot_source(slot: &SlotName) -> String {
    format!("slot {slot}")
}

/// Returns the name of the relay that has last published a source.
pub async fn relay_of(session: &Session, source: &str) -> Result<Option<String>, Error> {
    Ok(first(session, &format!("source = {}", quote_literal(source))).await?.map(|publisher| publisher.relay))
}

/// Starts the name of the observation by which an instance shows that it has not stopped cleanly. It is part of a stored
/// format. Each instance has its own, because one that stops clears it only after its successor has set another.
const RUNNING: &str = "running_1 ";

/// The value of such a marker. A stored one can also be `true`, which says nothing about the server.
const SERVER_START: &str = "to_jsonb(extract(epoch FROM pg_postmaster_start_time())::int8)";

/// An instance that has left its marker.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Predecessor {
    /// Its name.
    pub name: String,
    /// Whether it may have stopped while the server was down, and so could not clear its marker.
    pub has_server_restarted: bool,
}

/// Marks an instance as running, and returns whether another one is marked too.
pub async fn mark_running(session: &Session, source: &str, instance: &str) -> Result<bool, Error> {
    if !RelayTable::Publisher.is_usable(session).await? {
        return Ok(false);
    }
    let own = quote_literal(&format!("{RUNNING}{instance}"));
    let update = format!(
        "{BACKGROUND_WRITE};
         UPDATE walpost.publisher SET observed = observed || jsonb_build_object({own}, {SERVER_START})
         WHERE source = {}
         RETURNING EXISTS ({})",
        quote_literal(source),
        other_markers(&own)
    );
    Ok(session.text_rows(&update).await?.first().is_some_and(|row| row.is_true(0)))
}

/// Clears the marker of an instance.
pub async fn mark_stopped(session: &Session, source: &str, instance: &str) -> Result<(), Error> {
    let own = quote_literal(&format!("{RUNNING}{instance}"));
    let source = quote_literal(source);
    write(session, &format!("UPDATE walpost.publisher SET observed = observed - {own} WHERE source = {source}")).await
}

/// Clears the markers of all other instances, and returns one of those.
pub async fn take_other_markers(session: &Session, source: &str, instance: &str) -> Result<Option<Predecessor>, Error> {
    let others = other_markers(&quote_literal(&format!("{RUNNING}{instance}")));
    let source = quote_literal(source);
    let update = format!(
        "{BACKGROUND_WRITE};
         WITH found AS (
             SELECT ARRAY({others}) AS markers, observed AS before
             FROM walpost.publisher WHERE source = {source} FOR UPDATE)
         UPDATE walpost.publisher SET observed = observed - markers FROM found WHERE source = {source}
         RETURNING markers[1], before -> markers[1] NOT IN ('true', {SERVER_START})"
    );
    let Some(row) = session.text_rows(&update).await?.pop() else { return Ok(None) };
    let name = row.text(0).and_then(|marker| marker.strip_prefix(RUNNING));
    Ok(name.map(|name| Predecessor { name: name.to_owned(), has_server_restarted: row.is_true(1) }))
}

fn other_markers(own: &str) -> String {
    format!(
        "SELECT name FROM jsonb_object_keys(observed) AS name WHERE starts_with(name, '{RUNNING}') AND name <> {own}"
    )
}

/// Returns the profiles of the other relays that have a slot.
pub async fn other_profiles(session: &Session, source: &str) -> Result<Vec<String>, Error> {
    const OTHERS: &str = "
        SELECT profile::text FROM walpost.publisher
        WHERE source <> $1 AND source IN (SELECT 'slot ' || slot_name FROM pg_replication_slots)";
    if !RelayTable::Publisher.is_usable(session).await? {
        return Ok(Vec::new());
    }
    session.query_values(OTHERS, &[&source]).await
}

async fn first(session: &Session, condition: &str) -> Result<Option<Publisher>, Error> {
    if !RelayTable::Publisher.is_usable(session).await? {
        return Ok(None);
    }
    let query = format!("{SELECT} WHERE format_version = {FORMAT_VERSION} AND {condition}");
    session.query(&query, &[]).await?.first().map(Publisher::read).transpose()
}

/// Runs a statement in the background, unless the role cannot use the table.
pub(super) async fn write(session: &Session, statement: &str) -> Result<(), Error> {
    if !RelayTable::Publisher.is_usable(session).await? {
        return Ok(());
    }
    session.execute_batch(&format!("{BACKGROUND_WRITE}; {statement}")).await
}
