//! The list of all objects that walpost can create in a database, with their SQL, purpose, owner and grants.
//!
//! To add a table or a function, declare it in [`relay_tables`](crate::relay_tables) or [`functions`], and let the
//! relay want it. The plans of `init`, `config sql` and `remove` follow from that.

pub(crate) mod functions;
pub mod outboxes;

use walpost_core::codes::{self, Code};
use walpost_core::table::TableName;

pub use self::functions::Functions;
use crate::client::identifier::SlotName;
pub use crate::client::sql::TableAccess;
pub use crate::relay_tables::RelayTable;

/// An object that setup creates or changes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Object {
    /// The schema `walpost`.
    Schema,
    /// One of the relay's own tables.
    Table(RelayTable),
    /// Functions in the schema `walpost`.
    Functions(Functions),
    /// The function that inserts into an outbox, by its name in the schema `walpost`.
    Enqueue(String),
    /// The function of a polled table's triggers, by its name in the schema `walpost`.
    TriggerFunction(String),
    /// An outbox, with its columns and partitions. [`outboxes`] has the SQL for a new one.
    Outbox(TableName),
    /// An index on a polled outbox, by its name.
    Index(String),
    /// A publication, by its name.
    Publication(String),
    /// The replication slot.
    Slot(SlotName),
    /// An existing role, by its name. Setup changes only its privileges.
    Role(String),
}

/// Who owns a new object after an administrator has created it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Owner {
    /// The administrator keeps it. Its owner could read the events of every service, or run code as the relay.
    Creator,
    /// The application's owner gets it, because that role's migrations must be able to change it.
    Application,
}

impl Object {
    pub(crate) fn owner(&self) -> Owner {
        match self {
            Self::Schema | Self::Table(_) | Self::Slot(_) | Self::Role(_) => Owner::Creator,
            Self::Functions(functions) => functions.declaration().owner,
            Self::Enqueue(_) | Self::TriggerFunction(_) | Self::Outbox(_) | Self::Index(_) | Self::Publication(_) => {
                Owner::Application
            }
        }
    }

    /// Returns the code with which a check reports that only this object is missing.
    #[must_use]
    pub fn missing_code(&self) -> Option<Code> {
        match self {
            Self::Table(RelayTable::Checkpoint) => Some(codes::CHECKPOINT_TABLE_MISSING),
            Self::Table(RelayTable::DeadLetter) => Some(codes::DLQ_TABLE_MISSING),
            Self::Outbox(_) => Some(codes::OUTBOX_TABLE_MISSING),
            Self::Publication(_) => Some(codes::PUBLICATION_MISSING),
            Self::Slot(_) => Some(codes::NOT_INITIALIZED),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the names in the schema `walpost` that follow these words in the SQL.
    fn created(sql: &str, words: &str) -> Vec<String> {
        let mut names = Vec::new();
        for rest in sql.split(words).skip(1) {
            let name = rest.trim_start_matches("walpost.").split([' ', '(', ';']).next().unwrap();
            names.push(name.to_owned());
        }
        names
    }

    #[test]
    fn each_table_declares_what_its_sql_creates() {
        for table in RelayTable::ALL {
            let declaration = table.declaration();
            let sql = table.sql();
            assert!(sql.is_ascii() && !sql.contains("CREATE SCHEMA"), "{table:?}");
            assert_eq!(created(&sql, "CREATE TABLE IF NOT EXISTS "), declaration.names, "{table:?}");
            assert_eq!(created(&sql, "CREATE INDEX IF NOT EXISTS "), declaration.indexes, "{table:?}");
            assert_eq!(sql.contains("AS IDENTITY"), declaration.sequence.is_some(), "{table:?}");
        }
    }

    #[test]
    fn each_group_of_functions_declares_what_its_sql_creates() {
        for functions in Functions::ALL {
            let declaration = functions.declaration();
            let mut names = created(declaration.sql, "CREATE OR REPLACE FUNCTION ");
            names.sort();
            names.dedup();
            let mut declared = declaration.names.to_vec();
            declared.sort_unstable();
            assert_eq!(names, declared, "{functions:?}");
            let sequences = created(declaration.sql, "CREATE SEQUENCE IF NOT EXISTS ");
            assert_eq!(sequences, Vec::from_iter(declaration.sequence), "{functions:?}");
        }
    }
}
