//! What every destination guarantees, in both modes.

use walpost_testkit::destinations::{self, Nodes, PASSWORD, Sequences, Server};
use walpost_testkit::proxy::{Cut, Proxy};
use walpost_testkit::relay::Says as _;

use crate::support::rig::{LIMIT, eventually};
use crate::support::shop::{Shop, TOPIC};

/// Runs the tests below for a type of sink. The quick test delivers through an outage and a crash in WAL mode, and
/// the attribute applies to all the others.
macro_rules! contract {
    ($(#[$slow:meta])? $sink:ident) => {
        mod $sink {
            #[test]
            fn loses_nothing_in_an_outage_or_a_crash_in_wal_mode() {
                super::in_modes(&["wal"], stringify!($sink), super::loses_nothing_in_an_outage_or_a_crash);
            }

            #[test]
            $(#[$slow])?
            fn loses_nothing_in_an_outage_or_a_crash_in_poll_mode() {
                super::in_modes(&["poll"], stringify!($sink), super::loses_nothing_in_an_outage_or_a_crash);
            }

            in_both_modes!($sink, $(#[$slow])? carries_events_and_serves_the_commands);
            in_both_modes!($sink, $(#[$slow])? rejected_row_parks_only_its_key);
            in_both_modes!($sink, $(#[$slow])? missing_topic_is_held_or_dead_lettered);
            in_both_modes!($sink, $(#[$slow])? deferred_topic_delays_only_its_own_events);
            in_both_modes!($sink, $(#[$slow])? publishes_older_rows_as_cloudevents);
        }
    };
}

macro_rules! in_both_modes {
    ($sink:ident, $(#[$slow:meta])? $test:ident) => {
        #[test]
        $(#[$slow])?
        fn $test() {
            super::in_modes(&crate::support::shop::MODES, stringify!($sink), super::$test);
        }
    };
}

contract!(webhook);
contract! { #[ignore = "slow: starts a broker for each mode"] rabbitmq }
contract! { #[ignore = "slow: waits for several retries"] nats }
contract! { #[ignore = "slow: waits for several retries"] redis }
contract! { #[ignore = "slow: starts a JVM for each mode"] sqs }
contract! { #[ignore = "slow: starts moto for each mode"] sns }
contract!(pubsub);

fn in_modes(modes: &[&str], sink: &str, test: fn(&str, &mut dyn Server)) {
    for mode in modes {
        println!("{mode} mode");
        test(mode, &mut *destinations::start(sink, Nodes::One).unwrap());
    }
}

fn carries_events_and_serves_the_commands(mode: &str, server: &mut dyn Server) {
    let mut shop = Shop::open(mode, server, server.port());
    let id = shop.rig.value(
        r#"ALTER TABLE outbox ALTER payload DROP NOT NULL;
           SELECT walpost.enqueue('order', E'a/é %41\n', 'Placed', '{"a": "é"}', '{"tenant": "t 1"}',
                                  numbered => true)"#,
    );
    shop.rig.sql(r"SELECT walpost.enqueue('order', E'a/é %41\n', 'Gone', NULL, tombstone => true, numbered => true)");
    shop.call("check").assert_success();
    assert!(server.take(TOPIC).unwrap().is_empty());
    shop.set("log", "level", "'trace'");
    let relay = shop.rig.start();
    let records = shop.expect(server, 2);
    assert!(!relay.log().contains(PASSWORD) && !relay.log().contains("tenant"), "{}", relay.log());
    relay.stop(LIMIT).unwrap().assert_success();
    let placed = &records[0];
    assert_eq!([placed.topic.clone(), placed.key_text(), placed.value_text()], [TOPIC, "a/é %41\n", r#"{"a": "é"}"#]);
    assert_eq!([placed.id(), placed.header("tenant")], [Some(id.as_str()), Some("t 1")]);
    assert_eq!(records[1].value, None);

    assert_eq!(shop.call("tail --last 9 --no-follow").records().unwrap().len(), 2);
    // The destination must not discard a replay as a duplicate of the original, or of an earlier replay.
    let mut replayed = 0;
    for total in [2, 4] {
        shop.call("replay --since 1h --yes").assert_said(0, &["resent 2 events"]);
        eventually("the replay", || {
            replayed +=
                shop.expect(server, 2).iter().filter(|record| record.header("walpost-replay").is_some()).count();
            replayed == total
        });
    }
    shop.call("prune --older-than published --yes").assert_said(0, &["removed 2 rows"]);
    shop.rig.configure(|config| config.sink("null"));
    shop.call("check").assert_said(5, &["[sink_change_unconfirmed]"]);
}

fn loses_nothing_in_an_outage_or_a_crash(mode: &str, server: &mut dyn Server) {
    let network = Proxy::to_port(server.port()).unwrap();
    let mut shop = Shop::open(mode, server, network.port());
    let relay = shop.rig.start();
    shop.write(100, "n % 10");
    shop.expect(server, 100);

    // The server stores these, but the relay must not count on that.
    network.mute();
    shop.write(100, "n % 10");
    relay.kill9().unwrap();
    network.cut(Cut::Reset);
    network.pass();
    server.kill().unwrap();
    let relay = shop.rig.start();
    shop.write(100, "n % 10");
    eventually("the outage to show", || relay.get("/readyz", LIMIT).unwrap().body.contains("[destination_"));
    server.start_again().unwrap();
    shop.expect(server, 300);
    eventually("readiness", || relay.get("/readyz", LIMIT).unwrap().status == 200);
    relay.stop(LIMIT).unwrap().assert_success();
}

fn rejected_row_parks_only_its_key(mode: &str, server: &mut dyn Server) {
    let mut shop = Shop::open(mode, server, server.port());
    server.limit_size(true).unwrap();
    shop.write(30, "n % 3");
    shop.rig.sql(&format!(
        "SELECT walpost.enqueue('order', '0', 'E', to_jsonb(repeat('x', {})), numbered => true)",
        server.oversized()
    ));
    shop.write(30, "n % 3");
    let _relay = shop.rig.start();
    eventually("the dead letter", || shop.has_dead_letter("[destination_rejected]"));
    shop.expect(server, 50);
    server.limit_size(false).unwrap();
    shop.call("dlq replay --key 0 --yes").assert_success();
    shop.expect(server, 61);
    eventually("the outcomes", || shop.call("replay --since 1h").output.contains("61 events to resend"));
    server.limit_size(true).unwrap();
    shop.call("replay --since 1h --skip-bad --yes").assert_said(0, &["resent 60 events"]);
}

fn missing_topic_is_held_or_dead_lettered(mode: &str, server: &mut dyn Server) {
    let mut shop = Shop::open(mode, server, server.port());
    shop.rig.hold_at_closed_topics();
    shop.rig.sql("SELECT walpost.enqueue('late', 'k', 'E', '1')");
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_route_closed]", LIMIT).unwrap();
    server.create_topic("outbox.event.late").unwrap();
    eventually("the held event", || !server.take("outbox.event.late").unwrap().is_empty());
    relay.stop(LIMIT).unwrap().assert_success();

    shop.set("dead_letter", "on_closed_route", r#""dead_letter""#);
    shop.rig.sql("SELECT walpost.enqueue('never', 'k', 'E', '1')");
    shop.write(5, "n");
    let _relay = shop.rig.start();
    shop.expect(server, 5);
    eventually("the dead letter", || shop.has_dead_letter("[destination_route_closed]"));
}

fn deferred_topic_delays_only_its_own_events(mode: &str, server: &mut dyn Server) {
    let mut shop = Shop::open(mode, server, server.port());
    shop.set("dead_letter", "flood_limit", "2");
    shop.rig.sql(
        "SELECT count(walpost.enqueue('late', 'k' || n % 5, 'E', '1', numbered => true)) FROM generate_series(1, 20) n",
    );
    let relay = shop.rig.start();
    relay.wait_for_log("[destination_route_closed]", LIMIT).unwrap();
    shop.write(5, "n");
    shop.expect(server, 5);
    server.create_topic("outbox.event.late").unwrap();
    let mut late = Sequences::default();
    eventually("the deferred events", || {
        late.add(&server.take("outbox.event.late").unwrap()).unwrap();
        late.events.len() == 20
    });
}

fn publishes_older_rows_as_cloudevents(mode: &str, server: &mut dyn Server) {
    let mut shop = Shop::open(mode, server, server.port());
    shop.write(40, "n % 2");
    shop.rig.configure(|config| config.outbox_key("cloudevents", "{ mode = 'binary', source = '/shop' }"));
    if mode == "wal" {
        shop.rig.configure(|config| config.outbox_key("backfill", "{ order_by = 'id' }"));
        shop.set("source", "slot", &format!("'later_{}'", server.port()));
        shop.call("init").assert_success();
    }
    let _relay = shop.rig.start();
    let first = shop.expect(server, 40).remove(0);
    let source = ["ce-source", "cloudEvents_source", "ce_source"].iter().find_map(|name| first.header(name));
    assert_eq!(source, Some("/shop"));
}

/// For a destination that can be read. `lose` makes it lose a topic, and `trim` removes all but its last record.
pub(super) fn reconciles(mode: &str, server: &dyn Server, lose: impl Fn(), trim: impl Fn()) {
    let mut shop = Shop::open(mode, server, server.port());
    shop.rig.configure(|config| config.outbox_key("cloudevents", "{ source = '/shop' }"));
    shop.write(1100, "'é ' || n % 3");
    let headers = r#"{"z": " a ", "b": null, "ce-own": "%41 é"}"#;
    shop.rig.sql(&format!("SELECT walpost.enqueue('order', 'k', 'E', '1', '{headers}', numbered => true)"));
    let _relay = shop.rig.start();
    shop.expect(server, 1101);
    let is_matching = || {
        let ended = shop.call("reconcile --since 1h");
        ended.status.success() && ended.output.says("matching … 1101")
    };
    eventually("a match", is_matching);
    shop.call("reconcile --since 1h --topic typo").assert_said(2, &["[topic_missing]"]);

    lose();
    eventually("the loss to show", || shop.call("reconcile --since 1h").output.says("found 1101 differences"));
    shop.call("reconcile --since 1h --publish-missing --yes").assert_success();
    eventually("a match", is_matching);
    shop.rig.sql("UPDATE outbox SET payload = '0' WHERE aggregate_id = 'k'");
    assert!(shop.call("reconcile --since 1h").output.says("found 1 difference"));

    trim();
    let output = shop.call("reconcile --since 1h --publish-missing").output;
    assert!(output.says("deleted records") && output.says("nothing to publish"), "{output}");
    // The destination still remembers the deduplication IDs of the removed events.
    shop.call("reconcile --since 1h --ignore value --publish-missing --include-unverifiable --yes").assert_success();
    shop.call("reconcile --since 1h --ignore value").assert_said(0, &["matching … 1101"]);
}
