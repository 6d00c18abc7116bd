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
pub(super) struct Blame {
    failed: BTreeMap<Sent, Failed>,
}

/// The origin of a published record.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Sent {
    Row(Identity),
    Letter(DeadLetterId),
}

#[derive(Debug)]
struct Failed {
    first_at: Moment,
    last_at: Moment,
    times: u32,
}

/// How often a row may fail with others in flight: first with up to a dozen rows, and then with a third as many each
/// time. A later part may also include rows that were dead-lettered during the first attempt.
const AMONG_OTHERS: u32 = 4;

impl Blame {
    /// Notes a failure that aborted the transaction, and checks that the record has not failed too often or too soon.
    pub(super) fn failed(&mut self, sent: Sent, was_alone: bool, was_judged: bool, patience: Duration, now: Moment) {
        if let Some(failed) = self.failed.get(&sent).filter(|_| was_judged && matches!(sent, Sent::Row(_))) {
            assert!(now.since(failed.last_at) >= patience, "{sent:?} was rejected and then retried too soon");
        }
        let failed = self.failed.entry(sent).or_insert(Failed { first_at: now, last_at: now, times: 0 });
        failed.last_at = now;
        let among_others = if let Sent::Row(_) = sent { AMONG_OTHERS } else { 1 };
        assert!(was_alone || failed.times < among_others, "{sent:?} failed too often with other records");
        failed.times += 1;
        let waits = match sent {
            Sent::Row(_) => now.since(failed.first_at).as_millis() / patience.as_millis(),
            Sent::Letter(_) => 0,
        };
        let is_known = u128::from(failed.times) > u128::from(among_others) + 1 + waits;
        assert!(!is_known, "{sent:?} failed {} times and is still being published", failed.times);
    }

    /// Notes that a failed replay was committed as returned. If it is marked again, it may fail again, but only alone.
    pub(super) fn returned(&mut self, letter: DeadLetterId) {
        if let Some(failed) = self.failed.get_mut(&Sent::Letter(letter)) {
            failed.times = 1;
        }
    }
}
