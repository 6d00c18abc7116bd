//! The fixture for events with schemas, in either mode.

use std::io::Write as _;
use std::ops::{Deref, DerefMut};
use std::process::Stdio;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use serde_json::{Value, json};
use walpost_testkit::consumer::Received;
use walpost_testkit::relay::{Relay, Says as _};
use walpost_testkit::servers::{Schema, Tool};

use crate::support::rig::{LIMIT, Rig, eventually};

/// The keys that make the event's type the subject.
pub(crate) const BY_TYPE: &str = r#"subject = "record""#;

/// How the relay reads and delivers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Wal,
    ExactlyOnce,
    Poll,
}

/// A rig with the reference table of its mode, whose rows all go to one topic.
pub(crate) struct Events {
    rig: Rig,
    pub(crate) topic: String,
    mode: Mode,
}

impl Events {
    pub(crate) fn new(label: &str, mode: Mode) -> Self {
        let mut rig = Rig::empty(label);
        let topic = rig.add_table("public.outbox", "events", &[]);
        match mode {
            Mode::Wal => {}
            Mode::ExactlyOnce => rig.keep_all_in_kafka(),
            Mode::Poll => rig.configure(|config| config.set("source", "mode", r#""poll""#)),
        }
        rig.call(&["init", "--with-outbox"]).assert_success();
        Self { rig, topic, mode }
    }

    /// Sets `[outbox.registry]` to this URL and these comma-separated keys.
    pub(crate) fn use_registry(&mut self, url: &str, keys: &str) {
        let separator = if keys.is_empty() { "" } else { ", " };
        self.configure(|config| config.outbox_key("registry", &format!("{{ url = {url:?}{separator}{keys} }}")));
    }

    /// Changes the type of the empty payload column.
    pub(crate) fn retype_payload(&self, to: &str) {
        self.sql(&format!("ALTER TABLE outbox ALTER payload TYPE {to} USING NULL"));
    }

    /// Inserts an event, whose payload is an SQL expression. All events have the same key.
    #[track_caller]
    pub(crate) fn insert_sql(&self, kind: &str, payload: &str) {
        let columns = match self.mode {
            Mode::Poll => "aggregate_type, aggregate_id, event_type",
            Mode::Wal | Mode::ExactlyOnce => "aggregatetype, aggregateid, type",
        };
        self.sql(&format!("INSERT INTO outbox ({columns}, payload) VALUES ('order', 'k', '{kind}', {payload})"));
    }

    #[track_caller]
    pub(crate) fn insert(&self, kind: &str, payload: &Value) {
        self.insert_sql(kind, &format!("'{payload}'"));
    }

    /// Inserts an event that fits [`numbered`].
    #[track_caller]
    pub(crate) fn insert_number(&self, kind: &str, number: u8) {
        self.insert(kind, &json!({ "n": number }));
    }

    /// Waits for `count` records, and returns all that the topic has.
    #[track_caller]
    pub(crate) fn records(&self, count: usize) -> Vec<Received> {
        let mut consumer = self.consumer();
        consumer.read_count(count, LIMIT).unwrap();
        consumer.read_to_end(LIMIT).unwrap().to_vec()
    }

    /// Asserts that the topic gets exactly these events of a [`numbered`] schema, each as its schema ID and number.
    #[track_caller]
    pub(crate) fn assert_numbers(&self, expected: &[(u64, u8)]) {
        let values: Vec<_> = self.records(expected.len()).into_iter().map(|record| record.value.unwrap()).collect();
        // Avro writes a number below 64 as one byte, doubled.
        assert_eq!(values, expected.iter().map(|(id, number)| framed(*id, &[number * 2])).collect::<Vec<_>>());
    }

    /// Returns the open dead letters.
    #[track_caller]
    pub(crate) fn dead_letters(&self) -> Vec<Value> {
        crate::support::dlq::open(self, &[])
    }

    /// Waits for a dead letter, and asserts that the first one's reason matches the pattern.
    #[track_caller]
    pub(crate) fn wait_for_dead_letter(&self, pattern: &str) {
        eventually("a dead letter", || !self.dead_letters().is_empty());
        let entry = self.dead_letters()[0].to_string();
        assert!(entry.says(pattern), "{entry}");
    }

    #[track_caller]
    pub(crate) fn replay(&self) {
        self.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    }

    /// Asserts that `walpost reconcile` finds this many matching events, and no difference.
    #[track_caller]
    pub(crate) fn assert_reconciled(&self, count: usize) {
        self.call(&["reconcile", "--since", "1h", "--json"]).assert_said(0, &[&format!(r#""matching": {count}"#)]);
    }
}

impl Deref for Events {
    type Target = Rig;

    fn deref(&self) -> &Rig {
        &self.rig
    }
}

impl DerefMut for Events {
    fn deref_mut(&mut self) -> &mut Rig {
        &mut self.rig
    }
}

/// Returns an Avro record with the one field `n`.
pub(crate) fn numbered() -> Schema {
    Schema::avro(r#"{"type": "record", "name": "Event", "fields": [{"name": "n", "type": "long"}]}"#)
}

/// Returns a value in Confluent's wire format.
pub(crate) fn framed(id: u64, data: &[u8]) -> Vec<u8> {
    [&[0][..], &u32::try_from(id).unwrap().to_be_bytes(), data].concat()
}

/// Waits until `/readyz` reports a held stream with this cause, and returns its body.
#[track_caller]
pub(crate) fn wait_until_held(relay: &Relay, code: &str) -> String {
    let mut body = String::new();
    eventually(&format!("/readyz to report {code}"), || {
        let answer = relay.get("/readyz", LIMIT).unwrap();
        body = answer.body;
        answer.status == 503 && body.says("[rows_held]") && body.says(&format!("[{code}]"))
    });
    body
}

#[track_caller]
pub(crate) fn wait_until_ready(relay: &Relay) {
    eventually("/readyz to succeed", || relay.get("/readyz", LIMIT).unwrap().status == 200);
}

/// Passes the records to a Python script as lines of JSON, with bytes in base64. Returns the script's lines of JSON.
#[track_caller]
pub(crate) fn read_with(python: Tool, script: &str, arguments: &[&str], records: &[Received]) -> Vec<Value> {
    let mut command = python.command().unwrap();
    command.args(["-c", script]).args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().unwrap();
    let encode = |bytes: &Option<Vec<u8>>| bytes.as_ref().map(|bytes| BASE64_STANDARD.encode(bytes));
    for Received { topic, value, headers, .. } in records {
        let headers: Vec<_> = headers.iter().map(|(name, value)| (name, encode(value))).collect();
        let line = json!({ "topic": topic, "value": encode(value), "headers": headers });
        writeln!(child.stdin.as_mut().unwrap(), "{line}").unwrap();
    }
    let output = child.wait_with_output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap().lines().map(|line| line.parse().unwrap()).collect()
}
