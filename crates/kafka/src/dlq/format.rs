//! Encodes the values of DLQ records as JSON that any tool can read.
//!
//! Bytes that are valid UTF-8 are stored as text. Other bytes are stored in base64, with `_base64` appended to the
//! field name. Decoding ignores unknown fields, which a newer walpost may add, but rejects a newer format version. It
//! never panics on any input, so that the caller can report a damaged record and continue.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde_json::{Map, Value, json};
use walpost_core::codes;
use walpost_core::dlq::admin::{CauseKind, Mark, State};
use walpost_core::dlq::{Cause, DeadLetter, ParkingKey, Reference, Row};
use walpost_core::problem::Problem;
use walpost_core::problem::Reason;
use walpost_core::protocol::pgoutput::{Cell, Message};
use walpost_core::record::{Header, Record};
use walpost_core::table::TableName;
use walpost_core::time::Timestamp;

use super::key::RowId;

/// The newest format version. Only dead letters that store a reference to their row use it, so that an older walpost
/// cannot publish the reference as if it were the row. All other values use version 1.
const FORMAT_VERSION: u64 = 2;
const FIRST_VERSION: u64 = 1;

/// The suffix for the name of a base64-encoded field.
const BASE64: &str = "base64";

/// An error in decoding a value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum DecodeError {
    /// A newer version of walpost wrote the value.
    Newer(u64),
    /// The value is not a JSON object. The error omits its content, which may include payload data.
    NotAnObject,
    /// A field is missing or invalid.
    Field(&'static str),
}

impl DecodeError {
    pub(super) fn reason(&self) -> Reason {
        match self {
            Self::Newer(version) => {
                let what = format!(
                    "the record has format version {version}, but this walpost supports only up to {FORMAT_VERSION}"
                );
                Problem::new(codes::DLQ_FORMAT_NEWER, what).into()
            }
            Self::NotAnObject => "the value is not a JSON object".into(),
            Self::Field(name) => format!("field {name} is missing or invalid").into(),
        }
    }
}

/// A dead letter as first written.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Document {
    pub(super) dead_letter: DeadLetter,
    /// The reason as it is stored. That of another release may have no code, or one that this release does not know.
    pub(super) reason: Option<String>,
    pub(super) first_at: Timestamp,
}

/// A dead letter's current state, which overrides the values in its document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct StateRecord {
    /// `waiting`, `sent` or `dropped`. Replay and drop requests are in the operator's mark instead.
    pub(super) state: State,
    /// The current cause.
    pub(super) cause: CauseKind,
    /// The current reason, if it differs from the original.
    pub(super) reason: Option<String>,
    pub(super) attempts: u32,
    pub(super) last_at: Timestamp,
    pub(super) ended_at: Option<Timestamp>,
    /// The relay has acted on all marks before this offset.
    pub(super) marks_done: i64,
}

/// An operator's request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct MarkRecord {
    pub(super) mark: Mark,
    pub(super) by: String,
    pub(super) at: Timestamp,
}

/// Encodes a dead letter's document.
pub(super) fn write_document(relay: &str, dead_letter: &DeadLetter, now: Timestamp) -> String {
    let mut fields = Map::new();
    let mut put = |name: &str, value: Value| {
        fields.insert(name.to_owned(), value);
    };
    put("format_version", if dead_letter.row.reference.is_some() { FORMAT_VERSION } else { FIRST_VERSION }.into());
    put("relay", relay.into());
    put("timeline", dead_letter.identity.timeline.0.into());
    put("commit_lsn", dead_letter.identity.commit_lsn.to_string().into());
    put("ordinal", dead_letter.identity.ordinal.into());
    put("commit_time", dead_letter.commit_time.to_rfc3339().into());
    put("schema", dead_letter.table.schema.as_str().into());
    put("table", dead_letter.table.table.as_str().into());
    put("event_id", dead_letter.event_id.as_deref().into());
    put("cause", dead_letter.cause.kind().word().into());
    put("reason", dead_letter.cause.stored_reason().into());
    put("attempts", 1.into());
    put("first_at", now.to_rfc3339().into());
    put("last_at", now.to_rfc3339().into());
    put("record", dead_letter.record.as_ref().map_or(Value::Null, |record| Value::Object(write_record(record))));
    put("columns", columns(&dead_letter.row).unwrap_or(Value::Null));
    put("relation_message_base64", STANDARD.encode(&dead_letter.row.relation).into());
    put("insert_message_base64", STANDARD.encode(&dead_letter.row.insert).into());
    if let Some(Reference { sha256, payload_column }) = &dead_letter.row.reference {
        put("row_sha256_base64", STANDARD.encode(sha256).into());
        put("payload_column", (*payload_column).into());
    }
    let parking = dead_letter.parking_key.as_ref();
    put_bytes(&mut fields, "route", parking.and_then(|parking| parking.route.as_deref()));
    put_bytes(&mut fields, "key", parking.map(|parking| &*parking.key));
    Value::Object(fields).to_string()
}

