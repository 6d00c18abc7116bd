//! The rate limits, the circuit breaker, the guard, and the metrics that show a backlog.

use std::time::{Duration, Instant};

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{KafkaEndpoint, Postgres, shared_kafka};

use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually, sleep_for, while_locked};
use crate::support::telemetry::{value, wait_for_status, wait_for_value};

const BREAKER: &str = "walpost_circuit_breaker_state";

/// A load can only slow the relay down, so the lower bounds on the time hold on any machine.
#[test]
#[ignore = "slow: publishes at a limited rate"]
fn rate_limits_hold_with_and_without_transactions() {
    for (label, key, limit) in [("rate_events", "events_per_second", "100"), ("rate_bytes", "bytes_per_second", "5000")]
    {
        let mut rig = Rig::with_tables(label, &["public.outbox"]);
        rig.configure(|config| config.set("limits", key, limit));
        if label == "rate_bytes" {
            rig.keep_all_in_kafka();
        }
        rig.init();
        let relay = rig.start_streaming();
        let started = Instant::now();
        // Each record has more than 50 bytes.
        rig.insert("key", 100, 211);
        rig.assert_delivered(Repeats::Allowed);
        assert!(started.elapsed() >= Duration::from_secs(2), "{label}: {:?}", started.elapsed());
        wait_for_value(&relay, "walpost_commit_to_ack_seconds_count", &[], 211.0);
        assert!(value(&relay, "walpost_commit_to_ack_seconds_bucket", &[("le", "1")]) <= 111.0);
        assert!(value(&relay, "walpost_commit_to_ack_seconds_sum", &[]) >= 200.0);
        assert!(value(&relay, "walpost_rate_limited_seconds_total", &[]) > 0.0);
    }
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn outage_opens_the_breaker_and_shows_the_backlog() {
    let kafka = breakable_kafka();
    // The estimate needs a server whose WAL has no rows of other tests.
    let postgres = Postgres::builder().start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), kafka.endpoint(), "breaker", &["public.outbox"]);
    rig.configure(|config| config.set("limits", "in_flight_records", "100"));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 3000);
    wait_for_value(&relay, "walpost_delivered_records_total", &[], 3000.0);
    assert_eq!(value(&relay, BREAKER, &[("state", "closed")]), 1.0);
    kafka.sigstop().unwrap();
    rig.insert("key", 3000, 2000);
    wait_for_value(&relay, BREAKER, &[("state", "open")], 1.0);
    wait_for_status(&rig, &relay, "the breaker", |report| report["endpoint"]["circuit_breaker"] == "open");
    assert!(rig.status_of(&relay, &["--verbose"]).output.contains("circuit breaker open"));
    // The estimate includes the unread WAL only after the relay's next measurement.
    let pending = || value(&relay, "walpost_pending_events", &[]);
    eventually("an estimate near 2,000 events", || (1000.0..4000.0).contains(&pending()));
    assert!(value(&relay, "walpost_oldest_pending_age_seconds", &[]) > 2.0);
    kafka.sigcont().unwrap();
    rig.assert_delivered(Repeats::Allowed);
    wait_for_value(&relay, BREAKER, &[("state", "closed")], 1.0);
    wait_for_value(&relay, "walpost_pending_events", &[], 0.0);
    wait_for_value(&relay, "walpost_oldest_pending_age_seconds", &[], 0.0);
    assert!(value(&relay, "walpost_circuit_breaker_opened_total", &[]) >= 1.0);
}

#[test]
fn bad_row_leaves_the_breaker_closed() {
    let mut rig = Rig::with_tables("breaker_row", &["public.outbox"]);
    // Here the row also aborts a transaction and ends the session.
    rig.keep_all_in_kafka();
    rig.init();
    rig.limit_records(5000);
    let relay = rig.start_streaming();
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), 'order', \
         'key', 'Changed', jsonb_agg(md5(n::text)), 1 FROM generate_series(1, 900) AS n",
    );
    wait_for_value(&relay, "walpost_dead_letters_open", &[], 1.0);
    assert!(value(&relay, "walpost_retries_total", &[]) >= 1.0);
    assert_eq!(value(&relay, "walpost_circuit_breaker_opened_total", &[]), 0.0);
}

