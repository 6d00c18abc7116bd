//! The queue of commands for the DLQ store, which answers them in order.

use std::collections::VecDeque;

/// A queue of commands. The first `submitted` items have been sent to the store and await its answer.
#[derive(Debug)]
pub(super) struct Queue<T> {
    pub(super) items: VecDeque<T>,
    pub(super) submitted: usize,
}

impl<T> Queue<T> {
    /// Marks the next item as submitted and returns it.
    pub(super) fn submit_next(&mut self) -> Option<&T> {
        let next = self.items.get(self.submitted)?;
        self.submitted += 1;
        Some(next)
    }

    pub(super) fn unsubmitted(&self) -> impl Iterator<Item = &T> {
        self.items.iter().skip(self.submitted)
    }

    /// Inserts an item at this index among the unsubmitted items, or at the end.
    pub(super) fn insert(&mut self, index: Option<usize>, item: T) {
        match index {
            Some(index) => self.items.insert(self.submitted + index, item),
            None => self.items.push_back(item),
        }
    }

    /// Removes and returns the oldest submitted item, if it matches.
    pub(super) fn confirm(&mut self, is_match: impl FnOnce(&T) -> bool) -> Option<T> {
        if self.submitted == 0 || !self.items.front().is_some_and(is_match) {
            return None;
        }
        self.submitted -= 1;
        self.items.pop_front()
    }
}

impl<T> Default for Queue<T> {
    fn default() -> Self {
        Self { items: VecDeque::new(), submitted: 0 }
    }
}