fn write_record(record: &Record) -> Map<String, Value> {
    let mut fields = Map::new();
    fields.insert("topic".to_owned(), record.topic.as_ref().into());
    fields.insert("partition".to_owned(), record.partition.into());
    fields.insert("timestamp_ms".to_owned(), record.timestamp_ms.into());
    put_bytes(&mut fields, "key", record.key.as_deref());
    let pair = |header: &Header| json!([header.name.as_ref(), text_or_base64(header.value.as_deref())]);
    fields.insert("headers".to_owned(), record.headers.iter().map(pair).collect());
    put_bytes(&mut fields, "payload", record.value.as_deref());
    fields
}

/// Renders the row for human readers. Decoding uses the pgoutput messages instead.
///
/// The result is a list of name and value pairs, because an unusual catalog may have two columns with the same name. It
/// includes the payload column. For a row stored by reference, it holds only the key.
fn columns(row: &Row) -> Option<Value> {
    let Ok(Message::Relation(relation)) = &Message::parse(&row.relation) else { return None };
    let Ok(Message::Insert(insert)) = &Message::parse(&row.insert) else { return None };
    let is_short = |bytes: &[u8]| bytes.len() <= SHOWN_BYTES;
    let names = relation.columns.iter().map(|column| column.name);
    let cells = names.zip(&insert.new.cells).filter(|(_, cell)| **cell != Cell::Unchanged);
    let shown = |(name, cell): (&str, &Cell<'_>)| match cell.bytes() {
        Some(long) if !is_short(long) => json!([name, { "bytes": long.len() }]),
        value => json!([name, text_or_base64(value)]),
    };
    Some(cells.map(shown).collect())
}

/// The longest value that `columns` shows. The record and the pgoutput messages still contain longer values.
const SHOWN_BYTES: usize = 1000;

/// Stores bytes as text under `name` if they are UTF-8, and otherwise under `name_base64`.
fn put_bytes(fields: &mut Map<String, Value>, name: &str, bytes: Option<&[u8]>) {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => fields.insert(name.to_owned(), Value::Null),
        Some((_, Ok(text))) => fields.insert(name.to_owned(), text.into()),
        Some((bytes, Err(_))) => fields.insert(format!("{name}_{BASE64}"), STANDARD.encode(bytes).into()),
    };
}

fn text_or_base64(bytes: Option<&[u8]>) -> Value {
    match bytes.map(|bytes| (bytes, std::str::from_utf8(bytes))) {
        None => Value::Null,
        Some((_, Ok(text))) => text.into(),
        Some((bytes, Err(_))) => json!({ BASE64: STANDARD.encode(bytes) }),
    }
}

