//! The Kafka protocol binding of CloudEvents 1.0, in its binary and structured content modes.

use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use serde::de::IgnoredAny;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::record::{Header, Record};
use walpost_core::router::transform::Attributes;
use walpost_core::time::Timestamp;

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
        let (id, event_type) = (required(event.id, "ID")?, required(event.event_type, "type")?);
        let time = time(record.timestamp_ms);
        let content_type = record.value.as_deref().map(|value| encoding.unwrap_or_else(|| content_type(value)));
        // The Python SDK cannot read a record that has a null header.
        record.headers.retain(|header| header.value.is_some());
        if self.is_structured {
            if let Some((data, content_type)) = record.value.as_deref().zip(content_type) {
                record.value = Some(self.structured((id, event_type, time.as_deref()), content_type, data).into());
                // The binding forbids attribute headers in this mode, and SDKs take them for binary mode.
                record.headers.retain(|header| &*header.name != CONTENT_TYPE && !header.name.starts_with("ce_"));
                let [.., name] = &self.names;
                record.headers.push(Header { name: Arc::clone(name), value: Some(STRUCTURED.into()) });
            }
            return Ok(());
        }
        // The writer knows the type of its own payload best.
        let own = record.headers.iter().find(|header| &*header.name == CONTENT_TYPE).filter(|_| encoding.is_none());
        let content_type = own.and_then(|header| header.value.clone()).or(content_type.map(Bytes::from));
        let copy = |text: &str| Some(Bytes::copy_from_slice(text.as_bytes()));
        let values =
            [Some("1.0".into()), copy(id), copy(&self.source), copy(event_type), time.map(Bytes::from), content_type];
        record.headers.retain(|header| !self.names.contains(&header.name));
        record.headers.reserve(values.len());
        for (name, value) in self.names.iter().zip(values).filter(|(_, value)| value.is_some()) {
            record.headers.push(Header { name: Arc::clone(name), value });
        }
        Ok(())
    }

    /// Writes the JSON event format, with the members in Debezium's order.
    fn structured(
        &self,
        (id, event_type, time): (&str, &str, Option<&str>),
        content_type: &str,
        data: &[u8],
    ) -> Vec<u8> {
        let mut json = Vec::with_capacity(data.len() + self.source.len() + 256);
        let member = |json: &mut Vec<u8>, start: &str, text: &str| {
            json.extend_from_slice(start.as_bytes());
            // Writing a string to a vector cannot fail.
            let _ = serde_json::to_writer(json, text);
        };
        member(&mut json, "{\"id\":", id);
        member(&mut json, ",\"source\":", &self.source);
        member(&mut json, ",\"specversion\":\"1.0\",\"type\":", event_type);
        if let Some(time) = time {
            member(&mut json, TIME_MEMBER.trim_end_matches('"'), time);
        }
        member(&mut json, ",\"datacontenttype\":", content_type);
        match content_type {
            JSON => json.extend([b",\"data\":", data].into_iter().flatten()),
            TEXT => member(&mut json, ",\"data\":", &String::from_utf8_lossy(data)),
            _ => member(&mut json, ",\"data_base64\":", &STANDARD.encode(data)),
        }
        json.push(b'}');
        json
    }
}

fn required<'a>(value: Option<&'a [u8]>, name: &str) -> Result<&'a str, RowError> {
    value.and_then(|value| std::str::from_utf8(value).ok()).filter(|text| !text.is_empty()).ok_or_else(|| {
        RowError::new(format!(
            "[event_attribute_missing] the event's {name} is NULL or empty, but a CloudEvent needs one; correct the row"
        ))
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
