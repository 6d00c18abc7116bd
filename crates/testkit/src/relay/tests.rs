use super::*;
use crate::servers::{Identity, wait_until};

const LIMIT: Duration = Duration::from_secs(10);

/// Returns a `Walpost` that runs this shell script in place of the relay.
fn fake_relay(script: &str) -> Walpost {
    use std::os::unix::fs::PermissionsExt as _;
    let walpost = Walpost::new("to be replaced", &Config::new("postgres://nobody@nowhere:1/none", "none")).unwrap();
    let program = walpost.folder().join("program");
    fs::write(&program, format!("#!/bin/sh\n{script}\n")).unwrap();
    fs::set_permissions(&program, fs::Permissions::from_mode(0o755)).unwrap();
    Walpost { program, ..walpost }
}

#[test]
fn passes_configuration_to_command() {
    let ended = fake_relay(r#"echo "$1 $2"; grep slot "$3"; echo trouble >&2; exit 3"#).call(&["init"]).unwrap();
    ended.assert_said(3, &["init -c", r#""slot" = "none""#, "trouble"]);
    assert_eq!(ended.log, "trouble");
}

#[test]
#[should_panic(expected = "the moon")]
fn assert_said_panics_on_missing_pattern() {
    fake_relay("exit 0").call(&["init"]).unwrap().assert_said(0, &["the moon"]);
}

#[test]
fn wait_for_log_ends_when_process_exits() {
    let relay = fake_relay("echo one >&2; sleep 0.05; echo two >&2").start().unwrap();
    assert_eq!(relay.wait_for_log("tw", LIMIT).unwrap(), "two");
    let error = relay.wait_for_log("three", LIMIT).unwrap_err();
    assert!(matches!(&error, Error::EndedEarly { .. }) && error.to_string().contains("one\ntwo"), "{error}");
    relay.wait(LIMIT).unwrap().assert_success();
}

#[test]
fn timeout_error_names_the_awaited_line() {
    let relay = fake_relay("echo one >&2; exec sleep 600").start().unwrap();
    relay.wait_for_log("one", LIMIT).unwrap();
    let error = relay.wait_for_log_since(1, "one", Duration::from_millis(1)).unwrap_err();
    assert!(matches!(&error, Error::TimedOut { waiting_for, .. } if waiting_for.contains("one")), "{error}");
}

#[test]
fn reads_records_while_relay_runs() {
    let line = r#"{"topic":"t","key":"k","value":"v","headers":[["id","7"]]}"#;
    let relay = fake_relay(&format!("echo '{line}'; echo '{line}'; exec sleep 600")).start().unwrap();
    let records = relay.wait_for_output(2, LIMIT).unwrap();
    assert_eq!((records.len(), records[1].id(), records[1].offset), (2, Some("7"), 1));
}

#[test]
fn freezes_stops_and_kills_relay() {
    let waiting = "trap 'exit 5' TERM; echo ready >&2; while :; do sleep 0.02; done";
    let relay = fake_relay(waiting).start().unwrap();
    relay.wait_for_log("ready", LIMIT).unwrap();
    relay.sigstop().unwrap();
    relay.sigterm().unwrap();
    assert!(relay.is_running());
    relay.sigcont().unwrap();
    assert_eq!(relay.wait(LIMIT).unwrap().code(), Some(5));
    let relay = fake_relay(waiting).start().unwrap();
    relay.wait_for_log("ready", LIMIT).unwrap();
    assert_eq!(relay.kill9().unwrap().signal(), Some(9));
}

#[test]
fn kills_relay_that_does_not_exit_in_time() {
    let relay = fake_relay("exec sleep 600").start().unwrap();
    let identity = Identity::of(relay.pid()).unwrap();
    assert!(matches!(relay.wait(Duration::from_millis(1)), Err(Error::TimedOut { .. })));
    assert!(!identity.is_alive());
}

#[test]
fn drop_kills_frozen_relay() {
    let relay = fake_relay("exec sleep 600").start().unwrap();
    let identity = Identity::of(relay.pid()).unwrap();
    relay.sigstop().unwrap();
    drop(relay);
    assert!(!identity.is_alive());
}

#[test]
fn reports_memory_of_running_relay() {
    let relay = fake_relay("echo ready >&2; exec sleep 600").start().unwrap();
    relay.wait_for_log("ready", LIMIT).unwrap();
    // During an exec, a process has almost no resident memory.
    wait_until("the program to be loaded", LIMIT, || relay.memory_now().unwrap() > 100_000).unwrap();
    // Read the current value first, because it and the peak may grow between the two reads.
    let now = relay.memory_now().unwrap();
    assert!(relay.peak_memory().unwrap() >= now);
}

#[test]
fn missing_program_exits_with_an_error_message() {
    let walpost = Walpost::new("/no/such/program", &Config::new("postgres://nobody@nowhere:1/none", "none")).unwrap();
    let ended = walpost.call(&["init"]).unwrap();
    assert!(ended.code() != Some(0) && ended.log.contains("/no/such/program"), "{ended:?}");
}

#[test]
fn ignores_incomplete_last_output_line() {
    let line = r#"{"topic":"t","key":"k","value":"v","headers":[["id","7"]]}"#;
    let ended = fake_relay(&format!("echo '{line}'; printf '{{'")).call(&["run"]).unwrap();
    assert_eq!(ended.records().unwrap().len(), 1);
    assert!(fake_relay("echo '{'").call(&["run"]).unwrap().records().is_err());
}
