//! Counts instructions per event with callgrind. This metric depends least on the machine and its load.
//!
//! The walpost binary drains two backlogs of different sizes. Subtracting the counts removes the cost of startup and
//! shutdown. The count includes all threads, librdkafka's too, and excludes the kernel.

use anyhow::{Context as _, Result};

use crate::contestant::Contestant;
use crate::outbox::{Backlog, Outbox};
use crate::report::{Measurements, Metric};
use crate::running::{Log, Running};
use crate::setup::Setup;
use crate::testbed::Testbed;
use crate::workload::Shape;

/// A small and a large backlog for each transaction size.
pub(crate) struct Backlogs {
    singles: [Backlog; 2],
    fifties: [Backlog; 2],
}

impl Backlogs {
    /// Loads the backlogs. Each large backlog has `more` events more than its small one.
    pub(crate) fn load(testbed: &Testbed, more: u32) -> Result<Self> {
        let load = |shape| Outbox::create(testbed)?.load(shape);
        let pair = |shape: fn(u32) -> Shape| anyhow::Ok([load(shape(more / 2))?, load(shape(more / 2 + more))?]);
        Ok(Self { singles: pair(Shape::singles)?, fifties: pair(Shape::fifties)? })
    }

    pub(crate) fn count(&self, testbed: &Testbed, contestant: Contestant) -> Result<Measurements> {
        let per_event = |[small, large]: &[Backlog; 2]| {
            let more = count(testbed, large, contestant)? - count(testbed, small, contestant)?;
            anyhow::Ok(more / f64::from(large.shape.events - small.shape.events))
        };
        Ok(Measurements::default()
            .with(Metric::InstructionsSingles, per_event(&self.singles)?)
            .with(Metric::InstructionsFifties, per_event(&self.fifties)?))
    }
}

fn count(testbed: &Testbed, backlog: &Backlog, contestant: Contestant) -> Result<f64> {
    let mut setup = Setup::prepare(testbed, &backlog.outbox, contestant, backlog.shape.topics, None)?;
    let relay = setup.relays.first_mut().context("instructions can be counted only for walpost")?;
    relay.set_program("valgrind");
    let walpost = testbed.walpost.to_string_lossy();
    let relay = relay.begin(&["--tool=callgrind", &walpost, "run", "--until", &backlog.end])?;
    let log = Running::Relays(vec![relay]).finish()?;
    log.ensure_count(backlog.shape.events)?;
    if contestant.needs_broker() {
        setup.topics()?.consume(backlog.shape.events)?.without_duplicates()?;
    }
    collected(&log).with_context(|| format!("callgrind reported no instruction count:\n{}", log.0))
}

/// Parses the instruction count from callgrind's summary.
fn collected(Log(log): &Log) -> Option<f64> {
    log.lines().find_map(|line| line.split_once("== Collected : ")?.1.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_callgrind_instruction_count() {
        assert_eq!(collected(&Log("==7== Events    : Ir\n==7== Collected : 4711\n".to_owned())), Some(4711.0));
        assert_eq!(collected(&Log::default()), None);
    }
}
