//! Compares the records that walpost would publish with stored ones, for `walpost reconcile` and `walpost shadow`.
//!
//! An event is identified by its topic and its `id` header. Only hashes of its other parts are kept.

#[cfg(feature = "kafka")]
mod kafka;
mod report;

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher as _};

#[cfg(feature = "kafka")]
pub(crate) use kafka::{foreign_headers, read_error, topic_reader, without_headers};
pub(crate) use report::{Difference, Kind, Report};
use serde::Serialize;
use walpost_core::record::Record;
use walpost_core::router::shape::Shape;
use walpost_core::trace::{TRACEPARENT, TraceParent};
use walpost_events::volatile;
use walpost_sink::Stored;

use crate::config::settings::Settings;

/// The header that `walpost replay` adds to each record.
pub(crate) const REPLAY_HEADER: &str = "walpost-replay";

/// The header in which walpost writes the event ID.
pub(crate) const ID_HEADER: &str = "id";

/// Differs between two runs of the same relay.
const RUN_ID_HEADER: &str = "__debezium.context.runId";

/// The position of the trace ID in a `traceparent`.
const TRACE_ID: std::ops::Range<usize> = 3..35;

/// A part of a record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "lowercase")]
pub(crate) enum Part {
    Key,
    Value,
    Headers,
    Timestamp,
    Partition,
}

/// What a comparison leaves out.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Ignored {
    pub(crate) kinds: Vec<Kind>,
    pub(crate) parts: Vec<Part>,
}

/// A record's identity, and a summary of its content.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Fingerprint {
    pub(crate) identity: u128,
    /// The hashes of the key, the value and the headers.
    pub(crate) hashes: [u64; 3],
    /// `None` unless a column supplies it, or the topic keeps the producer's timestamp.
    pub(crate) timestamp_ms: Option<i64>,
    /// `None` if the producer chooses it.
    pub(crate) partition: Option<i32>,
}

impl Fingerprint {
    pub(crate) fn expected(record: &Record) -> Self {
        Self::expected_by(record, ID_HEADER)
    }

    /// Like [`Self::expected`], to match a relay that writes the ID to `id_header`.
    pub(crate) fn expected_by(record: &Record, id_header: &str) -> Self {
        let id = own_id(&headers_of(record), id_header).map(|(_, value)| value);
        Self {
            identity: identity((&*record.topic, id)),
            hashes: hashes(record.key.as_deref(), record.value.as_deref(), &headers_of(record)),
            timestamp_ms: record.is_dated_by_row.then_some(record.timestamp_ms),
            partition: record.partition,
        }
    }

    /// Summarizes a record of another destination, whose headers are [`unordered`].
    pub(crate) fn stored(topic: &str, record: &Stored, headers: &[Header<'_>]) -> Self {
        let id = header(headers, ID_HEADER).map(|(_, value)| value);
        Self {
            identity: if id.is_some() { identity((topic, id)) } else { identity((topic, 0, record.offset)) },
            hashes: hashes(record.key.as_deref(), record.value.as_deref(), headers),
            ..Self::default()
        }
    }

    /// Returns the parts that differ.
    pub(crate) fn differences(&self, other: &Self, ignored: &Ignored) -> Vec<Part> {
        let differs = [
            (Part::Key, self.hashes[0] != other.hashes[0]),
            (Part::Value, self.hashes[1] != other.hashes[1]),
            (Part::Headers, self.hashes[2] != other.hashes[2]),
            (Part::Timestamp, self.timestamp_ms.zip(other.timestamp_ms).is_some_and(|(a, b)| a != b)),
            (Part::Partition, self.partition.zip(other.partition).is_some_and(|(a, b)| a != b)),
        ];
        differs
            .into_iter()
            .filter(|(part, differs)| *differs && !ignored.parts.contains(part))
            .map(|(part, _)| part)
            .collect()
    }
}

/// A header's name and value.
pub(crate) type Header<'a> = (&'a str, Option<&'a [u8]>);

pub(crate) fn headers_of(record: &Record) -> Vec<Header<'_>> {
    record.headers.iter().map(|header| (&*header.name, header.value.as_deref())).collect()
}

