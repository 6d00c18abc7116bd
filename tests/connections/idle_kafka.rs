//! An idle relay leaves no trace at a broker.

use std::time::Duration;

use walpost_testkit::checker::Repeats;
use walpost_testkit::servers::{Operation, Resource, shared_postgres};

use crate::support::credentials::{guarded_kafka, log_in};
use crate::support::rig::{Rig, sleep_for};
use crate::support::telemetry::readiness;

#[test]
#[ignore = "slow: watches an idle relay"]
fn documented_acls_cause_no_denial() {
    for may_create_topics in ["false", "true"] {
        let mut rig = Rig::ready_on(shared_postgres(), guarded_kafka().endpoint(), "no_denial", &["outbox"]);
        let name = rig.database.name().to_owned();
        let user = guarded_kafka().add_user(&name, "pearl").unwrap();
        user.allow(true, Resource::Topic(&rig.topic("0.order")), Operation::PRODUCE).unwrap();
        log_in(&mut rig, &name, "SCRAM-SHA-512", "pearl");
        rig.configure(|config| config.set("sink.kafka", "allow.auto.create.topics", may_create_topics));
        let relay = rig.start_streaming();
        rig.insert("key", 0, 1);
        rig.assert_delivered(Repeats::Forbidden);
        // The checks of the start ask for the topic's settings once.
        sleep_for(Duration::from_secs(5));
        let logged = guarded_kafka().log().len();
        sleep_for(Duration::from_secs(15));
        let log = guarded_kafka().log();
        let denials = log[logged..].lines().filter(|line| line.contains("is Denied") && line.contains(&name));
        assert_eq!(Vec::from_iter(denials), [""; 0]);
        assert!(readiness(&relay).0);
    }
}
