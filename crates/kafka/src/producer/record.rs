//! Converts a record for the client, and rejects records that can never be sent.

use walpost_core::diagnostics::failure::Failure;
use walpost_core::record::Record;
use walpost_core::util::topic_name;

use crate::client::classify::{self, Undelivered};
use crate::client::message::Message;

pub(super) fn undelivered(record: &Record) -> Undelivered<'_> {
    let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
    Undelivered {
        topic: &record.topic,
        size: length(&record.key) + length(&record.value),
        partition: record.partition,
        timestamp_ms: Some(record.timestamp_ms),
        is_dated_by_row: record.is_dated_by_row,
    }
}

/// Returns the parts of a record that the client needs. A negative timestamp is a row error, as it is in Kafka's Java
/// client.
pub(super) fn message_of(record: &Record) -> Result<Message, Failure> {
    if record.timestamp_ms < 0 {
        return Err(classify::before_1970(&undelivered(record)));
    }
    Ok(Message {
        key: record.key.clone(),
        value: record.value.clone(),
        headers: record.headers.iter().cloned().collect(),
        timestamp_ms: record.timestamp_ms,
        is_dated_by_row: record.is_dated_by_row,
        partition: record.partition,
    })
}

/// Applies Kafka's rule for topic names. An invalid name would break the metadata request that it shares with other
/// topics.
#[must_use]
pub fn is_legal_topic(name: &str) -> bool {
    topic_name::broken_rule(name).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_topic_names_like_kafka() {
        let longest = "a".repeat(249);
        for name in ["orders", "a", "A.b_c-9", "...", longest.as_str()] {
            assert!(is_legal_topic(name), "{name}");
        }
        let too_long = "a".repeat(250);
        for name in ["", ".", "..", "a b", "a/b", "ä", "a\0", too_long.as_str()] {
            assert!(!is_legal_topic(name), "{name:?}");
        }
    }
}
