//! The broker is up but rejects records that it used to accept: the topic is deleted, the records are too old, an ACL
//! is revoked, or the password changes.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{KafkaUser, Operation, Resource, Right, shared_kafka, shared_postgres};

use super::{Metric, STALLED_AFTER, Symptom, assert_recovered, assert_reported, start_ready};
use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::rig::{LIMIT, PARTITIONS, Rig, eventually};
use crate::support::telemetry::{status, value, wait_until_unready};
use crate::support::{exactly_once, wording};

const PASSWORD: &str = "first-pearl";
const NEXT_PASSWORD: &str = "second-pearl";

/// Returns the symptom of an unavailable topic. `reason` includes at least the topic's name.
fn held_route(reason: &str) -> Symptom<'_> {
    Symptom { state: "holding", reason, metric: ("walpost_held_seconds", &[("class", "route")]), at_least: 1.0 }
}

#[test]
fn deleted_topic_holds_delivery_until_it_is_recreated() {
    let mut rig = Rig::ready("deleted", &["public.outbox"]);
    rig.hold_at_closed_topics();
    let relay = start_ready(&mut rig);
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    let topics = rig.outboxes[0].topics();
    for topic in &topics {
        shared_kafka().delete_topic(topic).unwrap();
    }
    // The earlier records were deleted with the topic, so do not expect them.
    rig.sql("DELETE FROM outbox");
    rig.insert("after", 0, 10);
    let end = rig.value("SELECT pg_current_wal_flush_lsn()");
    let topic = rig.truth().rows().next().unwrap().topic.clone();
    assert_reported(&rig, &relay, &held_route(&topic));
    let servers = shared_kafka().bootstrap();
    let command = format!("kafka-topics.sh --bootstrap-server {servers} --create --topic {topic}");
    relay.wait_for_log(&command, LIMIT).unwrap();
    assert_eq!(rig.slot(&format!("confirmed_flush_lsn >= '{end}'")), "f", "the slot must not pass undelivered rows");
    for topic in &topics {
        shared_kafka().create_topic(topic, PARTITIONS).unwrap();
    }
    assert_recovered(&rig, &relay);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Limits the age of records to `limit` milliseconds, inserts rows, and waits until they are too old. Returns the WAL
/// position after them.
#[track_caller]
fn insert_too_old(rig: &Rig, limit: &str) -> String {
    for topic in rig.outboxes[0].topics() {
        // `configure_topic` waits until the broker applies the size limit, and the broker applies both limits together.
        let limits = [("message.timestamp.before.max.ms", limit), ("max.message.bytes", "1000000")];
        shared_kafka().configure_topic(&topic, &limits).unwrap();
    }
    rig.insert("a", 0, 10);
    rig.insert("b", 0, 10);
    let end = rig.value("SELECT pg_current_wal_flush_lsn() || ' ' || clock_timestamp()");
    let (end, committed) = end.split_once(' ').unwrap();
    let is_too_old = format!("SELECT clock_timestamp() > '{committed}'::timestamptz + '{limit} ms'");
    eventually("the rows to be too old", || rig.value(&is_too_old) == "t");
    end.to_owned()
}

/// Asserts that the relay holds the old rows and does not dead-letter them, because the rows themselves are valid.
#[track_caller]
fn assert_held_as_too_old(rig: &mut Rig, relay: &Relay, state: &str) {
    let topic = rig.truth().rows().next().unwrap().topic.clone();
    let limit = format!("--entity-name {topic} --add-config message.timestamp.before.max.ms=");
    let metric: Metric<'_> = ("walpost_undelivered_records_total", &[("class", "route")]);
    wait_until_unready(relay, state, &limit);
    // Wait for several attempts. Most of them send a single record.
    eventually("more refusals", || value(relay, metric.0, metric.1) >= 5.0);
    // Retry, because a relay that has just closed its stream briefly reports that instead.
    eventually("status to report the limit", || status(rig, relay)["findings"].to_string().contains(&limit));
    relay
        .wait_for_log("[record_timestamp_refused] … message.timestamp.before.max.ms=9223372036854775807", LIMIT)
        .unwrap();
    rig.call(&["dlq", "list"]).assert_said(0, &[wording::DLQ_NO_MATCH]);
}

/// Restores the topics' default limits.
#[track_caller]
fn allow_any_age(rig: &Rig) {
    for topic in rig.outboxes[0].topics() {
        let any = [("message.timestamp.before.max.ms", "9223372036854775807"), ("max.message.bytes", "1048588")];
        shared_kafka().configure_topic(&topic, &any).unwrap();
    }
}

#[test]
fn rows_too_old_for_the_topic_hold_delivery_without_dead_lettering() {
    let mut rig = Rig::ready("aged", &["public.outbox"]);
    rig.hold_at_closed_topics();
    insert_too_old(&rig, "1");
    rig.configure(|config| config.set("http", "stalled_after_ms", STALLED_AFTER).unset("log", "level"));
    let relay = rig.start_streaming();
    assert_held_as_too_old(&mut rig, &relay, "holding");
    allow_any_age(&rig);
    assert_recovered(&rig, &relay);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: repeats a default test with another store"]
fn exactly_once_holds_rows_too_old_for_the_topic() {
    let mut rig = exactly_once::rig(shared_kafka(), "agedonce");
    rig.follow_idle_wal();
    // Use a longer limit, because the broker also applies it to transaction markers. A rejected marker leaves the
    // transaction open forever.
    let end = insert_too_old(&rig, "10000");
    rig.configure(|config| config.set("http", "stalled_after_ms", STALLED_AFTER).unset("log", "level"));
    let relay = rig.start_streaming();
    assert_held_as_too_old(&mut rig, &relay, "reconnecting");
    allow_any_age(&rig);
    // Wait for the slot first, because nothing is pending between two attempts either.
    eventually("the rows to be committed", || rig.slot(&format!("confirmed_flush_lsn >= '{end}'")) == "t");
    assert_recovered(&rig, &relay);
    relay.stop(LIMIT).unwrap().assert_success();
    exactly_once::assert_exactly_once(&rig, shared_kafka());
}

/// Grants or revokes the ACLs to produce to the topics, and waits until the broker applies the change.
#[track_caller]
fn allow_to_produce(rig: &Rig, user: &KafkaUser<'_>, is_allowed: bool) {
    let prefix = rig.topic("");
    user.allow(is_allowed, Resource::Topics(&prefix), Operation::PRODUCE).unwrap();
    for topic in rig.outboxes[0].topics() {
        user.wait_until_allowed(is_allowed, Right::Write, &topic).unwrap();
    }
}

/// Returns a rig on the broker with ACLs, and its own user, who may produce to the rig's topics.
fn restricted(label: &str) -> (Rig, KafkaUser<'static>) {
    let mut rig = Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), label, &["public.outbox"]);
    let name = rig.database.name().to_owned();
    let user = guarded_kafka().add_user(&name, PASSWORD).unwrap();
    allow_to_produce(&rig, &user, true);
    log_in(&mut rig, &name, "SCRAM-SHA-512", PASSWORD);
    (rig, user)
}

