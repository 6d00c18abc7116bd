//! Says in the log that something is owed and does not move, for whoever reads nothing else: a broker that answers and takes no record, for want of
//! replicas, is otherwise known to `/readyz` and the figures alone.
//!
//! It judges nothing itself, and tells of a standstill once, again when it gets another reason, and of its end.

use std::convert::Infallible;
use std::time::Duration;

use super::health::{self, Limits};
use super::status::SharedStatus;

/// How often it is looked.
const INTERVAL: Duration = Duration::from_secs(1);

/// Looks for ever.
pub async fn tell(board: SharedStatus, limits: Limits) -> Infallible {
    let mut told = 0;
    loop {
        tokio::time::sleep(INTERVAL).await;
        let reasons = health::stalls(&board.read(), board.clock().now(), limits);
        if reasons.len() > told {
            tracing::warn!(code = "delivery_stalled", reason = reasons.join("; "), "what is owed does not move");
            told = reasons.len();
        } else if reasons.is_empty() && std::mem::take(&mut told) > 0 {
            tracing::info!(code = "delivery_resumed", "what is owed moves again");
        }
    }
}
