//! Checkpoints and dead letters written by a release open unchanged, and the dead letters can be replayed.

use std::fs;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};
use serde_json::Value;
use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::producer::produce;
use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::shared_kafka;

use super::{dump, fixtures, save_json};
use crate::support::rig::{LIMIT, Rig};
use crate::support::telemetry::wait_for_value;

/// A combination of stores. Together they cover every stored format.
struct Stores {
    /// The name of the fixture file.
    name: &'static str,
    checkpoint: &'static str,
    dead_letters: &'static str,
    keep: &'static str,
}

const TABLES: Stores = Stores { name: "tables", checkpoint: "postgres", dead_letters: "postgres", keep: "row" };
/// Dead letters in Kafka, format 1.
const TOPICS: Stores = Stores { name: "topics", checkpoint: "kafka", dead_letters: "kafka", keep: "row" };
/// Dead letters in Kafka, format 2.
const FILE: Stores = Stores { name: "file", checkpoint: "file", dead_letters: "kafka", keep: "reference" };

const OUTBOX: &str = "CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload jsonb)";

/// Row 1 is delivered, row 2 exceeds the topic's size limit, row 3 is parked behind it, and row 4 has an illegal topic.
const ROWS: &str = r#"INSERT INTO outbox VALUES (1, 'order', 'a', '{"n": 1}'),
    (2, 'order', 'b', jsonb_build_object('text', repeat('größer ', 200))), (3, 'order', 'b', '{"n": 3}'),
    (4, 'illegal topic', 'c', '{"n": 4}')"#;

/// Everything that a relay stored, and what its own commands reported about it.
#[derive(Serialize, Deserialize)]
struct Fixture {
    /// The relay's name, which is also the prefix of its topics.
    relay: String,
    /// A dump of the outbox and of the schema `walpost`.
    database: Vec<String>,
    checkpoint_file: Option<String>,
    checkpoint_topic: Vec<StoredRecord>,
    dead_letter_topic: Vec<StoredRecord>,
    /// The `checkpoint` member of `walpost status --json`.
    checkpoint: Value,
    /// The output of `walpost dlq show --json` for each dead letter.
    dead_letters: Vec<Value>,
}

#[derive(Serialize, Deserialize)]
struct StoredRecord {
    key: Option<String>,
    value: Option<String>,
    headers: Vec<(String, Option<String>)>,
}

impl StoredRecord {
    fn of(record: &Received) -> Self {
        let text = |bytes: &Option<Vec<u8>>| bytes.clone().map(|bytes| String::from_utf8(bytes).unwrap());
        let headers = record.headers.iter().map(|(name, value)| (name.clone(), text(value))).collect();
        Self { key: text(&record.key), value: text(&record.value), headers }
    }

    fn to(&self, topic: &str) -> Received {
        let bytes = |text: &Option<String>| text.clone().map(String::into_bytes);
        let headers = self.headers.iter().map(|(name, value)| (name.clone(), bytes(value))).collect();
        let (key, value) = (bytes(&self.key), bytes(&self.value));
        Received { topic: topic.to_owned(), partition: 0, offset: 0, key, value, headers, timestamp_ms: None }
    }
}

/// An empty database and a configuration for one combination of stores.
struct Deployment {
    rig: Rig,
    file: PathBuf,
    checkpoint_topic: String,
    dead_letter_topic: String,
}

impl Deployment {
    fn new(stores: &Stores, relay: &str) -> Self {
        let mut rig = Rig::empty("compat");
        let file = rig.walpost.folder().join("checkpoint.json");
        let (checkpoint_topic, dead_letter_topic) = (rig.topic("checkpoints"), rig.topic("dead-letters"));
        rig.configure(|config| {
            let config = config
                .set("", "name", &toml_string(relay))
                .set("sink.kafka", "compression.type", r#""none""#)
                .set("checkpoint", "store", &toml_string(stores.checkpoint))
                .set("dead_letter", "store", &toml_string(stores.dead_letters))
                .set("dead_letter", "keep", &toml_string(stores.keep))
                .outbox("public.outbox", &[("route.topic.replacement", &format!("{relay}.${{routedByValue}}"))]);
            let config = match stores.checkpoint {
                "file" => config.set("checkpoint", "path", &toml_string(file.to_str().unwrap())),
                "kafka" => config.set("checkpoint", "topic", &toml_string(&checkpoint_topic)),
                _ => config,
            };
            match stores.dead_letters {
                "kafka" => config.set("dead_letter", "topic", &toml_string(&dead_letter_topic)),
                _ => config,
            }
        });
        Self { rig, file, checkpoint_topic, dead_letter_topic }
    }

    fn checkpoint(&self) -> Value {
        let status = self.rig.call(&["status", "--json"]);
        let mut status: Value = serde_json::from_str(&status.output).unwrap_or_else(|_| panic!("{}", status.log));
        status["checkpoint"].take()
    }

    fn dead_letters(&self) -> Vec<Value> {
        let list = self.rig.call(&["dlq", "list", "--json"]);
        list.assert_success();
        let ids = list.output.lines().map(|line| line.parse::<Value>().unwrap()["id"].to_string());
        ids.map(|id| self.rig.call(&["dlq", "show", &id, "--json"]).output.parse().unwrap()).collect()
    }
}

fn read_topic(topic: &str) -> Vec<StoredRecord> {
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[topic]).unwrap();
    consumer.read_to_end(LIMIT).unwrap().iter().map(StoredRecord::of).collect()
}

