//! `init` names what it would break before it changes anything, and asks nothing in an ordinary database.

use std::collections::BTreeSet;

use walpost_testkit::relay::Ended;
use walpost_testkit::servers::{Postgres, shared_kafka};

use super::printing;
use crate::support::events::call;
use crate::support::rig::{Rig, eventually};

const TABLES: &str = "
CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 'order',
    aggregateid text DEFAULT 'k', type text, payload jsonb, created_at timestamptz DEFAULT now());
CREATE TABLE orders (id int PRIMARY KEY)";

/// Counts what a set-up creates.
const OBJECTS: &str = "
SELECT (SELECT count(*) FROM pg_namespace WHERE nspname = 'walpost') + (SELECT count(*) FROM pg_publication)
    + (SELECT count(*) FROM pg_replication_slots)
    + (SELECT count(*) FROM pg_attribute JOIN pg_class ON oid = attrelid WHERE relnamespace = 'public'::regnamespace)";

fn in_mode(mut rig: Rig, mode: &str) -> Rig {
    rig.configure(|config| config.set("source", "mode", &format!("{mode:?}")).outbox_key("layout", "'debezium'"));
    rig.sql(TABLES);
    rig
}

/// Runs a command that must ask, and asserts that it changes nothing.
#[track_caller]
fn assert_asks(rig: &Rig, command: &str, patterns: &[&str]) -> Ended {
    let before = rig.value(OBJECTS);
    let ended = call(rig, command);
    ended.assert_said(4, patterns);
    assert_eq!(rig.value(OBJECTS), before);
    ended
}

/// Runs the command at the end of a refusal's hint.
fn follow_hint(rig: &Rig, refusal: &Ended) -> Ended {
    let (_, command) = refusal.log.trim_end().rsplit_once("run: walpost ").unwrap();
    let mut words: Vec<&str> = command.split_whitespace().collect();
    if let Some(file) = words.iter().position(|word| *word == "-c") {
        words.drain(file..=file + 1);
    }
    rig.call(&words)
}

#[test]
fn a_logical_replica_keeps_following_after_the_printed_sql() {
    let postgres = Postgres::builder().setting("wal_retrieve_retry_interval", "100ms").start().unwrap();
    let mut names = BTreeSet::new();
    for (mode, tables) in [("wal", "ALL TABLES"), ("poll", "ALL TABLES"), ("poll", "TABLE outbox, orders")] {
        let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "replicated");
        rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
        let mut rig = in_mode(rig, mode);
        let replica = Rig::empty_on(postgres.endpoint(), shared_kafka(), "replica");
        replica.sql(TABLES);
        rig.sql(&format!("CREATE PUBLICATION reporting FOR {tables}"));
        rig.sql("SELECT pg_create_logical_replication_slot('reports', 'pgoutput')");
        let question = ["[init_breaks_replica] … reporting", "reports"];
        // A subscriber that is not connected counts too.
        assert_asks(&rig, "init", &question);

        let url = rig.database.url();
        replica.sql(&format!(
            "CREATE SUBSCRIPTION reports CONNECTION '{url}' PUBLICATION reporting WITH (create_slot = false, copy_data = false)"
        ));
        let assert_follows = |rig: &Rig, order: u32| {
            rig.sql(&format!("INSERT INTO orders VALUES ({order})"));
            eventually("the order", || replica.value("SELECT count(*) FROM orders") == order.to_string());
        };
        assert_follows(&rig, 1);
        call(&rig, "init --dry-run").assert_said(0, &question[..1]);
        if tables == "ALL TABLES" {
            rig.configure(|config| config.set("source", "create", "true"));
            assert_asks(&rig, "run", &question);
        }
        let refusal = assert_asks(&rig, "init --with-enqueue", &question);
        if tables == "ALL TABLES" {
            let (_, name) = refusal.log.trim_end().rsplit_once("--confirm ").unwrap();
            names.insert(name.split_whitespace().next().unwrap().to_owned());
        }
        replica.sql(&refusal.output);
        follow_hint(&rig, &refusal).assert_success();

        rig.sql("SELECT walpost.enqueue('order', 'k', 'Placed', '{}')");
        assert_eq!(call(&rig, "run --drain").records().unwrap().len(), 1);
        assert_follows(&rig, 2);
        call(&rig, "init").assert_success();
        replica.sql("DROP SUBSCRIPTION reports");
    }
    assert_eq!(names.len(), 2, "one name confirms the tables of both modes");
}

#[test]
fn readers_that_need_no_new_table_or_column_get_no_question() {
    for (mode, publication, slot) in [
        ("wal", "dbz_publication FOR ALL TABLES", "orders_connector"),
        ("poll", "changes FOR ALL TABLES", "debezium"),
        ("wal", "reporting FOR TABLE outbox, orders", "reports"),
        ("poll", "reporting FOR TABLE orders", "reports"),
    ] {
        let rig = in_mode(printing("no_replica"), mode);
        rig.sql(&format!("CREATE PUBLICATION {publication}"));
        rig.sql(&format!("SELECT pg_create_logical_replication_slot('{slot}', 'pgoutput')"));
        call(&rig, "init").assert_success();
        rig.sql(&format!("SELECT pg_drop_replication_slot('{slot}')"));
    }
}

#[test]
fn sql_that_copies_whole_rows_is_named_before_a_column_is_added() {
    let rig = in_mode(printing("whole_rows"), "poll");
    rig.sql(
        "CREATE TABLE event_history (LIKE outbox, moved_at timestamptz);
         CREATE FUNCTION add_event(event jsonb) RETURNS void LANGUAGE sql
             AS 'INSERT INTO outbox SELECT * FROM jsonb_populate_record(NULL::outbox, event)'",
    );
    let question = ["[init_breaks_whole_rows]", "public.event_history … add_event(jsonb)"];
    let refusal = assert_asks(&rig, "init --with-enqueue", &question);

    // The confirmation covers only what was named.
    rig.sql("CREATE TABLE old_events (moved_at timestamptz, LIKE outbox)");
    let refusal = follow_hint(&rig, &refusal);
    refusal.assert_said(4, &["public.old_events"]);
    // The name stays valid when the user corrects a function, as the hint asks.
    rig.sql("DROP FUNCTION add_event");
    follow_hint(&rig, &refusal).assert_success();
    assert_eq!(rig.value("SELECT count(*) > 0 FROM pg_proc WHERE proname = 'enqueue'"), "t");
    call(&rig, "init").assert_said(0, &["already set up"]);
}

#[test]
fn an_ordinary_database_gets_no_question() {
    let rig = in_mode(printing("ordinary_neighbours"), "poll");
    rig.sql(
        "CREATE TABLE billing_outbox (LIKE outbox); CREATE VIEW events AS SELECT * FROM outbox;
         CREATE FUNCTION place(order_id int) RETURNS void LANGUAGE plpgsql AS 'DECLARE placed orders; BEGIN
             INSERT INTO orders VALUES (order_id) RETURNING * INTO placed;
             INSERT INTO outbox (payload) VALUES (to_jsonb(placed)); END';
         CREATE FUNCTION claim() RETURNS SETOF outbox LANGUAGE sql AS 'SELECT * FROM outbox FOR UPDATE SKIP LOCKED'",
    );
    call(&rig, "init").assert_success();
    rig.sql("SELECT place(1); SELECT claim(); TABLE events");
}
