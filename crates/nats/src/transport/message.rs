//! Turns a record into a message, and back.

use async_nats::header::NATS_MESSAGE_ID;
use async_nats::{HeaderMap, HeaderName, HeaderValue};
use bytes::Bytes;
use percent_encoding::percent_decode_str;
use walpost_sink::{KEY_HEADER, Message, SendError, Stored, TOMBSTONE_HEADER, TOPIC_HEADER, percent_encoded};

use super::subjects::Subjects;

#[derive(Default)]
pub(super) struct Outgoing {
    pub(super) subject: String,
    pub(super) headers: HeaderMap,
    pub(super) payload: Bytes,
}

impl Outgoing {
    pub(super) fn new(subjects: &Subjects, message: &Message) -> Result<Self, SendError> {
        let record = &*message.record;
        let mut headers = HeaderMap::new();
        for (name, value) in message.distinct_headers()? {
            let (renamed, value) = header(name, value).map_err(|problem| SendError::unfit_header(name, problem))?;
            if name.starts_with("ce_") && headers.get(renamed.clone()).is_some() {
                return Err(SendError::unfit_header(name, "would replace the header with the prefix ce-"));
            }
            headers.insert(renamed, value);
        }
        headers.insert(NATS_MESSAGE_ID, message.deduplication_id());
        if !subjects.is_topic {
            headers.insert(TOPIC_HEADER, &*record.topic);
        }
        if let Some(key) = &record.key {
            headers.insert(KEY_HEADER, percent_encoded(key));
        }
        if record.value.is_none() {
            headers.insert(TOMBSTONE_HEADER, "true");
        }
        Ok(Self { subject: subjects.of(record)?, headers, payload: record.value.clone().unwrap_or_default() })
    }
}

fn header(name: &str, value: &[u8]) -> Result<(HeaderName, HeaderValue), &'static str> {
    if is_for_server(name) {
        return Err("is reserved for the server");
    }
    // The record follows CloudEvents' Kafka binding, unless the application has written the attributes itself.
    let (name, value) = match name.strip_prefix("ce_").or(name.strip_prefix("ce-")) {
        Some(attribute) => (format!("ce-{attribute}").parse().ok(), percent_encoded(value).parse()),
        None => {
            let text = str::from_utf8(value).map_err(|_| "is not UTF-8")?;
            (name.parse().ok().filter(|_| !name.is_empty()), text.parse())
        }
    };
    Ok((name.ok_or("has a name that NATS does not allow")?, value.map_err(|_| "has a line break")?))
}

/// With such a header, a row could purge its stream, or expire early.
fn is_for_server(name: &str) -> bool {
    name.get(..5).is_some_and(|prefix| prefix.eq_ignore_ascii_case("nats-"))
}

/// Returns `None` for a message of another topic.
pub(super) fn restore(topic: &str, message: &async_nats::Message) -> Option<Stored> {
    let named = message.headers.as_ref().and_then(|headers| headers.get(TOPIC_HEADER));
    if named.map_or(message.subject.as_str(), HeaderValue::as_str) != topic {
        return None;
    }
    let mut stored = Stored { value: Some(message.payload.clone()), ..Stored::default() };
    for (name, values) in message.headers.iter().flat_map(HeaderMap::iter) {
        let name: &str = name.as_ref();
        let value = values.last().map_or("", HeaderValue::as_str);
        let decoded = || percent_decode_str(value).collect::<Bytes>();
        match name {
            KEY_HEADER => stored.key = Some(decoded()),
            TOMBSTONE_HEADER => stored.value = None,
            _ if name.starts_with("ce-") => stored.headers.push((name.to_owned(), decoded())),
            _ if name == TOPIC_HEADER || is_for_server(name) => {}
            _ => stored.headers.push((name.to_owned(), value.to_owned().into())),
        }
    }
    Some(stored)
}
