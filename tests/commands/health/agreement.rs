//! `check`, `status` and `run` agree about the same state.

use walpost_testkit::destinations::Server as _;
use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{Postgres, shared_kafka, shared_postgres};

use super::{shop_and_receiver, start, stop};
use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shop::Shop;

/// The mode, the code of the error, whether `run` exits at once, and the SQL that stages it. `$` is the name of the
/// database, the slot, the publication and the relay's role.
const STATES: &[(&str, &str, bool, &str)] = &[
    ("wal", "outbox_table_missing", true, "DROP TABLE outbox"),
    ("wal", "outbox_not_published", true, "ALTER PUBLICATION $ DROP TABLE outbox"),
    ("wal", "publication_missing", true, "DROP PUBLICATION $"),
    ("wal", "publication_without_inserts", true, "ALTER PUBLICATION $ SET (publish = 'update')"),
    ("wal", "column_missing", true, "ALTER TABLE outbox DROP payload CASCADE"),
    ("wal", "slot_missing", true, "SELECT pg_drop_replication_slot('$')"),
    ("wal", "slot_ahead", true, "CREATE TABLE t (); COMMIT; SELECT pg_replication_slot_advance('$', pg_current_wal_lsn())"),
    ("wal", "checkpoint_table_missing", true, "DROP TABLE walpost.checkpoint"),
    ("wal", "checkpoint_table_denied", true, "REVOKE ALL ON walpost.checkpoint FROM $"),
    ("wal", "dlq_table_missing", true, "DROP TABLE walpost.dead_letter"),
    ("wal", "dlq_table_denied", true, "REVOKE ALL ON walpost.dead_letter FROM $"),
    ("wal", "schema_incomplete", true, "REVOKE ALL ON walpost.destination FROM $"),
    ("wal", "schema_incomplete", true, "DROP TABLE walpost.erased"),
    ("wal", "role_lacks_replication", true, "ALTER ROLE $ NOREPLICATION"),
    ("wal", "function_denied", true, "REVOKE ALL ON FUNCTION pg_current_snapshot FROM PUBLIC"),
    (
        "wal",
        "sink_change_unconfirmed",
        true,
        "DELETE FROM walpost.publisher;
         INSERT INTO walpost.publisher VALUES ('slot $', 1, '$', now(), NULL, '{}', 'topic', 1)",
    ),
    ("wal", "payload_large_object", false, "ALTER TABLE outbox DROP payload CASCADE, ADD payload oid"),
    ("poll", "outbox_table_missing", true, "DROP TABLE outbox"),
    ("poll", "poll_not_set_up", true, "DROP INDEX outbox_walpost_ready"),
    ("poll", "outbox_update_denied", true, "REVOKE UPDATE ON outbox FROM $"),
    ("poll", "lease_table_denied", true, "REVOKE ALL ON walpost.lease FROM $"),
    ("poll", "schema_incomplete", true, "REVOKE ALL ON walpost.destination FROM $"),
    ("poll", "function_denied", false, "REVOKE ALL ON FUNCTION pg_last_wal_replay_lsn FROM PUBLIC"),
    (
        "poll",
        "poll_status_unlisted",
        false,
        "ALTER TABLE outbox ALTER status TYPE text, DROP CONSTRAINT IF EXISTS outbox_status_check;
         INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, status)
         SELECT 'order', n, 'T', '1', CASE WHEN n / 100 = 20 THEN 'NEW' ELSE 'sent' END FROM generate_series(1, 2500) n",
    ),
];

/// Makes the relay use a role without superuser rights, which has the name of the database.
pub(super) fn use_own_role(shop: &mut Shop) {
    let name = shop.rig.database.name().to_owned();
    shop.rig.sql(&format!("CREATE ROLE {name} LOGIN REPLICATION"));
    shop.call(&format!("init --grant-to {name}")).assert_success();
    let url = shop.rig.database.url().replace("//postgres@", &format!("//{name}@"));
    shop.set("source", "url", &toml_string(&url));
}

