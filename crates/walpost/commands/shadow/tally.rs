//! Matches the events of the stream with the other relay's records.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use walpost_core::diagnostics::row_error::RowError;
use walpost_core::record::Record;
use walpost_core::time::Timestamp;
use walpost_kafka::Consumed;

use super::excerpt;
use crate::compare::{self, Difference, Fingerprint, Ignored, Kind, Report};

const KINDS: [Kind; 7] =
    [Kind::Matching, Kind::Missing, Kind::Duplicated, Kind::Extra, Kind::Altered, Kind::Reordered, Kind::Unpublishable];

/// How much earlier than its events a topic is read, which allows for clocks that differ.
const MARGIN_MS: i64 = 60_000;

/// The total size of the records that are kept until their match is read, to show where the bytes differ.
const SAMPLE_BYTES: usize = 16 << 20;

/// A record of either relay.
struct Seen {
    fingerprint: Fingerprint,
    topic: Arc<str>,
    event_id: Box<str>,
}

/// A record that walpost would publish.
struct Expected {
    seen: Seen,
    has_key: bool,
    sample: Option<Box<Record>>,
    /// The partition and offset of its first match.
    found_at: Option<(i32, i64)>,
    /// The index of the next event with the same identity.
    next: Option<usize>,
}

/// A record of the other relay.
struct Found {
    seen: Seen,
    place: (i32, i64),
    is_after_start: bool,
}

pub(super) struct Tally<'a> {
    ignored: &'a Ignored,
    start_ms: i64,
    /// The time from which each topic is read.
    topics: BTreeMap<Arc<str>, i64>,
    /// In commit order.
    expected: Vec<Expected>,
    /// For each identity, the indexes of its first event without a match (or else its last), and of its last event.
    by_identity: HashMap<u128, (usize, usize)>,
    /// Records that were read before their event, or have none.
    unmatched: Vec<Found>,
    /// The events after the end of the comparison.
    excluded: HashSet<u128>,
    sample_bytes: usize,
    report: Report,
}

impl<'a> Tally<'a> {
    pub(super) fn new(start: Timestamp, topics: Vec<String>, ignored: &'a Ignored) -> Self {
        let start_ms = start.unix_millis();
        Self {
            ignored,
            start_ms,
            topics: topics.into_iter().map(|topic| (topic.into(), start_ms - MARGIN_MS)).collect(),
            expected: Vec::new(),
            by_identity: HashMap::new(),
            unmatched: Vec::new(),
            excluded: HashSet::new(),
            sample_bytes: 0,
            report: Report::new(&KINDS, ignored),
        }
    }

    pub(super) fn events(&self) -> u64 {
        self.expected.len() as u64 + self.report.count(Kind::Unpublishable)
    }

    pub(super) fn topics(&self) -> BTreeMap<Arc<str>, i64> {
        self.topics.clone()
    }

    /// Adds an event to compare.
    pub(super) fn expect(&mut self, routed: Result<Record, RowError>) {
        let record = match routed {
            Ok(record) => record,
            Err(RowError { reason }) => {
                return self
                    .report
                    .add(Kind::Unpublishable, || Difference { detail: Some(reason), ..Difference::default() });
            }
        };
        let since_ms = self.topics.entry(Arc::clone(&record.topic)).or_insert(self.start_ms - MARGIN_MS);
        *since_ms = record.timestamp_ms.min(*since_ms);
        let (fingerprint, index) = (Fingerprint::expected(&record), self.expected.len());
        let (_, last) = self.by_identity.entry(fingerprint.identity).or_insert((index, index));
        if let Some(earlier) = self.expected.get_mut(std::mem::replace(last, index)) {
            earlier.next = Some(index);
        }
        let event_id = compare::event_id(&compare::headers_of(&record)).into();
        let (seen, has_key) = (Seen { fingerprint, topic: Arc::clone(&record.topic), event_id }, record.key.is_some());
        let sample = (self.sample_bytes < SAMPLE_BYTES).then(|| Box::new(record));
        self.sample_bytes += sample.as_ref().map_or(0, |record| record.weight());
        self.expected.push(Expected { seen, has_key, sample, found_at: None, next: None });
    }

