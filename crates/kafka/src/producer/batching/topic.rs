//! Maps a topic's records to the queues of its partitions.
//!
//! Until the partition count is known, records wait in the topic's *unassigned* queue. Each time a lookup fails to
//! place its first record, that queue sends the record and lets librdkafka find the partition. librdkafka thus reports
//! its usual errors for a missing topic, and creates the topic if it may.

use super::queue::{Acknowledgement, Queue};

/// What a lookup has found out about a topic's partitions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Partitions {
    pub(crate) count: usize,
    /// Whether they have followers, for which each request must wait.
    pub(crate) are_replicated: bool,
}

/// How a record's partition is chosen.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Destination {
    /// The row names the partition.
    Partition(i32),
    /// This hash of the key, modulo the count for keys.
    Hash(u32),
    /// Any partition will do.
    Any,
}

#[derive(Debug)]
pub(super) struct Topic {
    unassigned: usize,
    /// The partition count, or 0 while it is unknown.
    count: usize,
    /// The count by which keys are hashed, if it may differ from that.
    key_count: Option<usize>,
    is_replicated: bool,
    /// The queue of each partition. There may be more than `count`.
    queues: Vec<usize>,
    /// The partition that collects the records for any partition, until it sends its batch.
    sticky: usize,
}

impl Topic {
    pub(super) fn new(unassigned: usize) -> Self {
        Self { unassigned, count: 0, key_count: None, is_replicated: false, queues: Vec::new(), sticky: 0 }
    }

    pub(super) fn unassigned(&self) -> usize {
        self.unassigned
    }

    /// Returns the partition count, if it is known.
    pub(super) fn count(&self) -> Option<usize> {
        (self.count > 0).then_some(self.count)
    }

    pub(super) fn is_replicated(&self) -> bool {
        self.is_replicated
    }

    pub(super) fn set_key_count(&mut self, key_count: Option<usize>) {
        self.key_count = key_count;
    }

    /// Returns whether the keys use partitions that the last lookup did not find.
    pub(super) fn lacks_key_partitions(&self) -> bool {
        self.count > 0 && self.key_count > Some(self.count)
    }

    /// Applies the result of a lookup. `index` is this topic's number.
    pub(super) fn set_partitions<T>(&mut self, index: usize, partitions: Partitions, queues: &mut Vec<Queue<T>>) {
        let Partitions { count, are_replicated } = partitions;
        self.is_replicated = are_replicated;
        // A topic cannot shrink, so it was recreated.
        if count < self.count {
            for queue in &self.queues {
                queues[*queue].close();
            }
            self.sticky = 0;
        }
        self.count = count;
        self.add_queues(index, count, queues);
    }

    /// Returns the queue of a record's partition, or `None` if only the client can find it.
    pub(super) fn queue_for<T>(&mut self, destination: Destination, queues: &[Queue<T>]) -> Option<usize> {
        let known = self.queues.get(..self.count)?;
        let partition = match destination {
            Destination::Partition(partition) => usize::try_from(partition).ok()?,
            Destination::Hash(hash) => usize::try_from(hash).ok()?.checked_rem(self.key_count.unwrap_or(self.count))?,
            Destination::Any => {
                // If all partitions are busy, the one with the newest batch is the least likely to be stalled.
                let batch = |partition: &usize| queues[known[*partition]].batch().map(|batch| batch.number);
                let mut in_turn = (self.sticky..self.count).chain(0..self.sticky);
                let free = in_turn.find(|partition| batch(partition).is_none());
                self.sticky = free.or_else(|| (0..self.count).max_by_key(batch))?;
                self.sticky
            }
        };
        known.get(partition).copied()
    }

    pub(super) fn is_out_of_range(&self, destination: Destination) -> bool {
        let Destination::Partition(partition) = destination else { return false };
        self.count > 0 && !usize::try_from(partition).is_ok_and(|partition| partition < self.count)
    }

    pub(super) fn on_sent(&mut self, queue: usize) {
        if self.count > 0 && self.queues.get(self.sticky) == Some(&queue) {
            self.sticky = (self.sticky + 1) % self.count;
        }
    }

    /// Opens a partition that has acknowledged a batch.
    pub(super) fn on_acknowledged<T>(
        &mut self,
        index: usize,
        partition: i32,
        acknowledgement: Acknowledgement,
        queues: &mut Vec<Queue<T>>,
    ) {
        let Ok(partition) = usize::try_from(partition) else { return };
        self.add_queues(index, partition + 1, queues);
        queues[self.queues[partition]].open(acknowledgement);
    }

    fn add_queues<T>(&mut self, index: usize, count: usize, queues: &mut Vec<Queue<T>>) {
        for partition in self.queues.len()..count {
            self.queues.push(queues.len());
            queues.push(Queue::new(index, i32::try_from(partition).ok()));
        }
    }
}
