//! `walpost reconcile`: each kind of difference, and publishing what is missing.

use std::time::Duration;

use walpost_testkit::consumer::Received;
use walpost_testkit::producer::produce;
use walpost_testkit::relay::Ended;
use walpost_testkit::servers::shared_kafka;

use crate::support::events::{assert_no_temporary_slot, counts, events_rig, ids, insert, records, stop};
use crate::support::rig::{LIMIT, Rig};

fn reconcile(rig: &Rig, more: &[&str]) -> Ended {
    rig.call(&[&["reconcile", "--since", "1h"], more].concat())
}

#[test]
fn reports_each_kind_of_difference() {
    let (mut rig, _) = events_rig("reconcile");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    insert(&rig, "missing", 1, "0");
    rig.init();
    insert(&rig, "a", 5, "0");
    insert(&rig, "older", 1, "2 days");
    rig.sql("INSERT INTO events VALUES (-1, 'bad', '', '1'), (-2, 'bad', '', NULL)");
    rig.catch_up();
    let published = records(&rig);
    let foreign = Received { headers: Vec::new(), ..published[0].clone() };
    produce(shared_kafka().bootstrap(), &[published[0].clone(), foreign]).unwrap();
    rig.sql("UPDATE events SET payload = 'changed' WHERE id = 3; DELETE FROM events WHERE id = 4");
    insert(&rig, "in_flight", 2, "0");
    let json = reconcile(&rig, &["--json"]);
    assert_eq!(counts(&json), "altered=1 dead_lettered=2 duplicated=1 in_flight=2 matching=3 missing=1 unknown=2");
    assert_eq!((json.code(), json.log.as_str()), (Some(5), ""));
    let listed = ["missing:", "id \"1\" of public.events", "id \"3\" … different value", "found 5 differences"];
    reconcile(&rig, &[]).assert_said(5, &listed);
    let ignoring = reconcile(&rig, &["--json", "--ignore", "duplicated,unknown,value"]);
    assert_eq!(counts(&ignoring), "dead_lettered=2 in_flight=2 matching=4 missing=1");
    assert_no_temporary_slot(&rig);
}

#[test]
fn previews_and_publishes_the_missing_events() {
    let (mut rig, _) = events_rig("reconcile_publish");
    rig.keep_all_in_kafka();
    insert(&rig, "too_old", 1, "2 hours");
    insert(&rig, "missing", 2, "0");
    rig.init();
    insert(&rig, "published", 1, "0");
    rig.catch_up();
    let relay = rig.start_streaming();
    reconcile(&rig, &["--publish-missing"]).assert_said(5, &["out of order", "to publish 2 events, add --yes"]);
    assert_eq!(ids(&records(&rig)), ["4"]);
    reconcile(&rig, &["--publish-missing", "--yes"]).assert_said(0, &["published 2 events"]);
    assert_eq!(ids(&records(&rig)), ["2", "3", "4"]);
    reconcile(&rig, &[]).assert_said(0, &["the topics match the tables"]);
    stop(relay);
}

#[test]
#[ignore = "slow: reconciles under load"]
fn finds_no_difference_while_writers_and_the_relay_run() {
    let rig = Rig::with_tables("reconcile_busy", &["public.outbox"]);
    rig.sql("ALTER TABLE outbox ADD created_at timestamptz NOT NULL DEFAULT now()");
    rig.init();
    let (relay, running) = (rig.start_streaming(), rig.workload().pause(Duration::from_millis(5)).start());
    for _ in 0..3 {
        running.wait_for_more_rows(200, LIMIT).unwrap();
        let json = reconcile(&rig, &["--json"]);
        assert!(json.code() == Some(0) && counts(&json).contains("matching="), "{json:?}");
    }
    let _ = running.stop();
    stop(relay);
}

#[test]
#[ignore = "slow: runs many commands"]
fn publishes_nothing_that_kafka_may_have_removed() {
    let (rig, topic) = events_rig("reconcile_compacted");
    shared_kafka().configure_topic(&topic, &[("cleanup.policy", "compact")]).unwrap();
    insert(&rig, "key", 1, "0");
    rig.init();
    insert(&rig, "key", 1, "0");
    rig.catch_up();
    assert_eq!(counts(&reconcile(&rig, &["--json"])), "matching=1 unverifiable=1");
    reconcile(&rig, &["--publish-missing", "--yes"]).assert_said(5, &["[reconcile_unverifiable] … compacted"]);
    assert_eq!(ids(&records(&rig)), ["2"]);
    reconcile(&rig, &["--ignore", "unverifiable"]).assert_success();
    reconcile(&rig, &["--publish-missing", "--include-unverifiable", "--yes"]).assert_said(0, &["published 1 event"]);
}

#[test]
fn refuses_a_topic_that_does_not_exist() {
    let (rig, topic) = events_rig("reconcile_typo");
    rig.init();
    reconcile(&rig, &["--topic", &format!("{topic}-typo")]).assert_said(2, &["[topic_missing] … -typo"]);
}

#[test]
fn reads_a_local_time_column_in_its_zone() {
    let (mut rig, topic) = events_rig("reconcile_zone");
    rig.sql("ALTER TABLE events ALTER created_at TYPE timestamp, ALTER created_at SET DEFAULT now() AT TIME ZONE 'America/Denver'");
    rig.configure(|config| config.outbox_key("time_zone", r#""America/Denver""#));
    rig.init();
    rig.sql("INSERT INTO events (aggregateid) VALUES ('key')");
    rig.catch_up();
    assert_eq!(counts(&reconcile(&rig, &["--json"])), "matching=1");
    rig.call(&["prune", "--older-than", "1h"]).assert_said(0, &["0 rows to remove"]);
    rig.sql(&format!("ALTER DATABASE {} SET TimeZone = 'America/Denver'", rig.database.name()));
    rig.configure(|config| config.outbox("public.events", &[("route.topic.replacement", &topic)]));
    rig.call(&["prune", "--older-than", "1h"]).assert_said(0, &["warning: [time_zone_unset]"]);
    reconcile(&rig, &["--ignore", "unknown"]).assert_said(0, &["[time_zone_unset]"]);
}

#[test]
fn a_deleted_record_is_unverifiable_and_a_later_row_is_missing() {
    let mut rig = Rig::empty("reconcile_deleted");
    rig.sql("CREATE TABLE events (id int PRIMARY KEY, aggregateid text, payload text, created_at timestamptz)");
    let topic = rig.add_table("public.events", "events", &[("table.field.event.timestamp", "created_at")]);
    rig.sql("INSERT INTO events VALUES (3, 'key', '', now())");
    rig.init();
    rig.sql("INSERT INTO events VALUES (1, 'key', '', now() - interval '50 min')");
    rig.sql("INSERT INTO events VALUES (2, 'key', '', now() - interval '40 min')");
    rig.catch_up();
    let first = &records(&rig)[0];
    shared_kafka().delete_records(&topic, first.partition, 1).unwrap();
    assert_eq!(counts(&reconcile(&rig, &["--json"])), "matching=1 missing=1 unverifiable=1");
}
