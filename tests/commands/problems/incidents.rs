//! The table of incidents. Each one is staged, compared in all views, and then ended as its hint says.

use std::net::Ipv4Addr;
use std::thread::sleep;
use std::time::Duration;

use walpost_testkit::destinations::{self, Credentials, Reply};
use walpost_testkit::ordinary::{Mode, ROUTE, Role};
use walpost_testkit::proxy::Proxy;
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::free_port;

use super::site::{Destination, Expected, Site, suggested};
use crate::support::rig::breakable_kafka;

/// Makes a test of an incident in each of its places.
macro_rules! incidents {
    ($( $incident:ident: [$( $place:ident ),*], slow [$( $slow_place:ident ),*]; )+) => {
        $( mod $incident {
            $(
                #[test]
                fn $place() {
                    super::$incident(super::$place());
                }
            )*
            $(
                #[test]
                #[ignore = "slow: starts a server, and waits until a relay has noticed the incident"]
                fn $slow_place() {
                    super::$incident(super::$slow_place());
                }
            )*
        } )+
    };
}

incidents! {
    broker_is_down: [], slow [kafka_wal, kafka_poll];
    wrong_security_protocol: [], slow [kafka_wal, kafka_poll];
    unreachable_advertised_address: [], slow [kafka_wal, kafka_poll];
    topic_is_missing: [], slow [kafka_wal, kafka_poll];
    receiver_answers_404: [webhook_wal], slow [webhook_poll, pubsub_wal, pubsub_poll];
    receiver_answers_429: [webhook_wal], slow [webhook_poll, pubsub_wal, pubsub_poll];
    receiver_answers_500: [webhook_wal], slow [webhook_poll, pubsub_wal, pubsub_poll];
    two_causes_at_once: [webhook_wal], slow [webhook_poll, pubsub_wal, pubsub_poll];
    // With Pub/Sub, the relay finds the missing topic before it publishes, so the first cause never arises.
    restart_during_an_outage: [webhook_poll], slow [pubsub_poll];
    header_column_is_renamed: [webhook_wal], slow [webhook_poll];
    deferred_event_has_an_age: [webhook_wal], slow [webhook_poll];
    cause_changes: [webhook_wal], slow [webhook_poll];
    role_is_revoked: [], slow [pubsub_wal, pubsub_poll];
    key_is_revoked: [], slow [pubsub_wal, pubsub_poll];
    topic_has_no_subscription: [], slow [pubsub_wal, pubsub_poll];
    scheduled_event_is_late: [], slow [webhook_poll];
    event_has_failed: [webhook_wal], slow [webhook_poll, kafka_wal, kafka_poll, pubsub_wal, pubsub_poll];
    backlog_drains: [webhook_wal], slow [webhook_poll, kafka_wal, kafka_poll, pubsub_wal, pubsub_poll];
    outbox_is_locked: [webhook_wal], slow [webhook_poll, kafka_wal, kafka_poll];
    slot_nears_its_limit: [webhook_wal], slow [];
    old_transaction_fills_the_slot: [webhook_wal], slow [kafka_wal];
    gap_opens: [webhook_wal], slow [kafka_wal];
    // This is the gap of poll mode.
    unsent_rows_are_deleted: [], slow [webhook_poll, kafka_poll];
}

fn kafka_wal() -> Site {
    Site::new(Mode::Wal, Destination::Kafka)
}

fn kafka_poll() -> Site {
    Site::new(Mode::Poll, Destination::Kafka)
}

fn webhook_wal() -> Site {
    Site::new(Mode::Wal, Destination::Webhook)
}

fn webhook_poll() -> Site {
    Site::new(Mode::Poll, Destination::Webhook)
}

fn pubsub_wal() -> Site {
    Site::new(Mode::Wal, Destination::PubSub)
}

fn pubsub_poll() -> Site {
    Site::new(Mode::Poll, Destination::PubSub)
}

const NOT_READY: &str = "WalpostNobodyPublishes";

