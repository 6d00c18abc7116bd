//! What one instance publishes, and in which order.

use std::time::Instant;

use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::{Polling, metric, number_of};
use crate::support::rig::{LIMIT, eventually, while_locked};

#[test]
fn default_router_publishes_the_columns_of_the_reference_table() {
    let rig = Polling::ready("poll_defaults");
    rig.sql(
        r#"INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, headers, correlation_id, occurred_at)
           VALUES ('order', 'ö''\1', 'Placed', '{"a": "x\ty"}', '{"sequence": 4}', 'c-1', now() - interval '1 hour')"#,
    );
    let relay = rig.start_polling();
    rig.wait_for_count("status = 'sent' AND sent_at IS NOT NULL AND attempt_count = 0", 1);
    let [record] = &rig.records()[..] else { panic!("expected one record") };
    assert_eq!((record.key_text(), record.value_text()), (r"ö'\1".to_owned(), r#"{"a": "x\ty"}"#.to_owned()));
    let occurred_at = rig.value("SELECT floor(extract(epoch FROM occurred_at) * 1000) FROM outbox");
    assert_eq!(record.timestamp_ms, Some(occurred_at.parse().unwrap()));
    let headers: Vec<_> = record.headers.iter().map(|(name, _)| (name.as_str(), record.header(name))).collect();
    let id = rig.value("SELECT message_id FROM outbox");
    let expected = [
        ("id", Some(id.as_str())),
        ("event_type", Some("Placed")),
        ("schema_version", Some("1")),
        ("correlation_id", Some("c-1")),
        ("causation_id", None),
        ("sequence", Some("4")),
    ];
    assert_eq!(headers, expected);
    let labels = [("outbox", "public.outbox"), ("topic", record.topic.as_str())];
    eventually("the event to be counted", || metric(&relay, "walpost_events_total", &labels) == Some(1.0));
    assert_eq!(metric(&relay, "walpost_poll_leases", &[]), Some(16.0));
    assert_eq!(metric(&relay, "walpost_watermark_position_bytes", &[]), None);
    // The check of the first login notices a delivery only every half second.
    crate::support::telemetry::wait_until_ready(&relay);
    relay.stop(LIMIT).unwrap().assert_success();
    assert_eq!(rig.value("SELECT count(owner) FROM walpost.lease"), "0");
}

#[test]
fn row_that_commits_late_is_published() {
    let rig = Polling::ready("poll_late");
    let _relay = rig.start_polling();
    let insert =
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', 'k0', 'E', '1')";
    let rolled_back = insert.replace("'1'", "'-1'");
    std::thread::scope(|scope| {
        while_locked(&rig.database, &format!("{rolled_back}; SELECT pg_advisory_xact_lock(1)"), || {
            scope.spawn(|| rig.sql(&format!("BEGIN; {insert}; SELECT pg_advisory_xact_lock(1); COMMIT")));
            eventually("the late insert", || rig.value("SELECT last_value FROM outbox_id_seq") == "2");
            rig.write(2, 50, 1);
            rig.wait_for_count("status = 'sent'", 49);
        });
    });
    rig.wait_for_count("status = 'sent'", 50);
    assert_eq!(rig.records().iter().map(number_of).collect::<Vec<_>>(), (2..=50).chain([1]).collect::<Vec<_>>());
}

#[test]
fn scheduled_row_blocks_nothing_and_takes_its_place_when_due() {
    let rig = Polling::ready("poll_scheduled");
    rig.write(1, 3, 1);
    rig.sql("UPDATE outbox SET next_attempt_at = now() + interval '1 hour' WHERE id = 2");
    let relay = rig.start_polling();
    rig.wait_for_count("status = 'sent'", 2);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.write(4, 5, 1);
    rig.sql("UPDATE outbox SET next_attempt_at = now() + interval '1 second' WHERE id = 2; SELECT pg_sleep(1)");
    let _relay = rig.start_polling();
    rig.wait_until_all_sent();
    assert_eq!(rig.records().iter().map(number_of).collect::<Vec<_>>(), [1, 3, 2, 4, 5]);
}

#[test]
fn backlog_of_due_rows_is_published_in_id_order_whatever_their_times() {
    let rig = Polling::ready("poll_due");
    rig.write(1, 12_000, 2);
    rig.sql("UPDATE outbox SET next_attempt_at = now() - id * interval '1 second' WHERE id % 7 > 0");
    let _relay = rig.start_polling();
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=12_000), 0);
}

