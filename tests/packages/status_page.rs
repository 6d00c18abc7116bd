//! The status page's data, the token and `walpost status --watch`, against real relays.

mod browser;

use serde_json::Value;
use walpost_testkit::relay::{Relay, Says as _, ask_with};
use walpost_testkit::servers::{Signal, wait_until};

use crate::support::dlq::insert_large;
use crate::support::rig::{LIMIT, Rig};

const TOKEN: &str = "a-token-for-the-status-page";

/// A key that would change a page or a terminal if it were not treated as text.
const HOSTILE_KEY: &str = "<img src=x onerror=document.body.remove()>\u{1b}[2J\u{202e}\nstate: fine";

/// The text that `insert_large` repeats in a payload.
const PAYLOAD: &str = "01234567890123456789";

fn set_token(rig: &mut Rig, token: &str) {
    rig.configure(|config| config.set("http", "token", &format!("{token:?}")));
}

/// Starts a relay with a token. Five rows are delivered, one is too large, and two are parked behind it.
fn relay_with_dead_letters(rig: &mut Rig) -> Relay {
    set_token(rig, TOKEN);
    rig.init();
    let relay = rig.start_streaming();
    rig.insert("fine", 0, 5);
    insert_large(rig, HOSTILE_KEY, 0, 2_000_000);
    rig.insert(HOSTILE_KEY, 1, 2);
    relay
}

/// Polls `/status.json` with the token until the condition holds.
#[track_caller]
fn wait_for_report(relay: &Relay, condition: impl Fn(&Value) -> bool) -> Value {
    let (address, mut report) = (relay.http_address(LIMIT).unwrap(), Value::Null);
    let headers = ["Host: localhost", &format!("Authorization: Bearer {TOKEN}")];
    let outcome = wait_until("the expected report", LIMIT, || {
        report = serde_json::from_str(&ask_with(address, "GET", "/status.json", &headers).unwrap().body).unwrap();
        condition(&report)
    });
    outcome.unwrap_or_else(|error| panic!("{error}; the last report was {report}"));
    report
}

/// Asserts that the report describes the rows of [`relay_with_dead_letters`].
#[track_caller]
fn assert_lists_the_failed_row(rig: &Rig, relay: &Relay) {
    let report = wait_for_report(relay, |report| {
        report["dead_letters"]["open"] == 3
            && report["delivered_events"] == 5
            && report["details"]["failed_rows"]["rows"][0].is_object()
            && report["details"]["topic_count"] == 1
            && report["gauges"]["retained_wal_bytes"].is_u64()
    });
    let rows = report["details"]["failed_rows"]["rows"].as_array().unwrap();
    assert!(rows.len() == 1 && rows[0]["key"] == HOSTILE_KEY, "{report}");
    assert!(rows[0]["reason"].as_str().unwrap().starts_with("[record_"), "{report}");
    assert!(report["details"]["topics"][0]["name"].as_str().unwrap().starts_with(&rig.topic("")), "{report}");
    assert!(report["level"] == "warning" && !report.to_string().contains(PAYLOAD), "{report}");
}

/// Points the commands at this relay.
fn use_address_of(rig: &mut Rig, relay: &Relay) {
    let address = relay.http_address(LIMIT).unwrap();
    rig.configure(|config| config.set("http", "listen", &format!("\"{address}\"")));
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn status_and_watch_use_the_token_and_show_dead_letters_as_text() {
    let mut rig = Rig::with_tables("page_watch", &["public.outbox"]);
    let relay = relay_with_dead_letters(&mut rig);
    assert_lists_the_failed_row(&rig, &relay);
    rig.call(&["status", "--watch"]).assert_said(3, &["[http_address_unknown]"]);
    use_address_of(&mut rig, &relay);
    rig.call(&["status", "--verbose"]).assert_said(0, &["ready, streaming"]);
    let watch = rig.walpost.begin(&["status", "--watch"]).unwrap();
    watch.wait_for_line(r"\u{1b}[2J\u{202e}\nstate: fine", LIMIT).unwrap();

    set_token(&mut rig, "another-token-for-the-page");
    rig.call(&["status"]).assert_said(10, &["[http_token_rejected]"]);
    rig.call(&["status", "--watch"]).assert_said(3, &["[http_token_rejected]"]);
    set_token(&mut rig, "");
    rig.call(&["config", "check"]).assert_said(3, &["http.token"]);

    // A frozen relay keeps its port, so no other test can take it.
    relay.sigstop().unwrap();
    watch.wait_for_line("does not respond", LIMIT).unwrap();
    watch.signal(Signal::Interrupt).unwrap();
    let ended = watch.wait(LIMIT).unwrap();
    ended.assert_success();
    assert!(!ended.output.contains(['\u{1b}', '\u{202e}']) && !ended.output.contains("\nstate: fine"));
    relay.sigcont().unwrap();
    assert!(!relay.stop(LIMIT).unwrap().log.contains(TOKEN));
}

#[test]
#[ignore = "slow: starts Kafka transactions and reads the DLQ topic"]
fn lists_dead_letters_from_a_topic() {
    let mut rig = Rig::with_tables("page_topic", &["public.outbox"]);
    rig.keep_all_in_kafka();
    let relay = relay_with_dead_letters(&mut rig);
    assert_lists_the_failed_row(&rig, &relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: waits for a sweep of the polled table"]
fn lists_dead_rows_in_poll_mode() {
    let mut rig = Rig::empty("page_poll");
    rig.configure(|config| config.outbox("public.outbox", &[]).set("source", "mode", r#""poll""#).stdout());
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.sql(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, headers) \
         VALUES ('order', 'good', 'Changed', '1', NULL), ('order', 'bad', 'Changed', '\"private\"', '\"private\"')",
    );
    let relay = rig.start();
    let report = wait_for_report(&relay, |report| {
        report["details"]["failed_rows"].is_object() && report["details"]["topics"][0]["name"] == "outbox.event.order"
    });
    let row = &report["details"]["failed_rows"]["rows"][0];
    assert!(row["key"] == "bad" && row["reason"].as_str().unwrap().says("[headers_invalid]"), "{report}");
    assert!(report["mode"] == "poll" && !report.to_string().contains("private"), "{report}");
    wait_for_report(&relay, |report| report["gauges"]["pending_events"].is_number());
}
