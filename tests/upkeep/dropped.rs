//! A drop applies to its row for as long as that exists, and to no other row.

use walpost_testkit::relay::Config;
use walpost_testkit::servers::shared_kafka;

use crate::support::dlq::wait_for_open;
use crate::support::events::{call, counts, events_rig, ids, insert, prune_published, records, stop};
use crate::support::rig::Rig;

/// Drops the event 1 and corrects its row, and publishes the event 2.
fn with_dropped_event(label: &str) -> (Rig, String) {
    let (mut rig, topic) = events_rig(label);
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('bad', '1'), ('good', NULL)");
    wait_for_open(&rig, 1);
    call(&rig, "dlq drop --all --yes").assert_success();
    wait_for_open(&rig, 0);
    stop(relay);
    rig.sql("UPDATE events SET headers = NULL WHERE id = 1");
    rig.catch_up();
    (rig, topic)
}

#[test]
fn survives_a_rename_and_the_expiry_of_its_dead_letter() {
    let (mut rig, topic) = with_dropped_event("dropped_rename");
    rig.sql("DELETE FROM walpost.dead_letter; ALTER TABLE events ALTER created_at TYPE timestamptz(3)");
    rig.sql("ALTER TABLE events RENAME TO renamed");
    let config = Config::new(&rig.database.url(), rig.database.name()).kafka(shared_kafka().bootstrap());
    rig.configure(|_| config.outbox("public.renamed", &[("route.topic.replacement", &topic)]));
    rig.advance_horizon();
    assert_eq!(counts(&call(&rig, "reconcile --since 1h --json")), "dead_lettered=1 matching=1");
    call(&rig, "replay --since 1h --include-unproven").assert_said(0, &["skipping 1 row: dropped"]);
    rig.drop_slot();
    call(&rig, "repair --fill --by created_at --yes").assert_said(0, &["skips 1 row … dropped", "1 row published"]);
    assert_eq!(ids(&records(&rig)), ["2", "2"]);
}

#[test]
#[ignore = "slow: extends survives_a_rename_and_the_expiry_of_its_dead_letter"]
fn does_not_apply_to_a_later_row_with_the_same_id() {
    let (rig, _) = with_dropped_event("dropped_again");
    rig.sql("TRUNCATE events RESTART IDENTITY");
    rig.drop_slot();
    insert(&rig, "later", 1, "0");
    call(&rig, "repair --fill --by created_at --rows-are-kept --yes").assert_said(0, &["1 row published"]);
    assert_eq!(ids(&records(&rig)), ["1", "2"]);
}

#[test]
#[ignore = "slow: extends survives_a_rename_and_the_expiry_of_its_dead_letter"]
fn applies_to_one_row_without_an_event_id() {
    let (mut rig, _) = events_rig("dropped_null");
    rig.sql("ALTER TABLE events DROP CONSTRAINT events_pkey, ALTER id DROP NOT NULL, ALTER id DROP DEFAULT");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('bad', '1')");
    wait_for_open(&rig, 1);
    call(&rig, "dlq drop --all --yes").assert_success();
    wait_for_open(&rig, 0);
    stop(relay);
    rig.sql("UPDATE events SET headers = NULL; DELETE FROM walpost.dead_letter");
    rig.drop_slot();
    insert(&rig, "later", 1, "0");
    call(&rig, "repair --fill --by created_at --rows-are-kept --yes").assert_said(0, &["1 row published"]);
    assert_eq!(records(&rig).iter().map(|record| record.key_text()).collect::<Vec<_>>(), ["later"]);
}

#[test]
#[ignore = "slow: extends survives_a_rename_and_the_expiry_of_its_dead_letter"]
fn record_goes_with_its_row_or_follows_it_into_the_archive() {
    let (rig, _) = with_dropped_event("dropped_pruned");
    rig.sql("DELETE FROM walpost.dead_letter; UPDATE walpost.dropped SET dropped_at = now() - interval '1 year'");
    prune_published(&rig).assert_said(0, &["removed 2 rows"]);
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dropped"), "0");

    let (rig, _) = with_dropped_event("dropped_archived");
    let archive = tempfile::tempdir().unwrap();
    let archive = archive.path().display();
    rig.sql("DELETE FROM walpost.dead_letter; UPDATE walpost.dropped SET dropped_at = now() - interval '1 year'");
    call(&rig, &format!("prune --older-than published --archive {archive} --yes")).assert_said(0, &["removed 2 rows"]);
    call(&rig, &format!("replay --since 1h --archive {archive}")).assert_said(0, &["1 event", "1 row: dropped"]);
}

#[test]
#[ignore = "slow: extends survives_a_rename_and_the_expiry_of_its_dead_letter"]
fn init_and_the_relay_record_the_drops_of_an_earlier_release() {
    let (rig, _) = with_dropped_event("dropped_earlier");
    rig.sql("DROP TABLE walpost.dropped");
    assert_eq!(counts(&call(&rig, "reconcile --since 1h --json")), "dead_lettered=1 matching=1");
    rig.init();
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dropped"), "1");
    rig.sql("DELETE FROM walpost.dropped");
    rig.catch_up();
    assert_eq!(rig.value("SELECT count(*) FROM walpost.dropped"), "1");
}
