//! A record in the form in which it waits for the client.

use bytes::Bytes;
use rdkafka::types::RDKafkaErrorCode as Code;
use smallvec::SmallVec;
use walpost_core::record::Header;

use crate::client::inbox::DeliveryError;

/// The last header of a record that was sent with a new timestamp. It has the record's own, in Unix milliseconds.
pub(crate) const TIMESTAMP_HEADER: &str = "walpost-timestamp";

/// The most bytes that a record's framing takes in a request (`RD_KAFKAP_MESSAGE_V2_MAX_OVERHEAD`).
const RECORD_OVERHEAD: usize = 36;

/// The most bytes that the two lengths of a header take.
const HEADER_OVERHEAD: usize = 10;

/// The parts of a [`Record`](walpost_core::record::Record) that the client needs, in less than half the space.
#[derive(Debug)]
pub(crate) struct Message {
    pub(crate) key: Option<Bytes>,
    pub(crate) value: Option<Bytes>,
    /// Most records have only the `id` header.
    pub(crate) headers: SmallVec<Header, 1>,
    pub(crate) timestamp_ms: i64,
    pub(crate) is_dated_by_row: bool,
    /// The partition that the row requested, if any.
    pub(crate) partition: Option<i32>,
}

impl Message {
    /// Returns a lower and an upper bound on the size that librdkafka compares with its limits.
    pub(crate) fn sizes(&self) -> (usize, usize) {
        let headers = self.headers.iter().map(|header| header.name.len() + length(header.value.as_ref()));
        let data = length(self.key.as_ref()) + length(self.value.as_ref()) + headers.sum::<usize>();
        (data, data + RECORD_OVERHEAD + self.headers.len() * HEADER_OVERHEAD)
    }

    /// Returns the error for a message that the client did not accept.
    pub(crate) fn error(&self, code: Code, topic: &str) -> DeliveryError {
        let size = length(self.key.as_ref()) + length(self.value.as_ref());
        let Self { partition, is_dated_by_row, .. } = *self;
        DeliveryError { code, topic: topic.to_owned(), size, partition, is_dated_by_row }
    }
}

fn length(bytes: Option<&Bytes>) -> usize {
    bytes.map_or(0, Bytes::len)
}