/// Decodes the document of this row's dead letter.
pub(super) fn read_document(row: &RowId, bytes: &[u8]) -> Result<Document, DecodeError> {
    let fields = Fields(object(bytes)?);
    let table = TableName { schema: fields.text("schema")?.to_owned(), table: fields.text("table")?.to_owned() };
    let (route, key) = (fields.bytes("route")?, fields.bytes("key")?);
    let source_row = Row {
        relation: fields.base64("relation_message_base64")?,
        insert: fields.base64("insert_message_base64")?,
        reference: fields.reference()?,
    };
    let dead_letter = DeadLetter {
        identity: row.identity,
        commit_time: row.commit_time,
        parking_key: key.map(|key| ParkingKey { table: table.clone(), route, key }),
        table,
        event_id: fields.optional_text("event_id")?.map(str::to_owned),
        cause: Cause::from_stored(
            word(CauseKind::ALL, CauseKind::word, fields.text("cause")?, "cause")?,
            fields.optional_text("reason")?.unwrap_or_default(),
        ),
        record: match fields.0.get("record") {
            None | Some(Value::Null) => None,
            Some(Value::Object(record)) => Some(read_record(row, record.clone())?),
            Some(_) => return Err(DecodeError::Field("record")),
        },
        row: source_row,
    };
    let reason = fields.optional_text("reason")?.map(str::to_owned);
    Ok(Document { dead_letter, reason, first_at: fields.time("first_at")? })
}

fn read_record(row: &RowId, fields: Map<String, Value>) -> Result<Record, DecodeError> {
    let fields = Fields(fields);
    let headers = fields.0.get("headers").and_then(Value::as_array).ok_or(DecodeError::Field("headers"))?;
    let partition = match fields.0.get("partition") {
        None | Some(Value::Null) => None,
        Some(number) => {
            let number = number.as_i64().and_then(|number| i32::try_from(number).ok());
            Some(number.ok_or(DecodeError::Field("partition"))?)
        }
    };
    let timestamp_ms = fields.integer("timestamp_ms")?;
    Ok(Record {
        identity: row.identity,
        topic: fields.text("topic")?.into(),
        key: fields.bytes("key")?,
        value: fields.bytes("payload")?,
        headers: headers.iter().map(read_header).collect::<Option<_>>().ok_or(DecodeError::Field("headers"))?,
        timestamp_ms,
        is_dated_by_row: timestamp_ms != row.commit_time.unix_millis(),
        partition,
    })
}

fn read_header(pair: &Value) -> Option<Header> {
    let [name, value] = pair.as_array()?.as_slice() else { return None };
    let value = match value {
        Value::Null => None,
        Value::String(text) => Some(Bytes::copy_from_slice(text.as_bytes())),
        Value::Object(_) => Some(Bytes::from(STANDARD.decode(value.get(BASE64)?.as_str()?).ok()?)),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) => return None,
    };
    Some(Header { name: name.as_str()?.into(), value })
}

/// Encodes a state record.
pub(super) fn write_state_record(state_record: &StateRecord) -> String {
    let StateRecord { state, cause, reason, attempts, last_at, ended_at, marks_done } = state_record;
    json!({
        "format_version": FIRST_VERSION,
        "state": state.word(),
        "cause": cause.word(),
        "reason": reason,
        "attempts": attempts,
        "last_at": last_at.to_rfc3339(),
        "ended_at": ended_at.map(Timestamp::to_rfc3339),
        "marks_done": marks_done,
    })
    .to_string()
}

/// Decodes a state record.
pub(super) fn read_state_record(bytes: &[u8]) -> Result<StateRecord, DecodeError> {
    let fields = Fields(object(bytes)?);
    let state = word(State::ALL, State::word, fields.text("state")?, "state")?;
    let ended_at = match fields.0.get("ended_at") {
        None | Some(Value::Null) => None,
        Some(_) => Some(fields.time("ended_at")?),
    };
    let is_ended = matches!(state, State::Sent | State::Dropped);
    if matches!(state, State::Replay | State::Drop) || is_ended != ended_at.is_some() {
        return Err(DecodeError::Field("state"));
    }
    Ok(StateRecord {
        state,
        cause: word(CauseKind::ALL, CauseKind::word, fields.text("cause")?, "cause")?,
        reason: fields.optional_text("reason")?.map(str::to_owned),
        attempts: u32::try_from(fields.integer("attempts")?).map_err(|_| DecodeError::Field("attempts"))?,
        last_at: fields.time("last_at")?,
        ended_at,
        marks_done: fields.integer("marks_done")?,
    })
}

/// Encodes a mark.
pub(super) fn write_mark_record(mark_record: &MarkRecord) -> String {
    let MarkRecord { mark, by, at } = mark_record;
    json!({
        "format_version": FIRST_VERSION,
        "request": mark_word(*mark),
        "marked_by": by,
        "marked_at": at.to_rfc3339(),
    })
    .to_string()
}

