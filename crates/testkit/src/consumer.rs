//! Reads delivered records, from Kafka topics or from the relay's stdout, into one common type.
//!
//! Reading has no side effects: it joins no consumer group and commits no offsets. It always starts at the beginning,
//! so every duplicate is seen.

mod client;
mod kafka;
mod line;

use std::fmt;
use std::time::Duration;

pub(crate) use client::Client;
pub use kafka::Consumer;
pub(crate) use kafka::Peek;
pub use line::parse_line;

/// A header's name and its nullable value.
pub type Header = (String, Option<Vec<u8>>);

/// A delivered record.
#[derive(Clone, PartialEq, Eq)]
pub struct Received {
    /// The topic.
    pub topic: String,
    /// The partition, or -1 if there is none.
    pub partition: i32,
    /// The offset, or the zero-based line number for stdout records.
    pub offset: i64,
    /// The key. `None` is a null key.
    pub key: Option<Vec<u8>>,
    /// The value. `None` is a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers, in order.
    pub headers: Vec<Header>,
    /// The timestamp in Unix milliseconds.
    pub timestamp_ms: Option<i64>,
}

impl Received {
    /// Returns the value of the first header called `name`, if it is valid UTF-8.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&str> {
        let (_, value) = self.headers.iter().find(|(found, _)| found == name)?;
        std::str::from_utf8(value.as_deref()?).ok()
    }

    /// Returns the outbox row's id from the `id` header.
    #[must_use]
    pub fn id(&self) -> Option<&str> {
        self.header("id")
    }

    /// Returns the key as lossy UTF-8, or `null`.
    #[must_use]
    pub fn key_text(&self) -> String {
        text(self.key.as_deref())
    }

    /// Returns the value as lossy UTF-8, or `null`.
    #[must_use]
    pub fn value_text(&self) -> String {
        text(self.value.as_deref())
    }
}

/// Formats bytes for a message, as lossy UTF-8 or `null`.
pub(crate) fn text(bytes: Option<&[u8]>) -> String {
    bytes.map_or_else(|| "null".to_owned(), |bytes| String::from_utf8_lossy(bytes).into_owned())
}

/// Shows the record's position, id and key, and the start of its value.
impl fmt::Display for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { topic, partition, offset, .. } = self;
        let value: String = self.value_text().chars().take(60).collect();
        let id = self.id().unwrap_or("none");
        write!(f, "{topic}/{partition}@{offset} (id {id}, key {}, value {value})", self.key_text())
    }
}

impl fmt::Debug for Received {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

/// Why records could not be read.
#[derive(thiserror::Error)]
pub enum Error {
    /// A Kafka client call failed.
    #[error("cannot {doing}: {source}")]
    Kafka {
        /// The failed operation.
        doing: String,
        /// The underlying error.
        source: rdkafka::error::KafkaError,
    },
    /// A condition did not become true in time.
    #[error(
        "timed out after {limit:?} waiting for {waiting_for} (records read: {count}, last record: {last}, \
         last client error: {trouble})"
    )]
    TimedOut {
        /// The condition.
        waiting_for: String,
        /// The timeout.
        limit: Duration,
        /// How many records were read.
        count: usize,
        /// The last record that was read.
        last: String,
        /// The client's last error.
        trouble: String,
    },
    /// An output line is not a valid record.
    #[error("line {number} is not a record ({reason}): {line}")]
    Line {
        /// The zero-based line number.
        number: i64,
        /// Why the line is invalid.
        reason: String,
        /// The line.
        line: String,
    },
}

/// Same as `Display`, because the text appears in test failures.
impl fmt::Debug for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
