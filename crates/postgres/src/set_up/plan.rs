//! Plans the steps from what is wanted and what exists, without any I/O.

mod functions;
mod outboxes;
mod ownership;
mod polled;
mod privileges;
mod publications;
mod relay_tables;
mod slot;
#[cfg(test)]
mod tests;

use walpost_core::codes;
use walpost_core::codes::Code;
use walpost_core::diagnostics::finding::Severity;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::table::TableName;

use self::ownership::Ownership;
pub(super) use self::publications::added_tables;
pub(super) use self::slot::replacement_of;
use super::facts::FIRST_VERSION;
use super::step::Execution;
use super::{Action, Caller, Facts, Source, Step, Wanted};
use crate::admin::publication_change::PublicationChange;
use crate::objects::{Object, RelayTable};

/// The steps to run, and the problems that they do not solve.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Plan {
    /// The steps, in the order in which they run.
    pub steps: Vec<Step>,
    /// The problems. After an error, no role may apply the plan.
    pub findings: Vec<Finding>,
    /// How the existing publications differ from the one that setup would create.
    pub differences: Vec<Difference>,
    /// The privileges that the role lacks to apply the plan. Another role could run its SQL.
    pub missing_privileges: Vec<Finding>,
    /// The privileges that the role lacks to run a polling relay.
    pub missing_relay_privileges: Vec<Finding>,
    /// The support tables that the role cannot use before the steps have run.
    pub unusable_tables: Vec<RelayTable>,
    /// The existing tables that join the publication of an existing slot.
    pub added_tables: Vec<TableName>,
}

/// A difference from the recommended setup, which setup reports but does not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// The description of the difference. It starts with its code.
    pub message: String,
    /// The statement that would remove it, if there is one.
    pub sql: Option<String>,
    /// The same change as walpost makes it, so that a relay does not take it for a gap.
    pub change: Option<PublicationChange>,
}

impl Plan {
    /// Returns the findings that prevent the setup.
    pub fn errors(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.severity == Severity::Error)
    }

    /// Returns whether the database is already set up.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.missing_privileges.is_empty() && self.errors().next().is_none()
    }

    /// Returns whether a step creates this object.
    #[must_use]
    pub fn creates(&self, object: &Object) -> bool {
        self.steps.iter().any(|step| step.action == Action::Create && step.object == *object)
    }

    /// Returns whether a step creates or replaces the slot.
    #[must_use]
    pub fn creates_slot(&self) -> bool {
        self.steps.iter().any(|step| step.execution == Execution::Slot)
    }

    /// Returns whether a step turns the slot into a failover slot. That needs a replication connection, so the caller
    /// runs it with [`crate::admin::failover::carry_over`].
    #[must_use]
    pub fn enables_failover(&self) -> bool {
        self.steps.iter().any(|step| step.execution == Execution::Replication)
    }
}

/// Plans the creation of the missing objects.
#[must_use]
pub fn plan(wanted: &Wanted, facts: &Facts) -> Plan {
    let plan = Planner::new(wanted, facts, facts.schema.may_create).finish();
    if plan.missing_privileges.is_empty() || wanted.caller != Caller::Operator {
        return plan;
    }
    // An administrator has to run this plan, and may also create the optional objects.
    let complete = Planner::new(wanted, facts, true).finish();
    Plan { missing_privileges: plan.missing_privileges, ..complete }
}

/// A plan in the making. Each submodule adds the steps for one kind of object.
struct Planner<'a> {
    wanted: &'a Wanted,
    facts: &'a Facts,
    ownership: Ownership<'a>,
    /// Whether the plan includes the objects that a relay can run without.
    with_optional: bool,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn new(wanted: &'a Wanted, facts: &'a Facts, with_optional: bool) -> Self {
        Self { wanted, facts, ownership: Ownership::new(wanted, facts), with_optional, plan: Plan::default() }
    }

    fn finish(mut self) -> Plan {
        if let Some(error) = self.wrong_server() {
            // Any other advice would be wrong too.
            self.report(error);
            return self.plan;
        }
        self.json_functions();
        match &self.wanted.source {
            Source::None => {}
            Source::Wal(wal) => self.wal_outboxes(wal),
            Source::Poll(poll) => self.polled_outbox(poll),
        }
        self.relay_tables();
        self.partition_drop();
        self.enqueue_functions();
        self.application_privileges();
        self.relay_privileges();
        self.schema();
        // These steps come last, because they can lock the outboxes.
        if let Some(wal) = self.wanted.wal() {
            self.publications(wal);
            self.slot(wal);
            self.records(wal);
        }
        self.find_missing_privileges();
        self.plan
    }

    fn wrong_server(&self) -> Option<Finding> {
        if self.wanted.is_polling() && self.facts.version < FIRST_VERSION {
            let message = "walpost needs PostgreSQL 14 or later";
            return Some(Finding::error(codes::POSTGRES_TOO_OLD, "source.url", message, "upgrade the server"));
        }
        self.slot_of_other_database(self.wanted.wal()?)
    }

    fn add(&mut self, step: Step) {
        self.plan.steps.push(step);
    }

    fn report(&mut self, finding: Finding) {
        self.plan.findings.push(finding);
    }

    fn refuse(&mut self, code: Code, table: &TableName, message: &str, remedy: impl Into<Hint>) {
        self.report(Finding::error(code, subject_of(table), message, remedy));
    }
}

/// Returns the subject of a finding about an outbox.
pub(super) fn subject_of(table: &TableName) -> String {
    format!("outbox {table}")
}
