//! The slot advances while the outbox is idle, and the relay compares it with the server and the checkpoint before
//! streaming.

mod kinds;

use walpost_testkit::checker::{Repeats, Truth};
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Postgres, Stop, shared_kafka};

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::wait_until_ready;
use crate::support::wording;

#[test]
fn idle_slot_advances_past_other_tables_wal_and_survives_kill() {
    let mut rig = Rig::ready("quiet", &["public.outbox"]);
    rig.configure(|config| config.set("checkpoint", "idle_interval_ms", "200"));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 1);
    rig.sql("CREATE TABLE other (filling text)");
    // Random data does not compress.
    let two_megabytes = "INSERT INTO other SELECT string_agg(md5(random()::text), '') FROM generate_series(1, 65000) \
                         AS row GROUP BY row / 60";
    let begin = rig.value("SELECT pg_current_wal_insert_lsn()");
    let written = format!("SELECT pg_current_wal_insert_lsn() - '{begin}' > 64 * 1024 * 1024");
    while rig.value(&written) != "t" {
        rig.sql(two_megabytes);
    }
    let target = rig.value("SELECT pg_current_wal_insert_lsn()");
    // Keep writing, because `restart_lsn` advances only at a running-transactions record, which `CHECKPOINT` writes.
    eventually("the slot to release the other table's WAL", || {
        rig.sql(&format!("{two_megabytes}; CHECKPOINT"));
        rig.slot(&format!("confirmed_flush_lsn >= '{target}' AND restart_lsn >= '{target}'")) == "t"
    });
    relay.kill9().unwrap();
    let relay = rig.start_streaming();
    rig.insert("key", 1, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn second_relay_names_slot_holder_and_takes_over() {
    let rig = Rig::ready("busy", &["public.outbox"]);
    let first = rig.start_streaming();
    let holder = rig.walsender().unwrap();
    let second = rig.start();
    second.wait_for_log(&format!("process {holder}"), LIMIT).unwrap();
    let running = rig.workload().start();
    running.wait_for_more_rows(100, LIMIT).unwrap();
    assert!(second.is_running());
    first.kill9().unwrap();
    running.wait_for_more_rows(100, LIMIT).unwrap();
    let _ = running.stop();
    rig.assert_delivered(Repeats::Allowed);
    assert_ne!(rig.walsender(), Some(holder));
    second.stop(LIMIT).unwrap().assert_success();
}

/// Sets up a relay that has published ten rows and stopped.
fn stopped(label: &str) -> Rig {
    let rig = Rig::ready(label, &["public.outbox"]);
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    rig
}

/// Asserts that the relay refuses to start, with this exit code and these patterns.
#[track_caller]
fn assert_refused(rig: &Rig, code: i32, patterns: &[&str]) {
    rig.start().wait(LIMIT).unwrap().assert_said(code, patterns);
}

#[test]
fn refuses_to_start_before_init_and_init_is_idempotent() {
    let rig = Rig::with_tables("fresh", &["public.outbox"]);
    // Not even the checkpoint table exists yet.
    assert_refused(&rig, 20, &["[not_initialized]", "walpost init"]);
    rig.init();
    rig.sql(&format!("SELECT pg_drop_replication_slot('{}')", rig.database.name()));
    rig.call(&["checkpoint", "forget"]).assert_success();
    assert_refused(&rig, 20, &["[not_initialized]", "walpost init"]);
    rig.init();
    rig.init();
    let _relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
}

#[test]
fn refuses_missing_slot_until_gap_is_accepted() {
    let rig = stopped("gone");
    let name = rig.database.name();
    rig.sql(&format!("SELECT pg_drop_replication_slot('{name}')"));
    rig.insert("lost", 0, 10);
    assert_refused(&rig, 21, &[name, "[slot_missing]", "walpost checkpoint forget", "walpost init"]);
    rig.call(&["checkpoint", "forget"]).assert_success();
    rig.init();
    rig.assert_resumes_after_the_gap();
}

#[test]
fn refuses_advanced_slot_until_adopted() {
    let rig = stopped("ahead");
    let name = rig.database.name();
    rig.insert("lost", 0, 10);
    rig.sql(&format!("SELECT pg_replication_slot_advance('{name}', pg_current_wal_flush_lsn())"));
    let confirmed = rig.confirmed_lsn();
    assert_refused(&rig, 24, &[name, &confirmed, "walpost repair --adopt-slot --yes"]);
    rig.adopt_slot().assert_success();
    rig.assert_resumes_after_the_gap();
}

#[test]
fn refuses_recreated_slot() {
    let rig = stopped("recreated");
    let name = rig.database.name();
    rig.sql(&format!("SELECT pg_drop_replication_slot('{name}')"));
    rig.insert("lost", 0, 10);
    rig.sql(&format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')"));
    assert_refused(&rig, 24, &[name, "[slot_ahead]", "walpost repair --adopt-slot --yes"]);
}

/// Starts a server that retains almost no WAL for a slot.
fn with_low_wal_limit() -> Postgres {
    Postgres::builder()
        .setting("max_slot_wal_keep_size", "1MB")
        .setting("max_wal_size", "32MB")
        .setting("min_wal_size", "32MB")
        .start()
        .unwrap()
}

/// Writes WAL until the server invalidates the slot.
fn invalidate_slot(rig: &Rig) {
    rig.sql("CREATE TABLE other (number int)");
    eventually("the server to invalidate the slot", || {
        rig.sql("INSERT INTO other SELECT generate_series(1, 1000); SELECT pg_switch_wal()");
        rig.sql("CHECKPOINT");
        rig.slot("wal_status") == "lost"
    });
}

#[test]
fn refuses_invalidated_slot_with_reason() {
    let postgres = with_low_wal_limit();
    let rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "lost", &["public.outbox"]);
    let name = rig.database.name();
    invalidate_slot(&rig);
    assert_refused(&rig, 23, &[name, "max_slot_wal_keep_size", "walpost checkpoint forget"]);
}

#[test]
#[ignore = "slow: extends refuses_invalidated_slot_with_reason"]
fn exits_with_reason_when_slot_is_invalidated() {
    let postgres = with_low_wal_limit();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "taken", &["public.outbox"]);
    rig.hold_at_closed_topics();
    let name = rig.database.name();
    let relay = rig.start_streaming();
    // The topic does not exist, so the row is held and the slot cannot advance.
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), \
             'nowhere', '1', 'Made', '{}', 0)",
    );
    relay.wait_for_log("nowhere", LIMIT).unwrap();
    invalidate_slot(&rig);
    relay.wait(LIMIT).unwrap().assert_said(23, &[name, "max_slot_wal_keep_size"]);
}

