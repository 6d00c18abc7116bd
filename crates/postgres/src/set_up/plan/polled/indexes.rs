//! Plans the indexes of a polled table. They are built concurrently, so that the application keeps writing.
//!
//! PostgreSQL cannot do that for a partitioned table. Each partition therefore gets its index first, and the table's
//! own index then only attaches those.

use walpost_core::codes;
use walpost_core::problem::hint::Hint;
use walpost_core::severity::Severity;
use walpost_core::table::TableName;

use super::TablePlanner;
use crate::client::identifier::{quote_identifier, quote_table};
use crate::objects::Object;
use crate::objects::outboxes::ID_INDEX;
use crate::poll::sql::Sql;
use crate::set_up::facts::polled::ExistingIndex;
use crate::set_up::polled_table::Index;
use crate::set_up::step::{Execution, Lock};
use crate::set_up::{Action, Step};

impl<'a> TablePlanner<'a> {
    /// Adds the steps that create the missing indexes, and replace those that are invalid or outdated.
    pub(super) fn indexes(&mut self) {
        let mut existing = Vec::new();
        for index in self.wanted_indexes() {
            if index.suffix != ID_INDEX && self.existing(&index).any(|found| found.is_valid) {
                existing.push(index);
                continue;
            }
            for found in Vec::from_iter(self.existing(&index)) {
                self.drop_own_index(found, "unusable");
            }
            self.build_own_index(&index, index.name_on(&self.outbox.table));
        }
        let first_replacement = self.plan.steps.len();
        for index in &existing {
            self.replace_if_outdated(index);
        }
        let replacements = self.plan.steps.split_off(first_replacement);
        self.add_replacements(replacements);
    }

    /// Builds the new index before it drops the old one, because no instance starts while an index is missing.
    fn replace_if_outdated(&mut self, index: &Index) {
        let name = index.hashed_name_on(&self.outbox.table);
        let (valid, invalid): (Vec<_>, Vec<_>) = self.existing(index).partition(|found| found.is_valid);
        for found in invalid {
            self.drop_own_index(found, "unusable");
        }
        // An interrupted replacement may have left both.
        let has_replacement = valid.iter().any(|found| found.name == name);
        if !has_replacement && !self.facts.unfit_indexes.contains(&index.suffix) {
            return;
        }
        if !has_replacement {
            self.build_own_index(index, name.clone());
        }
        for found in valid.into_iter().filter(|found| found.name != name) {
            self.drop_own_index(found, "outdated");
        }
    }

    /// A relay publishes with outdated indexes too, so an obstacle is only a warning.
    fn add_replacements(&mut self, steps: Vec<Step>) {
        if steps.is_empty() {
            return;
        }
        let (cause, hint) = if self.facts.has_other_instance {
            let hint = Hint::new("replace or stop those instances. Then, ").append(self.as_owner.clone());
            ("an instance with other settings may be running, which needs them", hint)
        } else if !self.shape.is_owned {
            let sql = Vec::from_iter(steps.iter().map(|step| step.sql.as_str())).join("; ");
            let by_hand = Hint::new("or let that role run these statements one at a time: ").sql(sql);
            ("only the table's owner can replace them", self.as_owner.clone().also(by_hand))
        } else {
            return self.plan.steps.extend(steps.into_iter().map(Step::optional));
        };
        let message = format!("the indexes were built for other settings, and stay as they are, because {cause}");
        self.report(Severity::Warning, codes::POLL_INDEX_UNUSED, &message, hint);
        self.plan.is_unfinished = true;
    }

    fn build_own_index(&mut self, index: &Index, name: String) {
        if self.shape.kind == 'p' {
            self.build_on_partitions(index, name);
        } else {
            self.build(index, &self.outbox.table, name);
        }
    }

    fn drop_own_index(&mut self, index: &ExistingIndex, state: &str) {
        let is_partitioned = self.shape.kind == 'p';
        let table = self.outbox.table.clone();
        let execution = if is_partitioned { Execution::Locked(table, Lock::All) } else { Execution::Concurrent };
        self.drop_index(index, state, execution);
    }

    fn wanted_indexes(&self) -> Vec<Index> {
        let is_partitioned = self.shape.kind == 'p';
        let sql = Sql::new(self.outbox, self.options, Some(self.shape));
        let mut wanted = Vec::from(Index::partial(&sql));
        if !self.has_id_index() {
            wanted.insert(0, Index::on_id(&sql.columns.id, !is_partitioned));
        }
        wanted
    }

    /// A unique index of a partitioned table must include the partition key, so the ID can only come first in one.
    pub(super) fn has_id_index(&self) -> bool {
        let mut on_id = self.own_indexes().filter(|index| index.is_valid && index.starts_with_id);
        on_id.any(|index| self.shape.kind == 'p' || index.is_unique_column)
    }

    fn own_indexes(&self) -> impl Iterator<Item = &'a ExistingIndex> + use<'a> {
        let table = &self.outbox.table;
        self.facts.indexes.iter().filter(move |index| index.table == *table)
    }

    fn existing(&self, index: &Index) -> impl Iterator<Item = &'a ExistingIndex> + use<'a> {
        let suffix = index.suffix;
        let named = self.own_indexes().filter(move |found| found.name.ends_with(suffix));
        // If the outbox is itself a partition, it cannot drop the ID index of its parent.
        named.filter(move |found| !(found.is_attached && suffix == ID_INDEX))
    }

    fn build_on_partitions(&mut self, index: &Index, name: String) {
        let facts = self.facts;
        for partition in &facts.partitions {
            let name = index.hashed_name_on(partition);
            // An attached index is dropped together with the table's.
            let mut unattached = facts.indexes.iter().filter(|found| !found.is_attached);
            match unattached.find(|found| found.table == *partition && found.name == name) {
                Some(found) if found.is_valid => continue,
                Some(found) => self.drop_index(found, "unusable", Execution::Concurrent),
                None => {}
            }
            self.build(index, partition, name);
        }
        let table = &self.outbox.table;
        let sql = index.create_as(table, &name);
        let description = format!("the index {} from those of the partitions", quote_identifier(&name));
        let step = Step::new(Action::Create, Object::Index(name), description, &sql);
        self.plan.steps.push(step.executed(Execution::Locked(table.clone(), Lock::Writers)));
    }

    fn build(&mut self, index: &Index, table: &TableName, name: String) {
        let unique = if index.is_unique { "UNIQUE " } else { "" };
        let quoted = quote_identifier(&name);
        let sql = format!("CREATE {unique}INDEX CONCURRENTLY {quoted} ON {} {}", quote_table(table), index.definition);
        let step = Step::new(Action::Create, Object::Index(name), format!("the index {quoted}"), &sql);
        self.plan.steps.push(step.executed(Execution::Concurrent));
    }

    fn drop_index(&mut self, index: &ExistingIndex, state: &str, execution: Execution) {
        let name = quote_identifier(&index.name);
        let concurrently = if execution == Execution::Concurrent { " CONCURRENTLY" } else { "" };
        let sql = format!("DROP INDEX{concurrently} {}.{name}", quote_identifier(&index.table.schema));
        let description = format!("drops the {state} index {name}");
        let step = Step::new(Action::Drop, Object::Index(index.name.clone()), description, &sql);
        self.plan.steps.push(step.executed(execution));
    }
}
