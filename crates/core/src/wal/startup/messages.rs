//! The name, problem and exit code of each start state.

use super::{Part, StartState};
use crate::codes;
use crate::problem::Problem;
use crate::problem::hint::Hint;

/// The hint that skips the gap.
fn accept_gap() -> Hint {
    Hint::new("to LOSE the rows in the gap instead, run: ").walpost("checkpoint forget").text(", then ").walpost("init")
}

/// Points to `walpost repair`, because a message has room for only some of the recovery options.
fn see_options() -> Hint {
    Hint::new("to see the recovery options, including filling the gap from the table, run: ").walpost("repair")
}

fn drop_slot(slot: &str) -> String {
    format!("SELECT pg_drop_replication_slot('{slot}')")
}

fn after_restore() -> Hint {
    Hint::new("if this is a restored database that should publish, run: ").walpost("repair --restored")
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

    /// Returns what the operator must know, with the next step. A plain resume has nothing.
    #[must_use]
    #[expect(clippy::too_many_lines, reason = "one arm for each state")]
    pub fn problem(&self) -> Option<Problem> {
        let problem = match self {
            Self::Fresh { slot } => Problem::new(codes::NOT_INITIALIZED, "the relay is not initialized")
                .cause(format!("neither slot \"{slot}\" nor a checkpoint exists")),
            Self::Resume { .. } => return None,
            Self::ResumePromoted { start, from, to, switch } => Problem::new(
                codes::SERVER_PROMOTED,
                format!("the server was promoted from timeline {} to {} at {switch}", from.0, to.0),
            )
            .cause(format!("resuming at {start}, before which all rows are settled on both timelines")),
            Self::SlotOnly { start } => Problem::new(codes::STARTING_WITHOUT_CHECKPOINT, "the slot has no checkpoint")
                .cause(format!(
                    "starting at its confirmed position {start} and assuming that all earlier rows are settled. If the \
                     relay was renamed, a prune keeps those rows"
                )),
            Self::CheckpointMissing { slot, confirmed } => {
                Problem::new(codes::CHECKPOINT_MISSING, format!("slot \"{slot}\" has no checkpoint")).cause(format!(
                    "either the checkpoint was lost or is in another store, or nothing was ever published from this \
                     slot. Starting at the slot's confirmed position {confirmed} would duplicate any rows published \
                     after it, even for read_committed consumers"
                ))
            }
            Self::SlotMissing { slot, position } => {
                Problem::new(codes::SLOT_MISSING, format!("slot \"{slot}\" does not exist")).cause(format!(
                    "the WAL after the checkpoint at {position} is no longer retained, so rows may be missing"
                ))
            }
            Self::SlotBusy { slot, pid, in_creation: false } => {
                Problem::new(codes::SLOT_BUSY, format!("slot \"{slot}\" is in use by {}", holder(*pid)))
            }
            Self::SlotBusy { slot, pid, in_creation: true } => Problem::new(
                codes::SLOT_BEING_CREATED,
                format!(
                    "slot \"{slot}\" is being created by {}, which is waiting for older transactions to end",
                    holder(*pid)
                ),
            ),
            Self::SlotLost { slot, reason } => {
                Problem::new(codes::SLOT_LOST, format!("the server has invalidated slot \"{slot}\" ({reason})"))
                    .cause("the WAL that it needs is gone, so rows may be missing")
            }
            Self::SlotAhead { slot, confirmed, position } => Problem::new(
                codes::SLOT_AHEAD,
                format!("slot \"{slot}\" is confirmed up to {confirmed}, ahead of the checkpoint at {position}"),
            )
            .cause("the slot was advanced or recreated, so the rows in between may be missing"),
            Self::SlotUnfinished { slot } => {
                Problem::new(codes::SLOT_UNFINISHED, format!("slot \"{slot}\" has no confirmed position"))
                    .cause("its creation never finished, or it was restored without one")
            }
            Self::SlotPhysical { slot } => Problem::new(
                codes::SLOT_PHYSICAL,
                format!("slot \"{slot}\" is a physical slot, which does not support logical decoding"),
            ),
            Self::SlotTemporary { slot } => Problem::new(
                codes::SLOT_TEMPORARY,
                format!("slot \"{slot}\" is a temporary slot, which is dropped when its session ends"),
            ),
            Self::WrongPlugin { slot, plugin, wanted } => Problem::new(
                codes::SLOT_WRONG_PLUGIN,
                format!("slot \"{slot}\" uses the output plugin {plugin} instead of {wanted}"),
            ),
            Self::WrongDatabase { slot, database, wanted } => Problem::new(
                codes::SLOT_WRONG_DATABASE,
                format!(
                    "slot \"{slot}\" is configured for database \"{wanted}\" but belongs to database \
                         \"{database}\""
                ),
            ),
            Self::Future { position, flushed } => Problem::new(
                codes::POSITION_BEYOND_WAL,
                format!("the settled position {position} is beyond the end of the server's WAL at {flushed}"),
            )
            .cause("the server was restored from older data"),
            Self::TimelineBehind { checkpoint, server } => Problem::new(
                codes::TIMELINE_BEHIND,
                format!("the checkpoint is on timeline {} but the server is on timeline {}", checkpoint.0, server.0),
            )
            .cause("the server is a former primary or was restored from older data"),
            Self::Promoted { from, to, position, switch: Some(switch) } => Problem::new(
                codes::CHECKPOINT_ON_OLD_TIMELINE,
                format!(
                    "the server was promoted from timeline {} to {} at {switch}, before the checkpoint at {position}",
                    from.0, to.0
                ),
            )
            .cause("the server lost the rows published between these positions, and new rows reuse their LSNs"),
            Self::Promoted { from, to, position, switch: None } => Problem::new(
                codes::CHECKPOINT_ON_OLD_TIMELINE,
                format!(
                    "the checkpoint at {position} is on timeline {}, which is not a known ancestor of the server's \
                     timeline {}",
                    from.0, to.0
                ),
            ),
            Self::OtherSystem { checkpoint, server } => {
                Problem::new(codes::CHECKPOINT_OF_OTHER_CLUSTER, "the checkpoint belongs to another cluster")
                    .cause(format!("its system identifier is {} but the server's is {}", checkpoint.0, server.0))
            }
            Self::OtherCheckpoint { part, found, wanted } => Problem::new(
                codes::CHECKPOINT_OF_OTHER_RELAY,
                format!("the checkpoint belongs to {} \"{found}\" instead of \"{wanted}\"", part.name()),
            ),
            Self::InRecovery => {
                Problem::new(codes::SERVER_IS_STANDBY, "the server is a database replica (pg_is_in_recovery() is true)")
            }
        };
        Some(problem.hint(self.hint()))
    }

    fn hint(&self) -> Hint {
        match self {
            Self::Resume { .. } | Self::ResumePromoted { .. } => Hint::default(),
            Self::Fresh { .. } => Hint::run("init"),
            Self::SlotOnly { .. } => Hint::new("to see the stored positions, run: ").walpost("checkpoint show"),
            Self::CheckpointMissing { .. } => {
                Hint::new("if nothing was published yet or duplicates are acceptable, run: ")
                    .walpost("repair --adopt-slot --yes")
                    .also("if the checkpoint is in another store, use that store's configuration and run: ")
                    .walpost("checkpoint copy --to kafka")
                    .also("to see the recovery options, run: ")
                    .walpost("repair")
            }
            Self::SlotMissing { .. } => see_options().also(accept_gap()),
            Self::SlotBusy { in_creation: true, .. } => {
                Hint::new("the relay waits for the slot; to list the open transactions, run: ")
                    .sql(
                        "SELECT pid, xact_start, query FROM pg_stat_activity WHERE backend_xid IS NOT NULL ORDER BY \
                          xact_start",
                    )
                    .text(", and ")
                    .sql("SELECT * FROM pg_prepared_xacts")
            }
            Self::SlotBusy { slot, .. } => Hint::new("the relay waits for the slot; to see who is using it, run: ")
                .sql(format!(
                    "SELECT * FROM pg_stat_replication WHERE pid = (SELECT active_pid FROM pg_replication_slots WHERE \
                     slot_name = '{slot}')"
                )),
            Self::SlotLost { slot, reason } => Hint::new(prevention(reason))
                .also(see_options())
                .also(accept_gap())
                .text(", after dropping the slot (")
                .sql(drop_slot(slot))
                .text(")"),
            Self::SlotAhead { .. } => {
                see_options().also("to LOSE the rows in the gap instead, run: ").walpost("repair --adopt-slot --yes")
            }
            Self::SlotUnfinished { slot } | Self::SlotPhysical { slot } | Self::WrongPlugin { slot, .. } => {
                Hint::new("set source.slot to another name, or drop this slot (")
                    .sql(drop_slot(slot))
                    .text(") and run: ")
                    .walpost("init")
            }
            Self::SlotTemporary { .. } => {
                Hint::new("set source.slot to another name, or end the session that created the slot, then run: ")
                    .walpost("init")
            }
            Self::WrongDatabase { .. } => {
                Hint::new("correct the database in source.url, or set source.slot to another name")
            }
            Self::Future { .. } | Self::TimelineBehind { .. } => {
                Hint::new("point source.url at the current primary, or keep this server and repair the gap")
                    .also(see_options())
                    .also(accept_gap())
            }
            // A restored or promoted server often has no slot to adopt, and this state does not say whether it has.
            Self::Promoted { .. } => see_options(),
            Self::OtherSystem { .. } => Hint::new("point source.url at the right server")
                .also(after_restore())
                .also("after an upgrade or a move, ")
                .append(see_options())
                .also(accept_gap()),
            Self::OtherCheckpoint { part: Part::Database, .. } => {
                Hint::new("correct the database in source.url").also(after_restore())
            }
            Self::OtherCheckpoint { .. } => Hint::new(
                "correct source.url, source.slot or the checkpoint's location; if the configuration is \
                           right, ",
            )
            .append(see_options()),
            Self::InRecovery => Hint::new("point source.url at the primary"),
        }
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
