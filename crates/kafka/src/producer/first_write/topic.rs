//! The first-write barrier's state for one topic.

use std::sync::Arc;

use super::counts::Lookup;
use super::{Admission, First};

/// Tracks which of a topic's partitions are open.
#[derive(Debug)]
pub(super) struct Topic {
    index: usize,
    name: Arc<str>,
    /// The partition count, or 0 while it is unknown.
    count: usize,
    /// The state of each known partition.
    partitions: Vec<Partition>,
    is_all_open: bool,
    /// The number of first writes in flight.
    firsts: usize,
    /// Whether one of them was sent without a partition, and so may land in any.
    has_unassigned_first: bool,
    /// Whether a partition count lookup is queued or running.
    is_lookup_pending: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Partition {
    Closed,
    FirstInFlight,
    Open,
}

impl Topic {
    pub(super) fn new(index: usize, name: Arc<str>) -> Self {
        Self {
            index,
            name,
            count: 0,
            partitions: Vec::new(),
            is_all_open: false,
            firsts: 0,
            has_unassigned_first: false,
            is_lookup_pending: false,
        }
    }

    /// Returns the partition count, if known.
    pub(super) fn count(&self) -> Option<usize> {
        (self.count > 0).then_some(self.count)
    }

    /// Returns a lookup for the partition count, unless one is already pending.
    pub(super) fn lookup(&mut self) -> Option<Lookup> {
        let was_pending = std::mem::replace(&mut self.is_lookup_pending, true);
        (!was_pending).then(|| Lookup { index: self.index, topic: Arc::clone(&self.name), known: self.count() })
    }

    /// Applies the result of a lookup.
    pub(super) fn on_count(&mut self, count: Option<usize>) {
        self.is_lookup_pending = false;
        match count {
            Some(count) if count >= self.partitions.len() => {
                self.count = count;
                self.partitions.resize(count, Partition::Closed);
                self.update_all_open();
            }
            // A topic cannot shrink, so it was recreated.
            Some(_) => self.forget(),
            None => {}
        }
    }

    /// Decides on a record for this partition, or for any partition if it is `None`.
    pub(super) fn admit(&self, partition: Option<usize>) -> Admission {
        if self.count == 0 {
            return self.admit_unassigned();
        }
        let Some(partition) = partition else { return self.admit_to_any() };
        match self.partitions.get(partition) {
            Some(Partition::Open) => Admission::Go(Some(partition)),
            Some(Partition::Closed) if !self.has_unassigned_first => self.first(Some(partition)),
            Some(Partition::Closed | Partition::FirstInFlight) => Admission::Wait,
            // Only the client knows whether this partition exists by now.
            None => self.admit_unassigned(),
        }
    }

    fn admit_unassigned(&self) -> Admission {
        if self.firsts == 0 { self.first(None) } else { Admission::Wait }
    }

    /// Decides on a record that may go to any partition, and uses it to open a closed one.
    fn admit_to_any(&self) -> Admission {
        if self.is_all_open {
            return Admission::Go(None);
        }
        let find = |state| self.partitions.iter().position(|partition| *partition == state);
        match find(Partition::Closed) {
            Some(partition) if !self.has_unassigned_first => self.first(Some(partition)),
            _ => find(Partition::Open).map_or(Admission::Wait, |partition| Admission::Go(Some(partition))),
        }
    }

    fn first(&self, partition: Option<usize>) -> Admission {
        Admission::First(First { topic: self.index, partition })
    }

    /// Records that a first write is in flight.
    pub(super) fn on_sent(&mut self, partition: Option<usize>) {
        self.firsts += 1;
        match partition {
            Some(partition) => self.set(partition, Partition::FirstInFlight),
            None => self.has_unassigned_first = true,
        }
    }

    /// Applies the report of a first write. `acknowledged_in` is its partition, if it was delivered.
    pub(super) fn on_report(&mut self, sent_to: Option<usize>, acknowledged_in: Option<usize>) {
        self.firsts = self.firsts.saturating_sub(1);
        match sent_to {
            Some(partition) => self.set(partition, Partition::Closed),
            None => self.has_unassigned_first = false,
        }
        if let Some(partition) = acknowledged_in {
            self.set(partition, Partition::Open);
        }
    }

    /// Closes all partitions and forgets the partition count.
    pub(super) fn forget(&mut self) {
        self.count = 0;
        self.partitions.clear();
        self.update_all_open();
    }

    fn set(&mut self, partition: usize, state: Partition) {
        if partition >= self.partitions.len() {
            self.partitions.resize(partition + 1, Partition::Closed);
        }
        if let Some(known) = self.partitions.get_mut(partition) {
            *known = state;
        }
        self.update_all_open();
    }

    fn update_all_open(&mut self) {
        self.is_all_open = self.partitions.iter().all(|partition| *partition == Partition::Open);
    }
}
