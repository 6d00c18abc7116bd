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

/// The header names that the router uses for a trace column. Their addresses distinguish those headers from others
/// with the same name, which walpost must not change.
static NAMES: LazyLock<[Arc<str>; 2]> = LazyLock::new(|| [TRACEPARENT, TRACESTATE].map(Arc::from));

/// A longer column value is malformed. It leaves room for baggage, whose own limit is 8192 bytes.
const MAX_COLUMN_BYTES: usize = 16 << 10;

/// The most bytes of a `tracestate`: 32 members with a key and a value of 256 characters would not fit into a column.
const MAX_STATE_BYTES: usize = 4096;

/// The length of a `traceparent` of version 0.
const LENGTH: usize = 55;

/// The value of a `traceparent` header.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct TraceParent {
    /// The trace.
    pub trace_id: u128,
    /// The span within the trace.
    pub span_id: u64,
    /// The trace flags.
    pub flags: u8,
}

impl TraceParent {
    /// The flag of a trace that its writer records.
    pub const SAMPLED: u8 = 1;

    /// Parses a header value. A later version is read as version 0, as section 3.2.4 of the standard requires.
    #[must_use]
    pub fn parse(text: &[u8]) -> Option<Self> {
        let (known, rest) = text.split_at_checked(LENGTH)?;
        let mut fields = known.split(|byte| *byte == b'-');
        let mut next = |digits: usize| {
            let is_hex = |byte: &u8| matches!(byte, b'0'..=b'9' | b'a'..=b'f');
            let field = fields.next().filter(|field| field.len() == digits && field.iter().all(is_hex))?;
            u128::from_str_radix(str::from_utf8(field).ok()?, 16).ok()
        };
        let (version, trace_id, span_id, flags) = (next(2)?, next(32)?, next(16)?, next(2)?);
        let is_complete = rest.is_empty() || (version > 0 && rest.starts_with(b"-"));
        (is_complete && version != 0xff && trace_id != 0 && span_id != 0).then_some(Self {
            trace_id,
            span_id: span_id.try_into().ok()?,
            flags: flags.try_into().ok()?,
        })
    }

    /// Returns the context that the router read from the record's trace column, and its `tracestate`.
    #[must_use]
    pub fn of(record: &Record) -> Option<(Self, Option<&Bytes>)> {
        let [parent, state] = NAMES.each_ref().map(|name| {
            record
                .headers
                .iter()
                .find(|header| Arc::ptr_eq(&header.name, name))
                .and_then(|header| header.value.as_ref())
        });
        Some((Self::parse(parent?)?, state))
    }

    /// Returns a copy of a record in which this context replaces the one from the trace column.
    #[must_use]
    pub fn replace_in(self, record: &Record) -> Record {
        let mut record = record.clone();
        for header in record.headers.iter_mut().filter(|header| Arc::ptr_eq(&header.name, &NAMES[0])) {
            header.value = Some(self.to_string().into());
        }
        record
    }
}

impl fmt::Display for TraceParent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "00-{:032x}-{:016x}-{:02x}", self.trace_id, self.span_id, self.flags)
    }
}

/// Puts the headers for a trace column's text before the `id` header, as Debezium does. They replace any others with
/// those names, because two contexts in one record would be ambiguous. Malformed text changes nothing.
#[inline(never)]
pub(crate) fn add_headers(text: &[u8], headers: &mut Headers) {
    let Some((parent, state)) = parse_column(text) else { return };
    headers.retain(|header| ![TRACEPARENT, TRACESTATE].contains(&&*header.name));
    let at = headers.iter().position(|header| &*header.name == "id").unwrap_or_default();
    if let Some(state) = state {
        headers.insert(at, Header { name: Arc::clone(&NAMES[1]), value: Some(state.into()) });
    }
    headers.insert(at, Header { name: Arc::clone(&NAMES[0]), value: Some(parent.to_string().into()) });
}

/// Reads a bare `traceparent`, a JSON object, or the Java properties that Debezium's writers store.
fn parse_column(text: &[u8]) -> Option<(TraceParent, Option<Vec<u8>>)> {
    let text = Some(text.trim_ascii()).filter(|text| text.len() <= MAX_COLUMN_BYTES)?;
    // A JSON column holds text as a JSON string.
    let unquoted = text.starts_with(b"\"").then(|| serde_json::from_slice::<String>(text).ok()).flatten();
    let text = unquoted.as_ref().map_or(text, |unquoted| unquoted.as_bytes().trim_ascii());
    if let Some(parent) = TraceParent::parse(text) {
        return Some((parent, None));
    }
    let pairs = if text.starts_with(b"{") { members(text)? } else { properties(text) };
    let value = |wanted: &str| {
        let (_, value) = pairs.iter().rfind(|(name, _)| name.eq_ignore_ascii_case(wanted))?;
        value.as_deref().map(<[u8]>::trim_ascii)
    };
    let is_state = |state: &&[u8]| {
        state.len() <= MAX_STATE_BYTES && state.contains(&b'=') && state.iter().all(|byte| matches!(byte, b' '..=b'~'))
    };
    Some((TraceParent::parse(value(TRACEPARENT)?)?, value(TRACESTATE).filter(is_state).map(<[u8]>::to_vec)))
}

/// Reads the output of Java's `Properties.store`. In the ASCII of a trace context, it only escapes punctuation.
fn properties(text: &[u8]) -> Vec<(String, Option<Cow<'_, [u8]>>)> {
    let property = |line: &[u8]| {
        let (name, value) = line.split_at(line.iter().position(|byte| matches!(byte, b'=' | b':'))?);
        let mut is_escaped = false;
        let unescaped = value[1..].iter().copied().filter(|byte| {
            is_escaped = *byte == b'\\' && !is_escaped;
            !is_escaped
        });
        Some((String::from_utf8_lossy(name.trim_ascii()).into_owned(), Some(unescaped.collect())))
    };
    text.split(|byte| matches!(byte, b'\n' | b'\r')).filter_map(property).collect()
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
