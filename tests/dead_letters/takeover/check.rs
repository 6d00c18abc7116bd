//! The takeover check finds what would stop a standby, while the active instance still works.

use std::fs;

use serde_json::Value;
use walpost_testkit::checker::Repeats;
use walpost_testkit::proxy::Proxy;
use walpost_testkit::relay::{Relay, Says as _};
use walpost_testkit::servers::shared_postgres;

use super::pair;
use crate::support::credentials::{PASSWORD, guarded, guarded_kafka, log_in, set_source_url};
use crate::support::registry::{Events, Mode};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::{metrics, readiness, value, wait_until_ready, wait_until_unready};

const PROBE: &str = "/livez?takeover";

fn check_often(rig: &mut Rig) {
    rig.configure(|config| config.set("http", "stalled_after_ms", "1000"));
}

#[track_caller]
fn wait_until_passed(relay: &Relay) {
    eventually("the takeover check to pass", || relay.get(PROBE, LIMIT).unwrap().status == 200);
}

/// Waits until the probe reports the cause, and asserts that the metric and the log do too.
#[track_caller]
fn wait_until_failed(relay: &Relay, server: &str, cause: &str) {
    eventually(cause, || {
        let answer = relay.get(PROBE, LIMIT).unwrap();
        answer.status == 503 && answer.body.says(&format!("[takeover_check_failed] … {cause}"))
    });
    assert_eq!(value(relay, "walpost_takeover_check_failed", &[("server", server)]), 1.0);
    assert_eq!(relay.get("/livez", LIMIT).unwrap().status, 200);
    relay.wait_for_log("[takeover_check_failed]", LIMIT).unwrap();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn wrong_kafka_password_fails_the_probe_until_its_file_is_corrected() {
    let mut rig = Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), "check_kafka", &["public.outbox"]);
    let active = rig.start_streaming();
    wait_until_passed(&active);
    let password = rig.walpost.folder().join("password");
    fs::write(&password, "mistyped\n").unwrap();
    log_in(&mut rig, "walpost", "SCRAM-SHA-512", &format!("${{file:{}}}", password.display()));
    check_often(&mut rig);
    let standby = rig.start();
    assert_eq!(standby.get(PROBE, LIMIT).unwrap().status, 503);
    wait_until_failed(&standby, "broker", "[kafka_login_failed]");
    let page: Value = standby.get("/status.json", LIMIT).unwrap().body.parse().unwrap();
    assert_eq!(page["problems"][0]["codes"][1], "kafka_login_failed", "{page}");

    fs::write(&password, "pearl-of-kafka\n").unwrap();
    wait_until_passed(&standby);
    active.stop(LIMIT).unwrap().assert_success();
    wait_until_ready(&standby);
    rig.insert("key", 0, 3);
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn exactly_once_standby_outlasts_a_rejected_kafka_login() {
    let mut rig = Rig::with_tables_on(shared_postgres(), guarded_kafka().endpoint(), "check_once", &["public.outbox"]);
    rig.keep_all_in_kafka();
    rig.init();
    let active = rig.start_streaming();
    let password = rig.walpost.folder().join("password");
    fs::write(&password, "pearl-of-kafka\n").unwrap();
    log_in(&mut rig, "walpost", "SCRAM-SHA-512", &format!("${{file:{}}}", password.display()));
    check_often(&mut rig);
    let standby = rig.start();
    wait_until_passed(&standby);
    fs::write(&password, "too early\n").unwrap();
    wait_until_failed(&standby, "broker", "[kafka_login_failed]");
    standby.wait_for_log("[reconnecting]", LIMIT).unwrap();

    fs::write(&password, "pearl-of-kafka\n").unwrap();
    active.stop(LIMIT).unwrap().assert_success();
    wait_until_ready(&standby);
    rig.insert("key", 0, 3);
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
#[ignore = "slow: waits for timeouts or retries"]
fn standby_that_loses_its_postgres_login_reports_that_and_no_lag() {
    let (mut rig, role) = guarded("check_postgres");
    let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
    set_source_url(&mut rig, &url);
    check_often(&mut rig);
    let (_active, standby) = pair(&rig);
    wait_until_passed(&standby);
    rig.sql(&format!("ALTER ROLE {role} PASSWORD 'rotated'"));
    wait_until_failed(&standby, "postgres", "[login_failed]");
    wait_until_unready(&standby, "reconnecting", "[login_failed]");
    for name in ["walpost_behind_seconds", "walpost_oldest_pending_age_seconds"] {
        assert_eq!(metrics(&standby).value(name, &[]), None);
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn standby_finds_a_missing_privilege_and_an_unpublished_outbox() {
    let (mut rig, role) = guarded("check_outbox");
    let _active = rig.start_streaming();
    rig.sql(&format!("CREATE TABLE unpublished (LIKE outbox); ALTER ROLE {role} NOREPLICATION"));
    let url = rig.database.endpoint().url_for(&role, Some(PASSWORD), rig.database.name());
    set_source_url(&mut rig, &url);
    rig.configure(|config| config.outbox("public.unpublished", &[]));
    check_often(&mut rig);
    let standby = rig.start();
    wait_until_failed(&standby, "postgres", "42501");
    rig.sql(&format!("ALTER ROLE {role} REPLICATION"));
    wait_until_failed(&standby, "postgres", "[outbox_not_published]");
    rig.sql(&format!("REVOKE INSERT ON walpost.dead_letter FROM {role}"));
    let publication = rig.value("SELECT pubname FROM pg_publication");
    rig.sql(&format!("ALTER PUBLICATION {publication} ADD TABLE unpublished"));
    wait_until_failed(&standby, "postgres", "[dlq_table_denied]");
}

#[test]
fn poller_is_never_ready_without_its_registry_or_kafka() {
    let mut rig = Events::new("check_poller", Mode::Poll);
    let dead_end = Proxy::to_port(0).unwrap();
    let assert_never_ready = |relay: Relay, cause: &str| {
        eventually(cause, || {
            let (is_ready, _, reasons) = readiness(&relay);
            assert!(!is_ready);
            reasons.says(cause)
        });
    };
    rig.configure(|config| config.outbox_key("registry", &format!("{{ url = 'http://{}' }}", dead_end.address())));
    assert_never_ready(rig.start(), "[registry_unavailable]");
    rig.configure(|config| config.kafka(&dead_end.address().to_string()));
    assert_never_ready(rig.start(), "[kafka_unreachable]");
}
