//! Spaces out reads that cost the server much more than their rows explain, as behind an old snapshot or with hundreds of
//! partitions.

use std::time::Duration;

use super::Rows;

/// What a read may cost without a pause.
const FREE_TIME: Duration = Duration::from_millis(2);
const FREE_NANOS_PER_BYTE: u64 = 50;

/// The pause is this many times the excess.
const PAUSE_FACTOR: u32 = 9;
const MAX_PAUSE: Duration = Duration::from_secs(2);

/// The excess time of the last reads. Only the least counts, so that a wait for a lock or a CPU delays no later event.
#[derive(Debug, Default)]
pub(super) struct Pace([Duration; 3]);

impl Pace {
    /// Returns the shortest pause after a read. There is none in a backlog.
    pub(super) fn pause_after(&mut self, server_time: Duration, found: &[Rows]) -> Duration {
        let bytes: usize = found.iter().map(|rows| rows.bytes).sum();
        let free = FREE_TIME + Duration::from_nanos(bytes as u64 * FREE_NANOS_PER_BYTE);
        let is_backlog = found.iter().any(|rows| rows.has_more);
        self.0.rotate_right(1);
        self.0[0] = if is_backlog { Duration::ZERO } else { server_time.saturating_sub(free) };
        self.0.into_iter().map(|excess| excess.saturating_mul(PAUSE_FACTOR)).fold(MAX_PAUSE, Duration::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lasting_cost_without_a_backlog_causes_a_pause() {
        let mut pace = Pace::default();
        let times = [1, 900, 1, 52, 52, 52, 900, 900, 900];
        let pauses = times.map(|millis| pace.pause_after(Duration::from_millis(millis), &[]).as_millis());
        assert_eq!(pauses, [0, 0, 0, 0, 0, 450, 450, 450, 2000]);
        let backlog = [Rows { has_more: true, ..Rows::new(0) }];
        assert_eq!(pace.pause_after(Duration::from_secs(1), &backlog), Duration::ZERO);
    }
}
