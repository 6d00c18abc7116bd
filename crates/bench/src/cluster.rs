//! The cluster workload: three brokers with three replicas, and a delay between them and in front of them.
//!
//! The loads at 10 ms leave CPU time unused on a small machine, so they stand for a nearer cluster at a higher rate.
//! The load at 2 ms nearly fills two CPUs.

use anyhow::Result;

use crate::contestant::Contestant::{
    self, Baseline, Compressed, DebeziumExactlyOnce, DebeziumTuned, ExactlyOnce, ExactlyOnceBaseline, Kafka,
};
use crate::network::Network;
use crate::outbox::Outbox;
use crate::testbed::Testbed;
use crate::workload::{Pace, Plan, Shape, Task, Workload};
use crate::{drain, steady};

pub(crate) const BROKERS: i32 = 3;

/// The default partition counts.
pub(crate) const PARTITIONS: [u32; 2] = [60, 240];

/// The measured time of a turn. An unmeasured warm-up of the same length precedes it.
const SECONDS: u32 = 10;

/// A load whose latency is measured.
struct SteadyLoad<'a> {
    pace: Pace,
    round_trip_ms: u32,
    partitions: &'a [u32],
    contestants: &'a [Contestant],
}

/// Returns the plans. Two of the loads run only with the first partition count, to save time. If `round_trips` are
/// given, they replace that of each load.
pub(crate) fn plans(partitions: &[u32], round_trips: &[u32], scale: f64) -> Vec<Plan> {
    let first_count = partitions.get(..1).unwrap_or_default();
    let everybody =
        &[Kafka, Compressed, Baseline, ExactlyOnce, ExactlyOnceBaseline, DebeziumTuned, DebeziumExactlyOnce];
    let pair = &[Kafka, DebeziumTuned];
    let bursts = Pace { per_transaction: 50, ..Pace::new(50, SECONDS) };
    let steady_loads = [
        SteadyLoad { pace: Pace::new(400, SECONDS), round_trip_ms: 10, partitions, contestants: everybody },
        SteadyLoad { pace: bursts, round_trip_ms: 10, partitions: first_count, contestants: pair },
        SteadyLoad { pace: Pace::new(500, SECONDS), round_trip_ms: 2, partitions: first_count, contestants: pair },
    ];
    let mut plans = Vec::new();
    for SteadyLoad { pace, round_trip_ms, partitions, contestants } in steady_loads {
        for network in networks(partitions, round_trips, round_trip_ms) {
            let plan = Workload::Cluster.plan_over(network, scale);
            plans.push(Plan { task: Task::Steady(pace.scaled(scale)), contestants: contestants.to_vec(), ..plan });
        }
    }
    // The backlogs come last, because the JVMs compile other code for them.
    for network in networks(partitions, round_trips, 10) {
        plans.push(Workload::Cluster.plan_over(network, scale));
    }
    plans
}

fn networks(partitions: &[u32], round_trips: &[u32], default_round_trip_ms: u32) -> Vec<Network> {
    let round_trips = if round_trips.is_empty() { &[default_round_trip_ms] } else { round_trips };
    let mut networks = Vec::new();
    for &partitions in partitions {
        networks.extend(round_trips.iter().map(|&round_trip_ms| Network { round_trip_ms, partitions }));
    }
    networks
}

/// Runs unmeasured turns, until the JVMs of the brokers and of Debezium have compiled their busy code.
pub(crate) fn warm_up(testbed: &Testbed, plans: &[Plan], scale: f64) -> Result<()> {
    println!("==> Warming up the cluster");
    let network = Network { round_trip_ms: 2, partitions: PARTITIONS[0] };
    let takes_part = |contestant| plans.iter().any(|plan| plan.contestants.contains(&contestant));
    let mut contestants = vec![Kafka, if takes_part(DebeziumTuned) { DebeziumTuned } else { Kafka }];
    let shape = Shape { topics: network.topics(), ..Shape::fifties(300_000) };
    let backlog = Outbox::create(testbed)?.load(shape.scaled(scale))?;
    for &contestant in &contestants {
        let figures = drain::whole(testbed, &backlog, contestant, Some(network))?;
        println!("    warm-up  {contestant:<22} {figures}");
    }
    if takes_part(DebeziumExactlyOnce) {
        contestants.push(DebeziumExactlyOnce);
    }
    for contestant in contestants.repeat(2) {
        let figures = steady::turn(testbed, Pace::new(400, 2 * SECONDS).scaled(scale), contestant, Some(network))?;
        println!("    warm-up  {contestant:<22} {figures}");
    }
    Ok(())
}
