//! A release's notes in `walpost.destination` still apply: pauses, confirmations, the relay's description, and the
//! decision about older rows.

use serde::{Deserialize, Serialize};
use walpost_testkit::relay::Says as _;

use super::relocation::{catch_up, dump, empty_rig, insert, restore, rig_with_outbox};
use super::{fixtures, save_json};
use crate::support::events::{call, stop};
use crate::support::rig::{Rig, eventually};

const FILE: &str = "notes.json";

const PAUSE: [&str; 5] = ["pause", "--topic", "outbox.event.billing", "--note", "maintenance"];

/// The events 1 and 2. Only the first one belongs to the paused topic.
const EVENTS: &str = "INSERT INTO outbox (aggregatetype, aggregateid) VALUES ('billing', 'a'), ('order', 'b')";

/// A poller refuses its first start beside the slot of WAL mode, until that is confirmed.
const CREATE_SLOT: &str = "SELECT pg_create_logical_replication_slot('compat', 'pgoutput')";

/// Each field is a dump of the outbox and the schema `walpost`.
#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A relay in WAL mode has described itself, and one topic is paused.
    streaming: Vec<String>,
    /// The same in poll mode.
    polling: Vec<String>,
    /// `init --older-rows send` has run on a table with two rows, and no relay has started.
    older_rows: Vec<String>,
    /// A switch to poll mode is confirmed, and no relay has started.
    confirmed: Vec<String>,
}

fn polling(mut rig: Rig) -> Rig {
    rig.configure(|config| config.set("source", "mode", "'poll'").outbox_key("layout", "'debezium'"));
    rig
}

fn restore_polling(dump: &[String]) -> Rig {
    let rig = polling(empty_rig());
    rig.sql(&dump.join("\n"));
    rig
}

fn record_pause(rig: &Rig) {
    rig.init();
    call(rig, "run --drain").assert_success();
    rig.call(&PAUSE).assert_success();
}

fn record_streaming() -> Vec<String> {
    let rig = rig_with_outbox();
    record_pause(&rig);
    dump(&rig)
}

fn record_polling() -> Vec<String> {
    let rig = polling(rig_with_outbox());
    record_pause(&rig);
    super::dump(&rig, &[])
}

fn record_older_rows() -> Vec<String> {
    let rig = rig_with_outbox();
    insert(&rig, "older", 2);
    call(&rig, "init --older-rows send").assert_success();
    dump(&rig)
}

fn record_confirmation() -> Vec<String> {
    let rig = rig_with_outbox();
    rig.init();
    catch_up(&rig);
    let rig = polling(rig);
    rig.init();
    rig.confirm(&call(&rig, "check").output).assert_success();
    super::dump(&rig, &[])
}

/// Only the stored description lets a command work with nothing but the database's URL.
fn assert_pause_and_description_apply(rig: &Rig) {
    let url = rig.database.url();
    let status = rig.call(&["status", "--url", &url]);
    assert!(status.output.says("outbox.event.billing … maintenance"), "{status:?}");

    rig.sql(EVENTS);
    let relay = rig.start();
    let published = || Vec::from_iter(relay.output().unwrap().iter().map(|record| record.key_text()));
    eventually("the other topic's event", || !published().is_empty());
    assert_eq!(published(), ["b"]);
    rig.call(&["resume", "--topic", "outbox.event.billing", "--url", &url]).assert_success();
    eventually("the paused event", || published() == ["b", "a"]);
    stop(relay);
}

fn assert_pauses_apply(fixture: &Fixture) {
    assert_pause_and_description_apply(&restore(&fixture.streaming));
    assert_pause_and_description_apply(&restore_polling(&fixture.polling));
}

fn assert_older_rows_are_sent(fixture: &Fixture) {
    assert_eq!(catch_up(&restore(&fixture.older_rows)), [1, 2]);
}

fn assert_confirmation_applies(fixture: &Fixture) {
    for is_kept in [true, false] {
        let mut rig = restore_polling(&fixture.confirmed);
        // The table has a serial ID, and a first start needs a decision about that.
        rig.configure(|config| config.set("poll", "order_at_commit", "false"));
        rig.sql(CREATE_SLOT);
        if !is_kept {
            rig.sql("DELETE FROM walpost.destination WHERE sink = ''");
        }
        let ended = call(&rig, "run --drain");
        assert_eq!(ended.code(), Some(if is_kept { 0 } else { 4 }), "{ended:?}");
    }
}

#[test]
fn a_released_pause_and_description_apply_in_both_modes() {
    fixtures(FILE).iter().for_each(assert_pauses_apply);
}

#[test]
fn a_released_decision_about_older_rows_applies() {
    fixtures(FILE).iter().for_each(assert_older_rows_are_sent);
}

#[test]
fn a_released_confirmation_applies() {
    fixtures(FILE).iter().for_each(assert_confirmation_applies);
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn notes_recorded_from_this_build_apply() {
    let fixture = Fixture {
        streaming: record_streaming(),
        polling: record_polling(),
        older_rows: record_older_rows(),
        confirmed: record_confirmation(),
    };
    save_json(FILE, &fixture);
    for check in [assert_pauses_apply, assert_older_rows_are_sent, assert_confirmation_applies] {
        check(&fixture);
    }
}
