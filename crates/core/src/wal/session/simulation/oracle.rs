//! The ground truth of a run: which events were committed, and which records consumers have read.
//!
//! The oracle checks the delivery guarantees on each delivery, so a run fails at the step that violates one.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;

use super::broker::PARTITIONS;
use super::server::{OTHER_ROUTES, TOPICS};
use crate::position::{Identity, Timeline};
use crate::protocol::lsn::Lsn;
use crate::record::Record;

/// The text that a template puts before each key.
pub(super) const KEY_PREFIX: &str = "shop:";

/// The committed events in WAL order, and the delivery state of each.
#[derive(Debug, Default)]
pub(super) struct Oracle {
    pub(super) events: Vec<Event>,
    /// For each partition, the last event that was delivered for the first time.
    newest: [Option<usize>; PARTITIONS],
    /// The events of each key, in WAL order.
    of_key: BTreeMap<Key, Vec<usize>>,
    /// The events without a route, by table and key. No later event of the key may overtake them.
    unroutable: BTreeMap<(usize, &'static str), Vec<usize>>,
    /// Whether keys are parked, so that no event may overtake a dead letter of its key.
    pub(super) is_parking: bool,
    /// Whether templates build the topic and the key.
    pub(super) has_templates: bool,
    /// Whether each topic was ever missing or denied to the relay.
    pub(super) were_closed: [bool; TOPICS.len()],
    pub(super) duplicates: u64,
    delivered: u64,
}

/// The scope in which events stay in order: table, topic and key.
type Key = (usize, usize, &'static str);

/// A committed outbox row.
#[derive(Debug)]
pub(super) struct Event {
    pub(super) identity: Identity,
    pub(super) topic: usize,
    pub(super) key: Option<&'static str>,
    pub(super) payload: Bytes,
    pub(super) table: usize,
    /// Why the row cannot be converted to a record, if it cannot.
    pub(super) defect: Option<Defect>,
    /// Whether the broker always rejects the record.
    pub(super) is_bad: bool,
    /// Whether the broker rejected the record at first, even if that has since been fixed.
    pub(super) was_bad: bool,
    /// Whether the event was ever dead-lettered.
    pub(super) is_dead_lettered: bool,
    /// Whether a session ended while dead-lettering the event. It may then be delivered after later events of other
    /// keys.
    pub(super) is_delayed: bool,
    /// Whether an operator dropped the event's dead letter.
    pub(super) is_dropped: bool,
    /// Whether a session received a request to drop the dead letter. The session acts as if it were already dropped.
    pub(super) is_being_dropped: bool,
    /// Whether a failover lost the event's transaction, so that the new primary does not have it.
    pub(super) is_lost: bool,
    /// Whether an operator moved the checkpoint back to before the event.
    pub(super) is_reread: bool,
    first: Option<Record>,
    /// The sequence number of the event's latest delivery, counted over all records.
    last: u64,
    /// Whether one duplicate is allowed, because the relay was killed, an acknowledgement was lost, or a session ended
    /// with pending rows.
    may_duplicate: bool,
    /// The number of further duplicates that replays of the event's dead letters may cause.
    replays: u32,
}

/// Why a row cannot be converted to a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Defect {
    /// A required column is missing. Fixing the configuration makes the row valid.
    Column,
    /// The row routes to no topic.
    Route,
}

impl Oracle {
    pub(super) fn commit(&mut self, event: Event) -> usize {
        let number = self.events.len();
        if let Some(key) = event.ordered_by() {
            self.of_key.entry(key).or_default().push(number);
        } else if let Some(key) = event.key {
            self.unroutable.entry((event.table, key)).or_default().push(number);
        }
        self.events.push(event);
        number
    }

    /// Returns the number of the event in a record.
    pub(super) fn event_of(&self, record: &Record) -> usize {
        let value = record.value.as_ref().expect("every event of the simulation has a payload");
        let digits: Vec<u8> =
            value.iter().copied().skip_while(|b| !b.is_ascii_digit()).take_while(u8::is_ascii_digit).collect();
        let event = std::str::from_utf8(&digits).unwrap().parse().expect("a payload names its event");
        assert!(self.events.get(event).is_some(), "event {event} was never committed to an outbox");
        event
    }

    /// Makes a record visible to consumers, and checks its content, its order and whether it may be a duplicate.
    pub(super) fn deliver(&mut self, partition: usize, record: &Record) {
        let number = self.event_of(record);
        self.delivered += 1;
        let event = &mut self.events[number];
        event.last = self.delivered;
        assert!(!event.is_bad, "the broker accepted bad event {number}");
        match &event.first {
            None => {
                event.check_first(number, record, if self.has_templates { KEY_PREFIX } else { "" });
                event.first = Some(record.clone());
                if !event.is_dead_lettered && !event.is_delayed {
                    let newest = self.newest[partition].replace(number);
                    assert!(newest < Some(number), "event {number} arrived after {newest:?} on partition {partition}");
                }
                if self.is_parking && !event.is_dropped && !event.is_being_dropped {
                    self.check_key_order(number);
                }
            }
            Some(first) => {
                let may_duplicate = event.may_duplicate || event.replays > 0;
                assert!(may_duplicate, "event {number} was duplicated without a crash or a lost acknowledgement");
                let same_timeline = Record {
                    identity: Identity { timeline: first.identity.timeline, ..record.identity },
                    ..record.clone()
                };
                assert_eq!(*first, same_timeline, "the duplicate of event {number} differs from the original");
                match event.may_duplicate {
                    true => event.may_duplicate = false,
                    false => event.replays -= 1,
                }
                self.duplicates += 1;
            }
        }
    }

