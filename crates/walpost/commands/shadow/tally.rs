//! Matches the events of the stream with the other relay's records.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

use bytes::Bytes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::record::Record;
use walpost_core::time::Timestamp;
use walpost_kafka::Consumed;

use super::Shadow;
use super::excerpt::{Excerpts, Theirs};
use super::json::Json;
use super::pairing::{self, Candidate, Content, Pair};
use super::partitions::{KeyHashes, Partitions};
use super::unmatched::{Expectation, Samples};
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
    /// The hash of its headers without walpost's own.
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

/// A record without an ID, which is paired at the end.
struct Anonymous {
    found: Found,
    sample: Option<Box<Sample>>,
}

/// A copy of a record of the other relay.
struct Sample {
    key: Option<Bytes>,
    value: Option<Bytes>,
    headers: Vec<(String, Option<Bytes>)>,
    timestamp_ms: i64,
}

pub(super) struct Tally<'a> {
    excerpts: Excerpts<'a>,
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
    anonymous: Vec<Anonymous>,
    /// The index of the last event with each content.
    by_content: HashMap<Content, usize>,
    /// The events after the end of the comparison.
    excluded: HashSet<u128>,
    excluded_contents: Vec<Content>,
    sample_bytes: usize,
    anonymous_bytes: usize,
    report: Report,
}

impl<'a> Tally<'a> {
    pub(super) fn new(start: Timestamp, topics: Vec<String>, excerpts: Excerpts<'a>, partitioner: &str) -> Self {
        let options = excerpts.options;
        let start_ms = start.unix_millis();
        let ignored = &options.ignored;
        Self {
            excerpts,
            ignored,
            id_header: &options.id_header,
            partitions: Partitions::new(partitioner),
            samples: Samples::default(),
            start_ms,
            topics: topics.into_iter().map(|topic| (topic.into(), start_ms - MARGIN_MS)).collect(),
            expected: Vec::new(),
            by_identity: HashMap::new(),
            unmatched: Vec::new(),
            anonymous: Vec::new(),
            by_content: HashMap::new(),
            excluded: HashSet::new(),
            excluded_contents: Vec::new(),
            sample_bytes: 0,
            anonymous_bytes: 0,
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
            Err(error) => {
                let difference = || Difference { detail: Some(error.to_string()), ..Difference::default() };
                return self.report.add(Kind::Unpublishable, difference);
            }
        };
        let since_ms = self.topics.entry(Arc::clone(&record.topic)).or_insert(self.start_ms - MARGIN_MS);
        *since_ms = record.timestamp_ms.min(*since_ms);
        let fingerprint = self.with_value(Fingerprint::expected_by(&record, self.id_header), record.value.as_deref());
        let index = self.expected.len();
        self.by_content.insert(content(&record.topic, &fingerprint), index);
        let (_, last) = self.by_identity.entry(fingerprint.identity).or_insert((index, index));
        if let Some(earlier) = self.expected.get_mut(std::mem::replace(last, index)) {
            earlier.next = Some(index);
        }
        let headers = compare::headers_of(&record);
        let event_id = compare::event_id_by(&headers, self.id_header).into();
        let other_headers = compare::hash(compare::foreign_headers(&headers));
        let key_hashes = self.partitions.hashes(&record);
        let (seen, has_key) = (Seen { fingerprint, topic: Arc::clone(&record.topic), event_id }, record.key.is_some());
        let sample = (self.sample_bytes < SAMPLE_BYTES).then(|| Box::new(record));
        self.sample_bytes += sample.as_ref().map_or(0, |record| record.weight());
        self.expected.push(Expected { seen, has_key, key_hashes, other_headers, sample, found_at: None, next: None });
    }

    /// Adds an event whose record is not compared.
    pub(super) fn exclude(&mut self, record: &Record) {
        let fingerprint = self.with_value(Fingerprint::expected_by(record, self.id_header), record.value.as_deref());
        self.excluded.insert(fingerprint.identity);
        self.excluded_contents.push(content(&record.topic, &fingerprint));
    }

