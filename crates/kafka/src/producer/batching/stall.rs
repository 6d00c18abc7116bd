//! Distinguishes a batch that is stuck from one that waits for its turn.
//!
//! A client serves its partitions in its own order, so the oldest batch in flight can be the last on its connection.
//! That batch is only queueing as long as the brokers acknowledge other batches that were sent at about the same time.

use std::time::Duration;

use tokio::time::Instant;

use super::Batcher;

/// A batch may be ahead of one that was passed to its client up to this much earlier.
const REORDERING: Duration = Duration::from_secs(1);

impl<T> Batcher<T> {
    /// Returns since when the oldest batch in flight has waited without a sign that its queue moves.
    pub(crate) fn stuck_since(&self) -> Option<Instant> {
        let (_, oldest_since) = self.oldest_sender()?;
        Some(oldest_since.max(self.queue_moved_at))
    }

    /// Notes the acknowledgement of a batch that was sent at `sent_at`, and is no longer in flight.
    pub(super) fn note_queue_movement(&mut self, sent_at: Instant, now: Instant) {
        let Some(&oldest) = self.in_flight.front() else { return };
        if self.queues[oldest].batch().is_some_and(|oldest| sent_at <= oldest.sent_at + REORDERING) {
            self.queue_moved_at = now;
        }
    }
}
