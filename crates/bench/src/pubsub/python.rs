//! Measures Google's own Python publisher, which reads the events from a file.

use std::fs::{self, File};
use std::process::Stdio;

use anyhow::{Context as _, Result};
use walpost_testkit::destinations::{Emulator, PROJECT};
use walpost_testkit::servers::Scratch;

use super::TOPIC;
use super::events::Events;
use crate::TIMEOUT;
use crate::meter::Meter;
use crate::report::{Measurements, Metric};
use crate::running::Running;
use crate::testbed::Testbed;

const SCRIPT: &str = include_str!("publisher.py");

pub(super) fn publish(testbed: &Testbed, emulator: &Emulator, events: &Events) -> Result<Measurements> {
    let scratch = Scratch::new("python-publisher")?;
    let input = scratch.path().join("events");
    let output = scratch.path().join("seconds");
    fs::write(&input, events.export()?)?;
    let mut python = emulator.python()?;
    python.args(["-c", SCRIPT, &format!("projects/{PROJECT}/topics/{TOPIC}")]);
    python.stdin(File::open(input)?).stdout(File::create(&output)?).stderr(Stdio::piped());

    let mut meter = Meter::start(testbed)?;
    let running = Running::Baseline(python.spawn().context("cannot start Python")?.into());
    meter.watch(&running, TIMEOUT)?;
    let (reading, _) = meter.stop(running)?;

    let seconds: f64 = fs::read_to_string(output)?.trim().parse().context("the Python publisher printed no time")?;
    let events = f64::from(events.backlog.shape.events);
    Ok(Measurements::default()
        .with(Metric::EventsPerSecond, events / seconds)
        .with(Metric::CpuUs, reading.cpu.as_secs_f64() * 1e6 / events)
        .with(Metric::PeakMb, reading.peak_mb))
}
