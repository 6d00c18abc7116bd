//! The largest payloads pass through a relay whose memory the kernel limits to the documented bound.

use std::process::Command;

use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Schema, StubRegistry};

use crate::memory::{MB, stated, use_release_binary};
use crate::support::dlq::wait_for_open;
use crate::support::events::stop;
use crate::support::registry::{BY_TYPE, Events, Mode, numbered};

const PAYLOAD_BYTES: u64 = 8_000_000;

/// Lets the relay map this many more bytes. An allocation beyond that aborts it.
fn limit_growth(relay: &Relay, bytes: u64) {
    let status = std::fs::read_to_string(format!("/proc/{}/status", relay.pid())).unwrap();
    let mapped = status.lines().find_map(|line| line.strip_prefix("VmData:")).unwrap();
    let mapped_kib: u64 = mapped.trim_end_matches("kB").trim().parse().unwrap();
    let arguments = [format!("--pid={}", relay.pid()), format!("--data={}", mapped_kib * 1024 + bytes)];
    assert!(Command::new("prlimit").args(arguments).status().unwrap().success());
}

#[test]
#[ignore = "slow: needs the release binary"]
fn millions_of_small_values_neither_exhaust_memory_nor_hold_the_stream() {
    let mut events = Events::new("registry_memory", Mode::Wal);
    use_release_binary(&mut events);
    let registry = StubRegistry::start().unwrap();
    events.use_registry(&registry.url(), BY_TYPE);
    events.configure(|config| config.outbox_key("redact", r#"[{ path = "$.secret[*]", action = "mask" }]"#));
    events.retype_payload("text");
    let list = r#"syntax = "proto3"; import "google/protobuf/struct.proto";
        message List { google.protobuf.ListValue v = 1; }"#;
    let numbers = r#"{"type": "record", "name": "Numbers",
        "fields": [{"name": "v", "type": {"type": "array", "items": "int"}}]}"#;
    registry.register("List", &Schema::protobuf(list));
    registry.register("Numbers", &Schema::avro(numbers));
    let id = registry.register("Event", &numbered());
    let relay = events.start_streaming();
    limit_growth(&relay, stated("at most {} times the payload") * PAYLOAD_BYTES + stated("size plus {} MB") * MB);

    // The three payloads have too many values, give too large a record, and do not fit their schema.
    for (count, (kind, field)) in (1..).zip([("List", "v"), ("Numbers", "v"), ("Event", "secret")]) {
        events.sql(&format!(
            r#"INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
               VALUES ('order', '{kind}', '{kind}', '{{"{field}":[' || repeat('0,', {PAYLOAD_BYTES} / 2) || '0]}}')"#
        ));
        wait_for_open(&events, count);
    }
    events.insert_number("Event", 1);
    events.assert_numbers(&[(id, 1)]);
    stop(relay);
}
