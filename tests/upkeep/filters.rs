//! An outbox's filters, and what they mean for pruning.

use super::beside::use_relay;
use crate::support::events::{call, counts, events_rig, ids, keys, metric, prune_published, records, stop};
use crate::support::rig::{LIMIT, Rig, eventually};

const ROWS: &str = "INSERT INTO events (aggregateid, aggregatetype, type) VALUES \
                    ('placed', 'order', 'Placed'), ('viewed', 'order', 'Viewed'), ('untyped', 'order', NULL), \
                    ('upper', 'ORDER', 'Placed'), ('invoice', 'invoice', 'Placed')";

fn filtered_rig(label: &str) -> Rig {
    let (mut rig, _) = events_rig(label);
    rig.sql("ALTER TABLE events ADD aggregatetype text, ADD type text");
    rig.configure(|config| {
        config.outbox_key("include_routes", r#""order""#).outbox_key("exclude_types", r#"["Viewed", "it's"]"#)
    });
    rig.init();
    rig
}

#[test]
#[ignore = "slow: runs many commands"]
fn two_relays_each_publish_and_prune_their_own_rows() {
    let mut rig = filtered_rig("filters");
    let first = rig.config.clone();
    use_relay(&mut rig, "_b");
    let other = rig.add_table("public.events", "other", &[]);
    rig.configure(|config| config.outbox_key("exclude_routes", r#""order""#));
    rig.init();
    rig.sql(ROWS);
    let second = rig.start_streaming();
    let second_config = rig.config.clone();
    rig.configure(|_| first);
    let relay = rig.start_streaming();
    eventually("the count", || metric(&relay, "walpost_filtered_rows_total", &[]) == Some(3.0));
    let released = "SELECT count(*) FROM walpost.horizon
         WHERE released_xid % 4294967296 > (SELECT max(xmin::text::int8) FROM events)";
    eventually("both horizons", || rig.value(released) == "2");
    stop(relay);
    stop(second);
    let (of_second, of_first): (Vec<_>, Vec<_>) = records(&rig).into_iter().partition(|record| record.topic == other);
    assert_eq!([ids(&of_first), ids(&of_second)], [["1", "3"], ["4", "5"]]);
    assert_eq!(counts(&call(&rig, "reconcile --since 1h --json")), "matching=2");
    call(&rig, "replay --since 1h --type Placed").assert_said(0, &["1 event to resend"]);
    prune_published(&rig).assert_said(0, &["removed 2 rows", "keeping 3 rows: excluded"]);
    call(&rig, "check").assert_said(0, &["warning: [rows_filtered] … the filters exclude 3 of the newest 3 rows"]);
    rig.configure(|_| second_config);
    prune_published(&rig).assert_success();
    assert_eq!(keys(&rig), "viewed");
}

#[test]
fn filtered_rows_do_not_become_published_when_the_filter_is_removed() {
    let mut rig = filtered_rig("filters_removed");
    rig.sql(ROWS);
    rig.catch_up();
    rig.add_table("public.events", "all", &[]);
    rig.confirm(&call(&rig, "run --drain").log).assert_success();
    prune_published(&rig).assert_said(4, &["[prune_unproven]"]);
    rig.catch_up().assert_said(0, &["[rows_unproven]"]);
    prune_published(&rig).assert_said(0, &["removed 0 rows"]);
    call(&rig, "replay --since 1h").assert_said(0, &["skipping 5 rows: not proven"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn update_of_a_filtered_table_gives_a_warning_before_a_prune_or_replay() {
    const WARNING: &str = "filtered_table_updated";
    let mut rig = filtered_rig("filters_updated");
    rig.sql(ROWS);
    rig.catch_up();
    assert!(!call(&rig, "check").output.contains(WARNING));
    rig.sql("UPDATE events SET aggregatetype = 'order' WHERE aggregateid = 'invoice'");
    eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_updated('events'::regclass)") == "1");
    rig.catch_up();
    for command in ["check", "prune --older-than published", "replay --since 1h"] {
        call(&rig, command).assert_said(0, &[WARNING]);
    }
    assert_eq!(counts(&call(&rig, "reconcile --since 7d --json")), "matching=2 missing=1");
    rig.configure(|config| config.set("retention", "older_than", r#""1d""#));
    rig.start_streaming().wait_for_log(WARNING, LIMIT).unwrap();
}

#[test]
fn row_without_the_filtered_column_becomes_a_dead_letter() {
    let rig = filtered_rig("filters_column");
    rig.sql("ALTER TABLE events RENAME type TO kind");
    rig.sql("INSERT INTO events (aggregateid, aggregatetype, kind) VALUES ('a', 'order', 'Viewed')");
    rig.sql("ALTER TABLE events RENAME kind TO type");
    rig.catch_up();
    call(&rig, "dlq replay --all --changed --yes").assert_said(0, &["1 dead letter", "[dlq_changed_order]"]);
    let _relay = rig.start_streaming();
    eventually("the refusal", || rig.value("SELECT reason FROM walpost.dead_letter").contains("[row_filtered]"));
    assert!(records(&rig).is_empty());
}

#[test]
fn filters_logical_messages() {
    let mut rig = Rig::empty("filters_messages");
    rig.add_table("messages", "events", &[]);
    rig.configure(|config| config.outbox_key("message_prefix", r#""outbox""#).outbox_key("include_types", r#""2""#));
    rig.init();
    rig.sql(
        "SELECT pg_logical_emit_message(true, 'outbox', \
             json_build_object('id', n, 'aggregateid', 'a', 'type', n, 'payload', n)::text) FROM generate_series(1, 3) n",
    );
    rig.catch_up();
    assert_eq!(ids(&records(&rig)), ["2"]);
}
