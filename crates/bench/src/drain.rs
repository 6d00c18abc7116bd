//! Measures how a contestant drains a backlog, either uninterrupted or with a kill and restart.
//!
//! No consumer runs during a turn. The broker timestamps each record on arrival, and the benchmark reads those
//! timestamps afterwards.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};

use crate::TIMEOUT;
use crate::contestant::Contestant;
use crate::contracts::number_of;
use crate::meter::{Meter, Reading};
use crate::network::Network;
use crate::outbox::Backlog;
use crate::report::{Measurements, Metric, milliseconds};
use crate::running::{Log, Running};
use crate::setup::Setup;
use crate::testbed::Testbed;

/// The resolution of the broker's timestamps.
pub(crate) const TIMESTAMP_RESOLUTION: Duration = Duration::from_millis(1);
/// The percentage of the backlog after which each round kills the contestant. It varies because the number of
/// duplicates depends on the time since the last checkpoint. All values are below 50, so that even a contestant that
/// resends everything has sent new events before the topics are read.
const KILL_PERCENTAGES: [u32; 5] = [45, 33, 39, 27, 48];

/// When events were published, relative to the start of the process.
struct Timeline {
    first: Duration,
    /// Known only for contestants that publish to Kafka.
    middle: Option<Duration>,
    full_speed: Option<Duration>,
    last: Duration,
}

/// Measures a drain of the whole backlog, and verifies that it was complete.
pub(crate) fn whole(
    testbed: &Testbed,
    backlog: &Backlog,
    contestant: Contestant,
    network: Option<Network>,
) -> Result<Measurements> {
    let events = backlog.shape.events;
    let setup = Setup::prepare(testbed, &backlog.outbox, contestant, backlog.shape.topics, network)?;
    let mut meter = Meter::start(testbed)?;
    let running = setup.drain(&backlog.end)?;
    if contestant.is_peer() {
        setup.wait_for_records(&running, events)?;
    } else {
        // The timeout allows 1,000 events per second, which is slower than any rate worth measuring.
        meter.watch(&running, TIMEOUT + Duration::from_millis(events.into()))?;
    }
    let (reading, log) = meter.stop(running)?;
    let Timeline { first, middle, full_speed, last } =
        timeline(&setup, backlog, &reading, &log).context("the drain was incomplete")?;
    let rate =
        |events: u32, from| f64::from(events) / last.saturating_sub(from).max(TIMESTAMP_RESOLUTION).as_secs_f64();
    let cost = |cpu: Duration| cpu.as_secs_f64() * 1e6 / f64::from(events);
    // A replay reads all rows before its first event.
    let start = if contestant == Contestant::Replay { Duration::ZERO } else { first };
    let mut rates = Measurements::default()
        .with(Metric::EventsPerSecond, rate(events, start))
        .with(Metric::SecondHalfPerSecond, middle.map(|middle| rate(events / 2, middle)));
    if testbed.is_cluster() {
        rates = rates
            .with(Metric::BrokerCpuPercent, reading.utilization.broker_percent)
            .with(Metric::IdleCpuPercent, reading.utilization.idle_percent)
            .with(Metric::Clients, contestant.is_walpost().then(|| log.most_clients()));
    }
    if contestant.is_peer() && network.is_some() {
        return Ok(rates);
    }
    Ok(rates
        .with(Metric::FullSpeedMs, network.and(full_speed).map(milliseconds))
        .with(Metric::CpuUs, cost(reading.cpu))
        .with(Metric::PostgresCpuUs, cost(reading.postgres_cpu))
        .with(Metric::BrokerCpuUs, contestant.needs_broker().then(|| cost(reading.broker_cpu)))
        .with(Metric::PeakMb, reading.peak_mb)
        .with(Metric::FirstEventMs, (contestant != Contestant::Reconcile).then(|| milliseconds(first)))
        .with(Metric::WholeSeconds, reading.wall.as_secs_f64())
        .with(Metric::BusyElsewhere, reading.busy_elsewhere))
}

