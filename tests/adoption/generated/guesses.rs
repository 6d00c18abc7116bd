//! Tables that no library defines.

use walpost_testkit::servers::{Postgres, shared_kafka};

use super::{generate, polled, streamed, values};
use crate::rig::{LIMIT, Rig, eventually};

/// Creates an outbox with these further columns, and a row for each of their values. The payloads count from 1.
fn create(rig: &Rig, columns: &str, rows: &[&str]) {
    let rows =
        rows.iter().zip(1..).map(|(row, n)| format!("INSERT INTO outbox VALUES (DEFAULT, 't', 'k', '{n}', {row});"));
    rig.sql(&format!(
        "DROP TABLE IF EXISTS outbox;
         CREATE TABLE outbox (id bigserial PRIMARY KEY, topic text, aggregate_id text, payload text, {columns}); {}",
        rows.collect::<String>()
    ));
}

#[test]
fn backfill_selects_the_unpublished_rows_of_each_kind_of_status() {
    let rig = Rig::empty("new_where");
    rig.sql("CREATE TYPE phase AS ENUM ('New', 'Done', 'Failed')");
    for (columns, rows, expected) in [
        ("status text NOT NULL DEFAULT 'PENDING'", &["'PUBLISHED'", "'PENDING'", "'FAILED'"][..], "2 3"),
        ("status char(10)", &["'sent'", "NULL", "'new'", "'cancelled'"], "2 3"),
        ("status text", &["'PENDING'"], "1"),
        ("state phase", &["'Done'", "'New'"], "2"),
        ("is_processed boolean", &["true", "false", "NULL"], "2 3"),
        ("pending boolean", &["false", "true"], "2"),
        ("published smallint DEFAULT 0", &["1", "0"], "2"),
        ("processed char(1)", &["'Y'", "'N'"], "2"),
        (r#""ProcessedOnUtc" timestamptz"#, &["now()", "NULL"], "2"),
        ("published_at bigint", &["1700000000000", "NULL", "0"], "2 3"),
        ("status int, processed_at timestamptz", &["2, now()", "1, NULL"], "2"),
        ("sent_at timestamptz DEFAULT now(), dispatched boolean", &["now(), true", "now(), false"], "2"),
    ] {
        create(&rig, columns, rows);
        let generated = generate(&rig, &["--backfill"]);
        generated.assert_decisions(&rig, &[]);
        let condition = generated.file.lines().find_map(|line| line.strip_prefix("where = ")).expect(columns);
        let condition = condition[1..condition.len() - 1].replace("\\\"", "\"");
        let query = format!("SELECT string_agg(payload, ' ' ORDER BY id) FROM outbox WHERE {condition}");
        assert_eq!(rig.value(&query), expected, "{columns}: {condition}");
    }
}

#[test]
fn an_unclear_status_needs_a_decision() {
    let rig = Rig::empty("new_unclear");
    for (columns, rows, in_poll_mode) in [
        ("status int", &["1", "2"][..], "statuses"),
        ("status text", &["'SENT'", "'X'"], "statuses"),
        ("status text", &[], "statuses"),
        ("in_kafka boolean", &["true"], "status"),
    ] {
        create(&rig, columns, rows);
        generate(&rig, &["--backfill"]).assert_decisions(&rig, &["where"]);
        generate(&rig, &["--poll"]).assert_decisions(&rig, &[in_poll_mode]);
        generate(&rig, &[]).assert_decisions(&rig, &[]);
    }
    create(&rig, "status text", &["'SENT'"]);
    generate(&rig, &["--poll"]).assert_decisions(&rig, &["statuses"]);
    create(&rig, "status text CHECK (status IN ('NEW', 'SENT'))", &[]);
    generate(&rig, &["--poll"]).assert_decisions(&rig, &["statuses"]);
}

#[test]
fn poll_mode_publishes_only_the_unsent_rows() {
    for (columns, rows) in [
        ("status varchar(20) NOT NULL, last_error jsonb", ["'SENT'", "'PENDING'"]),
        ("published boolean NOT NULL DEFAULT false", ["true", "false"]),
        ("sent_at timestamptz, status int", ["now(), 7", "NULL, 3"]),
    ] {
        let rig = Rig::empty("new_poll");
        create(&rig, columns, &rows);
        let generated = generate(&rig, &["--poll"]);
        generated.assert_decisions(&rig, &[]);
        generated.init(&rig);
        assert_eq!(values(&polled(&rig, 1)), ["2"], "{columns}");
    }
}

#[test]
fn types_and_values_correct_the_names() {
    let rig = Rig::empty("new_values");
    rig.sql(
        r#"CREATE TABLE outbox (event_id int, id uuid PRIMARY KEY DEFAULT gen_random_uuid(), aggregate_id text,
               record_key text, record_type text, destination text, message text, event text, headers text,
               metadata jsonb, "OccurredOnUtc" timestamptz DEFAULT clock_timestamp());
           INSERT INTO outbox (event_id, record_key, record_type, destination, message, event, headers, metadata)
           SELECT 7, 'k', 'Placed', '/topic/orders.v1', 'no error', '{"secret": ' || n || '}', 'a=b', '{"h": "v"}'
           FROM generate_series(1, 2) AS n"#,
    );
    let generated = generate(&rig, &["--backfill"]);
    generated.assert_decisions(&rig, &[]);
    generated.assert_has(&[r#""table.field.event.id" = "id""#, r#"order_by = "OccurredOnUtc""#]);
    assert!(generated.log.contains("orders.v1"), "{}", generated.log);
    assert!(!format!("{generated:?}").contains("secret"));
    generated.init(&rig);
    let records = streamed(&rig);
    assert_eq!(values(&records), [r#"{"secret": 1}"#, r#"{"secret": 2}"#]);
    let record = &records[0];
    assert_eq!((record.topic.as_str(), record.key_text().as_str()), ("orders.v1", "k"));
    assert_eq!((record.header("eventType"), record.header("h")), (Some("Placed"), Some("v")));
}

#[test]
fn a_failed_guess_still_gives_a_file() {
    let rig = Rig::empty("new_decide");
    for (columns, row, expected) in [
        ("id int", "1", &["payload"][..]),
        ("a jsonb, b jsonb", "'{}', '{}'", &["id", "payload"]),
        ("id int, payload oid", "1, 1", &["payload"]),
        ("id int, payload text, aggregate_type text", "1, 'p', 'Shop::Order'", &["topic"]),
        ("id int, payload text, topic text", r"1, 'p', E'a\n[sink]\u001b\u202e'", &["topic"]),
        ("id int, \"${env:HOME}\" jsonb", "1, '{}'", &["payload"]),
        ("id int, \"do\"\"c\n\u{202e}\" jsonb", "1, '{}'", &[]),
    ] {
        rig.sql(&format!(
            "DROP TABLE IF EXISTS outbox; CREATE TABLE outbox ({columns}); INSERT INTO outbox VALUES ({row})"
        ));
        let generated = generate(&rig, &[]);
        generated.assert_decisions(&rig, expected);
        assert!(!(generated.file + &generated.log).contains(['\u{1b}', '\u{202e}']), "{columns}");
    }
}

#[test]
fn poll_mode_is_chosen_without_logical_wal() {
    let postgres = Postgres::builder().setting("wal_level", "replica").start().unwrap();
    let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "new_replica");
    create(&rig, "processed_at timestamptz", &["now()", "NULL"]);
    rig.configure(|config| config.outbox("public.outbox", &[]).stdout().set("source", "create", "true"));
    for command in ["check", "init", "run"] {
        let ended = rig.call(&[command]);
        assert!((ended.output + &ended.log).contains("config new --poll"), "{command}: {}", ended.log);
    }
    let generated = generate(&rig, &["--backfill"]);
    assert!(generated.log.contains("[poll_mode_chosen]"), "{}", generated.log);
    generated.assert_decisions(&rig, &[]);
    generated.init(&rig);
    assert_eq!(values(&polled(&rig, 1)), ["2"]);
}

#[test]
fn columns_that_disagree_about_the_published_rows_need_a_decision() {
    let rig = Rig::empty("new_rivals");
    for (columns, rows, proposed) in [
        ("status text, published boolean", &["'COMPLETED', false", "'PENDING', true"][..], "published"),
        ("status text, published boolean", &["'COMPLETED', true", "'PENDING', false"], "published"),
        ("status text CHECK (status IN ('NEW', 'DONE', 'FAILED')), published boolean", &[], "published"),
        ("status text, published_at timestamptz", &["'DELIVERED', NULL", "'NEW', now()"], "published_at"),
        ("status text, sent_at timestamptz", &["'CANCELLED', NULL", "'PENDING', NULL"], "status"),
        ("status text, sent_at timestamptz", &["'COMPLETED', NULL", "'PENDING', NULL"], "status"),
        ("completed boolean, published_at timestamptz", &["true, NULL"], "completed"),
    ] {
        create(&rig, columns, rows);
        let generated = generate(&rig, &["--poll"]);
        generated.assert_decisions(&rig, &["status"]);
        generated.assert_has(&[&format!("status = \"{proposed}\"")]);
        generate(&rig, &["--backfill"]).assert_decisions(&rig, &["where"]);
    }
    for (columns, rows) in [
        ("status text, sent_at timestamptz", ["'SENT', now()", "'PENDING', NULL"]),
        ("published boolean, published_at timestamptz", ["true, now()", "false, NULL"]),
    ] {
        create(&rig, columns, &rows);
        generate(&rig, &["--poll"]).assert_decisions(&rig, &[]);
    }
}

#[test]
fn scheduled_cancelled_and_falsely_marked_rows_need_a_decision() {
    let rig = Rig::empty("new_conventions");
    for (column, row, decisions) in [
        ("available_at", "NULL, now() + '1 hour'", &["rows"][..]),
        ("available_at", "NULL, now() - interval '1 hour'", &[]),
        ("next_attempt_at", "NULL, now() + '1 hour'", &["rows"]),
        ("cancelled_at", "NULL, now()", &["rows"]),
        ("cancelled_at", "NULL, NULL", &[]),
        ("created_at", "'0001-01-01', now()", &["rows"]),
        ("created_at", "now(), now()", &["rows"]),
    ] {
        create(&rig, &format!("processed_at timestamptz, {column} timestamptz"), &[row]);
        generate(&rig, &["--poll"]).assert_decisions(&rig, decisions);
    }
}

#[test]
fn added_columns_work_for_a_row_that_fails() {
    let rig = Rig::empty("new_added");
    rig.sql(
        "CREATE TABLE outbox (id uuid PRIMARY KEY DEFAULT gen_random_uuid(),
                              topic text, aggregate_id text, payload text)",
    );
    let generated = generate(&rig, &["--poll"]);
    generated.assert_has(&[r#"id = "walpost_id""#]);
    generated.init(&rig);
    rig.sql("INSERT INTO outbox (topic, aggregate_id, payload) VALUES ('a b', 'k', '1'), ('a b', 'k', '2')");
    let relay = rig.start();
    let blocking = "SELECT count(*) FROM outbox WHERE status = 'dead' OR next_attempt_at = 'infinity'";
    eventually("a dead and a parked row", || rig.value(blocking) == "2");
    rig.sql("UPDATE outbox SET topic = 't'");
    rig.call(&["dlq", "replay", "--key", "k", "--yes"]).assert_success();
    assert_eq!(values(&relay.wait_for_output(2, LIMIT).unwrap()), ["1", "2"]);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_said(0, &["removed 2 rows"]);
}
