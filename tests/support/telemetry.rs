//! Reads a relay's metrics, readiness and status.

use serde_json::Value;
use walpost_testkit::exposition::Page;
use walpost_testkit::relay::{Relay, Says};
use walpost_testkit::servers::wait_until;

use crate::support::rig::{LIMIT, Rig, eventually};

/// Fetches `/metrics` and asserts that it is valid Prometheus text.
#[track_caller]
pub(crate) fn metrics(relay: &Relay) -> Page {
    let response = relay.get("/metrics", LIMIT).unwrap();
    assert!(response.status == 200 && response.head.contains("text/plain; version=0.0.4"), "{response:?}");
    Page::parse(&response.body).unwrap_or_else(|reason| panic!("{reason}\n{}", response.body))
}

#[track_caller]
pub(crate) fn value(relay: &Relay, name: &str, labels: &[(&str, &str)]) -> f64 {
    metrics(relay).value(name, labels).unwrap_or(f64::NAN)
}

/// Waits for a metric's value. Metrics lag behind the relay's effects on the database and the broker.
#[track_caller]
pub(crate) fn wait_for_value(relay: &Relay, name: &str, labels: &[(&str, &str)], expected: f64) {
    let mut last = f64::NAN;
    let outcome = wait_until(&format!("{name} {labels:?} to be {expected}"), LIMIT, || {
        last = value(relay, name, labels);
        last == expected
    });
    outcome.unwrap_or_else(|error| panic!("{error}; the last value was {last}"));
}

/// Returns the readiness, the state and the joined reasons from `/readyz`.
#[track_caller]
pub(crate) fn readiness(relay: &Relay) -> (bool, String, String) {
    let response = relay.get("/readyz", LIMIT).unwrap();
    let report: Value = serde_json::from_str(&response.body).unwrap();
    let is_ready = report["ready"] == true;
    assert_eq!(response.status, if is_ready { 200 } else { 503 }, "{response:?}");
    let reasons: Vec<_> = report["reasons"].as_array().unwrap().iter().map(|reason| reason.as_str().unwrap()).collect();
    assert_eq!(is_ready, reasons.is_empty(), "{response:?}");
    (is_ready, report["state"].as_str().unwrap().to_owned(), reasons.join("; "))
}

/// Waits until both `/readyz` and `walpost status` report this reason.
#[track_caller]
pub(crate) fn assert_reported(rig: &Rig, relay: &Relay, state: &str, reason: &str) {
    wait_until_unready(relay, state, reason);
    wait_for_status(rig, relay, reason, |report| {
        report["healthy"] == false && report["findings"].to_string().says(reason)
    });
}

/// Polls `walpost status` until the condition holds, because the state of a retrying relay keeps changing.
#[track_caller]
pub(crate) fn wait_for_status(rig: &Rig, relay: &Relay, what: &str, condition: impl Fn(&Value) -> bool) {
    let mut report = Value::Null;
    let outcome = wait_until(&format!("status to report {what:?}"), LIMIT, || {
        report = status(rig, relay);
        condition(&report)
    });
    outcome.unwrap_or_else(|error| panic!("{error}; the last status was {report}"));
}

/// Returns the output of `walpost status --json`. Asserts that it exits with 0 if healthy, and otherwise with 10.
#[track_caller]
pub(crate) fn status(rig: &Rig, relay: &Relay) -> Value {
    let ended = rig.status_of(relay, &["--json"]);
    let report: Value = serde_json::from_str(&ended.output).unwrap();
    ended.assert_said(if report["healthy"] == true { 0 } else { 10 }, &[]);
    report
}

#[track_caller]
pub(crate) fn wait_until_ready(relay: &Relay) {
    eventually("the relay to be ready", || readiness(relay).0);
}

/// Waits until the relay is unready, in this state and with a matching reason. Asserts that it stays live meanwhile.
#[track_caller]
pub(crate) fn wait_until_unready(relay: &Relay, state: &str, pattern: &str) {
    eventually(&format!("{state}: {pattern}"), || {
        assert_eq!(relay.get("/livez", LIMIT).unwrap().status, 200);
        let (is_ready, found, reasons) = readiness(relay);
        !is_ready && found == state && reasons.says(pattern)
    });
}
