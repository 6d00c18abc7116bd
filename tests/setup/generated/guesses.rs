//! Tables that no library defines.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, shared_kafka};

use crate::support::generated::{generate, polled, streamed, values};
use crate::support::rig::{LIMIT, Rig, eventually};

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
fn backfill_proposes_the_unpublished_rows_of_each_kind_of_status() {
    let rig = Rig::empty("new_where");
    rig.sql("CREATE TYPE phase AS ENUM ('New', 'Done', 'Failed')");
    for (columns, rows, expected) in [
        ("status text NOT NULL DEFAULT 'PENDING'", &["'PUBLISHED'", "'PENDING'", "'FAILED'"][..], "2 3"),
        ("status char(10)", &["'sent'", "NULL", "'new'", "'cancelled'"], "2 3"),
        ("state phase", &["'Done'", "'New'"], "2"),
        ("is_processed boolean", &["true", "false", "NULL"], "2 3"),
        ("published smallint DEFAULT 0", &["1", "0"], "2"),
        ("processed char(1)", &["'Y'", "'N'"], "2"),
        (r#""ProcessedOnUtc" timestamptz"#, &["now()", "NULL"], "2"),
        ("status int, processed_at timestamptz", &["2, now()", "1, NULL"], "2"),
        ("sent_at timestamptz DEFAULT now(), dispatched boolean", &["now(), true", "now(), false"], "2"),
    ] {
        create(&rig, columns, rows);
        let generated = generate(&rig, &["--backfill"]);
        generated.assert_decisions(&rig, &["where"]);
        let condition = generated.file.lines().find_map(|line| line.strip_prefix("where = ")).expect(columns);
        let condition = condition[1..condition.len() - 1].replace("\\\"", "\"");
        let query = format!("SELECT string_agg(payload, ' ' ORDER BY id) FROM outbox WHERE {condition}");
        assert_eq!(rig.value(&query), expected, "{columns}: {condition}");
    }
}

#[test]
fn existing_rows_always_need_a_decision_with_its_consequences() {
    let rig = Rig::empty("new_consequences");
    let old = "'2020-01-02 12:00'";
    for (columns, rows, going_out, published) in [
        // The application sets the time itself.
        ("published_at timestamptz", &["now()", "now()"][..], "0 of 2", 2),
        ("published_at timestamptz", &[], "0 of 0", 0),
        (
            "created_at timestamp, processed_at timestamptz, attempts int",
            &[&format!("{old}, NULL, 10"), "now(), now(), 1", "now(), NULL, 0"],
            r#"2 of 3, the oldest with "created_at" = 2020-01-02 12:00:00"#,
            1,
        ),
        ("status text", &["'NEW'", "'DONE'", "'DONE'"], r#"1 of 3, the oldest with "id" = 1"#, 2),
        ("status text, published boolean", &["'COMPLETED', false", "'PENDING', true"], "1 of 2", 1),
        ("in_kafka boolean", &["true", "false"], "2 of 2", 0),
    ] {
        create(&rig, columns, rows);
        for (option, subject, fate) in
            [("--poll", "status", "could be pruned"), ("--backfill", "where", "are never sent")]
        {
            let generated = generate(&rig, &[option]);
            generated.assert_decisions(&rig, &[subject]);
            let is_counted = generated.log.says(&format!("go out now: {going_out} … {fate}: {published}."));
            assert!(is_counted, "{columns}: {}", generated.log);
        }
        generate(&rig, &[]).assert_decisions(&rig, &[]);
    }
    create(
        &rig,
        "status text, next_attempt_at timestamptz",
        &["'NEW', now() + '1 day'", "'FAILED', NULL", "'X', NULL"],
    );
    let log = generate(&rig, &["--poll"]).log;
    assert!(log.says("0 of 3 … their keys: 1 … ignores: 2."), "{log}");
    assert!(log.says("DECIDE other_statuses … X"), "{log}");
    rig.sql(&format!("ALTER DATABASE {} SET TimeZone = 'Asia/Tokyo'", rig.database.name()));
    let due = "now() AT TIME ZONE 'Asia/Tokyo'";
    create(&rig, "status text, next_attempt_at timestamp", &[&format!("'NEW', {due}"), "'IN_PROGRESS', NULL"]);
    assert!(generate(&rig, &["--poll"]).log.contains("2 of 2"));
    create(&rig, "status text CHECK (status IN ('NEW', 'SENT'))", &[]);
    generate(&rig, &["--poll"]).assert_decisions(&rig, &["status", "statuses"]);
}

#[test]
fn every_unused_column_is_listed() {
    let rig = Rig::empty("new_unused");
    let names: Vec<String> = (0..30).map(|number| format!("\"extra_{number}\"")).collect();
    create(&rig, &(names.join(" int, ") + " int"), &[]);
    let generated = generate(&rig, &[]);
    generated.assert_has(&names.iter().map(String::as_str).collect::<Vec<_>>());
    assert!(!generated.file.contains("[poll") && !generated.file.contains("[outbox.router]"), "{}", generated.file);
    generate(&rig, &["--sink", "stdout"]).assert_decisions(&rig, &["sink"]);
}

#[test]
fn walposts_own_table_needs_no_decision_and_keeps_its_headers() {
    for option in ["--poll", "--backfill"] {
        let rig = Rig::empty("new_own");
        rig.sql(include_str!("../../../migrations/0009_polling_outbox.sql"));
        rig.sql(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, correlation_id, causation_id, status)
             VALUES ('order', '7', 'Placed', '1', 'a', 'b', 'sent'), ('order', '7', 'Paid', '2', 'c', 'd', 'pending')",
        );
        let generated = generate(&rig, &[option]);
        generated.assert_decisions(&rig, &[]);
        generated.init(&rig);
        let records = rig.call(&["run", "--drain"]).records().unwrap();
        assert_eq!(values(&records), ["2"]);
        let headers =
            ["event_type", "schema_version", "correlation_id", "causation_id"].map(|name| records[0].header(name));
        assert_eq!(headers, ["Paid", "1", "c", "d"].map(Some));
        rig.sql("ALTER TABLE outbox DROP CONSTRAINT outbox_status_check; UPDATE outbox SET status = 'NEW'");
        assert!(!generate(&rig, &[option]).decisions().is_empty());
    }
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
        generated.assert_decisions(&rig, &["status"]);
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
    generated.assert_decisions(&rig, &["where"]);
    generated.assert_has(&[r#"id_column = "id""#, r#"order_by = "OccurredOnUtc""#]);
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
        ("id int, \"${env:HOME}\" jsonb", "1, '{}'", &[]),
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
    generated.assert_decisions(&rig, &["status"]);
    generated.init(&rig);
    assert_eq!(values(&polled(&rig, 1)), ["2"]);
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

#[test]
fn wal_mode_asks_about_a_column_that_would_delay_a_row() {
    let rig = Rig::empty("new_delay");
    create(&rig, "deliver_after timestamptz", &["now()"]);
    let generated = generate(&rig, &[]);
    assert_eq!(generated.decisions(), ["ignored_columns"]);
    generated.assert_has(&[r#"ignored_columns = ["deliver_after"]"#]);
    create(&rig, "source text", &["'shop'"]);
    assert_eq!(generate(&rig, &[]).decisions(), [""; 0]);
}

#[test]
fn routing_key_selects_the_topic() {
    let rig = Rig::empty("new_routing_key");
    rig.sql("CREATE TABLE outbox (id bigserial PRIMARY KEY, routing_key text, aggregate_id text, payload text)");
    let generated = generate(&rig, &[]);
    generated.assert_has(&["route_column = \"routing_key\"", "\"routing_key\" selects the topic"]);
}
