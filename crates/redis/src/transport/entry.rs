//! Turns a record into the fields of an entry, and back.

use bytes::Bytes;
use redis::Cmd;
use walpost_sink::{Message, SendError, Stored};

const HEADER_PREFIX: &str = "header:";

/// Lua passes at most 8,000 arguments to a function.
const MAX_HEADERS: usize = 1000;

pub(super) fn validate(message: &Message) -> Result<(), SendError> {
    if message.distinct_headers()?.len() > MAX_HEADERS {
        return Err(SendError::unfit(&format!("it has more than {MAX_HEADERS} headers")));
    }
    Ok(())
}

/// Returns the most arguments that [`write`] adds for a message.
pub(super) fn arguments(message: &Message) -> usize {
    const OWN_FIELDS: usize = 4;
    2 + 2 * (OWN_FIELDS + message.record.headers.len())
}

/// Adds the arguments that `append.lua` takes for a valid message.
pub(super) fn write(message: &Message, deduplicates: bool, script: &mut Cmd) {
    let record = &*message.record;
    let mut headers = message.distinct_headers().unwrap_or_default();
    let own_fields = [
        ("id", headers.remove("id").map(|id| &id[..])),
        ("topic", Some(record.topic.as_bytes())),
        ("key", record.key.as_deref()),
        ("value", record.value.as_deref()),
    ];
    let own_fields = own_fields.iter().filter_map(|(name, value)| Some((name, (*value)?)));
    script.arg(2 * (own_fields.clone().count() + headers.len()));
    script.arg(if deduplicates { message.deduplication_id() } else { String::new() });
    for (name, value) in own_fields {
        script.arg(name).arg(value);
    }
    for (name, value) in headers {
        script.arg([HEADER_PREFIX, name].concat()).arg(&value[..]);
    }
}

/// Returns `None` for an entry of another topic in the same stream.
pub(super) fn restore(topic: &str, fields: &[Vec<u8>]) -> Option<Stored> {
    let mut stored = Stored::default();
    for [name, value] in fields.as_chunks().0 {
        let value = Bytes::copy_from_slice(value);
        match &*String::from_utf8_lossy(name) {
            "topic" if value != topic => return None,
            "topic" => {}
            "key" => stored.key = Some(value),
            "value" => stored.value = Some(value),
            name => stored.headers.push((name.strip_prefix(HEADER_PREFIX).unwrap_or(name).to_owned(), value)),
        }
    }
    Some(stored)
}