    /// Adds an event whose record is not compared.
    pub(super) fn exclude(&mut self, record: &Record) {
        self.excluded.insert(Fingerprint::expected(record).identity);
    }

    /// Adds a record of the other relay.
    pub(super) fn find(&mut self, topic: &Arc<str>, record: &Consumed<'_>) {
        let (fingerprint, event_id) = (Fingerprint::found(topic, record), compare::event_id(&record.headers).into());
        let seen = Seen { fingerprint, topic: Arc::clone(topic), event_id };
        let place = (record.partition, record.offset);
        self.settle(Found { seen, place, is_after_start: record.timestamp_ms >= self.start_ms }, Some(record));
    }

    fn settle(&mut self, found: Found, record: Option<&Consumed<'_>>) {
        let Some((index, _)) = self.by_identity.get_mut(&found.seen.fingerprint.identity) else {
            return self.unmatched.push(found);
        };
        while let Expected { found_at: Some(_), next: Some(next), .. } = self.expected[*index] {
            *index = next;
        }
        let expected = &mut self.expected[*index];
        let parts = expected.seen.fingerprint.differences(&found.seen.fingerprint, self.ignored);
        let kind = match expected.found_at {
            _ if !parts.is_empty() => Kind::Altered,
            Some(_) => Kind::Duplicated,
            None => Kind::Matching,
        };
        expected.found_at.get_or_insert(found.place);
        let sample = expected.sample.take();
        self.sample_bytes -= sample.as_ref().map_or(0, |record| record.weight());
        self.report.add(kind, || {
            let detail = sample.zip(record).map(|(ours, theirs)| excerpt::describe(&parts, &ours, theirs));
            Difference { parts, detail, ..found.seen.difference(Some(found.place)) }
        });
    }

    /// Matches the records that were read before their events. Returns whether every event has a record.
    pub(super) fn is_complete(&mut self) -> bool {
        for found in std::mem::take(&mut self.unmatched) {
            if !self.excluded.contains(&found.seen.fingerprint.identity)
                || self.by_identity.contains_key(&found.seen.fingerprint.identity)
            {
                self.settle(found, None);
            }
        }
        self.expected.iter().all(|expected| expected.found_at.is_some())
    }

    /// Finishes the comparison. Call [`is_complete`](Self::is_complete) first.
    pub(super) fn into_report(mut self) -> Report {
        let (mut first_in_partition, mut last_of_key) = (HashMap::new(), HashMap::new());
        for Expected { seen, has_key, found_at, .. } in &self.expected {
            let Some((partition, offset)) = *found_at else {
                self.report.add(Kind::Missing, || seen.difference(None));
                continue;
            };
            let first = first_in_partition.entry((&seen.topic, partition)).or_insert(offset);
            *first = offset.min(*first);
            let last = last_of_key.entry((&seen.topic, seen.fingerprint.hashes[0], partition)).or_insert(offset);
            if *has_key && offset < *last {
                self.report.add(Kind::Reordered, || seen.difference(*found_at));
            }
            *last = offset.max(*last);
        }
        for Found { seen, place, is_after_start } in &self.unmatched {
            // A relay that lags publishes events from before the start, and all of them before any later one.
            if first_in_partition.get(&(&seen.topic, place.0)).map_or(*is_after_start, |first| place.1 > *first) {
                self.report.add(Kind::Extra, || seen.difference(Some(*place)));
            }
        }
        self.report.topics = self.topics.keys().map(ToString::to_string).collect();
        self.report
    }
}

impl Seen {
    fn difference(&self, place: Option<(i32, i64)>) -> Difference {
        let (partition, offset) = place.unzip();
        let (event_id, topic) = (self.event_id.to_string(), Some(self.topic.to_string()));
        Difference { event_id, topic, partition, offset, ..Difference::default() }
    }
}
