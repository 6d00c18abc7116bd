//! The checkpoint topic rejects writes or is deleted. Records and checkpoints commit together, so nothing is published
//! until the topic is fixed.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Says, toml_string};
use walpost_testkit::servers::{KafkaEndpoint, KafkaUser, Operation, Resource, shared_kafka};

use super::{Metric, Symptom, assert_recovered, assert_reported, start_ready};
use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::exactly_once::{self, assert_exactly_once};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::wait_until_unready;
use crate::support::wording;

const PASSWORD: &str = "checkpoint-pearl";

/// Returns an exactly-once rig with a short transaction timeout, and the name of its checkpoint topic.
fn transactional(kafka: &KafkaEndpoint, label: &str) -> (Rig, String) {
    let mut rig = exactly_once::rig(kafka, label);
    rig.configure(|config| config.set("sink.kafka", "transaction.timeout.ms", "5000"));
    let topic = format!("checkpoint-{}", rig.database.name());
    (rig, topic)
}

/// A Kafka user and its ACLs on the checkpoint topic.
struct Acls {
    user: KafkaUser<'static>,
    checkpoints: String,
}

impl Acls {
    /// Creates a user with all the ACLs that the relay needs.
    fn of(rig: &mut Rig, checkpoints: String) -> Self {
        let name = rig.database.name().to_owned();
        let user = guarded_kafka().add_user(&name, PASSWORD).unwrap();
        let dlq_topic = format!("letters-{name}");
        rig.configure(|config| config.set("dead_letter", "topic", &toml_string(&dlq_topic)));
        // Run `init` as the superuser.
        rig.init();
        log_in(rig, &name, "SCRAM-SHA-512", PASSWORD);
        let (id, events) = (format!("walpost-{name}"), rig.topic(""));
        user.allow(true, Resource::Topics(&events), Operation::PRODUCE).unwrap();
        for topic in [&dlq_topic, &checkpoints] {
            user.allow(true, Resource::Topic(topic), &[Operation::Read, Operation::Write]).unwrap();
        }
        user.allow(true, Resource::TransactionalId(&id), &[Operation::Write, Operation::Describe]).unwrap();
        Self { user, checkpoints }
    }

    #[track_caller]
    fn grant(&self, operations: &[Operation]) {
        self.user.allow_on_topic(true, &self.checkpoints, operations).unwrap();
    }

    #[track_caller]
    fn revoke(&self, operations: &[Operation]) {
        self.user.allow_on_topic(false, &self.checkpoints, operations).unwrap();
    }
}

#[test]
#[ignore = "slow: starts its own broker"]
fn revoked_checkpoint_topic_acls_hold_delivery_until_restored() {
    let (mut rig, topic) = transactional(guarded_kafka().endpoint(), "checkpointrights");
    let acls = Acls::of(&mut rig, topic.clone());
    let relay = start_ready(&mut rig);
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);

    acls.revoke(&[Operation::Write]);
    rig.insert("meanwhile", 0, 10);
    let reason = "[checkpoint_write_failed]";
    let metric: Metric<'_> = ("walpost_reconnects_total", &[("cause", "transaction")]);
    assert_reported(&rig, &relay, &Symptom { state: "reconnecting", reason, metric, at_least: 2.0 });
    let line = relay.wait_for_log(reason, LIMIT).unwrap();
    assert!(line.contains(&topic) && line.contains("Topic authorization failed"), "{line}");
    assert!(line.contains("kafka-acls.sh"), "{line}");

    // Without the Read ACL, the relay cannot load its checkpoint either.
    acls.revoke(&[Operation::Read]);
    let metric: Metric<'_> = ("walpost_reconnects_total", &[("cause", "checkpoint")]);
    let reason = format!("[topic_not_authorized] … {topic}");
    assert_reported(&rig, &relay, &Symptom { state: "reconnecting", reason: &reason, metric, at_least: 2.0 });
    acls.grant(&[Operation::Read, Operation::Write]);
    assert_recovered(&rig, &relay);
    rig.insert("after", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, guarded_kafka().endpoint());
}

#[test]
fn relay_waits_for_a_deleted_checkpoint_topic_and_exits_if_it_returns_empty() {
    let (mut rig, topic) = transactional(shared_kafka(), "checkpointless");
    rig.follow_idle_wal();
    let relay = start_ready(&mut rig);
    rig.insert("before", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    let end = rig.value("SELECT pg_current_wal_flush_lsn()");
    eventually("the slot to move", || rig.slot(&format!("confirmed_flush_lsn >= '{end}'")) == "t");
    shared_kafka().delete_topic(&topic).unwrap();
    rig.insert("after", 0, 10);
    wait_until_unready(&relay, "reconnecting", &format!("[topic_missing] … {topic}"));
    relay.wait_for_log("run: walpost init", LIMIT).unwrap();
    let report = rig.call(&["status"]).output;
    assert!(report.says(&format!("[checkpoint_unreadable] … {topic}")), "{report}");
    assert!(!report.says(": [checkpoint_unreadable] "), "{report}");
    assert!(relay.is_running(), "{}", relay.log());
    shared_kafka().create_topic(&topic, 1).unwrap();
    relay.wait(LIMIT).unwrap().assert_said(36, &["[checkpoint_missing]", "walpost repair --adopt-slot --yes"]);
    rig.adopt_slot().assert_said(0, &[wording::CHECKPOINT_ADOPTED]);
    let relay = start_ready(&mut rig);
    // The slot has confirmed all earlier records, so adopting it causes no duplicates.
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    assert_exactly_once(&rig, shared_kafka());
}

#[test]
#[ignore = "slow: starts its own broker"]
fn wrong_password_fails_the_start_and_the_checkpoint_commands() {
    let (mut rig, topic) = transactional(guarded_kafka().endpoint(), "lockedout");
    let name = Acls::of(&mut rig, topic).user.name().to_owned();
    log_in(&mut rig, &name, "SCRAM-SHA-512", "no-pearl");
    let words = &["[kafka_login_failed]", "Authentication failed", "security.protocol … sasl.* … ssl.*"];
    rig.start().wait(LIMIT).unwrap().assert_said(6, words);
    rig.call(&["checkpoint", "show"]).assert_said(6, words);
    rig.call(&["check"]).assert_said(5, words);
}
