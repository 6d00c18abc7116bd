//! Each step needs at most 20 times a payload's size plus 64 MB, or refuses the payload within that.

use std::alloc::{GlobalAlloc, Layout, System};
use std::cell::Cell;

use super::*;

thread_local! {
    static USED: Cell<isize> = const { Cell::new(0) };
    static PEAK: Cell<isize> = const { Cell::new(0) };
}

/// Tracks the peak of each thread's memory.
struct Tracking;

/// Adds or removes a block, with the size that glibc gives it.
fn track(size: usize, sign: isize) {
    USED.set(USED.get() + sign * (size + 8).next_multiple_of(16).max(32).cast_signed());
    PEAK.set(PEAK.get().max(USED.get()));
}

// SAFETY: every call is forwarded unchanged to the system allocator, and tracking does not allocate.
#[allow(unsafe_code, reason = "GlobalAlloc is an unsafe trait")]
unsafe impl GlobalAlloc for Tracking {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        track(layout.size(), 1);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, pointer: *mut u8, layout: Layout) {
        track(layout.size(), -1);
        unsafe { System.dealloc(pointer, layout) }
    }

    unsafe fn realloc(&self, pointer: *mut u8, layout: Layout, size: usize) -> *mut u8 {
        track(layout.size(), -1);
        track(size, 1);
        unsafe { System.realloc(pointer, layout, size) }
    }
}

#[global_allocator]
static ALLOCATOR: Tracking = Tracking;

fn protobuf(field: &str) -> Pipeline<OneSchema> {
    let head = r#"syntax = "proto3"; import "google/protobuf/struct.proto";"#;
    encoding("PROTOBUF", &format!("{head} message Event {{ {field} v = 1; int32 a = 2; }}"))
}

fn redacting(path: &str, action: Action) -> Pipeline<OneSchema> {
    let mut pipeline = empty();
    pipeline.redactor = rule(path, action);
    pipeline
}

fn array(element: &str, count: usize) -> String {
    format!(r#"{{"v":[{}{element}]}}"#, format!("{element},").repeat(count - 1))
}

fn object(count: usize) -> String {
    format!(r#"{{"v":{{{}}}}}"#, Vec::from_iter((0..count).map(|name| format!(r#""{name:x}":0"#))).join(","))
}

#[track_caller]
fn assert_bounded(pipeline: &Pipeline<OneSchema>, payload: &str, is_published: bool) {
    USED.set(0);
    PEAK.set(0);
    let error = publish(pipeline, payload, &[]).err();
    let peak = PEAK.get().cast_unsigned();
    assert!(peak <= 20 * payload.len() + 64_000_000, "{peak} bytes for a payload of {}", payload.len());
    assert_eq!(error.is_none(), is_published, "{error:?}");
    assert!(error.is_none_or(|error| error.to_string().starts_with("[payload_too_large]")));
}

#[test]
fn payloads_that_expand_are_refused() {
    assert_bounded(&protobuf("google.protobuf.ListValue"), &array("0", 400_000), false);
    assert_bounded(&protobuf("google.protobuf.ListValue"), &array("0", 60_000), true);
    assert_bounded(&protobuf("repeated Event"), &array(r#"{"a":1}"#, 99_000), false);
}

#[test]
#[ignore = "slow: processes the largest payloads without optimization"]
fn every_step_stays_within_the_bound() {
    let zeros = array("0", 4_000_000);
    assert_bounded(&protobuf("google.protobuf.ListValue"), &zeros, false);
    assert_bounded(&protobuf("repeated int32"), &array("0", 530_000), true);
    assert_bounded(&protobuf("repeated string"), &array(r#""a""#, 530_000), true);
    assert_bounded(&protobuf("repeated Event"), &array(r#"{"a":1}"#, 59_000), true);
    assert_bounded(&protobuf("map<string, int32>"), &object(230_000), true);
    assert_bounded(&protobuf("google.protobuf.Struct"), &object(48_000), true);
    assert_bounded(&redacting("$.v[*]", Action::Encrypt(key())), &array("0", 1_000_000), false);
    assert_bounded(&redacting("$..x", Action::Hash(key())), &zeros, true);
    let avro =
        r#"{"type": "record", "name": "E", "fields": [{"name": "v", "type": {"type": "array", "items": "int"}}]}"#;
    assert_bounded(&encoding("AVRO", avro), &zeros, true);
    for payload in [array("0", 2_100_000), array(r#""a""#, 1_050_000), array(r#"{"a":0}"#, 99_000), object(800_000)] {
        assert_bounded(&encoding("JSON", "{}"), &payload, true);
    }
}