/// Returns what every destination keeps of the headers: the last value of each name that is not null, without white
/// space around it. They are sorted by name.
pub(crate) fn unordered<'a>(headers: impl IntoIterator<Item = Header<'a>>) -> Vec<Header<'a>> {
    let trimmed = |value: &'a [u8]| str::from_utf8(value).map_or(value, |text| text.trim().as_bytes());
    let present = headers.into_iter().filter_map(|(name, value)| Some((name, Some(trimmed(value?)))));
    present.collect::<BTreeMap<_, _>>().into_iter().collect()
}

/// Returns the header with the event's ID. walpost writes that to `id`, unless it also writes the header `name`.
fn own_id<'a>(headers: &[Header<'a>], name: &str) -> Option<Header<'a>> {
    header(headers, name).or_else(|| header(headers, ID_HEADER))
}

pub(crate) fn header<'a>(headers: &[Header<'a>], wanted: &str) -> Option<Header<'a>> {
    headers.iter().find(|(name, _)| *name == wanted).copied()
}

/// Returns whether `walpost replay` has sent a record.
pub(crate) fn is_replay(headers: &[Header<'_>]) -> bool {
    header(headers, REPLAY_HEADER).is_some()
}

/// Returns the `id` header for a report.
pub(crate) fn event_id(headers: &[Header<'_>]) -> String {
    event_id_by(headers, ID_HEADER)
}

/// Like [`event_id`], for a relay that writes the ID to the header `name`.
pub(crate) fn event_id_by(headers: &[Header<'_>], name: &str) -> String {
    label(own_id(headers, name).and_then(|(_, value)| value).unwrap_or_default())
}

/// Truncates an ID as a dead letter does.
pub(crate) fn label(id: &[u8]) -> String {
    String::from_utf8_lossy(&id[..id.len().min(400)]).chars().take(100).collect()
}

/// Returns the headers without the values that are expected to differ. Of a trace context, only the trace ID counts,
/// because a relay that exports spans names a new one each time.
pub(crate) fn comparable<'a>(headers: &[Header<'a>]) -> Vec<Header<'a>> {
    let stable = |(name, value): Header<'a>| match value {
        Some(value) if name == TRACEPARENT && TraceParent::parse(value).is_some() => value.get(TRACE_ID),
        value => value.filter(|value| name != RUN_ID_HEADER && !volatile::is_volatile_header(name, value)),
    };
    headers.iter().map(|&header| (header.0, stable(header))).collect()
}

fn hashes(key: Option<&[u8]>, value: Option<&[u8]>, headers: &[Header<'_>]) -> [u64; 3] {
    [hash(key), hash(value.map(|value| volatile::stable_value(value, headers))), hash(comparable(headers))]
}

pub(crate) fn identity(value: impl Hash + Copy) -> u128 {
    u128::from(hash((0_u8, value))) << 64 | u128::from(hash((1_u8, value)))
}

pub(crate) fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

/// Returns the topics that do not depend on a row, and those that the operator has named.
pub(crate) fn known_topics(settings: &Settings, named: &[String]) -> Vec<String> {
    let fixed = settings.all_outboxes().iter().flat_map(|outbox| outbox.router.named_topics());
    fixed.map(str::to_owned).chain(named.iter().cloned()).collect()
}

/// Returns the names of the headers that no comparison includes, because a row has them only in the WAL.
pub(crate) fn position_headers(settings: &Settings) -> Vec<String> {
    let shapes = settings.all_outboxes().iter().map(|outbox| &outbox.router.mapping().shape);
    shapes.flat_map(Shape::position_headers).map(str::to_owned).collect()
}
