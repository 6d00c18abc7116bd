//! Reads a JSON payload one level at a time, so that every value keeps its exact text.

use std::borrow::Cow;
use std::fmt;

use serde::de::{Deserializer as _, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;
use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;

/// Bounds the memory for one payload, whose parsed form can be 16 times larger.
pub(crate) const MAX_PAYLOAD_BYTES: usize = 8 << 20;

/// Bounds recursion, and the time for reading a payload level by level.
pub(crate) const MAX_DEPTH: usize = 64;

/// Bounds the memory further, because a parsed object takes at least 600 bytes.
const MAX_CONTAINERS: usize = 100_000;

/// The most characters of a member's name in a message.
const MAX_NAME_LENGTH: usize = 64;

/// Returns the payload as text if it is within the limits.
pub(crate) fn text(payload: &[u8]) -> Result<&str, RowError> {
    let too_large = |excess: String| {
        let problem = Problem::new(codes::PAYLOAD_TOO_LARGE, format!("the payload {excess}"));
        Err(RowError::new(problem.hint("correct the row, or drop the event")))
    };
    if payload.len() > MAX_PAYLOAD_BYTES {
        return too_large(format!("has {} bytes, but the limit is {} MiB", payload.len(), MAX_PAYLOAD_BYTES >> 20));
    }
    if let Some(problem) = excess_structure(payload) {
        return too_large(problem);
    }
    std::str::from_utf8(payload).map_err(|_| {
        RowError::new(Problem::new(codes::PAYLOAD_NOT_JSON, "the payload is not UTF-8 text").hint("correct the row"))
    })
}

fn excess_structure(payload: &[u8]) -> Option<String> {
    if payload.iter().filter(|byte| matches!(byte, b'{' | b'[')).count() <= MAX_DEPTH {
        return None;
    }
    let (mut depth, mut count, mut is_in_string, mut bytes) = (0_usize, 0, false, payload.iter());
    while let Some(byte) = bytes.next() {
        match byte {
            b'"' => is_in_string = !is_in_string,
            b'\\' if is_in_string => drop(bytes.next()),
            b'{' | b'[' if is_in_string => {}
            b'{' | b'[' if depth == MAX_DEPTH => return Some(format!("has more than {MAX_DEPTH} levels of nesting")),
            b'{' | b'[' if count == MAX_CONTAINERS => {
                return Some(format!("has more than {MAX_CONTAINERS} objects and arrays"));
            }
            b'{' | b'[' => (depth, count) = (depth + 1, count + 1),
            b'}' | b']' if !is_in_string => depth = depth.saturating_sub(1),
            _ => {}
        }
    }
    None
}

/// Checks a payload's syntax, and returns it without surrounding white space.
pub(crate) fn raw(payload: &[u8]) -> Result<&RawValue, RowError> {
    serde_json::from_str(text(payload)?).map_err(|error| not_json(&error))
}

/// Parses a payload completely. Numbers beyond 64 bits are rounded.
pub(crate) fn parsed(payload: &[u8]) -> Result<Value, RowError> {
    serde_json::from_str(text(payload)?).map_err(|error| not_json(&error))
}

fn not_json(error: &serde_json::Error) -> RowError {
    let problem = Problem::new(codes::PAYLOAD_NOT_JSON, "cannot read the payload as JSON").hint("correct the row");
    // Only the messages of other categories can quote the input.
    RowError::new(if error.is_syntax() || error.is_eof() { problem.cause(error) } else { problem })
}

/// The type of a JSON value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Kind {
    Null,
    Boolean,
    Number,
    String,
    Array,
    Object,
}

impl Kind {
    pub(crate) fn of(value: &RawValue) -> Self {
        match value.get().as_bytes().first() {
            Some(b'n') => Self::Null,
            Some(b't' | b'f') => Self::Boolean,
            Some(b'"') => Self::String,
            Some(b'[') => Self::Array,
            Some(b'{') => Self::Object,
            _ => Self::Number,
        }
    }
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Null => "null",
            Self::Boolean => "a boolean",
            Self::Number => "a number",
            Self::String => "a string",
            Self::Array => "an array",
            Self::Object => "an object",
        })
    }
}

