//! The JSON output of `walpost dlq list` and `walpost dlq show`. The field names are a stable interface.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use walpost_core::dlq::DeadLetter;
use walpost_core::dlq::admin::{Listed, Unreadable};
use walpost_core::record::Record;
use walpost_core::time::Timestamp;

use super::show;
use crate::output::is_terminal_control;

/// Serializes a value as one line with sorted keys. JSON allows DEL, C1 controls and bidirectional marks in strings;
/// this escapes them too.
pub(in crate::commands) fn line(value: &impl Serialize) -> String {
    // Converting to a `Value` sorts the keys.
    let value = serde_json::to_value(value).expect("all keys are strings");
    let mut line = String::new();
    for character in value.to_string().chars() {
        if is_terminal_control(character) {
            line.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            line.push(character);
        }
    }
    line
}

/// An event without its content: one line of `dlq list --json` in poll mode.
#[derive(Serialize)]
pub(super) struct Event<'a> {
    /// The ID that the `dlq` commands take.
    id: i64,
    /// `waiting`, `replay`, `drop`, `sent` or `dropped`. A polled row is `waiting`, `retrying` or `paused`.
    state: &'a str,
    /// `row`, `route` or `parked`.
    cause: &'a str,
    /// The error message. Null if the entry only waits for an earlier one with the same key.
    reason: Option<&'a str>,
    /// The number of delivery attempts.
    attempts: i64,
    /// The outbox table, as `schema.table`.
    outbox: String,
    /// The event's ID, if known.
    event_id: Option<&'a str>,
    /// The column value that selects the topic, if known.
    route: Option<&'a str>,
    /// The event's key as text, if it has one.
    key: Option<&'a str>,
}

impl<'a> Event<'a> {
    pub(super) fn new<S>(listed: &'a Listed<S>) -> Self {
        Self {
            id: listed.id,
            state: listed.state_word(),
            cause: listed.cause.word(),
            reason: listed.reason.as_deref(),
            attempts: listed.attempts,
            outbox: listed.outbox.to_string(),
            event_id: listed.event_id.as_deref(),
            route: listed.route.as_deref(),
            key: listed.key.as_deref(),
        }
    }
}

/// A polled row with its content: the output of `dlq show --json` in poll mode.
#[derive(Serialize)]
pub(super) struct FullRow<'a> {
    #[serde(flatten)]
    pub(super) event: Event<'a>,
    /// Each column's name and value.
    pub(super) row: &'a [(String, Option<String>)],
}

/// A dead letter without its content: one line of `dlq list --json` in WAL mode. Times are RFC 3339, in UTC.
#[derive(Serialize)]
pub(super) struct Entry<'a> {
    #[serde(flatten)]
    event: Event<'a>,
    /// The destination topic, if routing got that far.
    topic: Option<&'a str>,
    /// The timeline of the row's transaction.
    timeline: i64,
    /// The commit LSN of the row's transaction.
    commit_lsn: String,
    /// The number of the insert within its transaction.
    ordinal: i64,
    /// When the transaction committed.
    commit_time: String,
    /// When the row was moved to the DLQ.
    first_at: String,
    /// When delivery was last attempted.
    last_at: String,
    /// Who last marked the entry.
    marked_by: Option<&'a str>,
    /// When an operator last marked the entry.
    marked_at: Option<String>,
    /// When the entry was sent or dropped.
    ended_at: Option<String>,
    /// The size of the stored content.
    bytes: i64,
}

impl<'a> Entry<'a> {
    pub(super) fn new(listed: &'a Listed) -> Self {
        let stored = &listed.stored;
        Self {
            event: Event::new(listed),
            topic: listed.topic.as_deref(),
            timeline: stored.timeline,
            commit_lsn: stored.commit_lsn.to_string(),
            ordinal: stored.ordinal,
            commit_time: stored.commit_time.to_rfc3339(),
            first_at: stored.first_at.to_rfc3339(),
            last_at: stored.last_at.to_rfc3339(),
            marked_by: stored.marked_by.as_deref(),
            marked_at: stored.marked_at.map(Timestamp::to_rfc3339),
            ended_at: stored.ended_at.map(Timestamp::to_rfc3339),
            bytes: stored.bytes,
        }
    }
}

