//! `[outbox.backfill]`: the seam with the stream, resuming, and invalid settings.

use std::collections::BTreeSet;
use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Relay, Says};
use walpost_testkit::servers::{Signal, shared_kafka};

use crate::support::events::{events_rig, ids, insert, records, stop};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, eventually};
use crate::support::telemetry::{value, wait_for_value};

const BY_SEQ: &str = r#"{ order_by = "seq" }"#;

/// Inserts rows for 50 keys, in an order on disk that is the reverse of their sequence numbers.
fn insert_old_rows(rig: &Rig, table: &str, per_key: u32) {
    rig.sql(&format!(
        "INSERT INTO {table} SELECT gen_random_uuid(), 'order', 'old-' || key, 'Changed', \
         jsonb_build_object('seq', seq, 'text', E'a\\tb\\\\c\\n'), seq \
         FROM generate_series({per_key} - 1, 0, -1) AS seq, generate_series(0, 49) AS key"
    ));
}

#[test]
fn publishes_old_rows_before_new_ones_without_gap_or_duplicate() {
    let mut rig = Rig::with_tables("backfill_seam", &["public.outbox"]);
    rig.configure(|config| config.outbox_key("backfill", BY_SEQ));
    insert_old_rows(&rig, "outbox", 40);
    let running = rig.workload().pause(Duration::from_millis(2)).start();
    running.wait_for_rows(200, LIMIT).unwrap();
    let init = rig.call(&["init"]);
    init.assert_success();
    assert!(!init.output.contains("rows_before"), "{}", init.output);
    rig.insert("old-7", 40, 5);
    running.wait_for_more_rows(200, LIMIT).unwrap();
    let relay = rig.start_streaming();
    running.wait_for_more_rows(200, LIMIT).unwrap();
    let _ = running.stop();
    rig.assert_delivered(Repeats::Forbidden);
    stop(relay);
    assert!(!rig.catch_up().log.contains("backfill_started"));
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
#[ignore = "slow: writes a transaction that the server streams"]
fn large_transaction_after_the_checkpoint_does_not_stall_a_backfill() {
    let mut rig = Rig::with_tables("backfill_large", &["public.outbox"]);
    rig.sql(&format!("ALTER DATABASE {} SET logical_decoding_work_mem = '64kB'", rig.database.name()));
    rig.configure(|config| config.outbox_key("backfill", BY_SEQ));
    insert_old_rows(&rig, "outbox", 2);
    rig.init();
    rig.insert("old-7", 2, 2_000);
    let relay = rig.start_streaming();
    rig.assert_delivered(Repeats::Forbidden);
    let has_streamed = "SELECT stream_txns > 0 FROM pg_stat_replication_slots WHERE slot_name = current_database()";
    eventually("protocol 2 after the backfill", || rig.value(has_streamed) == "t");
    stop(relay);
}

fn survives_kills(mut rig: Rig, repeats: Repeats) {
    // Without a timestamp column, a duplicate would have a later timestamp than the original.
    rig.sql("ALTER TABLE outbox ADD at timestamptz NOT NULL DEFAULT now()");
    let route = rig.outboxes[0].route();
    rig.configure(|config| {
        let config = config.set("checkpoint", "interval_ms", "50").set("limits", "in_flight_records", "200");
        let router = [("route.topic.replacement", route.as_str()), ("table.field.event.timestamp", "at")];
        config.outbox("public.outbox", &router).outbox_key("backfill", BY_SEQ)
    });
    insert_old_rows(&rig, "outbox", 400);
    // The backfill cannot finish until this row's topic exists.
    rig.sql("INSERT INTO outbox VALUES (gen_random_uuid(), 'gate', 'old-0', 'Changed', '{\"seq\": 400}', 400)");
    rig.init();
    let mut consumer = rig.consumer();
    for (kill, count) in [(0, 4_000), (1, 10_000)] {
        let relay = rig.start();
        consumer.read_count(count, LIMIT).unwrap();
        relay.kill9().unwrap();
        rig.insert("old-3", 400 + kill, 1);
    }
    shared_kafka().create_topic(&route.replace("${routedByValue}", "gate"), PARTITIONS).unwrap();
    let relay = rig.start_streaming();
    assert!(!relay.wait_for_log("[backfill_started]", LIMIT).unwrap().contains("rows_before=0"));
    rig.assert_delivered(repeats);
    assert_eq!(rig.value("SELECT rows FROM walpost.backfill"), "20001");
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn resumes_after_kill_9() {
    survives_kills(Rig::with_tables("backfill_kill", &["public.outbox"]), Repeats::Allowed);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn resumes_after_kill_9_without_duplicates_with_exactly_once() {
    let mut rig = Rig::with_tables("backfill_once", &["public.outbox"]);
    rig.keep_all_in_kafka();
    survives_kills(rig, Repeats::Forbidden);
}

#[test]
#[ignore = "slow: extends publishes_old_rows_before_new_ones_without_gap_or_duplicate"]
fn covers_an_outbox_that_is_added_later() {
    let mut rig = Rig::ready("backfill_later", &["public.outbox"]);
    rig.insert("first", 0, 10);
    rig.catch_up();
    rig.add_outbox("public.second", &[]);
    rig.workload().create().unwrap();
    insert_old_rows(&rig, "second", 3);
    rig.configure(|config| config.outbox_key("backfill", BY_SEQ));
    rig.insert("first", 10, 10);
    rig.init();
    rig.sql("INSERT INTO second VALUES (gen_random_uuid(), 'order', 'old-1', 'Changed', '{\"seq\": 3}', 3)");
    rig.catch_up();
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
fn a_table_with_rows_is_added_only_after_a_decision() {
    for choice in ["send", "leave"] {
        let mut rig = Rig::ready("backfill_asked", &["public.outbox"]);
        rig.insert("first", 0, 3);
        rig.catch_up();
        rig.add_outbox("public.second", &[]);
        rig.workload().create().unwrap();
        rig.sql("ALTER TABLE second ADD created_at timestamptz NOT NULL DEFAULT clock_timestamp()");
        let insert = |seq: u32| {
            format!(
                "INSERT INTO second VALUES (gen_random_uuid(), 'order', 'k', 'Changed', '{{\"seq\": {seq}}}', {seq})"
            )
        };
        rig.sql(&insert(0));
        let choices = ["[rows_before_slot] … public.second", "--older-rows send", "--older-rows leave"];
        rig.call(&["init"]).assert_said(4, &choices);
        assert_eq!(rig.value("SELECT count(*) FROM pg_publication_tables WHERE tablename = 'second'"), "0");

        let init = rig.call(&["init", "--older-rows", choice]);
        init.assert_success();
        assert!(!init.output.contains("[rows_before_publication]"), "{}", init.output);
        if choice == "send" {
            rig.call(&["check"]).assert_said(0, &["[outbox_rows_skipped]", "the backfill sends them"]);
        }
        rig.sql(&insert(1));
        rig.catch_up();
        if choice == "leave" {
            assert_eq!(records(&rig).len(), 4);
        } else {
            rig.assert_delivered(Repeats::Forbidden);
        }
        let check = rig.call(&["check"]);
        assert!(!check.output.contains("skipped]"), "{}", check.output);
    }
}

#[test]
fn selects_rows_with_where_and_dead_letters_bad_ones() {
    let (mut rig, _) = events_rig("backfill_where");
    insert(&rig, "a", 5, "1 day");
    rig.sql("UPDATE events SET headers = '[1]', aggregateid = 'bad' WHERE id = 4");
    rig.configure(|config| {
        let backfill = r#"{ order_by = ["created_at", "id"], where = "id > 2 -- comment" }"#;
        config.outbox_key("backfill", backfill).outbox_key("headers_column", r#""headers""#)
    });
    rig.init();
    insert(&rig, "bad", 1, "0");
    rig.catch_up();
    assert_eq!(ids(&records(&rig)), ["3", "5"]);
    assert_eq!(rig.sql("SELECT event_id, cause FROM walpost.dead_letter ORDER BY id"), [["4", "row"], ["6", "parked"]]);
    rig.call(&["explain", "--id", "3"]).assert_said(0, &["3  unproven:", "the backfill may send it"]);
}

#[test]
#[ignore = "slow: extends publishes_old_rows_before_new_ones_without_gap_or_duplicate"]
fn identifies_rows_by_event_id_without_a_primary_key() {
    let (mut rig, _) = events_rig("backfill_no_key");
    rig.sql("ALTER TABLE events DROP CONSTRAINT events_pkey; INSERT INTO events VALUES (1, 'a'), (1, 'twin')");
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.call(&["init"]).assert_said(4, &["[backfill_invalid] … not unique"]);
    rig.sql("DELETE FROM events WHERE aggregateid = 'twin'");
    rig.init();
    rig.sql("INSERT INTO events VALUES (2, 'a'); UPDATE events SET payload = 'sent'; ALTER TABLE events ADD v int DEFAULT 1");
    rig.catch_up();
    assert_eq!(ids(&records(&rig)), ["1", "2"]);
}

#[test]
#[ignore = "slow: runs many commands"]
fn is_suggested_for_existing_rows_and_validated_before_any_change() {
    let (mut rig, _) = events_rig("backfill_invalid");
    insert(&rig, "a", 2, "0");
    rig.sql(
        "UPDATE events SET payload = NULL WHERE id = 1; \
         CREATE COLLATION any_case (provider = icu, locale = 'und-u-ks-level2', deterministic = false); \
         ALTER TABLE events ALTER aggregateid TYPE text COLLATE any_case",
    );
    rig.call(&["check"]).assert_said(5, &["[rows_before_slot]"]);
    for (backfill, cause) in [
        (r#"{ order_by = "nope" }"#, "column \"nope\""),
        (r#"{ order_by = "payload" }"#, "NULL"),
        (r#"{ order_by = "aggregateid" }"#, "nondeterministic"),
        (r#"{ order_by = "id", where = "sent IS NULL" }"#, "\"sent\" does not exist"),
        (r#"{ order_by = "id", where = "true); DROP TABLE events; SELECT (1" }"#, "rejects the condition"),
    ] {
        rig.configure(|config| config.outbox_key("backfill", backfill));
        rig.call(&["init"]).assert_said(4, &["[backfill_invalid]", cause]);
    }
    assert_eq!(rig.value("SELECT count(*) FROM pg_publication"), "0");
    assert_eq!(rig.value("SELECT count(*) FROM events"), "2");
}

#[test]
fn resumes_and_prunes_from_tables_of_format_1() {
    let (mut rig, _) = events_rig("backfill_format");
    insert(&rig, "a", 4, "1 day");
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    rig.sql(include_str!("../fixtures/formats/backfill-and-coverage-1.sql"));
    let period = rig.sql("SELECT setup, since FROM walpost.coverage");
    rig.catch_up();
    assert_eq!(ids(&records(&rig)), ["3", "4"]);
    assert_eq!(rig.sql("SELECT setup, since FROM walpost.coverage"), period);
    rig.call(&["prune", "--older-than", "1h"]).assert_said(0, &["4 rows to remove"]);
}

/// Starts a backfill that waits for a topic after its first rows, and returns that topic too.
fn stalled(label: &str) -> (Rig, Relay, String) {
    let mut rig = Rig::with_tables(label, &["public.outbox"]);
    rig.configure(|config| config.outbox_key("backfill", BY_SEQ).set("limits", "in_flight_records", "200"));
    rig.configure(|config| config.set("dead_letter", "on_closed_route", "'hold'"));
    insert_old_rows(&rig, "outbox", 200);
    rig.sql(
        "INSERT INTO outbox VALUES (gen_random_uuid(), 'gate', 'gate', 'Changed', '{\"seq\": 40}', 40); ANALYZE outbox",
    );
    rig.init();
    let relay = rig.start();
    let topic = rig.outboxes[0].route().replace("${routedByValue}", "gate");
    relay.wait_for_log(&topic, LIMIT).unwrap();
    (rig, relay, topic)
}

const OPEN_READS: &str = "SELECT count(*) FROM pg_locks WHERE relation = 'outbox'::regclass";

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn shows_its_progress_and_yields_to_a_migration_that_rewrites_the_table() {
    let (rig, relay, topic) = stalled("backfill_yields");
    wait_for_value(&relay, "walpost_backfill_estimated_rows", &[], 10_001.0);
    eventually("the delivered records", || value(&relay, "walpost_delivered_records_total", &[]) >= 2000.0);
    rig.status_of(&relay, &[]).assert_said(10, &["[backfilling] … of about 10001"]);
    rig.sql("SET lock_timeout = '60s'; ALTER TABLE outbox ADD note float DEFAULT random()");
    shared_kafka().create_topic(&topic, PARTITIONS).unwrap();
    relay.wait_for_log("[backfill_finished] … 10001", LIMIT).unwrap();
    assert_eq!(ids(&records(&rig)).into_iter().collect::<BTreeSet<_>>().len(), 10_001);
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn yields_to_a_migration_while_the_relay_is_frozen() {
    let (rig, relay, topic) = stalled("backfill_frozen");
    let watchers =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'PgSleep'";
    eventually("the watcher", || rig.value(watchers) == "1");
    relay.signal(Signal::Stop).unwrap();
    rig.sql("SET lock_timeout = '60s'; ALTER TABLE outbox ADD note text");
    relay.signal(Signal::Continue).unwrap();
    relay.wait_for_log("[read_yielded]", LIMIT).unwrap();
    shared_kafka().create_topic(&topic, PARTITIONS).unwrap();
    relay.wait_for_log("[backfill_finished] … 10001", LIMIT).unwrap();
    stop(relay);
}

#[test]
#[ignore = "slow: the read stays open for up to 20 seconds"]
fn closes_its_transaction_while_it_waits_for_the_broker() {
    let (rig, relay, topic) = stalled("backfill_stalled");
    assert_eq!(rig.value(OPEN_READS), "1");
    relay.wait_for_log("[read_stalled]", LIMIT).unwrap();
    eventually("the transaction to end", || rig.value(OPEN_READS) == "0");
    shared_kafka().create_topic(&topic, PARTITIONS).unwrap();
    relay.wait_for_log("[backfill_finished] … 10001", LIMIT).unwrap();
    stop(relay);
}

#[test]
fn warns_if_it_resumes_without_its_condition() {
    let (mut rig, _) = events_rig("backfill_where_removed");
    insert(&rig, "old", 2, "1 day");
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    let relay = rig.database.name();
    rig.sql(&format!(
        "INSERT INTO walpost.backfill VALUES ('{relay}', 'public', 'events', 1, '{{id}}', true, '{{1}}', 1)"
    ));
    assert!(rig.catch_up().log.says("[backfill_where_removed] … DELETE FROM walpost.backfill"));
}
