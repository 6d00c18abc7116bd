//! Stores what an operator has paused, as a [note](super::destination) of the slot or the polled table.
//!
//! An instance first makes itself known, by taking the slot or by registering as a poller, and then reads the pauses.
//! The command first stores them, and then looks for instances. So each instance either starts with the new pauses, or
//! the command finds it and waits for its confirmation.

use crate::client::sql::{TO_READ, TableAccess};
use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use walpost_core::pause::Paused;
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use super::destination::{FORMAT_VERSION, notes_of, read_note};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::{BACKGROUND_WRITE, Session};
use crate::objects::RelayTable;

/// The note's name. It and the field names below are part of a stored format.
const NOTE: &str = "pause_1";

/// The pauses of one relay.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pauses {
    /// It grows with each `pause` and `resume`.
    pub revision: u64,
    /// The pause of the whole relay. The member is required, so that a note without it is damaged, and not empty.
    #[serde(deserialize_with = "Option::deserialize")]
    pub relay: Option<Pause>,
    /// The pauses of single topics.
    pub topics: BTreeMap<String, Pause>,
    /// The instances that have applied this revision. In WAL mode, an instance is named by its walsender.
    pub confirmed: BTreeSet<String>,
}

/// Who has paused something, when and why.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pause {
    /// The operator.
    pub by: String,
    /// The start, in microseconds since 2000.
    pub since: i64,
    /// The operator's note.
    pub note: Option<String>,
}

impl Pause {
    /// Returns when it began.
    #[must_use]
    pub fn start(&self) -> Timestamp {
        Timestamp::from_postgres_micros(self.since)
    }
}

impl Pauses {
    /// Returns the pauses of a source. Without the table, or the privilege to read it, there seem to be none.
    pub async fn load(session: &Session, source: &str) -> Result<Self, Error> {
        Ok(Self::read(session, source).await?.unwrap_or_default())
    }

    /// Returns the pauses of a source, or `None` if the table is missing or the role cannot read it.
    pub async fn read(session: &Session, source: &str) -> Result<Option<Self>, Error> {
        if !RelayTable::Destination.is_readable(session).await? {
            return Ok(None);
        }
        Ok(Some(read_note(session, source, NOTE).await?.unwrap_or_default()))
    }

    /// Stores them as the next revision. Returns `false` if another command has stored one since they were loaded.
    ///
    /// Unlike the relay's own records, this waits for a synchronous replica, so that a pause outlasts a failover.
    pub async fn store(&mut self, session: &Session, source: &str) -> Result<bool, Error> {
        let loaded = self.revision;
        self.revision += 1;
        self.confirmed.clear();
        let statement = format!(
            "INSERT INTO walpost.destination AS notes VALUES ({}, {FORMAT_VERSION}, '', {})
             ON CONFLICT (source) DO UPDATE SET place = (notes.place::jsonb || excluded.place::jsonb)::text
             WHERE coalesce(notes.place::jsonb #>> '{{{NOTE},revision}}', '0') = '{loaded}'
             RETURNING true",
            quote_literal(&notes_of(source)),
            quote_literal(&serde_json::json!({ NOTE: self }).to_string()),
        );
        Ok(!session.text_rows(&statement).await?.is_empty())
    }

    /// Deletes the pauses of a source, even if they are damaged. No instance may be running.
    pub async fn delete(session: &Session, source: &str) -> Result<(), Error> {
        if RelayTable::Destination.is_usable(session).await? {
            let update = "UPDATE walpost.destination SET place = (place::jsonb - $2::text)::text WHERE source = $1";
            session.query(update, &[&notes_of(source), &NOTE]).await?;
        }
        Ok(())
    }

    /// Records that an instance has applied this revision. `is_alone` says that no other can be publishing.
    pub async fn confirm(&self, session: &Session, source: &str, instance: &str, is_alone: bool) -> Result<(), Error> {
        if self.revision == 0
            || self.confirmed.contains(instance)
            || !RelayTable::Destination.is_usable(session).await?
        {
            return Ok(());
        }
        let path = format!("'{{{NOTE},confirmed}}'");
        let others = if is_alone { "'[]'::jsonb".to_owned() } else { format!("(place::jsonb #> {path})") };
        let statements = format!(
            "{BACKGROUND_WRITE};
             UPDATE walpost.destination
             SET place = jsonb_set(place::jsonb, {path}, {others} || to_jsonb({}::text))::text
             WHERE CASE WHEN source = {} THEN place::jsonb #>> '{{{NOTE},revision}}' = '{}' END",
            quote_literal(instance),
            quote_literal(&notes_of(source)),
            self.revision,
        );
        session.execute_batch(&statements).await
    }

    /// Returns the pause of the whole relay, and then that of each topic.
    pub fn all(&self) -> impl Iterator<Item = (Option<&str>, &Pause)> {
        let of_topics = self.topics.iter().map(|(topic, pause)| (Some(topic.as_str()), pause));
        self.relay.iter().map(|pause| (None, pause)).chain(of_topics)
    }

    /// Returns whether nothing is paused.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.relay.is_none() && self.topics.is_empty()
    }

    /// Returns the events that must not be published.
    #[must_use]
    pub fn paused(&self) -> Paused {
        let topics = self.topics.keys().map(|topic| topic.as_str().into()).collect();
        Paused { everything: self.relay.is_some(), topics }
    }
}

/// Returns the names of the instances that poll a table.
pub async fn pollers(session: &Session, table: &TableName) -> Result<Vec<String>, Error> {
    if session.table_access("poller", TO_READ).await? != TableAccess::Granted {
        return Ok(Vec::new());
    }
    let query = "SELECT instance FROM walpost.poller WHERE outbox = $1 AND expires_at > now() ORDER BY instance";
    session.query_values(query, &[&table.to_string()]).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_version_1() {
        let stored = r#"{"revision": 3, "relay": {"by": "ana@laptop", "since": 1000000, "note": null},
            "topics": {"billing": {"by": "bo@ci", "since": 2000000, "note": "migration"}}, "confirmed": ["4711"]}"#;
        let pauses: Pauses = serde_json::from_str(stored).unwrap();
        assert_eq!(pauses.paused(), Paused { everything: true, topics: ["billing".into()].into() });
        let parts = pauses.all().map(|(topic, pause)| (topic, pause.by.as_str(), pause.since, pause.note.as_deref()));
        let expected =
            [(None, "ana@laptop", 1_000_000, None), (Some("billing"), "bo@ci", 2_000_000, Some("migration"))];
        assert_eq!(Vec::from_iter(parts), expected);
        assert_eq!((pauses.revision, pauses.confirmed), (3, ["4711".to_owned()].into()));
    }
}
