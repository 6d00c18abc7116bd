//! Each destination other than Kafka gets the same messages as from a release, with the same deduplication IDs.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use walpost_testkit::destinations::{self, Message, Nodes, Redis, Server, Webhook};

use super::{fixtures, save_json};
use crate::support::rig::{LIMIT, Rig, eventually};

const RELAY: &str = "compat";
const TOPIC: &str = "outbox.event.order";

/// An event with text that needs escaping, a tombstone, and an event with more headers than AWS has attributes.
/// Their keys differ, so that no batch adds headers of its own.
const EVENTS: &str = r#"
INSERT INTO outbox (message_id, aggregate_type, aggregate_id, event_type, payload, headers, correlation_id, occurred_at)
SELECT lpad(n::text, 32, '0')::uuid, 'order', key, 'Placed', payload, headers, 'c-1', '2026-01-02 03:04:05.678Z'
FROM (VALUES (1, 'a/é %41', '{"a": "é"}'::jsonb, '{"tenant": "t 1", "absent": null}'::jsonb),
             (2, 'b', NULL, NULL),
             (3, 'c', '3', (SELECT jsonb_object_agg('h' || n, n::text) FROM generate_series(10, 21) AS n))
     ) AS events (n, key, payload, headers)"#;

const CLOUD_EVENT: &str = "
INSERT INTO outbox (message_id, aggregate_type, aggregate_id, event_type, payload, occurred_at)
VALUES (lpad('4', 32, '0')::uuid, 'order', 'd é', 'Placed', '4', '2026-01-02 03:04:05.678Z')";

/// These headers of a webhook hold the receiver's port, the version of walpost and the time of the attempt.
const VARYING_FIELDS: [&str; 3] = ["host", "user-agent", "webhook-timestamp"];

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct StoredMessage {
    body: String,
    fields: BTreeMap<String, String>,
}

impl StoredMessage {
    fn of(message: Message) -> Self {
        let mut fields = BTreeMap::new();
        for (name, value) in message.fields {
            let value = if VARYING_FIELDS.contains(&name.as_str()) { b"(varies)".to_vec() } else { value };
            fields.insert(name, String::from_utf8(value).unwrap());
        }
        Self { body: String::from_utf8(message.body).unwrap(), fields }
    }
}

fn rig_for(server: &dyn Server, mode: &str) -> Rig {
    let mut rig = Rig::empty("compat_messages");
    server.create_topic(TOPIC).unwrap();
    rig.configure(|config| {
        let config = config.set("", "name", &format!("{RELAY:?}")).set("source", "mode", &format!("{mode:?}"));
        server.configure(config.outbox("public.outbox", &[]), &[server.port()])
    });
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig
}

/// Runs a relay until this many messages have arrived, and returns them sorted.
fn publish(rig: &Rig, server: &dyn Server, count: usize) -> Vec<StoredMessage> {
    let relay = rig.start();
    let mut messages = Vec::new();
    eventually("the messages", || {
        messages.extend(server.take_messages(TOPIC).unwrap().into_iter().map(StoredMessage::of));
        messages.len() >= count
    });
    relay.stop(LIMIT).unwrap().assert_success();
    messages.sort();
    messages
}

/// Uses poll mode, in which a message depends only on its row.
fn assert_same_messages(sink: &str, server: &dyn Server) {
    let mut rig = rig_for(server, "poll");
    rig.sql(EVENTS);
    let mut messages = publish(&rig, server, 3);
    rig.configure(|config| config.outbox_key("cloudevents", "{ mode = 'binary', source = '/shop' }"));
    rig.sql(CLOUD_EVENT);
    messages.extend(publish(&rig, server, 1));
    let file = format!("messages/{sink}.json");
    save_json(&file, &messages);
    for released in fixtures::<Vec<StoredMessage>>(&file) {
        assert_eq!(messages, released);
    }
}

fn assert_same_messages_on_new_server(sink: &str) {
    assert_same_messages(sink, &*destinations::start(sink, Nodes::One).unwrap());
}

#[test]
fn webhook_requests_are_as_released() {
    assert_same_messages_on_new_server("webhook");
}

#[test]
fn nats_messages_are_as_released() {
    assert_same_messages_on_new_server("nats");
}

