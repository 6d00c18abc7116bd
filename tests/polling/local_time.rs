//! Columns of type `timestamp` that hold local time.

use walpost_postgres::poll::time::latest_local_time;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, Rig, eventually};

const LOCAL_TABLE: &str = "CREATE TABLE outbox (id bigserial PRIMARY KEY, message_id uuid DEFAULT gen_random_uuid(), \
     aggregate_type text, aggregate_id text, event_type text, payload jsonb, occurred_at timestamp DEFAULT now(), \
     next_attempt_at timestamp DEFAULT now(), sent_at timestamp)";

fn set_database_zone(rig: &Rig, zone: &str) {
    rig.sql(&format!("ALTER DATABASE {} SET TimeZone = '{zone}'", rig.database.name()));
}

#[test]
#[ignore = "slow: repeats its scenario in several time zones"]
fn poll_mode_reads_and_writes_local_time_east_and_west_of_utc() {
    for (label, zone, ordering) in [("poll_east", "Asia/Kolkata", "key"), ("poll_west", "America/Denver", "none")] {
        let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), label, &[]);
        set_database_zone(&rig, zone);
        rig.set("poll", "ordering", &format!("{ordering:?}"));
        rig.sql(LOCAL_TABLE);
        let warning = ["[time_zone_unset]", zone, "time_zone =", "next_attempt_at", "occurred_at", "sent_at"];
        rig.call(&["init", "--with-enqueue"]).assert_said(0, &warning);
        rig.call(&["check"]).assert_said(0, &warning);
        rig.configure(|config| config.outbox_key("time_zone", &format!("{zone:?}")));
        rig.call(&["check"]).assert_said(0, &["[enqueue_time_zone]"]);
        let init = rig.call(&["init", "--with-enqueue"]);
        assert!(!init.output.contains("time_zone"), "{}", init.output);

        rig.write(1, 2, 2);
        rig.sql(
            "UPDATE outbox SET headers = '[1]' WHERE id = 2; \
             SELECT walpost.enqueue('order', 'later', 'E', '3', not_before => now() + interval '20 minutes')",
        );
        let status: serde_json::Value = serde_json::from_str(&rig.call(&["status", "--json"]).output).unwrap();
        assert_eq!((&status["poll"]["pending"], &status["poll"]["scheduled"]), (&2.into(), &1.into()), "{status}");
        let _relay = rig.start_polling();
        rig.wait_for_count("status = 'sent' AND sent_at BETWEEN now() - interval '10 minutes' AND now()", 1);
        rig.wait_for_count("status = 'dead'", 1);
        rig.wait_for_count("status = 'pending' AND next_attempt_at > now()", 1);
        let written = "SELECT floor(extract(epoch FROM occurred_at::timestamptz) * 1000) FROM outbox WHERE id = 1";
        let timestamps: Vec<_> = rig.records().iter().map(|record| record.timestamp_ms.unwrap().to_string()).collect();
        assert_eq!(timestamps, [rig.value(written)]);

        assert!(rig.call(&["dlq", "list", "--since", "10m"]).output.says("[headers_invalid]"));
        assert!(!rig.call(&["dlq", "list", "--until", "10m"]).output.says("[headers_invalid]"));
        rig.call(&["prune", "--older-than", "1h", "--yes"]).assert_success();
        rig.wait_for_count("status = 'sent'", 1);
        rig.sql("UPDATE outbox SET occurred_at = now() - interval '3 hours', sent_at = now() - interval '3 hours'");
        rig.call(&["prune", "--older-than", "1h", "--yes"]).assert_said(0, &["removed 1 row"]);
    }
}

