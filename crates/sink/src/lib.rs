//! A destination other than Kafka describes itself with a [`Kind`], and implements [`Destination`] and [`Connection`].
//! [`KeyOrdered`] builds the whole contract of a sink on those: order, retries, reconnecting and backpressure.

mod audit;
mod destination;
mod history;
mod key_ordered;
mod kind;
mod limit;
mod message;
mod queues;
mod reader;
mod run_size;
mod servers;
mod subscriptions;
mod template;

use std::sync::{Mutex, MutexGuard, PoisonError};

pub use audit::{SHORT_RETENTION_SECONDS, blocked, closed_route, is_older, unsafe_setting, untested};
pub use destination::{Connection, Destination, ErrorKind, Pending, SendError};
pub use key_ordered::{KeyOrdered, Reload};
pub use kind::{
    Build, DebeziumSink, Key, Kind, LOGIN_KEYS, PROXY_KEY, TIMEOUT_KEY, TLS_KEYS, TakeOption, ValueType, Values,
};
pub use limit::Requests;
pub use message::{KEY_HEADER, Message, TOMBSTONE_HEADER, TOPIC_HEADER, percent_encoded};
pub use queues::{Retries, Shedding};
pub use reader::{Reader, Removals, Stored};
pub use servers::{CONNECT_TIMEOUT, Node, Scheme, Servers, is_loopback};
pub use subscriptions::{Discarded, EXEMPT_KEY, Exempt, RecordLoss, Subscribers};
pub use template::{PARTITIONS_KEY, Placeholder, Template, uses_key, uses_type};

/// Locks a mutex. A panic ends the process, so poisoning carries no information.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