/// Returns the timeline of a drain. Fails unless all events were published.
fn timeline(setup: &Setup<'_>, backlog: &Backlog, reading: &Reading, log: &Log) -> Result<Timeline> {
    match setup.contestant {
        Contestant::PgRecvlogical => {
            setup.ensure_confirmed(&backlog.end)?;
            Ok(Timeline { first: reading.first_output, middle: None, full_speed: None, last: reading.wall })
        }
        Contestant::Reconcile => {
            Ok(Timeline { first: Duration::ZERO, middle: None, full_speed: None, last: reading.wall })
        }
        Contestant::Null => {
            log.ensure_count(backlog.shape.events)?;
            Ok(Timeline { first: log.first_event()?, middle: None, full_speed: None, last: reading.wall })
        }
        _ => {
            let topics = setup.topics()?;
            let consumed = topics.consume_with(backlog.shape.events, |record| number_of(setup.contestant, record))?;
            let consumed = consumed.without_duplicates()?;
            let mut times: Vec<_> =
                consumed.appends().map(|time| time.duration_since(reading.started).unwrap_or_default()).collect();
            times.sort_unstable();
            let (&first, &last) = times.first().zip(times.last()).context("no events arrived")?;
            // As for contestants without a broker, walpost's time ends at exit. This includes the last exactly-once
            // commit.
            let last = if setup.contestant.is_peer() { last } else { reading.wall };
            Ok(Timeline { first, middle: times.get(times.len() / 2).copied(), full_speed: full_speed(&times), last })
        }
    }
}

/// Returns when the first run of a twentieth of the events ends that is at least as fast as the whole drain.
fn full_speed(times: &[Duration]) -> Option<Duration> {
    let whole = times.last()?.checked_sub(*times.first()?)?;
    let mut runs = times.iter().zip(times.iter().skip(times.len() / 20));
    runs.find(|(start, end)| end.saturating_sub(**start) * 20 <= whole).map(|(_, end)| *end)
}

/// Kills a contestant during a drain and restarts it. Measures the duplicates and the time to the first new event.
pub(crate) fn killed(
    testbed: &Testbed,
    backlog: &Backlog,
    contestant: Contestant,
    round: usize,
) -> Result<Measurements> {
    let events = backlog.shape.events;
    let setup = Setup::prepare(testbed, &backlog.outbox, contestant, backlog.shape.topics, None)?;
    let running = setup.follow()?;
    setup.wait_for_records(&running, events * KILL_PERCENTAGES[(round - 1) % KILL_PERCENTAGES.len()] / 100)?;
    let (restarted, running) = restart(&setup, running, &backlog.end)?;
    // Debezium never exits on its own, so it runs until the consumer has every event.
    let consumed = if contestant.is_peer() {
        setup.wait_for_records(&running, events)?;
        setup.topics()?.consume(events)?
    } else {
        running.finish()?;
        setup.topics()?.consume(events)?
    };
    let consumed = if contestant == Contestant::ExactlyOnce { consumed.without_duplicates()? } else { consumed };
    let new = || consumed.appends().filter_map(|time| time.duration_since(restarted).ok());
    Ok(Measurements::default()
        // There is no new event if a small backlog was drained before the kill.
        .with(Metric::FirstNewEventMs, new().min().map(milliseconds))
        .with(Metric::Repeats, f64::from(consumed.duplicates))
        .with(Metric::EventsBeforeKill, f64::from(events) - new().count() as f64))
}

/// Kills and restarts the contestant, and returns the restart time. It first lets the broker append the killed
/// process's records, so that they do not count as new.
fn restart(setup: &Setup<'_>, running: Running, end: &str) -> Result<(SystemTime, Running)> {
    let wait_for_idle = || setup.testbed.wait_until_idle().map(|()| SystemTime::now());
    if let Running::Peer(mut debezium) = running {
        debezium.kill9()?;
        let restarted = wait_for_idle()?;
        debezium.start_again()?;
        return Ok((restarted, Running::Peer(debezium)));
    }
    drop(running);
    Ok((wait_for_idle()?, setup.drain(end)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn full_speed_follows_a_slow_start() {
        let times: Vec<_> = (0..10).map(|n| n * 300).chain(3_000..3_990).map(Duration::from_millis).collect();
        assert_eq!(full_speed(&times), Some(Duration::from_millis(3_050)));
    }
}
