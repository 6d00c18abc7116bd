//! W3C trace contexts (<https://www.w3.org/TR/trace-context/>), which link a record to the trace of its writer.

use std::borrow::Cow;
use std::fmt;
use std::sync::{Arc, LazyLock};

use bytes::Bytes;

use crate::record::{Header, Headers, Record};
use crate::util::json_object::members;

/// The name of the header that holds a [`TraceParent`].
pub const TRACEPARENT: &str = "traceparent";
const TRACESTATE: &str = "tracestate";
const BAGGAGE: &str = "baggage";

/// The header names that the router uses for a trace column. `Arc::ptr_eq` with these statics distinguishes those
/// headers from others with the same name, which walpost must not change.
static PARENT_NAME: LazyLock<Arc<str>> = LazyLock::new(|| TRACEPARENT.into());
static STATE_NAME: LazyLock<Arc<str>> = LazyLock::new(|| TRACESTATE.into());

/// The maximum size of a trace column's value; a longer value is malformed. The limit leaves room for W3C baggage,
/// which has up to 8192 bytes.
const MAX_COLUMN_BYTES: usize = 16 << 10;

/// The maximum size of a `tracestate`; a longer one is omitted. The standard allows 32 members, each with a key and a
/// value of 256 characters, but that would exceed [`MAX_COLUMN_BYTES`].
const MAX_STATE_BYTES: usize = 4096;

/// The size up to which <https://www.w3.org/TR/baggage/> requires baggage to be passed on.
const MAX_BAGGAGE_BYTES: usize = 8192;

/// The length of a `traceparent` of version 0.
const LENGTH: usize = 55;

const INVALID_VERSION: u128 = 0xff;

/// The value of a `traceparent` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TraceParent {
    /// The trace.
    pub trace_id: u128,
    /// The span within the trace.
    pub span_id: u64,
    /// The trace flags.
    pub flags: u8,
}

impl TraceParent {
    /// The W3C `sampled` flag: the service that wrote the row may have recorded this trace.
    pub const SAMPLED: u8 = 1;

    /// Parses a header value. A later version is read as version 0, as section 3.2.4 of the standard requires.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (known, rest) = text.split_at_checked(LENGTH)?;
        let mut fields = known.split(|byte| *byte == b'-');
        let version = hex_field(fields.next()?, 2)?;
        let trace_id = hex_field(fields.next()?, 32)?;
        let span_id = hex_field(fields.next()?, 16)?;
        let flags = hex_field(fields.next()?, 2)?;
        let has_later_fields = version > 0 && rest.starts_with(b"-");
        if !rest.is_empty() && !has_later_fields {
            return None;
        }
        if version == INVALID_VERSION || trace_id == 0 || span_id == 0 {
            return None;
        }
        let span_id = span_id.try_into().ok()?;
        let flags = flags.try_into().ok()?;
        Some(Self { trace_id, span_id, flags })
    }

    /// Returns the context that the router read from the record's trace column, and its `tracestate`.
    #[must_use]
    pub fn of(record: &Record) -> Option<(Self, Option<&Bytes>)> {
        let parent = Self::parse(own_header(record, &PARENT_NAME)?)?;
        let state = own_header(record, &STATE_NAME);
        Some((parent, state))
    }

    /// Returns a copy of a record in which this context replaces the one from the trace column.
    #[must_use]
    pub fn replace_in(self, record: &Record) -> Record {
        let mut record = record.clone();
        for header in &mut record.headers {
            if Arc::ptr_eq(&header.name, &PARENT_NAME) {
                header.value = Some(self.to_string().into());
            }
        }
        record
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, self.flags)
    }
}

/// Parses exactly this many lowercase hexadecimal digits.
fn hex_field(field: &[u8], digits: usize) -> Option<u128> {
    let is_hex = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
    if field.len() != digits || !field.iter().all(is_hex) {
        return None;
    }
    let text = str::from_utf8(field).ok()?;
    u128::from_str_radix(text, 16).ok()
}

/// Returns the value of a header that the router has added under this name.
fn own_header<'a>(record: &'a Record, name: &Arc<str>) -> Option<&'a Bytes> {
    let header = record.headers.iter().find(|header| Arc::ptr_eq(&header.name, name))?;
    header.value.as_ref()
}

/// Puts the headers for a trace column's text before the `id` header, as Debezium does. They replace any others with
/// those names, because two contexts in one record would be ambiguous. Malformed text changes nothing.
#[inline(never)]
pub(crate) fn add_headers(text: &[u8], headers: &mut Headers) {
    let Some((parent, state)) = parse_column(text) else { return };
    headers.retain(|header| !matches!(&*header.name, TRACEPARENT | TRACESTATE));
    let id_position = headers.iter().position(|header| &*header.name == "id");
    let position = id_position.unwrap_or_default();
    let mut insert = |name: &Arc<str>, value: Bytes| {
        headers.insert(position, Header { name: Arc::clone(name), value: Some(value) });
    };
    if let Some(state) = state {
        insert(&STATE_NAME, state.into());
    }
    insert(&PARENT_NAME, parent.to_string().into());
}

/// Puts the baggage in a trace column's text before the `id` header, in place of any other. Baggage needs no trace.
#[inline(never)]
pub(crate) fn add_baggage(text: &[u8], headers: &mut Headers) {
    let Some(baggage) = parse_baggage(text) else { return };
    headers.retain(|header| &*header.name != BAGGAGE);
    let position = headers.iter().position(|header| &*header.name == "id").unwrap_or_default();
    headers.insert(position, Header { name: BAGGAGE.into(), value: Some(baggage.into()) });
}