    /// Replaces the hash of a value that is compared as JSON.
    fn with_value(&self, mut fingerprint: Fingerprint, value: Option<&[u8]>) -> Fingerprint {
        let Shadow { compares_json, ignored_members, .. } = self.excerpts.options;
        if *compares_json && let Some(json) = value.and_then(|value| Json::parse(value, ignored_members)) {
            fingerprint.hashes[1] = compare::hash(json);
        }
        fingerprint
    }

    /// Adds a record of the other relay.
    pub(super) fn find(&mut self, topic: &Arc<str>, record: &Consumed<'_>) {
        let mut fingerprint = self.with_value(Fingerprint::found_by(topic, record, self.id_header), record.value);
        let has_id_header = compare::header(&record.headers, ID_HEADER).is_some();
        if !has_id_header {
            fingerprint.hashes[2] = compare::hash(compare::foreign_headers(&record.headers));
        }
        let event_id = compare::event_id_by(&record.headers, self.id_header).into();
        let seen = Seen { fingerprint, topic: Arc::clone(topic), event_id };
        let place = (record.partition, record.offset);
        let is_after_start = record.timestamp_ms >= self.start_ms;
        self.samples.add(topic, record, is_after_start);
        let found = Found { seen, place, is_after_start, has_id_header };
        if compare::header(&record.headers, self.id_header).is_some() {
            self.settle(found, Some(&Theirs::of(record)));
        } else {
            self.keep_anonymous(found, record);
        }
    }

    /// Keeps copies only of the records that differ, so that a late first difference can still be shown.
    fn keep_anonymous(&mut self, found: Found, record: &Consumed<'_>) {
        let mut sample = None;
        let equal = self.by_content.get(&found.seen.content()).map(|index| &mut self.expected[*index]);
        match equal.filter(|expected| expected.differences(&found, self.ignored).is_empty()) {
            Some(expected) => self.sample_bytes -= expected.sample.take().map_or(0, |record| record.weight()),
            None if found.is_after_start && self.anonymous_bytes < SAMPLE_BYTES => {
                let copy = Sample::of(record);
                self.anonymous_bytes += copy.weight();
                sample = Some(Box::new(copy));
            }
            None => {}
        }
        self.anonymous.push(Anonymous { found, sample });
    }

    fn settle(&mut self, found: Found, record: Option<&Theirs<'_>>) {
        let Some((index, _)) = self.by_identity.get_mut(&found.seen.fingerprint.identity) else {
            return self.unmatched.push(found);
        };
        while let Expected { found_at: Some(_), next: Some(next), .. } = self.expected[*index] {
            *index = next;
        }
        let index = *index;
        self.compare(index, &found, record);
    }

    /// Counts a record as that of the event with this index.
    fn compare(&mut self, index: usize, found: &Found, record: Option<&Theirs<'_>>) {
        let expected = &mut self.expected[index];
        let mut parts = expected.differences(found, self.ignored);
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
            let detail = sample.zip(record).map(|(ours, theirs)| self.excerpts.describe(&parts, &ours, theirs));
            Difference { parts, detail, ..expected.seen.difference(Some(found.place)) }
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
        let (open, pairs) = self.pair_anonymous();
        // A record that differs may belong to an earlier event, so the event's own can still come.
        let is_equal = |pair: &&Option<Pair>| matches!(pair, Some(Pair::Equal(event)) if *event < open.len());
        pairs.iter().filter(is_equal).count() == open.len()
    }

