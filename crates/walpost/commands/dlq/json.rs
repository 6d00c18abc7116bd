//! Letters as JSON for programs: the names stay as they are.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use walpost_core::dlq::DeadLetter;
use walpost_core::dlq::admin::{Listed, Unreadable};
use walpost_core::record::Record;

use super::{show, table};

/// Serializes a value. JSON allows DEL, C1 controls and bidirectional marks in strings; this escapes them too.
pub(super) fn line(value: &Value) -> String {
    let mut line = String::new();
    for character in value.to_string().chars() {
        if table::is_terminal_control(character) {
            line.push_str(&format!("\\u{:04x}", u32::from(character)));
        } else {
            line.push(character);
        }
    }
    line
}

/// A letter without its content.
pub(super) fn listed(entry: &Listed) -> Value {
    json!({
        "id": entry.id,
        "state": entry.state,
        "cause": entry.cause,
        "reason": entry.reason,
        "attempts": entry.attempts,
        "outbox": entry.outbox.to_string(),
        "event_id": entry.event_id,
        "route": entry.route,
        "key": entry.key,
        "topic": entry.topic,
        "timeline": entry.timeline,
        "commit_lsn": entry.commit_lsn.to_string(),
        "ordinal": entry.ordinal,
        "commit_time": entry.commit_time,
        "first_at": entry.first_at,
        "last_at": entry.last_at,
        "marked_by": entry.marked_by,
        "marked_at": entry.marked_at,
        "ended_at": entry.ended_at,
        "bytes": entry.bytes,
    })
}

/// A letter that cannot be read.
pub(super) fn unreadable(entry: &Unreadable) -> Value {
    json!({ "id": entry.id, "state": "unreadable", "record_key": entry.key, "reason": entry.reason })
}

/// All of a letter: its record, where there is one, and its row.
pub(super) fn shown(listed: &Listed, entry: &DeadLetter) -> Value {
    let mut all = self::listed(listed);
    if let Value::Object(members) = &mut all {
        members.insert("record".to_owned(), entry.record.as_ref().map_or(Value::Null, record));
        members.insert("row".to_owned(), row(entry));
        let keeps = if entry.row.reference.is_some() { "reference" } else { "row" };
        members.insert("keeps".to_owned(), keeps.into());
    }
    all
}

fn record(record: &Record) -> Value {
    let headers = record.headers.iter().map(|header| json!([header.name.as_ref(), bytes(header.value.as_deref())]));
    json!({
        "topic": record.topic.as_ref(),
        "partition": record.partition,
        "key": bytes(record.key.as_deref()),
        "timestamp_ms": record.timestamp_ms,
        "headers": headers.collect::<Vec<_>>(),
        "payload": bytes(record.value.as_deref()),
    })
}

/// Pairs of column and value, for two columns of an odd catalogue may have one name.
fn row(entry: &DeadLetter) -> Value {
    let Some(cells) = show::cells(entry) else { return Value::Null };
    cells.into_iter().map(|(column, value)| json!([column, bytes(value)])).collect()
}

/// Text where it is text.
fn bytes(bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => Value::Null,
        Some((_, Ok(text))) => text.into(),
        Some((bytes, Err(_))) => json!({ "base64": STANDARD.encode(bytes) }),
    }
}
