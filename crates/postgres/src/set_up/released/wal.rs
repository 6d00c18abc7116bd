//! The released items of `admin::setup`.

#[cfg(test)]
mod tests;

use walpost_core::codes;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::diagnostics::text_finding::TextFinding;
use walpost_core::position::Checkpoint;
use walpost_core::problem::Diagnostic;
use walpost_core::problem::finding::released;
use walpost_core::table::TableName;
use walpost_core::wal::startup::SlotState;

use crate::admin::inspect::{InspectedTable, Publication, Role, Subject};
use crate::client::error::Error;
use crate::client::identifier::SlotName;
use crate::client::sql::Session;
use crate::objects::RelayTable;
use crate::objects::tables::SETTLED_ROWS;
use crate::set_up::step::{Execution, without_semicolon};
use crate::set_up::{self, Caller, Need, Source, WalSource, Wanted, script};

/// The objects that a relay needs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SetupSettings {
    /// The slot.
    pub slot: SlotName,
    /// The publications. Outboxes that none of them contains are added to the first.
    pub publications: Vec<String>,
    /// The outboxes.
    pub outboxes: Vec<TableName>,
    /// Whether to create missing outboxes with the columns of the reference table.
    pub with_outbox: bool,
    /// Whether the checkpoint is stored in the source database.
    pub with_checkpoint_table: bool,
    /// Whether to create the DLQ table.
    pub with_dead_letter_table: bool,
    /// Whether the slot is a failover slot, which PostgreSQL 17 and later can synchronize to standbys.
    pub failover: bool,
}

/// The current state of the database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Facts {
    /// `server_version_num`.
    pub version: i32,
    /// The role that will apply the plan.
    pub role: Role,
    /// The configured publications that exist.
    pub publications: Vec<Publication>,
    /// The outboxes, in the order of the settings.
    pub tables: Vec<InspectedTable>,
    /// The outbox schemas that do not exist.
    pub missing_schemas: Vec<String>,
    /// Whether `walpost.checkpoint` exists.
    pub has_checkpoint_table: bool,
    /// Whether `walpost.checkpoint` exists but lacks the columns `settled_commit_lsn` and `settled_through`.
    pub has_former_checkpoint_table: bool,
    /// Whether `walpost.dead_letter` exists, with its indexes.
    pub has_dead_letter_table: bool,
    /// The slot, if it exists.
    pub slot: Option<SlotState>,
    /// Whether the slot is a failover slot.
    pub is_carried: bool,
    /// The message and hint to report if all replication slots are in use.
    pub no_room: Option<String>,
}

/// What a step does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StepKind {
    /// Creates or alters tables and publications. All of these steps run in one transaction.
    Schema,
    /// Creates the slot, after the schema steps have committed.
    Slot,
    /// Turns the slot into a failover slot. This needs a replication connection, so the caller runs it with
    /// [`crate::admin::failover::carry_over`].
    Carry,
}

/// One statement of the plan.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The kind of step, which determines when it runs.
    pub kind: StepKind,
    /// The SQL, as it is shown and run.
    pub sql: String,
    /// The purpose of the step, shown as an SQL comment.
    pub reason: String,
}

/// A difference from the recommended setup, which `init` reports but does not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The description of the difference.
    pub sentence: String,
    /// The statement that would remove the difference, if there is one.
    pub sql: Option<String>,
}

/// The steps to run, the differences to report, and the errors that prevent setup.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The steps, in execution order.
    pub steps: Vec<Step>,
    /// The differences, which are only displayed.
    pub differences: Vec<Difference>,
    /// Error messages, with hints, for problems that would make the SQL fail for any role. If there are any, the plan
    /// must not be applied.
    pub obstacles: Vec<String>,
    /// Error messages, with hints, for privileges that the role lacks. If there are any, the plan must not be applied,
    /// but another role could run its SQL.
    pub lacks: Vec<String>,
}

impl Plan {
    /// Whether the database is already set up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.obstacles.is_empty() && self.lacks.is_empty()
    }

    pub(super) fn of(plan: set_up::Plan) -> Self {
        let mut released = Self {
            steps: plan.steps.iter().map(Step::of).collect(),
            obstacles: plan.errors().map(ToString::to_string).collect(),
            lacks: plan.missing_privileges.iter().map(ToString::to_string).collect(),
            differences: Vec::new(),
        };
        for finding in plan.findings.iter().filter(|finding| finding.severity != Severity::Error) {
            released.differences.push(Difference { sentence: finding.to_string(), sql: None });
        }
        for set_up::Difference { message, sql, .. } in plan.differences {
            released.differences.push(Difference { sentence: message, sql });
        }
        released
    }
}

impl Step {
    fn of(step: &set_up::Step) -> Self {
        let kind = match step.execution {
            Execution::Slot => StepKind::Slot,
            Execution::Replication => StepKind::Carry,
            _ => StepKind::Schema,
        };
        Self { kind, sql: step.sql.clone(), reason: step.reason() }
    }
}

impl std::fmt::Display for Plan {
    /// Formats the plan as an SQL script, with the reasons and differences as comments.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let (shared, later): (Vec<&Step>, Vec<&Step>) =
            self.steps.iter().partition(|step| step.kind == StepKind::Schema);
        let statements: String = shared.iter().copied().map(script_of).collect();
        // A `LOCK TABLE` follows another step, and works only in a transaction block.
        if shared.len() > 1 {
            write!(f, "BEGIN;\n\n{statements}COMMIT;\n\n")?;
        } else {
            f.write_str(&statements)?;
        }
        for step in later {
            f.write_str(&script_of(step))?;
        }
        if self.is_empty() {
            f.write_str(&script::comment("the database is already set up"))?;
        }
        for Difference { sentence, sql } in &self.differences {
            f.write_str(&script::of_difference(sentence, sql.as_deref()))?;
        }
        Ok(())
    }
}

