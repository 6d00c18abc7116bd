//! Turns on a backlog: drained in one go, or with a kill on the way.
//!
//! Nobody reads the topics meanwhile. The broker stamps each record with the time of its arrival, and these are read afterwards.

use std::thread;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, Result, ensure};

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
/// Between two questions how far a contestant has come.
const QUESTION_INTERVAL: Duration = Duration::from_millis(100);
/// After so many hundredths of the backlog comes the kill, round after round: what is repeated depends on where between two
/// checkpoints it falls. All are below half, so that even who repeats everything has sent something new before the topics are read.
const KILLS: [u32; 5] = [45, 33, 39, 27, 48];

/// Lets a contestant drain the backlog from its beginning, and checks that it did.
pub(crate) fn whole(stand: &Stand, backlog: &Backlog, contestant: Contestant) -> Result<Figures> {
    let events = backlog.shape.events;
    let entry = Entry::prepare(stand, &backlog.outbox, contestant, backlog.shape.topics)?;
    let mut meter = Meter::start(stand)?;
    let running = entry.drain(&backlog.end)?;
    if contestant.is_peer() {
        wait_for_records(&entry, &running, events)?;
    } else {
        // A thousand events a second is slower than anything worth waiting for.
        meter.watch(&running, LIMIT + Duration::from_millis(events.into()))?;
    }
    let (reading, log) = meter.stop(running)?;
    let (first, last) = first_and_last(&entry, backlog, &reading, &log).context("it did not do its work")?;
    let cost = |cpu: Duration| cpu.as_secs_f64() * 1e6 / f64::from(events);
    Ok(Figures::default()
        .with(Figure::EventsPerSecond, f64::from(events) / last.saturating_sub(first).max(STAMP).as_secs_f64())
        .with(Figure::CpuUs, cost(reading.cpu))
        .with(Figure::PostgresCpuUs, cost(reading.postgres_cpu))
        .with(Figure::BrokerCpuUs, contestant.needs_broker().then(|| cost(reading.broker_cpu)))
        .with(Figure::PeakMb, reading.peak_mb)
        .with(Figure::FirstEventMs, milliseconds(first))
        .with(Figure::WholeSeconds, reading.wall.as_secs_f64())
        .with(Figure::BusyElsewhere, reading.busy_elsewhere))
}

/// When the first event came out and when the last, from the start of the process; refuses unless all did.
fn first_and_last(entry: &Entry<'_>, backlog: &Backlog, reading: &Reading, log: &Log) -> Result<(Duration, Duration)> {
    match entry.contestant {
        Contestant::PgRecvlogical => {
            entry.must_have_confirmed(&backlog.end)?;
            Ok((reading.first_output, reading.wall))
        }
        Contestant::Null => {
            log.must_count(backlog.shape.events)?;
            Ok((log.first_event()?, reading.wall))
        }
        _ => {
            let census = entry.topics()?.census(backlog.shape.events)?.without_repeats()?;
            let appends = || census.appends().map(|time| time.duration_since(reading.started).unwrap_or_default());
            appends().min().zip(appends().max()).context("there are no events")
        }
    }
}

/// Kills a contestant in the middle of the backlog, starts it again, and sees what came twice and how soon something new.
pub(crate) fn killed(stand: &Stand, backlog: &Backlog, contestant: Contestant, round: usize) -> Result<Figures> {
    let events = backlog.shape.events;
    let entry = Entry::prepare(stand, &backlog.outbox, contestant, backlog.shape.topics)?;
    let running = entry.follow()?;
    wait_for_records(&entry, &running, events * KILLS[(round - 1) % KILLS.len()] / 100)?;
    let (restarted, running) = restart(&entry, running, &backlog.end)?;
    // Debezium does not end by itself: it runs on until the reader has every event.
    let census = if contestant.is_peer() {
        wait_for_records(&entry, &running, events)?;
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

/// Waits until the topics hold so many records, for as long as more come.
fn wait_for_records(entry: &Entry<'_>, running: &Running, records: u32) -> Result<()> {
    let (mut seen, mut moved_at) = (0, Instant::now());
    while let appended = entry.topics()?.appended()?
        && appended < records.into()
    {
        if appended > seen {
            (seen, moved_at) = (appended, Instant::now());
        }
        ensure!(moved_at.elapsed() < LIMIT, "it stands still at {seen} of {records} records:\n{}", running.said());
        // No broker tells by itself how full a topic is, and each question takes from the contestant.
        thread::sleep(QUESTION_INTERVAL);
    }
    Ok(())
}
