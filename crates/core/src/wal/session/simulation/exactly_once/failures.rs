//! Checks that bisection makes progress in exactly-once mode, where each failure aborts a whole Kafka transaction.
//!
//! Within one process, a row may fail a few times with others in flight, in ever smaller parts, and once more alone. A
//! replay may fail with others at most once. After that, the row is dead-lettered or the replay is returned, without
//! being published again. If a DLQ limit prevents dead-lettering, the row is retried only after the maximum backoff.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::dlq::DeadLetterId;
use crate::position::Identity;
use crate::time::Moment;

/// The delivery failures of each row and replay.
#[derive(Debug, Default)]
pub(super) struct FailureHistory {
    failed: BTreeMap<Published, Failed>,
}

/// The origin of a published record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Published {
    Row(Identity),
    Replay(DeadLetterId),
}

#[derive(Debug)]
struct Failed {
    first_at: Moment,
    last_at: Moment,
    times: u32,
}

/// How often a row may fail with others in flight: first with up to a dozen rows, and then with a third as many each
/// time. A later part may also include rows that were dead-lettered during the first attempt.
const MAX_FAILURES_WITH_OTHERS: u32 = 4;

impl FailureHistory {
    /// Notes a failure that aborted the transaction, and checks that the record has not failed too often or too soon.
    pub(super) fn failed(
        &mut self,
        published: Published,
        was_alone: bool,
        was_rejected: bool,
        max_backoff: Duration,
        now: Moment,
    ) {
        if let Some(failed) =
            self.failed.get(&published).filter(|_| was_rejected && matches!(published, Published::Row(_)))
        {
            assert!(now.since(failed.last_at) >= max_backoff, "{published:?} was rejected and then retried too soon");
        }
        let failed = self.failed.entry(published).or_insert(Failed { first_at: now, last_at: now, times: 0 });
        failed.last_at = now;
        let max_with_others = if let Published::Row(_) = published { MAX_FAILURES_WITH_OTHERS } else { 1 };
        assert!(was_alone || failed.times < max_with_others, "{published:?} failed too often with other records");
        failed.times += 1;
        let waits = match published {
            Published::Row(_) => now.since(failed.first_at).as_millis() / max_backoff.as_millis(),
            Published::Replay(_) => 0,
        };
        let is_too_often = u128::from(failed.times) > u128::from(max_with_others) + 1 + waits;
        assert!(!is_too_often, "{published:?} failed {} times and is still being published", failed.times);
    }

    /// Notes that a failed replay was committed as returned. If it is marked again, it may fail again, but only alone.
    pub(super) fn returned(&mut self, id: DeadLetterId) {
        if let Some(failed) = self.failed.get_mut(&Published::Replay(id)) {
            failed.times = 1;
        }
    }
}
