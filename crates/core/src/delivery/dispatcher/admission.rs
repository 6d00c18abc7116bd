//! Backpressure: limits how many items, and how many bytes, are pending.

use super::Dispatcher;
use crate::delivery::ledger::Item;
use crate::port::Window;

/// While one partition is stalled, the others may get ahead until the ledger has this multiple of the window's records,
/// but by no more than [`MAX_AHEAD`].
///
/// A settled record keeps its ledger entry until all earlier records are settled, and the entries use memory too.
pub(crate) const SPAN: usize = 4;
const MAX_AHEAD: usize = 50_000;

impl<P: Copy + Ord> Dispatcher<P> {
    /// Whether the source may call [`admit`](Self::admit).
    pub(crate) fn has_room(&self) -> bool {
        let window = self.admission_window();
        let has_entries = self.ledger.span() < max_span(window);
        let pending = self.ledger.pending();
        // Only a window that has shrunk can be smaller than several pending items.
        let has_bytes = pending.bytes <= window.bytes || pending.records == 1;
        self.overflow.is_none() && pending.records < window.records && has_entries && has_bytes
    }

    fn admission_window(&self) -> Window {
        self.read_ahead.widen(self.window).within(self.room)
    }

    /// Lowers the capacity to `room`. Unlike the window, it also limits reading ahead.
    pub(crate) fn set_room(&mut self, room: Window) {
        self.room = room.within(self.capacity);
    }

    /// Limits the pending items to `window`, or to the capacity if that is smaller. Items that are already pending
    /// stay.
    pub(crate) fn set_window(&mut self, window: Window) {
        self.window = window.within(self.room);
        self.admit_overflow();
    }

    /// Accepts the source's next item. An item that does not fit yet waits as the overflow.
    pub(crate) fn admit(&mut self, item: Item) {
        debug_assert!(self.overflow.is_none(), "the source must pause while an item overflows");
        if self.fits(&item) {
            self.ledger.issue(item);
            if let Some(end) = self.standalone_end.take() {
                self.ledger.close_at(end, None);
            }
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

    /// A row larger than the whole budget fits when nothing else is pending.
    fn fits(&self, item: &Item) -> bool {
        let window = self.admission_window();
        let pending = self.ledger.pending();
        pending.records == 0
            || (pending.records < window.records && pending.bytes.saturating_add(item.weight()) <= window.bytes)
    }
}

/// Returns the most ledger entries for a window.
pub(super) fn max_span(window: Window) -> usize {
    window.records.saturating_add(window.records.saturating_mul(SPAN - 1).min(MAX_AHEAD))
}
