//! A fill that exits with 0 has published every pending row in per-key order, regardless of its start time and of
//! earlier interruptions.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::dlq::{insert_large, open, wait_for_open};
use crate::support::events::stop;
use crate::support::lost_slot::{assert_complete, drop_slot, stopped_on, tracking};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, eventually};
use crate::support::wording;

fn now(rig: &Rig) -> String {
    rig.value(r#"SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#)
}

fn insert_routed(rig: &Rig, route: &str, key: &str) {
    rig.sql(&format!("INSERT INTO outbox SELECT gen_random_uuid(), '{route}', '{key}', 'Made', '{{}}', 0"));
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn fill_with_late_start_time_includes_backlog_of_slot() {
    let postgres = tracking().start().unwrap();
    let rig = stopped_on(&postgres, "backlog");
    rig.insert("backlog", 0, 10);
    let since = now(&rig);
    rig.insert("backlog", 10, 10);
    let filled = rig.call(&["repair", "--fill", "--since", &since, "--yes"]);
    filled.assert_said(0, &["[fill_older_rows]", &wording::published(30)]);
    assert_complete(&rig);
    drop_slot(&rig);
    rig.call(&["repair", "--margin", "2h"]).assert_said(21, &["walpost repair --fill --margin 7200s"]);
    rig.call(&["checkpoint", "forget"]).assert_success();
    let unknown = rig.call(&["repair", "--fill", "--since", &since]);
    unknown.assert_said(0, &["LOSES … 20"]);
}

#[test]
#[ignore = "slow: waits for a missing topic"]
fn waiting_fill_holds_no_snapshot_and_keeps_checkpoint_when_its_read_is_terminated() {
    let postgres = tracking().start().unwrap();
    let mut rig = stopped_on(&postgres, "cut_off");
    rig.hold_at_closed_topics();
    rig.configure(|config| config.set("limits", "in_flight_records", "100"));
    drop_slot(&rig);
    // The first row waits for its topic, and more data follows than one batch holds.
    insert_routed(&rig, "late", "key");
    rig.sql(
        "INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'lost', 'Made', to_jsonb(repeat('x', 20000)), n \
         FROM generate_series(1, 3000) AS n",
    );
    let filling = rig.walpost.begin(&["repair", "--fill", "--yes"]).unwrap();
    let topic = rig.outboxes[0].route().replace("${routedByValue}", "late");
    filling.wait_for_log(&topic, LIMIT).unwrap();
    rig.call(&["status"]).assert_said(10, &["delivery: … a running fill"]);
    let open = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND pid <> pg_backend_pid() \
                AND (xact_start IS NOT NULL OR backend_xmin IS NOT NULL)";
    eventually("all transactions to end", || rig.value(open) == "0");
    let reading = "FROM pg_stat_activity WHERE query LIKE '%FETCH%' AND pid <> pg_backend_pid()";
    assert_eq!(rig.value(&format!("SELECT count(pg_terminate_backend(pid)) {reading}")), "1");
    shared_kafka().create_topic(&topic, PARTITIONS).unwrap();
    filling.wait(LIMIT).unwrap().assert_said(12, &[wording::FILL_CHECKPOINT_KEPT, wording::FILL_RETRY]);
    rig.call(&["repair"]).assert_said(24, &["state: … slot_ahead", "3011 rows"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn fill_held_at_flood_limit_resumes_after_drop() {
    let postgres = tracking().start().unwrap();
    let mut rig = stopped_on(&postgres, "flooded");
    rig.configure(|config| config.set("dead_letter", "flood_limit", "1").set("http", "stalled_after_ms", "2000"));
    drop_slot(&rig);
    insert_routed(&rig, "no topic", "first");
    insert_routed(&rig, "no topic", "second");
    rig.insert("lost", 0, 5);
    let filling = rig.walpost.begin(&["repair", "--fill", "--yes"]).unwrap();
    filling.wait_for_log("[dlq_flood_limit] … dead_letter.flood_limit … 1", LIMIT).unwrap();
    wait_for_open(&rig, 1);
    rig.call(&["dlq", "drop", "--key", "first", "--yes"]).assert_success();
    filling.wait(LIMIT).unwrap().assert_success();
    assert_eq!(open(&rig, &["--key", "second"]).len(), 1);
    rig.sql("DELETE FROM outbox WHERE aggregatetype = 'no topic'");
    assert_complete(&rig);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn held_fill_exits_on_lost_session_and_rerun_matches_dead_letters_correctly() {
    let postgres = tracking().start().unwrap();
    let mut rig = stopped_on(&postgres, "shifted");
    rig.configure(|config| config.set("dead_letter", "flood_limit", "2").set("stop", "timeout_ms", "500"));
    drop_slot(&rig);
    rig.sql(
        "INSERT INTO outbox SELECT gen_random_uuid(), 'no topic', n, 'Made', '{}', 0 FROM generate_series(1, 4) AS n",
    );
    let filling = rig.walpost.begin(&["repair", "--fill", "--yes"]).unwrap();
    wait_for_open(&rig, 2);
    rig.sql("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory'");
    filling.wait(LIMIT).unwrap().assert_said(12, &[wording::FILL_CHECKPOINT_KEPT]);
    // This shifts the ordinals of the other rows in the transaction.
    rig.sql("DELETE FROM outbox WHERE aggregateid = '1'");
    rig.configure(|config| config.unset("dead_letter", "flood_limit"));
    let again = ["repair", "--fill", "--rows-are-kept", "--yes"];
    rig.call(&again).assert_success();
    assert_eq!(rig.sql("SELECT key FROM walpost.dead_letter ORDER BY id").concat(), ["1", "2", "3", "4"]);
    drop_slot(&rig);
    rig.stop_at_bad_rows();
    rig.call(&again).assert_said(11, &["[dlq_orphaned_store] … 4 … walpost.dead_letter"]);
}

const BY_COLUMN: [&str; 6] = ["repair", "--fill", "--by", "made", "--rows-are-kept", "--yes"];

/// Starts a relay that accepts only small records, and publishes row 0. The column `made` holds the insert time plus
/// `ahead`.
fn with_time_column(postgres: &Postgres, label: &str, ahead: &str) -> (Rig, Relay) {
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    rig.sql(&format!("ALTER TABLE outbox ADD made timestamptz NOT NULL DEFAULT now() + '{ahead}'"));
    rig.configure(|config| config.set("sink.kafka", "message.max.bytes", r#""5000""#));
    rig.init();
    let relay = rig.start_streaming();
    rig.insert("a", 0, 1);
    rig.assert_delivered(Repeats::Forbidden);
    (rig, relay)
}

/// Uses one key, whose row 0 is published, row 1 is a dead letter, and row 2 is in the gap.
fn assert_keeps_order_around_dead_letter(postgres: &Postgres, label: &str, ahead: &str, options: &[&str]) {
    let (mut rig, relay) = with_time_column(postgres, label, ahead);
    insert_large(&rig, "a", 1, 9_000);
    wait_for_open(&rig, 1);
    stop(relay);
    drop_slot(&rig);
    rig.insert("a", 2, 1);
    rig.call(&[&["repair", "--fill", "--yes"], options].concat()).assert_success();
    replay_all(&mut rig);
    assert_eq!(arrived(&rig), [0, 0, 1, 2], "{label}");
}

fn replay_all(rig: &mut Rig) {
    rig.configure(|config| config.unset("sink.kafka", "message.max.bytes"));
    let relay = rig.start_streaming();
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    wait_for_open(rig, 0);
    stop(relay);
}

/// Returns the sequence numbers of all published records.
fn arrived(rig: &Rig) -> Vec<i64> {
    let seq = |text: String| serde_json::from_str::<serde_json::Value>(&text).unwrap()["seq"].as_i64().unwrap();
    let mut consumer = rig.consumer();
    consumer.read_to_end(LIMIT).unwrap().iter().map(|record| seq(record.value_text())).collect()
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn fill_republishes_rows_before_dead_letter_and_parks_later_rows() {
    let postgres = tracking().start().unwrap();
    assert_keeps_order_around_dead_letter(&postgres, "around_commit", "0", &[]);
    assert_keeps_order_around_dead_letter(&postgres, "around_column", "0", &["--by", "made", "--skip-bad"]);
    assert_keeps_order_around_dead_letter(&postgres, "around_ahead", "1 hour", &["--by", "made"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn dead_letter_from_fill_keeps_its_order_in_stream_and_next_fill() {
    let postgres = Postgres::start().unwrap();
    for (label, ahead) in [("filled_now", "0"), ("filled_ahead", "1 hour")] {
        let (mut rig, relay) = with_time_column(&postgres, label, ahead);
        stop(relay);
        drop_slot(&rig);
        insert_large(&rig, "a", 1, 9_000);
        insert_routed(&rig, "no topic", "between");
        rig.call(&BY_COLUMN).assert_success();
        rig.call(&["dlq", "drop", "--key", "between", "--yes"]).assert_success();
        let relay = rig.start_streaming();
        wait_for_open(&rig, 1);
        rig.insert("a", 2, 1);
        wait_for_open(&rig, 2);
        stop(relay);
        drop_slot(&rig);
        // Simulate a transaction that began between the two dead letters.
        rig.insert("a", 3, 1);
        rig.sql("UPDATE outbox SET made = (SELECT made FROM outbox WHERE aggregateid = 'between') WHERE seq = 3");
        rig.call(&BY_COLUMN).assert_success();
        replay_all(&mut rig);
        assert_eq!(arrived(&rig), [0, 0, 0, 1, 2, 3], "{label}");
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn future_timestamp_hides_no_row_from_next_fill() {
    let postgres = Postgres::start().unwrap();
    let (rig, relay) = with_time_column(&postgres, "to_come", "1 hour");
    stop(relay);
    drop_slot(&rig);
    rig.call(&BY_COLUMN).assert_success();
    rig.sql("ALTER TABLE outbox ALTER made SET DEFAULT now()");
    rig.insert("a", 1, 1);
    drop_slot(&rig);
    rig.call(&BY_COLUMN).assert_success();
    assert_eq!(arrived(&rig), [0, 0, 1, 0], "expected timestamp order");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn rerun_of_failed_fill_starts_at_original_margin() {
    let postgres = Postgres::start().unwrap();
    let (mut rig, relay) = with_time_column(&postgres, "margin", "-1 hour");
    stop(relay);
    drop_slot(&rig);
    insert_large(&rig, "a", 1, 9_000);
    rig.stop_at_bad_rows();
    rig.call(&[&BY_COLUMN[..], &["--margin", "2h"]].concat()).assert_said(7, &[wording::FILL_RETRY]);
    rig.configure(|config| config.unset("sink.kafka", "message.max.bytes"));
    rig.call(&BY_COLUMN).assert_said(0, &[&wording::published(2)]);
    assert_eq!(arrived(&rig).last(), Some(&1));
}

#[test]
fn uncountable_rows_are_reported_as_unknown() {
    let postgres = Postgres::start().unwrap();
    let (rig, relay) = with_time_column(&postgres, "uncounted", "0");
    stop(relay);
    drop_slot(&rig);
    rig.insert("a", 1, 5);
    rig.call(&["repair"]).assert_said(21, &[wording::REPAIR_UNKNOWN_COUNT]);
    rig.call(&["repair", "--by", "made"]).assert_said(21, &["LOSES … 6"]);
}
