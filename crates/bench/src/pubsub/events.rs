//! Loads the backlog of a case, and verifies that a server has received exactly its events.

use anyhow::{Result, bail, ensure};
use serde::Deserialize;

use super::{Case, Keys};
use crate::outbox::{self, Backlog, Outbox, TABLE};
use crate::testbed::Testbed;
use crate::workload::Shape;

/// What identifies an event at the server.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize)]
#[serde(from = "Message")]
pub(super) struct Event {
    pub(super) id: String,
    /// Empty for an event without a key.
    pub(super) key: String,
}

/// The fields of a `PubsubMessage` that make an [`Event`].
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Message {
    attributes: Attributes,
    #[serde(default)]
    ordering_key: String,
}

#[derive(Deserialize)]
struct Attributes {
    id: String,
}

impl From<Message> for Event {
    fn from(message: Message) -> Self {
        Self { id: message.attributes.id, key: message.ordering_key }
    }
}

pub(super) struct Events {
    pub(super) backlog: Backlog,
    /// In sorted order.
    expected: Vec<Event>,
}

impl Events {
    pub(super) fn load(testbed: &Testbed, case: Case) -> Result<Self> {
        let key = match case.keys {
            Keys::Distinct => "'order-' || n",
            Keys::One => "'order-0'",
            Keys::Absent => "NULL",
        };
        let row = format!("'order', {key}, 'OrderPlaced', {}", outbox::payload(Shape::PAYLOAD_BYTES));
        let outbox = Outbox::create_with(testbed, &format!("ALTER TABLE {TABLE} ALTER aggregateid DROP NOT NULL;"))?;
        let backlog = outbox.load_rows(Shape::fifties(case.events), &row)?;
        let rows = backlog.outbox.database.psql(&format!("SELECT id, coalesce(aggregateid, '') FROM {TABLE}"))?;
        let mut expected = Vec::new();
        for row in rows {
            let Ok([id, key]) = <[String; 2]>::try_from(row) else { bail!("cannot read the IDs of the backlog") };
            expected.push(Event { id, key });
        }
        expected.sort_unstable();
        Ok(Self { backlog, expected })
    }

    /// Returns a line for each event, with its ID, key and payload between tabs.
    pub(super) fn export(&self) -> Result<String> {
        let query = format!("SELECT id, coalesce(aggregateid, ''), payload FROM {TABLE}");
        let rows = self.backlog.outbox.database.psql(&query)?;
        Ok(rows.iter().map(|row| row.join("\t") + "\n").collect())
    }

    /// Fails unless each event has arrived exactly once, with its key.
    pub(super) fn verify(&self, received: Vec<Event>) -> Result<()> {
        compare(&self.expected, received)
    }
}

fn compare(expected: &[Event], mut received: Vec<Event>) -> Result<()> {
    ensure!(
        received.len() == expected.len(),
        "{} events were committed, but {} arrived",
        expected.len(),
        received.len()
    );
    received.sort_unstable();
    for (expected, received) in expected.iter().zip(&received) {
        ensure!(expected == received, "expected {expected:?}, but {received:?} arrived in its place");
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn events(ids: &str, key: &str) -> Vec<Event> {
        ids.chars().map(|id| Event { id: id.into(), key: key.to_owned() }).collect()
    }

    #[test]
    fn each_event_must_arrive_once_with_its_key() {
        let expected = events("abc", "key");
        compare(&expected, events("cab", "key")).unwrap();
        for (ids, key) in [("ab", "key"), ("abcc", "key"), ("abb", "key"), ("abc", "")] {
            assert!(compare(&expected, events(ids, key)).is_err(), "{ids}, {key}");
        }
    }
}
