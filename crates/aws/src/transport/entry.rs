//! Turns a record into a message that both services take.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use walpost_sink::{KEY_HEADER, Message, SendError, TOMBSTONE_HEADER, TOPIC_HEADER, percent_encoded};

use super::options::Options;

const ENCODING_ATTRIBUTE: &str = "walpost-encoding";
const PACKED_ATTRIBUTE: &str = "walpost-headers";

pub(super) const ATTRIBUTE_TYPE: &str = "String";

/// This also applies to SNS, which discards a message with more when it delivers it raw to SQS.
const MAX_ATTRIBUTES: usize = 10;
const MAX_NAME_BYTES: usize = 256;
const MAX_GROUP_BYTES: usize = 128;
const MAX_MESSAGE_BYTES: usize = 1 << 20;

/// A body must not be empty.
const PLACEHOLDER: &str = "null";

/// These follow the headers that the file names, because filter policies and tracing libraries read them.
const PREFERRED_HEADERS: [&str; 5] = ["event_type", "eventType", "type", "ce_type", "traceparent"];

#[derive(Clone)]
pub(super) struct Entry {
    pub(super) body: String,
    pub(super) attributes: Vec<(String, String)>,
    /// These two exist only for a FIFO target.
    pub(super) group: Option<String>,
    pub(super) deduplication_id: Option<String>,
}

impl Entry {
    pub(super) fn new(message: &Message, options: &Options) -> Result<Self, SendError> {
        let record = &*message.record;
        let (body, marker) = match record.value.as_deref().map(|value| (value, as_text(value))) {
            Some((_, Some(text))) => (text.to_owned(), None),
            Some(([], None)) => (PLACEHOLDER.to_owned(), Some((ENCODING_ATTRIBUTE, "empty"))),
            Some((binary, None)) => (STANDARD.encode(binary), Some((ENCODING_ATTRIBUTE, "base64"))),
            None => (PLACEHOLDER.to_owned(), Some((TOMBSTONE_HEADER, "true"))),
        };
        let key = record.key.as_deref().map(percent_encoded);
        let own = [Some((TOPIC_HEADER, &*record.topic)), key.as_deref().map(|key| (KEY_HEADER, key)), marker];
        let own = own.into_iter().flatten().map(|(name, value)| (name, value.as_bytes()));
        let mut headers: Vec<_> = own.chain(row_headers(message)?).collect();
        headers.sort_by_key(|(name, _)| Rank::of(name, &options.named_headers));
        let id = options.is_fifo.then(|| message.deduplication_id());
        let entry = Self {
            body,
            attributes: attributes(headers),
            // Records without a key have no order, so each has its own group.
            group: id.as_ref().map(|id| record.key.as_deref().map_or_else(|| id.clone(), group)),
            deduplication_id: id,
        };
        match entry.bytes() {
            ..=MAX_MESSAGE_BYTES => Ok(entry),
            bytes => Err(SendError::unfit(&format!("it has {bytes} bytes, but AWS takes at most {MAX_MESSAGE_BYTES}"))),
        }
    }

    /// Returns the size as AWS counts it.
    pub(super) fn bytes(&self) -> usize {
        let attributes = self.attributes.iter().map(|(name, value)| name.len() + ATTRIBUTE_TYPE.len() + value.len());
        self.body.len() + attributes.sum::<usize>()
    }
}

fn row_headers(message: &Message) -> Result<Vec<(&str, &[u8])>, SendError> {
    let headers = message.distinct_headers()?;
    if let Some(name) = [ENCODING_ATTRIBUTE, PACKED_ATTRIBUTE].into_iter().find(|name| headers.contains_key(name)) {
        return Err(SendError::unfit_header(name, "is reserved for the relay"));
    }
    Ok(headers.into_iter().map(|(name, value)| (name, &value[..])).collect())
}

/// The order in which headers get the attributes.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
enum Rank {
    Essential,
    Named,
    Preferred,
    /// A FIFO message also has its key as its group.
    Key,
    Other,
}

impl Rank {
    fn of(name: &str, named: &[String]) -> Self {
        match name {
            "id" | TOPIC_HEADER | TOMBSTONE_HEADER | ENCODING_ATTRIBUTE => Self::Essential,
            KEY_HEADER => Self::Key,
            _ if named.iter().any(|named| named == name) => Self::Named,
            _ if PREFERRED_HEADERS.contains(&name) => Self::Preferred,
            _ => Self::Other,
        }
    }
}

/// Packs the headers that cannot be attributes into one JSON object.
fn attributes(headers: Vec<(&str, &[u8])>) -> Vec<(String, String)> {
    let all_fit = headers.len() <= MAX_ATTRIBUTES
        && headers.iter().all(|(name, value)| is_name(name) && as_text(value).is_some());
    let mut attributes = Vec::new();
    let mut packed = Map::new();
    for (name, value) in headers {
        let has_room = all_fit || attributes.len() < MAX_ATTRIBUTES - 1;
        if let Some(text) = as_text(value).filter(|_| has_room && is_name(name)) {
            attributes.push((name.to_owned(), text.to_owned()));
        } else {
            let binary = |_| json!({ "base64": STANDARD.encode(value) });
            packed.insert(name.to_owned(), str::from_utf8(value).map_or_else(binary, Value::from));
        }
    }
    if !packed.is_empty() {
        // JSON already escapes the other characters that XML forbids.
        let text = Value::Object(packed).to_string().replace('\u{fffe}', r"\ufffe").replace('\u{ffff}', r"\uffff");
        attributes.push((PACKED_ATTRIBUTE.to_owned(), text));
    }
    attributes
}

/// Returns a value that is not blank, and has only the characters of XML 1.0.
fn as_text(value: &[u8]) -> Option<&str> {
    let is_allowed = |ch| matches!(ch, '\t' | '\n' | '\r' | ' '..='\u{fffd}' | '\u{10000}'..);
    str::from_utf8(value).ok().filter(|text| !text.trim().is_empty() && text.chars().all(is_allowed))
}

fn is_name(name: &str) -> bool {
    let is_part =
        |part: &str| !part.is_empty() && part.chars().all(|ch| ch.is_ascii_alphanumeric() || "-_".contains(ch));
    let is_reserved = ["aws.", "amazon."].iter().any(|prefix| name.to_ascii_lowercase().starts_with(prefix));
    name.len() <= MAX_NAME_BYTES && name.split('.').all(is_part) && !is_reserved
}

/// A key must keep its group in every later release, or its events could overtake each other.
fn group(key: &[u8]) -> String {
    if (1..=MAX_GROUP_BYTES).contains(&key.len()) && key.iter().all(u8::is_ascii_graphic) {
        return String::from_utf8_lossy(key).into_owned();
    }
    STANDARD.encode(Sha256::digest(key))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_that_cannot_be_a_group_is_hashed() {
        assert_eq!([group(b"order-1"), group(b"")], ["order-1", "47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU="]);
    }

    #[test]
    fn packs_only_what_cannot_be_an_attribute() {
        assert_eq!(attributes(vec![("a", b"1"); 10])[9].0, "a");
        let odd = attributes(vec![("AWS.a", b"1"), ("b", b"\xff"), ("c", "\u{ffff}".as_bytes()), ("d", b"1")]);
        assert_eq!([&odd[0].0, &odd[1].1], ["d", r#"{"AWS.a":"1","b":{"base64":"/w=="},"c":"\uffff"}"#]);
    }
}
