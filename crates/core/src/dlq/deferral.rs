//! Deferred rows wait in the DLQ for their route to open, and then leave without an operator.
//!
//! The DLQ table stores a deferred row with the cause `route` and a reason of the form
//! `[row_deferred] ROUTE is closed: CAUSE`. Only this module and the table's SQL know that format.
//!
//! The rows of a waiting topic form a [queue](super::topic_queue). Where that is not possible, they are deferred *by
//! key*: only the first row of a key is deferred, and the later ones are parked and follow it automatically.
//!
//! A row is also deferred if its table is *unlisted*: setup has recorded the table for the relay, but this instance's
//! file lacks it. An instance that has the table *adopts* those rows before it streams. An instance that
//! does not defer rows holds the stream at such a row.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::topic_queue::StoredQueue;
use crate::codes;
use crate::problem::Problem;
use crate::problem::subject::Subject;
use crate::table::TableName;

/// The start of a deferred row's stored reason.
pub const PREFIX: &str = "[row_deferred] ";

/// Separates the route from the cause in a reason.
pub const SEPARATOR: &str = " is closed: ";

/// Follows the route in the reason of a row that only waits for its turn.
const CATCHING_UP: &str = " is catching up";

/// The start of the reason of an unlisted table's row.
pub const UNLISTED_PREFIX: &str = "[row_deferred] the outbox ";

/// What a session must know about the deferred rows in its store.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Deferral {
    /// Whether new rows of a closed route are deferred.
    pub is_configured: bool,
    /// Whether the store may hold deferred rows. Those leave by themselves even after the setting has changed.
    pub is_active: bool,
    /// The tables whose adopted rows must be sent before any newer row.
    pub adopted: BTreeSet<TableName>,
    /// The tables whose open entries come from this cluster's WAL, and have the keys that the router gives them now. An
    /// older row of such a key was settled before the key's first entry was written.
    pub in_wal_order: BTreeSet<TableName>,
    /// Whether a waiting topic gets a queue. Otherwise its rows are deferred by key.
    pub has_topic_queues: bool,
    /// Whether rows may join a queue that exists. Otherwise they hold the stream until it has ended.
    pub may_append: bool,
    /// The queues that earlier sessions have left.
    pub queues: Vec<StoredQueue>,
}

/// An unlisted table, and the columns that identify its rows.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnlistedTable {
    /// Its name, or the pattern of several tables.
    pub table: TableName,
    /// The column with the event ID, unless that is a JSON field.
    pub id_column: Option<String>,
    /// Likewise for the route.
    pub route_column: Option<String>,
    /// Likewise for the key.
    pub key_column: Option<String>,
}

/// What a deferred row waits for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Deferred {
    /// A topic, or the address of one event type.
    Route {
        /// Its name for people. Rows with the same name wait for the same thing.
        route: String,
        /// Why it is closed.
        cause: Problem,
    },
    /// The earlier rows of its topic, which are being sent.
    Behind {
        /// The topic's name for people.
        route: String,
        /// Whether the topic has a rate limit.
        is_limited: bool,
    },
    /// An instance whose file lists the row's table.
    Unlisted {
        /// The name for people, which is "the outbox" and the table.
        route: String,
    },
}

impl Deferred {
    /// Returns the wait for a topic, or for the address of one event type.
    #[must_use]
    pub fn for_topic(topic: &str, event_type: Option<&str>, cause: Problem) -> Self {
        let event_type = event_type.map(|name| format!(" with the type {name:?}")).unwrap_or_default();
        Self::Route { route: format!("the topic {topic:?}{event_type}"), cause: cause.of_topic(topic) }
    }

    /// Returns the wait for the earlier rows of a topic.
    #[must_use]
    pub fn behind(topic: &str, is_limited: bool) -> Self {
        Self::Behind { route: format!("the topic {topic:?}"), is_limited }
    }

