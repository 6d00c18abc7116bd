//! A relay notices that its sink has changed, and setup adds the tables that it needs for such checks.

use walpost_testkit::checker::Repeats;
use walpost_testkit::destinations::{Server as _, Webhook};
use walpost_testkit::proxy::Proxy;
use walpost_testkit::relay::{Ended, Relay, Says, toml_string};
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shop::{Shop, TOPIC};

pub(super) const UNCONFIRMED: &str = "[sink_change_unconfirmed]";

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
    let refusal = ["[sink_change_unconfirmed]", "walpost init … --confirm sink-"];
    run_until_now(&rig, &[]).assert_said(4, &refusal);
    rig.call(&["repair", "--fill", "--since", "1h", "--yes"]).assert_said(4, &refusal);
    rig.call(&["check"]).assert_said(5, &refusal);
    rig.call(&["status"]).assert_said(10, &refusal);
    rig.confirm(&run_until_now(&rig, &[]).log).assert_success();
    assert_eq!(run_until_now(&rig, &[]).records().unwrap().len(), 3);
    run_until_now(&rig, &[]).assert_success();
}

pub(super) fn webhook_shop(mode: &str) -> (Shop, Webhook) {
    let receiver = Webhook::start().unwrap();
    (Shop::open(mode, &receiver, receiver.port()), receiver)
}

pub(super) fn start(rig: &Rig) -> Relay {
    let relay = rig.start();
    eventually("the start", || relay.log().says("[streaming]") || relay.log().says("[polling]"));
    relay
}

fn set_url(rig: &mut Rig, url: &str) {
    rig.configure_unconfirmed(|config| config.set("sink.webhook", "url", &toml_string(url)));
}

#[test]
fn a_second_destination_takes_no_event_until_that_change_is_confirmed() {
    for mode in ["wal", "poll"] {
        let (mut shop, first) = webhook_shop(mode);
        let second = Webhook::start().unwrap();
        second.create_topic(TOPIC).unwrap();
        let original = shop.rig.config.clone();
        let relay = start(&shop.rig);
        shop.rig.configure_unconfirmed(|config| second.configure(config, &second.ports()));
        shop.call("run").assert_said(4, &[UNCONFIRMED]);
        shop.write(20, "n");
        shop.expect(&first, 20);
        relay.stop(LIMIT).unwrap().assert_success();

        shop.write(5, "n");
        shop.call("init").assert_said(0, &[UNCONFIRMED]);
        shop.call("check").assert_said(5, &[UNCONFIRMED]);
        let refused = shop.call("run --drain");
        refused.assert_said(4, &[UNCONFIRMED]);
        assert!(second.take(TOPIC).unwrap().is_empty());
        shop.rig.confirm(&refused.log).assert_said(0, &["confirmed:"]);
        shop.call("run --drain").assert_success();
        assert_eq!(second.take(TOPIC).unwrap().len(), 5);

        // The same command confirms no other change, not even the way back.
        shop.rig.configure_unconfirmed(|_| original);
        shop.rig.confirm(&refused.log).assert_said(4, &[UNCONFIRMED]);
        shop.call("run --drain").assert_said(4, &[UNCONFIRMED]);
    }
}

#[test]
fn another_path_is_another_destination_and_a_rotated_secret_is_not() {
    let (mut shop, receiver) = webhook_shop("wal");
    let server = format!("http://127.0.0.1:{}", receiver.port());
    set_url(&mut shop.rig, &format!("{server}/orders?token=old"));
    let refused = shop.call("run --drain");
    refused.assert_said(4, &[UNCONFIRMED]);
    assert!(!refused.log.contains("/orders"), "{}", refused.log);
    shop.rig.confirm(&refused.log).assert_success();
    set_url(&mut shop.rig, &format!("{server}/orders?token=new"));
    shop.call("run --drain").assert_success();

    let file = shop.rig.walpost.folder().join("url");
    set_url(&mut shop.rig, &format!("${{file:{}}}", file.display()));
    for secret in ["old", "new"] {
        std::fs::write(&file, format!("{server}/{secret}")).unwrap();
        shop.call("run --drain").assert_success();
    }
}

