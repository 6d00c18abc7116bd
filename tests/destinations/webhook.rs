//! What is particular to webhooks, and the failures of single keys, which only a scripted receiver can cause.

use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Stdio};

use walpost_testkit::destinations::{Reply, Server as _, Webhook};
use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{Certificates, Tool};

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{MODES, Shop, TOPIC};

fn shop_and_receiver(mode: &str) -> (Shop, Webhook) {
    let receiver = Webhook::start().unwrap();
    (Shop::open(mode, &receiver, receiver.port()), receiver)
}

#[test]
fn failing_key_delays_no_other_and_shows_in_the_status() {
    for mode in MODES {
        let (mut shop, receiver) = shop_and_receiver(mode);
        receiver.fail_keys(&[("down", Reply::Status(503)), ("bad", Reply::Status(422))]);
        shop.write(5, "'down'");
        shop.write(1, "'bad'");
        let relay = shop.rig.start();
        relay.wait_for_log("[destination_failed] … 503", LIMIT).unwrap();
        shop.write(300, "n % 100");
        shop.expect(&receiver, 300);
        eventually("a failing status", || shop.rig.status_of(&relay, &[]).code() == Some(10));
        if mode == "wal" {
            shop.set("http", "listen", &format!("'{}'", relay.http_address(LIMIT).unwrap()));
            eventually("a failing check", || {
                shop.call("check").output.says("error: [destination_failed] … running relay … 503")
            });
        }
        eventually("the dead letter", || shop.has_dead_letter("[destination_rejected] … 422"));
        receiver.fail_keys(&[("down", Reply::Status(503))]);
        shop.call("dlq replay --key bad --yes").assert_success();
        shop.write(1, "'bad'");
        shop.expect(&receiver, 302);
        receiver.fail_keys(&[]);
        shop.expect(&receiver, 307);
    }
}

#[test]
fn restart_behind_a_failing_key_sends_no_dropped_or_erased_event() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    receiver.fail_keys(&[("1", Reply::Status(503)), ("2", Reply::Status(422)), ("3", Reply::Status(422))]);
    shop.write(3, "n");
    let relay = shop.rig.start();
    let states = "SELECT coalesce(string_agg(state, ' '), 'none') FROM walpost.dead_letter";
    eventually("the dead letters", || shop.rig.value(states) == "waiting waiting");
    shop.call("dlq drop --key 2 --yes").assert_success();
    shop.call("dlq erase --key 3 --yes").assert_success();
    eventually("the drop", || shop.rig.value(states) == "dropped");
    relay.kill9().unwrap();
    receiver.fail_keys(&[]);
    shop.catch_up().assert_success();
    assert_eq!(shop.expect(&receiver, 1)[0].key_text(), "1");
}

#[test]
fn unanswered_key_delays_no_other_and_duplicates_keep_their_webhook_id() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    shop.set("sink.webhook", "timeout_ms", "600000");
    receiver.fail_keys(&[("slow", Reply::Never)]);
    // These are more than the relay reads ahead while the sink is busy.
    shop.rig.sql(
        "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload) \
         SELECT 'order', 'slow', 'E', '1' FROM generate_series(1, 6000)",
    );
    shop.write(1, "'other'");
    let relay = shop.rig.start();
    let first = shop.expect(&receiver, 1).remove(0);
    relay.kill9().unwrap();
    let _relay = shop.rig.start();
    let mut again = None;
    eventually("the duplicate", || {
        again = receiver.take(TOPIC).unwrap().pop();
        again.is_some()
    });
    assert_eq!(first.header("webhook-id").unwrap(), again.unwrap().header("webhook-id").unwrap());
}

#[test]
fn unanswered_key_delays_no_other_of_its_bucket_and_keeps_its_order() {
    let (mut shop, receiver) = shop_and_receiver("poll");
    shop.set("sink.webhook", "timeout_ms", "600000");
    receiver.fail_keys(&[("slow", Reply::Never)]);
    shop.write(30, "'slow'");
    let relay = shop.rig.start();
    // Each round has keys in all buckets, and is written after the one before it was read.
    for round in 1..=3 {
        shop.write(5, "'slow'");
        shop.write(200, "n");
        shop.expect(&receiver, round * 200);
    }
    let sent = "SELECT count(*) FROM outbox WHERE status = 'sent'";
    eventually("the marks", || shop.rig.value(sent) == "600");
    relay.kill9().unwrap();
    receiver.fail_keys(&[]);
    let _relay = shop.rig.start();
    shop.expect(&receiver, 645);
    assert_eq!(shop.arrived.duplicates, 0);
}

