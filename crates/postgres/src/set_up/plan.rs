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
#[cfg(test)]
mod wal_tests;

use walpost_core::codes;
use walpost_core::codes::Code;
use walpost_core::problem::Problem;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;

use self::ownership::Ownership;
use self::relay_tables::is_in_schema;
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
    /// Whether it adds the status column to a table with rows, which someone must decide to send or to leave.
    pub decides_about_rows: bool,
    /// Whether something stays missing or outdated, although a relay can run without it.
    pub is_unfinished: bool,
    /// Whether a step repeats grants that `--grant-to`'s role already has. It may have them only through another role.
    pub repeats_grants: bool,
}

/// A difference from the recommended setup, which setup reports but does not change.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Difference {
    /// What differs.
    pub problem: Problem,
    /// The statement that would remove it, if there is one.
    pub sql: Option<String>,
    /// The same change as walpost makes it, so that a relay does not take it for a gap.
    pub change: Option<PublicationChange>,
}

impl Plan {
    /// Returns the findings that prevent the setup.
    pub fn errors(&self) -> impl Iterator<Item = &Finding> {
        self.findings.iter().filter(|finding| finding.severity() == Severity::Error)
    }

    /// Returns whether there is nothing to do or to refuse.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty() && self.missing_privileges.is_empty() && self.errors().next().is_none()
    }

    /// Returns whether the database is already set up, and the role has all that a relay needs.
    #[must_use]
    pub fn finds_all_set_up(&self) -> bool {
        let has_privileges = self.missing_relay_privileges.is_empty() && self.unusable_tables.is_empty();
        let has_obstacles = !self.missing_privileges.is_empty() || self.errors().next().is_some();
        !self.changes_anything() && has_privileges && !has_obstacles && !self.is_unfinished
    }

    /// Returns whether a step adds or replaces something.
    #[must_use]
    pub fn changes_anything(&self) -> bool {
        self.steps.len() > usize::from(self.repeats_grants)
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
    /// runs it with [`crate::admin::failover::enable`].
    #[must_use]
    pub fn enables_failover(&self) -> bool {
        self.steps.iter().any(|step| step.execution == Execution::Replication)
    }
}

/// Plans the creation of the missing objects.
#[must_use]
pub fn plan(wanted: &Wanted, facts: &Facts) -> Plan {
    let plan = Planner::new(wanted, facts, Runner::Session).finish();
    if plan.missing_privileges.is_empty() || wanted.caller != Caller::Operator {
        return plan;
    }
    let complete = Planner::new(wanted, facts, Runner::Administrator).finish();
    Plan { missing_privileges: plan.missing_privileges, ..complete }
}

/// Plans what `--grant-to` can repair in an existing set-up, whatever the state of its slot, its checkpoint and its
/// outboxes: the relay's own tables, and the grants. The missing privileges are the grants that only other roles can
/// make.
#[must_use]
pub fn plan_repair(wanted: &Wanted, facts: &Facts) -> Plan {
    let has_outboxes = facts.outboxes.iter().all(|outbox| outbox.found.is_some());
    if !facts.has_relay_tables() || !has_outboxes {
        return Plan::default();
    }
    let Plan { mut steps, mut missing_privileges, repeats_grants, .. } =
        Planner::new(wanted, facts, Runner::Session).finish();
    steps.retain(|step| {
        let is_own = is_in_schema(&step.object) || matches!(step.object, Object::Role(_));
        is_own && step.execution == Execution::Shared && step.action != Action::Record
    });
    let lacks_create = !facts.schema.may_create && steps.iter().any(|step| step.action == Action::Create);
    // The whole setup must see that the DLQ table is missing, because it reports the events that went with it.
    let lacks_dlq = steps.iter().any(|step| step.object == Object::Table(RelayTable::DeadLetter));
    if lacks_create || lacks_dlq {
        return Plan::default();
    }
    missing_privileges.retain(|finding| finding.code == codes::GRANT_NEEDS_OWNER);
    Plan { steps, missing_privileges, repeats_grants, ..Plan::default() }
}

/// Plans the steps before the slot, if the session's role sets up another role, and can do only those. It lacks the
/// REPLICATION attribute, or cannot use the relay's tables.
#[must_use]
pub fn plan_without_slot(wanted: &Wanted, facts: &Facts) -> Option<Plan> {
    wanted.grant_to.as_ref().filter(|role| **role != facts.role.name)?;
    let mut plan = Planner::new(wanted, facts, Runner::Session).finish();
    let is_for_relay = match &plan.missing_privileges[..] {
        [] => !facts.can_use_required_tables(wanted),
        [only] => only.code == codes::ROLE_LACKS_REPLICATION,
        _ => false,
    };
    if !is_for_relay {
        return None;
    }
    plan.missing_privileges.clear();
    plan.steps.retain(|step| step.execution == Execution::Shared);
    Some(plan)
}

/// Who is to run a plan.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Runner {
    /// The session's role. The plan leaves out what that role may not do, if a relay can run without it.
    Session,
    /// An administrator, who gets the SQL because the session's role lacks a privilege.
    Administrator,
}

/// A plan in the making. Each submodule adds the steps for one kind of object.
struct Planner<'a> {
    wanted: &'a Wanted,
    facts: &'a Facts,
    ownership: Ownership<'a>,
    runner: Runner,
    /// Whether the plan includes the objects that a relay can run without.
    with_optional: bool,
    plan: Plan,
}

impl<'a> Planner<'a> {
    fn new(wanted: &'a Wanted, facts: &'a Facts, runner: Runner) -> Self {
        let with_optional = facts.schema.may_create || runner == Runner::Administrator;
        Self { wanted, facts, ownership: Ownership::new(wanted, facts), runner, with_optional, plan: Plan::default() }
    }

    fn finish(mut self) -> Plan {
        if let Some(error) = self.wrong_server() {
            // Any other advice would be wrong too.
            self.report(error);
            return self.plan;
        }
        self.close_functions();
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
        self.triggers();
        self.schema();
        // These steps come last, because they can lock the outboxes.
        if let Some(wal) = self.wanted.wal() {
            self.update_guards(wal);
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

    /// Reports something that the plan leaves missing or outdated.
    fn report_unfinished(&mut self, finding: Finding) {
        self.plan.is_unfinished = true;
        self.report(finding);
    }

    fn refuse(&mut self, code: Code, table: &TableName, message: &str, remedy: impl Into<Hint>) {
        self.report(Finding::error(code, Subject::outbox(table), message, remedy));
    }
}
