//! Checks the final content of the DLQ against the committed rows and the records that arrived.
//!
//! **Each committed row is exactly one of these**: a record, an open dead letter or a dropped dead letter. A replayed
//! dead letter counts as a record. Exactly-once delivery has no exceptions. At-least-once delivery has two:
//! - After a crash, the relay processes again the rows that it had published but not checkpointed, and the result may
//!   differ. A row may therefore be both a record and a dead letter, but only if its commit is in the crash's window.
//! - A dead letter that was being replayed during a crash is sent again.
//!
//! **Only bad rows may fail.** A valid row may be parked behind another row of its key, and be replayed or dropped with
//! it. It must never be recorded as failed, whatever the broker reports for its batch or its neighbours. This also
//! applies to replays: a replay that fails turns a parked entry into a failed one, and a valid row has no reason to
//! fail while the topics exist and are writable, unless it would overtake a dead letter of another route.
//!
//! **Order**: a record must not overtake an older open dead letter of its key. A dropped dead letter blocks nothing.

use std::collections::HashMap;
use std::fmt;

use super::row_id::parse_uuid;
use super::{Cases, Expected, Repeat, SKEW_MS, Window};

/// The state of a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LetterState {
    /// Neither sent nor dropped.
    Open,
    /// Replayed, according to the store.
    Sent,
    /// Dropped.
    Dropped,
}

/// A dead letter, as the store reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Letter {
    /// The entry's state.
    pub state: LetterState,
    /// Whether the entry was only parked behind another entry with the same key.
    pub is_parked: bool,
    /// The earliest time at which the entry may have been replayed, in milliseconds since the Unix epoch. This is when
    /// an operator last marked it or, for an automatic replay, when it was stored.
    pub marked_ms: Option<i64>,
}

/// The number of dead letters in each state.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LetterCounts {
    /// Neither sent nor dropped.
    pub open: usize,
    /// Replayed.
    pub sent: usize,
    /// Dropped.
    pub dropped: usize,
    /// How many of the entries, in any state, were parked behind another entry with the same key.
    pub parked: usize,
}

impl LetterCounts {
    /// Returns the total number of dead letters.
    #[must_use]
    pub fn all(self) -> usize {
        self.open + self.sent + self.dropped
    }
}

impl fmt::Display for LetterCounts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { open, sent, dropped, parked } = self;
        write!(f, "{} ({parked} parked): {sent} sent, {dropped} dropped, {open} open", self.all())
    }
}

/// All dead letters, indexed by row id.
#[derive(Debug, Default)]
pub struct Letters {
    dead_letters: HashMap<[u64; 2], Stored>,
    /// Entries that cannot be correct, whatever was committed.
    invalid: Cases,
}

#[derive(Debug)]
struct Stored {
    entry: Letter,
    /// Why the row failed, or `None` if it was only parked.
    reason: Option<Box<str>>,
    is_committed: bool,
}

impl Letters {
    /// Adds the dead letter of the row with this id.
    pub fn add(&mut self, event_id: &str, entry: Letter, reason: &str) {
        let Some(id) = parse_uuid(event_id) else {
            return self.invalid.add(|| format!("dead letter for row {event_id:?}, which no writer wrote"));
        };
        let is_ended = entry.state != LetterState::Open;
        if is_ended && entry.marked_ms.is_none() {
            self.invalid.add(|| {
                format!("the dead letter for row {event_id} was {:?} without a manual or automatic mark", entry.state)
            });
        }
        let reason = (!entry.is_parked).then(|| reason.into());
        if self.dead_letters.insert(id, Stored { entry, reason, is_committed: false }).is_some() {
            self.invalid.add(|| format!("two dead letters for row {event_id}"));
        }
    }

    /// Counts the dead letters in each state.
    #[must_use]
    pub fn counts(&self) -> LetterCounts {
        let mut counts = LetterCounts::default();
        for Stored { entry, .. } in self.dead_letters.values() {
            match entry.state {
                LetterState::Open => counts.open += 1,
                LetterState::Sent => counts.sent += 1,
                LetterState::Dropped => counts.dropped += 1,
            }
            counts.parked += usize::from(entry.is_parked);
        }
        counts
    }

    /// Returns whether a crash explains this duplicate of a dead-lettered row. If so, counts the duplicate in that
    /// crash's window.
    pub fn excuse(&self, repeat: &Repeat, windows: &mut [Window]) -> bool {
        let Some(marked_ms) = self.dead_letters.get(&repeat.id).and_then(|stored| stored.entry.marked_ms) else {
            return false;
        };
        // The store keeps only the last mark. A record that was read before it proves that there was an earlier mark.
        let sent_since = marked_ms.min(repeat.first_read_ms);
        let was_in_flight = |window: &Window| sent_since - SKEW_MS <= window.crash_ms && window.is_followed_by(repeat);
        // The row was published, processed again after the crash, and then dead-lettered. Its replay is a duplicate
        // whenever it happens.
        let between = repeat.first_read_ms - SKEW_MS..=repeat.read_ms;
        let was_published = |window: &Window| window.covers(repeat.committed_ms) && between.contains(&window.crash_ms);
        super::windows::charge(windows, |window| was_in_flight(window) || was_published(window))
    }

    /// Returns the dead letter of a committed row, and records that the row was committed.
    pub(super) fn of_row(&mut self, id: [u64; 2]) -> Option<Letter> {
        let stored = self.dead_letters.get_mut(&id)?;
        stored.is_committed = true;
        Some(stored.entry)
    }

    /// Describes the problem if the row is valid but was dead-lettered as failed.
    pub(super) fn false_failure(&self, id: [u64; 2], row: &Expected) -> Option<String> {
        let Stored { entry, reason, .. } = self.dead_letters.get(&id)?;
        let reason = reason.as_deref().filter(|_| row.is_misfit == Some(false))?;
        if reason.starts_with("[dlq_would_overtake]") {
            return None;
        }
        Some(format!("{row} is valid, but failed (its dead letter is {:?}): {reason}", entry.state))
    }

    /// Returns the impossible entries, including those without a committed row. Call this after all rows are checked.
    pub(super) fn invalid(self) -> Cases {
        let mut invalid = self.invalid;
        for (id, Stored { entry, .. }) in self.dead_letters.iter().filter(|(_, stored)| !stored.is_committed) {
            let [high, low] = id;
            invalid.add(|| {
                format!("dead letter for row {high:016x}{low:016x} ({:?}): rolled back, or never written", entry.state)
            });
        }
        invalid
    }
}

/// Describes the problem if a delivered row also has an open or dropped dead letter, and no window allows that.
pub(super) fn contradiction(row: &Expected, entry: Option<Letter>, windows: &[Window]) -> Option<String> {
    let entry = entry.filter(|entry| entry.state != LetterState::Sent)?;
    let allows = |window: &Window| row.timestamp_ms.is_some_and(|committed_ms| window.covers(committed_ms));
    let is_unexplained = !windows.iter().any(allows);
    is_unexplained.then(|| format!("{row} arrived, but its dead letter is {:?}", entry.state))
}
