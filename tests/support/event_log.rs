//! Finds the log lines about one event.

use serde_json::{Value, json};
use walpost_testkit::relay::Relay;

use crate::support::rig::eventually;

/// Waits for the first JSON log line with this code and ID, and returns its other fields about the event.
pub(crate) fn event_fields(relay: &Relay, code: &str, id: &str) -> Value {
    let mut found = None;
    eventually(&format!("the log line {code} for {id}"), || {
        let log = relay.log();
        let mut lines = log.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
        found = lines.find(|line| line["code"] == code && line["message_id"] == id);
        found.is_some()
    });
    let line = found.unwrap();
    assert!(line["instance"].as_str().unwrap().contains(&format!("-{}-", relay.pid())), "{line}");
    json!([line["aggregate_id"], line["correlation_id"], line["event_type"], line["attempt_count"]])
}
