//! A broker-independent record: topic, key, value, headers, timestamp and partition.

use std::sync::Arc;

use bytes::Bytes;
use smallvec::SmallVec;

use crate::position::Identity;

/// A record header. Header order and duplicate names are preserved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Header {
    /// The name, shared by all records of the outbox.
    pub name: Arc<str>,
    /// The value. `None` is a header with a null value.
    pub value: Option<Bytes>,
}

/// The headers of a record, in order. Up to four are stored without allocating.
pub type Headers = SmallVec<Header, 4>;

/// One message for the broker.
///
/// The key, value and header values are zero-copy slices of the bytes from PostgreSQL, unless the configuration
/// requires a conversion.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Record {
    /// The identity of the source row.
    pub identity: Identity,
    /// The topic. Shared by all records that are routed to it.
    pub topic: Arc<str>,
    /// The key. With `None`, the broker's client chooses the partition.
    pub key: Option<Bytes>,
    /// The value. `None` is a tombstone; an empty value is not.
    pub value: Option<Bytes>,
    /// The headers, in wire order.
    pub headers: Headers,
    /// Milliseconds since the Unix epoch.
    pub timestamp_ms: i64,
    /// Whether the timestamp comes from a column instead of the commit time. Only then is a rejected timestamp an error
    /// of the row.
    pub is_dated_by_row: bool,
    /// The partition, if a column selects it.
    pub partition: Option<i32>,
}

impl Record {
    /// The fixed number of bytes counted for each record in addition to its data.
    pub const OVERHEAD: usize = 256;

    /// Returns the bytes that the record counts against a memory limit: its data plus [`OVERHEAD`](Self::OVERHEAD).
    #[must_use]
    pub fn weight(&self) -> usize {
        Self::OVERHEAD + self.weight_beside(&[])
    }

    /// Returns the size of the record's data in bytes, excluding slices of `frame`, which the caller counts itself.
    #[must_use]
    pub fn weight_beside(&self, frame: &[u8]) -> usize {
        let frame = frame.as_ptr_range();
        let length = |bytes: &Option<Bytes>| match bytes {
            Some(bytes) if frame.start <= bytes.as_ptr() && bytes.as_ptr_range().end <= frame.end => 0,
            Some(bytes) => bytes.len(),
            None => 0,
        };
        let headers: usize = self.headers.iter().map(|header| header.name.len() + length(&header.value)).sum();
        length(&self.key) + length(&self.value) + headers
    }
}