/// Decodes a mark.
pub(super) fn read_mark_record(bytes: &[u8]) -> Result<MarkRecord, DecodeError> {
    let fields = Fields(object(bytes)?);
    Ok(MarkRecord {
        mark: word(
            &[Mark::Replay, Mark::ReplayChanged, Mark::Drop, Mark::Nothing],
            mark_word,
            fields.text("request")?,
            "request",
        )?,
        by: fields.text("marked_by")?.to_owned(),
        at: fields.time("marked_at")?,
    })
}

fn mark_word(mark: Mark) -> &'static str {
    match mark {
        Mark::Replay => "replay",
        Mark::ReplayChanged => "replay_changed",
        Mark::Drop => "drop",
        Mark::Nothing => "nothing",
    }
}

fn word<T: Copy>(all: &[T], word: fn(T) -> &'static str, text: &str, field: &'static str) -> Result<T, DecodeError> {
    all.iter().copied().find(|one| word(*one) == text).ok_or(DecodeError::Field(field))
}

fn object(bytes: &[u8]) -> Result<Map<String, Value>, DecodeError> {
    let Ok(Value::Object(fields)) = serde_json::from_slice(bytes) else { return Err(DecodeError::NotAnObject) };
    match fields.get("format_version").and_then(Value::as_u64) {
        Some(format) if format > FORMAT_VERSION => Err(DecodeError::Newer(format)),
        Some(_) => Ok(fields),
        None => Err(DecodeError::Field("format_version")),
    }
}

/// Typed access to the fields of a JSON object.
struct Fields(Map<String, Value>);

impl Fields {
    fn text(&self, name: &'static str) -> Result<&str, DecodeError> {
        self.optional_text(name)?.ok_or(DecodeError::Field(name))
    }

    fn optional_text(&self, name: &'static str) -> Result<Option<&str>, DecodeError> {
        match self.0.get(name) {
            None | Some(Value::Null) => Ok(None),
            Some(value) => value.as_str().map(Some).ok_or(DecodeError::Field(name)),
        }
    }

    fn integer(&self, name: &'static str) -> Result<i64, DecodeError> {
        self.0.get(name).and_then(Value::as_i64).ok_or(DecodeError::Field(name))
    }

    fn time(&self, name: &'static str) -> Result<Timestamp, DecodeError> {
        Timestamp::from_rfc3339(self.text(name)?).ok_or(DecodeError::Field(name))
    }

    fn base64(&self, name: &'static str) -> Result<Bytes, DecodeError> {
        STANDARD.decode(self.text(name)?).map(Bytes::from).map_err(|_| DecodeError::Field(name))
    }

    /// Returns the row's hash and payload column, if the row is stored by reference.
    fn reference(&self) -> Result<Option<Reference>, DecodeError> {
        const HASH: &str = "row_sha256_base64";
        if matches!(self.0.get(HASH), None | Some(Value::Null)) {
            return Ok(None);
        }
        let sha256 = self.base64(HASH)?.as_ref().try_into().map_err(|_| DecodeError::Field(HASH))?;
        let column = |column: &Value| column.as_u64().and_then(|column| usize::try_from(column).ok());
        let payload_column = match self.0.get("payload_column") {
            None | Some(Value::Null) => None,
            Some(value) => Some(column(value).ok_or(DecodeError::Field("payload_column"))?),
        };
        Ok(Some(Reference { sha256, payload_column }))
    }

    /// Reads a field that [`put_bytes`] wrote.
    fn bytes(&self, name: &'static str) -> Result<Option<Bytes>, DecodeError> {
        if let Some(encoded) = self.0.get(&format!("{name}_{BASE64}")) {
            let decoded = encoded.as_str().and_then(|encoded| STANDARD.decode(encoded).ok());
            return decoded.map(|bytes| Some(Bytes::from(bytes))).ok_or(DecodeError::Field(name));
        }
        Ok(self.optional_text(name)?.map(|text| Bytes::copy_from_slice(text.as_bytes())))
    }
}

#[cfg(test)]
pub(super) mod tests;
