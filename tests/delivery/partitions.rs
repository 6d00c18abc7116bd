//! A key stays in its Kafka partition until the operator confirms another number of partitions.

use std::collections::BTreeSet;

use walpost_testkit::checker::partition_of;
use walpost_testkit::relay::Says as _;

use crate::support::events::{call, events_rig};
use crate::support::rig::{LIMIT, PARTITIONS, Rig};

const KEYS: usize = 30;

fn write(rig: &Rig, prefix: &str) {
    rig.sql(&format!("INSERT INTO events (aggregateid) SELECT '{prefix}' || n FROM generate_series(1, {KEYS}) AS n"));
}

/// Asserts that each key with this prefix is only in the partition that this count gives it.
#[track_caller]
fn assert_hashed_by(rig: &Rig, prefix: &str, count: i32) {
    let mut keys = BTreeSet::new();
    for record in rig.consumer().read_to_end(LIMIT).unwrap() {
        let key = record.key.clone().unwrap();
        if key.starts_with(prefix.as_bytes()) {
            assert_eq!(record.partition, partition_of(&key, count), "{}", String::from_utf8_lossy(&key));
            keys.insert(key);
        }
    }
    assert_eq!(keys.len(), KEYS);
}

#[test]
fn partitions_that_were_added_during_a_stop_move_no_key() {
    for mode in ["'wal'", "'poll'"] {
        let (mut rig, topic) = events_rig("widened_stop");
        rig.sql("ALTER TABLE events ADD aggregatetype text DEFAULT 'order'");
        rig.configure(|config| config.outbox_key("layout", "'debezium'").set("source", "mode", mode));
        rig.init();
        write(&rig, "old");
        call(&rig, "run --drain").assert_success();
        rig.kafka.widen_topic(&topic, 2 * PARTITIONS).unwrap();
        write(&rig, "old");
        let drained = call(&rig, "run --drain");
        drained.assert_said(0, &["[topic_partitions_changed] … had 3 partitions and now has 6"]);
        call(&rig, "replay --since 1h --yes").assert_success();
        assert_hashed_by(&rig, "old", PARTITIONS);

        call(&rig, &format!("init --confirm partitions:{topic}:3:5")).assert_said(2, &["has 6 partitions"]);
        call(&rig, &format!("init --confirm partitions:{topic}:2:6")).assert_said(2, &["use 3 partitions"]);
        rig.confirm(&drained.log).assert_success();
        write(&rig, "new");
        let drained = call(&rig, "run --drain");
        assert!(drained.code() == Some(0) && !drained.log.says("[topic_partitions_changed]"), "{drained:?}");
        assert_hashed_by(&rig, "new", 2 * PARTITIONS);
    }
}

#[test]
fn the_lower_count_of_a_recreated_topic_needs_no_confirmation() {
    let (rig, topic) = events_rig("narrowed");
    rig.init();
    rig.catch_up();
    rig.sql(&format!(r#"UPDATE walpost.publisher SET observed = observed || '{{"partitions": {{"{topic}": 12}}}}'"#));
    write(&rig, "key");
    rig.catch_up();
    assert_hashed_by(&rig, "key", PARTITIONS);
    assert_eq!(rig.value(&format!("SELECT observed -> 'partitions' ->> '{topic}' FROM walpost.publisher")), "3");
}

#[test]
fn the_higher_count_of_a_recreated_topic_needs_no_confirmation() {
    let (rig, topic) = events_rig("recreated");
    rig.init();
    rig.catch_up();
    rig.sql(&format!(r#"UPDATE walpost.publisher SET observed = observed || '{{"partitions": {{"{topic}": 1}}}}'"#));
    write(&rig, "key");
    assert!(!rig.catch_up().log.says("[topic_partitions_changed]"));
    assert_hashed_by(&rig, "key", PARTITIONS);
}
