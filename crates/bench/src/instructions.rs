//! Instructions an event, counted by callgrind: the figure that depends least on the machine and its mood.
//!
//! The real program drains two backlogs of different size. What it takes to start and to end is in both counts, and so not in
//! their difference. All threads are counted, librdkafka's too; the kernel is not.

use anyhow::{Context as _, Result};

use crate::contestant::Contestant;
use crate::entry::Entry;
use crate::outbox::{Backlog, Outbox};
use crate::report::{Figure, Figures};
use crate::running::{Log, Running};
use crate::stand::Stand;
use crate::workload::Shape;

/// A small backlog and a large one of each kind.
pub(crate) struct Backlogs {
    singles: [Backlog; 2],
    fifties: [Backlog; 2],
}

impl Backlogs {
    /// The large ones have so many events more.
    pub(crate) fn load(stand: &Stand, more: u32) -> Result<Self> {
        let load = |shape| Outbox::create(stand)?.load(shape);
        let pair = |shape: fn(u32) -> Shape| anyhow::Ok([load(shape(more / 2))?, load(shape(more / 2 + more))?]);
        Ok(Self { singles: pair(Shape::singles)?, fifties: pair(Shape::fifties)? })
    }

    pub(crate) fn count(&self, stand: &Stand, contestant: Contestant) -> Result<Figures> {
        let per_event = |[small, large]: &[Backlog; 2]| {
            let more = count(stand, large, contestant)? - count(stand, small, contestant)?;
            anyhow::Ok(more / f64::from(large.shape.events - small.shape.events))
        };
        Ok(Figures::default()
            .with(Figure::InstructionsSingles, per_event(&self.singles)?)
            .with(Figure::InstructionsFifties, per_event(&self.fifties)?))
    }
}

fn count(stand: &Stand, backlog: &Backlog, contestant: Contestant) -> Result<f64> {
    let mut entry = Entry::prepare(stand, &backlog.outbox, contestant, backlog.shape.topics)?;
    let relay = entry.relays.first_mut().context("only walpost's instructions are counted")?;
    relay.set_program("valgrind");
    let walpost = stand.walpost.to_string_lossy();
    let relay = relay.begin(&["--tool=callgrind", &walpost, "run", "--until", &backlog.end])?;
    let log = Running::Relays(vec![relay]).finish()?;
    log.must_count(backlog.shape.events)?;
    if contestant.needs_broker() {
        entry.topics()?.census(backlog.shape.events)?.without_repeats()?;
    }
    collected(&log).with_context(|| format!("callgrind does not say what it collected:\n{}", log.0))
}

/// The number in callgrind's last words.
fn collected(Log(log): &Log) -> Option<f64> {
    log.lines().find_map(|line| line.split_once("== Collected : ")?.1.trim().parse().ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn callgrind_says_at_its_end_how_many_there_were() {
        assert_eq!(collected(&Log("==7== Events    : Ir\n==7== Collected : 4711\n".to_owned())), Some(4711.0));
        assert_eq!(collected(&Log::default()), None);
    }
}
