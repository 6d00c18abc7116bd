//! Converts a record for the client, and rejects records that can never be sent.

use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::diagnostics::failure::{Class, Failure};
use walpost_core::port::Ticket;
use walpost_core::record::Record;

use crate::client::classify::Undelivered;
use crate::client::inbox::Tag;
use crate::client::{Client, classify, raw};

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

pub(super) fn topic_of(client: &Client, record: &Record) -> Result<raw::Topic, Failure> {
    let name = &record.topic;
    let topic = if is_legal_topic(name) { raw::Topic::new(client.raw(), name) } else { Err(Code::InvalidTopic) };
    topic.map_err(|code| classify::failure(code, &undelivered(record)))
}

/// Returns the record's packed [`Tag`]. A negative timestamp is a row error, as it is in Kafka's Java client.
pub(super) fn opaque_of(ticket: Ticket, record: &Record) -> Result<usize, Failure> {
    if record.timestamp_ms < 0 {
        return Err(classify::before_1970(&undelivered(record)));
    }
    // On a 32-bit machine, tickets overflow the pointer after half a billion records in one process.
    Tag { ticket, asks_for_partition: record.partition.is_some(), is_dated_by_row: record.is_dated_by_row }
        .to_opaque()
        .ok_or_else(|| {
            Failure::new(
                Class::Configuration,
                "[unexpected] the producer has run out of ticket numbers; restart walpost",
            )
        })
}

/// Applies Kafka's rule for topic names (`org.apache.kafka.common.internals.Topic.validate`). An invalid name would
/// break the metadata request that it shares with other topics.
pub(crate) fn is_legal_topic(name: &str) -> bool {
    let is_legal = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'.' | b'_' | b'-');
    (1..=249).contains(&name.len()) && name != "." && name != ".." && name.bytes().all(is_legal)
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
