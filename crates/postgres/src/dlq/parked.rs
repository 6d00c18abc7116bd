//! Determines the parked keys from the open entries of the DLQ table.
//!
//! Each entry stores its key twice, as separate columns and as a hash, so a manual change to either is detected. If
//! another entry with the same hash is intact, the damaged entry counts towards that key. Otherwise the relay cannot
//! know which rows to park, and must stop. The exception is an entry that is marked for drop, because an entry that is
//! never sent has no order to keep.

use std::collections::BTreeMap;

use walpost_core::dlq::{Parked, ParkingKey};
use walpost_core::position::Place;

use super::Error;

/// The open entries that have the same key columns and the same hash.
#[derive(Debug)]
pub(super) struct KeyEntries {
    /// The stored hash.
    pub(super) queue: Option<Vec<u8>>,
    /// The key, if its columns are valid and match the hash. Otherwise the name of the damaged column.
    pub(super) key: Result<Option<ParkingKey>, &'static str>,
    /// The id of the first entry that is not marked for drop.
    pub(super) first_kept: Option<i64>,
    /// The number of entries.
    pub(super) entries: u64,
    /// A lower bound for the WAL positions of the entries.
    pub(super) first: Place,
    /// Whether an entry is neither parked nor deferred.
    pub(super) has_failed: bool,
}

/// Returns the parked keys.
///
/// # Errors
/// An entry's key is damaged and cannot be recovered from another entry.
pub(super) fn keys(all: Vec<KeyEntries>) -> Result<Vec<Parked>, Error> {
    let mut parked: BTreeMap<Option<Vec<u8>>, Parked> = BTreeMap::new();
    let mut damaged = Vec::new();
    for KeyEntries { queue, key, first_kept, entries, first, has_failed } in all {
        match key {
            Ok(Some(key)) => drop(parked.insert(queue, Parked { key, entries, first, has_failed })),
            Ok(None) => {}
            Err(field) => damaged.push((queue, field, first_kept, entries, first)),
        }
    }
    for (queue, field, first_kept, entries, first) in damaged {
        match (parked.get_mut(&queue), first_kept) {
            (Some(parked), _) => {
                parked.entries += entries;
                parked.first = parked.first.earlier(first);
            }
            (None, Some(id)) => return Err(Error::Keyless { id, field }),
            (None, None) => {}
        }
    }
    Ok(parked.into_values().collect())
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use walpost_core::protocol::lsn::Lsn;
    use walpost_core::table::TableName;
    use walpost_core::time::Timestamp;

    use super::*;

    fn key(key: &'static str) -> ParkingKey {
        let table = TableName { schema: "public".to_owned(), table: "outbox".to_owned() };
        ParkingKey { table, route: None, key: Bytes::from(key) }
    }

    fn place(ordinal: u64) -> Place {
        Place { commit_lsn: Lsn::new(1), ordinal, commit_time: Timestamp::default(), is_filled: false }
    }

    fn key_entries(
        queue: u8,
        key: Result<Option<ParkingKey>, &'static str>,
        first_kept: Option<i64>,
        ordinal: u64,
    ) -> KeyEntries {
        KeyEntries { queue: Some(vec![queue]), key, first_kept, entries: 2, first: place(ordinal), has_failed: true }
    }

    fn keys_of(all: Vec<KeyEntries>) -> Vec<(ParkingKey, u64, Place)> {
        keys(all).unwrap().into_iter().map(|parked| (parked.key, parked.entries, parked.first)).collect()
    }

    #[test]
    fn damaged_entry_takes_key_from_same_queue() {
        let found = keys_of(vec![
            key_entries(1, Err("key"), Some(1), 3),
            key_entries(1, Ok(Some(key("a"))), Some(2), 5),
            key_entries(2, Ok(Some(key("b"))), None, 4),
            key_entries(2, Err("route"), Some(7), 9),
        ]);
        assert_eq!(found, [(key("a"), 4, place(3)), (key("b"), 4, place(4))]);
    }

    #[test]
    fn unknown_key_is_an_error_unless_entry_is_dropped() {
        let error = keys(vec![key_entries(1, Ok(Some(key("a"))), Some(1), 1), key_entries(2, Err("key"), Some(4), 2)])
            .unwrap_err();
        assert!(matches!(error, Error::Keyless { id: 4, field: "key" }), "{error}");
        let found = keys_of(vec![key_entries(1, Ok(Some(key("a"))), Some(1), 1), key_entries(2, Err("key"), None, 2)]);
        assert_eq!(found, [(key("a"), 2, place(1))]);
    }
}
