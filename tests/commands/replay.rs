//! `walpost replay` in WAL mode.

use std::collections::BTreeSet;

use walpost_testkit::consumer::Received;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, Scratch, shared_kafka};

use crate::support::events::{call, counts, events_rig, ids, insert, records, stop};
use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually};

/// Returns the replayed records without their header, in the order of their partitions.
fn replayed(rig: &Rig) -> Vec<Received> {
    let mut records = rig.consumer().read_to_end(LIMIT).unwrap().to_vec();
    records.retain_mut(|record| {
        record.headers.pop_if(|(name, _)| name == "walpost-timestamp");
        record.headers.pop().is_some_and(|(name, _)| name == "walpost-replay")
    });
    records
}

#[track_caller]
fn assert_first_deliveries_count_to(records: &[Received], last: u32) {
    let mut seen = BTreeSet::new();
    let numbers = ids(records).into_iter().map(|id| id.parse::<u32>().unwrap());
    assert!(numbers.filter(|number| seen.insert(*number)).eq(1..=last));
}

#[test]
fn resends_only_published_rows() {
    let (mut rig, _) = events_rig("replay");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    insert(&rig, "a", 1, "0");
    rig.init();
    insert(&rig, "a", 1, "2 hours");
    insert(&rig, "a", 3, "0");
    rig.sql("INSERT INTO events VALUES (-1, 'open', '', '1'), (-2, 'dropped', '', '1'), (-3, 'erased', '', '1')");
    rig.catch_up();
    rig.sql("UPDATE events SET headers = NULL WHERE id < 0");
    let relay = rig.start_streaming();
    call(&rig, "dlq drop --key dropped --yes").assert_success();
    call(&rig, "dlq erase --key erased --yes").assert_success();
    stop(relay);
    insert(&rig, "a", 1, "0");
    let skipped = ["1 row: not confirmed", "1 row: not proven", "1 row: in the DLQ", "1 row: dropped", "1 row: erased"];
    call(&rig, "replay --since 1h").assert_said(0, &skipped);
    assert!(replayed(&rig).is_empty());
    call(&rig, "replay --since 1h --yes").assert_said(0, &["resent 3 events"]);
    assert_eq!(ids(&replayed(&rig)), ["3", "4", "5"]);
    let reconciled = counts(&call(&rig, "reconcile --since 1h --json"));
    assert_eq!(reconciled, "dead_lettered=2 erased=1 in_flight=1 matching=3 missing=1");
    rig.catch_up();
    rig.sql("UPDATE walpost.origin SET created_at = now() + '7 days', written_by = pg_current_xact_id()::text::int8");
    let of_old_rows = "replay --since 9d --until 1h --key a";
    let on_new_setup = call(&rig, of_old_rows);
    on_new_setup.assert_said(0, &["1 event to resend"]);
    assert!(!on_new_setup.log.contains("_unknown]"), "{on_new_setup:?}");
    // After an upgrade, this table is from a later transaction than the DLQ.
    rig.sql("UPDATE pg_attribute SET attnum = -1 WHERE attrelid = 'walpost.origin'::regclass AND attnum = -1");
    call(&rig, of_old_rows)
        .assert_said(0, &["1 event to resend", "[replay_drops_unknown]", "[replay_erasures_unknown]"]);
    call(&rig, "replay --since 1h --include-unproven").assert_said(0, &["5 events to resend"]);
    assert_eq!(ids(&call(&rig, "tail --last 9 --no-follow --key erased --key open").records().unwrap()), ["-1"]);
}

