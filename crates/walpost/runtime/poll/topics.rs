//! Asks the brokers about each new or refused topic before its rows are published.
//!
//! Kafka's client takes seconds to report a missing topic, and the rows of other topics in the same batch would wait.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;
use walpost_core::poll::{Poller, Rows};
use walpost_core::problem::Problem;
use walpost_core::time::Moment;

use crate::config::settings::Sink;

/// The time between two lookups of a refused topic.
const INTERVAL: Duration = Duration::from_secs(1);

/// How long a new topic may take to become known to all brokers.
const PROPAGATION_TIME: Duration = Duration::from_secs(5);

/// No further lookup delays a read after this time.
const TIME_LIMIT: Duration = Duration::from_millis(500);

/// The topics are forgotten at this number, because rows choose them.
const MAX_TOPICS: usize = 10_000;

#[derive(Debug)]
enum State {
    /// The brokers did not refuse the topic, or did not answer.
    Open,
    /// The topic was refused before, and the poller does not know yet that it is open.
    Reopened,
    Refused {
        reason: Problem,
        since: Instant,
        asked_at: Instant,
    },
}

#[derive(Debug)]
pub(super) struct Topics {
    #[cfg(feature = "kafka")]
    lookup: Option<walpost_kafka::check::TopicLookup>,
    states: RefCell<BTreeMap<Arc<str>, State>>,
}

impl Topics {
    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, reason = "only Kafka has topics"))]
    pub(super) fn new(sink: &Sink) -> Self {
        Self {
            #[cfg(feature = "kafka")]
            lookup: match sink {
                Sink::Kafka(kafka) => walpost_kafka::check::TopicLookup::new(kafka),
                _ => None,
            },
            states: RefCell::default(),
        }
    }

    /// Looks up the topics of these rows that are new, or that were refused a while ago.
    pub(super) async fn look_up(&self, rows: &[Rows]) {
        let started_at = Instant::now();
        if self.states.borrow().len() >= MAX_TOPICS {
            self.states.borrow_mut().clear();
        }
        for topic in topics_of(rows) {
            let refused_since = match self.states.borrow().get(topic) {
                None => None,
                Some(State::Refused { since, asked_at, .. }) if asked_at.elapsed() >= INTERVAL => Some(*since),
                Some(_) => continue,
            };
            if started_at.elapsed() >= TIME_LIMIT {
                return;
            }
            let state = match (self.refusal(topic).await, refused_since) {
                (Some(reason), since) => {
                    State::Refused { reason, since: since.unwrap_or(started_at), asked_at: Instant::now() }
                }
                (None, Some(_)) => State::Reopened,
                (None, None) => State::Open,
            };
            self.states.borrow_mut().insert(Arc::clone(topic), state);
        }
    }

    /// Closes or opens the topics of these rows in the poller.
    pub(super) fn inform(&self, poller: &mut Poller, rows: &[Rows], now: Moment) {
        let mut states = self.states.borrow_mut();
        if states.values().all(|state| matches!(state, State::Open)) {
            return;
        }
        for topic in topics_of(rows) {
            match states.get_mut(topic) {
                Some(State::Refused { reason, since, .. }) => {
                    poller.close_topic(Arc::clone(topic), reason.clone(), since.elapsed() >= PROPAGATION_TIME, now);
                }
                Some(state @ State::Reopened) => {
                    poller.open_topic(topic);
                    *state = State::Open;
                }
                _ => {}
            }
        }
    }

    /// Makes the next read look up a topic that has rejected a record.
    pub(super) fn forget(&self, topic: &str) {
        self.states.borrow_mut().remove(topic);
    }

    #[cfg_attr(not(feature = "kafka"), allow(unused_variables, clippy::unused_async, reason = "only Kafka has topics"))]
    async fn refusal(&self, topic: &str) -> Option<Problem> {
        #[cfg(feature = "kafka")]
        if let Some(lookup) = &self.lookup {
            return lookup.refusal(topic).await;
        }
        None
    }
}

fn topics_of(rows: &[Rows]) -> BTreeSet<&Arc<str>> {
    let mut topics = BTreeSet::new();
    for row in rows.iter().flat_map(|rows| &rows.rows) {
        if let Some(Ok(record)) = &row.record {
            topics.insert(&record.topic);
        }
    }
    topics
}