/// Returns the content of a string. Returns `None` for another value, or for an escape that is not a character.
pub(crate) fn string(value: &RawValue) -> Option<Cow<'_, str>> {
    let content = value.get().strip_prefix('"')?.strip_suffix('"')?;
    if content.contains('\\') { serde_json::from_str(value.get()).ok().map(Cow::Owned) } else { Some(content.into()) }
}

pub(crate) fn elements(value: &RawValue) -> Option<Vec<&RawValue>> {
    (Kind::of(value) == Kind::Array).then(|| serde_json::from_str(value.get()).ok())?
}

/// A member of an object.
pub(crate) struct Member<'a> {
    pub(crate) name: Cow<'a, str>,
    /// The name as the payload spells it, with its quotes.
    pub(crate) quoted_name: &'a str,
    pub(crate) value: &'a RawValue,
}

/// Returns an object's members in order, including duplicates. Returns `None` for another value, or if a name is not
/// valid Unicode.
pub(crate) fn members(value: &RawValue) -> Option<Vec<Member<'_>>> {
    (Kind::of(value) == Kind::Object)
        .then(|| serde_json::Deserializer::from_str(value.get()).deserialize_map(Members).ok())?
}

struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<Member<'a>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::with_capacity(16);
        while let Some((key, value)) = map.next_entry::<&RawValue, &RawValue>()? {
            let name = string(key).ok_or_else(|| serde::de::Error::custom("invalid name"))?;
            members.push(Member { name, quoted_name: key.get(), value });
        }
        Ok(members)
    }
}

/// Returns the step to a member for a message. A name that does not look like a field's name may be data, such as an
/// email address, and is hidden.
pub(crate) fn step_to(name: &str) -> String {
    let is_field = name.len() <= MAX_NAME_LENGTH
        && name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_')
        && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
    if is_field { format!(".{name}") } else { ".*".to_owned() }
}

/// Formats a value from another column, such as the event type, for a message.
pub(crate) fn quoted(value: &[u8]) -> String {
    format!("{:?}", String::from_utf8_lossy(&value[..value.len().min(100)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn code(payload: &str) -> Option<String> {
        raw(payload.as_bytes()).err().map(|error| error.to_string().split(' ').next().unwrap().to_owned())
    }

    #[test]
    fn limits_are_exact() {
        let nested = |depth| "[".repeat(depth) + &"]".repeat(depth);
        let long = |bytes: usize| format!("\"{}\"", "x".repeat(bytes - 2));
        let wide = |count: usize| format!("[{}0]", "{},".repeat(count - 1));
        assert_eq!([code(&nested(64)), code(&long(8 << 20)), code(&wide(100_000))], [None, None, None]);
        for payload in [nested(65), wide(100_001), "[".repeat(1 << 20), long((8 << 20) + 1)] {
            assert_eq!(code(&payload).as_deref(), Some("[payload_too_large]"));
        }
    }

    #[test]
    fn brackets_in_strings_and_siblings_are_not_nesting() {
        assert_eq!(code(&format!(r#"["\"{}\\", {}[]]"#, "[".repeat(100), "{},".repeat(100))), None);
    }

    #[test]
    fn syntax_errors_do_not_quote_the_payload() {
        for payload in ["secret", r#"{"a": secret}"#, r#"{"secret""#, r#"{"$serde_json::private::RawValue": 7654}"#] {
            let reason = parsed(payload.as_bytes()).unwrap_err().to_string();
            assert!(reason.starts_with("[payload_not_json]"), "{reason}");
            assert!(!reason.contains("secret") && !reason.contains("7654"), "{reason}");
        }
    }
}
