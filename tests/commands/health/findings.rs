//! Rows that nobody publishes, and warnings that must not appear.

use serde_json::Value;
use walpost_testkit::destinations::Reply;
use walpost_testkit::relay::{Relay, Says as _};
use walpost_testkit::servers::shared_postgres;

use super::{shop_and_receiver, start, stop};
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};
use crate::support::telemetry::value;

/// Waits for a finding of the running relay in its log, a metric, its page and `status`.
#[track_caller]
pub(super) fn assert_shown(rig: &Rig, relay: &Relay, code: &str) {
    relay.wait_for_log(&format!("[{code}]"), LIMIT).unwrap();
    eventually("the metric", || {
        relay.get("/metrics", LIMIT).unwrap().body.says(&format!("walpost_findings{{ … {code}"))
    });
    assert_eq!(value(relay, "walpost_findings", &[("code", code), ("severity", "warning")]), 1.0);
    let page: Value = serde_json::from_str(&relay.get("/status.json", LIMIT).unwrap().body).unwrap();
    assert_eq!((&page["level"], &page["problems"][0]["codes"][0]), (&"warning".into(), &code.into()));
    rig.status_of(relay, &[]).assert_said(0, &[&format!("warning: … [{code}]"), "healthy, but it has 1 warning"]);
}

#[test]
#[ignore = "slow: restarts the relay"]
fn partitions_that_were_added_during_a_stop_are_reported() {
    let rig = Rig::ready("widened", &["public.outbox"]);
    rig.insert("key", 0, 1);
    rig.catch_up();
    let topic = rig.outboxes[0].topics().into_iter().find(|topic| topic.ends_with("order")).unwrap();
    rig.kafka.widen_topic(&topic, 5).unwrap();
    rig.call(&["check"]).assert_said(0, &["warning: [topic_partitions_changed] … had 3 partitions and now has 5"]);
    let relay = rig.start_streaming();
    assert_shown(&rig, &relay, "topic_partitions_changed");
    rig.insert("key", 1, 1);
    rig.call(&["wait"]).assert_success();
    stop(relay);
    rig.confirm(&rig.call(&["check"]).output).assert_success();
    assert!(!rig.call(&["check"]).output.says("[topic_partitions_changed]"));
}

#[test]
#[ignore = "slow: waits for the statistics"]
fn rows_that_are_deleted_with_their_insert_are_noted_in_wal_mode() {
    const WRITE: &str =
        "SELECT count(walpost.enqueue('order', 'k', 'E', '1')) FROM generate_series(1, 50); DELETE FROM outbox";
    let has_counts = "SELECT n_tup_del >= 50 FROM pg_stat_user_tables WHERE relname = 'outbox'";
    let (shop, _receiver) = shop_and_receiver("wal");
    let _relay = start(&shop);
    shop.rig.sql(&format!("BEGIN; {WRITE}; COMMIT"));
    eventually("the statistics", || shop.rig.value(has_counts) == "t");
    shop.call("check").assert_said(0, &["note: [outbox_rows_deleted]"]);
}

#[test]
#[ignore = "slow: starts two relays"]
fn values_that_a_filter_misses_are_reported() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    let unfiltered = shop.rig.config.clone();
    shop.rig.sql(
        "SELECT walpost.enqueue('order', 'k', 'Reset ', '1'), walpost.enqueue('refund', 'k', 'E', '1');
         SELECT count(walpost.enqueue('order', 'k', 'E', '1')) FROM generate_series(1, 300)",
    );
    shop.rig.configure(|config| {
        config.outbox_key("exclude_types", r#""reset""#).outbox_key("include_routes", r#""order""#)
    });
    let alone = shop.call("check");
    alone.assert_said(0, &[r#"warning: [filter_value_similar] … publishes … "Reset " … "reset""#]);
    assert!(!alone.output.says("[rows_unclaimed]"), "{}", alone.output);
    shop.call("run --drain").assert_success();

    let name = format!("'{}_b'", shop.rig.database.name());
    shop.rig.configure(|_| {
        unfiltered.outbox_key("include_routes", r#""invoice""#).set("", "name", &name).set("source", "slot", &name)
    });
    shop.rig.init();
    let relay = start(&shop);
    assert_shown(&shop.rig, &relay, "rows_unclaimed");
    assert!(relay.log().says(r#"is "refund", so"#));
}

#[test]
#[ignore = "slow: waits for a batch to be detached"]
fn a_slow_key_with_a_backlog_does_not_hold_its_bucket() {
    let (mut shop, receiver) = shop_and_receiver("poll");
    receiver.fail_keys(&[("slow", Reply::Never)]);
    shop.set("poll", "batch_rows", "20");
    shop.set("sink.webhook", "timeout_ms", "600000");
    shop.write(500, "'slow'");
    shop.write(3, "(SELECT min(g) FROM generate_series(1, 999) g WHERE hashtextextended(g::text, 0) & 15 = hashtextextended('slow', 0) & 15)");
    let _relay = start(&shop);
    shop.expect(&receiver, 3);
}

#[test]
#[ignore = "slow: restarts the relay"]
fn an_old_transaction_is_no_gap_and_a_new_owner_only_a_possible_one() {
    let rig = Rig::with_tables("no_gap", &["public.outbox"]);
    let other = shared_postgres().fresh_database("no_gap_busy").unwrap();
    let name = rig.database.name();
    // A slot that holds back the catalog's horizon makes every new slot seem older than its publication.
    other.psql(&format!("SELECT pg_create_logical_replication_slot('{name}_other', 'pgoutput')")).unwrap();
    rig.init();
    rig.sql(&format!("CREATE ROLE {name}"));
    let new_owner = format!("ALTER PUBLICATION {name} OWNER TO {name}");
    for change in ["SELECT", "SELECT", &new_owner, "SELECT"] {
        rig.sql(change);
        rig.insert(&rig.value("SELECT gen_random_uuid()"), 0, 1);
        let log = rig.catch_up().log;
        assert!(!log.says("[outbox_added_after_slot]"), "{change}: {log}");
        assert_eq!(log.says("[publication_altered_after_slot]"), change == new_owner, "{change}: {log}");
    }
    rig.call(&["wait"]).assert_said(0, &["warning: [outbox_rows_maybe_skipped]"]);
}

#[test]
#[ignore = "slow: waits for a lock"]
fn logs_say_what_happened_to_a_rejected_row_and_commands_what_they_wait_for() {
    let (shop, _receiver) = shop_and_receiver("wal");
    let relay = start(&shop);
    let list = while_locked(&shop.rig.database, "LOCK TABLE walpost.dead_letter", || {
        shop.write(1, "'bad'");
        relay.wait_for_log("[record_refused]", LIMIT).unwrap();
        let list = shop.rig.walpost.begin(&["dlq", "list"]).unwrap();
        list.wait_for_log("[waiting_for_lock] … walpost.dead_letter", LIMIT).unwrap();
        assert!(!relay.log().says("[row_dead_lettered]") && !relay.log().says("[record_retried]"), "{}", relay.log());
        list
    });
    list.wait(LIMIT).unwrap().assert_success();
    relay.wait_for_log("[row_dead_lettered]", LIMIT).unwrap();
}