/// Runs the binary under test over [`ROWS`] and collects what it stored.
fn record(stores: &Stores) -> Fixture {
    let name = format!("compat-{}-{}", stores.name, std::process::id());
    shared_kafka().create_topic_with(&format!("{name}.order"), 1, &[("max.message.bytes", "1000")]).unwrap();
    let deployment = Deployment::new(stores, &name);
    let rig = &deployment.rig;
    rig.sql(OUTBOX);
    rig.init();
    let relay = rig.start_streaming();
    rig.sql(ROWS);
    wait_for_value(&relay, "walpost_dead_letters_open", &[], 3.0);
    relay.stop(LIMIT).unwrap().assert_success();
    let topic = |store: &str, topic: &str| if store == "kafka" { read_topic(topic) } else { Vec::new() };
    Fixture {
        relay: name,
        database: dump(rig, &["--no-publications", "--no-comments"]),
        checkpoint_file: fs::read_to_string(&deployment.file).ok(),
        checkpoint_topic: topic(stores.checkpoint, &deployment.checkpoint_topic),
        dead_letter_topic: topic(stores.dead_letters, &deployment.dead_letter_topic),
        checkpoint: deployment.checkpoint(),
        dead_letters: deployment.dead_letters(),
    }
}

fn restore(deployment: &Deployment, fixture: &Fixture) {
    deployment.rig.sql(&fixture.database.join("\n"));
    if let Some(text) = &fixture.checkpoint_file {
        fs::write(&deployment.file, text).unwrap();
    }
    for (topic, records) in [
        (&deployment.checkpoint_topic, &fixture.checkpoint_topic),
        (&deployment.dead_letter_topic, &fixture.dead_letter_topic),
    ] {
        if !records.is_empty() {
            shared_kafka().create_topic_with(topic, 1, &[("cleanup.policy", "compact")]).unwrap();
            let records: Vec<Received> = records.iter().map(|record| record.to(topic)).collect();
            produce(shared_kafka().bootstrap(), &records).unwrap();
        }
    }
}

/// Asserts that `actual` has every member of `expected`, except those in `volatile`. New members are allowed.
#[track_caller]
pub(super) fn assert_includes(actual: &Value, expected: &Value, volatile: &[&str]) {
    for (name, value) in expected.as_object().unwrap().iter().filter(|(name, _)| !volatile.contains(&name.as_str())) {
        assert_eq!(&actual[name], value, "{name} of {actual}");
    }
}

fn assert_opens(stores: &Stores, fixture: &Fixture) {
    let deployment = Deployment::new(stores, &fixture.relay);
    restore(&deployment, fixture);
    assert!(fixture.checkpoint["position"].is_string(), "{}", fixture.checkpoint);
    assert_includes(&deployment.checkpoint(), &fixture.checkpoint, &[]);
    let dead_letters = deployment.dead_letters();
    assert_eq!((dead_letters.len(), fixture.dead_letters.len()), (3, 3));
    for (actual, expected) in dead_letters.iter().zip(&fixture.dead_letters) {
        // In a topic the id is derived from the offset, and a fixture holds no transaction markers.
        assert_includes(actual, expected, if stores.dead_letters == "kafka" { &["id"] } else { &[] });
    }
    assert_replays(&deployment.rig, &format!("{}.order", fixture.relay));
}

/// Replays the dead letters of key `b` and compares the records with their rows.
fn assert_replays(rig: &Rig, topic: &str) {
    // The fixture names the topic, so it may exist from an earlier run against the same broker.
    // The records keep the fixture's commit time, so retention must not apply.
    let configuration = [("max.message.bytes", "1000000"), ("retention.ms", "-1")];
    if shared_kafka().create_topic_with(topic, 1, &configuration).is_err() {
        shared_kafka().configure_topic(topic, &configuration).unwrap();
    }
    let mut consumer = Consumer::of_topics(shared_kafka().bootstrap(), &[topic]).unwrap();
    let earlier = consumer.read_to_end(LIMIT).unwrap().len();
    // The dead letters of the fixture have moved to another topic.
    if rig.value("SELECT to_regclass('walpost.publisher') IS NOT NULL") == "t" {
        rig.sql("DELETE FROM walpost.publisher");
    }
    // The checkpoint belongs to the cluster that wrote the fixture.
    rig.call(&["checkpoint", "forget"]).assert_success();
    rig.init();
    rig.call(&["dlq", "replay", "--key", "b", "--yes"]).assert_success();
    let relay = rig.start_streaming();
    let records = &consumer.read_count(earlier + 2, LIMIT).unwrap()[earlier..];
    let replayed: Vec<Vec<String>> = records
        .iter()
        .map(|record| vec![record.id().unwrap().to_owned(), record.key_text(), record.value_text()])
        .collect();
    assert_eq!(replayed, rig.sql("SELECT id, aggregateid, payload FROM outbox WHERE aggregateid = 'b' ORDER BY id"));
    relay.stop(LIMIT).unwrap().assert_success();
}

fn assert_releases_open(stores: &Stores) {
    for fixture in fixtures(&format!("{}.json", stores.name)) {
        assert_opens(stores, &fixture);
    }
}

#[test]
fn a_released_checkpoint_table_and_dead_letter_table_open() {
    assert_releases_open(&TABLES);
}

#[test]
fn a_released_checkpoint_topic_and_dead_letter_topic_open() {
    assert_releases_open(&TOPICS);
}

#[test]
fn a_released_checkpoint_file_and_dead_letter_references_open() {
    assert_releases_open(&FILE);
}

#[test]
#[ignore = "slow: records all three fixtures; run it with WALPOST_RECORD set to keep them"]
fn fixtures_recorded_from_this_build_open() {
    for stores in [TABLES, TOPICS, FILE] {
        let file = format!("{}.json", stores.name);
        let fixture = record(&stores);
        save_json(&file, &fixture);
        assert_opens(&stores, &fixture);
    }
}
