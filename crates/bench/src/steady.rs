//! Turns at a steady rate of single-event transactions: how long an event takes, from the moment before its INSERT to a consumer.
//!
//! A figure of its own says little on a machine that servers share. So the plainest way that there is takes its turns too: the
//! same INSERT, and a producer that publishes the same payload once it has committed. What a relay adds is the difference.
//!
//! The server flushes each commit (`fsync` and `synchronous_commit` on): without, the log reaches readers up to 200 ms late and
//! hides all else. Writers may fall behind their schedule, so the rate that was reached is told.

mod figures;
mod slot;
mod traffic;

use std::thread;
use std::time::Instant;

use anyhow::{Context as _, Result};
use traffic::Traffic;

use crate::contestant::Contestant;
use crate::entry::Entry;
use crate::joined;
use crate::meter::{Load, peak_mb_of};
use crate::outbox::Outbox;
use crate::report::{Figure, Figures};
use crate::running::Running;
use crate::stand::Stand;
use crate::workload::Pace;

/// A new Java machine is first given events at this rate, for as long as a turn takes, and then at the turn's own for twice as long, to have its code compiled.
const PEER_EXERCISE_PER_SECOND: u32 = 5_000;

/// Has writers write and a contestant keep up, and checks that each event came once.
pub(crate) fn turn(stand: &Stand, pace: Pace, contestant: Contestant) -> Result<Figures> {
    let outbox = Outbox::create(stand)?;
    let entry = Entry::prepare(stand, &outbox, contestant, 1)?;
    let running = entry.follow()?;
    entry.wait_until_streaming().with_context(|| running.said())?;
    // The events of exercise and warm-up do not count.
    let first = if contestant.is_peer() { exercise(&entry, &running, pace)? } else { 0 };
    let warm_up = pace.events / 4;
    let (topics, counted_from, pids) = (entry.topics()?, first + warm_up, running.pids());
    let traffic = Traffic::new(&entry, first, Pace { events: warm_up + pace.events, ..pace })?;
    thread::scope(|scope| {
        let reader = scope.spawn(|| topics.census(counted_from + pace.events));
        let writers = scope.spawn(|| traffic.write());
        // The warm-up is a matter of the schedule.
        thread::sleep(traffic.due(counted_from).saturating_duration_since(Instant::now()));
        let relay = pids.first().copied().map(Load::of).transpose()?;
        let broker = Load::of(stand.broker()?.pid())?;
        let behind = (pace.other_rows > 0).then(|| slot::most_behind(&entry, || writers.is_finished())).transpose()?;
        let mut written = joined(writers)?;
        let (relay, broker) = (relay.map(Load::percent).transpose()?, broker.percent()?);
        let census = joined(reader).with_context(|| running.said())?.without_repeats()?;
        written.retain(|written| written.number >= counted_from);
        Ok(figures::of(&written, &census.arrivals)
            .with(Figure::CpuPercent, relay)
            .with(Figure::BrokerCpuPercent, broker)
            .with(Figure::PeakMb, pids.first().copied().and_then(peak_mb_of))
            .with(Figure::SlotBehindSeconds, behind.map(|behind| behind.as_secs_f64())))
    })
}

/// Answers how many events that took, once it has caught up with them.
fn exercise(entry: &Entry<'_>, running: &Running, pace: Pace) -> Result<u32> {
    let burst = Pace::new(PEER_EXERCISE_PER_SECOND, pace.events.div_ceil(pace.per_second));
    let mut written = 0;
    for pace in [burst, Pace { events: 2 * pace.events, ..pace }] {
        Traffic::new(entry, written, pace)?.write()?;
        written += pace.events;
        entry.wait_for_records(running, written)?;
    }
    Ok(written)
}
