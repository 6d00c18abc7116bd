//! Plans the replication slot.

use walpost_core::codes;
use walpost_core::position::Checkpoint;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::{Hint, command};
use walpost_core::wal::startup::{SlotKind, SlotState};

use super::Planner;
use crate::admin::{checks, failover};
use crate::client::identifier::{SlotName, quote_literal};
use crate::objects::Object;
use crate::set_up::step::Execution;
use crate::set_up::{Action, Caller, Step, WalSource};
use crate::wal::slot::creation_sql;

const SUBJECT: &str = "source.slot";

impl Planner<'_> {
    pub(super) fn slot_of_other_database(&self, wal: &WalSource) -> Option<Finding> {
        let owner = self.facts.slot.as_ref()?.database.as_ref()?;
        let database = self.facts.database.as_ref().filter(|database| *database != owner)?;
        let message = format!("the slot \"{}\" belongs to the database \"{owner}\", not to \"{database}\"", wal.slot);
        let remedy = "slot names are unique on a server, so set source.slot to another name, or correct the database \
                      in source.url";
        Some(Finding::error(codes::SLOT_WRONG_DATABASE, SUBJECT, message, remedy))
    }

    /// A migration runs in a transaction that has written, where no slot can be created.
    pub(super) fn slot(&mut self, wal: &WalSource) {
        if self.facts.is_assumed {
            return;
        }
        let supports_failover = self.facts.version >= failover::FIRST_VERSION;
        if wal.is_failover_slot && !supports_failover {
            self.report(checks::failover_unsupported(self.facts.version));
        }
        let is_failover_slot = wal.is_failover_slot && supports_failover;
        match &self.facts.slot {
            None => self.new_slot(&wal.slot, is_failover_slot),
            Some(slot) => self.existing_slot(&wal.slot, slot, is_failover_slot),
        }
    }

    fn new_slot(&mut self, name: &SlotName, is_failover_slot: bool) {
        if let Some(checkpoint) = self.facts.checkpoint.as_ref().filter(|checkpoint| checkpoint.has_begun()) {
            return self.report(missing_slot(checkpoint, name.as_str()));
        }
        let needs_room = self.wanted.caller != Caller::Relay && !self.facts.has_unused_slot;
        if let Some(no_room) = self.facts.no_room.as_ref().filter(|_| needs_room) {
            let message = format!("cannot create the slot \"{name}\"");
            return self.report(
                Finding::error(codes::SLOTS_EXHAUSTED, SUBJECT, message, no_room.hint.clone())
                    .cause(no_room.what.clone()),
            );
        }
        let sql = creation_sql(name, is_failover_slot);
        let description = format!("the slot, which retains WAL until you run: {}", command("remove"));
        let creation = Step::new(Action::Create, Object::Slot(name.clone()), description, &sql);
        let step = if self.facts.has_unused_slot { replacement_of(name, &sql) } else { creation };
        self.add(step.executed(Execution::Slot));
    }

    fn existing_slot(&mut self, name: &SlotName, slot: &SlotState, is_failover_slot: bool) {
        let is_compatible =
            slot.kind == SlotKind::Logical && !slot.temporary && slot.plugin.as_deref() == Some("pgoutput");
        if !is_compatible || slot.lost.is_some() {
            let cause = slot.lost.as_ref().map(|reason| format!(" ({reason})")).unwrap_or_default();
            let message = format!("the slot \"{name}\" exists, but walpost cannot read it{cause}");
            let repair = if is_compatible {
                Hint::new("to publish the missed rows, run: ").walpost("repair").text("; to skip them, ")
            } else {
                Hint::default()
            };
            let remedy = repair
                .text("set source.slot to another name, or run: ")
                .sql(format!("SELECT pg_drop_replication_slot('{name}')"));
            return self.report(Finding::error(codes::SLOT_UNUSABLE, SUBJECT, message, remedy));
        }
        if !is_failover_slot || self.facts.is_failover_slot {
            return;
        }
        if let Some(pid) = slot.active_pid {
            let message = format!("cannot turn the slot \"{name}\" into a failover slot: process {pid} is reading it");
            return self.report(Finding::error(
                codes::SLOT_FAILOVER_OFF,
                SUBJECT,
                message,
                Hint::new("stop the relay and run ").walpost("init").text(" again"),
            ));
        }
        let description = "turns the slot into a failover slot";
        let step = Step::new(Action::Alter, Object::Slot(name.clone()), description, &failover::command(name));
        self.add(step.optional().executed(Execution::Replication));
    }
}

/// Returns the step that replaces the slot that Patroni has created. `creation` is the statement for the new one.
///
/// A slot cannot decode WAL that is older than its publication. Advancing it is not enough, because a transaction that
/// is open at that moment would still be decoded from its start. Both statements go in one request, which leaves
/// Patroni almost no time to create the slot again in between.
pub(crate) fn replacement_of(name: &SlotName, creation: &str) -> Step {
    let sql = format!("SELECT pg_catalog.pg_drop_replication_slot({});\n{creation}", quote_literal(name.as_str()));
    let description =
        "replaces the unused slot that Patroni created, because a slot must be newer than its publication";
    Step::new(Action::Alter, Object::Slot(name.clone()), description, &sql)
}

/// Returns the error for a checkpoint that exists although the slot `name` does not.
///
/// If the checkpoint belongs to another slot, no rows are missing while that slot exists. Forgetting the checkpoint
/// would then lose the rows that the other slot still retains.
fn missing_slot(checkpoint: &Checkpoint, name: &str) -> Finding {
    let forget = Hint::run("checkpoint forget").text(", then ").walpost("init");
    let Checkpoint { slot, database, system, position, .. } = checkpoint;
    if slot == name {
        let message = format!(
            "the checkpoint is at {position}, but the slot \"{name}\" does not exist: rows committed since then may be \
             unpublished"
        );
        let remedy = Hint::new("to see the recovery options, including filling the gap from the outbox table, run: ")
            .walpost("repair")
            .text("; to skip those rows, ")
            .append(forget);
        return Finding::error(codes::SLOT_MISSING, SUBJECT, message, remedy);
    }
    let message = format!(
        "the slot \"{name}\" does not exist, and the checkpoint is at {position} of the slot \"{slot}\" (database \
         \"{database}\", system identifier {}): a new slot would skip the rows that are still pending in \"{slot}\"",
        system.0
    );
    let remedy = Hint::new(format!(
        "to keep using that slot, set slot = \"{slot}\" under [source]; if none of its rows need to be published, "
    ))
    .append(forget);
    Finding::error(codes::CHECKPOINT_OF_OTHER_RELAY, SUBJECT, message, remedy)
}
