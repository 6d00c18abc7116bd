//! Encodes record headers as JSON that is readable in `psql` and preserves order, duplicates, nulls and binary values.
//!
//! The format is a list of pairs, because a JSON object has neither order nor duplicate keys:
//! `[["id", "0b7e…"], ["trace", null], ["blob", {"bytea": "\\x00ff"}]]`. A value that is not text uses the `bytea` hex
//! format. The column has type `json`, because `jsonb` rejects escaped NUL characters and strings over 256 MB.

use std::fmt::Write;

use bytes::Bytes;
use serde_json::Value;
use walpost_core::record::{Header, Headers};

use super::text::Charset;

/// The key that marks a value as bytes.
const BYTES: &str = "bytea";

/// Writes headers as JSON.
pub(super) fn write(headers: &Headers, charset: Charset) -> String {
    let pair = |header: &Header| Value::Array(vec![header.name.as_ref().into(), value(header.value.as_deref())]);
    let json = Value::Array(headers.iter().map(pair).collect()).to_string();
    match charset {
        Charset::Unicode => json,
        Charset::Ascii => ascii(&json),
    }
}

fn value(bytes: Option<&[u8]>) -> Value {
    let Some(bytes) = bytes else { return Value::Null };
    match std::str::from_utf8(bytes) {
        Ok(text) if !text.contains('\0') => text.into(),
        _ => serde_json::json!({ BYTES: hex(bytes) }),
    }
}

/// Escapes every non-ASCII character. In JSON, these occur only inside strings.
fn ascii(json: &str) -> String {
    let mut text = String::with_capacity(json.len());
    for character in json.chars() {
        if character.is_ascii() {
            text.push(character);
            continue;
        }
        for unit in character.encode_utf16(&mut [0; 2]) {
            // Writing to a `String` cannot fail.
            let _ = write!(text, "\\u{unit:04x}");
        }
    }
    text
}

/// Formats bytes in the `bytea` hex format.
pub(super) fn hex(bytes: &[u8]) -> String {
    format!("\\x{}", hex::encode(bytes))
}

fn from_hex(text: &str) -> Option<Vec<u8>> {
    hex::decode(text.strip_prefix("\\x")?).ok()
}

/// Parses the output of [`write()`]. Returns `None` for any other input.
pub(super) fn read(json: &str) -> Option<Headers> {
    let Value::Array(pairs) = serde_json::from_str(json).ok()? else { return None };
    pairs.iter().map(header).collect()
}

fn header(pair: &Value) -> Option<Header> {
    let [name, value] = pair.as_array()?.as_slice() else { return None };
    let value = match value {
        Value::Null => None,
        Value::String(text) => Some(Bytes::copy_from_slice(text.as_bytes())),
        Value::Object(_) => Some(Bytes::from(from_hex(value.get(BYTES)?.as_str()?)?)),
        Value::Bool(_) | Value::Number(_) | Value::Array(_) => return None,
    };
    Some(Header { name: name.as_str()?.into(), value })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers(pairs: &[(&str, Option<&[u8]>)]) -> Headers {
        pairs
            .iter()
            .map(|(name, value)| Header { name: (*name).into(), value: value.map(Bytes::copy_from_slice) })
            .collect()
    }

    #[test]
    fn round_trips_order_duplicates_nulls_and_bytes() {
        let headers = headers(&[
            ("id", Some(b"7")),
            ("größe", Some("✓ \"𝄞\"".as_bytes())),
            ("id", Some(b"8")),
            ("none", None),
            ("empty", Some(b"")),
            ("nul", Some(b"a\0")),
            ("bytes", Some(b"\xff\x00")),
        ]);
        let unicode = r#"[["id","7"],["größe","✓ \"𝄞\""],["id","8"],["none",null],["empty",""],["nul",{"bytea":"\\x6100"}],["bytes",{"bytea":"\\xff00"}]]"#;
        assert_eq!(write(&headers, Charset::Unicode), unicode);
        assert!(write(&headers, Charset::Ascii).contains(r#"["gr\u00f6\u00dfe","\u2713 \"\ud834\udd1e\""]"#));
        for charset in [Charset::Unicode, Charset::Ascii] {
            assert_eq!(read(&write(&headers, charset)), Some(headers.clone()));
        }
        assert_eq!(write(&Headers::new(), Charset::Unicode), "[]");
    }

    #[test]
    fn rejects_malformed_json() {
        for json in ["", "{}", "[1]", r#"[["a"]]"#, r#"[["a",1]]"#, r#"[[1,"a"]]"#, r#"[["a",{"bytea":"\\x0"}]]"#] {
            assert_eq!(read(json), None, "{json}");
        }
    }
}
