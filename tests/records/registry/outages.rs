//! An unavailable registry holds the stream. It never causes a dead letter, a loss or a change of order.

use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Outage, StubRegistry};

use crate::support::events::stop;
use crate::support::registry::{BY_TYPE, Events, Mode, numbered, wait_until_held, wait_until_ready};
use crate::support::rig::{LIMIT, eventually};

/// Takes one relay through these outages. During each, an event needs a new schema, between two that need a cached one.
fn assert_holds(label: &str, mode: Mode, outages: &[Outage]) {
    let (mut events, mut registry) = (Events::new(label, mode), StubRegistry::start().unwrap());
    // Even this policy must not apply to an outage.
    events.use_registry(&registry.url(), &format!(r#"{BY_TYPE}, on_missing_schema = "dead_letter""#));
    let cached = registry.register("Cached", &numbered());
    events.insert_number("Cached", 0);
    let (relay, mut expected) = (events.start(), vec![(cached, 0)]);
    events.assert_numbers(&expected);
    for (outage, number) in outages.iter().zip((1..).step_by(3)) {
        let (kind, logged) = (format!("New{number}"), relay.log_lines());
        let new = registry.register(&kind, &numbered());
        registry.fail(*outage);
        events.insert_number("Cached", number);
        events.insert_number(&kind, number + 1);
        events.insert_number("Cached", number + 2);
        wait_until_held(&relay, "registry_unavailable");
        relay.wait_for_log_since(logged, "[registry_unavailable]", LIMIT).unwrap();
        expected.push((cached, number));
        events.assert_numbers(&expected);
        assert!(events.dead_letters().is_empty(), "{outage:?}");
        if mode == Mode::Poll {
            assert_eq!(events.value("SELECT max(attempt_count) FROM outbox WHERE status <> 'sent'"), "0");
        }
        registry.restore().unwrap();
        expected.extend([(new, number + 1), (cached, number + 2)]);
        events.assert_numbers(&expected);
        wait_until_ready(&relay);
    }
    assert!(!relay.log().says("[row_dead_lettered]"));
    stop(relay);
}

#[test]
fn server_error_holds_the_stream_and_keeps_the_order() {
    assert_holds("registry_500", Mode::Wal, &[Outage::Status(500)]);
}

#[test]
#[ignore = "slow: waits for six outages, and for the request timeout"]
fn every_kind_of_outage_holds_the_stream() {
    use Outage::{Html, Refused, Silent, Status};
    assert_holds("registry_outages", Mode::Wal, &[Refused, Status(429), Status(401), Html(200), Html(404), Silent]);
}

#[test]
#[ignore = "slow: waits for two outages"]
fn outage_counts_no_attempt_in_poll_mode() {
    assert_holds("registry_poll", Mode::Poll, &[Outage::Status(500), Outage::Refused]);
}

#[test]
#[ignore = "slow: waits for two outages"]
fn outage_holds_exactly_once_delivery() {
    assert_holds("registry_once", Mode::ExactlyOnce, &[Outage::Status(500), Outage::Refused]);
}

#[test]
#[ignore = "slow: stops and restarts a relay in each mode"]
fn sigterm_during_a_hold_loses_nothing() {
    for mode in [Mode::Wal, Mode::ExactlyOnce, Mode::Poll] {
        let (mut events, mut registry) = (Events::new("registry_stop", mode), StubRegistry::start().unwrap());
        events.use_registry(&registry.url(), BY_TYPE);
        let [first, second] = ["First", "Second"].map(|kind| registry.register(kind, &numbered()));
        events.insert_number("First", 1);
        let relay = events.start();
        events.assert_numbers(&[(first, 1)]);
        registry.fail(Outage::Refused);
        events.insert_number("Second", 2);
        events.insert_number("First", 3);
        wait_until_held(&relay, "registry_unavailable");
        stop(relay);
        registry.restore().unwrap();
        let relay = events.start();
        events.assert_numbers(&[(first, 1), (second, 2), (first, 3)]);
        stop(relay);
    }
}

#[test]
#[ignore = "slow: waits for the retries of a replay in each mode"]
fn replay_waits_for_the_registry() {
    for mode in [Mode::Wal, Mode::ExactlyOnce, Mode::Poll] {
        let (mut events, mut registry) = (Events::new("registry_replay", mode), StubRegistry::start().unwrap());
        events.use_registry(&registry.url(), &format!(r#"{BY_TYPE}, on_missing_schema = "dead_letter""#));
        events.insert_number("Late", 1);
        let relay = events.start();
        events.wait_for_dead_letter("[schema_not_registered]");
        let id = registry.register("Late", &numbered());
        registry.fail(Outage::Status(503));
        let before = registry.requests();
        events.replay();
        eventually("the replay to retry", || registry.requests() >= before + 3);
        wait_until_held(&relay, "registry_unavailable");
        events.assert_numbers(&[]);
        // A replay that had failed would need a second request.
        registry.restore().unwrap();
        events.assert_numbers(&[(id, 1)]);
        eventually("the dead letter to close", || events.dead_letters().is_empty());
        stop(relay);
    }
}
