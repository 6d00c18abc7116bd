//! A problem that lasts reaches the log, the metrics, the page and `status`, and leaves them when it ends.

use std::fs;

use walpost_testkit::destinations::Reply;
use walpost_testkit::relay::{Relay, Says as _};

use super::findings::assert_shown;
use super::{received, shop_and_receiver, start, stop};
use crate::support::polling::Polling;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shop::MODES;
use crate::support::telemetry::{metrics, readiness, wait_for_value};
use crate::support::wording::STATUS_HEALTHY;

#[track_caller]
fn assert_cleared(rig: &Rig, relay: &Relay, code: &str) {
    let labels = [("code", code), ("severity", "warning")];
    eventually("the finding to end", || metrics(relay).value("walpost_findings", &labels).is_none());
    rig.status_of(relay, &[]).assert_said(0, &[STATUS_HEALTHY]);
}

#[test]
fn failing_retention_is_a_warning_until_it_works_again() {
    for mode in MODES {
        let (mut shop, _receiver) = shop_and_receiver(mode);
        let archive = shop.rig.walpost.folder().join("archive");
        fs::create_dir(&archive).unwrap();
        shop.set("retention", "older_than", "'published'");
        shop.set("retention", "interval_ms", "1000");
        shop.set("retention", "archive", &format!("{archive:?}"));
        shop.rig.init();
        let relay = start(&shop);
        fs::remove_dir_all(&archive).unwrap();
        shop.write(1, "1");
        assert_shown(&shop.rig, &relay, "prune_failed");
        assert!(shop.rig.status_of(&relay, &[]).output.says("[prune_failed] … [archive_failed]"));
        fs::create_dir(&archive).unwrap();
        assert_cleared(&shop.rig, &relay, "prune_failed");
        stop(relay);
    }
}

#[test]
#[ignore = "slow: waits for a job to fail for long enough"]
fn job_without_a_code_of_its_own_is_a_warning_while_it_fails() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.set("http", "stalled_after_ms", "2000");
    let relay = start(&shop);
    shop.rig.sql("ALTER TABLE walpost.horizon ADD CONSTRAINT broken CHECK (false) NOT VALID");
    eventually("the warning", || {
        shop.write(1, "1");
        relay.log().says("[upkeep_failed]")
    });
    assert_shown(&shop.rig, &relay, "upkeep_failed");
    shop.rig.sql("ALTER TABLE walpost.horizon DROP CONSTRAINT broken");
    shop.write(1, "1");
    assert_cleared(&shop.rig, &relay, "upkeep_failed");
}

#[test]
fn deferred_events_are_an_error_of_a_ready_relay_and_no_dead_letters() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    receiver.fail_keys(&[("1", Reply::Status(404))]);
    shop.set("dead_letter", "on_closed_route", "'defer'");
    shop.write(2, "1");
    let first = shop.catch_up();
    first.assert_said(0, &["[row_deferred] … deferred an event"]);
    let relay = start(&shop);
    wait_for_value(&relay, "walpost_findings", &[("code", "rows_deferred"), ("severity", "error")], 1.0);
    assert!(readiness(&relay).0);
    let status = shop.rig.status_of(&relay, &[]);
    status.assert_said(10, &["[rows_deferred] … 2 events … [destination_route_closed]", "2 events waiting (deferred)"]);
    for text in [status.output, first.log, relay.log()] {
        assert!(!text.contains("dead letter") && !text.contains("rejected"), "{text}");
    }
    receiver.fail_keys(&[]);
    shop.call("wait").assert_success();
    assert!(received(&receiver) >= 2);
    eventually("a healthy status", || shop.rig.status_of(&relay, &[]).output.contains(STATUS_HEALTHY));
}

#[test]
fn reason_counts_as_a_finding_only_once_it_has_lasted() {
    let (mut shop, _receiver) = shop_and_receiver("wal");
    shop.set("http", "stalled_after_ms", "1000");
    let relay = start(&shop);
    shop.write(1, "'down'");
    wait_for_value(&relay, "walpost_findings", &[("code", "sink_stalled"), ("severity", "error")], 1.0);
    relay.kill9().unwrap();

    shop.set("http", "stalled_after_ms", "600000");
    shop.rig.connect_to_port(walpost_testkit::servers::free_port().unwrap());
    let relay = shop.rig.start();
    relay.wait_for_log("[reconnecting]", LIMIT).unwrap();
    assert!(!relay.get("/metrics", LIMIT).unwrap().body.contains("walpost_findings{"));
}

#[test]
#[ignore = "slow: waits for Kafka to refuse a topic"]
fn poll_mode_names_a_missing_topic() {
    let rig = Polling::ready("poll_missing");
    rig.sql("INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) VALUES ('refund', 'k', 'E', '1')");
    let relay = rig.start_polling();
    rig.wait_for_count("attempt_count > 0", 1);
    let cause = format!("[topic_missing] … {} … [sink.topic_creation]", rig.topic("refund"));
    rig.call(&["status"]).assert_said(10, &[&cause]);
    rig.call(&["wait", "--timeout", "2s"]).assert_said(9, &[&cause]);
    wait_for_value(&relay, "walpost_findings", &[("code", "poll_rows_retrying"), ("severity", "error")], 1.0);
}

#[test]
fn short_drain_logs_the_findings_of_the_start() {
    for mode in MODES {
        let (shop, _receiver) = shop_and_receiver(mode);
        shop.rig.sql("ALTER TABLE outbox ADD required int NOT NULL");
        let drained = shop.call("run --drain");
        drained.assert_success();
        assert_eq!(drained.log.count_lines("[enqueue_broken]"), 1, "{}", drained.log);
    }
}

#[test]
fn poll_mode_names_any_reason_for_a_retry() {
    let (shop, receiver) = shop_and_receiver("poll");
    receiver.fail_keys(&[("1", Reply::Status(403))]);
    shop.write(1, "1");
    let _relay = shop.rig.start();
    eventually("the cause", || shop.call("status").output.says("[poll_rows_retrying] … [destination_denied] … 403"));
}
