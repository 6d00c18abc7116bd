//! Decides where to start streaming, by comparing the server, the slot and the checkpoint.
//!
//! Each result is a [`StartState`] with a name, a message, a remedy and an exit code. The relay starts only if all WAL
//! that the server would skip is known to be settled. Any state that could hide a gap is refused until the operator
//! accepts the gap.
//!
//! The caller must read the slot first, the checkpoint second and the server last. If another relay advances in
//! between, the values read later are then the newer ones. So a race can cause duplicates, but never a false refusal.

mod messages;

use crate::position::{Checkpoint, SystemIdentifier, Timeline};
use crate::protocol::lsn::Lsn;

/// The state of the server.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServerState {
    /// The cluster.
    pub system: SystemIdentifier,
    /// Its current timeline.
    pub timeline: Timeline,
    /// Its ancestor timelines from the history file, oldest first, or `None` if the file could not be read.
    pub history: Option<Vec<Switch>>,
    /// Its WAL flush position.
    pub flushed: Lsn,
    /// Whether it is a standby.
    pub in_recovery: bool,
    /// The database of the connection.
    pub database: String,
}

/// The end of a timeline.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Switch {
    /// The timeline that ended.
    pub timeline: Timeline,
    /// The position at which the next timeline branched off. The old timeline's WAL after it was abandoned.
    pub end: Lsn,
}

/// The type of a replication slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SlotKind {
    /// Decodes one database.
    Logical,
    /// Retains WAL for a standby.
    Physical,
}

/// A row of `pg_replication_slots`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SlotState {
    /// Its name.
    pub name: String,
    /// Its kind.
    pub kind: SlotKind,
    /// Whether it is dropped when the session that created it ends.
    pub temporary: bool,
    /// Its output plugin.
    pub plugin: Option<String>,
    /// The database that it decodes.
    pub database: Option<String>,
    /// The PID of the process that uses the slot, if it is active. 0 if the server does not report the PID.
    pub active_pid: Option<u32>,
    /// `restart_lsn`: the oldest WAL that it retains.
    pub restart: Option<Lsn>,
    /// `confirmed_flush_lsn`. NULL if the slot's creation never finished, or if it was restored without one.
    pub confirmed: Option<Lsn>,
    /// The reason why the slot was invalidated, if it was.
    pub lost: Option<String>,
}

impl SlotState {
    /// Returns whether the slot is being created: it is active, but has no confirmed position yet. An abandoned
    /// unfinished slot is not active.
    #[must_use]
    pub fn is_in_creation(&self) -> bool {
        self.active_pid.is_some() && !self.confirmed.is_some_and(Lsn::is_valid)
    }
}

/// The values that the configuration expects.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Expected {
    /// The relay's name.
    pub relay: String,
    /// The database.
    pub database: String,
    /// The slot.
    pub slot: String,
    /// The output plugin.
    pub plugin: String,
    /// Whether exactly-once mode is on, in which duplicates need the operator's consent.
    pub is_exactly_once: bool,
}

/// The part of a checkpoint that does not match the configuration.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Part {
    /// The relay's name.
    Relay,
    /// The database.
    Database,
    /// The slot.
    Slot,
}

