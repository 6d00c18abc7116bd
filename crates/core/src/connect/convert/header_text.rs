//! `SimpleHeaderConverter`: the output of Connect's `Values.convertToString`, which includes no schema.
//!
//! Strings are written unchanged and bytes as Base64. Lists, maps and structs resemble JSON: nested strings and bytes
//! are quoted, only `"` and `\` are escaped, and dates are unquoted. A null struct field is replaced by its default.

use bytes::Bytes;

use super::text::{self, Style, fields_of, java_date, separate};
use crate::connect::{Schema, Value, java_text};

const STYLE: Style = Style { comma: b",", colon: b':', append };

/// Formats a value as text. Returns `None` for null.
pub(super) fn header_text(schema: Option<&Schema>, value: &Value) -> Option<Bytes> {
    match value {
        Value::Null => None,
        Value::String(text) | Value::Json(text) => Some(text.clone()),
        Value::Bytes(bytes) => {
            let mut out = Vec::new();
            java_text::base64(&mut out, bytes);
            Some(Bytes::from(out))
        }
        _ => {
            let mut out = Vec::new();
            append(&mut out, schema, value);
            Some(Bytes::from(out))
        }
    }
}

fn append(out: &mut Vec<u8>, schema: Option<&Schema>, value: &Value) {
    match value {
        Value::Integer(value) => match schema.and_then(|schema| java_date(schema, *value)) {
            Some(millis) => java_text::iso_text(out, millis),
            None => java_text::integer(out, *value),
        },
        Value::String(text) => quoted(out, text),
        Value::Bytes(bytes) => {
            out.push(b'"');
            java_text::base64(out, bytes);
            out.push(b'"');
        }
        Value::Array(items) => STYLE.list(out, schema, items),
        Value::Map(entries) => STYLE.map(out, schema, entries),
        Value::Struct(values) => structure(out, schema, values),
        // Connect calls `toString` for all other values.
        _ => text::append(out, schema, value),
    }
}

fn structure(out: &mut Vec<u8>, schema: Option<&Schema>, values: &[Value]) {
    out.push(b'{');
    let fields = schema.map(fields_of).unwrap_or_default();
    for (index, (field, value)) in fields.iter().zip(values).enumerate() {
        separate(out, index, b",");
        quoted(out, field.name.as_bytes());
        out.push(b':');
        match (value, &field.schema.default) {
            (Value::Null, Some(default)) => append(out, Some(&field.schema), default),
            _ => append(out, Some(&field.schema), value),
        }
    }
    out.push(b'}');
}

fn quoted(out: &mut Vec<u8>, text: &[u8]) {
    out.push(b'"');
    for &byte in text {
        if matches!(byte, b'"' | b'\\') {
            out.push(b'\\');
        }
        out.push(byte);
    }
    out.push(b'"');
}
