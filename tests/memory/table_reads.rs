//! The commands that read a whole table, and poll mode, do not hold the table in memory.

use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Postgres, PostgresEndpoint, shared_kafka, shared_postgres};

use super::{MB, assert_peak_within, base_bytes, finish_within, planned_bytes, stated, use_release_binary};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::wording;

/// Their payloads take 100 MB, which no command may hold.
const ROWS: u64 = 200_000;

fn rig_with_table(postgres: &PostgresEndpoint, label: &str) -> Rig {
    let mut rig = Rig::empty_on(postgres, shared_kafka(), label);
    use_release_binary(&mut rig);
    rig.sql("CREATE TABLE events (id bigserial PRIMARY KEY, aggregateid text, payload text, created_at timestamptz)");
    rig.add_table("public.events", "events", &[]);
    rig
}

fn insert_rows(rig: &Rig) {
    rig.sql(&format!(
        "INSERT INTO events (aggregateid, payload, created_at) \
         SELECT 'key-' || n % 100, repeat('x', 500), now() FROM generate_series(1, {ROWS}) AS n"
    ));
}

fn start(rig: &Rig, line: &str) -> Relay {
    rig.walpost.begin(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

fn start_until_now(rig: &Rig) -> Relay {
    start(rig, &format!("run --until {}", rig.value("SELECT pg_current_wal_flush_lsn()")))
}

#[test]
#[ignore = "slow: needs the release binary"]
fn fill_stays_within_the_bound() {
    let postgres = Postgres::builder().setting("track_commit_timestamp", "on").start().unwrap();
    for command in ["repair --fill --since 1h --yes", "repair --fill --since 1h --by created_at --yes"] {
        let rig = rig_with_table(postgres.endpoint(), "memory_fill");
        rig.init();
        start_until_now(&rig).wait(LIMIT).unwrap().assert_success();
        rig.drop_slot();
        insert_rows(&rig);
        finish_within(start(&rig, command), base_bytes())
            .assert_said(0, &[&wording::published(ROWS.try_into().unwrap())]);
    }
}

#[test]
#[ignore = "slow: needs the release binary"]
fn backfill_stays_within_the_bound() {
    let mut rig = rig_with_table(shared_postgres(), "memory_backfill");
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    insert_rows(&rig);
    let bound = base_bytes() + ROWS * stated("It needs {} bytes for each row that was inserted");
    finish_within(start_until_now(&rig), bound).assert_success();
    assert_eq!(rig.consumer().read_to_end(LIMIT).unwrap().len() as u64, ROWS);
}

#[test]
#[ignore = "slow: needs the release binary"]
fn shadow_reconcile_and_replay_stay_within_their_bounds() {
    let rig = rig_with_table(shared_postgres(), "memory_compare");
    rig.init();
    let shadow = start(&rig, &format!("shadow --events {ROWS} --duration 2m --wait 2m"));
    shadow.wait_for_log("watching the outbox", LIMIT).unwrap();
    insert_rows(&rig);
    let relay = start_until_now(&rig);
    let bound = base_bytes() + ROWS * stated("It needs about {} bytes for each event");
    finish_within(shadow, bound).assert_said(0, &["the same records"]);
    relay.wait(LIMIT).unwrap().assert_success();

    let bound = base_bytes() + ROWS * stated("It needs about {} bytes of memory for each event");
    finish_within(start(&rig, "reconcile --since 1h"), bound).assert_said(0, &[&format!("matching … {ROWS}")]);
    let replay = start(&rig, "replay --since 1h --yes");
    finish_within(replay, base_bytes()).assert_said(0, &[&format!("resent {ROWS} events")]);
}

#[test]
#[ignore = "slow: needs the release binary"]
fn polling_stays_within_the_bound_when_rows_become_large() {
    let mut rig = Rig::empty("memory_poll");
    use_release_binary(&mut rig);
    rig.configure(|config| config.sink("null").outbox("public.outbox", &[]).set("source", "mode", r#""poll""#));
    rig.call(&["init", "--with-outbox"]).assert_success();
    // The small rows first let the reads grow to their full size. The large ones have 200 MB.
    rig.sql(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) \
         SELECT 'order', 'k', 'E', to_jsonb(repeat('x', CASE WHEN n <= 3000 THEN 1 ELSE 500000 END)) \
         FROM generate_series(1, 3400) AS n",
    );
    for (in_flight_bytes, bound) in [(Some(8 * MB), base_bytes()), (None, planned_bytes())] {
        rig.configure(|config| match in_flight_bytes {
            Some(bytes) => config.set("limits", "in_flight_bytes", &bytes.to_string()),
            None => config.unset("limits", "in_flight_bytes"),
        });
        rig.sql("UPDATE outbox SET status = 'pending'");
        let relay = rig.start();
        eventually("all rows to be sent", || rig.value("SELECT count(*) FROM outbox WHERE status <> 'sent'") == "0");
        assert_peak_within(&relay, bound);
        relay.stop(LIMIT).unwrap().assert_success();
    }
}
