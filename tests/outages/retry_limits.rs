//! The limits of `[retry]` against a real broker.

use crate::support::events::{call, events_rig, ids, insert, records, stop};
use crate::support::rig::{LIMIT, Rig, eventually};

fn dead_letters(rig: &Rig, cause: &str) -> usize {
    call(rig, &format!("dlq list --json --cause {cause}")).output.lines().count()
}

fn missing_topic_holds_the_stream_until_its_limit(is_exactly_once: bool) {
    let (mut rig, _) = events_rig("retry_route");
    rig.sql("ALTER TABLE events ADD aggregatetype text DEFAULT 'events'");
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| {
        config.outbox("public.events", &[("route.topic.replacement", &route)]).set(
            "retry",
            "route_timeout_ms",
            "600000",
        )
    });
    if is_exactly_once {
        rig.keep_all_in_kafka();
    }
    rig.init();
    rig.sql("INSERT INTO events (aggregateid, aggregatetype) VALUES ('a', 'late'), ('a', 'events')");
    let relay = rig.start_streaming();
    eventually("retries", || relay.log().matches("topic_missing").count() >= 5);
    rig.kafka.create_topic(&rig.topic("late"), 1).unwrap();
    rig.consumer().read_count(2, LIMIT).unwrap();
    stop(relay);
    rig.configure(|config| config.set("retry", "route_max_attempts", "2"));
    rig.sql("INSERT INTO events (aggregateid, aggregatetype) VALUES ('a', 'never'), ('b', 'never'), ('a', 'events')");
    let relay = rig.start_streaming();
    eventually("the dead letters", || dead_letters(&rig, "route") == 2 && ids(&records(&rig)).contains(&"5"));
    stop(relay);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn route_limit_with_at_least_once_delivery() {
    missing_topic_holds_the_stream_until_its_limit(false);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn route_limit_with_exactly_once_delivery() {
    missing_topic_holds_the_stream_until_its_limit(true);
}

#[test]
fn rejected_record_is_retried_until_its_limit() {
    let (mut rig, topic) = events_rig("retry_row");
    let large = |hashes: u32| {
        format!(
            "INSERT INTO events (aggregateid, payload) SELECT 'a', string_agg(md5(n::text), '') FROM generate_series(1, {hashes}) n"
        )
    };
    rig.kafka.configure_topic(&topic, &[("max.message.bytes", "5000")]).unwrap();
    rig.configure(|config| config.set("retry", "row_max_attempts", "1000"));
    rig.init();
    rig.sql(&large(500));
    insert(&rig, "a", 1, "0");
    let relay = rig.start_streaming();
    eventually("retries", || relay.log().matches("record_too_large").count() >= 4);
    rig.kafka.configure_topic(&topic, &[("max.message.bytes", "50000")]).unwrap();
    assert_eq!(ids(rig.consumer().read_count(2, LIMIT).unwrap()), ["1", "2"]);
    stop(relay);
    rig.configure(|config| config.set("retry", "row_timeout_ms", "300"));
    // The client refuses this one itself.
    rig.sql(&large(50_000));
    rig.catch_up();
    assert_eq!(dead_letters(&rig, "row"), 1);
}
