//! What the process has learned about the cluster. Copies of the settings share it, so it outlasts each client.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

#[derive(Debug, Clone, Default)]
pub(super) struct Learned {
    pub(super) cluster: Arc<Cluster>,
    pub(super) key_partitions: Arc<KeyPartitions>,
}

/// It is no setting, so it never makes two settings differ.
impl PartialEq for Learned {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Learned {}

/// What is known about the ID of the cluster.
#[derive(Debug, Default)]
pub struct Cluster(Mutex<ClusterState>);

#[derive(Debug, Default)]
struct ClusterState {
    was_asked: bool,
    id: Option<String>,
    has_changed: bool,
}

impl Cluster {
    /// Returns the ID that the brokers last gave when they were asked.
    #[must_use]
    pub fn id(&self) -> Option<String> {
        self.state().id.clone()
    }

    /// Returns whether they were asked, even if none answered.
    #[must_use]
    pub fn was_asked(&self) -> bool {
        self.state().was_asked
    }

    /// Returns whether a client has seen another ID since the last answer.
    #[must_use]
    pub fn has_changed(&self) -> bool {
        self.state().has_changed
    }

    /// Records an answer. `None` means that there was none, and leaves an earlier one.
    pub fn set_answer(&self, id: Option<&str>) {
        let mut state = self.state();
        state.was_asked = true;
        if let Some(id) = id {
            state.id = Some(id.to_owned());
            state.has_changed = false;
        }
    }

    pub(crate) fn note_change(&self) {
        self.state().has_changed = true;
    }

    fn state(&self) -> MutexGuard<'_, ClusterState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The number of partitions over which the producer spreads each topic's keys.
///
/// Another number would move keys, and a consumer could then read a key's new events before its old ones. So the
/// producer changes the number by itself only for a topic that was recreated.
#[derive(Debug, Default)]
pub struct KeyPartitions {
    topics: Mutex<BTreeMap<String, TopicCounts>>,
    /// Increases when a stored count changes a topic's, so that the producer needs no lock for each record.
    version: AtomicU64,
}

/// What is known about the partitions of one topic.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct TopicCounts {
    /// The count by which its keys are hashed.
    pub for_keys: usize,
    /// That count, as the database last had it.
    pub stored: Option<usize>,
    /// The count that the brokers last reported.
    pub seen: Option<usize>,
}

impl KeyPartitions {
    /// Returns the counts of all topics.
    #[must_use]
    pub fn all(&self) -> BTreeMap<String, TopicCounts> {
        self.topics().clone()
    }

    /// Uses each count that has changed in the database.
    pub fn apply_stored(&self, stored: &BTreeMap<String, usize>) {
        let mut topics = self.topics();
        for (topic, &count) in stored.iter().filter(|(_, count)| **count > 0) {
            let known = topics.get(topic);
            if known.is_none_or(|known| known.stored != Some(count)) {
                let seen = known.and_then(|known| known.seen);
                topics.insert(topic.clone(), TopicCounts { for_keys: count, stored: Some(count), seen });
                self.version.fetch_add(1, Ordering::Release);
            }
        }
    }

    /// Records the count that the brokers have reported. A new topic's keys use that.
    pub fn observe(&self, topic: &str, count: usize) {
        let first = TopicCounts { for_keys: count, stored: None, seen: None };
        self.topics().entry(topic.to_owned()).or_insert(first).seen = Some(count);
    }

    /// Lets the keys of a recreated topic use its count.
    pub(crate) fn replace(&self, topic: &str, count: usize) {
        if let Some(known) = self.topics().get_mut(topic) {
            known.for_keys = count;
        }
    }

    pub(crate) fn for_keys(&self, topic: &str) -> Option<usize> {
        self.topics().get(topic).map(|known| known.for_keys)
    }

    pub(crate) fn version(&self) -> u64 {
        self.version.load(Ordering::Acquire)
    }

    fn topics(&self) -> MutexGuard<'_, BTreeMap<String, TopicCounts>> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
