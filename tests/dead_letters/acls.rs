//! ACLs on the DLQ topic are revoked and restored while the relay runs. The tests check what the relay and
//! `walpost dlq` report, and that nothing is lost.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Relay, Says, toml_string};
use walpost_testkit::servers::{KafkaUser, Operation, Resource};

use super::topic::small_topics_rig;
use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::dlq::{insert_large, open, wait_for_open};
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::{assert_reported, readiness, value, wait_until_ready, wait_until_unready};

const PASSWORD: &str = "letter-pearl";

/// A Kafka user and its ACLs on the DLQ topic.
struct Acls {
    user: KafkaUser<'static>,
    dlq_topic: String,
}

impl Acls {
    /// Creates a user for the relay that may write to the event topics, and read and write the DLQ topic.
    fn of(rig: &mut Rig) -> Self {
        let name = rig.database.name().to_owned();
        let user = guarded_kafka().add_user(&name, PASSWORD).unwrap();
        log_in(rig, &name, "SCRAM-SHA-512", PASSWORD);
        let acls = Self { user, dlq_topic: format!("letters-{name}") };
        acls.allow(Resource::Topics(&rig.topic("")), Operation::PRODUCE);
        acls.grant(&[Operation::Read, Operation::Write, Operation::Describe]);
        acls
    }

    #[track_caller]
    fn allow(&self, resource: Resource<'_>, operations: &[Operation]) {
        self.user.allow(true, resource, operations).unwrap();
    }

    #[track_caller]
    fn grant(&self, operations: &[Operation]) {
        self.user.allow_on_topic(true, &self.dlq_topic, operations).unwrap();
    }

    #[track_caller]
    fn revoke(&self, operations: &[Operation]) {
        self.user.allow_on_topic(false, &self.dlq_topic, operations).unwrap();
    }
}

fn restricted(label: &str) -> (Rig, Acls) {
    let mut rig = small_topics_rig(guarded_kafka().endpoint(), label);
    rig.configure(|config| config.set("http", "stalled_after_ms", "1000").unset("log", "level"));
    rig.init();
    let acls = Acls::of(&mut rig);
    (rig, acls)
}

/// Returns the output of `walpost status`, which must report the relay as unhealthy.
#[track_caller]
fn status(rig: &Rig, relay: &Relay) -> String {
    let ended = rig.status_of(relay, &[]);
    ended.assert_said(10, &[]);
    ended.output
}

#[test]
#[ignore = "slow: starts its own broker with ACLs"]
fn revoked_write_acl_holds_a_bad_row_until_it_is_restored() {
    let (rig, acls) = restricted("unwritable");
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0, 9_000);
    wait_for_open(&rig, 1);
    acls.revoke(&[Operation::Write]);
    insert_large(&rig, "b", 1, 9_000);
    rig.insert("b", 2, 1);
    rig.insert("c", 3, 5);
    let reason = "cannot write to the DLQ";
    wait_until_unready(&relay, "holding", reason);
    let report = status(&rig, &relay);
    assert!(report.says(reason) && report.contains(&acls.dlq_topic), "{report}");
    relay.wait_for_log("[dlq_store_failed]", LIMIT).unwrap();
    // Listing needs only the Read ACL, but marking needs Write.
    assert_eq!(open(&rig, &[]).len(), 1);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_said(6, &["kafka-acls.sh", &acls.dlq_topic]);
    assert!(open(&rig, &["--state", "replay"]).is_empty());
    eventually("the rows for the DLQ to be pending", || value(&relay, "walpost_owed_records", &[]) >= 2.0);
    acls.grant(&[Operation::Write]);
    wait_for_open(&rig, 3);
    wait_until_ready(&relay);
    replay_and_verify(&rig, relay);
}

#[test]
#[ignore = "slow: starts its own broker with ACLs"]
fn revoked_read_acl_stops_replays_but_not_events() {
    let (rig, acls) = restricted("unreadable");
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0, 9_000);
    rig.insert("a", 1, 1);
    wait_for_open(&rig, 2);
    acls.revoke(&[Operation::Read]);
    rig.insert("c", 2, 5);
    eventually("events of other keys", || value(&relay, "walpost_delivered_records_total", &[]) >= 5.0);
    rig.call(&["dlq", "list"]).assert_said(6, &["[dlq_unreadable]", &acls.dlq_topic, "kafka-acls.sh"]);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_said(6, &["[dlq_unreadable]"]);
    // The relay must read the topic's existing entries before it writes more. At most one more write succeeds, and none
    // does if the relay has tried to read in the meantime.
    insert_large(&rig, "b", 7, 9_000);
    eventually("the relay to be unready", || {
        let (is_ready, _, reasons) = readiness(&relay);
        !is_ready && reasons.says("[dlq_unreadable]")
    });
    insert_large(&rig, "d", 8, 9_000);
    wait_until_unready(&relay, "holding", "[dlq_store_failed] … [dlq_unreadable]");
    let report = status(&rig, &relay);
    assert!(report.says("[dlq_unreadable]") && report.contains(&acls.dlq_topic), "{report}");
    acls.grant(&[Operation::Read]);
    wait_for_open(&rig, 4);
    wait_until_ready(&relay);
    // A relay that starts without the ACL names it and exits.
    stop(relay);
    acls.revoke(&[Operation::Read]);
    rig.start().wait(LIMIT).unwrap().assert_said(6, &["[dlq_unreadable]", "kafka-acls.sh"]);
    acls.grant(&[Operation::Read]);
    let relay = rig.start_streaming();
    replay_and_verify(&rig, relay);
}

