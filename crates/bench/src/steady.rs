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
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result};

use crate::contestant::Contestant;
use crate::entry::Entry;
use crate::outbox::Outbox;
use crate::report::{Figure, Figures};
use crate::stand::Stand;
use crate::workload::Pace;
use crate::{joined, meter};
use traffic::Traffic;

/// Has writers write and a contestant keep up, and checks that each event came once.
pub(crate) fn turn(stand: &Stand, pace: Pace, contestant: Contestant) -> Result<Figures> {
    let outbox = Outbox::create(stand)?;
    let entry = Entry::prepare(stand, &outbox, contestant, 1)?;
    let running = entry.follow()?;
    entry.wait_until_streaming().with_context(|| running.said())?;
    // These do not count. A Java machine takes far longer to get up to speed.
    let warm_up = if contestant.is_peer() { pace.events * 3 } else { pace.events / 4 };
    let (topics, events, pids) = (entry.topics()?, warm_up + pace.events, running.pids());
    let traffic = Traffic::new(&entry, Pace { events, ..pace })?;
    thread::scope(|scope| {
        let reader = scope.spawn(|| topics.census(events));
        let writers = scope.spawn(|| traffic.write());
        // The warm-up is a matter of the schedule.
        thread::sleep(traffic.due(warm_up).saturating_duration_since(Instant::now()));
        let cpu = || pids.iter().copied().map(meter::cpu_of).sum::<Result<Duration>>();
        let (since, cpu_before) = (Instant::now(), cpu()?);
        let behind = (pace.other_rows > 0).then(|| slot::most_behind(&entry, || writers.is_finished())).transpose()?;
        let mut written = joined(writers)?;
        let busy = (cpu()? - cpu_before).div_duration_f64(since.elapsed());
        let census = joined(reader).with_context(|| running.said())?.without_repeats()?;
        written.retain(|written| written.number >= warm_up);
        Ok(figures::of(&written, &census.arrivals)
            .with(Figure::CpuPercent, (!pids.is_empty()).then_some(busy * 100.0))
            .with(Figure::PeakMb, pids.first().copied().and_then(meter::peak_mb_of))
            .with(Figure::SlotBehindSeconds, behind.map(|behind| behind.as_secs_f64())))
    })
}
