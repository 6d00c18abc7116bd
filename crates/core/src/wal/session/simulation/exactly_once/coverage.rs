//! Counts the cases that a run covered.

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq)]
pub(super) struct Coverage {
    pub(super) commits: u64,
    pub(super) idle_commits: u64,
    pub(super) large_commits: u64,
    pub(super) applied_but_failed: u64,
    pub(super) aborted: u64,
    pub(super) bad_rows: u64,
    pub(super) kills: u64,
    pub(super) age_warnings: u64,
    pub(super) dead_lettered: u64,
    pub(super) parked: u64,
    pub(super) replayed: u64,
    pub(super) returned: u64,
    pub(super) dropped: u64,
    /// Commits that did not advance the checkpoint, and so contained only DLQ changes.
    pub(super) dlq_only_commits: u64,
    /// Kafka transactions that were aborted because a row was held.
    pub(super) aborted_holds: u64,
    /// Times that a row was held while no Kafka transaction was open.
    pub(super) held_between: u64,
    /// Marks that the store returned for dead letters that were already sent or dropped.
    pub(super) stale_marks: u64,
    pub(super) promotions: u64,
    /// Times that an operator moved the checkpoint back.
    pub(super) moved_back: u64,
    /// Dead-lettered rows that the store already had.
    pub(super) known_dead_letters: u64,
    /// Suspensions of the relay. The next field counts those that lasted at least a day.
    pub(super) jumps: u64,
    pub(super) day_long_jumps: u64,
    /// Times that the server's clock was set forward. The next field counts the times that it was set back.
    pub(super) clock_forward: u64,
    pub(super) clock_back: u64,
}

impl Coverage {
    pub(super) fn counts(&mut self) -> [&mut u64; 24] {
        [
            &mut self.commits,
            &mut self.idle_commits,
            &mut self.large_commits,
            &mut self.applied_but_failed,
            &mut self.aborted,
            &mut self.bad_rows,
            &mut self.kills,
            &mut self.age_warnings,
            &mut self.dead_lettered,
            &mut self.parked,
            &mut self.replayed,
            &mut self.returned,
            &mut self.dropped,
            &mut self.dlq_only_commits,
            &mut self.aborted_holds,
            &mut self.held_between,
            &mut self.stale_marks,
            &mut self.promotions,
            &mut self.moved_back,
            &mut self.known_dead_letters,
            &mut self.jumps,
            &mut self.day_long_jumps,
            &mut self.clock_forward,
            &mut self.clock_back,
        ]
    }

    pub(super) fn add(&mut self, mut other: Self) {
        for (sum, count) in self.counts().into_iter().zip(other.counts()) {
            *sum += *count;
        }
    }
}
