//! A verification proves as much as it says.

use std::fs;
use std::io::Write as _;
use std::process::Command;

use flate2::Compression;
use flate2::write::GzEncoder;

use crate::support::events::{call, counts, events_rig, ids, insert, metric, records, stop};
use crate::support::rig::{LIMIT, WALPOST, eventually};

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_row_whose_time_is_after_its_commit_is_not_missing() {
    let (rig, _) = events_rig("verify_ahead");
    rig.init();
    insert(&rig, "other_zone", 1, "-9 hours");
    insert(&rig, "next_month", 1, "-30 days");
    rig.catch_up();
    let since = rig.value(r#"SELECT to_char(now() AT TIME ZONE 'UTC' + '2 s', 'YYYY-MM-DD"T"HH24:MI:SS"Z"')"#);
    eventually("the start of the period", || rig.value(&format!("SELECT now() > '{since}'")) == "t");
    assert_eq!(counts(&call(&rig, &format!("reconcile --since {since} --margin 0s --json"))), "matching=2");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn publishing_is_recorded_and_refused_beside_orphaned_dead_letters() {
    let (mut rig, _) = events_rig("verify_history");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    insert(&rig, "missing", 1, "0");
    rig.init();
    rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('bad', '1'), ('bad', NULL)");
    rig.catch_up();
    let publish = "reconcile --since 1h --publish-missing --note ticket7 --yes";
    call(&rig, publish).assert_said(0, &["published 1 event"]);
    call(&rig, "history").assert_said(0, &["reconcile", "ticket7"]);
    rig.configure(|config| config.set("", "name", r#""renamed""#));
    call(&rig, publish).assert_said(11, &["[dlq_orphaned_name]"]);
    assert_eq!(ids(&records(&rig)), ["1"]);
}

#[test]
#[ignore = "slow: waits for several rounds"]
fn a_scheduled_reconciliation_reports_a_loss_until_it_is_accepted() {
    let (mut rig, _) = events_rig("verify_scheduled");
    insert(&rig, "missing", 1, "0");
    rig.init();
    rig.configure(|config| config.set("reconcile", "interval_ms", "1000"));
    let relay = rig.start_streaming();
    relay.wait_for_log("[reconcile_differs] … 1 missing", LIMIT).unwrap();
    stop(relay);
    rig.configure(|config| config.set("reconcile", "window_ms", "1001"));
    let relay = rig.start_streaming();
    relay.wait_for_log("[reconcile_differs] … 1 missing", LIMIT).unwrap();
    rig.sql("DELETE FROM events");
    relay.wait_for_log("[reconcile_differs] … have been removed … DELETE FROM walpost.history", LIMIT).unwrap();
    rig.status_of(&relay, &[]).assert_said(10, &["[reconcile_differs]"]);
    rig.sql("DELETE FROM walpost.history");
    eventually("no difference", || metric(&relay, "walpost_reconcile_result", &[("result", "matching")]) == Some(1.0));
}

#[test]
#[ignore = "slow: waits for a round"]
fn a_scheduled_reconciliation_says_that_a_prune_left_it_nothing() {
    let (mut rig, _) = events_rig("verify_nothing");
    rig.init();
    insert(&rig, "key", 1, "0");
    rig.configure(|config| {
        let config = config.set("retention", "older_than", r#""published""#).set("retention", "interval_ms", "1000");
        config.set("reconcile", "interval_ms", "15000")
    });
    rig.start_streaming().wait_for_log("[reconcile_nothing_compared]", LIMIT).unwrap();
}

#[test]
fn an_archive_that_differs_from_its_checksum_is_refused() {
    let (rig, _) = events_rig("verify_archive");
    let directory = tempfile::tempdir().unwrap();
    let archive = directory.path().display();
    rig.init();
    insert(&rig, "key", 2, "0");
    rig.catch_up();
    call(&rig, &format!("prune --older-than published --archive {archive} --yes")).assert_success();
    let path = fs::read_dir(&directory).unwrap().next().unwrap().unwrap().path();
    let read = || Command::new(&*WALPOST).args(["archive", "read"]).arg(&path).output().unwrap();
    let mut edited = GzEncoder::new(Vec::new(), Compression::fast());
    write!(edited, "{}", String::from_utf8(read().stdout).unwrap().replace("payload 1", "altered")).unwrap();
    fs::write(&path, edited.finish().unwrap()).unwrap();
    assert!(read().status.code() == Some(2) && String::from_utf8(read().stderr).unwrap().contains("checksum"));
    call(&rig, &format!("replay --since 1h --archive {archive} --yes"))
        .assert_said(2, &["[archive_mismatch] … checksum"]);
    assert_eq!(records(&rig).len(), 2);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_changed_condition_of_a_finished_backfill_is_reported() {
    let (mut rig, topic) = events_rig("verify_backfill");
    insert(&rig, "key", 2, "0");
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id", where = "id = 1" }"#));
    rig.init();
    rig.catch_up();
    assert!(!call(&rig, "check").output.contains("backfill_where_changed"));
    rig.configure(|config| {
        let config = config.outbox("public.events", &[("route.topic.replacement", &topic)]);
        config.outbox_key("backfill", r#"{ order_by = "id", where = "id > 0" }"#)
    });
    call(&rig, "check").assert_said(0, &["[backfill_where_changed]"]);
    rig.start_streaming().wait_for_log("[backfill_where_changed]", LIMIT).unwrap();
}
