//! The simulated sink, which behaves as badly as the contract of [`crate::port::Sink`] allows.
//!
//! Each partition delivers its records in order, but there is no order across partitions. A failure breaks one
//! partition or all of them. A broken partition fails all later records until the sink is reset.

use std::collections::VecDeque;

use super::facts::Facts;
use super::random::Random;
use super::server::TOPICS;
use crate::diagnostics::failure::{Class, Failure};
use crate::port::{Delivery, Refusal, Ticket};
use crate::record::Record;

const PARTITIONS: usize = 2;
pub(super) const LANES: usize = TOPICS.len() * PARTITIONS;

/// A sink that delivers records at least once.
#[derive(Debug, Default)]
pub(super) struct Broker {
    lanes: [Lane; LANES],
    /// Whether each topic is missing or denied to the relay.
    pub(super) closed: [bool; TOPICS.len()],
    pub(super) is_away: bool,
    /// A partition whose leader does not respond, while the other partitions keep working.
    pub(super) hanging: Option<usize>,
    pub(super) capacity: usize,
    pub(super) faults: Faults,
    phase: Phase,
}

/// The rates of the sink's faults. A value of `n` means one time in `n`, and 0 means never.
#[derive(Debug, Default, Clone, Copy)]
pub(super) struct Faults {
    /// A whole batch fails, including its good records.
    pub(super) batch: u64,
    /// A record is delivered but reported as failed.
    pub(super) lost_acknowledgement: u64,
    /// The sink reports a full queue although it is below its capacity.
    pub(super) full: u64,
    /// A fatal configuration error, which ends the process.
    pub(super) configuration: u64,
    /// A reset fails.
    pub(super) reset: u64,
}

#[derive(Debug, Default)]
struct Lane {
    queue: VecDeque<(Ticket, Record)>,
    reports: VecDeque<Delivery>,
    is_broken: bool,
    /// Records that were withdrawn after they had been sent. They may still arrive, in order, or be lost.
    wire: VecDeque<Record>,
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
enum Phase {
    #[default]
    Open,
    /// A reset is in progress.
    Resetting,
    /// A reset failed. The sink accepts nothing until another reset succeeds.
    Shut,
}

impl Broker {
    /// Creates a sink with a random capacity and random fault rates.
    pub(super) fn new(random: &mut Random) -> Self {
        let mut often = |from: u64| if random.one_in(2) { from * random.between(1, 4) } else { 0 };
        let faults = Faults {
            batch: often(6),
            lost_acknowledgement: often(15),
            full: often(8),
            configuration: often(100),
            reset: often(2),
        };
        Self { faults, capacity: random.index(8) + 1, ..Self::default() }
    }

    pub(super) fn publish(
        &mut self,
        ticket: Ticket,
        record: &Record,
        facts: &Facts,
        random: &mut Random,
    ) -> Result<(), Refusal> {
        assert_eq!(self.phase, Phase::Open, "{ticket:?} was published before the sink was reset");
        let held: usize = self.lanes.iter().map(|lane| lane.queue.len()).sum();
        if held >= self.capacity || random.one_in(self.faults.full) {
            return Err(Refusal::Full);
        }
        let event = &facts.events[facts.event_of(record)];
        let refuse = |class| Err(Refusal::Failed(Failure::new(class, "refused at once")));
        if event.is_bad && random.one_in(2) {
            return refuse(Class::Row);
        }
        if self.closed[event.topic] && random.one_in(2) {
            return refuse(Class::Route);
        }
        if self.is_away && random.one_in(8) {
            return refuse(Class::Sink);
        }
        self.lanes[lane_of(event.topic, event.key)].queue.push_back((ticket, record.clone()));
        Ok(())
    }

    /// Delivers or fails the next records of a random partition.
    pub(super) fn work(&mut self, facts: &mut Facts, random: &mut Random) {
        self.let_arrive(random.index(LANES), facts, random);
        let busy: Vec<usize> =
            (0..LANES).filter(|lane| !self.lanes[*lane].queue.is_empty() && self.hanging != Some(*lane)).collect();
        if busy.is_empty() || self.phase != Phase::Open {
            return;
        }
        let lane = random.pick(&busy);
        let event = facts.event_of(&self.lanes[lane].queue[0].1);
        let length = self.lanes[lane].queue.len();
        let batch = random.index(length) + 1;
        if self.lanes[lane].is_broken {
            let class = random.pick(&[Class::Withdrawn, Class::Withdrawn, Class::Sink]);
            self.lanes[lane].give_back(1, class);
        } else if self.is_away {
            if random.one_in(8) {
                self.fail(lane, batch, Class::Sink, random);
            }
        } else if random.one_in(self.faults.configuration) {
            self.fail(lane, 1, Class::Configuration, random);
        } else if let Some(class) = self.fault_in(lane, batch, facts) {
            self.fail(lane, batch, class, random);
        } else if random.one_in(self.faults.batch) {
            // An oversized batch fails although no record in it is bad. That cannot happen to a single record.
            self.fail(lane, batch, if length > 1 { Class::Row } else { Class::Sink }, random);
        } else if random.one_in(self.faults.lost_acknowledgement) {
            facts.deliver(lane, &self.lanes[lane].queue[0].1);
            facts.allow_repeat(event);
            self.lanes[lane].give_back(1, Class::Sink);
            self.break_lanes(lane, random);
        } else {
            self.lanes[lane].deliver(lane, facts);
        }
    }

