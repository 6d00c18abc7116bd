//! Counts events and bytes by outbox and topic, for metrics.
//!
//! Counting runs for every row, so it must be cheap. Records of one topic share one `Arc<str>`, so a small cache finds
//! the counter by the address of the topic name.
//!
//! Routing can turn any column value into a topic, and a metrics system stores each label value for months. After
//! [`MAX_ROWS`] pairs of outbox and topic, new topics are therefore counted under [`OTHER`].

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::record::Record;
use crate::table::TableName;

/// The maximum number of outbox and topic pairs that are counted separately.
pub const MAX_ROWS: usize = 1000;

/// The topic name used for all pairs beyond [`MAX_ROWS`].
pub const OTHER: &str = "other";

/// The number of slots in the cache of topic name addresses.
const RECENT: usize = 64;

/// The traffic from one outbox to one topic.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Flow {
    /// The outbox.
    pub table: Arc<TableName>,
    /// The topic.
    pub topic: Arc<str>,
    /// Rows that became records.
    pub events: u64,
    /// The bytes of their keys and values.
    pub bytes: u64,
}

/// The event and byte counts for each pair of outbox and topic.
#[derive(Debug, Clone)]
pub struct Traffic {
    flows: Vec<Flow>,
    /// The indexes of each topic's flows, one for each outbox.
    indexes: BTreeMap<Arc<str>, Vec<usize>>,
    /// The cache. It keeps each name alive, so that no other name can reuse the address.
    recent: Vec<Option<(Arc<str>, usize)>>,
}

impl Default for Traffic {
    fn default() -> Self {
        Self { flows: Vec::new(), indexes: BTreeMap::new(), recent: vec![None; RECENT] }
    }
}

impl Traffic {
    /// Counts a record of this outbox.
    pub fn count(&mut self, table: &TableName, record: &Record) {
        let length = |bytes: &Option<bytes::Bytes>| bytes.as_ref().map_or(0, bytes::Bytes::len);
        let bytes = length(&record.key) + length(&record.value);
        self.add(table, &record.topic, 1, bytes as u64);
    }

    /// Adds the counts of `other`.
    pub fn absorb(&mut self, other: &Self) {
        for Flow { table, topic, events, bytes } in &other.flows {
            self.add(table, topic, *events, *bytes);
        }
    }

    /// Returns all counts.
    #[must_use]
    pub fn flows(&self) -> &[Flow] {
        &self.flows
    }

    fn add(&mut self, table: &TableName, topic: &Arc<str>, events: u64, bytes: u64) {
        let index = self.cached_index(table, topic).unwrap_or_else(|| self.look_up_and_cache(table, topic));
        if let Some(flow) = self.flows.get_mut(index) {
            flow.events += events;
            flow.bytes += bytes;
        }
    }

    fn cached_index(&self, table: &TableName, topic: &Arc<str>) -> Option<usize> {
        let (name, index) = self.recent.get(slot_of(topic))?.as_ref()?;
        let is_match = Arc::ptr_eq(name, topic) && self.flows.get(*index).is_some_and(|flow| *flow.table == *table);
        is_match.then_some(*index)
    }

    fn look_up_and_cache(&mut self, table: &TableName, topic: &Arc<str>) -> usize {
        let index = self.index_of(table, topic);
        if let Some(recent) = self.recent.get_mut(slot_of(topic)) {
            *recent = Some((Arc::clone(topic), index));
        }
        index
    }

    fn index_of(&mut self, table: &TableName, topic: &Arc<str>) -> usize {
        if let Some(index) = self.find_index(table, topic) {
            return index;
        }
        if self.flows.len() < MAX_ROWS {
            return self.insert(table, Arc::clone(topic));
        }
        self.find_index(table, OTHER).unwrap_or_else(|| self.insert(table, Arc::from(OTHER)))
    }

    fn find_index(&self, table: &TableName, topic: &str) -> Option<usize> {
        let mut indexes = self.indexes.get(topic)?.iter().copied();
        indexes.find(|index| self.flows.get(*index).is_some_and(|flow| *flow.table == *table))
    }

    fn insert(&mut self, table: &TableName, topic: Arc<str>) -> usize {
        let index = self.flows.len();
        let known = self.flows.iter().find(|flow| *flow.table == *table).map(|flow| Arc::clone(&flow.table));
        let table = known.unwrap_or_else(|| Arc::new(table.clone()));
        self.indexes.entry(Arc::clone(&topic)).or_default().push(index);
        self.flows.push(Flow { table, topic, events: 0, bytes: 0 });
        index
    }
}

/// Returns a name's cache slot. Ignores the lowest address bits, which alignment makes the same for all names.
fn slot_of(topic: &Arc<str>) -> usize {
    (Arc::as_ptr(topic).addr() >> 5) % RECENT
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;

    use super::*;
    use crate::position::{Identity, Timeline};
    use crate::protocol::lsn::Lsn;
    use crate::record::Headers;

    fn table(name: &str) -> TableName {
        TableName { schema: "public".to_owned(), table: name.to_owned() }
    }

    fn record(topic: &Arc<str>, length: usize) -> Record {
        Record {
            identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
            topic: Arc::clone(topic),
            key: Some(Bytes::from_static(b"key")),
            value: Some(Bytes::from(vec![0; length])),
            headers: Headers::new(),
            timestamp_ms: 0,
            is_dated_by_row: false,
            partition: None,
        }
    }

    fn counted(traffic: &Traffic) -> Vec<(&str, &str, u64, u64)> {
        traffic.flows().iter().map(|flow| (flow.table.table.as_str(), &*flow.topic, flow.events, flow.bytes)).collect()
    }

    #[test]
    fn counts_by_outbox_and_topic_name() {
        let (mut traffic, topic) = (Traffic::default(), Arc::from("orders"));
        traffic.count(&table("a"), &record(&topic, 10));
        traffic.count(&table("a"), &record(&topic, 20));
        traffic.count(&table("b"), &record(&topic, 1));
        traffic.count(&table("a"), &record(&Arc::from("orders"), 0));
        assert_eq!(counted(&traffic), [("a", "orders", 3, 39), ("b", "orders", 1, 4)]);
    }

    #[test]
    fn counts_topics_beyond_the_limit_as_other() {
        let mut traffic = Traffic::default();
        for number in 0..2 * MAX_ROWS {
            traffic.count(&table("a"), &record(&Arc::from(format!("topic {number}")), 0));
        }
        traffic.count(&table("b"), &record(&Arc::from("topic 0"), 0));
        traffic.count(&table("a"), &record(&Arc::from(OTHER), 0));
        let rest: Vec<_> = counted(&traffic).split_off(MAX_ROWS);
        assert_eq!(rest, [("a", OTHER, MAX_ROWS as u64 + 1, 3 * (MAX_ROWS as u64 + 1)), ("b", OTHER, 1, 3)]);
    }

    #[test]
    fn absorb_adds_counts() {
        let (mut first, mut second) = (Traffic::default(), Traffic::default());
        first.count(&table("a"), &record(&Arc::from("x"), 0));
        second.count(&table("a"), &record(&Arc::from("y"), 0));
        second.count(&table("a"), &record(&Arc::from("x"), 7));
        first.absorb(&second);
        assert_eq!(counted(&first), [("a", "x", 2, 13), ("a", "y", 1, 3)]);
    }
}
