//! Looks up in the background when each topic deletes its records.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use rdkafka::types::RDKafkaErrorCode as Code;
use tokio::task::{JoinHandle, spawn_blocking};
use tokio::time::Instant;

use crate::client::Client;
use crate::client::describe_topics::{Described, describe};

/// How long a broker's answer is used before the topic is looked up again.
const REUSE_FOR: Duration = Duration::from_mins(1);

/// The same for a lookup that has not found the topic.
const REUSE_UNSEEN_FOR: Duration = Duration::from_secs(1);

/// When a topic deletes records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    /// When their timestamps are this old.
    After(Duration),
    /// Never because of the timestamps that walpost sets.
    Never,
    /// The brokers withhold the topic's settings.
    Unknown,
    /// The topic does not exist yet, or no broker has answered.
    Unseen,
}

impl Expiry {
    fn of(described: &Described) -> Self {
        let settings = match described {
            Ok(settings) => settings,
            Err(Code::UnknownTopicOrPartition | Code::OperationTimedOut | Code::BrokerTransportFailure) => {
                return Self::Unseen;
            }
            Err(_) => return Self::Unknown,
        };
        let is_compact_only = settings.get("cleanup.policy").is_some_and(|policy| !policy.contains("delete"));
        let uses_broker_time = settings.get("message.timestamp.type").is_some_and(|kind| kind == "LogAppendTime");
        if is_compact_only || uses_broker_time {
            return Self::Never;
        }
        match settings.get("retention.ms").and_then(|millis| millis.parse::<i64>().ok()).map(u64::try_from) {
            Some(Ok(millis)) => Self::After(Duration::from_millis(millis)),
            // -1 means no limit.
            Some(Err(_)) => Self::Never,
            None => Self::Unknown,
        }
    }
}

/// The result of one lookup, by topic.
type TopicExpiries = Vec<(Arc<str>, Expiry)>;

/// The known expiries, and the lookups that are queued or running.
#[derive(Debug, Default)]
pub(super) struct Expiries {
    /// The result of each topic's last lookup, and its time.
    known: HashMap<Arc<str>, (Expiry, Instant)>,
    /// The topics of the running lookup, and those that wait for the next one.
    requested: BTreeSet<Arc<str>>,
    running: Option<JoinHandle<TopicExpiries>>,
}

impl Expiries {
    /// Returns a topic's expiry, unless that needs a lookup first. An outdated one is renewed meanwhile.
    pub(super) fn get(&mut self, topic: &Arc<str>) -> Option<Expiry> {
        let (expiry, read_at) = *self.known.get(topic)?;
        if expiry == Expiry::Unseen {
            return (read_at.elapsed() < REUSE_UNSEEN_FOR).then_some(expiry);
        }
        if read_at.elapsed() >= REUSE_FOR {
            self.request(topic);
        }
        Some(expiry)
    }

    /// Queues a lookup, unless one is pending for this topic.
    pub(super) fn request(&mut self, topic: &Arc<str>) {
        self.requested.insert(Arc::clone(topic));
    }

    pub(super) fn is_pending(&self) -> bool {
        !self.requested.is_empty()
    }

    /// Starts one lookup for all queued topics, unless one is running.
    pub(super) fn start(&mut self, client: &Client) {
        if self.running.is_some() || self.requested.is_empty() {
            return;
        }
        let client = client.clone();
        let topics = Vec::from_iter(self.requested.iter().cloned());
        self.running = Some(spawn_blocking(move || look_up(&client, topics)));
    }

    /// Waits for the end of the running lookup. Cancel-safe.
    pub(super) async fn next(&mut self) {
        let Some(running) = &mut self.running else { return std::future::pending().await };
        let answers = running.await.unwrap_or_default();
        self.running = None;
        for (topic, mut expiry) in answers {
            self.requested.remove(&topic);
            // An outage changes no setting.
            if expiry == Expiry::Unseen
                && let Some((earlier, _)) = self.known.get(&topic)
            {
                expiry = *earlier;
            }
            self.known.insert(topic, (expiry, Instant::now()));
        }
    }
}

fn look_up(client: &Client, topics: Vec<Arc<str>>) -> Vec<(Arc<str>, Expiry)> {
    let described = describe(client, &Vec::from_iter(topics.iter().map(|topic| &**topic)));
    let mut answers = Vec::new();
    for topic in topics {
        let expiry = match &described {
            Ok(described) => described.get(&*topic).map_or(Expiry::Unknown, Expiry::of),
            Err(code) => Expiry::of(&Err(*code)),
        };
        answers.push((topic, expiry));
    }
    answers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_deletion_by_record_time_is_an_expiry() {
        let hour = ("retention.ms", "3600000");
        for (settings, expected) in [
            (&[hour][..], Expiry::After(Duration::from_hours(1))),
            (&[hour, ("cleanup.policy", "compact,delete")], Expiry::After(Duration::from_hours(1))),
            (&[hour, ("cleanup.policy", "compact")], Expiry::Never),
            (&[hour, ("message.timestamp.type", "LogAppendTime")], Expiry::Never),
            (&[("retention.ms", "-1")], Expiry::Never),
            (&[], Expiry::Unknown),
        ] {
            let described = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            assert_eq!(Expiry::of(&Ok(described)), expected, "{settings:?}");
        }
        assert_eq!(Expiry::of(&Err(Code::TopicAuthorizationFailed)), Expiry::Unknown);
        assert_eq!(Expiry::of(&Err(Code::OperationTimedOut)), Expiry::Unseen);
    }
}
