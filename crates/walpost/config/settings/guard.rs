//! The validated `[guard]` section.

/// When to warn about the backlog, and whether to drop the slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Guard {
    /// The most retained WAL in bytes, or in poll mode the most pending rows. `None` turns the guard off.
    pub(crate) max: Option<u64>,
    pub(crate) warn_percent: u8,
    /// Set only in WAL mode, with a maximum, and if a fill can publish the gap.
    pub(crate) drops_slot: bool,
    pub(crate) rows_are_kept: bool,
}