#[test]
fn polled_routes_that_share_a_topic_keep_the_order_of_a_key() {
    let (mut shop, receiver) = shop_and_receiver("poll");
    let router = [("route.topic.regex", "(?<routedByValue>order).*")];
    shop.rig.configure(|config| config.outbox("public.outbox", &router).outbox_key("layout", "'walpost'"));
    shop.rig.sql("DROP INDEX outbox_walpost_blocking");
    shop.rig.init();
    receiver.fail_keys(&[("k", Reply::Status(503))]);
    shop.rig.sql("SELECT walpost.enqueue('order', 'k', 'E', '1')");
    let _relay = shop.rig.start();
    eventually("a retrying row", || shop.rig.value("SELECT attempt_count > 0 FROM outbox") == "t");
    shop.rig.sql("SELECT walpost.enqueue('orderline', 'k', 'E', '2')");
    let parked = "SELECT count(*) FROM outbox WHERE next_attempt_at = 'infinity'";
    eventually("a parked row", || shop.rig.value(parked) == "1");
    shop.call("dlq erase --key k --yes").assert_said(0, &["erased 2 rows"]);
}

#[test]
fn polled_row_is_dead_only_after_its_own_refusals() {
    let (mut shop, receiver) = shop_and_receiver("poll");
    shop.set("poll", "max_attempts", "2");
    receiver.fail_keys(&[("down", Reply::Status(503)), ("gone", Reply::Status(404))]);
    shop.write(1, "'down'");
    shop.write(1, "'gone'");
    let _relay = shop.rig.start();
    let row = |key: &str, column: &str| format!("SELECT {column} FROM outbox WHERE aggregate_id = '{key}'");
    eventually("a refusal", || shop.rig.value(&row("gone", "attempt_count > 0")) == "t");
    shop.write(20, "n");
    shop.expect(&receiver, 20);
    eventually("the dead row", || shop.rig.value(&row("gone", "status")) == "dead");
    for _ in 0..2 {
        let next_attempt = row("down", "coalesce(next_attempt_at::text, 'none')");
        let before = shop.rig.value(&next_attempt);
        eventually("another attempt", || shop.rig.value(&next_attempt) != before);
    }
    let failed = "SELECT string_agg(aggregate_id || ' ' || attempt_count, ', ' ORDER BY id) FROM outbox \
                  WHERE status <> 'sent'";
    assert_eq!(shop.rig.value(failed), "down 1, gone 2");
}

#[test]
fn row_that_keeps_getting_500_among_successes_becomes_a_dead_letter() {
    for (mode, section, key) in [("wal", "retry", "row_max_attempts"), ("poll", "poll", "max_attempts")] {
        let (mut shop, receiver) = shop_and_receiver(mode);
        shop.set(section, key, "2");
        receiver.fail_keys(&[("crashes", Reply::Status(500))]);
        shop.write(1, "'crashes'");
        let _relay = shop.rig.start();
        eventually("the dead letter", || {
            shop.write(4, "n");
            shop.has_dead_letter("[destination_rejected] … 500 … while others succeeded")
        });
    }
}

#[test]
fn denial_of_the_only_pending_event_does_not_end_the_relay() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    receiver.fail_keys(&[("1", Reply::Status(403))]);
    shop.write(1, "1");
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_denied] … 403", LIMIT).unwrap();
    shop.write(1, "2");
    shop.expect(&receiver, 1);
    assert!(relay.is_running());
}

#[test]
fn retry_after_and_a_denial_among_successes_are_retried() {
    // A poll reads both rows at once.
    let (mut shop, receiver) = shop_and_receiver("poll");
    receiver.fail_keys(&[("1", Reply::Status(403)), ("3", Reply::RetryAfter(1))]);
    shop.write(2, "n");
    let relay = shop.rig.start();
    shop.expect(&receiver, 1);
    relay.wait_for_log("[destination_denied] … 431, 403]", LIMIT).unwrap();
    shop.write(1, "3");
    relay.wait_for_log("wait for its Retry-After", LIMIT).unwrap();
    receiver.fail_keys(&[]);
    shop.expect(&receiver, 3);
}

