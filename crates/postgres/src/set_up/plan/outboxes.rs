//! Plans the missing outboxes of WAL mode, and their triggers.

use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::problem::hint::Hint;
use walpost_core::problem::subject::Subject;
use walpost_core::table::TableName;

use super::Planner;
use crate::admin::checks;
use crate::admin::inspect::InspectedTable;
use crate::client::identifier::{do_block, quote_identifier, quote_literal, quote_table};
use crate::objects::outboxes::{DEBEZIUM, PARTITIONED, for_table};
use crate::objects::{Functions, Object};
use crate::set_up::grants::hide_from_web_roles;
use crate::set_up::step::without_semicolon;
use crate::set_up::{Action, Step, WalSource, update_guard};

impl Planner<'_> {
    pub(super) fn wal_outboxes(&mut self, wal: &WalSource) {
        for inspected in &self.facts.outboxes {
            let table = &inspected.subject.table;
            if inspected.found.is_none() {
                self.missing_wal_outbox(wal, inspected);
            } else if wal.is_partitioned {
                let message = "the table already exists, so --partitioned does not change it";
                self.report(Finding::note(codes::OUTBOX_EXISTS, Subject::outbox(table), message, ""));
            }
        }
        self.plan.findings.extend(checks::heirs(&self.facts.outboxes));
    }

    fn missing_wal_outbox(&mut self, wal: &WalSource, inspected: &InspectedTable) {
        let table = &inspected.subject.table;
        if !self.may_create_outbox(inspected) {
            return;
        }
        let definition = wal.definitions.iter().find(|(other, _)| other == table).map(|(_, sql)| sql);
        let recipient = self.ownership.recipient_of_outbox(table);
        match definition {
            Some(_) if wal.is_partitioned => {
                let message = "a table with the layout \"walpost\" cannot be partitioned";
                self.refuse(codes::CONFIG_CONFLICT, table, message, "omit --partitioned");
            }
            None if wal.is_partitioned => self.partitioned_outbox(table),
            Some(sql) => self.create_outbox(table, "", sql, recipient),
            None => self.create_outbox(table, "", &for_table(DEBEZIUM, table), recipient),
        }
    }

    /// Plans the trigger of each outbox. An existing table gets it only if the file asks for it.
    pub(super) fn update_guards(&mut self, wal: &WalSource) {
        if self.facts.is_assumed || !(self.facts.schema.exists || self.plan.creates(&Object::Schema)) {
            return;
        }
        for outbox in &wal.guarded {
            let table = &outbox.table;
            let is_new = self.plan.creates(&Object::Outbox(table.clone()));
            let is_owned =
                self.facts.table(table).is_some_and(|shape| shape.is_owned && matches!(shape.kind, 'r' | 'p'));
            let installed = self.facts.update_guards.get(table);
            let is_wanted = outbox.router.mapping().refuses_early_updates.unwrap_or(is_new || installed.is_some());
            let (description, sql) = match installed {
                _ if !(is_new || is_owned) => continue,
                Some(_) if !is_wanted => ("drops the trigger against updates from", update_guard::uninstall(table)),
                Some(installed) if installed.fits(outbox) => continue,
                _ if is_wanted => ("adds the trigger against updates to", update_guard::install(outbox)),
                _ => continue,
            };
            // New writers queue behind a waiting lock.
            let sql = if is_new { sql } else { format!("SET LOCAL lock_timeout = '500ms';\n{sql}") };
            let description = format!("{description} {table}");
            let action = if is_new { Action::Complete } else { Action::Alter };
            self.add(Step::new(action, Object::Outbox(table.clone()), description, &sql).optional());
        }
    }

    /// Returns the trigger's statement for a migration, in which only the step that creates a table knows that it is new.
    fn update_guard_in_migration(&self, table: &TableName) -> Option<String> {
        let outbox = self.wanted.wal()?.guarded.iter().find(|outbox| outbox.table == *table)?;
        (self.facts.is_assumed && update_guard::is_wanted_on_new_table(outbox)).then(|| update_guard::install(outbox))
    }

    /// Returns whether a missing outbox is to be created, and otherwise reports it.
    pub(super) fn may_create_outbox(&mut self, inspected: &InspectedTable) -> bool {
        let table = &inspected.subject.table;
        let has_schema = self.facts.outbox_schemas.contains_key(&table.schema);
        if self.wanted.with_outbox && !has_schema {
            let remedy = Hint::new("correct outbox.table, or run: ")
                .sql(format!("CREATE SCHEMA {}", quote_identifier(&table.schema)));
            self.refuse(codes::OUTBOX_SCHEMA_MISSING, table, "the table's schema does not exist", remedy);
        } else if !self.wanted.with_outbox && !self.facts.is_assumed {
            let remedy = match &inspected.nearest {
                Some(name) => {
                    Hint::new(format!("did you mean {name}? To create the table, run: ")).walpost("init --with-outbox")
                }
                None => Hint::new("correct outbox.table, or run: ").walpost("init --with-outbox"),
            };
            self.refuse(codes::OUTBOX_TABLE_MISSING, table, "the table does not exist", remedy);
        }
        self.wanted.with_outbox && has_schema
    }

    /// `details` follows the table's name in the step's description.
    pub(super) fn create_outbox(&mut self, table: &TableName, details: &str, sql: &str, recipient: Option<&str>) {
        let quoted = quote_table(table);
        let mut statements = format!("{};\n{}", without_semicolon(sql), hide_from_web_roles(table));
        if let Some(guard) = self.update_guard_in_migration(table) {
            statements += &format!(";\n{guard}");
        }
        let description = format!("the outbox table {table}{details}");
        let step = Step::new(Action::Create, Object::Outbox(table.clone()), description, &statements)
            .adding_table(table.clone(), sql)
            .only_if(format!("to_regclass({}) IS NULL", quote_literal(&quoted)));
        self.add_with_owner(step, recipient, &[format!("TABLE {quoted}")]);
    }

    /// The functions act only on the tables of their own owner, and create each partition as that role.
    fn partitioned_outbox(&mut self, table: &TableName) {
        let recipient = self.ownership.recipient_of_functions(table);
        let owner = recipient.unwrap_or(&self.facts.role.name);
        if let Some(other) = self.owner_of_partition_functions().filter(|other| *other != owner) {
            let message = format!(
                "the table would belong to the role \"{owner}\", but walpost can maintain only the partitions of \
                 \"{other}\", which owns walpost.add_partitions"
            );
            return self.refuse(codes::CONFIG_CONFLICT, table, &message, "omit --partitioned");
        }
        self.partition_functions(recipient);
        self.create_outbox(table, ", partitioned by day", &for_table(PARTITIONED, table), recipient);
        let relation = format!("{}::regclass", quote_literal(&quote_table(table)));
        let sql = do_block("", &format!("PERFORM walpost.add_partitions({relation})"));
        let is_new = format!(
            "obj_description({relation}, 'pg_class') LIKE 'walpost maintains the daily partitions%'
    AND NOT EXISTS (SELECT FROM pg_inherits WHERE inhparent = {relation})"
        );
        let description = format!("adds the first partitions of {table}");
        self.add(Step::new(Action::Alter, Object::Outbox(table.clone()), description, &sql).only_if(is_new));
    }

    /// Returns the role that owns the functions, or that the plan gives them to.
    fn owner_of_partition_functions(&self) -> Option<&str> {
        if let Some(existing) = self.facts.schema.function(Functions::Partitions.name()) {
            return Some(&existing.owner);
        }
        let first = self.wanted.outboxes().iter().find(|table| self.plan.creates(&Object::Outbox((*table).clone())))?;
        Some(self.ownership.recipient_of_functions(first).unwrap_or(&self.facts.role.name))
    }
}
