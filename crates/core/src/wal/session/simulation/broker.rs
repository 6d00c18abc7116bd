//! The simulated sink, which behaves as badly as the contract of [`crate::port::Sink`] allows.
//!
//! Each partition delivers its records in order, but there is no order across partitions. A failure breaks one
//! partition or all of them. A broken partition fails all later records until the sink is reset. In a sink that
//! isolates keys, a partition stands for a key, and a failure withdraws its later records instead.

use std::collections::VecDeque;

use super::oracle::Oracle;
use super::server::TOPICS;
use crate::codes;
use crate::diagnostics::failure::{Class, Failure};
use crate::port::{Delivery, Refusal, Ticket};
use crate::problem::Problem;
use crate::record::Record;
use crate::util::random::Random;

const PARTITIONS_PER_TOPIC: usize = 2;
pub(super) const PARTITIONS: usize = TOPICS.len() * PARTITIONS_PER_TOPIC;

/// A sink that delivers records at least once.
#[derive(Debug, Default)]
pub(super) struct Broker {
    partitions: [Partition; PARTITIONS],
    /// Whether each topic is missing or denied to the relay.
    pub(super) closed: [bool; TOPICS.len()],
    pub(super) is_down: bool,
    /// A partition whose leader does not respond, while the other partitions keep working.
    pub(super) hanging: Option<usize>,
    pub(super) capacity: usize,
    pub(super) faults: Faults,
    pub(super) isolates_keys: bool,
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
struct Partition {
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
        let mut rate = |from: u64| if random.one_in(2) { from * random.between(1, 4) } else { 0 };
        let faults = Faults {
            batch: rate(6),
            lost_acknowledgement: rate(15),
            full: rate(8),
            configuration: rate(100),
            reset: rate(2),
        };
        Self { faults, capacity: random.index(8) + 1, ..Self::default() }
    }

    pub(super) fn publish(
        &mut self,
        ticket: Ticket,
        record: &Record,
        oracle: &Oracle,
        random: &mut Random,
    ) -> Result<(), Refusal> {
        assert_eq!(self.phase, Phase::Open, "{ticket:?} was published before the sink was reset");
        let queued: usize = self.partitions.iter().map(|partition| partition.queue.len()).sum();
        if queued >= self.capacity || random.one_in(self.faults.full) {
            return Err(Refusal::Full);
        }
        let event = &oracle.events[oracle.event_of(record)];
        if self.isolates_keys {
            self.partitions[partition_of(event.topic, event.key)].queue.push_back((ticket, record.clone()));
            return Ok(());
        }
        let refuse =
            |class| Err(Refusal::Failed(Failure::new(class, Problem::new(codes::UNEXPECTED, "refused at once"))));
        if event.is_bad && random.one_in(2) {
            return refuse(Class::Row);
        }
        if self.closed[event.topic] && random.one_in(2) {
            return refuse(Class::Route);
        }
        if self.is_down && random.one_in(8) {
            return refuse(Class::Sink);
        }
        self.partitions[partition_of(event.topic, event.key)].queue.push_back((ticket, record.clone()));
        Ok(())
    }

    /// Delivers or fails the next records of a random partition.
    pub(super) fn work(&mut self, oracle: &mut Oracle, random: &mut Random) {
        self.deliver_from_wire(random.index(PARTITIONS), oracle, random);
        let busy: Vec<usize> = (0..PARTITIONS)
            .filter(|partition| !self.partitions[*partition].queue.is_empty() && self.hanging != Some(*partition))
            .collect();
        if busy.is_empty() || self.phase != Phase::Open {
            return;
        }
        let partition = random.pick(&busy);
        let event = oracle.event_of(&self.partitions[partition].queue[0].1);
        let length = if self.isolates_keys { 1 } else { self.partitions[partition].queue.len() };
        let batch = random.index(length) + 1;
        if self.partitions[partition].is_broken {
            if self.isolates_keys {
                return;
            }
            let class = random.pick(&[Class::Withdrawn, Class::Withdrawn, Class::Sink]);
            self.partitions[partition].fail_front(1, class);
        } else if self.is_down {
            if random.one_in(8) {
                self.fail(partition, batch, Class::Sink, random);
            }
        } else if random.one_in(self.faults.configuration) {
            self.fail(partition, 1, Class::Configuration, random);
        } else if let Some(class) = self.batch_failure(partition, batch, oracle) {
            self.fail(partition, batch, class, random);
        } else if random.one_in(self.faults.batch) {
            // An oversized batch fails although no record in it is bad. That cannot happen to a single record.
            self.fail(partition, batch, if length > 1 { Class::Row } else { Class::Sink }, random);
        } else if random.one_in(self.faults.lost_acknowledgement) {
            oracle.deliver(partition, &self.partitions[partition].queue[0].1);
            oracle.allow_duplicate(event);
            self.partitions[partition].fail_front(1, Class::Sink);
            self.break_partitions(partition, random);
        } else {
            self.partitions[partition].deliver(partition, oracle);
        }
    }