#[test]
fn the_cluster_id_decides_for_kafka() {
    let mut rig = Rig::ready("sink_cluster", &["public.outbox"]);
    let bootstrap = shared_kafka().bootstrap();
    let proxy = Proxy::to_port(bootstrap.rsplit(':').next().unwrap().parse().unwrap()).unwrap();
    let alias = proxy.address().to_string();
    rig.configure_unconfirmed(|config| config.kafka(&alias));
    rig.run_until_now().assert_said(4, &[UNCONFIRMED]);
    rig.configure_unconfirmed(|config| config.kafka(&format!("{bootstrap},{bootstrap}")));
    rig.catch_up();
    rig.configure_unconfirmed(|config| config.kafka(&alias));
    rig.call(&["check"]).assert_success();
    rig.catch_up();

    // The notes of format 1, for another cluster behind the same address.
    rig.sql(&format!(
        r#"DELETE FROM walpost.destination WHERE sink = '';
           INSERT INTO walpost.destination VALUES ('notes of slot ' || current_database(), 1, '',
               '{{"details_1": {{"place": "kafka {}", "path": null, "cluster": "previous"}}}}')"#,
        alias
    ));
    rig.call(&["check"]).assert_said(5, &["[sink_change_unconfirmed] … (cluster previous)"]);
    let refused = rig.run_until_now();
    refused.assert_said(4, &[UNCONFIRMED]);
    rig.confirm(&refused.log).assert_success();
    rig.catch_up();
}

#[test]
fn leaving_stdout_needs_a_confirmation_only_while_that_relay_runs() {
    for mode in ["wal", "poll"] {
        let (mut shop, receiver) = webhook_shop(mode);
        let original = shop.rig.config.clone();
        shop.rig.configure(|config| config.stdout());
        shop.rig.confirm(&shop.call("run").log).assert_success();
        let printing = start(&shop.rig);
        shop.rig.configure_unconfirmed(|_| original);
        shop.call("run").assert_said(4, &[UNCONFIRMED]);
        printing.stop(LIMIT).unwrap().assert_success();
        eventually("the slot to be free", || shop.rig.walsender().is_none());
        shop.write(3, "n");
        shop.call("run --drain").assert_said(0, &["[sink_recorded]"]);
        shop.expect(&receiver, 3);
    }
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
    rig.confirm(&rig.call(&["run"]).log).assert_success();
    let relay = rig.walpost.begin(&["run"]).unwrap();
    relay.wait_for_output(1, LIMIT).unwrap();
}

#[test]
fn a_relay_that_lacks_tables_publishes_nothing_until_init_has_added_them() {
    let mut rig = Rig::with_tables("sink_upgrade", &["public.outbox"]);
    let role = rig.database.name().to_owned();
    rig.sql(&format!("CREATE ROLE {role} LOGIN"));
    rig.call(&["init", "--grant-to", &role]).assert_success();
    rig.sql("DROP TABLE walpost.horizon, walpost.coverage_range, walpost.destination, walpost.erased");
    let owner = rig.database.url();
    let own = shared_postgres().url_for(&role, None, &role);
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &own);
    rig.call(&["init"]).assert_said(0, &["warning: [schema_incomplete]"]);
    rig.insert("key", 0, 3);
    let refusal = ["[schema_incomplete] … walpost.destination", "a dropped one needs a restore", "--grant-to"];
    run_until_now(&rig, &[]).assert_said(4, &refusal);
    rig.call(&["check"]).assert_said(5, &refusal);

    rig.walpost.set_variable("WALPOST_SOURCE__URL", &owner);
    rig.init();
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &own);
    run_until_now(&rig, &[]).assert_success();
    rig.assert_delivered(Repeats::Forbidden);
    let checked = rig.call(&["check"]);
    assert!(checked.code() == Some(0) && !checked.output.says("[support_table_missing]"), "{checked:?}");
}

#[test]
fn no_fill_and_no_replay_publishes_after_the_table_of_the_pauses_was_dropped() {
    let mut rig = Rig::ready("sink_dropped", &["public.outbox"]);
    rig.configure(|config| config.set("source", "on_slot_lost", "'fill'"));
    rig.insert("key", 0, 1);
    rig.catch_up();
    rig.call(&["pause"]).assert_success();
    rig.sql("DROP TABLE walpost.destination");
    let refusal = ["[schema_incomplete] … walpost.destination"];
    rig.call(&["replay", "--since", "1h", "--yes"]).assert_said(4, &refusal);
    rig.drop_slot();
    rig.call(&["repair", "--fill", "--yes"]).assert_said(4, &refusal);
    rig.call(&["run"]).assert_said(4, &refusal);
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
fn a_relay_without_stores_in_the_database_needs_its_tables_once_it_has_used_them() {
    let mut rig = Rig::with_tables("sink_no_stores", &["public.outbox"]);
    rig.configure(|config| config.set("checkpoint", "store", "'slot'").set("dead_letter", "on_bad_row", "'stop'"));
    rig.configure(|config| config.set("dead_letter", "on_closed_route", "'hold'"));
    rig.init();
    let relay = rig.start_streaming();
    rig.sql("DROP SCHEMA walpost CASCADE");
    relay.wait_for_log("[schema_incomplete]", LIMIT).unwrap();
    relay.stop(LIMIT).unwrap();

    rig.insert("key", 0, 3);
    run_until_now(&rig, &[]).assert_success();
    rig.assert_delivered(Repeats::Forbidden);
}
