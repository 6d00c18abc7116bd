//! Turns a record into the frames of a message.

use std::collections::BTreeMap;

use amq_protocol::frame::{AMQPContentHeader, AMQPFrame};
use amq_protocol::protocol::AMQPClass;
use amq_protocol::protocol::basic::{AMQPMethod, AMQPProperties, Publish};
use amq_protocol::types::{AMQPValue, FieldTable, ShortString};
use bytes::Bytes;
use walpost_core::record::Record;
use walpost_core::router::own_headers::TYPE_HEADER;
use walpost_sink::{KEY_HEADER, Message, SendError, TOMBSTONE_HEADER, TOPIC_HEADER};

use super::channels::Request;
use super::frames::{Encoded, OVERHEAD_BYTES};
use super::options::Options;

/// It also identifies a returned message, which has no delivery tag.
pub(super) const DEDUPLICATION_HEADER: &str = "walpost-deduplication-id";

/// Ten years.
const MAX_EXPIRATION_MS: u64 = 315_360_000_000;

/// With these, a row could send its event to other queues, or make the broker take it for a dead-letter cycle.
const BROKER_HEADERS: [&str; 3] = ["CC", "BCC", "x-death"];

/// A stream takes these for the encoded parts of an AMQP 1.0 message, and closes the connection if they are not.
const AMQP_1_HEADER_PREFIX: &str = "x-amqp-1.0-";
const AMQP_1_TYPE: &str = "amqp-1.0";

const BASIC_CLASS: u16 = 60;
const PERSISTENT: u8 = 2;

pub(super) fn build(options: &Options, message: &Message, frame_bytes: u32) -> Result<Request, SendError> {
    let record = &*message.record;
    let id = message.deduplication_id();
    let body = record.value.as_deref().unwrap_or_default();
    let properties = properties(options, message, &id)?;
    let header = AMQPContentHeader { class_id: BASIC_CLASS, body_size: body.len() as u64, properties };
    let mut frames = Encoded::default();
    let mut push = |frame| frames.push(&frame).map_err(|_| SendError::unfit("AMQP cannot encode one of its names"));
    push(AMQPFrame::Method(1, AMQPClass::Basic(AMQPMethod::Publish(publish(options, record)?))))?;
    let bytes = push(AMQPFrame::Header(1, header))?;
    if bytes > frame_bytes as usize {
        return Err(SendError::unfit(&format!(
            "its key and headers have {bytes} bytes, but frame_max is {frame_bytes}"
        )));
    }
    for part in body.chunks(frame_bytes as usize - OVERHEAD_BYTES) {
        push(AMQPFrame::Body(1, part.to_vec()))?;
    }
    Ok(Request { frames, id: Some(id) })
}

fn publish(options: &Options, record: &Record) -> Result<Publish, SendError> {
    let routing_key = options.routing_key.fill(record, |value| {
        str::from_utf8(value).map(Into::into).map_err(|_| "is not UTF-8, as a routing key must be")
    })?;
    let name = |what: &str, text: String| {
        ShortString::try_new(text).map_err(|_| SendError::unfit(&format!("its {what} has more than 255 bytes")))
    };
    Ok(Publish {
        exchange: name("exchange", options.exchange.for_topic(&record.topic))?,
        routing_key: name("routing key", routing_key)?,
        // Otherwise, the broker confirms and drops a message that no queue is bound for.
        mandatory: true,
        immediate: false,
    })
}

fn properties(options: &Options, message: &Message, id: &str) -> Result<AMQPProperties, SendError> {
    let headers = message.distinct_headers()?;
    // A value that does not fit its property still arrives as a header.
    let property = |name: &str| ShortString::try_new(str::from_utf8(headers.get(name)?).ok()?).ok();
    let mut properties = AMQPProperties::default()
        .with_delivery_mode(PERSISTENT)
        .with_content_type(property("content-type").unwrap_or_else(|| ShortString::truncated(&options.content_type)))
        .with_timestamp(u64::try_from(message.record.timestamp_ms / 1000).unwrap_or_default())
        .with_headers(table(&message.record, &headers, id)?);
    if let Some(id) = property("id") {
        properties = properties.with_message_id(id);
    }
    if let Some(kind) = ["event_type", "eventType", "type", "ce_type", TYPE_HEADER].into_iter().find_map(property)
        && kind.as_str() != AMQP_1_TYPE
    {
        properties = properties.with_type(kind);
    }
    for name in &options.named_headers {
        if let Some(value) = headers.get(name.as_str()) {
            properties = with_named(properties, name, value)?;
        }
    }
    Ok(properties)
}

/// Sets the property with a header's name, if there is one.
fn with_named(properties: AMQPProperties, name: &str, value: &[u8]) -> Result<AMQPProperties, SendError> {
    let unfit = |problem| SendError::unfit_header(name, problem);
    let text = str::from_utf8(value).ok();
    let short =
        || text.and_then(|text| ShortString::try_new(text).ok()).ok_or(unfit("is not a text of up to 255 bytes"));
    Ok(match name {
        "correlation_id" => properties.with_correlation_id(short()?),
        "reply_to" => properties.with_reply_to(short()?),
        "priority" => {
            let priority = text.and_then(|text| text.parse().ok());
            properties.with_priority(priority.ok_or(unfit("is not a number from 0 to 255"))?)
        }
        "expiration" => {
            // The broker closes the channel for any other value (`rabbit_basic:parse_expiration`).
            let millis = text.and_then(|text| text.parse::<u64>().ok()).filter(|millis| *millis <= MAX_EXPIRATION_MS);
            let millis = millis.ok_or(unfit("is not a number of milliseconds, of up to ten years"))?;
            properties.with_expiration(millis.to_string().as_str().into())
        }
        _ => properties,
    })
}

fn table(record: &Record, headers: &BTreeMap<&str, &Bytes>, id: &str) -> Result<FieldTable, SendError> {
    let mut table = FieldTable::default();
    for (&name, value) in headers {
        if BROKER_HEADERS.contains(&name) || name.starts_with(AMQP_1_HEADER_PREFIX) || name == DEDUPLICATION_HEADER {
            return Err(SendError::unfit_header(name, "is reserved for the broker or the relay"));
        }
        // The record follows CloudEvents' Kafka binding, whose prefix differs from that of the AMQP binding.
        let renamed = name.strip_prefix("ce_").map_or_else(|| name.to_owned(), |rest| format!("cloudEvents_{rest}"));
        if table.contains_key(&renamed) {
            return Err(SendError::unfit_header(name, "would replace a CloudEvents attribute"));
        }
        let too_long = |_| SendError::unfit("the name of a header has more than 255 bytes");
        table.insert(ShortString::try_new(renamed).map_err(too_long)?, field(value));
    }
    table.insert(DEDUPLICATION_HEADER.into(), field(id.as_bytes()));
    table.insert(TOPIC_HEADER.into(), field(record.topic.as_bytes()));
    if let Some(key) = &record.key {
        table.insert(KEY_HEADER.into(), field(key));
    }
    if record.value.is_none() {
        table.insert(TOMBSTONE_HEADER.into(), field(b"true"));
    }
    Ok(table)
}

/// Clients decode a long string as UTF-8.
fn field(value: &[u8]) -> AMQPValue {
    match str::from_utf8(value) {
        Ok(text) => AMQPValue::LongString(text.into()),
        Err(_) => AMQPValue::ByteArray(value.into()),
    }
}
