//! The Kafka protocol binding of CloudEvents 1.0, in its binary and structured content modes.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::IgnoredAny;
use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;
use walpost_core::record::{Header, Record};
use walpost_core::router::transform::Attributes;
use walpost_core::time::Timestamp;

use crate::redact::cipher;

/// The start of a header that holds an attribute.
const PREFIX: &str = "ce_";

/// The members of a structured event that a row's headers cannot replace.
const OWN_MEMBERS: [&str; 7] = ["id", "source", "specversion", "type", "time", "datacontenttype", "data"];

pub(crate) const CONTENT_TYPE: &str = "content-type";
pub(crate) const STRUCTURED: &str = "application/cloudevents+json; charset=UTF-8";
pub(crate) const TIME_HEADER: &str = "ce_time";
pub(crate) const TIME_MEMBER: &str = ",\"time\":\"";

const JSON: &str = "application/json";
const TEXT: &str = "text/plain";
pub(crate) const BINARY: &str = "application/octet-stream";

/// Turns records into CloudEvents.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct CloudEvents {
    source: String,
    is_structured: bool,
    /// The names of the headers of binary mode, shared by all records.
    names: [Arc<str>; 6],
}

impl CloudEvents {
    /// Creates the step for binary mode, or for structured mode if `is_structured`.
    ///
    /// # Errors
    /// `source` is not a URI reference.
    pub fn new(source: &str, is_structured: bool) -> Result<Self, String> {
        if source.is_empty() || jsonschema::uri::from_str(source).is_err() {
            return Err(format!("{source:?} is not a URI reference; use a value such as \"/shop/orders\""));
        }
        let names = ["ce_specversion", "ce_id", "ce_source", "ce_type", TIME_HEADER, CONTENT_TYPE].map(Arc::from);
        Ok(Self { source: source.to_owned(), is_structured, names })
    }

    /// `encoding` is the content type of a value that was encoded for a schema registry.
    pub(crate) fn apply(
        &self,
        event: &Attributes<'_>,
        encoding: Option<&'static str>,
        record: &mut Record,
    ) -> Result<(), RowError> {
        let id = required(event.id, "ID")?;
        let event_type = required(event.event_type, "type")?;
        let time = time(record.timestamp_ms);
        // The Python SDK cannot read a record that has a null header.
        record.headers.retain(|header| header.value.is_some());
        // The writer knows the type of its own payload best.
        let own_type =
            record.headers.iter().find(|header| is_content_type(&header.name)).filter(|_| encoding.is_none());
        let own_type = own_type.and_then(|header| header.value.clone());
        if self.is_structured {
            let Some(data) = record.value.take() else { return Ok(()) };
            let mut json = Vec::with_capacity(data.len() + self.source.len() + 256);
            // The members have Debezium's order.
            write_member(&mut json, "{\"id\":", id);
            write_member(&mut json, ",\"source\":", &self.source);
            write_member(&mut json, ",\"specversion\":\"1.0\",\"type\":", event_type);
            if let Some(time) = &time {
                write_member(&mut json, TIME_MEMBER.trim_end_matches('"'), time);
            }
            write_extensions(&mut json, &record.headers)?;
            let own_type = own_type.as_deref().map(String::from_utf8_lossy);
            write_data(&mut json, encoding.or(own_type.as_deref()), &data);
            json.push(b'}');
            record.value = Some(json.into());
            // The binding forbids attribute headers in this mode, and SDKs take them for binary mode.
            record.headers.retain(|header| !is_content_type(&header.name) && !header.name.starts_with(PREFIX));
            let [.., name] = &self.names;
            record.headers.push(Header { name: Arc::clone(name), value: Some(STRUCTURED.into()) });
            return Ok(());
        }
        let detected = || record.value.as_deref().map(|value| encoding.unwrap_or_else(|| content_type(value)).into());
        let content_type = own_type.or_else(detected);
        let copy = |text: &str| Some(Bytes::copy_from_slice(text.as_bytes()));
        let values =
            [Some("1.0".into()), copy(id), copy(&self.source), copy(event_type), time.map(Bytes::from), content_type];
        record.headers.retain(|header| !self.names.contains(&header.name) && !is_content_type(&header.name));
        record.headers.reserve(values.len());
        for (name, value) in self.names.iter().zip(values).filter(|(_, value)| value.is_some()) {
            record.headers.push(Header { name: Arc::clone(name), value });
        }
        Ok(())
    }
}

