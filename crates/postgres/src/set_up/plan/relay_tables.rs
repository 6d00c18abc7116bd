//! Plans the schema `walpost` and the relay's own tables.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use super::privileges::with_url_of;
use super::{Planner, Runner};
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::objects::{Object, RelayTable};
use crate::relay_tables::{ADVANCE_SEQUENCE, POLLER_SETTINGS, READ_AND_WRITE, SETTLED_ROWS};
use crate::set_up::facts::privileges::Target;
use crate::set_up::step::{Execution, Lock};
use crate::set_up::{Action, Caller, Need, Step};

impl Planner<'_> {
    /// Puts the schema before the steps that need it.
    pub(super) fn schema(&mut self) {
        let is_needed = self.plan.steps.iter().any(|step| is_in_schema(&step.object));
        if self.facts.schema.exists || !is_needed {
            return;
        }
        let sql = "CREATE SCHEMA IF NOT EXISTS walpost";
        let schema = Step::new(Action::Create, Object::Schema, "the schema walpost", sql)
            .only_if("to_regnamespace('walpost') IS NULL".to_owned());
        let is_required = self.plan.steps.iter().any(|step| step.is_required && is_in_schema(&step.object));
        let mut steps = vec![Step { is_required, ..schema }];
        steps.extend(self.schema_privileges());
        self.plan.steps.splice(0..0, steps);
    }

    pub(super) fn relay_tables(&mut self) {
        self.plan.findings.extend(self.facts.unfinished_restore());
        for &(table, need) in &self.wanted.tables {
            if self.is_to_be_created(table, need) {
                self.create_relay_table(table, need);
            }
            if self.is_unusable_support(table) {
                self.plan.unusable_tables.push(table);
            }
        }
        if self.wanted.requires(RelayTable::Checkpoint) && self.facts.schema.lacks(SETTLED_ROWS) {
            let description = "upgrades the checkpoint table; running relays are not interrupted";
            self.add(Step::new(Action::Alter, Object::Table(RelayTable::Checkpoint), description, SETTLED_ROWS.sql));
        }
        if self.wanted.requires(RelayTable::Leases) && self.facts.has(RelayTable::Leases) {
            self.existing_leases();
        }
        if self.plan.creates(&Object::Table(RelayTable::Origin)) {
            self.sequences_for_earlier_relays();
        }
    }

    /// Returns whether one of the relay's tables exists after the plan.
    pub(super) fn will_have(&self, table: RelayTable) -> bool {
        self.facts.has(table) || self.plan.creates(&Object::Table(table))
    }

    fn is_unusable_support(&self, table: RelayTable) -> bool {
        let schema = &self.facts.schema;
        let is_of_use = table != RelayTable::CoverageRange || schema.is_usable(RelayTable::Coverage);
        table.declaration().is_support && is_of_use && !schema.is_usable(table)
    }

    fn is_to_be_created(&self, table: RelayTable, need: Need) -> bool {
        // The ranges only refine the periods in that table.
        if table == RelayTable::CoverageRange && !self.will_have(RelayTable::Coverage) {
            return false;
        }
        if table == RelayTable::DeferredTopic && self.is_dlq_of_other_owner() {
            return false;
        }
        match need {
            Need::Required => !self.facts.schema.is_complete(table),
            Need::Optional => self.with_optional && !self.facts.has(table),
            Need::ForNewSlot => self.with_optional && !self.facts.has(table) && self.facts.slot.is_none(),
            Need::IfPresent => false,
        }
    }

    /// Only the owner of the DLQ's table can add the indexes of the topic queues. That may be the relay's own role.
    fn is_dlq_of_other_owner(&self) -> bool {
        let dlq = RelayTable::DeadLetter;
        !self.facts.is_assumed && self.facts.has(dlq) && !self.facts.schema.is_owned(dlq.name())
    }

    /// Returns the error for a table that lacks an index, which only its owner can create.
    fn index_of_other_owner(&self, table: RelayTable) -> Option<Finding> {
        let is_own_run = self.runner == Runner::Session && self.wanted.caller == Caller::Operator;
        if !is_own_run || self.facts.is_assumed || !self.facts.has(table) || self.facts.schema.is_owned(table.name()) {
            return None;
        }
        let name = TableName { schema: "walpost".to_owned(), table: table.name().to_owned() };
        let privilege = self.facts.privileges.on(&Target::Table(name.clone()), "SELECT").pop();
        let hint = Hint::new(with_url_of(privilege.map(|privilege| privilege.owner.as_str())))
            .walpost("init")
            .text(". With --dry-run, this command prints the SQL instead");
        let message = "the table lacks an index, which only its owner can create";
        Some(Finding::error(codes::ROLE_NOT_TABLE_OWNER, Subject::other(&name), message, hint))
    }

    fn create_relay_table(&mut self, table: RelayTable, need: Need) {
        if let Some(error) = self.index_of_other_owner(table) {
            return self.plan.missing_privileges.push(error);
        }
        let names = table.qualified_names();
        let mut sql = table.sql();
        if table.declaration().is_support {
            for role in &self.facts.relays.writers {
                sql += &format!("GRANT {READ_AND_WRITE} ON {} TO {};\n", names.join(", "), quote_identifier(role));
            }
        }
        let description = format!("{}, to {}", names.join(" and "), table.purpose());
        let tests = names.iter().map(|name| format!("to_regclass({}) IS NULL", quote_literal(name)));
        let name = TableName { schema: "walpost".to_owned(), table: table.name().to_owned() };
        let step = Step::new(Action::Create, Object::Table(table), description, &sql).adding_table(name, &table.sql());
        let mut condition = Vec::from_iter(tests).join(" OR ");
        if table == RelayTable::DeferredTopic {
            condition += " AND (SELECT pg_has_role(relowner, 'USAGE') FROM pg_class
    WHERE oid = to_regclass('walpost.dead_letter'))";
        }
        self.add(Step { is_required: need == Need::Required, ..step }.only_if(condition));
    }

    fn existing_leases(&mut self) {
        let schema = &self.facts.schema;
        if !schema.is_usable(RelayTable::Leases) {
            let message = "the role cannot read and write walpost.lease and walpost.poller";
            let remedy = Hint::grant_to(&self.facts.role.name);
            self.plan.missing_relay_privileges.push(Finding::error(
                codes::LEASE_TABLE_DENIED,
                "walpost.lease",
                message,
                remedy,
            ));
        }
        if !schema.lacks(POLLER_SETTINGS) {
            return;
        }
        let message = "walpost.poller has no column for the settings of the instances, so they cannot detect one with \
                       another sink type, key or ordering";
        self.report_unfinished(Finding::warning(
            codes::POLL_SETTINGS_UNRECORDED,
            "walpost.poller",
            message,
            Hint::new("as the table's owner, run: ").walpost("init"),
        ));
        if schema.is_owned(POLLER_SETTINGS.table) {
            let table = TableName { schema: "walpost".to_owned(), table: POLLER_SETTINGS.table.to_owned() };
            let description = "adds a column to walpost.poller, in which instances compare their settings";
            let step = Step::new(Action::Alter, Object::Table(RelayTable::Leases), description, POLLER_SETTINGS.sql);
            self.add(step.optional().executed(Execution::Locked(table, Lock::All)));
        }
    }

    /// The roles of a release without `walpost.origin` have no privileges on the sequences.
    fn sequences_for_earlier_relays(&mut self) {
        let relays = &self.facts.relays;
        if !relays.owns_sequences {
            return;
        }
        for name in &relays.writers {
            let role = quote_identifier(name);
            let sql = format!("GRANT {ADVANCE_SEQUENCE} ON ALL SEQUENCES IN SCHEMA walpost TO {role}");
            let description = format!("lets the role \"{name}\" advance walpost's sequences");
            self.add(Step::new(Action::Grant, Object::Role(name.clone()), description, &sql).optional());
        }
    }
}

pub(super) fn is_in_schema(object: &Object) -> bool {
    matches!(object, Object::Table(_) | Object::Functions(_) | Object::Enqueue(_))
}
