//! Measures latency from just before the INSERT to the consumer, at a steady rate of transactions.
//!
//! Absolute latency means little on a machine that the servers share. The baseline is therefore a direct producer,
//! which publishes the same payload right after the same INSERT commits. The difference is the latency that a relay
//! adds.
//!
//! PostgreSQL flushes each commit (`fsync` and `synchronous_commit` are on). Otherwise WAL would reach the walsender up
//! to 200 ms late and hide every other delay. Writers can fall behind their schedule, so the achieved rate is reported
//! too.

pub(crate) mod latency;
mod slot;
pub(crate) mod traffic;

use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result};
use traffic::Traffic;

use crate::contestant::Contestant;
use crate::joined;
use crate::meter::{CpuTimes, Load, peak_mb_of};
use crate::network::Network;
use crate::outbox::Outbox;
use crate::poll::table;
use crate::report::{Measurements, Metric};
use crate::running::{Log, Running};
use crate::setup::Setup;
use crate::testbed::Testbed;
use crate::workload::Pace;

/// The rate of the burst that warms up a new JVM. The burst lasts as long as a turn, and is followed by the turn's own
/// rate for twice as long.
const PEER_WARM_UP_PER_SECOND: u32 = 5_000;

/// Measures a contestant under steady writes, and verifies that each event arrived exactly once.
pub(crate) fn turn(
    testbed: &Testbed,
    pace: Pace,
    contestant: Contestant,
    network: Option<Network>,
) -> Result<Measurements> {
    let outbox = if contestant.polls() { table::create(testbed, contestant)? } else { Outbox::create(testbed)? };
    let setup = Setup::prepare(testbed, &outbox, contestant, network.map_or(1, Network::topics), network)?;
    let running = setup.follow()?;
    setup.wait_until_streaming().with_context(|| running.log())?;
    // Warm-up events are not measured.
    let is_new_jvm = contestant.is_peer() && network.is_none();
    let first = if is_new_jvm { warm_up_peer(&setup, &running, pace)? } else { 0 };
    // On a cluster, walpost adds a client each second until its requests no longer queue.
    let warm_up = if testbed.is_cluster() { pace.events } else { pace.events / 4 };
    let (topics, counted_from, pids) = (setup.topics()?, first + warm_up, running.pids());
    let traffic = Traffic::new(&setup, first, Pace { events: warm_up + pace.events, ..pace })?;
    thread::scope(|scope| {
        let consumer = scope.spawn(|| topics.consume(counted_from + pace.events));
        let writers = scope.spawn(|| traffic.write());
        // The warm-up ends when the first measured event is due.
        thread::sleep(traffic.due(counted_from).saturating_duration_since(Instant::now()));
        let relay = pids.first().copied().map(Load::of).transpose()?;
        let before = CpuTimes::until_now(testbed)?;
        let lag = (pace.other_rows > 0).then(|| slot::max_lag(&setup, || writers.is_finished())).transpose()?;
        let mut written = joined(writers)?;
        let relay = relay.map(Load::percent).transpose()?;
        let utilization = CpuTimes::until_now(testbed)?.utilization_since(&before);
        let has_pool = testbed.is_cluster() && contestant.is_walpost();
        let consumed = joined(consumer).with_context(|| running.log())?.without_duplicates()?;
        written.retain(|written| written.number >= counted_from);
        Ok(latency::measure(&written, &consumed.arrivals)
            .with(Metric::CpuPercent, relay)
            .with(Metric::BrokerCpuPercent, utilization.broker_percent)
            .with(Metric::IdleCpuPercent, testbed.is_cluster().then_some(utilization.idle_percent))
            .with(Metric::Clients, has_pool.then(|| Log(running.log()).most_clients()))
            .with(Metric::PeakMb, pids.first().copied().and_then(peak_mb_of))
            .with(Metric::SlotBehindSeconds, lag.map(|lag| lag.as_secs_f64())))
    })
}

/// Warms up a peer's JVM and waits for it to catch up. Returns the number of events written.
fn warm_up_peer(setup: &Setup<'_>, running: &Running, pace: Pace) -> Result<u32> {
    let burst = Pace::new(PEER_WARM_UP_PER_SECOND, pace.events.div_ceil(pace.per_second));
    let mut written = 0;
    for pace in [burst, Pace { events: 2 * pace.events, ..pace }] {
        Traffic::new(setup, written, pace)?.write()?;
        written += pace.events;
        setup.wait_for_records(running, written)?;
        if setup.contestant.polls() {
            // Autovacuum is off, and the warm-up's dead rows must not slow the peer's queries.
            setup.outbox.database.psql("VACUUM ANALYZE")?;
        }
    }
    Ok(written)
}
