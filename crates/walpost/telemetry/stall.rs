//! Logs stalled deliveries, for operators who watch only the log. Otherwise, a broker that responds but accepts no
//! records because it lacks replicas would show only in `/readyz` and the metrics.
//!
//! The reasons come from [`health::stalls`]. A stall is logged when it starts, when it gains a reason, and when it
//! ends.

use std::convert::Infallible;
use std::time::Duration;

use super::health::{self, Limits};
use super::status::SharedStatus;

/// The time between two checks.
const INTERVAL: Duration = Duration::from_secs(1);

/// Checks for stalls forever, and logs when one starts, gains a reason or ends.
pub async fn tell(status: SharedStatus, limits: Limits) -> Infallible {
    let mut logged_reasons = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let reasons = health::stalls(&status.read(), status.clock().now(), limits);
        if reasons.len() > logged_reasons {
            tracing::warn!(code = "delivery_stalled", reason = reasons.join("; "), "delivery is stalled");
            logged_reasons = reasons.len();
        } else if reasons.is_empty() && std::mem::take(&mut logged_reasons) > 0 {
            tracing::info!(code = "delivery_resumed", "delivery has resumed");
        }
    }
}
