//! Turns on a backlog: drained in one go, or with a kill on the way.
//!
//! Nobody reads the topics meanwhile. The broker stamps each record with the time of its arrival, and these are read afterwards.

use std::time::{Duration, SystemTime};

use anyhow::{Context as _, Result};

use crate::LIMIT;
use crate::contestant::Contestant;
use crate::entry::Entry;
use crate::meter::{Meter, Reading};
use crate::outbox::Backlog;
use crate::report::{Figure, Figures, milliseconds};
use crate::running::{Log, Running};
use crate::stand::Stand;

/// The resolution of the broker's stamps.
const STAMP: Duration = Duration::from_millis(1);
/// After so many hundredths of the backlog comes the kill, round after round: what is repeated depends on where between two
/// checkpoints it falls. All are below half, so that even who repeats everything has sent something new before the topics are read.
const KILLS: [u32; 5] = [45, 33, 39, 27, 48];

/// When events came out, from the start of the process.
struct Course {
    first: Duration,
    /// Only a broker tells.
    middle: Option<Duration>,
    last: Duration,
}

/// Lets a contestant drain the backlog from its beginning, and checks that it did.
pub(crate) fn whole(stand: &Stand, backlog: &Backlog, contestant: Contestant) -> Result<Figures> {
    let events = backlog.shape.events;
    let entry = Entry::prepare(stand, &backlog.outbox, contestant, backlog.shape.topics)?;
    let mut meter = Meter::start(stand)?;
    let running = entry.drain(&backlog.end)?;
    if contestant.is_peer() {
        entry.wait_for_records(&running, events)?;
    } else {
        // A thousand events a second is slower than anything worth waiting for.
        meter.watch(&running, LIMIT + Duration::from_millis(events.into()))?;
    }
    let (reading, log) = meter.stop(running)?;
    let Course { first, middle, last } = course(&entry, backlog, &reading, &log).context("it did not do its work")?;
    let rate = |events: u32, from| f64::from(events) / last.saturating_sub(from).max(STAMP).as_secs_f64();
    let cost = |cpu: Duration| cpu.as_secs_f64() * 1e6 / f64::from(events);
    Ok(Figures::default()
        .with(Figure::EventsPerSecond, rate(events, first))
        .with(Figure::SecondHalfPerSecond, middle.map(|middle| rate(events / 2, middle)))
        .with(Figure::CpuUs, cost(reading.cpu))
        .with(Figure::PostgresCpuUs, cost(reading.postgres_cpu))
        .with(Figure::BrokerCpuUs, contestant.needs_broker().then(|| cost(reading.broker_cpu)))
        .with(Figure::PeakMb, reading.peak_mb)
        .with(Figure::FirstEventMs, milliseconds(first))
        .with(Figure::WholeSeconds, reading.wall.as_secs_f64())
        .with(Figure::BusyElsewhere, reading.busy_elsewhere))
}

/// Refuses unless all events came out.
fn course(entry: &Entry<'_>, backlog: &Backlog, reading: &Reading, log: &Log) -> Result<Course> {
    match entry.contestant {
        Contestant::PgRecvlogical => {
            entry.must_have_confirmed(&backlog.end)?;
            Ok(Course { first: reading.first_output, middle: None, last: reading.wall })
        }
        Contestant::Null => {
            log.must_count(backlog.shape.events)?;
            Ok(Course { first: log.first_event()?, middle: None, last: reading.wall })
        }
        _ => {
            let census = entry.topics()?.census(backlog.shape.events)?.without_repeats()?;
            let mut times: Vec<_> =
                census.appends().map(|time| time.duration_since(reading.started).unwrap_or_default()).collect();
            times.sort_unstable();
            let (&first, &last) = times.first().zip(times.last()).context("there are no events")?;
            // As for those without a broker; and under exactly once the last commit belongs to the work.
            let last = if entry.contestant.is_peer() { last } else { reading.wall };
            Ok(Course { first, middle: times.get(times.len() / 2).copied(), last })
        }
    }
}

/// Kills a contestant in the middle of the backlog, starts it again, and sees what came twice and how soon something new.
pub(crate) fn killed(stand: &Stand, backlog: &Backlog, contestant: Contestant, round: usize) -> Result<Figures> {
    let events = backlog.shape.events;
    let entry = Entry::prepare(stand, &backlog.outbox, contestant, backlog.shape.topics)?;
    let running = entry.follow()?;
    entry.wait_for_records(&running, events * KILLS[(round - 1) % KILLS.len()] / 100)?;
    let (restarted, running) = restart(&entry, running, &backlog.end)?;
    // Debezium does not end by itself: it runs on until the reader has every event.
    let census = if contestant.is_peer() {
        entry.wait_for_records(&running, events)?;
        entry.topics()?.census(events)?
    } else {
        running.finish()?;
        entry.topics()?.census(events)?
    };
    let census = if contestant == Contestant::ExactlyOnce { census.without_repeats()? } else { census };
    let new = || census.appends().filter_map(|time| time.duration_since(restarted).ok());
    Ok(Figures::default()
        // There is none where a small backlog was drained before the kill came.
        .with(Figure::FirstNewEventMs, new().min().map(milliseconds))
        .with(Figure::Repeats, f64::from(census.repeats))
        .with(Figure::EventsBeforeKill, f64::from(events) - new().count() as f64))
}

/// Answers when it was started again. The broker first takes in what the dead one had sent, lest that count as new.
fn restart(entry: &Entry<'_>, running: Running, end: &str) -> Result<(SystemTime, Running)> {
    let rest = || entry.stand.come_to_rest().map(|()| SystemTime::now());
    if let Running::Peer(mut debezium) = running {
        debezium.kill9()?;
        let restarted = rest()?;
        debezium.start_again()?;
        return Ok((restarted, Running::Peer(debezium)));
    }
    drop(running);
    Ok((rest()?, entry.drain(end)?))
}
