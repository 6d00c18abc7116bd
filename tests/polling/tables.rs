//! Tables that existed before walpost.

use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::Polling;
use crate::support::rig::LIMIT;

#[test]
fn table_with_its_own_names_and_enums_needs_only_the_printed_sql() {
    let router = [
        ("table.field.event.id", "Event ID"),
        ("table.field.event.key", "order_no"),
        ("table.field.event.payload", "body"),
        ("table.field.event.timestamp", "created_at"),
        ("route.by.field", "kind"),
    ];
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_mapped", &router);
    rig.sql(
        r#"CREATE TYPE state AS ENUM ('NEW', 'DONE', 'it''s dead'); CREATE TYPE kind AS ENUM ('order', 'not valid');
           CREATE TABLE outbox (pos serial, "Event ID" uuid DEFAULT gen_random_uuid(), kind kind DEFAULT 'order',
               order_no int, body text, created_at timestamp DEFAULT now(), "State" state DEFAULT 'NEW', status boolean,
               retry_at timestamp NOT NULL DEFAULT now(), error varchar(30));
           INSERT INTO outbox (order_no, body) SELECT n % 3, n FROM generate_series(1, 100) AS n;
           UPDATE outbox SET "State" = 'DONE' WHERE pos <= 10; UPDATE outbox SET kind = 'not valid' WHERE pos = 100"#,
    );
    rig.configure(|config| config.outbox_key("time_zone", "'UTC'"));
    rig.set("poll", "columns", r#"{ last_error = "status", status = "State" }"#);
    rig.call(&["init"]).assert_said(4, &["[poll_column_type] … status"]);
    rig.set(
        "poll",
        "columns",
        r#"{ id = "pos", status = "State", next_attempt_at = "retry_at", last_error = "error" }"#,
    );
    rig.set("poll", "statuses", r#"{ pending = "NEW", sent = "DONE" }"#);
    rig.call(&["init"]).assert_said(4, &["[poll_status_invalid] … processing", "[poll_status_invalid] … dead"]);
    rig.set("poll", "statuses", r#"{ pending = "NEW", processing = "NEW", sent = "DONE", dead = "it's dead" }"#);
    rig.set("source", "create", "true");
    rig.set("poll", "order_at_commit", "false");
    rig.start().wait(LIMIT).unwrap().assert_said(4, &["[poll_not_set_up]"]);
    let printed = rig.call(&["init", "--dry-run"]);
    printed.assert_said(0, &[r#"ADD COLUMN "attempt_count""#, "DROP NOT NULL", "UNIQUE INDEX CONCURRENTLY"]);
    rig.sql(&printed.output);
    rig.call(&["init"]).assert_said(0, &["already set up"]);
    let _relay = rig.start_polling();
    rig.wait_for_count(r#""State" = 'NEW'"#, 0);
    rig.wait_for_count(r#""State" = 'it''s dead' AND error LIKE '[topic_name_invalid]%'"#, 1);
    assert_eq!(rig.assert_in_order(11..=99), 0);
}

#[test]
fn debezium_table_gets_an_order_column_and_keeps_its_records() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_debezium", &[]);
    rig.sql(include_str!("../../migrations/0002_outbox.sql"));
    rig.call(&["init"]).assert_said(4, &["[column_missing] … aggregate_id"]);
    rig.configure(|config| config.outbox_key("layout", r#""debezium""#).set("poll.columns", "id", r#""id""#));
    rig.call(&["init"]).assert_said(4, &["[poll_column_type] … id"]);
    rig.configure(|config| config.set("poll.columns", "id", r#""position""#));
    rig.call(&["init", "--with-enqueue"]).assert_success();
    rig.sql("SELECT walpost.enqueue('order', 'k' || n % 2, 'E', to_jsonb(n)) FROM generate_series(1, 50) AS n");
    let _relay = rig.start_polling();
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=50), 0);
    assert!(rig.records().iter().all(|record| record.headers.len() == 1));
}

#[test]
fn rows_from_before_the_status_column_need_a_decision() {
    for (choice, expected) in [("send", 1..=3), ("leave", 3..=3)] {
        let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_older_rows", &[]);
        rig.sql("CREATE TABLE outbox (id bigserial, aggregate_type text, aggregate_id text, event_type text, payload jsonb)");
        rig.write(1, 2, 1);
        rig.call(&["init"])
            .assert_said(4, &["[poll_rows_pending]", "init --older-rows send", "init --older-rows leave"]);
        assert_eq!(rig.value("SELECT to_regnamespace('walpost') IS NULL"), "t");
        rig.call(&["init", "--older-rows", choice]).assert_success();
        rig.write(3, 3, 1);
        rig.call(&["init", "--older-rows", "leave"]).assert_said(0, &["changes nothing"]);
        rig.call(&["run", "--drain"]).assert_success();
        assert_eq!(rig.numbers(), Vec::from_iter(expected));
    }
}

#[test]
fn partitioned_table_is_polled_and_a_constraint_on_the_status_is_reported() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_partitions", &[]);
    rig.sql(
        "CREATE TABLE outbox (id bigserial, aggregate_type text, aggregate_id text, event_type text, payload jsonb, \
             status text DEFAULT 'pending' CONSTRAINT two CHECK (status IN ('pending', 'sent'))) \
         PARTITION BY HASH (id); \
         CREATE TABLE even PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 0); \
         CREATE TABLE odd PARTITION OF outbox FOR VALUES WITH (MODULUS 2, REMAINDER 1)",
    );
    rig.call(&["init"]).assert_said(4, &["[poll_status_invalid] … dead"]);
    rig.sql("ALTER TABLE outbox DROP CONSTRAINT two");
    rig.init();
    rig.write(1, 500, 3);
    rig.sql("UPDATE outbox SET aggregate_id = NULL, payload = to_jsonb(id) WHERE id = 500");
    let _relay = rig.start_polling();
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=500), 0);
}

#[test]
fn settings_that_would_miss_or_damage_rows_are_reported() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_hazards", &[]);
    rig.sql(
        "CREATE TABLE outbox (id serial, aggregate_type text, aggregate_id text, payload jsonb, status text); \
         CREATE TABLE child () INHERITS (outbox)",
    );
    rig.call(&["init", "--dry-run"]).assert_said(0, &["SET DEFAULT 'pending'", "[outbox_inheritance_child]"]);
    rig.sql("ALTER TABLE outbox ALTER status SET DEFAULT 'NEW'");
    rig.call(&["init"]).assert_said(0, &["[poll_status_default] … NEW"]);
    rig.set("poll.columns", "last_error", r#""aggregate_id""#);
    rig.call(&["init"]).assert_said(4, &["[config_conflict] … aggregate_id"]);
}
