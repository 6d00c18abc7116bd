//! One change to a database.

use walpost_core::table::TableName;

use super::neighbours::Addition;
use crate::objects::Object;

/// One change to one object.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    /// The object.
    pub object: Object,
    /// What happens to it.
    pub action: Action,
    /// What the step does, as a phrase that starts with a verb. For [`Action::Create`], it only describes the object.
    pub description: String,
    /// The statements, without a final semicolon.
    pub sql: String,
    /// Whether a relay cannot run before this step has.
    pub is_required: bool,
    pub(crate) execution: Execution,
    /// The SQL condition under which a migration runs it. Without one, it can run twice.
    pub(crate) condition: Option<String>,
    /// The table or the columns that it adds, which other users of the database may have to know.
    pub(crate) addition: Option<Addition>,
}

/// What a step does to its object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Creates it.
    Create,
    /// Adds a part to the object that an earlier step has created.
    Complete,
    /// Changes or replaces it.
    Alter,
    /// Drops it.
    Drop,
    /// Gives the new object to the application's owner.
    HandOver,
    /// Gives privileges to the role.
    Grant,
    /// Waits for the writers of the tables that have joined the publication.
    Lock,
    /// Writes rows to the table.
    Record,
}

/// How a step runs.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Execution {
    /// In one transaction with its neighbours.
    Shared,
    /// In its own transaction, which first locks this existing table.
    Locked(TableName, Lock),
    /// Outside a transaction, because it builds or drops an index concurrently, or commits in batches.
    Concurrent,
    /// After all transactions, because it creates the slot.
    Slot,
    /// On a replication connection.
    Replication,
}

/// How a step locks a table.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Lock {
    /// Blocks only migrations and vacuum, for as long as the step needs.
    Maintenance,
    /// Blocks writers for a moment.
    Writers,
    /// Blocks readers and writers for a moment.
    All,
    /// Blocks readers and writers until the table is rewritten.
    Rewrite,
}

impl Step {
    pub(crate) fn new(action: Action, object: Object, description: impl Into<String>, sql: &str) -> Self {
        Self {
            object,
            action,
            description: description.into(),
            sql: without_semicolon(sql).to_owned(),
            is_required: true,
            execution: Execution::Shared,
            condition: None,
            addition: None,
        }
    }

    pub(crate) fn optional(self) -> Self {
        Self { is_required: false, ..self }
    }

    pub(crate) fn executed(self, execution: Execution) -> Self {
        Self { execution, ..self }
    }

    /// Declares that it creates a table, which this SQL creates elsewhere.
    pub(crate) fn adding_table(self, table: TableName, sql: &str) -> Self {
        let addition = Addition { table, columns: Vec::new(), sql: without_semicolon(sql).to_owned() };
        Self { addition: Some(addition), ..self }
    }

    /// Declares that it adds these columns, if there are any.
    pub(crate) fn adding_columns(self, table: &TableName, columns: Vec<String>) -> Self {
        if columns.is_empty() {
            return self;
        }
        let addition = Addition { table: table.clone(), columns, sql: self.sql.clone() };
        Self { addition: Some(addition), ..self }
    }

    pub(crate) fn only_if(self, condition: String) -> Self {
        Self { condition: Some(condition), ..self }
    }

    /// Returns what the step does, as a phrase that starts with a verb.
    #[must_use]
    pub fn reason(&self) -> String {
        match self.action {
            Action::Create => format!("creates {}", self.description),
            _ => self.description.clone(),
        }
    }
}

pub(crate) fn without_semicolon(sql: &str) -> &str {
    sql.trim().trim_end_matches(';')
}
