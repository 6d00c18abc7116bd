//! Compares the committed events with the records that have arrived.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use crate::chaos::operations::Rule;
use crate::chaos::operations::audit::Findings;
use crate::ordinary::ROUTE;

/// The events of one topic, named after the change that affects them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stream {
    Unrelated,
    NewTopic,
    RecreatedTopic,
    NewOutbox,
}

impl Stream {
    pub(super) fn route(self) -> &'static str {
        match self {
            Self::Unrelated => ROUTE,
            Self::NewTopic => "payment",
            Self::RecreatedTopic => "invoice",
            Self::NewOutbox => "parcel",
        }
    }

    pub(super) fn table(self) -> &'static str {
        if self == Self::NewOutbox { "public.shipping" } else { "public.outbox" }
    }
}

#[derive(Clone, Debug)]
pub(super) struct Event {
    pub(super) stream: Stream,
    pub(super) key: String,
    /// The payload, which no other event has.
    pub(super) number: u32,
    pub(super) began: Duration,
}

impl Event {
    fn record(&self) -> Record {
        Record { stream: self.stream, key: self.key.clone(), payload: self.number.to_string() }
    }
}

impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { stream, key, number, began } = self;
        write!(f, "event {number} ({}, route {}, key {key}, written at {began:.2?})", stream.table(), stream.route())
    }
}

#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) stream: Stream,
    pub(super) key: String,
    pub(super) payload: String,
}

#[derive(Default)]
pub(super) struct Ledger {
    /// In the commit order of each key.
    events: Vec<Event>,
    /// The place of each record among the first deliveries.
    arrivals: BTreeMap<Record, usize>,
    /// The payload of the last record of each key.
    last: BTreeMap<(Stream, String), String>,
    /// Earlier events of the recreated topic may have been deleted with it.
    pub(super) topic_deleted_at: Duration,
}

impl Ledger {
    pub(super) fn len(&self) -> usize {
        self.events.len()
    }

    pub(super) fn add_events(&mut self, events: Vec<Event>) {
        self.events.extend(events);
    }

    pub(super) fn add_record(&mut self, record: Record) {
        self.last.insert((record.stream, record.key.clone()), record.payload.clone());
        let place = self.arrivals.len();
        self.arrivals.entry(record).or_insert(place);
    }

    fn required(&self) -> impl Iterator<Item = &Event> {
        self.events
            .iter()
            .filter(|event| event.stream != Stream::RecreatedTopic || event.began >= self.topic_deleted_at)
    }

    pub(super) fn missing(&self) -> impl Iterator<Item = &Event> {
        self.required().filter(|event| !self.arrivals.contains_key(&event.record()))
    }

    pub(super) fn audit(&self, findings: &mut Findings) {
        for event in self.missing() {
            findings.add(Rule::NothingLost, event.to_string());
        }
        let mut previous_places = BTreeMap::new();
        for event in self.required() {
            let Some(place) = self.arrivals.get(&event.record()) else { continue };
            let previous = previous_places.insert((event.stream, &event.key), place);
            if previous > Some(place) {
                findings.add(Rule::OrderKept, format!("{event} overtook an earlier one"));
            }
        }
        let mut newest = BTreeMap::new();
        for event in self.required().filter(|event| self.arrivals.contains_key(&event.record())) {
            newest.insert((event.stream, event.key.clone()), event);
        }
        for (key, event) in newest {
            let last = self.events.iter().find(|other| Some(&other.number.to_string()) == self.last.get(&key));
            if last.is_some_and(|last| last.number != event.number) {
                findings.add(Rule::OrderKept, format!("{event} is not the last record of its key"));
            }
        }
        let committed: BTreeSet<Record> = self.events.iter().map(Event::record).collect();
        for record in self.arrivals.keys().filter(|record| !committed.contains(record)) {
            findings.add(Rule::OnlyCommittedRows, format!("{record:?}"));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn event(stream: Stream, number: u32) -> Event {
        Event { stream, key: "key".to_owned(), number, began: Duration::from_secs(number.into()) }
    }

    /// Audits the events 1 to 3. The recreated topic was deleted after the first one.
    fn broken_rules(stream: Stream, arrivals: &[u32]) -> Vec<Rule> {
        let mut ledger = Ledger { topic_deleted_at: Duration::from_millis(1_500), ..Ledger::default() };
        ledger.add_events((1..=3).map(|number| event(stream, number)).collect());
        for number in arrivals {
            ledger.add_record(event(stream, *number).record());
        }
        let mut findings = Findings::default();
        ledger.audit(&mut findings);
        findings.into_violations().iter().map(|violation| violation.rule).collect()
    }

    #[test]
    fn allows_duplicates_and_nothing_else() {
        assert_eq!(broken_rules(Stream::NewOutbox, &[1, 2, 1, 3]), []);
        assert_eq!(broken_rules(Stream::NewOutbox, &[1, 2, 3, 1]), [Rule::OrderKept]);
        assert_eq!(broken_rules(Stream::NewOutbox, &[2, 3]), [Rule::NothingLost]);
        assert_eq!(broken_rules(Stream::NewOutbox, &[1, 3, 2, 3]), [Rule::OrderKept]);
        assert_eq!(broken_rules(Stream::NewOutbox, &[1, 2, 3, 4]), [Rule::OnlyCommittedRows]);
    }

    #[test]
    fn a_deleted_topic_excuses_only_earlier_events() {
        assert_eq!(broken_rules(Stream::RecreatedTopic, &[2, 3]), []);
        assert_eq!(broken_rules(Stream::RecreatedTopic, &[3]), [Rule::NothingLost]);
    }
}
