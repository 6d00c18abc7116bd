//! Builds the producer records for the DLQ topic.

use std::sync::Arc;

use bytes::Bytes;
use walpost_core::dlq::DeadLetter;
use walpost_core::position::{Identity, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Header, Headers, Record};
use walpost_core::time::Timestamp;

use super::format;
use super::format::{MarkRecord, StateRecord};
use super::key::{self, Kind, RowId, WriteTag};
use super::parts::{self, PART_HEADER, PartHeaders, WRITE_ID_HEADER};
use crate::internal_topic::PARTITION;

/// Builds one relay's DLQ records.
#[derive(Debug, Clone)]
pub(crate) struct RecordBuilder {
    relay: Arc<str>,
    topic: Arc<str>,
    part_bytes: usize,
}

impl RecordBuilder {
    /// Creates a builder for a producer with this `message.max.bytes`.
    pub(crate) fn new(relay: &str, topic: &str, message_max_bytes: &str) -> Self {
        let max_bytes = message_max_bytes.parse().unwrap_or(0);
        Self { relay: relay.into(), topic: topic.into(), part_bytes: parts::part_bytes(max_bytes) }
    }

    pub(crate) fn topic(&self) -> &str {
        &self.topic
    }

    /// Builds one record for each part of a dead letter's document.
    pub(super) fn document(&self, dead_letter: &DeadLetter, now: Timestamp) -> Vec<Record> {
        let text = format::write_document(&self.relay, dead_letter, now);
        let sizes: Vec<usize> = parts::split(&text, self.part_bytes).into_iter().map(str::len).collect();
        let count = u32::try_from(sizes.len()).unwrap_or(u32::MAX);
        // The document may be large, so the parts share one buffer.
        let mut rest = Bytes::from(text);
        let row = RowId::of(dead_letter);
        let write_id = parts::new_write_id(now);
        let part = |(number, bytes): (u32, usize)| {
            let headers = [(PART_HEADER, PartHeaders::header(number, count)), (WRITE_ID_HEADER, write_id.clone())];
            let record = self.record(&row, Kind::Part(number, WriteTag::of(&write_id)), rest.split_to(bytes), now);
            Record { headers: headers.into_iter().map(header).collect(), ..record }
        };
        (1..).zip(sizes).map(part).collect()
    }

    pub(super) fn state_record(&self, row: &RowId, state_record: &StateRecord, now: Timestamp) -> Record {
        self.record(row, Kind::State, format::write_state_record(state_record).into(), now)
    }

    pub(super) fn mark_record(&self, row: &RowId, mark_record: &MarkRecord) -> Record {
        self.record(row, Kind::Mark, format::write_mark_record(mark_record).into(), mark_record.at)
    }

    /// Builds a tombstone, which deletes all records with this key.
    pub(super) fn tombstone(&self, key: String, now: Timestamp) -> Record {
        self.bare(key, None, now)
    }

    fn record(&self, row: &RowId, kind: Kind, value: Bytes, now: Timestamp) -> Record {
        self.bare(key::write(&self.relay, row, kind), Some(value), now)
    }

    fn bare(&self, key: String, value: Option<Bytes>, now: Timestamp) -> Record {
        Record {
            // A placeholder: the record belongs to no in-flight row, and the producer does not read this field.
            identity: Identity { timeline: Timeline(0), commit_lsn: Lsn::new(0), ordinal: 0 },
            topic: Arc::clone(&self.topic),
            key: Some(Bytes::from(key)),
            value,
            headers: Headers::new(),
            timestamp_ms: now.unix_millis(),
            is_dated_by_row: false,
            partition: Some(PARTITION),
        }
    }
}

fn header((name, value): (&str, String)) -> Header {
    Header { name: name.into(), value: Some(Bytes::from(value)) }
}
