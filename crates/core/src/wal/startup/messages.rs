//! The name, message, remedy and exit code of each start state.

use super::{Part, StartState};
use crate::problem::hint::command;

/// The remedy that skips the gap.
fn accept_gap() -> String {
    format!("to LOSE the rows in the gap instead, run: {}, then {}", command("checkpoint forget"), command("init"))
}

/// Points to `walpost repair`, because a message has room for only some of the recovery options.
fn see_options() -> String {
    format!("to see the recovery options, including filling the gap from the table, run: {}", command("repair"))
}

impl StartState {
    /// Returns the state's stable name, for scripts.
    #[must_use]
    pub fn name(&self) -> &'static str {
        match self {
            Self::Fresh { .. } => "fresh",
            Self::Resume { .. } => "resume",
            Self::ResumePromoted { .. } => "resume-promoted",
            Self::SlotOnly { .. } => "slot-only",
            Self::CheckpointMissing { .. } => "checkpoint-missing",
            Self::SlotMissing { .. } => "slot-missing",
            Self::SlotBusy { .. } => "slot-busy",
            Self::SlotLost { .. } => "slot-lost",
            Self::SlotAhead { .. } => "slot-ahead",
            Self::SlotUnfinished { .. } => "slot-unfinished",
            Self::SlotPhysical { .. } => "slot-physical",
            Self::SlotTemporary { .. } => "slot-temporary",
            Self::WrongPlugin { .. } => "wrong-plugin",
            Self::WrongDatabase { .. } => "wrong-database",
            Self::Future { .. } => "future",
            Self::TimelineBehind { .. } => "timeline-behind",
            Self::Promoted { .. } => "promoted",
            Self::OtherSystem { .. } => "other-system",
            Self::OtherCheckpoint { .. } => "other-checkpoint",
            Self::InRecovery => "in-recovery",
        }
    }

    /// Returns a message that describes the state, with the relevant values.
    #[must_use]
    #[expect(clippy::too_many_lines, reason = "one arm for each state")]
    pub fn message(&self) -> String {
        match self {
            Self::Fresh { slot } => {
                format!(
                    "[not_initialized] the relay is not initialized: neither slot \"{slot}\" nor a checkpoint exists"
                )
            }
            Self::Resume { start } => format!("resuming at {start}"),
            Self::ResumePromoted { start, from, to, switch } => format!(
                "[server_promoted] the server was promoted from timeline {} to {} at {switch}: resuming at {start}, \
                 before which all rows are settled on both timelines",
                from.0, to.0
            ),
            Self::SlotOnly { start } => format!(
                "[starting_without_checkpoint] the slot has no checkpoint: starting at its confirmed position {start} \
                 and assuming that all earlier rows are settled. If the relay was renamed, a prune keeps those rows"
            ),
            Self::CheckpointMissing { slot, confirmed } => format!(
                "[checkpoint_missing] slot \"{slot}\" has no checkpoint: either the checkpoint was lost or is in \
                 another store, or nothing was ever published from this slot. Starting at the slot's confirmed \
                 position {confirmed} would duplicate any rows published after it, even for read_committed consumers"
            ),
            Self::SlotMissing { slot, position } => format!(
                "[slot_missing] slot \"{slot}\" does not exist: the WAL after the checkpoint at {position} is no \
                 longer retained, so rows may be missing"
            ),
            Self::SlotBusy { slot, pid, in_creation: false } => {
                format!("[slot_busy] slot \"{slot}\" is in use by {}", holder(*pid))
            }
            Self::SlotBusy { slot, pid, in_creation: true } => format!(
                "[slot_being_created] slot \"{slot}\" is being created by {}, which is waiting for older transactions \
                 to end",
                holder(*pid)
            ),
            Self::SlotLost { slot, reason } => format!(
                "[slot_lost] the server has invalidated slot \"{slot}\" ({reason}): the WAL that it needs is gone, so \
                 rows may be missing"
            ),
            Self::SlotAhead { slot, confirmed, position } => format!(
                "[slot_ahead] slot \"{slot}\" is confirmed up to {confirmed}, ahead of the checkpoint at {position}: \
                 the slot was advanced or recreated, so the rows in between may be missing"
            ),
            Self::SlotUnfinished { slot } => format!(
                "[slot_unfinished] slot \"{slot}\" has no confirmed position: its creation never finished, or it was \
                 restored without one"
            ),
            Self::SlotPhysical { slot } => {
                format!("[slot_physical] slot \"{slot}\" is a physical slot, which does not support logical decoding")
            }
            Self::SlotTemporary { slot } => {
                format!("[slot_temporary] slot \"{slot}\" is a temporary slot, which is dropped when its session ends")
            }
            Self::WrongPlugin { slot, plugin, wanted } => {
                format!("[slot_wrong_plugin] slot \"{slot}\" uses the output plugin {plugin} instead of {wanted}")
            }
            Self::WrongDatabase { slot, database, wanted } => format!(
                "[slot_wrong_database] slot \"{slot}\" is configured for database \"{wanted}\" but belongs to \
                 database \"{database}\""
            ),
            Self::Future { position, flushed } => format!(
                "[position_beyond_wal] the settled position {position} is beyond the end of the server's WAL at \
                 {flushed}: the server was restored from older data"
            ),
            Self::TimelineBehind { checkpoint, server } => format!(
                "[timeline_behind] the checkpoint is on timeline {} but the server is on timeline {}: the server is a \
                 former primary or was restored from older data",
                checkpoint.0, server.0
            ),
            Self::Promoted { from, to, position, switch: Some(switch) } => format!(
                "[checkpoint_on_old_timeline] the server was promoted from timeline {} to {} at {switch}, before the \
                 checkpoint at {position}: the server lost the rows published between these positions, and new rows \
                 reuse their LSNs",
                from.0, to.0
            ),
            Self::Promoted { from, to, position, switch: None } => format!(
                "[checkpoint_on_old_timeline] the checkpoint at {position} is on timeline {}, which is not a known \
                 ancestor of the server's timeline {}",
                from.0, to.0
            ),
            Self::OtherSystem { checkpoint, server } => format!(
                "[checkpoint_of_other_cluster] the checkpoint belongs to another cluster: its system identifier is {} \
                 but the server's is {}",
                checkpoint.0, server.0
            ),
            Self::OtherCheckpoint { part, found, wanted } => format!(
                "[checkpoint_of_other_relay] the checkpoint belongs to {} \"{found}\" instead of \"{wanted}\"",
                part.name()
            ),
            Self::InRecovery => {
                "[server_is_standby] the server is a database replica (pg_is_in_recovery() is true)".to_owned()
            }
        }
    }

    /// Returns the next step for the operator, or `None` if no action is needed.
    #[must_use]
    pub fn remedy(&self) -> Option<String> {
        let see_options = see_options();
        let accept_gap = accept_gap();
        let drop_slot = |slot: &str| format!("SELECT pg_drop_replication_slot('{slot}')");
        Some(match self {
            Self::Resume { .. } | Self::ResumePromoted { .. } => return None,
            Self::Fresh { .. } => format!("run: {}", command("init")),
            Self::SlotOnly { .. } => format!("to see the stored positions, run: {}", command("checkpoint show")),
            Self::CheckpointMissing { .. } => format!(
                "if nothing was published yet or duplicates are acceptable, run: {}; if the checkpoint is in another \
                 store, use that store's configuration and run: {}; to see the recovery options, run: {}",
                command("checkpoint adopt-slot"),
                command("checkpoint copy --to kafka"),
                command("repair")
            ),
            Self::SlotMissing { .. } => format!("{see_options}; {accept_gap}"),
            Self::SlotBusy { in_creation: true, .. } => "the relay waits for the slot; to list the open transactions, \
                 run: SELECT pid, xact_start, query FROM pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY \
                 xact_start, and SELECT * FROM pg_prepared_xacts"
                .to_owned(),
            Self::SlotBusy { slot, .. } => format!(
                "the relay waits for the slot; to see who is using it, run: SELECT * FROM pg_stat_replication WHERE \
                 pid = (SELECT active_pid FROM pg_replication_slots WHERE slot_name = '{slot}')"
            ),
            Self::SlotLost { slot, reason } => {
                format!(
                    "{}; {see_options}; {accept_gap}, after dropping the slot ({})",
                    prevention(reason),
                    drop_slot(slot)
                )
            }
            Self::SlotAhead { .. } => {
                format!("{see_options}; to LOSE the rows in the gap instead, run: {}", command("checkpoint adopt-slot"))
            }
            Self::SlotUnfinished { slot } | Self::SlotPhysical { slot } | Self::WrongPlugin { slot, .. } => {
                format!(
                    "set source.slot to another name, or drop this slot ({}) and run: {}",
                    drop_slot(slot),
                    command("init")
                )
            }
            Self::SlotTemporary { .. } => {
                format!(
                    "set source.slot to another name, or end the session that created the slot, then run: {}",
                    command("init")
                )
            }
            Self::WrongDatabase { .. } => {
                "correct the database in source.url, or set source.slot to another name".to_owned()
            }
            Self::Future { .. } | Self::TimelineBehind { .. } => format!(
                "point source.url at the current primary, or keep this server and repair the gap; {see_options}; \
                 {accept_gap}"
            ),
            // A restored or promoted server often has no slot to adopt, and this state does not say whether it has.
            Self::Promoted { .. } => see_options,
            Self::OtherSystem { .. } => {
                format!("point source.url at the right server; after an upgrade or a move, {see_options}; {accept_gap}")
            }
            Self::OtherCheckpoint { .. } => format!(
                "correct source.url, source.slot or the checkpoint's location; if the configuration is right, \
                 {see_options}"
            ),
            Self::InRecovery => "point source.url at the primary".to_owned(),
        })
    }

    /// Returns the process exit code for this state, or 0 if the relay may start.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::Resume { .. } | Self::ResumePromoted { .. } | Self::SlotOnly { .. } => 0,
            Self::Fresh { .. } => 20,
            Self::SlotMissing { .. } => 21,
            Self::SlotBusy { .. } => 22,
            Self::SlotLost { .. } => 23,
            Self::SlotAhead { .. } => 24,
            Self::SlotUnfinished { .. } => 25,
            Self::SlotPhysical { .. } => 26,
            Self::SlotTemporary { .. } => 27,
            Self::WrongPlugin { .. } => 28,
            Self::WrongDatabase { .. } => 29,
            Self::Future { .. } => 30,
            Self::TimelineBehind { .. } => 31,
            Self::Promoted { .. } => 32,
            Self::OtherSystem { .. } => 33,
            Self::OtherCheckpoint { .. } => 34,
            Self::InRecovery => 35,
            Self::CheckpointMissing { .. } => 36,
        }
    }
}

/// Names the holder of a slot.
fn holder(pid: Option<u32>) -> String {
    pid.map_or("another session".to_owned(), |pid| format!("server process {pid}"))
}

impl Part {
    fn name(self) -> &'static str {
        match self {
            Self::Relay => "relay",
            Self::Database => "database",
            Self::Slot => "slot",
        }
    }
}

/// Returns advice that prevents the same invalidation in the future.
///
/// Since PostgreSQL 17, `reason` is the `invalidation_reason` of `pg_replication_slots`. In earlier versions, the cause
/// is nearly always too much retained WAL.
fn prevention(reason: &str) -> &'static str {
    match reason {
        "idle_timeout" => "raise idle_replication_slot_timeout to allow longer relay downtime",
        "wal_level_insufficient" => "keep wal_level = logical",
        "rows_removed" => "set hot_standby_feedback = on if the slot is on a database replica",
        _ => "raise max_slot_wal_keep_size to cover the WAL written during relay downtime",
    }
}
