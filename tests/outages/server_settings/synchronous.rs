//! `synchronous_standby_names` matches the relay.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Relay, toml_string};
use walpost_testkit::servers::{Postgres, Stop, shared_kafka};

use crate::support::rig::{LIMIT, Rig, eventually, sleep_for};
use crate::support::roles::use_plain_role;
use crate::support::telemetry::{readiness, value, wait_until_ready, wait_until_unready};

fn set_standby_names(rig: &Rig, names: &str) {
    rig.sql(&format!("ALTER SYSTEM SET synchronous_standby_names = '{names}'; SELECT pg_reload_conf()"));
    eventually("the reload", || {
        rig.value("SELECT '=' || current_setting('synchronous_standby_names')") == format!("={names}")
    });
}

/// Clears the setting when a test ends, because dropping its database would otherwise wait for a standby.
struct ResetOnDrop<'a>(&'a Rig);

impl Drop for ResetOnDrop<'_> {
    fn drop(&mut self) {
        let _ = self.0.database.psql("ALTER SYSTEM RESET synchronous_standby_names; SELECT pg_reload_conf()");
    }
}

#[track_caller]
fn wait_until_paused(rig: &Rig, relay: &Relay) {
    wait_until_unready(relay, "reconnecting", "synchronous_standby_names");
    relay.wait_for_log("[synchronous_standby]", LIMIT).unwrap();
    eventually("the slot to be released", || rig.walsender().is_none());
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn relay_pauses_and_resumes_with_every_store() {
    let postgres = Postgres::start().unwrap();
    let rigs = [("postgres", false), ("slot", true), ("file", true), ("kafka", false)].map(|(store, is_plain)| {
        let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), store, &["public.outbox"]);
        let path = toml_string(&rig.walpost.folder().join("checkpoint").to_string_lossy());
        match store {
            "kafka" => rig.keep_all_in_kafka(),
            "file" => {
                rig.configure(|config| config.set("checkpoint", "store", "\"file\"").set("checkpoint", "path", &path));
            }
            _ => rig.configure(|config| config.set("checkpoint", "store", &toml_string(store))),
        }
        rig.init();
        if is_plain {
            use_plain_role(&mut rig);
        }
        let relay = rig.start_streaming();
        (rig, relay)
    });
    let reset = ResetOnDrop(&rigs[0].0);
    for (round, names) in (0..).zip(["*", "ANY 1 (standby, *)"]) {
        set_standby_names(&rigs[0].0, names);
        rigs.iter().for_each(|(rig, relay)| wait_until_paused(rig, relay));
        set_standby_names(&rigs[0].0, "");
        for (rig, relay) in &rigs {
            rig.insert("key", round * 10, 10);
            wait_until_ready(relay);
        }
    }
    drop(reset);
    for (rig, relay) in rigs {
        rig.assert_delivered(Repeats::Forbidden);
        relay.stop(LIMIT).unwrap().assert_success();
    }
}

fn with_a_real_standby(is_plain: bool) {
    let mut primary = Postgres::start().unwrap();
    primary.psql("postgres", "SELECT pg_create_physical_replication_slot('standby', true)").unwrap();
    let mut rig = Rig::ready_on(primary.endpoint(), shared_kafka(), "synchronous", &["public.outbox"]);
    if is_plain {
        use_plain_role(&mut rig);
    }
    primary.stop(Stop::Fast, LIMIT).unwrap();
    let mut standby = Postgres::builder().standby_of(&primary, rig.database.name()).start().unwrap();
    standby.stop(Stop::Fast, LIMIT).unwrap();
    primary.start_again().unwrap();
    let standby_streams =
        "SELECT count(*) FROM pg_stat_replication WHERE application_name = 'walreceiver' AND state = 'streaming'";

    let _reset = ResetOnDrop(&rig);

    // The relay connects first, so it wins the tie with the standby.
    let relay = rig.start_streaming();
    standby.start_again().unwrap();
    eventually("the standby to stream", || rig.value(standby_streams) == "1");
    set_standby_names(&rig, "*");
    rig.insert("key", 0, 10);
    wait_until_paused(&rig, &relay);
    rig.insert("key", 10, 10);
    rig.call(&["check"]).assert_said(0, &["synchronous_standby_names"]);

    // The standby has the higher priority: the relay matches, is not chosen, and keeps streaming.
    set_standby_names(&rig, "walreceiver, *");
    wait_until_ready(&relay);
    let walsender = rig.walsender();
    rig.insert("key", 20, 10);
    rig.assert_delivered(Repeats::Forbidden);
    sleep_for(std::time::Duration::from_secs(2));
    assert_eq!(rig.walsender(), walsender, "{}", relay.log());

    // The standby stops, so the relay would take its place.
    standby.stop(Stop::Fast, LIMIT).unwrap();
    wait_until_paused(&rig, &relay);
    set_standby_names(&rig, "*");
    standby.start_again().unwrap();
    eventually("the relay to resume after the standby has connected", || readiness(&relay).0);
    rig.insert("key", 30, 10);
    rig.assert_delivered(Repeats::Forbidden);

    // A quorum counts the relay although a standby is connected.
    set_standby_names(&rig, "ANY 1 (*)");
    wait_until_paused(&rig, &relay);
    assert!(value(&relay, "walpost_reconnects_total", &[("cause", "synchronous_standby")]) >= 3.0);
    set_standby_names(&rig, "ANY 1 (walreceiver)");
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn relay_gives_way_to_a_standby_without_pg_read_all_stats() {
    with_a_real_standby(true);
}

#[test]
#[ignore = "slow: repeats the scenario with a primary and a standby for a privileged role"]
fn relay_gives_way_to_a_standby_with_pg_read_all_stats() {
    with_a_real_standby(false);
}

#[test]
fn reports_pause_while_sink_is_blocked() {
    let postgres = Postgres::start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "blocked", &["public.outbox"]);
    // The session outlasts the test, so only a report before its end can be seen.
    rig.use_stdout();
    rig.configure(|config| config.set("stop", "timeout_ms", "600000"));
    let relay = rig.start_streaming();
    relay.stall_output(true);
    rig.insert("key", 0, 2000);
    rig.wait_until_sent();
    let _reset = ResetOnDrop(&rig);
    set_standby_names(&rig, "*");
    wait_until_paused(&rig, &relay);
}

#[test]
fn init_reports_commit_waiting_for_standby() {
    let postgres = Postgres::start().unwrap();
    let rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "init_waits", &["public.outbox"]);
    let reset = ResetOnDrop(&rig);
    set_standby_names(&rig, "absent");
    let init = rig.walpost.begin(&["init"]).unwrap();
    init.wait_for_log("[waiting_for_standby] … synchronous_standby_names", LIMIT).unwrap();
    drop(reset);
    init.wait(LIMIT).unwrap().assert_success();
}