fn is_content_type(header: &str) -> bool {
    header.eq_ignore_ascii_case(CONTENT_TYPE) || header == "ce_datacontenttype"
}

/// Writes the text before a member's value, and that value as a string.
fn write_member(json: &mut Vec<u8>, start: &str, text: &str) {
    json.extend_from_slice(start.as_bytes());
    // Writing a string to a vector cannot fail.
    let _ = serde_json::to_writer(json, text);
}

/// Writes the attributes that a row has as `ce_` headers. An attribute's name has only lower-case letters and digits.
fn write_extensions(json: &mut Vec<u8>, headers: &[Header]) -> Result<(), RowError> {
    let mut attributes = BTreeMap::new();
    for header in headers {
        let Some((name, value)) = header.name.strip_prefix(PREFIX).zip(header.value.as_deref()) else { continue };
        let name = name.to_ascii_lowercase().replace(|character: char| !character.is_ascii_alphanumeric(), "");
        if name.is_empty() || OWN_MEMBERS.contains(&name.as_str()) {
            continue;
        }
        // A consumer would expect JSON in the plaintext.
        if value.starts_with(cipher::PREFIX.as_bytes()) {
            let what = format!("a structured CloudEvent cannot hold the encrypted attribute {name:?}");
            let hint = "use another action for its header, or binary mode";
            return Err(RowError::new(Problem::new(codes::REDACTION_FAILED, what).hint(hint)));
        }
        attributes.insert(name, String::from_utf8_lossy(value));
    }
    for (name, value) in attributes {
        write_member(json, &format!(",\"{name}\":"), &value);
    }
    Ok(())
}

/// Writes the content type and the data. A reader takes `data` for JSON if the content type says so.
fn write_data(json: &mut Vec<u8>, declared: Option<&str>, data: &[u8]) {
    let detected = content_type(data);
    let declared = declared.unwrap_or(detected);
    write_member(json, ",\"datacontenttype\":", declared);
    let media_type = declared.split(';').next().unwrap_or_default().trim();
    let declares_json = media_type.rsplit(['/', '+']).next().is_some_and(|suffix| suffix.eq_ignore_ascii_case("json"));
    match (detected, declares_json) {
        (JSON, true) => json.extend([b",\"data\":", data].into_iter().flatten()),
        (JSON | TEXT, false) => write_member(json, ",\"data\":", &String::from_utf8_lossy(data)),
        _ => write_member(json, ",\"data_base64\":", &STANDARD.encode(data)),
    }
}

fn required<'a>(value: Option<&'a [u8]>, name: &str) -> Result<&'a str, RowError> {
    value.and_then(|value| std::str::from_utf8(value).ok()).filter(|text| !text.is_empty()).ok_or_else(|| {
        let what = format!("the event's {name} is NULL or empty, but a CloudEvent needs one");
        RowError::new(Problem::new(codes::EVENT_ATTRIBUTE_MISSING, what).hint("correct the row"))
    })
}

/// Formats a time in RFC 3339 with milliseconds. Returns `None` beyond the year 9999.
fn time(unix_millis: i64) -> Option<String> {
    let mut text = Timestamp::from_unix_micros(unix_millis.checked_mul(1000)?)?.to_rfc3339();
    text.truncate(text.len() - "000Z".len());
    text.push('Z');
    Some(text).filter(|text| !text.starts_with(['+', '-']))
}

fn content_type(value: &[u8]) -> &'static str {
    match std::str::from_utf8(value) {
        Ok(text) if serde_json::from_str::<IgnoredAny>(text).is_ok() => JSON,
        Ok(text) if !text.contains('\0') => TEXT,
        _ => BINARY,
    }
}