#[test]
#[ignore = "slow: starts its own broker with ACLs"]
fn relay_reports_and_waits_for_a_dlq_topic_that_it_may_not_describe() {
    let (rig, acls) = restricted("unseen");
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0, 9_000);
    wait_for_open(&rig, 1);
    // Read and Write each imply Describe.
    acls.revoke(&[Operation::Read, Operation::Write, Operation::Describe]);
    insert_large(&rig, "b", 1, 9_000);
    rig.insert("c", 2, 5);
    wait_until_unready(&relay, "holding", "[dlq_store_failed]");
    let report = status(&rig, &relay);
    assert!(report.contains(&acls.dlq_topic), "{report}");
    rig.call(&["dlq", "list"]).assert_said(6, &["[dlq_unreadable]", &acls.dlq_topic, "kafka-acls.sh"]);
    acls.grant(&[Operation::Read, Operation::Write, Operation::Describe]);
    wait_for_open(&rig, 2);
    wait_until_ready(&relay);
    replay_and_verify(&rig, relay);
}

#[test]
#[ignore = "slow: starts its own broker with ACLs"]
fn exactly_once_retries_the_transaction_until_the_write_acl_is_restored() {
    let mut rig = small_topics_rig(guarded_kafka().endpoint(), "groupunwritable");
    let checkpoints = format!("checkpoints-{}", rig.database.name());
    rig.configure(|config| {
        let config =
            config.set("checkpoint", "store", r#""kafka""#).set("checkpoint", "topic", &toml_string(&checkpoints));
        config.unset("log", "level")
    });
    rig.init();
    let acls = Acls::of(&mut rig);
    acls.allow(Resource::Topic(&checkpoints), &[Operation::Read, Operation::Write]);
    let id = format!("walpost-{}", rig.database.name());
    acls.allow(Resource::TransactionalId(&id), &[Operation::Write, Operation::Describe]);
    let relay = rig.start_streaming();
    insert_large(&rig, "a", 0, 9_000);
    wait_for_open(&rig, 1);
    acls.revoke(&[Operation::Write]);
    insert_large(&rig, "b", 1, 9_000);
    rig.insert("c", 3, 5);
    assert_reported(&rig, &relay, "reconnecting", "[dlq_write_failed]");
    let report = relay.wait_for_log("[dlq_write_failed]", LIMIT).unwrap();
    for word in [&acls.dlq_topic as &str, "Topic authorization failed", "walpost check"] {
        assert!(report.says(word), "{word} in {report}");
    }
    assert!(relay.is_running(), "{}", relay.log());
    acls.grant(&[Operation::Write]);
    wait_for_open(&rig, 2);
    wait_until_ready(&relay);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    wait_for_open(&rig, 0);
    rig.assert_delivered(Repeats::Forbidden);
    stop(relay);
}

/// Raises the topics' size limit, replays everything, and asserts that all events arrive in order.
#[track_caller]
fn replay_and_verify(rig: &Rig, relay: Relay) {
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_success();
    wait_for_open(rig, 0);
    rig.assert_delivered(Repeats::Allowed);
    stop(relay);
}

#[test]
#[ignore = "slow: starts its own broker with ACLs"]
fn wrong_password_fails_the_start_and_the_dlq_commands() {
    let (mut rig, acls) = restricted("lockedletters");
    log_in(&mut rig, acls.user.name(), "SCRAM-SHA-512", "no-pearl");
    let words = &["[kafka_login_failed]", "Authentication failed", "security.protocol … sasl.* … ssl.*"];
    rig.start().wait(LIMIT).unwrap().assert_said(6, words);
    for command in [&["dlq", "list"][..], &["dlq", "replay", "--all"]] {
        rig.call(command).assert_said(6, words);
    }
}