fn parse_baggage(text: &[u8]) -> Option<Vec<u8>> {
    let text = text.trim_ascii();
    if text.len() > MAX_COLUMN_BYTES {
        return None;
    }
    let unquoted = json_string(text);
    let text = unquoted.as_ref().map_or(text, |unquoted| unquoted.as_bytes().trim_ascii());
    let pairs = if text.starts_with(b"{") { members(text)? } else { properties(text) };
    let (_, value) = pairs.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(BAGGAGE))?;
    let baggage = value.as_deref()?.trim_ascii();
    // The standard excludes quotes, which also rules out a nested JSON object.
    let is_allowed = baggage.iter().all(|byte| matches!(byte, b' '..=b'~') && *byte != b'"');
    (is_allowed && baggage.len() <= MAX_BAGGAGE_BYTES && baggage.contains(&b'=')).then(|| baggage.to_vec())
}

/// Reads a bare `traceparent`, a JSON object, or the Java properties that Debezium's writers store.
fn parse_column(text: &[u8]) -> Option<(TraceParent, Option<Vec<u8>>)> {
    let mut text = text.trim_ascii();
    if text.len() > MAX_COLUMN_BYTES {
        return None;
    }
    let unquoted = json_string(text);
    if let Some(unquoted) = &unquoted {
        text = unquoted.as_bytes().trim_ascii();
    }
    if let Some(parent) = TraceParent::parse(text) {
        return Some((parent, None));
    }
    let pairs = if text.starts_with(b"{") { members(text)? } else { properties(text) };
    let value_of = |wanted: &str| {
        let (_, value) = pairs.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
        Some(value.as_deref()?.trim_ascii())
    };
    let parent = TraceParent::parse(value_of(TRACEPARENT)?)?;
    let state = value_of(TRACESTATE).filter(|state| is_valid_state(state));
    Some((parent, state.map(Vec::from)))
}

/// A JSON column holds text as a JSON string.
fn json_string(text: &[u8]) -> Option<String> {
    if !text.starts_with(b"\"") {
        return None;
    }
    serde_json::from_slice(text).ok()
}

fn is_valid_state(state: &[u8]) -> bool {
    let is_printable = state.iter().all(|byte| matches!(byte, b' '..=b'~'));
    is_printable && state.len() <= MAX_STATE_BYTES && state.contains(&b'=')
}

/// Reads the output of Java's `Properties.store`. In the ASCII of a trace context, it only escapes punctuation.
fn properties(text: &[u8]) -> Vec<(String, Option<Cow<'_, [u8]>>)> {
    let mut pairs = Vec::new();
    for line in text.split(|byte| matches!(byte, b'\n' | b'\r')) {
        let Some(separator) = line.iter().position(|byte| matches!(byte, b'=' | b':')) else { continue };
        let name = String::from_utf8_lossy(line[..separator].trim_ascii());
        let value = without_escapes(&line[separator + 1..]);
        pairs.push((name.into_owned(), Some(value.into())));
    }
    pairs
}

fn without_escapes(text: &[u8]) -> Vec<u8> {
    let mut plain = Vec::new();
    let mut bytes = text.iter();
    while let Some(&byte) = bytes.next() {
        match byte {
            b'\\' => plain.extend(bytes.next()),
            _ => plain.push(byte),
        }
    }
    plain
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PARENT: &str = "00-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01";

    fn parsed(text: &str) -> Option<(String, Option<String>)> {
        let (parent, state) = parse_column(text.replace("PARENT", PARENT).as_bytes())?;
        Some((parent.to_string(), state.map(|state| String::from_utf8(state).unwrap())))
    }

    #[test]
    fn reads_every_form_of_the_column() {
        for (text, state) in [
            ("PARENT", None),
            (" PARENT\r\n", None),
            ("\"PARENT\"", None),
            (
                "#Sat Dec 26 16:00:00 UTC 2026\r\ntracestate=a\\=b\\:c,d\\=\\\\\r\ntraceparent=PARENT\r\n",
                Some("a=b:c,d=\\"),
            ),
            ("#traceparent=x\ntraceparent : PARENT", None),
            (r#"{"baggage": {}, "TraceParent": "PARENT", "tracestate": "a=b"}"#, Some("a=b")),
            (r#"{"traceparent": "PARENT", "tracestate": "a=b\nc"}"#, None),
            (r#"{"traceparent": "PARENT", "tracestate": null}"#, None),
            ("cc-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01-future", None),
        ] {
            assert_eq!(parsed(text), Some((PARENT.to_owned(), state.map(str::to_owned))), "{text}");
        }
    }

    #[test]
    fn rejects_malformed_contexts() {
        let long = format!("traceparent=PARENT\nbaggage={}", "x".repeat(MAX_COLUMN_BYTES));
        for text in [
            "",
            "PARENT-more",
            "ff-0af7651916cd43dd8448eb211c80319c-b7ad6b7169203331-01",
            "00-0AF7651916CD43DD8448EB211C80319C-b7ad6b7169203331-01",
            "00-00000000000000000000000000000000-b7ad6b7169203331-01",
            "00-0af7651916cd43dd8448eb211c80319c-0000000000000000-01",
            "00-0af7651916cd43dd8448eb211c80319c-+7ad6b7169203331-01",
            "#traceparent=PARENT",
            r#"{"traceparent": "PARENT""#,
            r#"{"tracestate": "a=b"}"#,
            &long,
        ] {
            assert_eq!(parsed(text), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn any_text_yields_a_valid_header_or_none(before in "[ -~\n]{0,20}", after in "\\PC{0,20}") {
            if let Some((parent, _)) = parsed(&format!("{before}PARENT{after}")) {
                prop_assert_eq!(parent, PARENT);
            }
        }
    }
}
