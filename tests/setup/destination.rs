//! A relay notices that its sink has changed, and setup adds the tables that it needs for such checks.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Ended, Says};
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::rig::{LIMIT, Rig};

fn run_until_now(rig: &Rig, more: &[&str]) -> Ended {
    rig.call(&[&["run", "--until", &rig.value("SELECT pg_current_wal_flush_lsn()")], more].concat())
}

#[test]
fn stdout_takes_no_event_from_kafka_without_a_confirmation() {
    let mut rig = Rig::ready("sink_stdout", &["public.outbox"]);
    rig.insert("key", 0, 3);
    // Neither another name nor another setup hides the change.
    rig.configure(|config| config.stdout().set("", "name", r#""just_looking""#));
    rig.init();
    let refusal = ["[sink_change_unconfirmed]", "--confirm-sink-change"];
    run_until_now(&rig, &[]).assert_said(4, &refusal);
    rig.call(&["repair", "--fill", "--since", "1h", "--yes"]).assert_said(4, &refusal);
    rig.call(&["check"]).assert_said(5, &refusal);
    rig.call(&["status"]).assert_said(10, &refusal);
    assert_eq!(run_until_now(&rig, &["--confirm-sink-change"]).records().unwrap().len(), 3);
    run_until_now(&rig, &[]).assert_success();
}

#[test]
fn another_broker_is_logged_once() {
    let mut rig = Rig::ready("sink_broker", &["public.outbox"]);
    let bootstrap = shared_kafka().bootstrap();
    rig.configure(|config| config.kafka(&format!("{bootstrap},{bootstrap}")));
    rig.call(&["check"]).assert_said(0, &["warning: [sink_changed]"]);
    assert!(run_until_now(&rig, &[]).log.says("[sink_changed]"));
    assert!(!run_until_now(&rig, &[]).log.says("[sink_changed]"));
}

#[test]
fn a_poller_needs_the_confirmation_too() {
    let mut rig = Rig::empty("sink_poll");
    rig.configure(|config| config.outbox("public.outbox", &[]).set("source", "mode", r#""poll""#));
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig.sql("SELECT walpost.enqueue('order', 'key', 'Made', '1')");
    rig.configure(|config| config.stdout());
    rig.call(&["run"]).assert_said(4, &["[sink_change_unconfirmed] … public.outbox"]);
    rig.call(&["check"]).assert_said(5, &["[sink_change_unconfirmed]"]);
    rig.call(&["status"]).assert_said(10, &["[sink_change_unconfirmed]"]);
    let relay = rig.walpost.begin(&["run", "--confirm-sink-change"]).unwrap();
    relay.wait_for_output(1, LIMIT).unwrap();
}

#[test]
fn an_upgraded_relay_publishes_and_warns_until_init_has_added_its_tables() {
    let mut rig = Rig::with_tables("sink_upgrade", &["public.outbox"]);
    let role = rig.database.name().to_owned();
    rig.sql(&format!("CREATE ROLE {role} LOGIN"));
    rig.call(&["init", "--grant-to", &role]).assert_success();
    rig.sql("DROP TABLE walpost.horizon, walpost.coverage_range, walpost.destination, walpost.erased");
    let owner = rig.database.url();
    let own = shared_postgres().url_for(&role, None, &role);
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &own);
    rig.call(&["init"]).assert_said(0, &["warning: [support_table_missing]"]);
    let relay = rig.start_streaming();
    rig.insert("key", 0, 3);
    rig.assert_delivered(Repeats::Forbidden);
    relay.wait_for_log("[support_table_missing] … walpost.horizon", LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    // The periods of an earlier release show the sink type.
    rig.configure(|config| config.stdout());
    run_until_now(&rig, &[]).assert_said(4, &["[sink_change_unconfirmed]"]);
    rig.configure(|config| config.kafka(shared_kafka().bootstrap()));
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &owner);
    rig.init();
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &own);
    let checked = rig.call(&["check"]);
    assert!(checked.code() == Some(0) && !checked.output.says("[support_table_missing]"), "{checked:?}");
}
