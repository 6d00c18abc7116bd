//! Topics are closed, paused and limited, or hang, while the relay is killed and its slot is lost. Each key must keep its
//! order, and end on its newest event.
//!
//! Each round writes to a new topic, which is missing at first. `WALPOST_SECONDS` sets the duration of each test, and
//! `WALPOST_SEED` repeats the steps, but not their timing.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, RandomState};
use std::time::{Duration, Instant};

use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::destinations::{self, Nodes, Reply, Sequences, Server, Webhook};
use walpost_testkit::relay::{Config, Relay, toml_string};
use walpost_testkit::servers::shared_kafka;

use crate::support::rig::{LIMIT, Rig, eventually, sleep_for};

const KEYS: [&str; 6] = ["0", "1", "2", "3", "4", "5"];
const STEPS: u32 = 14;

/// A destination whose routes can open, and maybe close again.
trait Routes {
    fn configure(&self, config: Config) -> Config;
    fn create(&mut self, topic: &str);
    /// Gives every request this reply, or accepts them again.
    fn set_failure(&self, _reply: Option<Reply>) {}
    fn take(&mut self, topic: &str) -> Vec<Received>;
}

struct Kafka(Option<Consumer>);

impl Routes for Kafka {
    fn configure(&self, config: Config) -> Config {
        config.kafka(shared_kafka().bootstrap())
    }

    fn create(&mut self, topic: &str) {
        shared_kafka().create_topic(topic, 2).unwrap();
        self.0 = Some(Consumer::of_topics(shared_kafka().bootstrap(), &[topic]).unwrap());
    }

    fn take(&mut self, _: &str) -> Vec<Received> {
        let consumer = self.0.as_mut().unwrap();
        consumer.read_to_end(LIMIT).unwrap();
        consumer.take()
    }
}

impl Routes for Webhook {
    fn configure(&self, config: Config) -> Config {
        Server::configure(self, config, &self.ports()).set("sink.webhook", "timeout_ms", "2000")
    }

    fn create(&mut self, topic: &str) {
        self.create_topic(topic).unwrap();
    }

    fn set_failure(&self, reply: Option<Reply>) {
        self.fail_keys(&Vec::from_iter(KEYS.into_iter().filter_map(|key| Some((key, reply?)))));
    }

    fn take(&mut self, topic: &str) -> Vec<Received> {
        Server::take(self, topic).unwrap()
    }
}

impl Routes for Box<dyn Server> {
    fn configure(&self, config: Config) -> Config {
        Server::configure(&**self, config, &self.ports())
    }

    fn create(&mut self, topic: &str) {
        self.create_topic(topic).unwrap();
    }

    fn take(&mut self, topic: &str) -> Vec<Received> {
        Server::take(&**self, topic).unwrap()
    }
}

struct Run<R> {
    relay: Option<Relay>,
    rig: Rig,
    routes: R,
    is_polling: bool,
    seed: u64,
    throws: u64,
}

impl<R: Routes> Run<R> {
    fn start(routes: R, mode: &str) -> Self {
        let mut rig = Rig::empty("closed_routes");
        rig.configure(|config| {
            let config = config.set("source", "mode", &toml_string(mode)).set("poll", "lease_ms", "3000");
            let config = config.set("dead_letter", "on_closed_route", "'defer'").set("retry", "max_ms", "1000");
            routes.configure(config.outbox("public.outbox", &[]).outbox_key("layout", "'walpost'"))
        });
        rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
        let seed = number("WALPOST_SEED").unwrap_or_else(|| RandomState::new().hash_one(0));
        println!("WALPOST_SEED={seed}");
        Self { relay: Some(rig.start()), rig, routes, is_polling: mode == "poll", seed, throws: 0 }
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.throws += 1;
        BuildHasherDefault::<DefaultHasher>::new().hash_one((self.seed, self.throws)) % bound
    }

