//! The metrics, log lines, traces, rate limit and guard in poll mode.

use std::time::{Duration, Instant};

use serde_json::json;
use walpost_testkit::relay::Says as _;

use crate::support::event_log::event_fields;
use crate::support::polling::Polling;
use crate::support::rig::{eventually, while_locked};
use crate::support::telemetry::{value, wait_for_status, wait_for_value};

#[test]
#[ignore = "slow: waits for a backlog to age"]
fn backlog_behind_a_rate_limit_shows_in_the_metrics_and_the_guard() {
    let mut rig = Polling::ready("poll_backlog");
    rig.set("limits", "events_per_second", "5");
    rig.set("guard", "max_pending_rows", "10000");
    rig.write(1, 2000, 50);
    rig.sql("UPDATE outbox SET occurred_at = now() - interval '2 hours'");
    rig.sql("SELECT walpost.enqueue('order', 'k', 'E', '0', not_before => '2999-01-01') FROM generate_series(1, 5000)");
    let (started, relay) = (Instant::now(), rig.start_polling());
    eventually("the count", || (1500.0..=2000.0).contains(&value(&relay, "walpost_pending_events", &[])));
    eventually("the age", || value(&relay, "walpost_oldest_pending_age_seconds", &[]) >= 7200.0);
    rig.write(2001, 6000, 50);
    wait_for_status(&rig, &relay, "the warning", |report| {
        report["endpoint"]["warnings"].to_string().contains("the time left is about")
            && report["findings"].to_string().says("[guard_pending_rows]")
    });
    let delivered = value(&relay, "walpost_commit_to_ack_seconds_count", &[]);
    assert!(delivered <= 5.0 * started.elapsed().as_secs_f64() + 2.0, "{delivered}");
    assert!(value(&relay, "walpost_rate_limited_seconds_total", &[]) > 0.0);
    // A DELETE could lock a row while the relay marks it, and the stop would then be incomplete.
    rig.sql("SET walpost.delete_unsent = on; TRUNCATE outbox");
    for name in ["walpost_pending_events", "walpost_oldest_pending_age_seconds", "walpost_guard_exceeded"] {
        wait_for_value(&relay, name, &[], 0.0);
    }
    relay.stop(Duration::from_secs(60)).unwrap().assert_success();
}

#[test]
fn lines_identify_the_row_and_the_context_becomes_a_header() {
    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";
    let mut rig = Polling::ready("poll_fields");
    rig.set("log", "format", r#""json""#);
    rig.configure(|config| config.outbox_key("trace_column", r#""headers""#));
    let relay = rig.start();
    let bad = rig.value(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, correlation_id) \
         VALUES ('no topic', 'a', 'Placed', '\"secret\"', 'c1') RETURNING message_id",
    );
    assert_eq!(event_fields(&relay, "row_dead", &bad), json!(["a", "c1", "Placed", 1]));
    rig.sql(&format!(r#"SELECT walpost.enqueue('order', 'b', 'Paid', '1', '{{"traceparent": "{PARENT}"}}')"#));
    rig.sql("SELECT walpost.enqueue('order', 'b', 'Paid', '2', not_before => now())");
    wait_for_value(&relay, "walpost_delivered_records_total", &[], 2.0);
    assert_eq!(value(&relay, "walpost_commit_to_ack_seconds_count", &[]), 1.0);
    let record = &rig.records()[0];
    assert_eq!(record.headers.iter().filter(|(name, _)| name == "traceparent").count(), 1);
    assert!(record.header("traceparent") == Some(PARENT) && !relay.log().contains("secret"));
}

#[test]
fn retrying_row_has_an_age_and_its_parked_rows_count_for_the_guard() {
    let mut rig = Polling::ready("poll_blocked");
    rig.set("guard", "max_pending_rows", "20");
    rig.write(1, 30, 1);
    rig.sql(
        "UPDATE outbox SET attempt_count = 1, next_attempt_at = '2999-01-01', occurred_at = now() - interval '1 hour' \
         WHERE id = 1",
    );
    let relay = rig.start_polling();
    wait_for_value(&relay, "walpost_dead_letters_open", &[], 29.0);
    wait_for_value(&relay, "walpost_pending_events", &[], 1.0);
    wait_for_status(&rig, &relay, "the warning", |report| {
        report["findings"].to_string().says("[guard_pending_rows]") && report["endpoint"]["warnings"][0].is_string()
    });
    assert!(value(&relay, "walpost_oldest_pending_age_seconds", &[]) >= 3600.0);
}

#[test]
#[ignore = "slow: the relay checks once a minute"]
fn status_and_metric_name_an_old_snapshot() {
    let rig = Polling::ready("poll_snapshot");
    let relay = rig.start_polling();
    let dump = "SET TRANSACTION ISOLATION LEVEL REPEATABLE READ; SET application_name = pg_dump";
    while_locked(&rig.database, dump, || {
        let pid = rig.value("SELECT pid FROM pg_stat_activity WHERE application_name = 'pg_dump'");
        let holder = format!("process {pid} (pg_dump)");
        rig.write(1, 55_000, 50);
        rig.wait_until_all_sent();
        eventually("the metric", || {
            crate::support::polling::metric(&relay, "walpost_poll_old_snapshot", &[("holder", &holder)]).is_some()
        });
        rig.call(&["status"]).assert_said(0, &["[poll_old_snapshot]", &holder]);
    });
    eventually("the note to end", || !rig.call(&["status"]).output.says("[poll_old_snapshot]"));
}
