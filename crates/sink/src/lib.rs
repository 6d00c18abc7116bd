//! Unstable: only walpost's own crates may use this one, and any release can change it.
//!
//! A destination other than Kafka describes itself with a [`Kind`], and implements [`Destination`] and [`Connection`].
//! [`KeyOrdered`] builds the whole contract of a sink on those: order, retries, reconnecting and backpressure.

mod destination;
mod history;
mod key_ordered;
mod kind;
mod message;
mod queues;

pub use destination::{Connection, Destination, ErrorKind, Pending, SendError};
pub use key_ordered::{KeyOrdered, Reload};
pub use kind::{Build, DebeziumSink, Key, Kind, TLS_KEYS, ValueType, Values};
pub use message::{KEY_HEADER, Message, TOMBSTONE_HEADER, TOPIC_HEADER};
pub use queues::Retries;
