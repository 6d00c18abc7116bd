//! Identifies an event in log lines and spans, without any part of its payload.

use crate::dlq::DeadLetter;
use crate::protocol::pgoutput::{Cell, Message};
use crate::record::Record;

/// The most characters that are kept of each value.
const MAX_CHARS: usize = 100;

/// The usual names of columns and headers, in the order of preference. Case does not matter.
const EVENT_TYPE: &[&str] = &["event_type", "eventtype", "type"];
const CORRELATION_ID: &[&str] = &["correlation_id", "correlationid", "correlation-id"];

/// The values that identify an event. Each is `None` if the event does not have it.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct EventLabel {
    /// The value of the `id` header.
    pub message_id: Option<String>,
    /// The key.
    pub aggregate_id: Option<String>,
    /// The column or header `correlation_id`.
    pub correlation_id: Option<String>,
    /// The column or header `event_type` or `type`.
    pub event_type: Option<String>,
}

impl EventLabel {
    /// Creates a label. `named` has the names and values of the event's columns or headers.
    #[must_use]
    pub fn new(id: Option<&[u8]>, key: Option<&[u8]>, named: &[(&str, &[u8])]) -> Self {
        let value = |wanted: &&str| named.iter().find(|(name, _)| name.eq_ignore_ascii_case(wanted)).map(|pair| pair.1);
        Self {
            message_id: id.map(text),
            aggregate_id: key.map(text),
            correlation_id: CORRELATION_ID.iter().find_map(value).map(text),
            event_type: EVENT_TYPE.iter().find_map(value).map(text),
        }
    }

    /// Returns whether a label shows the value of a column or header with this name, apart from the ID and the key.
    #[must_use]
    pub fn shows(name: &str) -> bool {
        EVENT_TYPE.iter().chain(CORRELATION_ID).any(|shown| shown.eq_ignore_ascii_case(name))
    }

    /// Creates a label from a record's key and headers.
    #[must_use]
    pub fn of_record(record: &Record) -> Self {
        let headers = record.headers.iter().filter_map(|header| Some((&*header.name, header.value.as_deref()?)));
        let headers: Vec<_> = headers.collect();
        Self::new(headers.iter().find(|(name, _)| *name == "id").map(|pair| pair.1), record.key.as_deref(), &headers)
    }

    /// Creates a label from a dead letter's row, and takes the rest from its record.
    #[must_use]
    pub fn of_dead_letter(entry: &DeadLetter) -> Self {
        let (relation, insert) = (Message::parse(&entry.row.relation), Message::parse(&entry.row.insert));
        let mut columns = Vec::new();
        if let (Ok(Message::Relation(relation)), Ok(Message::Insert(insert))) = (&relation, &insert) {
            for (column, cell) in relation.columns.iter().zip(&insert.new.cells) {
                if let Cell::Text(text) = cell {
                    columns.push((column.name, *text));
                }
            }
        }
        let key = entry.parking_key.as_ref().map(|parking| &*parking.key);
        Self::new(entry.event_id.as_deref().map(str::as_bytes), key, &columns).or(entry.record.as_ref())
    }

    /// Takes the missing values from a record.
    #[must_use]
    pub fn or(self, record: Option<&Record>) -> Self {
        let other = record.map(Self::of_record).unwrap_or_default();
        Self {
            message_id: self.message_id.or(other.message_id),
            aggregate_id: self.aggregate_id.or(other.aggregate_id),
            correlation_id: self.correlation_id.or(other.correlation_id),
            event_type: self.event_type.or(other.event_type),
        }
    }
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(&bytes[..bytes.len().min(4 * MAX_CHARS)]).chars().take(MAX_CHARS).collect()
}