/// The result of comparing the server, the slot and the checkpoint.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StartState {
    /// Neither the slot nor a checkpoint exists.
    Fresh {
        /// The configured slot.
        slot: String,
    },
    /// The slot and the checkpoint are consistent.
    Resume {
        /// Where to start.
        start: Lsn,
    },
    /// The server was promoted, and no settled position is after the timeline switch. The slot and the checkpoint are
    /// replicated separately, so either may be older. The newer one is used.
    ResumePromoted {
        /// Where to start.
        start: Lsn,
        /// The timeline of the checkpoint.
        from: Timeline,
        /// The server's timeline.
        to: Timeline,
        /// Where the checkpoint's timeline ended.
        switch: Lsn,
    },
    /// The slot exists without a checkpoint: it was created manually or handed over, or the checkpoint was lost. The
    /// relay starts with a warning.
    SlotOnly {
        /// Where to start: the slot's confirmed position.
        start: Lsn,
    },
    /// The slot exists without a checkpoint, in exactly-once mode. The slot may be behind the last commit, so starting
    /// from it could publish duplicates.
    CheckpointMissing {
        /// The slot.
        slot: String,
        /// Its confirmed position.
        confirmed: Lsn,
    },
    /// A checkpoint exists without the slot, so the WAL after the checkpoint is no longer retained.
    SlotMissing {
        /// The configured slot.
        slot: String,
        /// The checkpoint's position.
        position: Lsn,
    },
    /// Another process is using the slot.
    SlotBusy {
        /// The slot.
        slot: String,
        /// The PID of that process, if the server reports it.
        pid: Option<u32>,
        /// Whether the slot is being created. It cannot be read until all older transactions have ended.
        in_creation: bool,
    },
    /// The server has invalidated the slot.
    SlotLost {
        /// The slot.
        slot: String,
        /// The server's reason.
        reason: String,
    },
    /// The slot is confirmed beyond the checkpoint, because another client advanced or recreated it.
    SlotAhead {
        /// The slot.
        slot: String,
        /// The slot's confirmed position.
        confirmed: Lsn,
        /// The checkpoint's position.
        position: Lsn,
    },
    /// The slot has no confirmed position.
    SlotUnfinished {
        /// The slot.
        slot: String,
    },
    /// The configured slot is a physical slot.
    SlotPhysical {
        /// The slot.
        slot: String,
    },
    /// The configured slot is a temporary slot.
    SlotTemporary {
        /// The slot.
        slot: String,
    },
    /// The slot uses another output plugin.
    WrongPlugin {
        /// The slot.
        slot: String,
        /// Its plugin.
        plugin: String,
        /// The expected plugin.
        wanted: String,
    },
    /// The slot or the connection belongs to another database.
    WrongDatabase {
        /// The slot.
        slot: String,
        /// Its database.
        database: String,
        /// The configured database.
        wanted: String,
    },
    /// A settled position is beyond the end of the server's WAL, so the server was restored from older data.
    Future {
        /// The settled position.
        position: Lsn,
        /// The server's WAL flush position.
        flushed: Lsn,
    },
    /// The server's timeline is older than the checkpoint's, so it is a former primary or a restored copy.
    TimelineBehind {
        /// The checkpoint's timeline.
        checkpoint: Timeline,
        /// The server's timeline.
        server: Timeline,
    },
    /// The server was promoted, and the checkpoint points to WAL that the promotion abandoned.
    Promoted {
        /// The checkpoint's timeline.
        from: Timeline,
        /// The server's timeline.
        to: Timeline,
        /// The checkpoint's position.
        position: Lsn,
        /// Where the checkpoint's timeline ended, or `None` if the server's history is unreadable or does not list it.
        switch: Option<Lsn>,
    },
    /// The checkpoint belongs to another cluster.
    OtherSystem {
        /// The checkpoint's cluster.
        checkpoint: SystemIdentifier,
        /// The server's cluster.
        server: SystemIdentifier,
    },
    /// The checkpoint belongs to another relay, database or slot.
    OtherCheckpoint {
        /// Which part differs.
        part: Part,
        /// The value in the checkpoint.
        found: String,
        /// The configured value.
        wanted: String,
    },
    /// The server is a standby.
    InRecovery,
}

impl StartState {
    /// Returns the position to start at, or `None` if the relay must not start.
    #[must_use]
    pub fn start(&self) -> Option<Lsn> {
        match self {
            Self::Resume { start } | Self::ResumePromoted { start, .. } | Self::SlotOnly { start } => Some(*start),
            _ => None,
        }
    }
}

/// Compares the server, the slot and the checkpoint.
///
/// PostgreSQL starts at the later of the slot's confirmed position and the requested one (`CreateDecodingContext`). So
/// a slot behind the checkpoint is harmless, and is normal after a server crash. A slot ahead of the checkpoint means a
/// gap.
#[must_use]
pub fn compare(
    server: &ServerState,
    slot: Option<&SlotState>,
    checkpoint: Option<&Checkpoint>,
    expected: &Expected,
) -> StartState {
    if server.in_recovery {
        return StartState::InRecovery;
    }
    if server.database != expected.database {
        return wrong_database(&server.database, expected);
    }
    let ancestry = match checkpoint.map(|checkpoint| check_checkpoint(server, checkpoint, expected)).transpose() {
        Ok(ancestry) => ancestry,
        Err(state) => return state,
    };
    match (slot, checkpoint) {
        (None, Some(checkpoint)) if checkpoint.has_begun() => {
            StartState::SlotMissing { slot: expected.slot.clone(), position: checkpoint.position }
        }
        (None, _) => StartState::Fresh { slot: expected.slot.clone() },
        (Some(slot), _) => match confirmed(slot, expected) {
            Err(state) => state,
            Ok(confirmed) if confirmed > server.flushed => {
                StartState::Future { position: confirmed, flushed: server.flushed }
            }
            Ok(confirmed) => match checkpoint.zip(ancestry) {
                None if expected.is_exactly_once => {
                    StartState::CheckpointMissing { slot: expected.slot.clone(), confirmed }
                }
                None => StartState::SlotOnly { start: confirmed },
                // No relay has published under this checkpoint, so the slot's position is the only one to go by.
                Some((checkpoint, _)) if !checkpoint.has_begun() => StartState::Resume { start: confirmed },
                Some((checkpoint, ancestry)) => choose_start(confirmed, checkpoint, ancestry, server, expected),
            },
        },
    }
}

/// How the checkpoint's timeline relates to the server's.
#[derive(Clone, Copy)]
enum Ancestry {
    Same,
    /// The checkpoint's timeline ended at this position, which is at or after the checkpoint.
    Ended(Lsn),
}

