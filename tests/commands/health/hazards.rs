//! Set-ups whose events would be wrong get a warning, and their correct neighbours get none.

use walpost_testkit::relay::Says as _;

use super::findings::assert_shown;
use super::{shop_and_receiver, start};
use crate::support::rig::{LIMIT, Rig, eventually};

fn counted(rig: &Rig, column: &str, count: i64) {
    let query = format!("SELECT {column} >= {count} FROM pg_stat_user_tables WHERE relid = 'outbox'::regclass");
    eventually("the statistics", || rig.value(&query) == "t");
}

#[test]
fn rows_that_are_completed_after_their_insert_are_a_warning() {
    let rig = Rig::ready("placeholders", &["public.outbox"]);
    rig.insert("key", 0, 30);
    rig.sql("UPDATE outbox SET payload = '1' WHERE seq = 0");
    counted(&rig, "n_tup_upd", 1);
    assert!(!rig.call(&["check"]).output.says("[outbox_updated]"));

    rig.sql("UPDATE outbox SET payload = '2'");
    counted(&rig, "n_tup_upd", 31);
    rig.call(&["check"]).assert_said(0, &["warning: [outbox_updated] … public.outbox"]);
    let relay = rig.start_streaming();
    assert_shown(&rig, &relay, "outbox_updated");
    relay.stop(LIMIT).unwrap().assert_success();

    rig.insert("key", 30, 10);
    counted(&rig, "n_tup_ins", 40);
    assert!(!rig.call(&["check"]).output.says("[outbox_updated]"));
}

#[test]
fn earlier_marks_of_another_poller_are_no_warning() {
    let rig = Rig::ready("marked", &["public.outbox"]);
    rig.insert("key", 0, 30);
    rig.sql("ALTER TABLE outbox ADD published_at timestamptz; UPDATE outbox SET published_at = now()");
    counted(&rig, "n_tup_upd", 30);
    assert!(!rig.call(&["check"]).output.says("[outbox_updated]"));
}

#[test]
fn tenants_that_number_their_events_separately_are_a_warning() {
    let mut rig = Rig::empty("tenant_ids");
    for tenant in ["tenant_a", "tenant_b"] {
        rig.sql(&format!(
            "CREATE SCHEMA {tenant}; CREATE TABLE {tenant}.outbox (id bigserial, aggregatetype text, aggregateid text, \
             payload text)"
        ));
    }
    rig.configure(|config| config.stdout().outbox("", &[]).outbox_key("table_pattern", r#""tenant_*.outbox""#));
    let warning = "warning: [event_ids_collide] … tenant_b.outbox … tenant_a.outbox";
    for command in ["init", "check"] {
        rig.call(&[command]).assert_said(0, &[warning]);
    }
    rig.call(&["run", "--drain"]).assert_said(0, &["[event_ids_collide]"]);
    rig.sql("ALTER TABLE tenant_b.outbox ALTER id SET DEFAULT nextval('tenant_a.outbox_id_seq')");
    rig.sql("DROP SEQUENCE tenant_b.outbox_id_seq");
    assert!(!rig.call(&["check"]).output.says("[event_ids_collide]"));
}

#[test]
fn topic_with_fewer_replicas_than_it_requires_is_named() {
    let rig = Rig::ready("few_replicas", &["public.outbox"]);
    rig.insert("key", 0, 1);
    rig.kafka.configure_topic(&rig.topic("0.order"), &[("min.insync.replicas", "2")]).unwrap();
    let pattern = "[topic_too_few_replicas] … min.insync.replicas is 2 … min.insync.replicas=1";
    eventually("the finding", || rig.call(&["check"]).output.says(pattern));
}

#[test]
fn writer_with_asynchronous_commits_is_a_warning() {
    let rig = Rig::ready("asynchronous", &["public.outbox"]);
    let role = format!("{}_writer", rig.database.name());
    rig.sql(&format!(
        "CREATE ROLE {role}; ALTER ROLE {role} IN DATABASE {} SET synchronous_commit = off",
        rig.database.name()
    ));
    assert!(!rig.call(&["check"]).output.contains(&role));
    rig.sql(&format!("GRANT INSERT ON outbox TO {role}"));
    rig.call(&["check"]).assert_said(0, &[&format!("warning: [synchronous_commit_off] … {role}")]);
}

#[test]
fn new_key_column_is_a_warning_while_dead_letters_are_open() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.write(1, "'bad'");
    shop.catch_up().assert_success();
    assert!(!shop.call("check").output.says("[dlq_routing_changed]"));
    shop.rig.configure(|config| config.outbox_key("key_column", "'event_type'"));
    shop.call("check").assert_said(0, &["warning: [dlq_routing_changed] … another key column"]);
    start(&shop).wait_for_log("[dlq_routing_changed]", LIMIT).unwrap();
}

#[test]
fn commands_do_not_say_that_sent_rows_would_go_out() {
    let (shop, _receiver) = shop_and_receiver("poll");
    shop.write(10, "n");
    shop.call("run --drain").assert_success();
    for command in ["init", "check"] {
        let output = shop.call(command).output;
        assert!(output.says("[rows_tried] … 10") && !output.contains("would go"), "{output}");
    }
}
