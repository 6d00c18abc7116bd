//! A model of the broker, and of a client that keeps the contract of [`Sink`](crate::port::Sink).

use std::collections::BTreeSet;

use super::World;
use super::table::{Defect, FLAKY_TOPIC};
use crate::codes;
use crate::diagnostics::failure::{Class, Failure};
use crate::pause::Paused;
use crate::port::{Delivery, Refusal, Ticket};
use crate::problem::Problem;
use crate::record::Record;

#[derive(Debug, Default)]
pub(super) struct Broker {
    pub(super) first_deliveries: Vec<i64>,
    pub(super) delivered: BTreeSet<i64>,
    pub(super) is_flaky_topic_closed: bool,
    pub(super) is_down: bool,
    /// The key whose records get no answer, if the sink isolates keys.
    slow_key: Option<i64>,
}

impl Broker {
    /// Starts and ends outages.
    pub(super) fn step(world: &mut World) {
        let (closes, fails) = (world.fault(400), world.fault(600));
        let (opens, recovers) = (world.random.one_in(400), world.random.one_in(200));
        let broker = &mut world.broker;
        broker.is_flaky_topic_closed = closes || (broker.is_flaky_topic_closed && !opens);
        broker.is_down = fails || (broker.is_down && !recovers);
        if world.settings.isolates_keys && world.random.one_in(200) {
            let newest_key = world.table.rows.last().map(|row| row.key);
            world.broker.slow_key = newest_key.filter(|_| world.fault(2));
        }
    }

    fn append(world: &mut World, record: &Record) {
        let id = record.identity.ordinal.cast_signed();
        assert!(world.table.row(id).scheduled.is_none_or(|at| at <= world.now), "row {id} was published early");
        match world.broker.delivered.insert(id) {
            true => world.broker.first_deliveries.push(id),
            false => world.note("duplicate"),
        }
    }
}

#[derive(Debug, Default)]
pub(super) struct Client {
    queue: Vec<(Ticket, Record)>,
    /// Whether a record has failed since the last reset.
    is_shut: bool,
    reports: Vec<Delivery>,
}

impl Client {
    pub(super) fn publish(&mut self, ticket: Ticket, record: &Record) -> Result<(), Refusal> {
        assert!(self.queue.iter().all(|(other, _)| *other != ticket), "{ticket:?} is already in flight");
        if self.is_shut {
            Err(Failure::new(Class::Withdrawn, Problem::new(codes::UNEXPECTED, "shut")).into())
        } else if Defect::RefusedByClient.is_in(record) {
            Err(Failure::new(Class::Row, Problem::new(codes::UNEXPECTED, "too large")).into())
        } else if self.queue.len() >= 60 {
            Err(Refusal::Full)
        } else {
            self.queue.push((ticket, record.clone()));
            Ok(())
        }
    }

    /// Returns whether a record of one of these buckets is unanswered.
    pub(super) fn has_record_of(&self, buckets: &[u8], world: &World) -> bool {
        self.queue.iter().any(|(_, record)| buckets.contains(&world.table.row_of(record).bucket()))
    }

    pub(super) fn has_paused_record(&self, paused: &Paused) -> bool {
        self.queue.iter().any(|(_, record)| paused.everything || paused.topics.contains(&record.topic))
    }

    /// Sends some records of other keys than the slow one, and returns some reports.
    pub(super) fn step(&mut self, world: &mut World) -> Vec<Delivery> {
        let is_slow = |(_, record): &mut (_, Record)| Some(world.table.row_of(record).key) == world.broker.slow_key;
        let mut unanswered: Vec<_> = self.queue.extract_if(.., is_slow).collect();
        let reports = self.send_some(world);
        self.queue.append(&mut unanswered);
        reports
    }

    /// Sends the first records of one partition as a batch, and returns some reports in any order.
    fn send_some(&mut self, world: &mut World) -> Vec<Delivery> {
        if !self.is_shut && !self.queue.is_empty() && !world.broker.is_down {
            let (_, chosen) = self.queue[world.random.index(self.queue.len())].clone();
            let is_same =
                |(_, record): &mut (_, Record)| (&record.topic, record.partition) == (&chosen.topic, chosen.partition);
            let batch: Vec<_> = self.queue.extract_if(.., is_same).take(world.random.pick(&[1, 4, 60])).collect();
            if world.settings.isolates_keys {
                self.send_singly(batch, is_same, world);
                return std::mem::take(&mut self.reports);
            }
            let outcome = Self::send(&batch, world)
                .map_err(|class| Failure::new(class, Problem::new(codes::UNEXPECTED, "failed")));
            self.is_shut = outcome.is_err();
            self.reports.extend(batch.iter().map(|(ticket, _)| Delivery { ticket: *ticket, outcome: outcome.clone() }));
        }
        let count = self.reports.len().min(world.random.pick(&[1, usize::MAX, usize::MAX]));
        (0..count).map(|_| self.reports.swap_remove(world.random.index(self.reports.len()))).collect()
    }

    /// Sends records of one key. A failure withdraws the later ones, including the queued ones that `is_same` selects.
    fn send_singly(
        &mut self,
        batch: Vec<(Ticket, Record)>,
        is_same: impl FnMut(&mut (Ticket, Record)) -> bool,
        world: &mut World,
    ) {
        let mut rest = batch.into_iter();
        while let Some((ticket, record)) = rest.next() {
            let outcome = Self::send(&[(ticket, record)], world)
                .map_err(|class| Failure::new(class, Problem::new(codes::UNEXPECTED, "failed")));
            if outcome.is_err() {
                self.reports.extend(rest.chain(self.queue.extract_if(.., is_same)).map(|(later, _)| withdrawn(later)));
                self.reports.push(Delivery { ticket, outcome });
                return;
            }
            self.reports.push(Delivery { ticket, outcome });
        }
    }

    fn send(batch: &[(Ticket, Record)], world: &mut World) -> Result<(), Class> {
        let bad = batch.iter().filter(|(_, record)| Defect::RejectedByBroker.is_in(record)).count();
        if &*batch[0].1.topic == FLAKY_TOPIC && world.broker.is_flaky_topic_closed {
            return Err(Class::Route);
        }
        if bad > 0 {
            (bad..batch.len()).for_each(|_| world.note("good row in bad batch"));
            return Err(Class::Row);
        }
        if world.fault(60) {
            return Err(Class::Sink);
        }
        batch.iter().for_each(|(_, record)| Broker::append(world, record));
        // The response may be lost.
        if world.fault(60) { Err(Class::Sink) } else { Ok(()) }
    }

    pub(super) fn reset(&mut self, world: &mut World) -> Result<(), Failure> {
        if world.fault(10) {
            self.is_shut = true;
            return Err(Failure::new(Class::Sink, Problem::new(codes::UNEXPECTED, "cannot reset")));
        }
        self.reports.extend(self.queue.drain(..).map(|(ticket, _)| withdrawn(ticket)));
        self.is_shut = false;
        Ok(())
    }
}

fn withdrawn(ticket: Ticket) -> Delivery {
    Delivery { ticket, outcome: Err(Failure::new(Class::Withdrawn, Problem::new(codes::UNEXPECTED, "withdrawn"))) }
}