#[test]
fn check_reports_an_absent_receiver_and_rows_that_http_cannot_carry() {
    let (shop, mut receiver) = shop_and_receiver("wal");
    shop.call("check").assert_said(0, &["[destination_untested]", "[destination_unsafe] … set sink.webhook.secret"]);
    shop.rig.sql(r#"SELECT walpost.enqueue('order', 'k', 'E', '1', '{"Host": "elsewhere"}')"#);
    shop.catch_up().assert_success();
    assert!(shop.has_dead_letter("[destination_unfit]") && receiver.take(TOPIC).unwrap().is_empty());
    receiver.kill().unwrap();
    shop.call("check").assert_said(5, &["[destination_unreachable]", "[destination_unfit]"]);
}

#[test]
fn equal_rows_of_two_backfills_have_different_webhook_ids() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    for table in ["a", "b"] {
        shop.rig.sql(&format!(
            "CREATE TABLE {table} (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text); \
             INSERT INTO {table} VALUES (1, 'order', 'k', '1')"
        ));
        shop.rig.configure(|config| config.outbox(table, &[]).outbox_key("backfill", r#"{ order_by = "id" }"#));
    }
    shop.rig.init();
    shop.catch_up().assert_success();
    let records = receiver.take(TOPIC).unwrap();
    assert_ne!(records[0].header("webhook-id"), records[1].header("webhook-id"));
}

#[test]
fn rows_that_went_to_the_null_sink_need_a_backfill() {
    let (mut shop, receiver) = shop_and_receiver("wal");
    shop.rig.use_stdout();
    shop.rig.configure(|config| config.sink("null"));
    shop.catch_up().assert_success();
    shop.write(20, "n % 2");
    shop.catch_up().assert_success();
    shop.call("prune --older-than published").assert_said(0, &["20 rows to remove"]);
    shop.rig.configure(|config| receiver.configure(config, &receiver.ports()));
    shop.catch_up().assert_success();
    shop.call("prune --older-than published").assert_said(0, &["keeping 20 rows: not proven"]);
    shop.rig.configure(|config| {
        config.outbox_key("backfill", r#"{ order_by = "id" }"#).outbox_key("cloudevents", r#"{ source = "/shop" }"#)
    });
    shop.rig.init();
    shop.catch_up().assert_success();
    assert!(shop.expect(&receiver, 20).iter().all(|record| record.header("ce-source") == Some("/shop")));
}

#[test]
fn generated_configuration_needs_only_the_url() {
    let (mut shop, receiver) = shop_and_receiver("poll");
    let new = ["config", "new", "--poll", "--sink", "webhook", "--url", &shop.rig.database.url()];
    let output = std::process::Command::new(&*crate::support::rig::WALPOST).args(new).output().unwrap();
    shop.rig.walpost.configure_as(str::from_utf8(&output.stdout).unwrap()).unwrap();
    shop.call("config check").assert_said(3, &["WEBHOOK_URL"]);
    shop.rig.walpost.set_variable("WEBHOOK_URL", &format!("http://127.0.0.1:{}", receiver.port()));
    shop.rig.init();
    // The shop was set up with another path.
    shop.rig.confirm(&shop.call("check").output).assert_success();
    shop.call("check").assert_said(0, &["[destination_untested]"]);
}

struct Killed(Child);

impl Drop for Killed {
    fn drop(&mut self) {
        let _ = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
#[ignore = "slow: installs the reference library"]
fn reference_library_verifies_signatures_over_mutual_tls_through_a_rotation() {
    let [right, wrong] = ["R", "W"].map(|letter| format!("whsec_{}", letter.repeat(32)));
    let (mut shop, _) = shop_and_receiver("poll");
    let certificates = Certificates::make(shop.rig.walpost.folder()).unwrap();
    let client = certificates.client("relay").unwrap();
    let mut python = Tool::WEBHOOK_PYTHON.command().unwrap();
    python.args(["-B", "-c", include_str!("../fixtures/destinations/tls_receiver.py")]).current_dir("examples/webhook");
    python.args([&certificates.authority, &certificates.certificate, &certificates.key]).env("WEBHOOK_SECRET", &right);
    let mut receiver = Killed(python.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap());
    let mut lines = BufReader::new(receiver.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let secret = shop.rig.walpost.folder().join("secret");
    fs::write(&secret, &wrong).unwrap();
    let path = |path: &Path| toml_string(path.to_str().unwrap());
    shop.set("sink.webhook", "url", &format!("'https://localhost:{}/hidden'", lines.next().unwrap()));
    shop.set("sink.webhook", "secret", &format!("'${{file:{}}}'", secret.display()));
    shop.set("sink.webhook", "certificate_file", &path(&client.certificate));
    shop.set("sink.webhook", "key_file", &path(&client.key));
    shop.write(1, "'é'");
    shop.call("run").assert_said(6, &["[destination_denied]", "certificate verify failed"]);
    shop.set("sink.webhook", "ca_file", &path(&certificates.authority));
    shop.call("run").assert_said(6, &["[destination_denied]", "401"]);

    fs::write(&secret, &right).unwrap();
    let relay = shop.rig.start();
    let all_sent = || shop.rig.value("SELECT bool_and(status = 'sent') FROM outbox") == "t";
    eventually("the first event", all_sent);
    for (content, logged) in [("", "[destination_reload_failed]"), (&wrong, "[destination_reloaded]")] {
        fs::write(&secret, content).unwrap();
        relay.wait_for_log(logged, LIMIT).unwrap();
    }
    shop.write(1, "'second'");
    relay.wait_for_log("[destination_denied]", LIMIT).unwrap();
    fs::write(&secret, format!("{wrong}\r\n{right}\r\n")).unwrap();
    eventually("the second event", all_sent);
    assert!(lines.take(2).collect::<String>().says("'é' … 'second'"));
    let log = relay.stop(LIMIT).unwrap().log;
    assert!(!log.contains("/hidden") && !log.contains(&right), "{log}");
}
