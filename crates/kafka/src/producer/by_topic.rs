//! A per-topic map that is fast enough to query for every record.

use std::collections::HashMap;
use std::sync::Arc;

/// The number of slots in the cache that is keyed by a name's address. The router reuses one `Arc` for each topic.
pub(crate) const RECENT: usize = 1024;

/// Values by topic name, indexed in insertion order.
#[derive(Debug)]
pub(crate) struct ByTopic<T> {
    values: Vec<T>,
    indexes: HashMap<Arc<str>, usize>,
    recent: Vec<Option<(Arc<str>, usize)>>,
}

impl<T> Default for ByTopic<T> {
    fn default() -> Self {
        Self { values: Vec::new(), indexes: HashMap::new(), recent: vec![None; RECENT] }
    }
}

impl<T> ByTopic<T> {
    pub(crate) fn get_mut(&mut self, index: usize) -> Option<&mut T> {
        self.values.get_mut(index)
    }

    /// Returns the index of a topic. For a new topic, `make` receives the index and creates the value.
    pub(crate) fn index_of<E>(
        &mut self,
        topic: &Arc<str>,
        make: impl FnOnce(usize) -> Result<T, E>,
    ) -> Result<usize, E> {
        // Most allocations are aligned to 16 bytes.
        let slot = Arc::as_ptr(topic).cast::<u8>().addr() / 16 % RECENT;
        if let Some(Some((known, index))) = self.recent.get(slot)
            && Arc::ptr_eq(known, topic)
        {
            return Ok(*index);
        }
        let index = self.indexes.get(topic).copied().unwrap_or(self.values.len());
        if index == self.values.len() {
            self.values.push(make(index)?);
            self.indexes.insert(Arc::clone(topic), index);
        }
        if let Some(recent) = self.recent.get_mut(slot) {
            *recent = Some((Arc::clone(topic), index));
        }
        Ok(index)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn creates_one_value_per_name_and_none_on_failure() {
        let name = |index: usize| Arc::<str>::from(format!("topic-{index}"));
        let names: Vec<_> = (0..3 * RECENT).map(name).collect();
        let mut topics = ByTopic::default();
        for (index, topic) in names.iter().enumerate() {
            assert_eq!(topics.index_of(topic, Err), Err(index));
            assert_eq!(topics.index_of(topic, Ok::<_, ()>), Ok(index));
        }
        for (index, topic) in names.iter().enumerate() {
            for topic in [topic, topic, &name(index)] {
                assert_eq!(topics.index_of(topic, Err), Ok(index));
            }
            assert_eq!(topics.get_mut(index).copied(), Some(index));
        }
    }
}
