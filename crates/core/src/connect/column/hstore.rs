//! Converts `hstore` according to `hstore.handling.mode`.
//!
//! Debezium builds a Java map. It publishes that map in `map` mode, and Jackson's serialization of it in `json` mode.
//! Both use the map's iteration order (see [`hash_order`](super::hash_order)). The input is the output of `hstore_out`:
//! `"key"=>"value", "key"=>NULL`.

use bytes::Bytes;

use super::hash_order::{Key, iteration_order};
use crate::connect::java_text::json_chars;
use crate::connect::postgres_text::ValueError;
use crate::connect::{HstoreHandling, Schema, SchemaType, Value, logical};

pub(super) fn schema(mode: HstoreHandling) -> Schema {
    match mode {
        HstoreHandling::Json => Schema::of(SchemaType::String).named(logical::JSON, 1),
        HstoreHandling::Map => {
            let value = Schema::of(SchemaType::String).optional();
            Schema::of(SchemaType::Map(Schema::of(SchemaType::String).into(), value.into()))
        }
    }
}

/// Converts an `hstore`.
pub(super) fn read(mode: HstoreHandling, text: &[u8]) -> Result<Value, ValueError> {
    /// The initial capacity of `new HashMap()`.
    const CAPACITY: usize = 16;
    let malformed = |offset| ValueError::Malformed { expected: "an hstore", offset };
    let whole = std::str::from_utf8(text).map_err(|error| malformed(error.valid_up_to()))?;
    let entries = entries(whole).map_err(|rest| malformed(whole.len() - rest))?;
    let keys: Vec<Key> = entries.iter().map(|(key, _)| Key::from_text(key)).collect();
    let in_order = iteration_order(&keys, CAPACITY).into_iter().filter_map(|at| entries.get(at));
    Ok(match mode {
        HstoreHandling::Json => Value::String(Bytes::from(json(in_order))),
        HstoreHandling::Map => Value::Map(
            in_order.map(|(key, value)| (string(key), value.as_deref().map_or(Value::Null, string))).collect(),
        ),
    })
}

fn string(text: &str) -> Value {
    Value::String(Bytes::copy_from_slice(text.as_bytes()))
}

type Entry = (String, Option<String>);

/// Parses the entries. The error is the number of bytes that remained when parsing failed.
fn entries(text: &str) -> Result<Vec<Entry>, usize> {
    let mut entries = Vec::new();
    let mut rest = text;
    while !rest.is_empty() {
        let remaining = rest.len();
        if !entries.is_empty() {
            rest = rest.strip_prefix(", ").ok_or(remaining)?;
        }
        let (key, tail) = quoted(rest).ok_or(rest.len())?;
        let tail = tail.strip_prefix("=>").ok_or(tail.len())?;
        let (value, tail) = match tail.strip_prefix("NULL") {
            Some(tail) => (None, tail),
            None => quoted(tail).map(|(value, tail)| (Some(value), tail)).ok_or(tail.len())?,
        };
        entries.push((key, value));
        rest = tail;
    }
    Ok(entries)
}

/// Parses a quoted string and returns it with the remaining text. A backslash escapes the next character.
fn quoted(text: &str) -> Option<(String, &str)> {
    let mut chars = text.strip_prefix('"')?.chars();
    let mut out = String::new();
    loop {
        match chars.next()? {
            '"' => return Some((out, chars.as_str())),
            '\\' => out.push(chars.next()?),
            ch => out.push(ch),
        }
    }
}

/// Serializes the entries as a JSON object, as Jackson does.
fn json<'a>(entries: impl Iterator<Item = &'a Entry>) -> Vec<u8> {
    let mut out = vec![b'{'];
    for (index, (key, value)) in entries.enumerate() {
        if index > 0 {
            out.push(b',');
        }
        json_chars(&mut out, key);
        out.push(b':');
        match value {
            Some(value) => json_chars(&mut out, value),
            None => out.extend_from_slice(b"null"),
        }
    }
    out.push(b'}');
    out
}
