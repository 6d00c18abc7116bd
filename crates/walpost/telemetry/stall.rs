//! Logs stalled deliveries, for operators who watch only the log. Otherwise, a broker that responds but accepts no
//! records because it lacks replicas would show only in `/readyz` and the metrics.
//!
//! The reasons come from [`health::stalls`]. A stall is logged when it starts, when it gains a reason or a cause, and
//! when it ends.

use std::convert::Infallible;
use std::time::Duration;

use walpost_core::codes::Code;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::logged;

use super::health::{self, Limits};
use super::status::SharedStatus;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Checks for stalls forever, and logs when one starts, gains a reason or ends.
pub(crate) async fn tell(status: SharedStatus, limits: Limits) -> Infallible {
    let mut logged = LoggedCodes::default();
    // A failed delivery is logged at once, so its end needs a line even if it was too short for a stall.
    let mut stall: Option<Stall> = None;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let snapshot = status.read();
        let reasons = health::stalls(&snapshot, status.clock().now(), limits);
        if logged.add(&reasons) {
            let reason = logged::reason(Problem::joined(reasons.iter().map(|reason| &reason.problem)));
            tracing::warn!(code = "delivery_stalled", reason, "delivery is stalled");
        }
        let delivered = snapshot.totals.delivered;
        let Some(stream) = snapshot.link.as_ref().filter(|stream| !stream.view.is_stopping) else { continue };
        if stream.held_since.is_some() || !reasons.is_empty() {
            stall.get_or_insert(Stall { delivered, idle_checks: 0 }).idle_checks = 0;
            continue;
        }
        let is_idle = stream.view.pending.records == 0
            && snapshot.sink_outage.is_none()
            && snapshot.dlq.as_ref().is_none_or(|dlq| dlq.open == 0)
            && status.poll().is_none_or(|poll| poll.retrying_rows == Some(0));
        if let Some(ended) = stall.take_if(|stall| stall.has_ended(delivered, is_idle)) {
            logged.0.clear();
            let has_delivered = delivered > ended.delivered;
            let message = if has_delivered { "delivery has resumed" } else { "no event is waiting any more" };
            tracing::info!(code = "delivery_resumed", "{message}");
        }
    }
}

/// A stall or a hold whose end has not been logged.
struct Stall {
    /// The number of delivered records when it began.
    delivered: u64,
    /// How many checks in a row have found no waiting event since.
    idle_checks: u32,
}

impl Stall {
    /// While events wait, only a delivery is a recovery. A new session needs a moment to receive them again.
    fn has_ended(&mut self, delivered: u64, is_idle: bool) -> bool {
        self.idle_checks = if is_idle { self.idle_checks + 1 } else { 0 };
        delivered > self.delivered || self.idle_checks >= 2
    }
}

/// The codes that were logged for the current stall.
#[derive(Default)]
struct LoggedCodes(Vec<Code>);

impl LoggedCodes {
    /// Adds the codes of the reasons and their causes, and returns whether any is new.
    fn add(&mut self, reasons: &[Finding]) -> bool {
        let before = self.0.len();
        for code in reasons.iter().flat_map(|reason| reason.codes_of_cause().chain([reason.code])) {
            if !self.0.contains(&code) {
                self.0.push(code);
            }
        }
        self.0.len() > before
    }
}

#[cfg(test)]
mod tests {
    use walpost_core::codes;

    use super::*;

    #[test]
    fn while_events_wait_only_a_delivery_is_a_recovery() {
        let mut stall = Stall { delivered: 5, idle_checks: 0 };
        assert!(![false, true, false, true].into_iter().any(|is_idle| stall.has_ended(5, is_idle)));
        assert!(stall.has_ended(5, true));
        assert!(Stall { delivered: 5, idle_checks: 0 }.has_ended(6, false));
    }

    #[test]
    fn a_stall_is_logged_again_only_when_its_cause_changes() {
        let stalled = health::reason(codes::SINK_STALLED, "b");
        let held = |message, cause| {
            [
                health::reason(codes::ROWS_HELD, message).because(Problem::from_stored(codes::UNEXPECTED, cause)),
                stalled.clone(),
            ]
        };
        let mut logged = LoggedCodes::default();
        assert!(!logged.add(&[]));
        assert!(logged.add(&held("for 2 s", "[record_too_large] a")));
        assert!(!logged.add(&held("for 3 s", "[record_too_large] a")));
        assert!(logged.add(&held("for 4 s", "[dlq_parked_limit] c")));
        assert!(!logged.add(&[stalled]));
    }
}