    /// Checks that an event overtakes no earlier event of its key, including dead-lettered ones.
    fn check_key_order(&self, number: usize) {
        let of_key = self.events[number].ordered_by().and_then(|key| self.of_key.get(&key));
        let is_missing = |other: &&usize| {
            let event = &self.events[**other];
            event.first.is_none() && !event.is_dropped && !event.is_being_dropped && !event.is_lost
        };
        let overtaken = of_key.into_iter().flatten().take_while(|other| **other < number).find(is_missing);
        assert_eq!(overtaken, None, "event {number} overtook an earlier event of its key");
        let overtaken = self.unroutable_of(number).iter().take_while(|other| **other < number).find(is_missing);
        assert_eq!(overtaken, None, "event {number} overtook an unroutable event of its key");
    }

    /// Returns the events without a route that have the table and key of this one.
    pub(super) fn unroutable_of(&self, number: usize) -> &[usize] {
        let Event { table, key, .. } = self.events[number];
        key.and_then(|key| self.unroutable.get(&(table, key))).map_or(&[], Vec::as_slice)
    }

    /// Returns whether an event with the table and key of this one goes to `topic`.
    pub(super) fn has_row_in(&self, topic: Option<usize>, number: usize) -> bool {
        let Event { table, key, .. } = self.events[number];
        topic.zip(key).is_some_and(|(topic, key)| self.of_key.contains_key(&(table, topic, key)))
    }

    /// Delivers a record that the relay has already withdrawn.
    pub(super) fn deliver_late(&mut self, partition: usize, record: &Record) {
        let event = self.event_of(record);
        let may_duplicate = self.events[event].may_duplicate;
        self.allow_duplicate(event);
        let is_first = !self.is_delivered(event);
        let last = self.events[event].last;
        self.deliver(partition, record);
        // A late duplicate is outside the relay's control, so it does not count for the order of deliveries.
        if !is_first {
            self.events[event].last = last;
        }
        self.events[event].may_duplicate = may_duplicate || is_first;
    }

    /// Returns whether an event was delivered or dead-lettered.
    pub(super) fn is_settled(&self, event: usize) -> bool {
        self.is_delivered(event) || self.events[event].is_dead_lettered
    }

    pub(super) fn is_delivered(&self, event: usize) -> bool {
        self.events[event].first.is_some()
    }

    /// Allows one duplicate of an event whose acknowledgement may never reach the relay.
    pub(super) fn allow_duplicate(&mut self, event: usize) {
        self.events[event].may_duplicate = true;
    }

    /// Notes that a session ended before the row's dead letter was acknowledged.
    pub(super) fn delay(&mut self, identity: Identity) {
        let place = (identity.commit_lsn, identity.ordinal);
        for event in self.events.iter_mut().filter(|event| event.place() == place) {
            event.is_delayed = true;
        }
    }

    /// Allows one more duplicate of an event, because its dead letter is replayed.
    pub(super) fn replay(&mut self, event: usize) {
        self.events[event].replays += 1;
    }

    /// Allows one duplicate of every event at or after this position.
    pub(super) fn allow_duplicates_from(&mut self, commit_lsn: Lsn, ordinal: u64) {
        for event in &mut self.events {
            let is_before = (event.identity.commit_lsn, event.identity.ordinal) < (commit_lsn, ordinal);
            if !is_before && !event.is_lost {
                event.may_duplicate = true;
            }
        }
    }

    /// Forbids duplicates of these events, because the process keeps running and knows that they are settled.
    pub(super) fn forbid_duplicates_of(&mut self, settled: &[Identity]) {
        let settled: BTreeSet<_> = settled.iter().map(|identity| (identity.commit_lsn, identity.ordinal)).collect();
        for event in &mut self.events {
            event.may_duplicate &= event.is_lost || !settled.contains(&event.place());
        }
    }