#[test]
fn row_that_became_due_while_the_read_waited_is_not_overtaken() {
    let rig = Polling::ready("poll_clock");
    let _relay = rig.start_polling();
    // The read starts its transaction, waits for the lock, and only then takes its snapshot.
    rig.sql(
        "BEGIN; LOCK outbox; SELECT pg_sleep(1); \
         INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, next_attempt_at) \
         VALUES ('order', 'k', 'E', '1', clock_timestamp()), ('order', 'k', 'E', '2', NULL); COMMIT",
    );
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=2), 0);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn work_is_linear_in_the_backlog_whatever_the_statistics_say() {
    const SENT: i64 = 40_000;
    const BACKLOG: i64 = 8_000;
    for (label, analyzes_backlog) in [("poll_plan_empty", false), ("poll_plan_full", true)] {
        let mut rig = Polling::ready(label);
        rig.sql("DELETE FROM walpost.destination");
        rig.configure(|config| config.stdout().set("sink", "type", r#""null""#).set("poll", "batch_rows", "100"));
        rig.sql(&format!(
            "ALTER TABLE outbox SET (autovacuum_enabled = off); CREATE INDEX ON outbox (status); \
             INSERT INTO outbox (aggregate_type, aggregate_id, event_type, status) \
             SELECT 'order', 'k' || n % 10, 'E', 'sent' FROM generate_series(1, {SENT}) AS n; ANALYZE outbox"
        ));
        rig.write(1, BACKLOG, 10);
        // One dead row makes each read look for blocked rows.
        rig.sql("UPDATE outbox SET status = 'dead', aggregate_id = 'other' WHERE id = 1");
        rig.sql(if analyzes_backlog { "ANALYZE outbox" } else { "" });
        let statistic = |sum: &str| -> i64 {
            let sessions = "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database()";
            eventually("the other sessions to report", || rig.value(sessions) == "1");
            rig.value(&format!("SELECT {sum} FROM pg_stat_user_tables WHERE relname = 'outbox'")).parse().unwrap()
        };
        let scanned_before = statistic("seq_tup_read");
        let fetched_before = statistic("idx_tup_fetch");
        let started_at = Instant::now();
        let relay = rig.start_polling();
        eventually("the drain", || metric(&relay, "walpost_delivered_records_total", &[]) == Some(8000.0));
        relay.stop(LIMIT).unwrap().assert_success();
        // The relay counts the pending rows again every two seconds, and half of them are left on average.
        let recounted = i64::try_from(started_at.elapsed().as_secs() / 2).unwrap() * BACKLOG / 2;
        eventually("the statistics", || statistic("n_tup_upd") > BACKLOG);
        let fetched = statistic("idx_tup_fetch") - fetched_before;
        assert!((2 * BACKLOG..4 * BACKLOG + recounted).contains(&fetched), "{label}: {fetched} rows were fetched");
        // The search for unlisted statuses samples a fixed number of pages, which is all of this small table.
        let scanned = statistic("seq_tup_read") - scanned_before;
        assert!(scanned < SENT + 2 * BACKLOG, "{label}: {scanned} rows were scanned");
    }
}

#[test]
fn unordered_instances_claim_each_row_once_and_take_over_expired_claims() {
    let mut rig = Polling::ready("poll_unordered");
    rig.set("poll", "ordering", r#""none""#);
    rig.set("poll", "after_publish", r#""delete""#);
    rig.set("poll", "lease_ms", "120000");
    rig.write(1, 4, 1);
    rig.sql(
        "UPDATE outbox SET status = 'processing', claim_token = 1, next_attempt_at = now() WHERE id = 1; \
         UPDATE outbox SET status = 'processing', claim_token = 1, next_attempt_at = '2999-01-01' WHERE id = 2; \
         UPDATE outbox SET headers = '[1]' WHERE id = 3",
    );
    let _relays = [rig.start_polling(), rig.start_polling()];
    rig.write(5, 5000, 1);
    rig.wait_for_count("true", 2);
    assert_eq!(rig.sql("SELECT id, status FROM outbox ORDER BY id"), [["2", "processing"], ["3", "dead"]]);
    let mut numbers: Vec<_> = rig.records().iter().map(number_of).collect();
    numbers.sort_unstable();
    assert_eq!(numbers, [1].into_iter().chain(4..=5000).collect::<Vec<_>>());
}

#[test]
fn changed_column_type_applies_to_the_next_row() {
    let rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_alter", &[]);
    rig.call(&["init", "--with-outbox"]).assert_success();
    let relay = rig.start_polling();
    rig.write(1, 1, 1);
    rig.wait_until_all_sent();
    rig.sql(
        "ALTER TABLE outbox ALTER payload TYPE bytea USING convert_to(payload::text, 'UTF8'), DROP causation_id; \
         INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', 'k0', 'E', '2')",
    );
    rig.wait_until_all_sent();
    rig.sql(
        "ALTER TABLE outbox ALTER payload TYPE text USING convert_from(payload, 'UTF8'); \
         INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('order', 'k0', 'E', '3')",
    );
    rig.wait_until_all_sent();
    assert_eq!(rig.assert_in_order(1..=3), 0);
    relay.stop(LIMIT).unwrap().assert_success();
}
