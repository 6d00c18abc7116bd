//! Plans the functions in the schema `walpost`.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;

use super::{Planner, Runner};
use crate::client::identifier::{quote_identifier, quote_literal};
use crate::objects::functions::enqueue_name;
use crate::objects::{Functions, Object};
use crate::relay_tables::without_schema;
use crate::set_up::enqueue::{self, Columns};
use crate::set_up::polled_table::NewTable;
use crate::set_up::{Action, Source, Step, WantedEnqueue};

impl Planner<'_> {
    /// Revokes the privilege on walpost's `SECURITY DEFINER` functions that a restore has given to `PUBLIC`.
    pub(super) fn close_functions(&mut self) {
        let mut statements = Vec::new();
        for function in &self.facts.open_functions {
            let revoke = format!("REVOKE ALL ON FUNCTION {} FROM PUBLIC", function.signature);
            if function.is_enqueue() {
                if self.wanted.grant_to.is_some() {
                    let hint = Hint::new("grant it to the roles that write events, and then run: ").sql(revoke);
                    self.report(Finding::note(codes::FUNCTION_EXPOSED, "schema walpost", function.message(), hint));
                }
                continue;
            }
            if !function.is_owned {
                self.plan.is_unfinished = true;
                continue;
            }
            statements.push(revoke);
            // A running relay may have called it only through `PUBLIC`.
            let name = function.name.as_str();
            if Functions::ALL.iter().any(|functions| functions.declaration().called_by_relay.contains(&name)) {
                for relay in &self.facts.relays.writers {
                    let role = quote_identifier(relay);
                    statements.push(format!("GRANT EXECUTE ON FUNCTION {} TO {role}", function.signature));
                }
            }
        }
        if !statements.is_empty() {
            let description = "stops PUBLIC from running walpost's functions as their owner";
            let public = Object::Role("PUBLIC".to_owned());
            self.add(Step::new(Action::Grant, public, description, &statements.join(";\n")).optional());
        }
    }

    /// Poll mode's indexes need these functions. WAL mode publishes without them.
    pub(super) fn json_functions(&mut self) {
        let is_required = self.wanted.is_polling();
        if !self.wanted.reads_json || self.facts.has_functions(Functions::Json) {
            return;
        }
        // After a switch to poll mode, the application's inserts would run them, so no relay's role may own them.
        let is_relay = self.facts.relays.schema_lender.is_some() && self.runner == Runner::Session;
        if is_required || (self.with_optional && !is_relay) {
            // They may belong to an administrator, so a migration must not replace them.
            let is_missing = format!(
                "NOT EXISTS (SELECT FROM pg_proc WHERE pronamespace = to_regnamespace('walpost') AND proname = {})",
                quote_literal(Functions::Json.name())
            );
            self.add(Step { is_required, ..creation_of(Functions::Json) }.only_if(is_missing));
        } else {
            self.plan.is_unfinished = true;
        }
    }

    /// Prepares the call that adds the first partitions of a new outbox.
    pub(super) fn partition_functions(&mut self, recipient: Option<&str>) {
        let object = Object::Functions(Functions::Partitions);
        if self.plan.steps.iter().any(|step| step.object == object) {
            return;
        }
        let step = creation_of(Functions::Partitions);
        match self.facts.schema.function(Functions::Partitions.name()) {
            None => self.add_with_owner(step, recipient, &targets_of(Functions::Partitions)),
            // Their owner may have changed them, and this role is about to call one.
            Some(existing) if existing.owner != self.facts.role.name => {
                let description = format!("replaces {}", step.description);
                self.add(Step { action: Action::Alter, description, ..step });
            }
            Some(_) => {}
        }
    }

    pub(super) fn partition_drop(&mut self) {
        let is_wanted = self.with_optional && self.controls_partitions();
        if is_wanted && !self.facts.has_functions(Functions::PartitionDrop) {
            self.add(creation_of(Functions::PartitionDrop).optional());
        }
    }

    /// Returns whether the functions that add partitions exist after the plan, and the role may act as their owner.
    pub(super) fn controls_partitions(&self) -> bool {
        let existing = self.facts.schema.function(Functions::Partitions.name());
        let is_owned = existing.is_some_and(|function| function.is_owned);
        let has_source = !matches!(self.wanted.source, Source::None);
        has_source && (is_owned || self.plan.creates(&Object::Functions(Functions::Partitions)))
    }

    pub(super) fn enqueue_functions(&mut self) {
        for wanted in &self.wanted.enqueue {
            let is_new_table = self.plan.creates(&Object::Outbox(wanted.outbox.table.clone()));
            // Debezium's table is the same in both modes, so it gets the function only on request.
            let is_customary = is_new_table && self.new_polled_table() == Some(NewTable::Walpost);
            let existing = self.facts.schema.function(enqueue_name(&wanted.outbox));
            let is_replaced = wanted.is_outdated && existing.is_some_and(|function| function.is_owned);
            if !(wanted.is_required || is_replaced || (is_customary && self.with_optional)) {
                continue;
            }
            match self.enqueue_sql(wanted) {
                Ok(sql) => self.enqueue_function(wanted, &sql),
                Err(finding) if wanted.is_required => self.report(finding),
                Err(finding) => self.report(finding.at_most(Severity::Note)),
            }
        }
    }

    /// Returns the table that poll mode creates if its outbox is missing.
    fn new_polled_table(&self) -> Option<NewTable> {
        match &self.wanted.source {
            Source::Poll(source) if self.wanted.with_outbox => NewTable::of(source).ok(),
            _ => None,
        }
    }

    fn enqueue_sql(&self, wanted: &WantedEnqueue) -> Result<String, Finding> {
        let table = &wanted.outbox.table;
        if let Some(conflict) = self.facts.enqueue_conflicts.get(table) {
            return Err(conflict.clone());
        }
        if self.facts.is_assumed {
            return enqueue::assuming(wanted, self.new_polled_table(), self.wanted.is_polling());
        }
        let columns = match self.facts.table(table) {
            Some(existing) => Columns::of_existing(wanted, existing, self.wanted.is_polling()),
            None => Columns::of_new(wanted, self.new_polled_table()),
        };
        enqueue::sql(&wanted.outbox, &columns, &wanted.schedule)
    }

    fn enqueue_function(&mut self, wanted: &WantedEnqueue, sql: &str) {
        let table = &wanted.outbox.table;
        let name = enqueue_name(&wanted.outbox);
        let exists = self.facts.schema.function(name).is_some();
        let step = enqueue::step(&wanted.outbox, exists, sql);
        if exists {
            // The SQL gives each new form the owner of the one that it replaces.
            return self.add(step);
        }
        let targets = enqueue::signatures(name).map(|signature| format!("FUNCTION {signature}"));
        self.add_with_owner(step, self.ownership.recipient_of_functions(table), &targets);
    }
}

fn creation_of(functions: Functions) -> Step {
    let declaration = functions.declaration();
    let description = format!("the functions that {}", declaration.purpose);
    Step::new(Action::Create, Object::Functions(functions), description, &without_schema(declaration.sql))
}

fn targets_of(functions: Functions) -> Vec<String> {
    functions.declaration().names.iter().map(|name| format!("FUNCTION walpost.{name}")).collect()
}
