//! Decides which duplicates the delivery guarantee allows.
//!
//! After a crash, the relay resends what it had published but not checkpointed. A clean shutdown, a lost connection or
//! a broker outage must cause no duplicates. Each crash therefore opens a *window* of commit times, from the
//! checkpoint's commit time to the crash. A duplicate is allowed if its row's commit is in the window of an earlier
//! crash.
//!
//! A relay that was frozen for longer than `source.wal_sender_timeout_ms` cannot know what happened in the meantime.
//! Another instance may even have used its slot. The relay first discards its in-flight records, and then resends them
//! unless another instance has. This window ends when the relay froze, and allows as many duplicates as there can be
//! records in flight.
//!
//! When the broker refuses a batch, the relay replaces its producer and resends the unacknowledged records. This window
//! allows exactly as many duplicates as the proxy saw unacknowledged records.
//!
//! Commit times are not strictly in WAL order, because a backend takes the timestamp before it reserves its WAL
//! position. Each window therefore starts [`SKEW_MS`] early.
//!
//! If the checkpoint store was writable, a crash's window also limits the number of duplicates, to the events between
//! two checkpoints plus the records in flight.

/// How far two commit times may be out of commit order, in milliseconds.
pub const SKEW_MS: i64 = 1_000;

/// A duplicate record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Repeat {
    /// The row's UUID.
    pub id: [u64; 2],
    /// The record's timestamp, which is the row's commit time, in milliseconds since the Unix epoch.
    pub committed_ms: i64,
    /// When the duplicate was read, on the same clock.
    pub read_ms: i64,
    /// When the row's first record was read.
    pub first_read_ms: i64,
}

/// The duplicates that one crash, freeze or refused batch allows.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    /// The event that opened the window.
    pub cause: String,
    /// The commit time of the checkpoint at that moment, in milliseconds since the Unix epoch.
    pub checkpoint_ms: i64,
    /// When the relay crashed or froze, or when the broker refused the batch.
    pub crash_ms: i64,
    /// The time by which all of the window's duplicates must have been read, if known.
    pub until_ms: Option<i64>,
    /// The maximum number of duplicates, or `None` if there is no bound because the checkpoint store was unwritable.
    pub most: Option<usize>,
    /// The number of duplicates counted in this window.
    pub count: usize,
}

impl Window {
    /// Returns the number of duplicates above the maximum.
    #[must_use]
    pub fn excess(&self) -> usize {
        self.most.map_or(0, |most| self.count.saturating_sub(most))
    }

    /// Returns whether a row committed at this time may be resent.
    pub(super) fn covers(&self, committed_ms: i64) -> bool {
        (self.checkpoint_ms - SKEW_MS..=self.crash_ms).contains(&committed_ms)
    }

    /// Returns whether the duplicate was read at a time when this window could have caused it.
    pub(super) fn is_followed_by(&self, repeat: &Repeat) -> bool {
        (self.crash_ms..=self.until_ms.unwrap_or(i64::MAX)).contains(&repeat.read_ms)
    }

    fn allows(&self, repeat: &Repeat) -> bool {
        self.is_followed_by(repeat) && self.covers(repeat.committed_ms)
    }
}

/// Counts one duplicate in the earliest matching window that has room, or else as an excess of the last matching one.
/// Returns whether any window matches.
pub(super) fn charge(windows: &mut [Window], matches: impl Fn(&Window) -> bool) -> bool {
    let has_room = |window: &Window| window.most.is_none_or(|most| window.count < most);
    let index = windows.iter().position(|window| matches(window) && has_room(window));
    let window = index.or_else(|| windows.iter().rposition(&matches)).and_then(|index| windows.get_mut(index));
    window.map(|window| window.count += 1).is_some()
}

/// Counts each duplicate in a window that allows it, and returns the duplicates that no window allows.
#[must_use]
pub fn excuse(repeats: &[Repeat], windows: &mut [Window]) -> Vec<Repeat> {
    repeats.iter().filter(|repeat| !charge(windows, |window| window.allows(repeat))).copied().collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn window(checkpoint_ms: i64, crash_ms: i64) -> Window {
        Window { cause: "a kill".to_owned(), checkpoint_ms, crash_ms, until_ms: None, most: Some(1), count: 0 }
    }

    #[test]
    fn allows_duplicate_only_inside_an_earlier_crash_window() {
        let cases = [
            ("within the window", 50_000, 61_000, true),
            ("covered by the checkpoint", 38_000, 61_000, false),
            ("committed after the crash", 60_001, 61_000, false),
            ("read before the crash", 50_000, 59_000, false),
            ("read after the window closed", 50_000, 70_001, false),
        ];
        for (name, committed_ms, read_ms, is_allowed) in cases {
            let mut windows = [Window { until_ms: Some(70_000), ..window(40_000, 60_000) }];
            let unexplained =
                excuse(&[Repeat { id: [0; 2], committed_ms, read_ms, first_read_ms: committed_ms }], &mut windows);
            assert_eq!(unexplained.is_empty(), is_allowed, "{name}");
            assert_eq!(windows[0].count, usize::from(is_allowed), "{name}");
        }
    }

    #[test]
    fn allows_no_duplicate_without_a_crash() {
        assert_eq!(excuse(&[Repeat { id: [0; 2], committed_ms: 1, read_ms: 2, first_read_ms: 1 }], &mut []).len(), 1);
    }

    #[test]
    fn counts_excess_when_all_matching_windows_are_full() {
        let mut windows = [window(40_000, 60_000), window(40_000, 70_000), window(69_000, 80_000)];
        let repeat = Repeat { id: [0; 2], committed_ms: 50_000, read_ms: 90_000, first_read_ms: 50_000 };
        assert!(excuse(&[repeat; 3], &mut windows).is_empty());
        assert_eq!(windows.each_ref().map(|window| window.count), [1, 2, 0]);
        assert_eq!(windows.each_ref().map(Window::excess), [0, 1, 0]);
    }
}
