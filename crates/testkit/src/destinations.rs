//! The servers of the destinations other than Kafka, behind one interface for the contract test and the chaos test.

mod aws;
mod client;
mod front;
mod google;
mod http;
mod nats;
mod pubsub;
mod rabbitmq;
mod redis;
mod webhook;

use std::collections::{BTreeMap, BTreeSet};

pub use self::redis::Redis;
pub use aws::Aws;
pub use front::Front;
pub use google::{ACCOUNT, Credentials, Google, TOKEN_PREFIX};
pub use http::{HttpServer, Reply, Request};
pub use nats::Nats;
pub use pubsub::{Emulator, PROJECT, PubSub, PubSubState, Role};
pub use rabbitmq::RabbitMq;
pub use webhook::Webhook;

use crate::consumer::Received;
use crate::failure::Error;
use crate::relay::Config;

/// The usual result of [`Server::oversized`].
const OVERSIZED: usize = 20_000;

/// The user as which relays log in.
pub const USER: &str = "walpost";
/// That user's password.
pub const PASSWORD: &str = "hunter2";

/// Sends a payload to a topic without the relay, and does not wait for an answer.
pub type Publisher = Box<dyn Fn(&str, &str) -> Result<(), Error> + Send + Sync>;

/// A message as a consumer of the destination sees it.
#[derive(Debug, Clone, Default)]
pub struct Message {
    /// Its headers, attributes or fields. The protocol's own properties have a prefix, such as `amqp.`.
    pub fields: BTreeMap<String, Vec<u8>>,
    /// Its body. A Redis entry has none.
    pub body: Vec<u8>,
}

/// A running destination. Each method fails if the server cannot be controlled.
pub trait Server {
    /// Returns the port of each node, on the loopback address.
    fn ports(&self) -> Vec<u16>;

    /// Returns the port of its first node.
    fn port(&self) -> u16 {
        self.ports()[0]
    }

    /// Makes a relay publish to it through these ports, which may be those of proxies.
    fn configure(&self, config: Config, ports: &[u16]) -> Config;

    /// Makes it accept a topic.
    fn create_topic(&self, topic: &str) -> Result<(), Error>;

    /// Returns the number by which the chaos test divides its load, so that the server keeps up on a small machine.
    fn load_divisor(&self) -> u32 {
        1
    }

    /// Returns the size of a payload that it rejects while it has a limit.
    fn oversized(&self) -> usize {
        OVERSIZED
    }

    /// Makes it reject or accept oversized payloads.
    fn limit_size(&self, is_limited: bool) -> Result<(), Error>;

    /// Returns the next messages of a topic, in order. It may wait briefly for the first.
    fn take_messages(&self, topic: &str) -> Result<Vec<Message>, Error>;

    /// Returns the record that one of its messages carries.
    fn record_in(&self, message: Message) -> Received;

    /// Returns the records in the next messages of a topic.
    fn take(&self, topic: &str) -> Result<Vec<Received>, Error> {
        Ok(self.take_messages(topic)?.into_iter().map(|message| self.record_in(message)).collect())
    }

    /// Ends it abruptly. In a cluster, this ends the leader.
    fn kill(&mut self) -> Result<(), Error>;

    /// Moves the leadership to another node, as an operator would. [`start_again`](Self::start_again) completes that.
    fn hand_over(&mut self) -> Result<(), Error> {
        Ok(())
    }

    /// Starts it again with its data, unless it is running.
    fn start_again(&mut self) -> Result<(), Error>;
}

/// How many nodes a server has, if it can have several.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Nodes {
    /// One.
    One,
    /// Enough to lose the leader without losing data.
    Replicated,
}

/// Starts the server for a value of `sink.type`.
///
/// # Errors
///
/// Fails if the type is unknown, or the server does not start.
pub fn start(sink: &str, nodes: Nodes) -> Result<Box<dyn Server>, Error> {
    match sink {
        "webhook" => Ok(Box::new(Webhook::start()?)),
        "rabbitmq" => Ok(Box::new(RabbitMq::start(nodes, "")?)),
        "nats" => Ok(Box::new(Nats::start(nodes, "", "")?)),
        "redis" => Ok(Box::new(Redis::start(nodes, "")?)),
        "sqs" => Ok(Box::new(Aws::sqs()?)),
        "sns" => Ok(Box::new(Aws::sns()?)),
        "pubsub" => Ok(Box::new(PubSub::start()?)),
        other => Err(Error::Options(format!("there is no test server for the sink {other:?}"))),
    }
}

/// Checks the records of one topic, whose `sequence` headers count each key's events from 1.
#[derive(Debug, Default)]
pub struct Sequences {
    /// The last number of each key.
    pub last: BTreeMap<String, u64>,
    /// The ID, key and payload of each distinct record, separated by spaces.
    pub events: BTreeSet<String>,
    /// The number of records that had arrived before.
    pub duplicates: usize,
    /// The keys whose last record is a duplicate of an older event.
    pub stale: BTreeSet<String>,
}

impl Sequences {
    /// Adds the next records.
    ///
    /// # Errors
    ///
    /// Fails if a record is neither the next one of its key nor equal to an earlier one.
    pub fn add(&mut self, records: &[Received]) -> Result<(), Error> {
        for record in records {
            let key = record.key_text();
            if !self.events.insert(format!("{} {key} {}", record.id().unwrap_or_default(), record.value_text())) {
                self.duplicates += 1;
                if record.header("sequence") == self.last.get(&key).map(u64::to_string).as_deref() {
                    self.stale.remove(&key);
                } else {
                    self.stale.insert(key);
                }
                continue;
            }
            self.stale.remove(&key);
            let last = self.last.entry(key).or_default();
            *last += 1;
            if record.header("sequence") != Some(&last.to_string()) {
                return Err(Error::Undone(format!("expected the sequence {last}, but got {record:?}")));
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finds_a_gap_a_swap_and_an_altered_duplicate() {
        let record = |&(sequence, payload): &(&str, &str)| Received {
            topic: String::new(),
            partition: -1,
            offset: 0,
            key: Some("k".into()),
            value: Some(payload.into()),
            headers: vec![("sequence".to_owned(), Some(sequence.into()))],
            timestamp_ms: None,
        };
        let is_good = |events: &[_]| Sequences::default().add(&events.iter().map(record).collect::<Vec<_>>()).is_ok();
        assert!(is_good(&[("1", "a"), ("2", "b"), ("1", "a"), ("3", "c")]));
        assert!(!is_good(&[("1", "a"), ("3", "c")]));
        assert!(!is_good(&[("2", "b"), ("1", "a")]));
        assert!(!is_good(&[("1", "a"), ("1", "b")]));

        let mut sequences = Sequences::default();
        for (event, is_stale) in [(("1", "a"), false), (("2", "b"), false), (("1", "a"), true), (("2", "b"), false)] {
            sequences.add(&[record(&event)]).unwrap();
            assert_eq!(sequences.stale.contains("k"), is_stale);
        }
    }
}
