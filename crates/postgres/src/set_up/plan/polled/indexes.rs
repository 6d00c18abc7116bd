//! Plans the indexes of a polled table. They are built concurrently, so that the application keeps writing.
//!
//! PostgreSQL cannot do that for a partitioned table. Each partition therefore gets its index first, and the table's
//! own index then only attaches those.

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
    /// Adds the steps that create the missing indexes, and replace those that an interrupted build left invalid.
    pub(super) fn indexes(&mut self) {
        let table = &self.outbox.table;
        let is_partitioned = self.shape.kind == 'p';
        for index in self.wanted_indexes() {
            match self.existing(&index) {
                Some(found) if found.is_valid && index.suffix != ID_INDEX => continue,
                Some(found) if is_partitioned => self.drop_index(found, Execution::Locked(table.clone(), Lock::All)),
                Some(found) => self.drop_index(found, Execution::Concurrent),
                None => {}
            }
            if is_partitioned {
                self.build_on_partitions(&index);
            } else {
                self.build(&index, table, index.name_on(table));
            }
        }
    }

    fn wanted_indexes(&self) -> Vec<Index> {
        let is_partitioned = self.shape.kind == 'p';
        let sql = Sql::new(self.outbox, self.options, Some(self.shape));
        let mut wanted = Vec::from(Index::partial(&sql));
        // A unique index of a partitioned table must include the partition key, so the ID can only come first in one.
        let mut on_id = self.own_indexes().filter(|index| index.is_valid && index.starts_with_id);
        if !on_id.any(|index| is_partitioned || index.is_unique_column) {
            let definition = format!("({})", sql.columns.id);
            wanted.insert(0, Index { suffix: ID_INDEX, is_unique: !is_partitioned, definition });
        }
        wanted
    }

    fn own_indexes(&self) -> impl Iterator<Item = &'a ExistingIndex> + use<'a> {
        let table = &self.outbox.table;
        self.facts.indexes.iter().filter(move |index| index.table == *table)
    }

    fn existing(&self, index: &Index) -> Option<&'a ExistingIndex> {
        let mut named = self.own_indexes().filter(|found| found.name.ends_with(index.suffix));
        // If the outbox is itself a partition, it cannot drop the ID index of its parent.
        named.find(|found| !(found.is_attached && index.suffix == ID_INDEX))
    }

    fn build_on_partitions(&mut self, index: &Index) {
        let facts = self.facts;
        for partition in &facts.partitions {
            let name = index.name_on_partition(partition);
            // An attached index is dropped together with the table's.
            let mut unattached = facts.indexes.iter().filter(|found| !found.is_attached);
            match unattached.find(|found| found.table == *partition && found.name == name) {
                Some(found) if found.is_valid => continue,
                Some(found) => self.drop_index(found, Execution::Concurrent),
                None => {}
            }
            self.build(index, partition, name);
        }
        let table = &self.outbox.table;
        let name = index.name_on(table);
        let description = format!("the index {} from those of the partitions", quote_identifier(&name));
        let step = Step::new(Action::Create, Object::Index(name), description, &index.create(table));
        self.plan.steps.push(step.executed(Execution::Locked(table.clone(), Lock::Writers)));
    }

    fn build(&mut self, index: &Index, table: &TableName, name: String) {
        let unique = if index.is_unique { "UNIQUE " } else { "" };
        let quoted = quote_identifier(&name);
        let sql = format!("CREATE {unique}INDEX CONCURRENTLY {quoted} ON {} {}", quote_table(table), index.definition);
        let step = Step::new(Action::Create, Object::Index(name), format!("the index {quoted}"), &sql);
        self.plan.steps.push(step.executed(Execution::Concurrent));
    }

    fn drop_index(&mut self, index: &ExistingIndex, execution: Execution) {
        let name = quote_identifier(&index.name);
        let concurrently = if execution == Execution::Concurrent { " CONCURRENTLY" } else { "" };
        let sql = format!("DROP INDEX{concurrently} {}.{name}", quote_identifier(&index.table.schema));
        let description = format!("drops the unusable index {name}");
        let step = Step::new(Action::Drop, Object::Index(index.name.clone()), description, &sql);
        self.plan.steps.push(step.executed(execution));
    }
}
