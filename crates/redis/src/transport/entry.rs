//! Turns a record into the fields of an entry, and back.

use bytes::Bytes;
use redis::Cmd;
use walpost_sink::{Message, SendError, Stored};

use super::fields::{HEADER_PREFIX, NamedFields, Source};

/// Lua passes at most 8,000 arguments to a function.
const MAX_HEADERS: usize = 1000;

pub(super) fn validate(message: &Message, named: Option<&NamedFields>) -> Result<(), SendError> {
    if message.distinct_headers()?.len() > MAX_HEADERS {
        return Err(SendError::unfit(&format!("it has more than {MAX_HEADERS} headers")));
    }
    if named.is_some_and(|named| named.of(&message.record).next().is_none()) {
        let error = SendError::unfit("it has no value and none of the other fields, and an entry needs one");
        return Err(error.hint("add a field such as event_id = \"id\" under [sink.redis.fields]"));
    }
    Ok(())
}

/// Returns the most arguments that [`write`] adds for a message.
pub(super) fn arguments(message: &Message, named: Option<&NamedFields>) -> usize {
    const OWN_FIELDS: usize = 4;
    2 + 2 * named.map_or(OWN_FIELDS + message.record.headers.len(), NamedFields::count)
}

/// Adds the arguments that `append.lua` takes for a valid message.
pub(super) fn write(message: &Message, named: Option<&NamedFields>, deduplicates: bool, script: &mut Cmd) {
    let record = &*message.record;
    let deduplication_id = if deduplicates { message.deduplication_id() } else { String::new() };
    if let Some(named) = named {
        let fields = named.of(record);
        script.arg(2 * fields.clone().count()).arg(deduplication_id);
        for (name, value) in fields {
            script.arg(name).arg(value);
        }
        return;
    }
    let mut headers = message.distinct_headers().unwrap_or_default();
    let own_fields = [
        ("id", headers.remove("id").map(|id| &id[..])),
        ("topic", Some(record.topic.as_bytes())),
        ("key", record.key.as_deref()),
        ("value", record.value.as_deref()),
    ];
    let own_fields = own_fields.iter().filter_map(|(name, value)| Some((name, (*value)?)));
    script.arg(2 * (own_fields.clone().count() + headers.len()));
    script.arg(deduplication_id);
    for (name, value) in own_fields {
        script.arg(name).arg(value);
    }
    for (name, value) in headers {
        script.arg([HEADER_PREFIX, name].concat()).arg(&value[..]);
    }
}

/// Returns `None` for an entry of another topic in the same stream.
pub(super) fn restore(topic: &str, named: Option<&NamedFields>, fields: &[Vec<u8>]) -> Option<Stored> {
    let mut stored = Stored::default();
    for [name, value] in fields.as_chunks().0 {
        let name = String::from_utf8_lossy(name);
        let value = Bytes::copy_from_slice(value);
        let source = match named {
            Some(named) => named.source_of(&name).cloned(),
            None => Source::parse(&name),
        };
        match source {
            Some(Source::Topic) if value != topic => return None,
            Some(Source::Topic) => {}
            Some(Source::Key) => stored.key = Some(value),
            Some(Source::Value) => stored.value = Some(value),
            Some(Source::Header(header)) => stored.headers.push((header, value)),
            // Another field makes the entry differ from its row.
            None => stored.headers.push((name.into_owned(), value)),
        }
    }
    Some(stored)
}