    /// Notes that the relay reads the WAL again from `position`. Each later event may be duplicated once for the
    /// rewind, and once for each of its open dead letters. An event can have several, because a row has a different
    /// identity on each timeline.
    pub(super) fn rewind_to(&mut self, position: Lsn, open_dead_letters_of: impl Fn(usize) -> u32) {
        self.allow_duplicates_from(position, 0);
        let reread = self.events.iter_mut().enumerate().filter(|(_, event)| event.identity.commit_lsn >= position);
        for (number, event) in reread {
            event.is_reread = true;
            // The replay of a lost event gets no allowance. For an undelivered event, the first delivery is not a
            // duplicate.
            let open_count = if event.is_lost { 0 } else { open_dead_letters_of(number) };
            event.replays = open_count.saturating_sub(u32::from(event.first.is_none()));
        }
    }

    /// Notes that a failover lost every transaction that commits at or after `switch`.
    pub(super) fn lose_from(&mut self, switch: Lsn) {
        for event in &mut self.events {
            event.is_lost |= event.identity.commit_lsn >= switch;
        }
    }

    pub(super) fn check_nothing_is_missing(&self) {
        for (number, event) in self.events.iter().enumerate() {
            let is_known = event.first.is_some() || event.is_dropped;
            assert!(event.is_lost || is_known, "event {number} ({}) was lost", event.identity.commit_lsn);
        }
        self.check_last_record_per_key();
    }

    /// Checks that a consumer that keeps the last record of each key ends up with the newest event. If an event is
    /// duplicated after later events of its key, those must be duplicated too.
    ///
    /// [`Self::check_newest_is_last`] covers the dead-lettered events.
    fn check_last_record_per_key(&self) {
        let is_from_wal = |number: &&usize| {
            let event = &self.events[**number];
            event.first.is_some() && !event.is_dead_lettered && !event.is_lost
        };
        for of_key in self.of_key.values().filter(|_| self.is_parking) {
            let read: Vec<usize> = of_key.iter().filter(is_from_wal).copied().collect();
            let reordered = read.windows(2).find(|pair| self.events[pair[0]].last > self.events[pair[1]].last);
            assert_eq!(reordered, None, "an event was last delivered after a later event of its key");
        }
    }
}

impl Oracle {
    /// Checks that the last record of each key is its newest event, also if events went through the DLQ.
    pub(super) fn check_newest_is_last(&self) {
        // The simulated DLQ outlives a failover that loses its rows.
        if !self.is_parking || self.events.iter().any(|event| event.is_lost && event.is_dead_lettered) {
            return;
        }
        let counts = |number: &&usize| {
            let event = &self.events[**number];
            event.first.is_some() && !event.is_lost && !event.is_dropped
        };
        for of_key in self.of_key.values() {
            let newest = of_key.iter().rfind(counts);
            let last = of_key.iter().filter(counts).max_by_key(|number| self.events[**number].last);
            assert_eq!(last, newest, "the last record of a key is not its newest event");
        }
    }
}

impl Event {
    pub(super) fn new(
        identity: Identity,
        topic: usize,
        key: Option<&'static str>,
        payload: Bytes,
        table: usize,
    ) -> Self {
        Self {
            identity,
            topic,
            key,
            payload,
            table,
            defect: None,
            is_bad: false,
            was_bad: false,
            is_dead_lettered: false,
            is_delayed: false,
            is_dropped: false,
            is_being_dropped: false,
            is_lost: false,
            is_reread: false,
            first: None,
            last: 0,
            may_duplicate: false,
            replays: 0,
        }
    }

    /// Returns the scope in which the event stays in order. Rows without a key or a route have none here.
    fn ordered_by(&self) -> Option<Key> {
        let key = self.key.filter(|_| self.defect != Some(Defect::Route))?;
        Some((self.table, self.topic, key))
    }

    pub(super) fn place(&self) -> (Lsn, u64) {
        (self.identity.commit_lsn, self.identity.ordinal)
    }

    /// Returns the value of the routing column.
    pub(super) fn route(&self) -> Option<&'static str> {
        let routes = if self.table == 1 && self.identity.ordinal % 2 == 1 { OTHER_ROUTES } else { TOPICS };
        (self.defect != Some(Defect::Route)).then_some(routes[self.topic])
    }

    /// Returns the topic, unless the row has no route.
    pub(super) fn routed_topic(&self) -> Option<usize> {
        self.route().map(|_| self.topic)
    }

    /// Checks the first record of an event. The record has the timeline of the session's server, which may be later
    /// than the timeline of the commit.
    fn check_first(&self, number: usize, record: &Record, key_prefix: &str) {
        let Identity { timeline: Timeline(timeline), commit_lsn, ordinal } = record.identity;
        assert!(!self.is_lost || self.is_dead_lettered, "event {number} was delivered after a failover lost it");
        assert!(timeline >= self.identity.timeline.0, "event {number} has an older timeline than its commit");
        assert_eq!(
            (commit_lsn, ordinal),
            (self.identity.commit_lsn, self.identity.ordinal),
            "identity of event {number}"
        );
        assert_eq!(record.value.as_ref(), Some(&self.payload), "payload of event {number}");
        let key = self.key.map(|key| Bytes::from(format!("{key_prefix}{key}")));
        assert_eq!(record.key, key, "key of event {number}");
    }
}
