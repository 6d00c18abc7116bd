//! Decides whether a relay with `source.on_slot_lost = "fill"` recovers from a refused start by itself.

use super::startup::StartState;

/// The number of fills in a row that may fail. It ends a loop of crashes, each of which sends duplicates.
pub const MAX_UNFINISHED_FILLS: i64 = 3;

/// What the database shows besides the start state.
#[derive(Debug, Clone, Copy)]
pub struct Evidence {
    /// Whether the relay's horizon is valid on this server.
    pub has_horizon: bool,
    /// Is set if fills have begun at the stored checkpoint, which a finished one moves. It counts those that were not
    /// asked to stop.
    pub failed_fills: Option<i64>,
}

/// What the relay does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Recovery {
    /// It fills the gap, and then streams.
    Fill,
    /// It exits, because too many fills have failed.
    GiveUp,
    /// The state is not one that it recovers from.
    None,
}

/// Returns whether some evidence could make the relay fill in this state.
#[must_use]
pub fn may_fill(state: &StartState) -> bool {
    decide(state, Evidence { has_horizon: true, failed_fills: Some(0) }) == Recovery::Fill
}

/// Decides for the state that the relay has found.
#[must_use]
pub fn decide(state: &StartState, evidence: Evidence) -> Recovery {
    let is_fillable = match state {
        StartState::SlotMissing { .. } | StartState::SlotLost { .. } => true,
        // The checkpoint's time comes from the former primary, so only the horizon shows where the gap starts.
        StartState::Promoted { .. } => evidence.has_horizon,
        // Unless a fill has created this slot, another client is using it.
        StartState::SlotAhead { .. } | StartState::SlotUnfinished { .. } => evidence.failed_fills.is_some(),
        _ => false,
    };
    match is_fillable {
        false => Recovery::None,
        true if evidence.failed_fills >= Some(MAX_UNFINISHED_FILLS) => Recovery::GiveUp,
        true => Recovery::Fill,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::position::{SystemIdentifier, Timeline};
    use crate::protocol::lsn::Lsn;

    #[test]
    fn fills_only_a_gap_whose_cause_is_known() {
        let slot = || "walpost".to_owned();
        let position = Lsn::new(10);
        let missing = StartState::SlotMissing { slot: slot(), position };
        let lost = StartState::SlotLost { slot: slot(), reason: "wal_removed".to_owned() };
        let promoted = StartState::Promoted { from: Timeline(1), to: Timeline(2), position, switch: None };
        let ahead = StartState::SlotAhead { slot: slot(), confirmed: Lsn::new(20), position };
        let restored = StartState::Future { position, flushed: Lsn::new(5) };
        let moved = StartState::OtherSystem { checkpoint: SystemIdentifier(1), server: SystemIdentifier(2) };
        for (state, has_horizon, failed_fills, expected) in [
            (&missing, false, None, Recovery::Fill),
            (&missing, true, Some(3), Recovery::GiveUp),
            (&lost, true, None, Recovery::Fill),
            (&promoted, true, None, Recovery::Fill),
            (&promoted, false, Some(1), Recovery::None),
            (&ahead, true, None, Recovery::None),
            (&ahead, true, Some(0), Recovery::Fill),
            (&ahead, true, Some(2), Recovery::Fill),
            (&ahead, true, Some(3), Recovery::GiveUp),
            (&restored, true, Some(1), Recovery::None),
            (&moved, true, Some(1), Recovery::None),
            (&StartState::Fresh { slot: slot() }, true, None, Recovery::None),
        ] {
            assert_eq!(decide(state, Evidence { has_horizon, failed_fills }), expected, "{state:?}");
        }
    }
}