/// Returns what a relay in WAL mode stores for other hosts, or what a polled table shows.
fn remote<'a>(site: &Site, wal: &'a [&'a str], poll: &'a [&'a str]) -> &'a [&'a str] {
    if site.mode == Mode::Wal { wal } else { poll }
}

fn waiting_alert(site: &Site) -> &'static str {
    if site.mode == Mode::Wal { "WalpostDeadLetters" } else { "WalpostRowsRetrying" }
}

fn broker_is_down(mut site: Site) {
    let bootstrap = site.shop.kafka.bootstrap().to_owned();
    site.change_destination(|config| config.kafka(&format!("127.0.0.1:{}", free_port().unwrap())));
    site.start();
    site.insert(ROUTE, "42");
    let expected = Expected {
        causes: &["[kafka_unreachable]"],
        remote: remote(&site, &["[sink_unreachable]"], &["unhealthy"]),
        hint: "correct bootstrap.servers",
        alert: NOT_READY,
    };
    site.assert_shown(&expected);
    site.change_destination(|config| config.kafka(&bootstrap));
    site.start();
    site.assert_ended(&expected);
}

fn wrong_security_protocol(mut site: Site) {
    site.set("sink.kafka", "security.protocol", "'ssl'");
    site.start();
    site.insert(ROUTE, "42");
    let expected = Expected {
        causes: &["[kafka_"],
        remote: remote(&site, &["[sink_unreachable]"], &["unhealthy"]),
        hint: "security.protocol",
        alert: NOT_READY,
    };
    site.assert_shown(&expected);
    site.set("sink.kafka", "security.protocol", "'plaintext'");
    site.start();
    site.assert_ended(&expected);
}

fn unreachable_advertised_address(mut site: Site) {
    let kafka = breakable_kafka();
    kafka.endpoint().create_topic(&site.shop.topic(ROUTE), 1).unwrap();
    // The broker advertises the address of its own proxy, and this one leads to the same listener.
    let bootstrap = Proxy::start((Ipv4Addr::LOCALHOST, kafka.proxied_port().unwrap()).into()).unwrap();
    site.change_destination(|config| config.kafka(&bootstrap.address().to_string()));
    kafka.network().refuse();
    site.start();
    site.insert(ROUTE, "42");
    let expected = Expected {
        causes: &["[kafka_broker_unreachable]"],
        remote: remote(&site, &["[kafka_broker_unreachable]"], &["unhealthy"]),
        hint: "advertised.listeners",
        alert: NOT_READY,
    };
    site.assert_shown(&expected);
    kafka.network().pass();
    site.assert_ended(&expected);
}

fn topic_is_missing(mut site: Site) {
    site.start();
    site.insert("refund", "42");
    site.insert("refund", "42");
    let causes = &["[topic_missing]"];
    let expected = Expected { causes, remote: causes, hint: "kafka-topics.sh", alert: waiting_alert(&site) };
    let status = site.assert_shown(&expected);
    assert!(status.says("2 events waiting"), "{status}");
    if site.mode == Mode::Poll {
        site.wait_for("the counted retries", || site.metric("walpost_retries_total") >= 3.0);
    }
    site.create_topic("refund");
    site.assert_ended(&expected);
}

fn receiver_answers_404(mut site: Site) {
    site.start();
    site.insert("refund", "42");
    let causes = &["answered 404"];
    let hint = site.receiver().hint_for(404);
    let expected = Expected { causes, remote: causes, hint, alert: waiting_alert(&site) };
    let status = site.assert_shown(&expected);
    assert!(!(status.says("to the DLQ") && status.says("go out by themselves")), "{status}");
    site.create_topic("refund");
    site.assert_ended(&expected);
}

fn receiver_answers_429(site: Site) {
    receiver_refuses(site, 429);
}

fn receiver_answers_500(site: Site) {
    receiver_refuses(site, 500);
}

fn receiver_refuses(mut site: Site, answer: u16) {
    let hint = site.receiver().hint_for(answer);
    site.receiver().fail_keys(&[("1", Reply::Status(answer)), ("2", Reply::Status(answer))]);
    site.start();
    site.insert(ROUTE, "1");
    let answer = format!("answered {answer}");
    let causes = &[answer.as_str()];
    let remote = remote(&site, &["[destination_failed]"], causes);
    let expected = Expected { causes, remote, hint, alert: NOT_READY };
    site.assert_shown(&expected);
    // Neither the end of a pause nor a new event is a recovery.
    let lag = site.metric("walpost_behind_seconds");
    site.insert(ROUTE, "2");
    for _ in 0..24 {
        sleep(Duration::from_millis(500));
        assert!(!site.is_ready(), "{}", site.log());
    }
    assert!(site.metric("walpost_behind_seconds") > lag + 5.0);
    assert!(!site.log().says("resumed"), "{}", site.log());
    site.receiver().fail_keys(&[]);
    site.assert_ended(&expected);
    // The relay looks for the end of a stall once a second, so the log can follow the other views.
    site.wait_for("the recovery in the log", || site.log().says("resumed"));
    assert_eq!(site.log().matches("resumed").count(), 1, "{}", site.log());
}

fn two_causes_at_once(mut site: Site) {
    site.receiver().fail_keys(&[("down", Reply::Status(503))]);
    site.start();
    site.insert("refund", "42");
    site.wait_for("the first cause", || site.page().says("answered 404"));
    site.insert(ROUTE, "down");
    let causes = &["answered 404", "answered 503"];
    let remote = remote(&site, &["answered 404", "[destination_failed]"], causes);
    let expected = Expected { causes, remote, hint: site.receiver().hint_for(503), alert: NOT_READY };
    site.assert_shown(&expected);
    site.receiver().fail_keys(&[]);
    site.wait_for("the end of one cause", || !site.page().says("answered 503") && !site.status().says("answered 503"));
    assert!(site.status().says("answered 404"));
    site.create_topic("refund");
    site.assert_ended(&expected);
}

fn restart_during_an_outage(mut site: Site) {
    site.receiver().fail_keys(&[("1", Reply::Status(503))]);
    site.start();
    site.insert(ROUTE, "1");
    site.wait_for("the outage", || site.status().says("[poll_rows_retrying]"));
    site.stop();
    site.admin("UPDATE outbox SET next_attempt_at = now() + interval '1 hour'");
    site.start();
    site.wait_for("the earlier outage", || !site.is_ready() && site.page().says("answered 503"));
    site.receiver().fail_keys(&[]);
    site.admin("UPDATE outbox SET next_attempt_at = now()");
    site.wait_for("the recovery", || site.is_ready());
}

fn header_column_is_renamed(mut site: Site) {
    site.admin("ALTER TABLE outbox ADD region text DEFAULT 'eu'");
    site.change_destination(|config| config.outbox_key("headers", "{ region = '{region}' }"));
    site.start();
    site.wait_for("the start", || site.is_ready());
    site.admin("ALTER TABLE outbox RENAME region TO area");
    site.insert(ROUTE, "1");
    site.wait_for("the error on the page", || site.page().says("unhealthy") && site.page().says("[column_missing]"));
}

fn deferred_event_has_an_age(mut site: Site) {
    site.start();
    site.insert("refund", "42");
    site.wait_for("its age", || site.metric("walpost_oldest_pending_age_seconds") > 8.0);
}

fn cause_changes(mut site: Site) {
    site.receiver().fail_keys(&[("42", Reply::Status(503))]);
    site.start();
    site.insert("refund", "42");
    site.wait_for("the first cause", || site.page().says("answered 503"));
    site.receiver().fail_keys(&[]);
    let has_changed = |view: &str| view.says("answered 404") && !view.says("answered 503");
    site.wait_for("only the second cause", || has_changed(&site.page()) && has_changed(&site.status()));
}

fn role_is_revoked(mut site: Site) {
    site.start();
    site.pubsub().state().role = destinations::Role::None;
    site.insert(ROUTE, "42");
    let causes = &["403 PERMISSION_DENIED"];
    let expected = Expected { causes, remote: causes, hint: "roles/pubsub.publisher", alert: waiting_alert(&site) };
    site.assert_shown(&expected);
    site.pubsub().state().role = destinations::Role::Publisher;
    site.assert_ended(&expected);
}

fn key_is_revoked(mut site: Site) {
    site.start();
    site.insert(ROUTE, "1");
    site.shop.call(&["wait"]).unwrap().assert_success();
    site.pubsub().google().revoke().unwrap();
    site.insert(ROUTE, "42");
    let causes = &["[destination_denied] … 401"];
    let remote = remote(&site, &["[destination_denied]"], causes);
    let expected = Expected { causes, remote, hint: "its key", alert: NOT_READY };
    site.assert_shown(&expected);
    site.pubsub().google().file(Credentials::Key).unwrap();
    site.assert_ended(&expected);
}

fn topic_has_no_subscription(mut site: Site) {
    site.pubsub().state().subscriptions.clear();
    site.start();
    site.insert(ROUTE, "42");
    let causes = &["no subscription"];
    let hint = "gcloud pubsub subscriptions create";
    let expected = Expected { causes, remote: &["[destination_route_closed]"], hint, alert: waiting_alert(&site) };
    site.assert_shown(&expected);
    site.create_topic(ROUTE);
    site.assert_ended(&expected);
}

fn scheduled_event_is_late(mut site: Site) {
    site.receiver().fail_keys(&[("42", Reply::Never)]);
    site.set("sink.webhook", "timeout_ms", "600000");
    site.set("stop", "timeout_ms", "0");
    let columns = site.shop.columns;
    site.admin(&format!(
        "INSERT INTO outbox ({columns}, created_at, next_attempt_at)
         VALUES ('order', '42', 'Changed', '1', now() - interval '1 day', now() - interval '1 hour')"
    ));
    site.start();
    site.wait_for("the lag", || (3600.0..7200.0).contains(&site.metric("walpost_oldest_pending_age_seconds")));
}

fn event_has_failed(mut site: Site) {
    site.start();
    let columns = site.shop.columns;
    site.admin("ALTER TABLE outbox ALTER aggregatetype DROP NOT NULL");
    site.admin(&format!("INSERT INTO outbox ({columns}) VALUES (NULL, '42', 'Changed', '1')"));
    let causes = &["failed"];
    let hint = "walpost dlq list";
    let expected = Expected { causes, remote: &["1 event has failed"], hint, alert: "WalpostDeadLetters" };
    let status = site.assert_shown(&expected);
    assert!(!status.says("none waiting"), "{status}");
    site.shop.call(&["dlq", "drop", "--all", "--yes"]).unwrap().assert_success();
    site.assert_ended(&expected);
}

fn backlog_drains(mut site: Site) {
    site.set("limits", "events_per_second", "20");
    let columns = site.shop.columns;
    let rows = "SELECT 'refund', n % 5, 'Changed', '1' FROM generate_series(1, 200) AS n";
    site.shop.sql(Role::Application, &format!("INSERT INTO outbox ({columns}) {rows}")).unwrap();
    site.start();
    let is_deferred = |view: &str| view.says("200 events waiting") && !view.says("pending");
    site.wait_for("the backlog", || is_deferred(&site.page()) && is_deferred(&site.status()));
    site.create_topic("refund");
    let mut has_seen_it_drain = false;
    site.wait_for("the end of the backlog", || {
        let views = [site.status(), site.remote_status(), site.page()];
        for view in &views {
            assert!(!view.says("until you replay or drop"), "{view}");
            has_seen_it_drain |= view.says("events waiting") && !view.says("200 events");
        }
        views.iter().all(|view| view.says("none waiting"))
    });
    assert!(has_seen_it_drain);
    site.assert_ended(&Expected { causes: &[], remote: &[], hint: "", alert: waiting_alert(&site) });
}

fn outbox_is_locked(mut site: Site) {
    // Otherwise, the relay would notice the lock only in its next round.
    site.keep_open("LOCK outbox");
    site.start();
    let causes = &["[waiting_for_lock]"];
    let alert = if site.mode == Mode::Wal { "WalpostFinding" } else { NOT_READY };
    let expected = Expected { causes, remote: causes, hint: "pg_terminate_backend", alert };
    let status = site.assert_shown(&expected);
    site.admin(suggested(&status, "SELECT pg_terminate_backend"));
    site.assert_ended(&expected);
}

/// Writes WAL in segments of 16 MB, of which the slot may retain ten.
fn fill_the_slot(site: &Site) {
    site.admin("ALTER SYSTEM SET max_slot_wal_keep_size = '160MB'; SELECT pg_reload_conf()");
    for _ in 0..7 {
        site.admin("SELECT pg_logical_emit_message(true, 'other', ''); SELECT pg_switch_wal()");
    }
}

/// Lets the slot move on, which PostgreSQL does when the relay confirms a record of the running transactions.
fn release_wal(site: &Site) {
    site.wait_for("the slot to move", || {
        site.admin("CHECKPOINT");
        site.insert(ROUTE, "42");
        !site.status().says("[slot_near_limit]")
    });
}

fn slot_nears_its_limit(mut site: Site) {
    site.receiver().fail_keys(&[("down", Reply::Status(503))]);
    site.start();
    site.insert(ROUTE, "down");
    fill_the_slot(&site);
    let causes = &["[slot_near_limit]", "answered 503"];
    let remote = &["[slot_near_limit]", "[destination_failed]"];
    let expected = Expected { causes, remote, hint: "runbook#wal-grows", alert: "WalpostFinding" };
    site.assert_shown(&expected);
    site.receiver().fail_keys(&[]);
    release_wal(&site);
    site.assert_ended(&expected);
}

fn old_transaction_fills_the_slot(mut site: Site) {
    site.start();
    site.keep_open("CREATE TABLE report ()");
    fill_the_slot(&site);
    let causes = &["[slot_near_limit]", "[transaction_retains_wal]"];
    let expected = Expected { causes, remote: causes, hint: "pg_terminate_backend", alert: "WalpostFinding" };
    let status = site.assert_shown(&expected);
    site.admin(suggested(&status, "SELECT pg_terminate_backend"));
    release_wal(&site);
    site.assert_ended(&expected);
}

fn gap_opens(mut site: Site) {
    site.start();
    site.insert(ROUTE, "1");
    site.shop.call(&["wait"]).unwrap().assert_success();
    site.stop();
    site.admin("ALTER PUBLICATION walpost DROP TABLE outbox");
    site.insert(ROUTE, "2");
    site.admin("ALTER PUBLICATION walpost ADD TABLE outbox");
    site.start();
    let causes = &["[outbox_rows_skipped]"];
    let expected = Expected { causes, remote: causes, hint: "walpost replay", alert: "WalpostEventsLostOrStopped" };
    let status = site.assert_shown(&expected);
    let (command, _) = suggested(&status, "walpost replay").split_once(" --yes").unwrap();
    let arguments = Vec::from_iter(command.split_whitespace().skip(1).chain(["--yes"]));
    site.shop.call(&arguments).unwrap().assert_success();
    site.assert_ended(&expected);
}

fn unsent_rows_are_deleted(mut site: Site) {
    site.start();
    site.insert("refund", "42");
    site.wait_for("the retry", || site.page().says("retrying"));
    site.insert("refund", "42");
    site.wait_for("the parked row", || site.page().says("parked"));
    site.admin("TRUNCATE outbox");
    site.start();
    let causes = &["[poll_rows_deleted]"];
    let expected = Expected { causes, remote: causes, hint: "To accept", alert: "WalpostEventsLostOrStopped" };
    let status = site.assert_shown(&expected);
    site.shop.sql(Role::Owner, suggested(&status, "COMMENT ON TRIGGER")).unwrap();
    site.assert_ended(&expected);
}
