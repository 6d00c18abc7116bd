//! The duplicates that the delivery guarantee allows without a crash.
//!
//! When the broker refuses a batch, the relay replaces its producer. The new producer resends every unacknowledged
//! record, although the broker may have written it. The proxy observes both the refusal and the unacknowledged records
//! on the wire, so this check does not rely on the relay's log.

use super::Act;
use crate::checker::Window;
use crate::proxy::Abandoned;

/// Returns one window for each producer that was replaced while it had unacknowledged records.
pub(super) fn windows(acts: &[Act], abandoned: &[Abandoned]) -> Vec<Window> {
    let window = |&Abandoned { at_ms, records }: &Abandoned| Window {
        cause: "a refused batch".to_owned(),
        // Every record before a checkpoint has been acknowledged.
        checkpoint_ms: acts.iter().rfind(|act| act.struck_ms <= at_ms).map_or(0, |act| act.checkpoint_ms),
        crash_ms: at_ms,
        // The relay has caught up once it has recovered from a later fault.
        until_ms: acts.iter().find(|act| act.struck_ms > at_ms).map(|act| act.settled_ms),
        most: Some(records),
        count: 0,
    };
    abandoned.iter().map(window).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::chaos::{Fault, Step};

    fn act(struck_ms: i64) -> Act {
        Act {
            step: Step { number: 1, fault: Fault::AcksLost, pause: Duration::ZERO, lasts: Duration::ZERO, dice: 0 },
            checkpoint_ms: struck_ms - 1,
            struck_ms,
            healed_ms: struck_ms + 1,
            settled_ms: struck_ms + 2,
            is_hit: true,
            facts: String::new(),
            owed: 1,
            clients: 1,
            first_delivery: None,
            caught_up: Some(Duration::ZERO),
        }
    }

    #[test]
    fn window_spans_previous_checkpoint_to_next_recovery() {
        let abandoned = [5, 19, 25].map(|at_ms| Abandoned { at_ms, records: 490 });
        let windows = windows(&[act(10), act(20)], &abandoned);
        let spans: Vec<_> = windows.iter().map(|window| (window.checkpoint_ms, window.until_ms)).collect();
        assert_eq!(spans, [(0, Some(12)), (9, Some(22)), (19, None)]);
        assert!(windows.iter().all(|window| window.most == Some(490)));
    }
}
