//! What the log and the commands say about normal events, duplicates and repeated findings.

use std::time::Duration;

use walpost_testkit::destinations::Reply;
use walpost_testkit::relay::{Relay, Says as _};

use super::{shop_and_receiver, start};
use crate::support::rig::{LIMIT, Rig, eventually, sleep_for};

const OUTBOX: [&str; 1] = ["public.outbox"];

const MARKERS: &str =
    "SELECT count(*) FROM walpost.publisher, jsonb_object_keys(observed) AS name WHERE name LIKE 'running\\_1 %'";

/// Returns the warnings and errors, apart from those about the test servers' settings.
fn alarms(relay: &Relay) -> Vec<String> {
    let is_setting = |line: &str| {
        ["[fsync_off]", "[synchronous_commit_off]", "[destination_unsafe]"].iter().any(|code| line.says(code))
    };
    let log = relay.log();
    log.lines()
        .filter(|line| (line.contains(" WARN ") || line.contains(" ERROR ")) && !is_setting(line))
        .map(str::to_owned)
        .collect()
}

#[test]
fn a_start_says_whether_events_may_repeat() {
    let rig = Rig::ready("marker", &OUTBOX);
    rig.insert("key", 0, 1);
    rig.catch_up();
    assert_eq!(rig.value(MARKERS), "0");
    let killed = rig.start_streaming();
    eventually("the marker", || rig.value(MARKERS) == "1");
    assert!(!killed.kill9().unwrap().log.says("[unclean_stop]"));

    rig.insert("key", 1, 1);
    assert!(rig.catch_up().log.says("[unclean_stop] … INFO … committed since"));
    assert_eq!(rig.value(MARKERS), "0");
    assert!(!rig.catch_up().log.says("[unclean_stop]"));
}

#[test]
#[ignore = "slow: starts Kafka transactions"]
fn exactly_once_leaves_no_marker() {
    let mut rig = Rig::with_tables("no_marker", &OUTBOX);
    rig.keep_all_in_kafka();
    rig.init();
    let killed = rig.start_streaming();
    rig.insert("key", 0, 1);
    rig.call(&["wait"]).assert_success();
    killed.kill9().unwrap();
    assert_eq!(rig.value(MARKERS), "0");
}

#[test]
#[ignore = "slow: waits for a takeover"]
fn a_rolling_update_with_a_changed_file_logs_no_warning() {
    for mode in ["wal", "poll"] {
        let (mut shop, _receiver) = shop_and_receiver(mode);
        let old = start(&shop);
        shop.write(3, "n");
        shop.call("wait").assert_success();
        // The receiver gets the same topics as before, and a poller needs no other index.
        let renaming = "{ regex = 'new(.*)', replacement = 'outbox$1' }";
        shop.rig.configure(|config| match mode {
            "wal" => config.outbox_key("topic", "'new.event.{route}'").outbox_key("regex_router", renaming),
            _ => config.set("", "name", "'renamed'"),
        });
        let check = shop.call("check");
        assert!(
            check.output.says("[instance_differs] … than this file") && !check.output.contains("stop"),
            "{check:?}"
        );

        let new = shop.rig.start();
        new.wait_for_log("[instance_differs]", LIMIT).unwrap();
        assert_eq!(alarms(&old), Vec::<String>::new());
        old.stop(LIMIT).unwrap().assert_success();
        shop.write(3, "n");
        shop.call("wait").assert_success();
        assert_eq!(alarms(&new), Vec::<String>::new());
        assert!(!new.stop(LIMIT).unwrap().log.says("[unclean_stop]"));
    }
}

#[test]
fn standing_by_for_another_program_is_a_warning() {
    let mut rig = Rig::ready("foreign_holder", &OUTBOX);
    let own = rig.config.clone();
    let url = format!("{}?application_name=connector", rig.database.url());
    rig.configure(|config| config.set("source", "url", &format!("{url:?}")));
    let other = rig.start_streaming();
    rig.configure(|_| own);
    let standby = rig.start();
    assert!(standby.wait_for_log("[standing_by]", LIMIT).unwrap().contains(" WARN "));
    standby.stop(LIMIT).unwrap();
    other.stop(LIMIT).unwrap();
}

