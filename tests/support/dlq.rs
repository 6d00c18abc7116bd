//! Causes dead letters, and waits for them.

use serde_json::Value;

use crate::support::rig::{Rig, eventually};

#[track_caller]
pub(crate) fn insert_large(rig: &Rig, key: &str, seq: i64, bytes: usize) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), 'order', '{key}', 'Changed', \
         jsonb_build_object('seq', {seq}, 'filling', repeat('0123456789', {})), {seq}",
        bytes / 10
    ));
}

/// Returns the JSON objects from `walpost dlq list`, which lists the open dead letters by default.
#[track_caller]
pub(crate) fn open(rig: &Rig, options: &[&str]) -> Vec<Value> {
    let listed = rig.call(&[&["dlq", "list", "--json", "--limit", "100000"], options].concat());
    listed.assert_success();
    listed.output.lines().map(|line| serde_json::from_str(line).unwrap()).collect()
}

#[track_caller]
pub(crate) fn wait_for_open(rig: &Rig, expected: usize) {
    eventually(&format!("{expected} open dead letters"), || open(rig, &[]).len() == expected);
}