    pub(crate) fn unlisted(table: &TableName) -> Self {
        Self::Unlisted { route: format!("the outbox {table}") }
    }

    /// Returns the name for people of what is closed.
    #[must_use]
    pub fn route(&self) -> &str {
        match self {
            Self::Route { route, .. } | Self::Behind { route, .. } | Self::Unlisted { route } => route,
        }
    }

    /// Returns whether the row was deferred because its topic was paused.
    #[must_use]
    pub fn is_paused(&self) -> bool {
        matches!(self, Self::Route { cause, .. } if cause.code == codes::PAUSED)
    }

    /// Returns it as a problem, whose stored line [`from_stored`](Self::from_stored) reads.
    #[must_use]
    pub fn problem(&self) -> Problem {
        let route = self.route();
        let state =
            |state: &str| Problem::new(codes::ROW_DEFERRED, format!("{route}{state}")).about(Subject::other(route));
        match self {
            Self::Route { cause, .. } => state(" is closed").because(cause),
            Self::Behind { is_limited, .. } => {
                let mut problem = state(CATCHING_UP);
                if *is_limited {
                    problem =
                        problem.because(Problem::new(codes::TOPIC_RATE_LIMITED, "[limits.topics] limits its rate"));
                }
                problem.topic = topic_in(route);
                problem
            }
            Self::Unlisted { .. } => state(" is closed").cause("the file of the active instance does not list it"),
        }
    }

    /// Reads a stored reason. Returns `None` if its row is not deferred.
    #[must_use]
    pub fn from_stored(reason: &str) -> Option<Self> {
        let text = reason.strip_prefix(PREFIX)?;
        if !text.contains(SEPARATOR)
            && let Some((route, cause)) = text.split_once(CATCHING_UP)
        {
            return Some(Self::Behind { route: route.to_owned(), is_limited: !cause.is_empty() });
        }
        let (route, cause) = text.split_once(SEPARATOR).unwrap_or((text, ""));
        if reason.starts_with(UNLISTED_PREFIX) {
            return Some(Self::Unlisted { route: route.to_owned() });
        }
        let mut cause = Problem::from_stored(codes::DESTINATION_ROUTE_CLOSED, cause);
        cause.topic = topic_in(route);
        Some(Self::Route { route: route.to_owned(), cause })
    }
}

/// Returns the topic in the name of a route. A topic's name has no quote.
fn topic_in(route: &str) -> Option<Arc<str>> {
    route.split('"').nth(1).map(Into::into)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_reasons_keep_their_format() {
        let missing = Problem::new(codes::TOPIC_MISSING, "no such topic").hint("create it");
        let table = TableName { schema: "public".to_owned(), table: "next".to_owned() };
        for (deferred, stored) in [
            (
                Deferred::for_topic("orders", None, missing.clone()),
                "[row_deferred] the topic \"orders\" is closed: [topic_missing] no such topic; create it",
            ),
            (
                Deferred::for_topic("orders", Some("Paid"), missing.without_hint()),
                "[row_deferred] the topic \"orders\" with the type \"Paid\" is closed: [topic_missing] no such topic",
            ),
            (Deferred::behind("orders", false), "[row_deferred] the topic \"orders\" is catching up"),
            (
                Deferred::behind("orders", true),
                "[row_deferred] the topic \"orders\" is catching up: [topic_rate_limited] [limits.topics] limits its rate",
            ),
            (
                Deferred::unlisted(&table),
                "[row_deferred] the outbox public.next is closed: the file of the active instance does not list it",
            ),
        ] {
            assert_eq!(deferred.problem().to_stored(), stored);
            let read = Deferred::from_stored(stored).unwrap();
            assert_eq!(read.problem().to_stored(), stored);
            assert_eq!((read.route(), read.problem().topic), (deferred.route(), deferred.problem().topic));
        }
        assert_eq!(Deferred::from_stored("[topic_missing] the topic \"a\" is closed: b"), None);
    }
}