    /// Returns the indexes of the events without a record, and the pair of each record without an ID. A pair refers to
    /// those indexes, and past their end to an excluded event.
    fn pair_anonymous(&self) -> (Vec<usize>, Vec<Option<Pair>>) {
        let open = Vec::from_iter((0..self.expected.len()).filter(|index| self.expected[*index].found_at.is_none()));
        if self.anonymous.is_empty() {
            return (open, Vec::new());
        }
        let mut events = Vec::from_iter(open.iter().map(|index| self.expected[*index].seen.content()));
        events.extend(&self.excluded_contents);
        let mut row_times = HashSet::new();
        for Expected { seen, .. } in &self.expected {
            row_times.extend(seen.fingerprint.timestamp_ms.map(|time| (seen.content(), time)));
        }
        let mut records = Vec::new();
        for Anonymous { found, .. } in &self.anonymous {
            let content = found.seen.content();
            let (partition, offset) = found.place;
            // Both relays may date a record by a column, whose time can be long ago.
            let has_row_time =
                found.seen.fingerprint.timestamp_ms.is_some_and(|time| row_times.contains(&(content, time)));
            records.push(Candidate {
                content,
                partition,
                offset,
                is_after_start: found.is_after_start || has_row_time,
            });
        }
        (open, pairing::pair(&events, &records))
    }

    /// Counts the records without an ID. Returns whether any has an event.
    fn settle_anonymous(&mut self) -> bool {
        let (open, pairs) = self.pair_anonymous();
        let mut records = Vec::from_iter(std::mem::take(&mut self.anonymous).into_iter().zip(pairs));
        records.sort_by_key(|(_, pair)| matches!(pair, Some(Pair::Duplicate(_))));
        let mut has_paired = false;
        for (Anonymous { found, sample }, pair) in records {
            let Some(Pair::Equal(event) | Pair::Duplicate(event) | Pair::Different(event)) = pair else {
                self.unmatched.push(found);
                continue;
            };
            if let Some(index) = open.get(event) {
                let record = sample.as_ref().map(|sample| sample.in_partition(found.place.0));
                self.compare(*index, &found, record.as_ref());
                has_paired = true;
            }
        }
        has_paired
    }

    /// Finishes the comparison. Call [`is_complete`](Self::is_complete) first.
    pub(super) fn into_report(mut self) -> Report {
        if self.settle_anonymous() {
            let note = self.samples.explain_pairing(&self.expectation());
            self.report.notes.push(note);
        }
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

fn content(topic: &str, fingerprint: &Fingerprint) -> Content {
    let [key, value, _] = fingerprint.hashes;
    Content { topic: compare::identity(topic), key, value }
}

impl Expected {
    /// Returns the parts in which a record differs, apart from the partition that the key gives.
    fn differences(&self, found: &Found, ignored: &Ignored) -> Vec<Part> {
        let mut fingerprint = self.seen.fingerprint;
        // walpost always writes `id`, so it is no difference that another relay does not.
        if !found.has_id_header {
            fingerprint.hashes[2] = self.other_headers;
        }
        fingerprint.differences(&found.seen.fingerprint, ignored)
    }
}

impl Sample {
    fn of(record: &Consumed<'_>) -> Self {
        let copy = |bytes: Option<&[u8]>| bytes.map(Bytes::copy_from_slice);
        let headers = record.headers.iter().map(|(name, value)| ((*name).to_owned(), copy(*value))).collect();
        Self { key: copy(record.key), value: copy(record.value), headers, timestamp_ms: record.timestamp_ms }
    }

    fn weight(&self) -> usize {
        let parts = self.headers.iter().map(|(_, value)| value).chain([&self.key, &self.value]);
        size_of::<Self>() + parts.flatten().map(Bytes::len).sum::<usize>()
    }

    fn in_partition(&self, partition: i32) -> Theirs<'_> {
        Theirs {
            partition,
            key: self.key.as_deref(),
            value: self.value.as_deref(),
            headers: self.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).collect(),
            timestamp_ms: self.timestamp_ms,
        }
    }
}

impl Seen {
    fn content(&self) -> Content {
        content(&self.topic, &self.fingerprint)
    }

    fn difference(&self, place: Option<(i32, i64)>) -> Difference {
        let (partition, offset) = place.unzip();
        let (event_id, topic) = (self.event_id.to_string(), Some(self.topic.to_string()));
        Difference { event_id, topic, partition, offset, ..Difference::default() }
    }
}
