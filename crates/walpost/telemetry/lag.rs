//! The relay's lag, as a duration.
//!
//! The time since the last settled commit would be wrong in two ways. After a quiet night, the first row would show
//! eight hours of lag, and a stalled stream would look like an idle one. The lag is therefore the longest of:
//!
//! 1. The time since the commit of the oldest received transaction that is not fully settled. This compares the
//!    server's clock with the local one.
//! 2. The time since the server was first seen with WAL that the relay has not received.
//! 3. While there is no stream, the time since it went down, because any rows may have been committed since.
//!
//! In poll mode, the first is the age of the oldest row that is ready or waits for a retry.
//!
//! The lag is 0 when nothing is pending and the server has no more WAL. A standby instance has no lag.

use std::time::Duration;

use walpost_core::time::{Moment, Timestamp};

use super::status::{Phase, Snapshot};

/// Returns the relay's lag, or `None` while another relay holds the slot.
#[must_use]
pub(crate) fn behind(snapshot: &Snapshot, now: Moment, wall: Timestamp) -> Option<Duration> {
    if matches!(snapshot.phase, Phase::StandingBy(_)) {
        return None;
    }
    let Some(stream) = &snapshot.link else { return Some(now.since(snapshot.down_since)) };
    let unsettled = stream.view.oldest_unsettled.map(|committed| {
        let micros = wall.unix_micros().saturating_sub(committed.unix_micros());
        Duration::from_micros(u64::try_from(micros).unwrap_or(0))
    });
    let unreceived = snapshot.server.horizon.ahead_since(stream.view.received).map(|since| now.since(since));
    Some(unsettled.max(unreceived).unwrap_or_default())
}
