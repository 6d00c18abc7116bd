//! Chooses the rows with which a closed topic is probed.
//!
//! The first row of the queue is enough for Kafka. A sink that isolates keys may be refusing only that row's key, as a
//! webhook does with a 404 for one customer. So the probes also move through the queue, to the first row of each further
//! key. Once one succeeds, the rows that have failed before and fail again are deferred by key.

use std::collections::BTreeSet;

use bytes::Bytes;

use crate::dlq::DeadLetterId;

/// How many keys a round tries. The first one tries more, because the topic has only just failed.
const KEYS_PER_ROUND: usize = 3;
const KEYS_IN_FIRST_ROUND: usize = 16;

/// The search starts again after this many keys.
pub(super) const MAX_KEYS: usize = 5000;

/// The search for a key that the topic accepts.
#[derive(Debug, Default)]
pub(super) struct Search {
    /// The last row that it has examined.
    pub(super) position: Option<DeadLetterId>,
    /// The keys of all rows up to there. A later row with one of them must not be sent.
    keys: BTreeSet<Option<Bytes>>,
    /// The parked keys among them, in the current page. Their rows are separated and not sent, so all can go on.
    parked: BTreeSet<Option<Bytes>>,
    /// How many more keys the current page may try.
    remaining: usize,
}

impl Search {
    pub(super) fn begin_page(&mut self, is_first_round: bool) {
        self.parked.clear();
        self.remaining = if is_first_round { KEYS_IN_FIRST_ROUND } else { KEYS_PER_ROUND };
    }

    /// Returns whether a row may be taken, or `None` if the page has tried enough keys.
    pub(super) fn selects(&mut self, id: DeadLetterId, key: Option<&Bytes>, is_parked: bool) -> Option<bool> {
        if self.remaining == 0 {
            return None;
        }
        self.position = Some(id);
        // A slice would keep the whole row in memory.
        let key = key.map(|key| Bytes::copy_from_slice(key));
        if self.keys.contains(&key) {
            return Some(is_parked && self.parked.contains(&key));
        }
        if is_parked {
            self.parked.insert(key.clone());
        } else {
            self.remaining -= 1;
        }
        self.keys.insert(key);
        Some(true)
    }

    pub(super) fn is_full(&self) -> bool {
        self.keys.len() >= MAX_KEYS
    }
}