#[test]
fn retry_is_scheduled_in_local_time() {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), "poll_local_retry", &[]);
    set_database_zone(&rig, "Asia/Kolkata");
    rig.configure(|config| config.outbox_key("time_zone", r#""Asia/Kolkata""#));
    rig.set("sink.kafka", "topic.metadata.propagation.max.ms", "100");
    rig.sql(LOCAL_TABLE);
    rig.init();
    rig.sql("INSERT INTO outbox (aggregate_type, aggregate_id) VALUES ('no_topic', 'k')");
    let _relay = rig.start_polling();
    rig.wait_for_count("attempt_count > 0 AND abs(extract(epoch FROM next_attempt_at - localtimestamp)) < 600", 1);
}

#[test]
fn time_that_was_due_stays_due_after_the_clocks_are_set_back() {
    let rig = Rig::empty("poll_fold");
    for (clock, latest) in [
        ("2026-10-25 00:59:00Z", "2026-10-25 02:59:00"),
        ("2026-10-25 01:00:00Z", "2026-10-25 02:59:59.999999"),
        ("2026-10-25 01:50:00Z", "2026-10-25 02:59:59.999999"),
        ("2026-10-25 02:00:01Z", "2026-10-25 03:00:01"),
        ("2026-03-29 01:00:00Z", "2026-03-29 03:00:00"),
    ] {
        let query = latest_local_time("'Europe/Berlin'", &format!("timestamptz '{clock}'"));
        assert_eq!(rig.value(&format!("SELECT {query}")), latest, "{clock}");
    }
}

/// Returns a rig in WAL mode whose record timestamp comes from a `timestamp` column.
fn streaming_rig(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.sql(
        "CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', aggregateid text, \
         payload text, created_at timestamp DEFAULT now())",
    );
    let topic = rig.topic("order");
    shared_kafka().create_topic(&topic, 1).unwrap();
    let router = [("table.field.event.timestamp", "created_at"), ("route.topic.replacement", &topic)];
    rig.configure(|config| config.outbox("public.outbox", &router));
    rig
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn record_timestamp_of_wal_mode_changes_only_with_the_key() {
    const NOON_UTC: i64 = 1_751_371_200_000;
    let mut rig = streaming_rig("wal_local");
    set_database_zone(&rig, "Europe/Berlin");
    rig.init();
    let publish = |rig: &Rig, count: usize| {
        let relay = rig.start_streaming();
        rig.sql("INSERT INTO outbox (created_at) VALUES ('2025-07-01 12:00')");
        eventually("the record", || rig.consumer().read_to_end(LIMIT).unwrap().len() == count);
        relay.stop(LIMIT).unwrap().assert_success();
        rig.consumer().read_to_end(LIMIT).unwrap()[count - 1].timestamp_ms
    };
    assert_eq!(publish(&rig, 1), Some(NOON_UTC));
    rig.configure(|config| config.outbox_key("time_zone", r#""Europe/Berlin""#));
    assert_eq!(publish(&rig, 2), Some(NOON_UTC - 2 * 3_600_000));
}

/// Leaves a relay as an earlier release has set it up, without `time_zone`.
fn publish_before_the_question(rig: &mut Rig) {
    let without_zone = rig.config.clone();
    rig.configure(|config| config.outbox_key("time_zone", r#""UTC""#));
    rig.init();
    rig.catch_up();
    rig.configure(|_| without_zone);
}

#[test]
fn a_published_relay_without_a_zone_is_warned_about_that_of_a_writing_role() {
    let mut rig = streaming_rig("wal_local_warning");
    let role = rig.database.name().to_owned();
    set_database_zone(&rig, "UTC");
    rig.sql(&format!("CREATE ROLE {role}; ALTER ROLE {role} SET TimeZone = 'Europe/London'"));
    rig.call(&["init"]).assert_said(4, &["[time_zone_unset] … created_at"]);
    publish_before_the_question(&mut rig);
    assert!(!rig.call(&["init"]).output.contains("time_zone_unset"));
    rig.sql(&format!("GRANT INSERT ON outbox TO {role}"));
    for command in ["init", "check"] {
        rig.call(&[command]).assert_said(0, &["[time_zone_unset] … Europe/London … created_at"]);
    }
    rig.start().wait_for_log("[time_zone_unset]", LIMIT).unwrap();
    rig.configure(|config| config.outbox_key("time_zone", r#""UTC""#));
    assert!(!rig.call(&["check"]).output.contains("time_zone_unset"));
}

#[test]
fn config_new_writes_the_zone_and_the_due_column() {
    let rig = streaming_rig("new_local");
    // Debian 13 has the old name only in the package `tzdata-legacy`.
    let zone = rig.value("SELECT min(name) FROM pg_timezone_names WHERE name IN ('CET', 'Europe/Brussels')");
    set_database_zone(&rig, &zone);
    let generate = || {
        let arguments = ["config", "new", "--poll", "--url", &rig.database.url()];
        let output = std::process::Command::new(rig.walpost.program()).args(arguments).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    let file = generate();
    assert!(file.contains("time_zone = \"Europe/Brussels\"") && file.contains("due_column = \"due_at\""), "{file}");
    rig.walpost.configure_as(&file.replace("\"decide.", "# ")).unwrap();
    rig.call(&["config", "check"]).assert_success();
    rig.sql("ALTER TABLE outbox ALTER created_at SET DEFAULT now() AT TIME ZONE 'utc'");
    assert!(generate().contains("time_zone = \"UTC\""));
}
