//! Backpressure: limits how many items, and how many bytes, are pending.

use super::Dispatcher;
use crate::delivery::ledger::Item;

/// While one partition is stalled, the others may get ahead by this multiple of [`Capacity::max_records`].
///
/// A settled record keeps its ledger entry until all earlier records are settled, and the entries use memory too.
pub(crate) const SPAN: usize = 4;

/// The limits on pending records.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Capacity {
    pub(crate) max_records: usize,
    pub(crate) max_bytes: usize,
}

impl<P: Copy + Ord> Dispatcher<P> {
    /// Whether the source may call [`admit`](Self::admit).
    pub(crate) fn has_room(&self) -> bool {
        let has_entries = self.ledger.span() < self.max_span();
        self.overflow.is_none() && self.ledger.pending().records < self.capacity.max_records && has_entries
    }

    /// Accepts the source's next item. An item that does not fit yet waits as the overflow.
    pub(crate) fn admit(&mut self, item: Item) {
        debug_assert!(self.overflow.is_none(), "the source must pause while an item overflows");
        if self.fits(&item) {
            self.ledger.issue(item);
        } else {
            self.overflow = Some(item);
        }
    }

    /// Returns the item that was accepted but is not in the ledger yet.
    pub(crate) fn overflow(&self) -> Option<&Item> {
        self.overflow.as_ref()
    }

    pub(super) fn admit_overflow(&mut self) {
        if let Some(item) = self.overflow.take() {
            self.admit(item);
        }
    }

    pub(super) fn max_span(&self) -> usize {
        self.capacity.max_records.saturating_mul(SPAN)
    }

    /// A row larger than the whole budget fits when nothing else is pending.
    fn fits(&self, item: &Item) -> bool {
        let pending = self.ledger.pending();
        pending.records == 0
            || (pending.records < self.capacity.max_records
                && pending.bytes.saturating_add(item.weight()) <= self.capacity.max_bytes)
    }
}