#[test]
#[ignore = "slow: stages each state in a database of its own"]
fn status_reports_each_error_of_check_and_check_fails_where_run_exits() {
    for &(mode, code, stops_run, sql) in STATES {
        println!("{mode}: {code}");
        let (mut shop, _receiver) = shop_and_receiver(mode);
        use_own_role(&mut shop);
        shop.call("check").assert_success();
        shop.rig.sql(&sql.replace('$', shop.rig.database.name()));
        shop.call("check").assert_said(5, &[&format!("error: [{code}]")]);
        shop.call("status").assert_said(10, &[&format!("problem: … [{code}]")]);
        if stops_run {
            assert!(!shop.call("run").status.success());
        }
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn check_warns_where_only_delivery_is_unhealthy() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.set("dead_letter", "flood_limit", "1");
    let _relay = start(&shop);
    shop.write(1, "'bad'");
    shop.call("wait").assert_said(5, &[]);
    shop.call("status").assert_said(10, &["problem: … [dlq_flood_limit]"]);
    shop.call("check").assert_said(0, &["warning: [dlq_flood_limit]", "but has"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_skipped_tenant_fails_status() {
    let mut rig = Rig::empty("tenant_status");
    rig.sql("CREATE SCHEMA tenant_a; CREATE TABLE tenant_a.outbox (id int, aggregatetype text, aggregateid text, payload text)");
    rig.configure(|config| config.stdout().outbox("", &[]).outbox_key("table_pattern", r#""tenant_*.outbox""#));
    rig.init();
    let relay = rig.start_streaming();
    rig.call(&["status"]).assert_success();
    rig.sql("ALTER TABLE tenant_a.outbox SET UNLOGGED");
    for (command, code) in [("status", 10), ("check", 5), ("wait", 4)] {
        rig.call(&[command]).assert_said(code, &["[pattern_table_skipped] … tenant_a"]);
    }
    stop(relay);
}

#[test]
#[ignore = "slow: starts its own server"]
fn a_slot_with_two_phase_decoding_fails_check() {
    let postgres = Postgres::builder().setting("max_prepared_transactions", "2").start().unwrap();
    let rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "two_phase", &["public.outbox"]);
    let name = rig.database.name();
    rig.sql(&format!("CREATE PUBLICATION {name} FOR TABLE outbox WITH (publish = 'insert')"));
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput', false, true)"));
    rig.init();
    rig.call(&["check"]).assert_said(5, &["[slot_two_phase]"]);
    rig.start().wait_for_log("[slot_two_phase]", LIMIT).unwrap();
}

#[test]
#[ignore = "slow: starts a broker with ACLs"]
fn a_cluster_that_denies_idempotent_writes_fails_check() {
    let mut rig = Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), "no_idempotence", &["public.outbox"]);
    let name = rig.database.name().to_owned();
    let _user = guarded_kafka().add_user(&name, "no-rights").unwrap();
    log_in(&mut rig, &name, "SCRAM-SHA-512", "no-rights");
    eventually("the user to exist", || rig.call(&["check"]).output.says("error: [kafka_idempotence_refused]"));
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn a_missing_function_of_a_command_and_an_index_for_other_settings_are_warnings() {
    let (mut shop, _receiver) = shop_and_receiver("poll");
    use_own_role(&mut shop);
    shop.rig.sql("REVOKE ALL ON FUNCTION pg_blocking_pids FROM PUBLIC");
    shop.rig.sql(
        "DROP INDEX outbox_walpost_blocking; CREATE INDEX outbox_walpost_blocking ON outbox (id) WHERE status = 'dead'",
    );
    shop.call("check")
        .assert_said(0, &["warning: [function_denied] … pg_blocking_pids", "warning: [poll_index_unused]"]);
}

#[test]
fn the_check_of_functions_knows_each_one_that_walpost_calls() {
    /// walpost only prints these for an operator, or does without them.
    const OPTIONAL: &str = "pg_current_wal_lsn pg_logical_slot_peek_changes pg_reload_conf \
                            pg_replication_slot_advance pg_walfile_name";
    let listed = include_str!("../../../crates/postgres/src/admin/functions.rs");
    let is_name = |character: char| character.is_ascii_alphanumeric() || character == '_';
    let known: Vec<&str> = listed.split(|character| !is_name(character)).chain(OPTIONAL.split(' ')).collect();
    let mut calls = 0;
    for (path, text) in crate::support::sources::sources(&["crates/postgres/src"]) {
        let names = text.split('(').filter_map(|before| before.rsplit(|character| !is_name(character)).next());
        for name in names.filter(|name| name.starts_with("pg_")) {
            calls += 1;
            assert!(known.contains(&name), "{name} in {}", path.display());
        }
    }
    assert!(calls > 50, "{calls}");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn check_fails_for_a_row_that_stops_the_relay_and_for_a_used_http_address() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    shop.set("dead_letter", "on_bad_row", "'stop'");
    shop.write(5, "n");
    shop.call("run --drain").assert_success();
    shop.rig.sql("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('illegal topic', 'k', 'T', '1')");
    shop.call("run").assert_said(7, &[]);
    eventually("the walsender to exit", || shop.rig.walsender().is_none());
    shop.call("check").assert_said(5, &["error: [rows_would_fail]"]);

    shop.set("http", "listen", &format!("'127.0.0.1:{}'", receiver.port()));
    shop.call("check").assert_said(5, &["error: [http_address_in_use]"]);
    shop.call("run").assert_said(3, &["[http_address_in_use]"]);
}
