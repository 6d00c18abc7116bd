//! Plans a new table for poll mode, or completes an existing one.

mod checks;
mod columns;
mod indexes;
mod lost_state;
mod numbering;

use walpost_core::codes;
use walpost_core::codes::Code;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::quoting::shell_word;
use walpost_core::router::outbox::Outbox;
use walpost_core::severity::Severity;

use super::privileges::with_url_of;
use super::{Plan, Planner, Runner};
use crate::admin::inspect::Table;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::objects::Object;
use crate::poll::Options;
use crate::set_up::facts::polled::PolledFacts;
use crate::set_up::polled_table::{AUTOVACUUM, NewTable};
use crate::set_up::step::{Execution, Lock};
use crate::set_up::triggers::state::Change;
use crate::set_up::{Action, Caller, PollSource, Source, Step, triggers, update_guard};

/// The plan for an existing table.
struct TablePlanner<'a> {
    outbox: &'a Outbox,
    /// The options, adapted to the table.
    options: &'a Options,
    leaves_older_rows: bool,
    shape: &'a Table,
    facts: &'a PolledFacts,
    /// `server_version_num`.
    version: i32,
    /// The hint to repeat the command as the table's owner.
    as_owner: Hint,
    plan: &'a mut Plan,
}

impl Planner<'_> {
    pub(super) fn polled_outbox(&mut self, source: &PollSource) {
        let Some(inspected) = self.facts.outboxes.first() else { return };
        if let (Some(shape), Some(facts)) = (&inspected.found, &self.facts.polled) {
            let options = &source.options.for_table(shape);
            let version = self.facts.version;
            let owner = self.ownership.service_of(&source.outbox.table);
            let as_owner =
                Hint::new(with_url_of(owner)).walpost(format!("init --grant-to {}", shell_word(self.relay_role())));
            let planner = TablePlanner {
                outbox: &source.outbox,
                options,
                leaves_older_rows: source.leaves_older_rows,
                shape,
                facts,
                version,
                as_owner,
                plan: &mut self.plan,
            };
            planner.complete(&self.facts.role.name);
        } else if self.may_create_outbox(inspected) {
            self.new_table(source);
        }
    }

    /// Plans the table's triggers. They come last, because they need its columns, its index on the ID and its owner.
    pub(super) fn triggers(&mut self) {
        let Source::Poll(source) = &self.wanted.source else { return };
        let table = &source.outbox.table;
        let step = |description: &str, sql: &str| {
            Step::new(Action::Alter, Object::Outbox(table.clone()), description, sql).optional()
        };
        let description = "adds the triggers that keep the commit order, and protect unsent rows";
        if self.facts.is_assumed {
            if let Ok(kind) = NewTable::of(source) {
                self.add(step(description, &triggers::for_earlier_table(source, kind)));
            }
        } else if self.plan.creates(&Object::Outbox(table.clone())) && self.wanted.caller == Caller::Operator {
            self.add(step(description, &triggers::for_new_table(source)));
            if triggers::orders_new_table(source) {
                self.report(triggers::note_on_migrations(table));
            }
        } else if let Some(state) = self.facts.polled.as_ref().and_then(|facts| facts.triggers.as_ref()) {
            let is_owned = self.facts.table(table).is_some_and(|table| table.is_owned);
            let may_change = (is_owned && self.with_optional) || self.runner == Runner::Administrator;
            self.plan.is_unfinished |= state.stay_incomplete();
            for Change { description, sql, lock, orders } in state.changes() {
                if !may_change {
                    self.plan.is_unfinished = true;
                    continue;
                }
                self.add(step(&description, &sql).executed(Execution::Locked(table.clone(), lock)));
                if orders {
                    self.report(triggers::note_on_migrations(table));
                }
            }
        }
    }

    fn new_table(&mut self, source: &PollSource) {
        let table = &source.outbox.table;
        let mut sql = match NewTable::of(source) {
            Ok(new_table) => new_table.sql(source),
            Err(error) => return self.report(*error),
        };
        // Only this step of a migration knows that the table is new.
        if self.facts.is_assumed {
            sql += &format!(";\n{}", triggers::for_new_table(source));
        }
        self.create_outbox(table, " with its indexes", &sql, self.ownership.recipient_of_outbox(table));
    }
}

