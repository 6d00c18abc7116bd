//! The audit trail, and the metrics for dead letters and reconciliation.

use serde_json::Value;

use crate::support::events::{call, events_rig, insert, keys, metric, stop};
use crate::support::rig::{LIMIT, eventually};

#[test]
fn records_each_operation_without_keys_or_payloads() {
    let (mut rig, _) = events_rig("history");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    insert(&rig, "secret-1", 2, "0");
    rig.sql("INSERT INTO events VALUES (-1, 'secret-1', 'secret', '1'), (-2, 'secret-2', 'secret', '1')");
    rig.catch_up();
    call(&rig, "dlq drop --all").assert_success();
    call(&rig, "dlq replay --key secret-1 --yes").assert_success();
    let relay = rig.start_streaming();
    call(&rig, "replay --since 1h --key secret-1 --yes --note it's\x1b[2J\n").assert_success();
    call(&rig, "dlq drop --key secret-2 --yes").assert_success();
    call(&rig, "dlq erase --key secret-1 --yes --note for:secret-1").assert_success();
    stop(relay);
    rig.drop_slot();
    call(&rig, "repair --fill --by created_at --since 1h --yes --note gap").assert_success();
    rig.catch_up();
    call(&rig, "prune --older-than published --yes").assert_success();
    let entries: Vec<Value> = call(&rig, "history --json").output.lines().map(|line| line.parse().unwrap()).collect();
    let summary = |entry: &Value| format!("{} {}", entry["operation"].as_str().unwrap(), entry["events"]);
    let expected = ["dlq replay 1", "replay 2", "dlq drop 1", "dlq erase 1", "fill 2", "prune 4"];
    assert_eq!(entries.iter().map(summary).collect::<Vec<_>>(), expected);
    assert!(entries.iter().all(|entry| entry["finished_at"].is_string() && entry["role"] == "postgres"));
    call(&rig, "history").assert_said(0, &[r"note: it's\u{1b}[2J\n", "note: for:[key]", "note: gap"]);
    assert_eq!(rig.value("SELECT count(*) FROM walpost.history AS entry WHERE entry::text ~ 'secret'"), "0");
}

#[test]
fn a_prune_is_known_by_its_facts_or_by_the_sentence_of_an_earlier_release() {
    let (rig, _) = events_rig("history_facts");
    rig.init();
    insert(&rig, "a", 1, "0");
    rig.catch_up();
    call(&rig, "prune --older-than published --yes").assert_success();
    rig.sql("CREATE TABLE whole AS TABLE walpost.history");
    for (change, is_known) in [
        ("subject = 'other words'", true),
        ("progress = progress - 'facts_1'", true),
        ("subject = 'other words', progress = progress - 'facts_1'", false),
    ] {
        rig.sql("DELETE FROM walpost.history; INSERT INTO walpost.history TABLE whole");
        rig.sql(&format!("UPDATE walpost.history SET {change}"));
        let preview = call(&rig, "replay --since 1h");
        assert_eq!(preview.log.contains("may have been pruned"), is_known, "{change}: {}", preview.log);
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn works_without_the_table_and_sums_up_retention() {
    let (mut rig, _) = events_rig("history_missing");
    rig.init();
    insert(&rig, "a", 1, "0");
    rig.catch_up();
    rig.sql("DROP TABLE walpost.history");
    call(&rig, "replay --since 1h --yes").assert_said(4, &["[schema_incomplete] … walpost.history"]);
    call(&rig, "prune --older-than published --yes").assert_said(0, &["[history_not_recorded]", "removed 1 row"]);
    call(&rig, "history").assert_said(4, &["walpost init"]);
    rig.configure(|config| {
        config.set("retention", "older_than", r#""published""#).set("retention", "interval_ms", "1000")
    });
    rig.follow_idle_wal();
    rig.init();
    let _relay = rig.start_streaming();
    for _ in 0..2 {
        insert(&rig, "a", 2, "0");
        eventually("a prune", || keys(&rig).is_empty());
    }
    let is_summed = "SELECT (sum(events) = 4 AND count(*) = count(DISTINCT date_trunc('day', started_at, 'UTC'))) IS TRUE \
                     FROM walpost.history WHERE operation = 'retention'";
    eventually("one entry for the day", || rig.value(is_summed) == "t");
}

#[test]
fn relay_reports_the_oldest_dead_letter_in_a_topic() {
    let (mut rig, _) = events_rig("history_topic_age");
    let topic = format!("dlq-{}", rig.database.name());
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.configure(|config| config.set("dead_letter", "store", r#""kafka""#));
    rig.configure(|config| config.set("dead_letter", "topic", &format!("{topic:?}")));
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("INSERT INTO events VALUES (-1, 'bad', '', '1')");
    let age = || metric(&relay, "walpost_oldest_dead_letter_age_seconds", &[]);
    eventually("the dead letter's age", || age().is_some_and(|age| (1.0..600.0).contains(&age)));
    call(&rig, "dlq drop --all --yes").assert_success();
    eventually("no dead letter", || age() == Some(0.0));
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn relay_reports_its_reconciliation_and_its_oldest_dead_letter() {
    let (mut rig, _) = events_rig("history_metrics");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    insert(&rig, "missing", 2, "0");
    rig.init();
    rig.sql("INSERT INTO events VALUES (-1, 'bad', '', '1')");
    rig.catch_up();
    rig.sql("UPDATE walpost.dead_letter SET first_at = now() - interval '1 day'");
    rig.configure(|config| config.set("reconcile", "interval_ms", "1000"));
    let relay = rig.start_streaming();
    let has_result = |result| metric(&relay, "walpost_reconcile_result", &[("result", result)]) == Some(1.0);
    eventually("a difference", || has_result("different"));
    assert_eq!(metric(&relay, "walpost_reconcile_events", &[("result", "missing")]), Some(2.0));
    rig.status_of(&relay, &[]).assert_said(10, &["[reconcile_differs] … 2 missing"]);
    let age = || metric(&relay, "walpost_oldest_dead_letter_age_seconds", &[]);
    eventually("the dead letter's age", || age() > Some(86_400.0));
    call(&rig, "dlq drop --all --yes").assert_success();
    call(&rig, "replay --since 1h --include-unproven --yes").assert_success();
    eventually("a match, and no dead letter", || has_result("matching") && age() == Some(0.0));
    rig.sql("ALTER TABLE events DROP created_at");
    relay.wait_for_log("[reconcile_failed]", LIMIT).unwrap();
    eventually("a failure", || has_result("failed"));
    stop(relay);
}
