//! The steps of `docs/polling.md` for switching between the modes, while the application keeps writing.

use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};

use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{PostgresEndpoint, shared_kafka, shared_postgres};

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, eventually};

const PAGE: &str = include_str!("../../docs/polling.md");

/// Returns the page's SQL block that contains this text.
fn documented_sql(text: &str) -> &'static str {
    let mut blocks = PAGE.split("```sql\n").skip(1).filter_map(|block| block.split("```").next());
    blocks.find(|block| block.contains(text)).unwrap()
}

fn to_wal(rig: &mut Polling, poller: Relay) -> Relay {
    poller.stop(LIMIT).unwrap().assert_success();
    let keys = [r#"order_by = "walpost_id""#, r#"where = "status <> 'sent'""#];
    assert!(keys.iter().all(|key| PAGE.contains(key)));
    let backfill = keys.join(", ");
    rig.configure(|config| {
        config.outbox_key("backfill", &format!("{{ {backfill} }}")).set("source", "mode", r#""wal""#)
    });
    rig.init();
    rig.start_streaming()
}

fn to_poll(rig: &mut Polling, relay: Relay) -> Relay {
    let name = rig.database.name().to_owned();
    let own = |sql: &str| sql.replace("'walpost'", &format!("'{name}'")).replace(" walpost;", &format!(" {name};"));
    rig.sql(documented_sql("SET status = 'sent'"));
    rig.call(&["wait", "--timeout", "100s"]).assert_success();
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["dlq", "list"]).assert_said(0, &["no dead letters"]);
    rig.call(&["checkpoint", "forget"]).assert_success();
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| {
        let config = config.outbox("public.outbox", &[("route.topic.replacement", &route)]);
        config.outbox_key("layout", r#""walpost""#).set("source", "mode", r#""poll""#)
    });
    eventually("the walsender to exit", || rig.walsender().is_none());
    rig.call(&["check"]).assert_said(5, &["[mode_change_unconfirmed]", "[poll_slot_unused]"]);
    rig.sql(&own(documented_sql("pg_drop_replication_slot")));
    rig.init();
    rig.start_polling()
}

fn write(postgres: &PostgresEndpoint, database: &str, last: &AtomicI64, is_done: &AtomicBool) {
    while !is_done.load(Ordering::Relaxed) {
        let from = last.load(Ordering::Relaxed) + 1;
        let events = format!("generate_series({from}, {}) AS n", from + 4);
        let call = "walpost.enqueue('order', 'k' || n % 3, 'E', to_jsonb(n), jsonb_build_object('sequence', n))";
        postgres.psql(database, &format!("SELECT {call} FROM {events}; SELECT pg_sleep(0.05)")).unwrap();
        last.store(from + 4, Ordering::Relaxed);
    }
}

#[test]
fn switching_to_wal_mode_and_back_twice_loses_nothing() {
    struct Done<'a>(&'a AtomicBool);
    impl Drop for Done<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let postgres = shared_postgres();
    let mut rig = Polling::empty_on(postgres, shared_kafka(), "poll_switch", &[]);
    rig.configure(|config| config.outbox_key("layout", r#""walpost""#));
    rig.follow_idle_wal();
    rig.call(&["init", "--with-outbox"]).assert_success();
    let (database, last, is_done) = (rig.database.name().to_owned(), AtomicI64::new(0), AtomicBool::new(false));
    let _poller = std::thread::scope(|scope| {
        let _done = Done(&is_done);
        scope.spawn(|| write(postgres, &database, &last, &is_done));
        let wait_for_writes = || {
            let before = last.load(Ordering::Relaxed);
            eventually("more writes", || last.load(Ordering::Relaxed) >= before + 15);
        };
        (0..2).fold(rig.start_polling(), |poller, _| {
            wait_for_writes();
            let relay = to_wal(&mut rig, poller);
            wait_for_writes();
            to_poll(&mut rig, relay)
        })
    });
    rig.wait_until_all_sent();
    rig.assert_in_order(1..=last.load(Ordering::Relaxed));
    // The reconciliation builds each record as poll mode does, so it also proves that WAL mode sent the same bytes.
    rig.call(&["reconcile", "--since", "1h", "--ignore", "duplicated"]).assert_success();
}

#[test]
fn wal_mode_creates_the_polling_table_on_request() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_layout", &[]);
    rig.configure(|config| config.outbox_key("layout", r#""walpost""#).set("source", "mode", r#""wal""#));
    rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
    let _relay = rig.start_streaming();
    rig.sql("SELECT walpost.enqueue('order', 'k', 'Placed', '1', correlation_id => 'c')");
    let mut consumer = rig.consumer();
    assert_eq!(consumer.read_count(1, LIMIT).unwrap()[0].header("correlation_id"), Some("c"));
}
