//! One broker of a cluster fails.

use std::collections::BTreeSet;

use walpost_testkit::checker::Repeats;
use walpost_testkit::cluster::Cluster;
use walpost_testkit::servers::shared_postgres;

use super::start_ready;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::value;

#[test]
#[ignore = "slow: starts a cluster of three brokers"]
fn unreachable_leader_is_named_and_does_not_stall_other_partitions() {
    const ROWS: u32 = 30_000;
    let cluster = Cluster::start().unwrap();
    let mut rig = Rig::ready_on(shared_postgres(), cluster.endpoint(), "leader", &["public.outbox"]);
    rig.configure(|config| config.kafka(&cluster.proxied_bootstrap()));
    let leaders: BTreeSet<i32> = cluster.partitions(1).unwrap().iter().map(|partition| partition.leader).collect();
    assert_eq!(leaders.len(), 3);
    let relay = start_ready(&mut rig);
    let insert = |seq: u32, rows: u32| {
        rig.sql(&format!(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
             SELECT gen_random_uuid(), 'order', 'key' || n, 'Changed', '{{}}', {seq} FROM generate_series(1, {rows}) AS n"
        ));
    };
    insert(0, 100);
    rig.assert_delivered(Repeats::Forbidden);
    cluster.proxy(1).stall();
    insert(1, ROWS);
    // A third of the rows is twice the smallest window.
    eventually("the rows of the other brokers", || {
        value(&relay, "walpost_delivered_records_total", &[]) > f64::from(ROWS) * 0.6
    });
    relay.wait_for_log("[partition_stalled]", LIMIT).unwrap();
    cluster.proxy(1).pass();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}