#[test]
fn suggested_commands_skip_transaction_of_bad_row() {
    let mut rig = Rig::ready("skipped", &["public.outbox"]);
    rig.stop_at_bad_rows();
    let relay = rig.start();
    rig.insert("key", 0, 3);
    // Three transactions. The first has an invalid topic name, and the others follow it immediately.
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'no \
             topic', 'key', 'Made', '{}', 3)",
    );
    rig.insert("key", 4, 1);
    rig.insert("key", 5, 2);
    let ended = relay.wait(LIMIT).unwrap();
    ended.assert_said(7, &["[topic_name_invalid]", "[row_unpublishable] … insert 1"]);
    let advice = ended.log.split_once("SELECT ").expect("a hint with SQL").1;
    let (statement, rest) = advice.split_once(')').expect("a statement");
    let command = rest.split_once("walpost ").expect("a command").1;
    let command: Vec<&str> = command.split_whitespace().take(3).collect();
    eventually("the walsender to exit", || rig.walsender().is_none());
    rig.sql(&format!("SELECT {statement})"));
    rig.call(&command).assert_success();
    let relay = rig.start();
    rig.sql("DELETE FROM outbox WHERE aggregatetype = 'no topic'");
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn refuses_standby_and_resumes_after_promotion() {
    let mut primary = Postgres::start().unwrap();
    let mut rig = Rig::ready_on(primary.endpoint(), shared_kafka(), "promoted", &["public.outbox"]);
    let relay = rig.start_streaming();
    publish_and_stop(&rig, relay, 0);
    // These rows are committed but not published when the primary stops.
    rig.insert("key", 10, 10);
    primary.stop(Stop::Fast, LIMIT).unwrap();
    let mut standby = Postgres::builder().copy_of(&primary).start().unwrap();
    standby.stop(Stop::Fast, LIMIT).unwrap();
    std::fs::write(standby.data().join("standby.signal"), "").unwrap();
    standby.start_again().unwrap();
    rig.connect_to_port(standby.endpoint().port());
    assert_refused(&rig, 35, &["database replica", "at the primary"]);
    let name = rig.database.name();
    let on_standby = |query: &str| standby.endpoint().value(name, query).unwrap();
    assert_eq!(on_standby("SELECT pg_promote()"), "t");
    let relay = rig.start();
    relay.wait_for_log("[server_promoted] … 1 … 2", LIMIT).unwrap();
    let mut truth = Truth::new();
    truth.extend(&standby.url(name), &rig.outboxes[0].truth()).unwrap();
    assert_eq!(truth.len(), 20);
    rig.fatal_error(&rig.with_partitions(truth)).assert_clean(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    // Simulate the promotion of another server, and a promotion before this server had received all published rows.
    for (found, code) in [("timeline = 3", 31), ("timeline = 1, position = pg_current_wal_flush_lsn()", 32)] {
        standby.endpoint().psql(name, &format!("UPDATE walpost.checkpoint SET {found}")).unwrap();
        assert_refused(&rig, code, &["timeline", "walpost repair"]);
        rig.call(&["status", "--json"]).assert_said(10, &["timeline"]);
    }
    rig.call(&["repair", "--adopt-slot", "--yes"]).assert_said(0, &[wording::CHECKPOINT_ADOPTED]);
    let relay = rig.start();
    wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn slot_without_checkpoint_starts_with_warning_and_loses_nothing() {
    let rig = stopped("handed");
    rig.insert("key", 10, 10);
    rig.call(&["checkpoint", "forget"]).assert_success();
    let relay = rig.start_streaming();
    let confirmed = rig.slot("confirmed_flush_lsn");
    let line = relay.wait_for_log("[starting_without_checkpoint]", LIMIT).unwrap();
    assert!(line.contains("WARN"), "{line}");
    assert!(!confirmed.is_empty());
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Sets up a relay on this server with a checkpoint file next to its configuration.
fn with_a_file(postgres: &Postgres, label: &str) -> Rig {
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    let path = rig.walpost.folder().join("checkpoint");
    rig.configure(|config| {
        config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &format!("{path:?}"))
    });
    rig.init();
    rig
}

fn publish_and_stop(rig: &Rig, relay: Relay, from: i64) {
    rig.insert("key", from, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn refuses_server_restored_from_older_data() {
    let mut postgres = Postgres::start().unwrap();
    let mut rig = with_a_file(&postgres, "restored");
    publish_and_stop(&rig, rig.start_streaming(), 0);
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    let backup = Postgres::builder().copy_of(&postgres).start().unwrap();
    postgres.start_again().unwrap();
    // Write more WAL than the restored copy can write on its own.
    rig.sql("CREATE TABLE other AS SELECT md5(random()::text) FROM generate_series(1, 100000)");
    publish_and_stop(&rig, rig.start_streaming(), 10);
    rig.connect_to_port(backup.endpoint().port());
    assert_refused(&rig, 30, &["[position_beyond_wal]", "walpost checkpoint forget"]);
    rig.connect_to_port(postgres.endpoint().port());
    publish_and_stop(&rig, rig.start_streaming(), 20);
}

#[test]
fn refuses_checkpoint_of_another_cluster() {
    let postgres = Postgres::start().unwrap();
    let mut rig = with_a_file(&postgres, "moved");
    publish_and_stop(&rig, rig.start_streaming(), 0);
    let other = Postgres::builder().own_system_identifier().start().unwrap();
    let name = rig.database.name().to_owned();
    other.psql("postgres", &format!("CREATE DATABASE {name}")).unwrap();
    other
        .psql(&name, &format!("{}; CREATE PUBLICATION {name} FOR TABLE outbox", rig.outboxes[0].definition()))
        .unwrap();
    other.psql(&name, &format!("SELECT pg_create_logical_replication_slot('{name}', 'pgoutput')")).unwrap();
    let system = |postgres: &Postgres| {
        postgres.endpoint().value("postgres", "SELECT system_identifier FROM pg_control_system()").unwrap()
    };
    rig.connect_to_port(other.endpoint().port());
    assert_refused(&rig, 33, &[&system(&postgres), &system(&other), "walpost checkpoint forget"]);
}