    /// Takes a few delivery reports. They are in order within a partition, but not across partitions.
    pub(super) fn take_reports(&mut self, random: &mut Random) -> Vec<Delivery> {
        let mut reports = Vec::new();
        for _ in 0..random.between(1, 6) {
            reports.extend(self.lanes[random.index(LANES)].reports.pop_front());
        }
        reports
    }

    pub(super) fn begin_reset(&mut self) {
        assert_ne!(self.phase, Phase::Resetting, "a reset was requested during another reset");
        self.phase = Phase::Resetting;
    }

    pub(super) fn is_resetting(&self) -> bool {
        self.phase == Phase::Resetting
    }

    /// Completes a reset, which may fail. Queued records are either delivered at the last moment or withdrawn.
    pub(super) fn finish_reset(&mut self, facts: &mut Facts, random: &mut Random) -> Result<(), Failure> {
        // A reset is more likely to fail while the broker is down.
        let has_failed = random.one_in(if self.is_away { self.faults.reset.min(2) } else { self.faults.reset });
        let keeps_some = has_failed && random.one_in(2);
        for lane in 0..LANES {
            if keeps_some && random.one_in(2) {
                continue;
            }
            self.deliver_prefix(lane, facts, random);
            self.leave_on_the_wire(lane, random);
            let rest = self.lanes[lane].queue.len();
            self.lanes[lane].give_back(rest, Class::Withdrawn);
        }
        self.phase = if has_failed { Phase::Shut } else { Phase::Open };
        if has_failed {
            return Err(Failure::new(Class::Sink, "cannot create a producer"));
        }
        for lane in &mut self.lanes {
            lane.is_broken = false;
        }
        Ok(())
    }

    /// Simulates the death of the process. All reports are lost, and queued records may or may not arrive.
    pub(super) fn kill(&mut self, facts: &mut Facts, random: &mut Random) {
        for lane in 0..LANES {
            self.deliver_prefix(lane, facts, random);
            self.leave_on_the_wire(lane, random);
            let wire = std::mem::take(&mut self.lanes[lane].wire);
            self.lanes[lane] = Lane { wire, ..Lane::default() };
        }
        self.phase = Phase::Open;
    }

    fn deliver_prefix(&mut self, lane: usize, facts: &mut Facts, random: &mut Random) {
        while let Some((_, record)) = self.lanes[lane].queue.front() {
            let event = &facts.events[facts.event_of(record)];
            let cannot = self.lanes[lane].is_broken || self.is_away || event.is_bad || self.closed[event.topic];
            if cannot || random.one_in(3) {
                return;
            }
            self.lanes[lane].deliver(lane, facts);
        }
    }

    /// Leaves some of the withdrawn records on the wire, unless the partition is broken.
    fn leave_on_the_wire(&mut self, lane: usize, random: &mut Random) {
        let lane = &mut self.lanes[lane];
        if !lane.is_broken && random.one_in(2) {
            let count = random.index(lane.queue.len() + 1);
            lane.wire.extend(lane.queue.iter().take(count).map(|(_, record)| record.clone()));
        }
    }

    /// Delivers a record that was left on the wire, loses all such records, or does nothing.
    fn let_arrive(&mut self, lane: usize, facts: &mut Facts, random: &mut Random) {
        let Some(record) = self.lanes[lane].wire.front() else { return };
        let event = &facts.events[facts.event_of(record)];
        if event.is_bad || event.is_lost || self.closed[event.topic] || random.one_in(8) {
            self.lanes[lane].wire.clear();
        } else if !self.is_away && random.one_in(4) {
            facts.deliver_late(lane, record);
            self.lanes[lane].wire.pop_front();
        }
    }

    /// Returns the failure class if the first `batch` records include one that the broker always rejects. The whole
    /// batch then fails, including the good records before that one.
    fn fault_in(&self, lane: usize, batch: usize, facts: &Facts) -> Option<Class> {
        self.lanes[lane].queue.iter().take(batch).find_map(|(_, record)| {
            let event = &facts.events[facts.event_of(record)];
            let is_closed = self.closed[event.topic];
            if is_closed { Some(Class::Route) } else { event.is_bad.then_some(Class::Row) }
        })
    }

    /// Fails the first `batch` records of a partition.
    fn fail(&mut self, lane: usize, batch: usize, class: Class, random: &mut Random) {
        self.lanes[lane].give_back(batch, class);
        self.break_lanes(lane, random);
    }

    fn break_lanes(&mut self, lane: usize, random: &mut Random) {
        self.lanes[lane].is_broken = true;
        if random.one_in(2) {
            for lane in &mut self.lanes {
                lane.is_broken = true;
            }
        }
    }
}

impl Lane {
    fn deliver(&mut self, lane: usize, facts: &mut Facts) {
        if let Some((ticket, record)) = self.queue.pop_front() {
            facts.deliver(lane, &record);
            self.reports.push_back(Delivery { ticket, outcome: Ok(()) });
        }
    }

    fn give_back(&mut self, count: usize, class: Class) {
        for (ticket, _) in self.queue.drain(..count) {
            let failure = Failure::new(class, "not delivered");
            self.reports.push_back(Delivery { ticket, outcome: Err(failure) });
        }
    }
}

/// Returns the partition of a key in a topic.
fn lane_of(topic: usize, key: Option<&str>) -> usize {
    topic * PARTITIONS + key.map_or(0, |key| usize::from(key.as_bytes()[0])) % PARTITIONS
}