#[test]
#[ignore = "slow: starts its own broker"]
fn revoked_acl_holds_delivery_until_it_is_restored() {
    let (mut rig, user) = restricted("forbidden");
    rig.hold_at_closed_topics();
    let relay = start_ready(&mut rig);
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    allow_to_produce(&rig, &user, false);
    rig.insert("after", 0, 10);
    let topic = rig.truth().rows().next().unwrap().topic.clone();
    // The broker rejects the topic, or the whole producer once it has lost its last topic ACL. Both hold delivery.
    let reason = format!("--producer --topic {topic}");
    let metric: Metric<'_> = ("walpost_undelivered_records_total", &[("class", "route")]);
    assert_reported(&rig, &relay, &Symptom { state: "holding", reason: &reason, metric, at_least: 1.0 });
    let servers = guarded_kafka().sasl_bootstrap().unwrap();
    relay.wait_for_log(&format!("kafka-acls.sh --bootstrap-server {servers} --add --allow-principal"), LIMIT).unwrap();
    // The hold lasts across several attempts.
    let before = value(&relay, metric.0, metric.1);
    eventually("more refusals", || value(&relay, metric.0, metric.1) >= before + 5.0);
    assert_reported(&rig, &relay, &Symptom { state: "holding", reason: &reason, metric, at_least: 5.0 });
    allow_to_produce(&rig, &user, true);
    assert_recovered(&rig, &relay);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts its own broker"]
fn changed_password_is_reported_and_retried_until_it_is_restored() {
    let (mut rig, mut user) = restricted("rotated");
    let relay = start_ready(&mut rig);
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    // The broker requires reauthentication every few seconds.
    user.set_password(NEXT_PASSWORD).unwrap();
    relay.wait_for_log("[kafka_login_failed]", LIMIT).unwrap();
    let (state, unreachable) = ("streaming", "[sink_unreachable]");
    let metric: Metric<'_> = ("walpost_sink_away_seconds", &[]);
    assert_reported(&rig, &relay, &Symptom { state, reason: unreachable, metric, at_least: 1.0 });
    rig.insert("after", 0, 10);
    let unacknowledged = "[sink_stalled]";
    let metric: Metric<'_> = ("walpost_unacknowledged_seconds", &[]);
    assert_reported(&rig, &relay, &Symptom { state, reason: unacknowledged, metric, at_least: 1.0 });
    user.set_password(PASSWORD).unwrap();
    assert_recovered(&rig, &relay);
    relay.wait_for_log("[kafka_recovered]", LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts its own broker"]
fn rotated_password_file_is_used_without_a_restart() {
    let (mut rig, mut user) = restricted("password_file");
    let path = rig.walpost.folder().join("kafka-password");
    std::fs::write(&path, format!("{PASSWORD}\n")).unwrap();
    rig.configure(|config| config.set("sink.kafka", "sasl.password", &format!("\"${{file:{}}}\"", path.display())));
    let relay = start_ready(&mut rig);
    std::fs::write(&path, "").unwrap();
    relay.wait_for_log("[kafka_tls_files_unusable] … sasl.password", LIMIT).unwrap();
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    user.set_password(NEXT_PASSWORD).unwrap();
    relay.wait_for_log("[kafka_login_failed]", LIMIT).unwrap();
    rig.insert("after", 0, 10);
    std::fs::write(&path, format!("{NEXT_PASSWORD}\n")).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_success();
    assert!(!ended.log.contains(PASSWORD) && !ended.log.contains(NEXT_PASSWORD), "{}", ended.log);
}