fn script_of(step: &Step) -> String {
    let sql = without_semicolon(&step.sql);
    match step.kind {
        StepKind::Schema | StepKind::Slot => script::statement(&step.reason, sql),
        StepKind::Carry => script::replication_command(&step.reason, sql),
    }
}

impl SetupSettings {
    pub(super) fn source(&self) -> WalSource {
        let source = WalSource::new(self.slot.clone(), self.publications.clone(), self.outboxes.clone());
        WalSource { is_failover_slot: self.failover, ..source }
    }

    pub(super) fn wanted(&self) -> Wanted {
        let mut wanted =
            Wanted { source: Source::Wal(self.source()), with_outbox: self.with_outbox, ..Wanted::default() };
        if self.with_checkpoint_table {
            wanted.tables.push((RelayTable::Checkpoint, Need::Required));
        }
        if self.with_dead_letter_table {
            wanted.tables.push((RelayTable::DeadLetter, Need::Required));
        }
        wanted
    }
}

impl Facts {
    /// These facts have no privileges on schemas, so the one on the database stands for them.
    pub(super) fn complete(&self) -> set_up::Facts {
        let mut facts = set_up::Facts::empty(self.role.clone());
        facts.version = self.version;
        facts.outboxes.clone_from(&self.tables);
        facts.publications.clone_from(&self.publications);
        facts.slot.clone_from(&self.slot);
        facts.is_failover_slot = self.is_carried;
        facts.no_room = self.no_room.as_ref().map(|text| Diagnostic::parse(codes::SLOTS_EXHAUSTED, text));
        for schema in self.tables.iter().map(|table| &table.subject.table.schema) {
            if !self.missing_schemas.contains(schema) {
                facts.outbox_schemas.insert(schema.clone(), self.role.may_create);
            }
        }
        facts.schema.exists = self.has_checkpoint_table || self.has_dead_letter_table;
        facts.schema.may_create = self.role.may_create;
        if self.has_checkpoint_table {
            facts.schema.add(RelayTable::Checkpoint);
        }
        if self.has_dead_letter_table {
            facts.schema.add(RelayTable::DeadLetter);
        }
        if !self.has_former_checkpoint_table {
            facts.schema.columns.extend(SETTLED_ROWS.columns.iter().map(|name| (*name).to_owned()));
        }
        facts
    }
}

/// Reads what [`plan()`] needs.
pub async fn facts(session: &Session, settings: &SetupSettings) -> Result<Facts, Error> {
    let facts = set_up::Facts::read(session, &Wanted { caller: Caller::Check, ..settings.wanted() }).await?;
    let missing = facts.outboxes.iter().filter(|outbox| outbox.found.is_none());
    let mut missing_schemas: Vec<String> = missing.map(|outbox| outbox.subject.table.schema.clone()).collect();
    missing_schemas.retain(|schema| !facts.outbox_schemas.contains_key(schema));
    missing_schemas.sort();
    missing_schemas.dedup();
    Ok(Facts {
        version: facts.version,
        role: facts.role,
        publications: facts.publications,
        tables: facts.outboxes,
        missing_schemas,
        has_checkpoint_table: facts.schema.has(RelayTable::Checkpoint),
        has_former_checkpoint_table: facts.schema.lacks(SETTLED_ROWS),
        has_dead_letter_table: facts.schema.is_complete(RelayTable::DeadLetter),
        slot: facts.slot,
        is_carried: facts.is_failover_slot,
        no_room: facts.no_room.map(|diagnostic| diagnostic.without_code()),
    })
}

/// Plans the creation of missing objects. `checkpoint` is the relay's stored checkpoint, if any.
#[must_use]
pub fn plan(settings: &SetupSettings, facts: &Facts, checkpoint: Option<&Checkpoint>) -> Plan {
    let facts = set_up::Facts { checkpoint: checkpoint.cloned(), ..facts.complete() };
    Plan::of(set_up::plan(&settings.wanted(), &facts))
}

/// Like [`plan`], but also refuses the slot of another database. [`Facts`] does not include the database's name.
#[must_use]
pub fn plan_for_database(
    settings: &SetupSettings,
    facts: &Facts,
    checkpoint: Option<&Checkpoint>,
    database: &str,
) -> Plan {
    let facts =
        set_up::Facts { checkpoint: checkpoint.cloned(), database: Some(database.to_owned()), ..facts.complete() };
    Plan::of(set_up::plan(&settings.wanted(), &facts))
}

/// Returns the existing tables that the plan adds to the publication of an existing slot.
#[must_use]
pub fn added_tables(settings: &SetupSettings, facts: &Facts) -> Vec<TableName> {
    set_up::plan::added_tables(&settings.source(), &facts.complete())
}

/// Lists the problems that applying the plan would leave, except those that the plan reports itself. A finding of
/// severity error means that `init` must not apply the plan.
pub async fn review(session: &Session, subject: &Subject, facts: &Facts) -> Result<Vec<TextFinding>, Error> {
    set_up::review(session, subject, &facts.complete()).await.map(released)
}