impl TablePlanner<'_> {
    /// Plans what the table lacks, and reports what keeps the relay from polling it as this role.
    fn complete(mut self, role: &str) {
        if !matches!(self.shape.kind, 'r' | 'p') {
            return self.refuse(
                codes::OUTBOX_NOT_A_TABLE,
                "it is a view or a foreign table",
                "set outbox.table to a table",
            );
        }
        self.check_lost_state();
        self.check_id_column();
        self.id_column();
        self.columns();
        self.check_sent_rows();
        self.check_replica_identity();
        self.check_hazards();
        self.check_statuses();
        self.indexes();
        self.check_privileges(role);
        if self.facts.has_unused_update_guard && self.shape.is_owned {
            let description = format!("drops the trigger of WAL mode from {}", self.outbox.table);
            let sql = update_guard::uninstall(&self.outbox.table);
            self.plan.steps.push(self.alteration(Lock::All, &description, &sql).optional());
        }
        if self.facts.has_default_autovacuum && self.shape.is_owned {
            let description = "makes autovacuum run after 50,000 published rows, whatever the table's size";
            let sql = format!("ALTER TABLE {} SET ({AUTOVACUUM})", quote_table(&self.outbox.table));
            self.plan.steps.push(self.alteration(Lock::Maintenance, description, &sql).optional());
        }
        if let Some(sequence) = &self.facts.cached_sequence {
            let message = "the ID sequence caches values, so events may be published out of order";
            self.report(
                Severity::Warning,
                codes::POLL_SEQUENCE_CACHED,
                message,
                Hint::new("run: ").sql(format!("ALTER SEQUENCE {sequence} CACHE 1")),
            );
        }
    }

    fn check_privileges(&mut self, role: &str) {
        let table = &self.outbox.table;
        let finding = if !self.facts.may_poll {
            let remedy = Hint::new("use the relay's role. If this is that role, then ").append(Hint::grant_to(role));
            Finding::error(
                codes::OUTBOX_UPDATE_DENIED,
                Subject::outbox(table),
                "the role cannot read and change the table",
                remedy,
            )
        } else if self.facts.has_row_security {
            let message = "row-level security may hide rows from the role";
            Finding::error(
                codes::OUTBOX_UPDATE_DENIED,
                Subject::outbox(table),
                message,
                Hint::new("run: ").sql(format!("ALTER ROLE {} BYPASSRLS", quote_identifier(role))),
            )
        } else {
            return;
        };
        self.plan.missing_relay_privileges.push(finding);
    }

    /// Adds a step that locks the table, and adds `columns` to it.
    fn alter(&mut self, lock: Lock, description: &str, sql: &str, columns: Vec<String>) {
        self.plan.steps.push(self.alteration(lock, description, sql).adding_columns(&self.outbox.table, columns));
    }

    fn alteration(&self, lock: Lock, description: &str, sql: &str) -> Step {
        let table = &self.outbox.table;
        let step = Step::new(Action::Alter, Object::Outbox(table.clone()), description, sql);
        step.executed(Execution::Locked(table.clone(), lock))
    }

    fn report(&mut self, severity: Severity, code: Code, message: &str, remedy: impl Into<Hint>) {
        self.plan.findings.push(Finding::new(severity, code, Subject::outbox(&self.outbox.table), message, remedy));
    }

    fn refuse(&mut self, code: Code, message: &str, remedy: impl Into<Hint>) {
        self.report(Severity::Error, code, message, remedy);
    }

    fn has_column(&self, name: &str) -> bool {
        self.shape.description.column(name).is_some()
    }
}
