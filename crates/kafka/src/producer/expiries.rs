//! Looks up in the background from which age each topic deletes or rejects a record.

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

/// Kafka's default, which is assumed for a topic whose settings are unknown.
const USUAL_RETENTION: Duration = Duration::from_hours(7 * 24);

/// What a topic does with an old record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Expiry {
    /// The ages from which it deletes a record, and from which it rejects one.
    Known { retention: Option<Duration>, age_limit: Option<Duration> },
    /// The brokers withhold the topic's settings.
    Hidden,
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
            Err(_) => return Self::Hidden,
        };
        if settings.get("message.timestamp.type").is_some_and(|kind| kind == "LogAppendTime") {
            return Self::Known { retention: None, age_limit: None };
        }
        let deletes = settings.get("cleanup.policy").is_none_or(|policy| policy.contains("delete"));
        if deletes && !settings.contains_key("retention.ms") {
            return Self::Hidden;
        }
        // -1 means no limit.
        let duration = |name| settings.get(name)?.parse().ok().map(Duration::from_millis);
        // Before Kafka 3.6, one setting limited both old and future timestamps.
        let limits = ["message.timestamp.before.max.ms", "message.timestamp.difference.max.ms"];
        Self::Known {
            retention: duration("retention.ms").filter(|_| deletes),
            age_limit: limits.into_iter().filter_map(duration).min(),
        }
    }

    /// Returns the age from which the topic deletes or rejects a record, or is assumed to.
    pub(super) fn lifetime(self) -> Option<Duration> {
        match self {
            Self::Known { retention, age_limit } => retention.into_iter().chain(age_limit).min(),
            Self::Hidden | Self::Unseen => Some(USUAL_RETENTION),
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
            Ok(described) => described.get(&*topic).map_or(Expiry::Hidden, Expiry::of),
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
    fn lifetime_ends_when_the_topic_deletes_or_rejects_a_record() {
        let hour = ("retention.ms", "3600000");
        let limit = ("message.timestamp.before.max.ms", "60000");
        for (settings, minutes) in [
            (&[hour][..], Some(60)),
            (&[hour, ("cleanup.policy", "compact,delete")], Some(60)),
            (&[hour, ("cleanup.policy", "compact")], None),
            (&[hour, limit], Some(1)),
            (&[("cleanup.policy", "compact"), ("message.timestamp.difference.max.ms", "60000")], Some(1)),
            (&[hour, limit, ("message.timestamp.type", "LogAppendTime")], None),
            (&[("retention.ms", "-1")], None),
            (&[], Some(7 * 24 * 60)),
        ] {
            let described = settings.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())).collect();
            assert_eq!(Expiry::of(&Ok(described)).lifetime(), minutes.map(Duration::from_mins), "{settings:?}");
        }
        assert_eq!(Expiry::of(&Err(Code::TopicAuthorizationFailed)), Expiry::Hidden);
        assert_eq!(Expiry::of(&Err(Code::OperationTimedOut)), Expiry::Unseen);
    }
}