#[test]
#[ignore = "slow: watches the log for some seconds"]
fn debug_summarizes_delivery_without_payloads() {
    for mode in ["wal", "poll"] {
        let (mut shop, _receiver) = shop_and_receiver(mode);
        shop.set("log", "level", "'debug'");
        let relay = start(&shop);
        shop.write(200, "n");
        shop.call("wait").assert_success();
        relay.wait_for_log("[delivery_summary] … DEBUG", LIMIT).unwrap();
        sleep_for(Duration::from_secs(2));
        let log = relay.log();
        let counts =
            log.lines().filter_map(|line| line.split_once(" events=")?.1.split(' ').next()?.parse::<u32>().ok());
        assert_eq!(counts.sum::<u32>(), 200, "{log}");
        assert!(log.count_lines("[delivery_summary]") < 50, "{log}");
    }
}

#[test]
fn explain_lists_a_later_replay_and_shortens_a_busy_key() {
    let rig = Rig::ready("busy_key", &OUTBOX);
    rig.insert("key", 0, 300);
    rig.catch_up();
    let explain = |arguments: &[&str]| rig.call(&[&["explain", "--key", "key"], arguments].concat()).output;
    let short = explain(&[]);
    assert!(short.lines().count() < 100 && short.says("285 published … --all") && !short.contains("replay"), "{short}");
    assert_eq!(explain(&["--all"]).matches("published: ").count(), 300);
    assert_eq!(explain(&["--json"]).lines().count(), 300);

    rig.call(&["replay", "--key", "key", "--yes"]).assert_success();
    let after = explain(&[]);
    assert!(after.contains("may have included") && after.says("replay by … (300 events)"), "{after}");
}

#[test]
fn dlq_list_says_when_a_parked_event_needs_a_replay_of_its_own() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    shop.set("dead_letter", "on_bad_row", "'park'");
    receiver.fail_keys(&[("1", Reply::Status(422))]);
    shop.write(2, "1");
    shop.call("run --drain");
    shop.call("dlq list").assert_said(0, &["failed … row", "parked … behind an earlier entry"]);

    shop.rig.sql("UPDATE walpost.dead_letter SET state = 'dropped', ended_at = now() WHERE cause = 'row'");
    shop.call("dlq list").assert_said(0, &["parked … walpost dlq replay --id 2"]);
    shop.call("status").assert_said(10, &["1 event is parked"]);
}

#[test]
fn a_finding_of_many_tenants_is_stated_once() {
    let mut rig = Rig::empty("many_tenants");
    rig.sql(
        "CREATE FUNCTION skip() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
         DO $$ BEGIN FOR n IN 1..20 LOOP EXECUTE format(
             'CREATE SCHEMA tenant_%1$s;
              CREATE TABLE tenant_%1$s.outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload jsonb);
              CREATE TRIGGER skip BEFORE INSERT ON tenant_%1$s.outbox FOR EACH ROW EXECUTE FUNCTION skip()', n);
         END LOOP; END $$",
    );
    rig.configure(|config| {
        (1..=20).fold(config, |config, n| config.outbox(&format!("tenant_{n}.outbox"), &[])).stdout()
    });
    rig.init();
    for command in ["status", "check"] {
        let short = rig.call(&[command]).output;
        assert!(short.lines().count() < 20 && short.contains("the same for 19 more"), "{short}");
        assert!(rig.call(&[command, "--verbose"]).output.contains("tenant_17.outbox: "));
    }
}

#[test]
fn a_missing_column_is_named_by_the_key_that_the_file_has() {
    let mut rig = Rig::with_tables("own_keys", &OUTBOX);
    rig.configure(|config| config.outbox("public.other", &[("table.field.event.key", "absent")]));
    rig.configure(|config| config.outbox_key("route_column", "'missing'"));
    rig.sql("CREATE TABLE other (LIKE outbox)");
    rig.call(&["init"]).assert_said(4, &["missing … route_column", "absent … table.field.event.key"]);
}

#[test]
fn check_speaks_of_a_failover_only_if_one_can_happen() {
    let rig = Rig::ready("no_standby", &OUTBOX);
    assert!(!rig.call(&["check"]).output.contains("failover"));
    assert!(rig.call(&["check", "--verbose"]).output.contains("[failover_"));
}
