//! The open entries of a DLQ by their [names](Name). All counts come from one read of the store.

use crate::rows::Name;

/// Each open entry is in exactly one of these.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct DlqCounts {
    /// They wait for an operator.
    pub failed: u64,
    /// They wait behind one of those, or for an operator themselves.
    pub parked: u64,
    /// They go out by themselves once their route opens, or follow an entry that is going out.
    pub deferred: u64,
    /// They are marked to be sent.
    pub replaying: u64,
    /// They are marked to be dropped.
    pub dropping: u64,
}

impl DlqCounts {
    /// Counts entries with this name. Any other name is not that of an open entry.
    pub fn add(&mut self, name: Name, entries: u64) {
        match name {
            Name::Failed => self.failed += entries,
            Name::Parked => self.parked += entries,
            Name::Deferred => self.deferred += entries,
            Name::Replaying => self.replaying += entries,
            Name::Dropping => self.dropping += entries,
            _ => {}
        }
    }

    /// Returns the counts that are not zero.
    #[must_use]
    pub fn by_name(self) -> Vec<(u64, Name)> {
        let mut counts = vec![
            (self.failed, Name::Failed),
            (self.parked, Name::Parked),
            (self.deferred, Name::Deferred),
            (self.replaying, Name::Replaying),
            (self.dropping, Name::Dropping),
        ];
        counts.retain(|(count, _)| *count > 0);
        counts
    }
}
