//! Matches the events of the stream with the other relay's records.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use walpost_core::diagnostics::row_error::RowError;
use walpost_core::record::Record;
use walpost_core::time::Timestamp;
use walpost_kafka::Consumed;

use super::partitions::{KeyHashes, Partitions};
use super::unmatched::{Expectation, Samples};
use super::{Shadow, excerpt};
use crate::compare::{self, Difference, Fingerprint, ID_HEADER, Ignored, Kind, Part, Report};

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
    key_hashes: Option<KeyHashes>,
    /// The hash of its headers without `id`.
    other_headers: u64,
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
    has_id_header: bool,
}

pub(super) struct Tally<'a> {
    ignored: &'a Ignored,
    id_header: &'a str,
    partitions: Partitions,
    samples: Samples,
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
    pub(super) fn new(start: Timestamp, topics: Vec<String>, options: &'a Shadow, partitioner: &str) -> Self {
        let start_ms = start.unix_millis();
        let ignored = &options.ignored;
        Self {
            ignored,
            id_header: &options.id_header,
            partitions: Partitions::new(partitioner),
            samples: Samples::default(),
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

    pub(super) fn set_partition_count(&mut self, topic: &Arc<str>, count: usize) {
        self.partitions.set_count(topic, count);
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
        let (fingerprint, index) = (Fingerprint::expected_by(&record, self.id_header), self.expected.len());
        let (_, last) = self.by_identity.entry(fingerprint.identity).or_insert((index, index));
        if let Some(earlier) = self.expected.get_mut(std::mem::replace(last, index)) {
            earlier.next = Some(index);
        }
        let headers = compare::headers_of(&record);
        let event_id = compare::event_id_by(&headers, self.id_header).into();
        let other_headers = compare::hash_without_id(&headers);
        let key_hashes = self.partitions.hashes(&record);
        let (seen, has_key) = (Seen { fingerprint, topic: Arc::clone(&record.topic), event_id }, record.key.is_some());
        let sample = (self.sample_bytes < SAMPLE_BYTES).then(|| Box::new(record));
        self.sample_bytes += sample.as_ref().map_or(0, |record| record.weight());
        self.expected.push(Expected { seen, has_key, key_hashes, other_headers, sample, found_at: None, next: None });
    }

    /// Adds an event whose record is not compared.
    pub(super) fn exclude(&mut self, record: &Record) {
        self.excluded.insert(Fingerprint::expected_by(record, self.id_header).identity);
    }

    /// Adds a record of the other relay.
    pub(super) fn find(&mut self, topic: &Arc<str>, record: &Consumed<'_>) {
        let fingerprint = Fingerprint::found_by(topic, record, self.id_header);
        let event_id = compare::event_id_by(&record.headers, self.id_header).into();
        let seen = Seen { fingerprint, topic: Arc::clone(topic), event_id };
        let place = (record.partition, record.offset);
        let is_after_start = record.timestamp_ms >= self.start_ms;
        let has_id_header = compare::header(&record.headers, ID_HEADER).is_some();
        self.samples.add(topic, record, is_after_start);
        self.settle(Found { seen, place, is_after_start, has_id_header }, Some(record));
    }

    fn settle(&mut self, found: Found, record: Option<&Consumed<'_>>) {
        let Some((index, _)) = self.by_identity.get_mut(&found.seen.fingerprint.identity) else {
            return self.unmatched.push(found);
        };
        while let Expected { found_at: Some(_), next: Some(next), .. } = self.expected[*index] {
            *index = next;
        }
        let expected = &mut self.expected[*index];
        let mut fingerprint = expected.seen.fingerprint;
        // walpost always writes `id`, so it is no difference that a relay with another ID header does not.
        if !found.has_id_header {
            fingerprint.hashes[2] = expected.other_headers;
        }
        let mut parts = fingerprint.differences(&found.seen.fingerprint, self.ignored);
        // Another key already explains another partition.
        let is_compared = !parts.contains(&Part::Key) && !self.ignored.parts.contains(&Part::Partition);
        if let Some(hashes) = expected.key_hashes.filter(|_| is_compared)
            && let Some(own) = self.partitions.compare(&found.seen.topic, hashes, found.place.0)
        {
            parts.push(Part::Partition);
            if let Some(sample) = &mut expected.sample {
                sample.partition = Some(own);
            }
        }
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
        for Found { seen, place, is_after_start, .. } in &self.unmatched {
            // A relay that lags publishes events from before the start, and all of them before any later one.
            if first_in_partition.get(&(&seen.topic, place.0)).map_or(*is_after_start, |first| place.1 > *first) {
                self.report.add(Kind::Extra, || seen.difference(Some(*place)));
            }
        }
        self.report.topics = self.topics.keys().map(ToString::to_string).collect();
        self.report.notes.extend(self.partitions.note());
        if !self.expected.is_empty() && self.expected.iter().all(|expected| expected.found_at.is_none()) {
            let note = self.samples.explain(&self.expectation());
            self.report.notes.push(note);
        }
        self.report
    }

    fn expectation(&self) -> Expectation<'_> {
        let events = self.expected.iter().map(|expected| (&*expected.seen.event_id, &*expected.seen.topic));
        let topics = self.expected.iter().map(|expected| &*expected.seen.topic);
        let mut missing_topics: Vec<&str> = topics.filter(|topic| self.partitions.count(topic) == 0).collect();
        missing_topics.dedup();
        Expectation { id_header: self.id_header, events: events.collect(), missing_topics }
    }
}

impl Seen {
    fn difference(&self, place: Option<(i32, i64)>) -> Difference {
        let (partition, offset) = place.unzip();
        let (event_id, topic) = (self.event_id.to_string(), Some(self.topic.to_string()));
        Difference { event_id, topic, partition, offset, ..Difference::default() }
    }
}