#[test]
#[ignore = "slow: starts a broker"]
fn rabbitmq_messages_are_as_released() {
    assert_same_messages_on_new_server("rabbitmq");
}

#[test]
#[ignore = "slow: starts a JVM"]
fn sqs_messages_are_as_released() {
    assert_same_messages_on_new_server("sqs");
}

#[test]
#[ignore = "slow: starts moto"]
fn sns_messages_are_as_released() {
    assert_same_messages_on_new_server("sns");
}

#[test]
fn pubsub_messages_are_as_released() {
    assert_same_messages_on_new_server("pubsub");
}

#[test]
fn redis_entries_are_as_released() {
    let server = Redis::start(Nodes::One, "stream-idmp-duration 3600").unwrap();
    assert_same_messages("redis", &server);
    // An entry does not show its deduplication ID, so this sends each released ID again. Redis must know them all.
    let released = fixtures::<Vec<StoredMessage>>("messages/nats.json");
    for message in released.iter().flatten() {
        let id = &message.fields["Nats-Msg-Id"];
        server.query::<String>(0, &format!("XADD {TOPIC} IDMP {RELAY} {id} * duplicate true")).unwrap();
    }
    assert_eq!(server.query::<u32>(0, &format!("XLEN {TOPIC}")).unwrap(), 4);
}

/// An event of WAL mode. Its deduplication ID depends on its commit, so no later run can produce the same one.
#[derive(Debug, Serialize, Deserialize)]
struct StreamedEvent {
    commit_lsn: u64,
    commit_time_ms: u64,
    /// Its place among the inserts of its transaction.
    ordinal: u64,
    key: String,
    event_id: String,
    deduplication_id: String,
}

impl StreamedEvent {
    /// The rule that the recorded IDs follow.
    fn expected_id(&self) -> String {
        let parts: [&[u8]; 7] = [
            RELAY.as_bytes(),
            TOPIC.as_bytes(),
            self.key.as_bytes(),
            &self.commit_lsn.to_be_bytes(),
            &self.ordinal.to_be_bytes(),
            &self.commit_time_ms.to_be_bytes(),
            self.event_id.as_bytes(),
        ];
        let mut hash = Sha256::new();
        for part in parts {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        }
        hash.finalize()[..16].iter().map(|byte| format!("{byte:02x}")).collect()
    }
}

/// Reads the commit LSN and the commit time of the slot's only transaction from pgoutput's Begin message.
const COMMIT: &str = "
SELECT ('x' || encode(substr(data, 2, 8), 'hex'))::bit(64)::int8,
       ('x' || encode(substr(data, 10, 8), 'hex'))::bit(64)::int8 / 1000 + 946684800000
FROM pg_logical_slot_peek_binary_changes(current_database(), NULL, NULL,
                                         'proto_version', '1', 'publication_names', current_database())
WHERE chr(get_byte(data, 0)) = 'B'";

#[test]
fn deduplication_ids_of_wal_mode_follow_the_released_rule() {
    let server = Webhook::start().unwrap();
    let rig = rig_for(&server, "wal");
    rig.sql(
        "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) \
         VALUES ('order', 'a', 'Placed', '1'), ('order', 'b', 'Placed', '2')",
    );
    let commit = rig.sql(COMMIT).concat();
    let [commit_lsn, commit_time_ms] = commit.as_slice() else { panic!("{commit:?}") };
    let mut events = Vec::new();
    for (ordinal, message) in (0..).zip(publish(&rig, &server, 2)) {
        events.push(StreamedEvent {
            commit_lsn: commit_lsn.parse().unwrap(),
            commit_time_ms: commit_time_ms.parse().unwrap(),
            ordinal,
            key: message.fields["walpost-key"].clone(),
            event_id: message.fields["id"].clone(),
            deduplication_id: message.fields["webhook-id"].strip_prefix("msg_").unwrap().to_owned(),
        });
    }
    save_json("messages/wal_mode.json", &events);
    let released = fixtures::<Vec<StreamedEvent>>("messages/wal_mode.json");
    for event in released.iter().flatten().chain(&events) {
        assert_eq!(event.deduplication_id, event.expected_id(), "{event:?}");
    }
}
