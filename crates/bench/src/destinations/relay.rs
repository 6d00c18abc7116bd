//! Sets up and measures a relay whose sink is not Kafka.

use std::sync::atomic::{AtomicU32, Ordering};

use anyhow::Result;
use walpost_testkit::failure::succeed;
use walpost_testkit::relay::{Config, Walpost, toml_string};

use crate::TIMEOUT;
use crate::contestant::Contestant;
use crate::drain::TIMESTAMP_RESOLUTION;
use crate::meter::Meter;
use crate::outbox::{Backlog, Outbox, PUBLICATION, TABLE};
use crate::report::{Measurements, Metric};
use crate::running::Running;
use crate::testbed::Testbed;

/// Returns a relay whose slot starts before the first row. `sink` adds the destination to its configuration.
pub(crate) fn init(
    testbed: &Testbed,
    outbox: &Outbox,
    contestant: Contestant,
    sink: impl FnOnce(Config) -> Config,
) -> Result<Walpost> {
    let slot = new_slot(outbox)?;
    let config = Config::new(&outbox.database.url(), &slot)
        .set("source", "publication", &toml_string(PUBLICATION))
        .set("log", "format", r#""json""#)
        .outbox(TABLE, &[]);
    let walpost = Walpost::new(testbed.program(contestant), &sink(config))?;
    succeed(&walpost, "init")?;
    Ok(walpost)
}

/// Publishes a backlog. The caller must verify what has arrived.
pub(crate) fn drain(testbed: &Testbed, walpost: &Walpost, backlog: &Backlog) -> Result<Measurements> {
    let mut meter = Meter::start(testbed)?;
    let running = Running::Relays(vec![walpost.begin(&["run", "--until", &backlog.end])?]);
    meter.watch(&running, TIMEOUT)?;
    let (reading, log) = meter.stop(running)?;
    let events = f64::from(backlog.shape.events);
    let duration = reading.wall.saturating_sub(log.first_event()?).max(TIMESTAMP_RESOLUTION);
    Ok(Measurements::default()
        .with(Metric::EventsPerSecond, events / duration.as_secs_f64())
        .with(Metric::CpuUs, reading.cpu.as_secs_f64() * 1e6 / events)
        .with(Metric::PeakMb, reading.peak_mb))
}

pub(super) fn new_slot(outbox: &Outbox) -> Result<String> {
    static SLOTS: AtomicU32 = AtomicU32::new(0);
    let slot = format!("destination_{}", SLOTS.fetch_add(1, Ordering::Relaxed));
    outbox.create_slot(&slot)?;
    Ok(slot)
}
