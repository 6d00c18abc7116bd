//! How far behind the relay is, in seconds.
//!
//! The time since the last settled commit would be wrong twice: after a quiet night the first row would stand for eight hours of delay, and a stream that
//! brings nothing would look like a quiet one. So it is the longest of three waits:
//!
//! 1. of the oldest transaction that was received and is not wholly settled: the time since it committed;
//! 2. of log that the server has and the relay has not: the time since the server was first seen beyond what was received;
//! 3. while there is no stream: the time since there was none, for nobody knows what was committed meanwhile.
//!
//! It is 0 when nothing is owed and the server has nothing more. A relay that stands by for another's slot is not behind anything.
//! The first wait compares the server's clock with ours.

use std::time::Duration;

use walpost_core::time::{Moment, Timestamp};

pub use super::horizon::Horizon;
use super::status::{Phase, Snapshot};

/// See the module's documentation. `None` while another relay has the slot.
#[must_use]
pub fn behind(sight: &Snapshot, now: Moment, wall: Timestamp) -> Option<Duration> {
    if matches!(sight.phase, Phase::StandingBy(_)) {
        return None;
    }
    let Some(link) = &sight.link else { return Some(now.since(sight.down_since)) };
    let unsettled = link.view.oldest_unsettled.map(|committed| {
        let micros = wall.unix_micros().saturating_sub(committed.unix_micros());
        Duration::from_micros(u64::try_from(micros).unwrap_or(0))
    });
    let unreceived = sight.server.horizon.ahead_since(link.view.received).map(|since| now.since(since));
    Some(unsettled.max(unreceived).unwrap_or_default())
}