/// Returns a rig with ten rows, whose guard warns at a fifth of 64 MiB.
fn guarded(postgres: &Postgres, kafka: &KafkaEndpoint, label: &str, drops_slot: &str) -> Rig {
    let mut rig = Rig::ready_on(postgres.endpoint(), kafka, label, &["public.outbox"]);
    rig.configure(|config| {
        let config = config.set("guard", "max_retained_wal", r#""64MiB""#).set("guard", "warn_percent", "20");
        let config = config.set("guard", "drop_slot", drops_slot).set("guard", "rows_are_kept", "true");
        config.set("stop", "timeout_ms", "500").set("source", "create", "true")
    });
    rig.insert("key", 0, 10);
    rig
}

/// Uses up one WAL segment of 16 MiB.
fn waste_wal(rig: &Rig) {
    rig.sql("SELECT pg_logical_emit_message(false, 'other', ''); SELECT pg_switch_wal()");
}

#[test]
fn guard_warns_with_the_time_left_and_keeps_the_slot() {
    let postgres = Postgres::builder().start().unwrap();
    let rig = guarded(&postgres, shared_kafka(), "guard_warns", "false");
    let relay = rig.start_streaming();
    rig.assert_delivered(Repeats::Allowed);
    // An open transaction keeps the slot from advancing.
    while_locked(&rig.database, "CREATE TABLE unfinished ()", || {
        eventually("a measurement", || value(&relay, "walpost_slot_retained_bytes", &[]) >= 0.0);
        assert_eq!(value(&relay, "walpost_guard_exceeded", &[]), 0.0);
        sleep_for(Duration::from_secs(1));
        (0..2).for_each(|_| waste_wal(&rig));
        wait_for_status(&rig, &relay, "the warning", |report| {
            let findings = report["findings"].to_string();
            findings.says("[guard_retained_wal]") && findings.contains("the time left is about")
        });
        assert!(value(&relay, "walpost_guard_seconds_left", &[]) > 0.0 && relay.log().says("[guard_retained_wal]"));
        (0..4).for_each(|_| waste_wal(&rig));
        wait_for_value(&relay, "walpost_guard_seconds_left", &[], 0.0);
    });
    assert_eq!(relay.get("/readyz", LIMIT).unwrap().status, 200);
    rig.insert("key", 10, 10);
    rig.assert_delivered(Repeats::Allowed);
    assert!(!relay.log().says("[guard_dropping_slot]"));
}

#[test]
fn check_warns_if_a_dropped_slot_could_not_be_filled() {
    let postgres = Postgres::builder().start().unwrap();
    let rig = guarded(&postgres, shared_kafka(), "guard_times", "true");
    rig.call(&["check"]).assert_said(0, &["[time_column_needed]"]);
    rig.sql("ALTER TABLE outbox ADD created_at timestamptz DEFAULT now()");
    assert!(!rig.call(&["check"]).output.says("[time_column_needed]"));
}

#[test]
#[ignore = "slow: the guard waits 30 seconds before it drops the slot"]
fn guard_drops_the_slot_on_request_and_a_fill_loses_nothing() {
    let kafka = breakable_kafka();
    let postgres = Postgres::builder().setting("track_commit_timestamp", "on").start().unwrap();
    let mut rig = guarded(&postgres, kafka.endpoint(), "guard_drops", "true");
    rig.configure(|config| config.set("http", "listen", r#""off""#));
    let relay = rig.start_streaming();
    rig.assert_delivered(Repeats::Allowed);
    kafka.sigstop().unwrap();
    rig.insert("key", 10, 10);
    (0..2).for_each(|_| waste_wal(&rig));
    relay.wait_for_log("[guard_retained_wal]", LIMIT).unwrap();
    assert!(rig.walsender().is_some());
    (0..4).for_each(|_| waste_wal(&rig));
    eventually("the drop", || {
        rig.sql("SELECT pg_logical_emit_message(true, 'other', '')");
        relay.log().says("[guard_dropping_slot]")
    });
    eventually("the slot to be gone", || rig.value("SELECT count(*) FROM pg_replication_slots") == "0");
    rig.insert("key", 20, 10);
    relay.wait(LIMIT).unwrap().assert_said(21, &["walpost repair"]);
    kafka.sigcont().unwrap();
    rig.call(&["repair", "--fill", "--rows-are-kept", "--yes"]).assert_success();
    let _relay = rig.start_streaming();
    rig.insert("key", 30, 10);
    let published = |rig: &Rig| {
        let mut consumer = rig.consumer();
        consumer.read_to_end(LIMIT).unwrap().iter().map(|record| record.id().unwrap().to_owned()).collect()
    };
    eventually("every row", || rig.committed() == published(&rig));
}

#[test]
#[ignore = "slow: the guard waits 30 seconds before it would drop the slot"]
fn guard_spares_a_backfill_that_makes_progress() {
    let postgres = Postgres::builder().start().unwrap();
    let mut rig = guarded(&postgres, shared_kafka(), "guard_backfill", "true");
    rig.insert("key", 10, 1000);
    rig.drop_slot();
    rig.call(&["repair", "--recreate", "--accept-gap", "--yes"]).assert_success();
    rig.configure(|config| {
        config.outbox_key("backfill", r#"{ order_by = "seq" }"#).set("limits", "events_per_second", "20")
    });
    rig.init();
    let relays = [rig.start(), rig.start()];
    (0..5).for_each(|_| waste_wal(&rig));
    let says = |text: &str| relays.iter().any(|relay| relay.log().says(text));
    eventually("the backfill to end", || {
        rig.sql("SELECT pg_logical_emit_message(true, 'other', '')");
        says("[backfill_finished]") || says("[guard_dropping_slot]")
    });
    assert!(says("[guard_retained_wal]") && !says("[guard_dropping_slot]"));
}
