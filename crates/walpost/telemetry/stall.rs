//! Logs stalled deliveries, for operators who watch only the log. Otherwise, a broker that responds but accepts no
//! records because it lacks replicas would show only in `/readyz` and the metrics.
//!
//! The reasons come from [`health::stalls`]. A stall is logged when it starts, when it gains a reason or a cause, and
//! when it ends.

use std::convert::Infallible;
use std::time::Duration;

use walpost_core::codes::Code;
use walpost_core::problem::finding::Finding;

use super::health::{self, Limits};
use super::status::SharedStatus;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Checks for stalls forever, and logs when one starts, gains a reason or ends.
pub async fn tell(status: SharedStatus, limits: Limits) -> Infallible {
    let mut logged = LoggedCodes::default();
    // A failed delivery is logged at once, so its end needs a line even if it was too short for a stall.
    let mut was_held = false;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let snapshot = status.read();
        let is_streaming = snapshot.link.as_ref().is_some_and(|stream| !stream.view.is_stopping);
        let reasons = health::stall_findings(&snapshot, status.clock().now(), limits);
        let is_held = snapshot.link.as_ref().is_some_and(|stream| stream.held_since.is_some());
        let has_hold_ended = std::mem::replace(&mut was_held, is_held) && !is_held;
        if logged.add(&reasons) {
            let reason = Vec::from_iter(reasons.iter().map(Finding::to_string)).join("; ");
            tracing::warn!(code = "delivery_stalled", reason, "delivery is stalled");
        } else if is_streaming && reasons.is_empty() && (has_hold_ended || !logged.0.is_empty()) {
            logged.0.clear();
            tracing::info!(code = "delivery_resumed", "delivery has resumed");
        }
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
    fn a_stall_is_logged_again_only_when_its_cause_changes() {
        let stalled = health::reason(codes::SINK_STALLED, "b");
        let held = |message, cause| [health::reason(codes::ROWS_HELD, message).cause(cause), stalled.clone()];
        let mut logged = LoggedCodes::default();
        assert!(!logged.add(&[]));
        assert!(logged.add(&held("for 2 s", "[record_too_large] a")));
        assert!(!logged.add(&held("for 3 s", "[record_too_large] a")));
        assert!(logged.add(&held("for 4 s", "[dlq_parked_limit] c")));
        assert!(!logged.add(&[stalled]));
    }
}
