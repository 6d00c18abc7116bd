//! A record on its way to a destination.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use percent_encoding::{AsciiSet, CONTROLS, percent_encode};
use sha2::{Digest as _, Sha256};
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::record::Record;
use walpost_core::router::own_headers::{TYPE_HEADER, unique_id};

use crate::SendError;

/// Holds the key, where the protocol has no field for it.
pub const KEY_HEADER: &str = "walpost-key";
/// Holds the topic, where the protocol has no field for it.
pub const TOPIC_HEADER: &str = "walpost-topic";
/// Distinguishes a record without a value from one with an empty value.
pub const TOMBSTONE_HEADER: &str = "walpost-tombstone";

/// These can differ between two attempts for the same row, or depend on the destination's address.
const CHANGING_HEADERS: [&str; 3] = ["traceparent", "ce_time", TYPE_HEADER];

/// walpost adds the trace context by itself, so it must never fail its event. These are the headers that a message
/// loses in turn, until it fits.
const TRACE_HEADERS: [&[&str]; 2] = [&["baggage", "tracestate"], &["traceparent"]];

/// What CloudEvents' HTTP binding escapes beside non-ASCII bytes (section 3.1.3.2).
const ESCAPED: &AsciiSet = &CONTROLS.add(b' ').add(b'"').add(b'%');

/// Escapes a key or a CloudEvents attribute for a header of a text protocol.
#[must_use]
pub fn percent_encoded(value: &[u8]) -> String {
    percent_encode(value, ESCAPED).to_string()
}

/// A record on its way to a destination.
#[derive(Debug, Clone)]
pub struct Message {
    /// The record.
    pub record: Arc<Record>,
    /// The name of the relay.
    pub relay: Arc<str>,
}

impl Message {
    /// Returns the headers that are not null, in order. Of those with one name, a destination keeps the last.
    pub fn headers(&self) -> impl Iterator<Item = (&str, &Bytes)> {
        self.record.headers.iter().filter_map(|header| Some((&*header.name, header.value.as_ref()?)))
    }

    /// Returns the message with less of its trace context, or `None` if it has none.
    #[must_use]
    pub fn with_less_trace_context(&self) -> Option<Self> {
        let has_any = |names: &&[&str]| self.headers().any(|(name, _)| names.contains(&name));
        let dropped = TRACE_HEADERS.into_iter().find(has_any)?;
        let mut record = Record::clone(&self.record);
        record.headers.retain(|header| !dropped.contains(&&*header.name));
        Some(Self { record: record.into(), relay: Arc::clone(&self.relay) })
    }

    /// Returns the last header of each name that is not null.
    ///
    /// # Errors
    /// A header could be taken for the record's ID, key or topic, or could mark it as a tombstone.
    pub fn distinct_headers(&self) -> Result<BTreeMap<&str, &Bytes>, SendError> {
        let mut headers = BTreeMap::new();
        for (name, value) in self.headers() {
            let is_own = [KEY_HEADER, TOPIC_HEADER, TOMBSTONE_HEADER].iter().any(|own| name.eq_ignore_ascii_case(own));
            let replaces_id = headers.insert(name, value).is_some_and(|earlier| name == "id" && earlier != value);
            if is_own || replaces_id {
                return Err(SendError::unfit_header(name, "is reserved for the relay"));
            }
        }
        Ok(headers)
    }

    /// Returns 32 hex digits that identify the event across retries and restarts. They must not change in a later
    /// release.
    ///
    /// The event ID alone would make a destination discard events, because two outboxes can use the same IDs, and a
    /// failover can reuse serial ones. So the position counts too, unless the configuration vouches for the ID.
    #[must_use]
    pub fn deduplication_id(&self) -> String {
        let record = &*self.record;
        let Identity { timeline, commit_lsn, ordinal } = record.identity;
        let mut hash = Sha256::new();
        let mut add = |part: &[u8]| {
            hash.update((part.len() as u64).to_be_bytes());
            hash.update(part);
        };
        add(self.relay.as_bytes());
        add(record.topic.as_bytes());
        add(record.key.as_deref().unwrap_or_default());
        if let Some(id) = record.headers.iter().rev().find_map(unique_id) {
            add(id.as_bytes());
            return hex(hash);
        }
        add(&commit_lsn.get().to_be_bytes());
        add(&ordinal.to_be_bytes());
        if timeline == NO_TIMELINE {
            // The row was read from its table, and its position is at best an ID that a failover can reuse.
            add(record.value.as_deref().unwrap_or_default());
            for (_, value) in self.headers().filter(|(name, _)| !CHANGING_HEADERS.contains(name)) {
                add(value);
            }
        } else {
            // Unlike an encrypted payload or the timeline, these stay the same when the WAL is read again.
            add(&record.timestamp_ms.to_be_bytes());
            for (_, id) in self.headers().filter(|(name, _)| *name == "id") {
                add(id);
            }
        }
        hex(hash)
    }
}

fn hex(hash: Sha256) -> String {
    format!("{:032x}", u128::from_be_bytes(hash.finalize().first_chunk().copied().unwrap_or_default()))
}

#[cfg(test)]
pub(crate) mod tests {
    use walpost_core::position::Timeline;
    use walpost_core::protocol::lsn::Lsn;
    use walpost_core::record::Header;

    use super::*;

    pub(crate) fn record(ordinal: u64, key: &str) -> Record {
        Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(7), ordinal },
            topic: "orders".into(),
            key: Some(key.to_owned().into()),
            value: Some("{}".into()),
            headers: [header("id")].into_iter().collect(),
            timestamp_ms: 5,
            is_dated_by_row: false,
            partition: None,
        }
    }

    fn header(name: &str) -> Header {
        Header { name: name.into(), value: Some("1".into()) }
    }

    fn id_after(record: &Record, change: impl FnOnce(&mut Record)) -> String {
        let mut record = record.clone();
        change(&mut record);
        Message { record: record.into(), relay: "shop".into() }.deduplication_id()
    }

    #[test]
    fn id_of_a_wal_row_survives_a_failover_and_new_ciphertext() {
        const ID: &str = "907867d4d982ba0eb2c8cd909945288f";
        let row = record(3, "a");
        assert_eq!(id_after(&row, |row| row.identity.timeline = Timeline(2)), ID);
        assert_eq!(id_after(&row, |row| row.value = Some("other".into())), ID);
        assert_ne!(id_after(&row, |row| row.identity.ordinal += 1), ID);
        assert_ne!(id_after(&row, |row| row.timestamp_ms += 1), ID);
    }

    #[test]
    fn id_of_a_polled_row_changes_with_its_content_and_with_a_replay() {
        const ID: &str = "06ef6fa61fe4e773b284fb3635159604";
        let identity = Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: 3 };
        let row = Record { identity, ..record(3, "a") };
        assert_eq!(id_after(&row, |row| row.timestamp_ms += 1), ID);
        assert_eq!(id_after(&row, |row| row.headers.push(header("traceparent"))), ID);
        assert_eq!(id_after(&row, |row| row.headers.push(header(TYPE_HEADER))), ID);
        assert_ne!(id_after(&row, |row| row.headers.push(header("walpost-replay"))), ID);
        assert_ne!(id_after(&row, |row| row.value = Some("other".into())), ID);
        assert_ne!(id_after(&row, |row| row.identity.ordinal += 1), ID);
    }
}