/// Checks that the checkpoint belongs to this relay and points into the server's WAL.
fn check_checkpoint(
    server: &ServerState,
    checkpoint: &Checkpoint,
    expected: &Expected,
) -> Result<Ancestry, StartState> {
    if checkpoint.system != server.system {
        return Err(StartState::OtherSystem { checkpoint: checkpoint.system, server: server.system });
    }
    for (part, found, wanted) in [
        (Part::Relay, &checkpoint.relay, &expected.relay),
        (Part::Database, &checkpoint.database, &expected.database),
        (Part::Slot, &checkpoint.slot, &expected.slot),
    ] {
        if found != wanted {
            return Err(StartState::OtherCheckpoint { part, found: found.clone(), wanted: wanted.clone() });
        }
    }
    let position = checkpoint.position;
    if checkpoint.timeline > server.timeline {
        return Err(StartState::TimelineBehind { checkpoint: checkpoint.timeline, server: server.timeline });
    }
    if checkpoint.timeline < server.timeline {
        let switch = server.switch_of(checkpoint.timeline);
        return switch.filter(|end| position <= *end).map(Ancestry::Ended).ok_or(StartState::Promoted {
            from: checkpoint.timeline,
            to: server.timeline,
            position,
            switch,
        });
    }
    if position > server.flushed {
        return Err(StartState::Future { position, flushed: server.flushed });
    }
    Ok(Ancestry::Same)
}

/// Returns the slot's confirmed position, if the slot matches the configuration and can be read.
fn confirmed(slot: &SlotState, expected: &Expected) -> Result<Lsn, StartState> {
    let name = || slot.name.clone();
    if slot.kind == SlotKind::Physical {
        return Err(StartState::SlotPhysical { slot: name() });
    }
    if slot.temporary {
        return Err(StartState::SlotTemporary { slot: name() });
    }
    if let Some(plugin) = slot.plugin.as_ref().filter(|plugin| **plugin != expected.plugin) {
        let (plugin, wanted) = (plugin.clone(), expected.plugin.clone());
        return Err(StartState::WrongPlugin { slot: name(), plugin, wanted });
    }
    if let Some(database) = slot.database.as_ref().filter(|database| **database != expected.database) {
        return Err(wrong_database(database, expected));
    }
    if let Some(reason) = &slot.lost {
        return Err(StartState::SlotLost { slot: name(), reason: reason.clone() });
    }
    if let Some(pid) = slot.active_pid {
        let (pid, in_creation) = (Some(pid).filter(|pid| *pid != 0), slot.is_in_creation());
        return Err(StartState::SlotBusy { slot: name(), pid, in_creation });
    }
    slot.confirmed.filter(|confirmed| confirmed.is_valid()).ok_or_else(|| StartState::SlotUnfinished { slot: name() })
}

/// Chooses the start position from the slot and the checkpoint, unless the slot is ahead of what is known to be
/// settled.
fn choose_start(
    confirmed: Lsn,
    checkpoint: &Checkpoint,
    ancestry: Ancestry,
    server: &ServerState,
    expected: &Expected,
) -> StartState {
    let position = checkpoint.position;
    match ancestry {
        // The last checkpoint may not have reached the standby before the promotion, although the slot position that
        // was confirmed after it did.
        Ancestry::Ended(switch) if confirmed <= switch => StartState::ResumePromoted {
            start: position.max(confirmed),
            from: checkpoint.timeline,
            to: server.timeline,
            switch,
        },
        Ancestry::Same if confirmed <= position => StartState::Resume { start: position },
        Ancestry::Same | Ancestry::Ended(_) => {
            StartState::SlotAhead { slot: expected.slot.clone(), confirmed, position }
        }
    }
}

fn wrong_database(database: &str, expected: &Expected) -> StartState {
    StartState::WrongDatabase {
        slot: expected.slot.clone(),
        database: database.to_owned(),
        wanted: expected.database.clone(),
    }
}

impl ServerState {
    /// Returns whether a position is on this server's timeline, or on an ancestor before the fork.
    #[must_use]
    pub fn has_in_history(&self, timeline: Timeline, position: Lsn) -> bool {
        timeline == self.timeline || self.switch_of(timeline).is_some_and(|end| position <= end)
    }

    /// Returns whether a checkpoint was written on this server, or on an ancestor before the fork.
    #[must_use]
    pub fn has_checkpoint(&self, checkpoint: &Checkpoint) -> bool {
        let Checkpoint { relay, database, slot, .. } = checkpoint.clone();
        let expected = Expected { relay, database, slot, plugin: String::new(), is_exactly_once: false };
        checkpoint.database == self.database && check_checkpoint(self, checkpoint, &expected).is_ok()
    }

    fn switch_of(&self, timeline: Timeline) -> Option<Lsn> {
        self.history.iter().flatten().find(|switch| switch.timeline == timeline).map(|switch| switch.end)
    }
}

/// Parses a timeline history file. Each line has a timeline ID, its end position and a reason.
///
/// Skips empty lines and lines that start with `#`, as `readTimeLineHistory` does. Returns `None` if any other line is
/// malformed.
#[must_use]
pub fn parse_history(text: &str) -> Option<Vec<Switch>> {
    let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
    lines
        .map(|line| {
            let mut fields = line.split_ascii_whitespace();
            let timeline = Timeline(fields.next()?.parse().ok()?);
            let end = fields.next()?.parse().ok()?;
            Some(Switch { timeline, end })
        })
        .collect()
}

#[cfg(test)]
mod tests;
