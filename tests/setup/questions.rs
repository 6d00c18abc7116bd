//! A first set-up asks what only the user knows about a table, and a relay that has published is not asked.

use walpost_testkit::relay::Says as _;

use super::{COLUMNS, assert_untouched, printing};
use crate::support::dlq::wait_for_open;
use crate::support::events::{call, events_rig, generate_config, records, stop};
use crate::support::rig::{LIMIT, Rig};

const UNDECIDED: &str = "[column_undecided]";
const NO_ZONE: &str = "[time_zone_unset]";
const EVENT: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, payload) VALUES (1, 'order', 'k', '1')";

fn with_columns(label: &str, mode: &str, columns: &str) -> Rig {
    let mut rig = printing(label);
    rig.configure(|config| config.set("source", "mode", &format!("'{mode}'")).outbox_key("layout", "'debezium'"));
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}, {columns})"));
    rig
}

/// Asserts that `init` and `check` ask the same question, and that nothing is set up meanwhile.
#[track_caller]
fn assert_asks(rig: &Rig, question: &[&str]) {
    call(rig, "init").assert_said(4, question);
    call(rig, "check").assert_said(5, question);
    assert_untouched(rig);
}

#[track_caller]
fn assert_publishes(rig: &Rig) {
    call(rig, "init").assert_success();
    rig.sql(EVENT);
    assert_eq!(call(rig, "run --drain").records().unwrap().len(), 1);
}

#[test]
fn a_column_that_may_delay_a_row_needs_a_meaning() {
    for (mode, name) in [("wal", "next_attempt_at"), ("wal", "available_at"), ("poll", "available_at")] {
        let columns = format!("settled_at timestamptz, {name} timestamptz DEFAULT now() + interval '5 minutes'");
        let mut rig = with_columns("question_column", mode, &columns);
        assert_asks(&rig, &[&format!("{UNDECIDED} … whether \"{name}\" delays"), "ignored_columns"]);
        let (file, _) = generate_config(&rig.database.url());
        assert!(file.contains("DECIDE ignored_columns") && file.contains(&format!("[\"{name}\"]")), "{file}");
        rig.configure(|config| config.outbox_key("ignored_columns", &format!("['{name}']")));
        assert_publishes(&rig);
    }
}

#[test]
fn a_named_column_holds_its_row_back() {
    let mut rig = with_columns("question_named", "poll", "available_at timestamptz DEFAULT now() + interval '1 day'");
    rig.configure(|config| config.set("poll.columns", "next_attempt_at", "'available_at'"));
    call(&rig, "init").assert_success();
    rig.sql(EVENT);
    assert!(call(&rig, "run --drain").records().unwrap().is_empty());

    let (mut rig, _) = events_rig("question_infinity");
    rig.sql("ALTER TABLE events ADD next_attempt_at timestamptz");
    rig.configure(|config| config.set("poll.columns", "next_attempt_at", "'next_attempt_at'"));
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events (aggregateid, next_attempt_at) VALUES ('k', 'infinity')");
    wait_for_open(&rig, 1);
    stop(relay);
    call(&rig, "dlq list").assert_said(0, &["[row_scheduled]"]);
}

#[test]
fn a_timestamp_column_needs_its_zone() {
    for (mode, column) in [("poll", "next_attempt_at"), ("wal", "created_at")] {
        let mut rig = with_columns("question_zone", mode, &format!("{column} timestamp"));
        assert_asks(&rig, &[&format!("{NO_ZONE} … \"{column}\"")]);
        rig.configure(|config| config.outbox_key("time_zone", "'UTC'"));
        assert_publishes(&rig);
    }
}

#[test]
fn an_inheriting_table_must_be_listed_or_accepted() {
    let mut rig = with_columns("question_child", "wal", "note text");
    rig.sql("CREATE TABLE january () INHERITS (outbox)");
    assert_asks(&rig, &["[outbox_inheritance_child] … public.january"]);
    rig.configure(|config| config.set("", "accepted_warnings", "['outbox_inheritance_child']"));
    assert_publishes(&rig);
}

#[test]
fn neither_a_relay_that_has_published_nor_a_handover_is_asked() {
    const ADD_COLUMNS: &str = "ALTER TABLE outbox ADD expires_at timestamptz, ADD created_at timestamp";
    for mode in ["wal", "poll"] {
        let rig = with_columns("question_later", mode, "note text");
        assert_publishes(&rig);
        rig.sql(ADD_COLUMNS);
        assert_publishes(&rig);
        assert!(!call(&rig, "check").output.says(UNDECIDED));
    }
    let rig = with_columns("question_handover", "wal", "note text");
    let name = rig.database.name();
    rig.sql(&format!("{ADD_COLUMNS}; CREATE PUBLICATION {name} FOR TABLE outbox"));
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"));
    assert_publishes(&rig);
}

#[test]
fn the_stream_waits_for_a_file_with_the_new_name_of_the_key_column() {
    let (mut rig, _) = events_rig("question_renamed");
    let write = |rig: &Rig, column: &str, payload: u32| {
        rig.sql(&format!("INSERT INTO events ({column}, payload) VALUES ('k', {payload})"));
    };
    rig.init();
    let relay = rig.start_streaming();
    write(&rig, "aggregateid", 1);
    call(&rig, "wait").assert_success();
    rig.sql("ALTER TABLE events RENAME aggregateid TO order_key");
    write(&rig, "order_key", 2);
    relay.wait_for_log("[column_missing]", LIMIT).unwrap();
    relay.stop(LIMIT).unwrap();
    rig.configure(|config| config.outbox_key("key_column", "'order_key'"));
    write(&rig, "order_key", 3);
    rig.catch_up();
    assert_eq!(Vec::from_iter(records(&rig).iter().map(|record| record.value_text())), ["1", "2", "3"]);
}