#[test]
fn refuses_before_it_sends_anything() {
    let (mut rig, topic) = events_rig("replay_refusals");
    rig.init();
    rig.sql(r#"INSERT INTO events VALUES (1, 'a', '{"email": "secret"}'), (2, 'a', 'no JSON')"#);
    rig.catch_up();
    rig.kafka.configure_topic(&topic, &[("cleanup.policy", "compact,delete")]).unwrap();
    for (options, exit, message) in [
        ("--since 1h", 6, "[replay_compacted]"),
        (&format!("--since 1h --to {topic}"), 6, "[replay_compacted]"),
        ("--since 1h --to walpost.checkpoint", 2, "keeps its state"),
        ("--since 1h --until 2h", 2, "set --until"),
        ("--since 1h --order-by payload", 2, "[selection_invalid]"),
        ("--since 1h --archive missing", 2, "[archive_unreadable]"),
        ("--since 1h --key=", 2, "empty"),
        ("--resume 1", 2, "[replay_not_resumable]"),
    ] {
        call(&rig, &format!("replay --yes {options}")).assert_said(exit, &[message]);
    }
    let other = rig.topic("other");
    rig.kafka.create_topic(&other, 1).unwrap();
    rig.configure(|config| config.outbox_key("redact", r#"[{ path = "$.email", action = "drop" }]"#));
    call(&rig, &format!("replay --since 1h --to {other} --yes")).assert_said(7, &["[replay_bad_rows]", "id \"2\""]);
    assert_eq!(rig.value("SELECT count(*) FROM walpost.history"), "0");
    call(&rig, &format!("replay --since 1h --to {other} --skip-bad --yes")).assert_said(0, &["1 row: rejected"]);
    let sent: Vec<_> = replayed(&rig).iter().map(|record| (record.topic.clone(), record.value_text())).collect();
    assert_eq!(sent, [(other, "{}".to_owned())]);
}

#[test]
fn archive_gives_the_original_records_in_the_named_order() {
    let mut rig = Rig::empty("replay_archive");
    rig.sql(
        "CREATE TABLE events (id int PRIMARY KEY, aggregateid char(3), payload jsonb, flag bool, price numeric(6, 2), \
         raw bytea, tags text[], created_at timestamptz DEFAULT now())",
    );
    let placement = ("table.fields.additional.placement", "flag:header,price:header,raw:header,tags:header");
    let router = [placement, ("table.field.event.timestamp", "created_at")];
    rig.add_table("public.events", "events", &router);
    rig.configure(|config| config.set("retention", "batch_rows", "2"));
    rig.init();
    rig.sql(
        r#"INSERT INTO events VALUES (3, 'a', '{"b": 1.50, "c": "é\n\\"}', true, 1.5, '\x00ff', '{x,"y z"}'),
           (1, 'a', '"text"', false, NULL, '', '{}'), (2, 'a', NULL, NULL, 0, NULL, NULL)"#,
    );
    rig.catch_up();
    let content = |record: Received| Received { offset: 0, ..record };
    let original: Vec<Received> = records(&rig).into_iter().map(content).collect();
    let directory = Scratch::new("archive").unwrap();
    let archive = format!("--archive {}", directory.path().display());
    call(&rig, &format!("prune --older-than published --yes {archive}")).assert_said(0, &["removed 3 rows"]);
    call(&rig, "replay --since 1h").assert_said(0, &["[replay_incomplete]", "nothing to resend"]);
    let replay = format!("replay --since 1h --order-by id --yes {archive}");
    call(&rig, &replay).assert_said(0, &["resent 3 events", "[replay_null_payloads]"]);
    let file = directory.path().read_dir().unwrap().next().unwrap().unwrap().path();
    std::fs::copy(file, directory.path().join("public.events-20990101T000000Z-9-0.v1.jsonl.gz")).unwrap();
    call(&rig, &replay).assert_said(2, &["[archive_mismatch]", "row count and checksum 9-0"]);
    rig.sql("ALTER TABLE events RENAME payload TO body");
    rig.configure(|config| config.outbox("public.events", &[("table.field.event.payload", "body")]));
    call(&rig, &replay).assert_said(2, &["[archive_mismatch]", "no column \"body\""]);
    assert_eq!(replayed(&rig).into_iter().map(content).collect::<Vec<_>>(), original);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn resumes_after_a_kill_unless_the_rows_have_changed() {
    let (mut rig, _) = events_rig("replay_resume");
    rig.init();
    insert(&rig, "a", 3000, "0");
    rig.catch_up();
    rig.configure(|config| config.set("limits", "events_per_second", "20"));
    let replay = rig.walpost.begin(&["replay", "--since", "1h", "--key", "a", "--yes"]).unwrap();
    let stored = "SELECT coalesce(max(events), 0) FROM walpost.history";
    eventually("stored progress", || rig.value(stored) != "0");
    assert!(replay.kill9().unwrap().log.says("walpost replay --resume 1 --key a --yes"));
    let left = 3000 - rig.value(stored).parse::<u32>().unwrap();
    rig.sql("CREATE TABLE interrupted AS TABLE walpost.history");
    rig.configure(|config| config.unset("limits", "events_per_second"));
    call(&rig, "replay --resume 1 --yes").assert_said(2, &["pass the same keys"]);
    let resume = "replay --resume 1 --key a --yes";
    call(&rig, resume).assert_said(0, &[&format!("resent {left} events")]);
    assert_first_deliveries_count_to(&replayed(&rig), 3000);
    call(&rig, resume).assert_said(2, &["[replay_not_resumable]"]);
    rig.sql("DELETE FROM events WHERE id = 1; TRUNCATE walpost.history; INSERT INTO walpost.history TABLE interrupted");
    call(&rig, resume).assert_said(2, &["[replay_not_resumable]", "start a new replay"]);
    call(&rig, "replay --resume 1 --key a").assert_said(2, &["[replay_not_resumable]"]);
    rig.sql("DELETE FROM events");
    call(&rig, resume).assert_said(2, &["[replay_not_resumable]"]);
}

#[test]
fn resumes_a_replay_of_format_1() {
    let (rig, _) = events_rig("replay_format");
    rig.sql(&include_str!("../fixtures/formats/history-1.sql").replace("orders", rig.database.name()));
    rig.init();
    insert(&rig, "a", 3, "0");
    rig.catch_up();
    call(&rig, "history").assert_said(0, &["replay, 2 events, not finished", "note: wrong totals"]);
    call(&rig, "replay --resume 7 --yes").assert_success();
    assert_eq!(ids(&replayed(&rig)), ["3"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn stops_at_a_record_that_kafka_rejects() {
    let (rig, topic) = events_rig("replay_rejected");
    rig.init();
    insert(&rig, "a", 5, "0");
    rig.sql("INSERT INTO events (aggregateid, payload) SELECT 'a', string_agg(md5(n::text), '') FROM generate_series(1, 500) n");
    insert(&rig, "a", 5, "0");
    rig.catch_up();
    rig.kafka.configure_topic(&topic, &[("max.message.bytes", "5000")]).unwrap();
    call(&rig, "replay --since 1h --yes").assert_said(7, &["stopped after 5 of 11 events", "[record_too_large]"]);
    rig.kafka.configure_topic(&topic, &[("max.message.bytes", "500000")]).unwrap();
    call(&rig, "replay --resume 1 --yes").assert_said(0, &["resent 6 events"]);
    assert_first_deliveries_count_to(&replayed(&rig), 11);
    rig.kafka.configure_topic(&topic, &[("max.message.bytes", "5000")]).unwrap();
    call(&rig, "replay --since 1h --skip-bad --yes").assert_said(0, &["skipping the event \"6\"", "resent 10 events"]);
}

#[test]
#[ignore = "slow: restarts a broker"]
fn keeps_the_order_through_a_broker_crash() {
    let mut kafka = breakable_kafka();
    let mut rig = Rig::empty_on(walpost_testkit::servers::shared_postgres(), kafka.endpoint(), "replay_outage");
    rig.sql("CREATE TABLE events (id bigserial, aggregateid text, payload text, created_at timestamptz)");
    rig.add_table("public.events", "events", &[]);
    rig.init();
    insert(&rig, "a", 10_000, "0");
    rig.catch_up();
    rig.configure(|config| config.set("limits", "events_per_second", "1000"));
    let replay = rig.walpost.begin(&["replay", "--since", "1h", "--yes"]).unwrap();
    eventually("progress", || rig.value("SELECT count(*) FROM walpost.history WHERE events > 0") == "1");
    kafka.kill9().unwrap();
    replay.wait_for_log("waiting for the sink", LIMIT).unwrap();
    kafka.start_again().unwrap();
    replay.wait(LIMIT).unwrap().assert_success();
    assert_first_deliveries_count_to(&replayed(&rig), 10_000);
}

#[test]
#[ignore = "slow: runs many commands"]
fn uses_commit_order_until_rows_are_updated_or_rewritten() {
    let postgres = Postgres::builder().setting("track_commit_timestamp", "on").start().unwrap();
    let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "replay_commits");
    rig.sql("CREATE TABLE events (id int PRIMARY KEY, aggregateid text, payload text, created_at timestamptz)");
    rig.add_table("public.events", "events", &[]);
    rig.init();
    for id in 1..=3 {
        rig.sql(&format!("INSERT INTO events VALUES ({id}, 'a', '', now() - interval '{id} min')"));
    }
    rig.catch_up();
    let times = |records: Vec<Received>| records.iter().map(|record| record.timestamp_ms).collect::<Vec<_>>();
    let original = times(records(&rig));
    let replay = call(&rig, "replay --since 1h --yes");
    replay.assert_said(0, &["ordered by commit time"]);
    assert!(!replay.log.says("[replay_order_unproven]"), "{}", replay.log);
    assert_first_deliveries_count_to(&replayed(&rig), 3);
    assert_eq!(times(replayed(&rig)), original);
    rig.sql("UPDATE events SET payload = 'x' WHERE id = 1");
    eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_updated('events'::regclass)") == "1");
    call(&rig, "replay --since 1h").assert_said(0, &["ordered by created_at", "[replay_order_unproven]"]);
    rig.sql("ALTER TABLE events ALTER payload TYPE varchar(9); SELECT pg_stat_reset()");
    call(&rig, "replay --since 1h").assert_said(0, &["ordered by created_at"]);
}

#[test]
fn orders_by_a_header_and_skips_events_without_it() {
    let (mut rig, _) = events_rig("replay_header");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    rig.sql(
        "INSERT INTO events (aggregateid, headers) \
         SELECT 'a', json_build_object('sequence', n) FROM unnest(ARRAY[10, 8, NULL, 9]) AS n",
    );
    rig.catch_up();
    let replay = call(&rig, "replay --since 1h --order-by header:sequence --yes");
    replay.assert_said(0, &["ordered by the header sequence", "skipping 1 row: no time, or no value"]);
    assert_eq!(ids(&replayed(&rig)), ["2", "4", "1"]);
}

#[test]
fn period_in_the_repeated_hour_misses_no_row() {
    let (mut rig, _) = events_rig("replay_summer_time");
    rig.sql("ALTER TABLE events ALTER created_at TYPE timestamp");
    rig.configure(|config| config.outbox_key("time_zone", r#""Europe/Berlin""#));
    rig.init();
    // The clocks went from 03:00 to 02:00 at 01:00 UTC.
    rig.sql(
        "INSERT INTO events (aggregateid, created_at) \
         SELECT 'a', date '2025-10-26' + unnest('{01:59:59, 02:59:59, 02:00, 03:00}'::time[])",
    );
    rig.catch_up();
    let across = call(&rig, "replay --since 2025-10-26T00:40:30Z --until 2025-10-26T01:20:30Z --yes");
    across.assert_said(0, &["[replay_repeated_hour]"]);
    assert_eq!(ids(&replayed(&rig)), ["2", "3"]);
    let after = call(&rig, "replay --since 2025-10-26T02:00:00Z --until 2026-06-01T00:00:00Z");
    after.assert_said(0, &["1 event to resend"]);
    assert!(!after.log.says("[replay_repeated_hour]"));
}