    fn round(&mut self, number: u32) {
        let route = format!("{}_{number}", self.rig.database.name());
        let topic = format!("outbox.event.{route}");
        let created_at = self.below(u64::from(STEPS) / 2);
        let mut is_closed = false;
        let mut is_paused = false;
        for step in 0..u64::from(STEPS) {
            self.write(&route);
            if step == created_at {
                self.routes.create(&topic);
            }
            match self.below(14) {
                0..5 if step > created_at => {
                    is_closed = !is_closed;
                    let reply = if self.below(3) == 0 { Reply::Never } else { Reply::Status(404) };
                    self.routes.set_failure(is_closed.then_some(reply));
                }
                5..8 => self.restart(false),
                // A paused relay refuses a fill.
                8 => self.restart(!self.is_polling && !is_paused),
                9..11 => {
                    is_paused = !is_paused;
                    self.set_paused(&topic, is_paused);
                }
                _ => {}
            }
            sleep_for(Duration::from_millis(self.below(600)));
        }
        self.routes.set_failure(None);
        if is_paused {
            self.set_paused(&topic, false);
        }
        self.assert_delivered(&route, &topic);
    }

    fn set_paused(&self, topic: &str, is_paused: bool) {
        self.rig.call(&[if is_paused { "pause" } else { "resume" }, "--topic", topic]).assert_success();
    }

    /// Leaves some keys out, so that a duplicate can stay their last record.
    fn write(&mut self, route: &str) {
        for key in KEYS {
            if self.below(3) == 0 {
                let count = 1 + self.below(3);
                self.rig.sql(&format!(
                    "SELECT count(walpost.enqueue('{route}', '{key}', 'Changed', to_jsonb(n), numbered => true)) FROM \
                     generate_series(1, {count}) AS n"
                ));
            }
        }
    }

    fn restart(&mut self, loses_slot: bool) {
        self.relay.take().unwrap().kill9().unwrap();
        if loses_slot {
            self.rig.drop_slot();
            self.rig.call(&["repair", "--fill", "--rows-are-kept", "--yes"]).assert_success();
        }
        if !self.is_polling {
            let limits = if self.below(2) == 0 { "{ 'outbox.event.*' = 3 }" } else { "{}" };
            self.rig.configure(|config| config.set("limits", "topics", limits));
        }
        self.relay = Some(self.rig.start());
    }

    fn assert_delivered(&mut self, route: &str, topic: &str) {
        self.rig.call(&["wait", "--timeout", "100s"]).assert_success();
        let total: usize =
            self.rig.value(&format!("SELECT count(*) FROM outbox WHERE aggregate_type = '{route}'")).parse().unwrap();
        let mut arrived = Sequences::default();
        eventually("all records", || {
            let records = self.routes.take(topic);
            arrived.add(&records).unwrap();
            records.is_empty() && arrived.events.len() == total
        });
        assert!(arrived.stale.is_empty(), "the keys {:?} of {topic} end on an old event", arrived.stale);
        println!("{topic}: {total} events, {} duplicates", arrived.duplicates);
        // The next fill must not send these rows again.
        self.rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
    }
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|text| text.parse().unwrap())
}

fn survives(routes: impl Routes, mode: &str) {
    let duration = Duration::from_secs(number("WALPOST_SECONDS").unwrap_or(20));
    let mut run = Run::start(routes, mode);
    let started_at = Instant::now();
    for number in (0..).take_while(|_| started_at.elapsed() < duration) {
        run.round(number);
    }
}

#[test]
#[ignore = "slow: rounds of random faults"]
fn kafka() {
    survives(Kafka(None), "wal");
}

#[test]
#[ignore = "slow: rounds of random faults"]
fn webhook() {
    survives(Webhook::start().unwrap(), "wal");
}

#[test]
#[ignore = "slow: rounds of random faults"]
fn poll_mode() {
    survives(Kafka(None), "poll");
    survives(Webhook::start().unwrap(), "poll");
}

#[test]
#[ignore = "slow: rounds of random faults"]
fn other_destinations() {
    for sink in ["rabbitmq", "nats", "redis", "sqs", "sns", "pubsub"] {
        survives(destinations::start(sink, Nodes::One).unwrap(), "wal");
    }
}