    /// Takes a few delivery reports. They are in order within a partition, but not across partitions.
    pub(super) fn take_reports(&mut self, random: &mut Random) -> Vec<Delivery> {
        if self.isolates_keys {
            return self.partitions[random.index(PARTITIONS)].take_reports_of_key();
        }
        let mut reports = Vec::new();
        for _ in 0..random.between(1, 6) {
            reports.extend(self.partitions[random.index(PARTITIONS)].reports.pop_front());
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
    pub(super) fn finish_reset(&mut self, oracle: &mut Oracle, random: &mut Random) -> Result<(), Failure> {
        // A reset is more likely to fail while the broker is down.
        let has_failed = random.one_in(if self.is_down { self.faults.reset.min(2) } else { self.faults.reset });
        let keeps_some = has_failed && random.one_in(2);
        for partition in 0..PARTITIONS {
            if keeps_some && random.one_in(2) {
                continue;
            }
            self.deliver_prefix(partition, oracle, random);
            self.leave_on_the_wire(partition, random);
            let rest = self.partitions[partition].queue.len();
            self.partitions[partition].fail_front(rest, Class::Withdrawn);
        }
        self.phase = if has_failed { Phase::Shut } else { Phase::Open };
        if has_failed {
            return Err(Failure::new(Class::Sink, Problem::new(codes::UNEXPECTED, "cannot create a producer")));
        }
        for partition in &mut self.partitions {
            partition.is_broken = false;
        }
        Ok(())
    }

    /// Simulates the death of the process. All reports are lost, and queued records may or may not arrive.
    pub(super) fn kill(&mut self, oracle: &mut Oracle, random: &mut Random) {
        for partition in 0..PARTITIONS {
            self.deliver_prefix(partition, oracle, random);
            self.leave_on_the_wire(partition, random);
            let wire = std::mem::take(&mut self.partitions[partition].wire);
            self.partitions[partition] = Partition { wire, ..Partition::default() };
        }
        self.phase = Phase::Open;
    }

    fn deliver_prefix(&mut self, partition: usize, oracle: &mut Oracle, random: &mut Random) {
        while let Some((_, record)) = self.partitions[partition].queue.front() {
            let event = &oracle.events[oracle.event_of(record)];
            let is_blocked =
                self.partitions[partition].is_broken || self.is_down || event.is_bad || self.closed[event.topic];
            if is_blocked || random.one_in(3) {
                return;
            }
            self.partitions[partition].deliver(partition, oracle);
        }
    }

    /// Leaves some of the withdrawn records on the wire, unless the partition is broken.
    fn leave_on_the_wire(&mut self, partition: usize, random: &mut Random) {
        let partition = &mut self.partitions[partition];
        if !partition.is_broken && random.one_in(2) {
            let count = random.index(partition.queue.len() + 1);
            partition.wire.extend(partition.queue.iter().take(count).map(|(_, record)| record.clone()));
        }
    }

    /// Delivers a record that was left on the wire, loses all such records, or does nothing.
    fn deliver_from_wire(&mut self, partition: usize, oracle: &mut Oracle, random: &mut Random) {
        let Some(record) = self.partitions[partition].wire.front() else { return };
        let event = &oracle.events[oracle.event_of(record)];
        if event.is_bad || event.is_lost || self.closed[event.topic] || random.one_in(8) {
            self.partitions[partition].wire.clear();
        } else if !self.is_down && random.one_in(4) {
            oracle.deliver_late(partition, record);
            self.partitions[partition].wire.pop_front();
        }
    }

    /// Returns the failure class if the first `batch` records include one that the broker always rejects. The whole
    /// batch then fails, including the good records before that one.
    fn batch_failure(&self, partition: usize, batch: usize, oracle: &Oracle) -> Option<Class> {
        self.partitions[partition].queue.iter().take(batch).find_map(|(_, record)| {
            let event = &oracle.events[oracle.event_of(record)];
            let is_closed = self.closed[event.topic];
            if is_closed { Some(Class::Route) } else { event.is_bad.then_some(Class::Row) }
        })
    }

    /// Fails the first `batch` records of a partition.
    fn fail(&mut self, partition: usize, batch: usize, class: Class, random: &mut Random) {
        self.partitions[partition].fail_front(batch, class);
        self.break_partitions(partition, random);
    }

    fn break_partitions(&mut self, partition: usize, random: &mut Random) {
        self.partitions[partition].is_broken = true;
        if !self.isolates_keys && random.one_in(2) {
            for partition in &mut self.partitions {
                partition.is_broken = true;
            }
        }
    }
}

impl Partition {
    /// Takes all reports. A failure comes last, after the withdrawals of the records behind it.
    fn take_reports_of_key(&mut self) -> Vec<Delivery> {
        if std::mem::take(&mut self.is_broken) {
            self.fail_front(self.queue.len(), Class::Withdrawn);
        }
        let mut reports: Vec<Delivery> = self.reports.drain(..).collect();
        reports.sort_by_key(|report| report.outcome.as_ref().is_err_and(|failure| failure.class != Class::Withdrawn));
        reports
    }

    fn deliver(&mut self, partition: usize, oracle: &mut Oracle) {
        if let Some((ticket, record)) = self.queue.pop_front() {
            oracle.deliver(partition, &record);
            self.reports.push_back(Delivery { ticket, outcome: Ok(()) });
        }
    }

    fn fail_front(&mut self, count: usize, class: Class) {
        for (ticket, _) in self.queue.drain(..count) {
            let failure = Failure::new(class, Problem::new(codes::UNEXPECTED, "not delivered"));
            self.reports.push_back(Delivery { ticket, outcome: Err(failure) });
        }
    }
}

/// Returns the partition of a key in a topic.
fn partition_of(topic: usize, key: Option<&str>) -> usize {
    topic * PARTITIONS_PER_TOPIC + key.map_or(0, |key| usize::from(key.as_bytes()[0])) % PARTITIONS_PER_TOPIC
}