/// The line of `dlq list --json` for a dead letter that cannot be decoded.
#[derive(Serialize)]
pub(super) struct UnreadableEntry<'a> {
    /// The ID that `dlq drop` takes.
    id: i64,
    /// Always `unreadable`.
    state: &'static str,
    /// The key of the record in the DLQ topic.
    record_key: &'a str,
    /// Why the record cannot be decoded.
    reason: String,
}

impl<'a> UnreadableEntry<'a> {
    pub(super) fn new(entry: &'a Unreadable) -> Self {
        Self { id: entry.id, state: "unreadable", record_key: &entry.key, reason: entry.reason.to_string() }
    }
}

/// A dead letter with its content: the output of `dlq show --json`.
#[derive(Serialize)]
pub(super) struct FullEntry<'a> {
    /// The fields that `dlq list --json` prints.
    #[serde(flatten)]
    entry: Entry<'a>,
    /// The Kafka record. Null if the row could not be converted to one.
    record: Option<KafkaRecord<'a>>,
    /// `[column, value]` pairs, because two columns can share a name in an unusual catalog. Null if the stored row
    /// cannot be decoded, or was deferred and has been sent.
    row: Option<Vec<(&'a str, Option<Data<'a>>)>>,
    /// `row` if `row` has every column, or `reference` if it has only the key columns.
    keeps: &'static str,
}

impl<'a> FullEntry<'a> {
    pub(super) fn new(listed: &'a Listed, dead_letter: &'a DeadLetter) -> Self {
        let cells = show::cells(dead_letter);
        Self {
            entry: Entry::new(listed),
            record: dead_letter.record.as_ref().map(KafkaRecord::new),
            row: cells.map(|cells| cells.into_iter().map(|(column, value)| (column, value.map(Data::new))).collect()),
            keeps: if dead_letter.row.reference.is_some() { "reference" } else { "row" },
        }
    }
}

/// The record that a replay would publish.
#[derive(Serialize)]
struct KafkaRecord<'a> {
    /// The destination topic.
    topic: &'a str,
    /// The partition, if a column selects it.
    partition: Option<i32>,
    /// The record's key.
    key: Option<Data<'a>>,
    /// The record's timestamp, in milliseconds since the Unix epoch.
    timestamp_ms: i64,
    /// `[name, value]` pairs, in order.
    headers: Vec<(&'a str, Option<Data<'a>>)>,
    /// The record's value. Null for a tombstone, or if the dead letter stores only a reference.
    payload: Option<Data<'a>>,
}

impl<'a> KafkaRecord<'a> {
    fn new(record: &'a Record) -> Self {
        let headers = record.headers.iter();
        Self {
            topic: &record.topic,
            partition: record.partition,
            key: record.key.as_deref().map(Data::new),
            timestamp_ms: record.timestamp_ms,
            headers: headers.map(|header| (header.name.as_ref(), header.value.as_deref().map(Data::new))).collect(),
            payload: record.value.as_deref().map(Data::new),
        }
    }
}

/// Bytes in JSON: a string if they are valid UTF-8, and otherwise `{"base64": "…"}`.
#[derive(Serialize)]
#[serde(untagged)]
enum Data<'a> {
    Text(&'a str),
    Binary {
        /// The bytes in standard, padded Base64.
        base64: String,
    },
}

impl<'a> Data<'a> {
    fn new(bytes: &'a [u8]) -> Self {
        std::str::from_utf8(bytes).map_or_else(|_| Self::Binary { base64: STANDARD.encode(bytes) }, Self::Text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_sorted_and_terminal_controls_are_escaped() {
        let entry = Unreadable { id: 7, key: "a\u{202e}".to_owned(), reason: "damaged".into() };
        assert_eq!(
            line(&UnreadableEntry::new(&entry)),
            r#"{"id":7,"reason":"damaged","record_key":"a\u202e","state":"unreadable"}"#
        );
    }

    #[test]
    fn bytes_are_text_or_base64() {
        assert_eq!(line(&[Data::new(b"text"), Data::new(b"\xff\x00")]), r#"["text",{"base64":"/wA="}]"#);
    }
}
