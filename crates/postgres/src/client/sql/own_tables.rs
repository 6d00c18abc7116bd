//! Knows which of walpost's own tables exist, and what the session's role may do with them.
//!
//! One statement reads all of them. A relay's session lasts for months, and `init` can create a table or grant a
//! privilege meanwhile, so the two kinds of answer age differently:
//!
//! - A table that was usable is believed to be so still. If it is not, the next statement on it fails, and the session
//!   forgets what it has read.
//! - A table that was missing or denied is looked up again each time, because callers skip their reads and writes
//!   on that answer. Only a session that [keeps facts](Session::keep_facts) repeats it.

use std::collections::HashMap;
use std::sync::{MutexGuard, PoisonError};

use tokio_postgres::Row;

use super::{Session, field};
use crate::client::error::Error;
use crate::relay_tables::RelayTable;

const READ: &str = "
SELECT c.relname::text AS name, has_schema_privilege(c.relnamespace, 'USAGE') AS is_reachable,
       has_any_column_privilege(c.oid, 'SELECT') AS is_visible,
       ARRAY(SELECT privilege FROM unnest('{SELECT,INSERT,UPDATE,DELETE}'::text[]) AS privilege
             WHERE has_table_privilege(c.oid, privilege)) AS privileges
FROM pg_class c
WHERE c.relnamespace = (SELECT oid FROM pg_namespace WHERE nspname = 'walpost')
  AND c.relname = ANY ((SELECT $1::text[]::name[])::name[])";

/// The SQLSTATEs `undefined_table`, `invalid_schema_name` and `insufficient_privilege`.
const SIGNS_OF_CHANGE: [&str; 3] = ["42P01", "3F000", "42501"];

/// The privileges to read a table.
pub(crate) const TO_READ: &[&str] = &["SELECT"];

/// The privileges to read and write a table.
pub(crate) const TO_WRITE: &[&str] = &["SELECT", "INSERT", "UPDATE", "DELETE"];

/// Whether a role can use one of walpost's own tables.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TableAccess {
    /// The table does not exist.
    Missing,
    /// The role lacks a privilege on the table or on its schema.
    Denied,
    /// The role has the privileges.
    Granted,
}

/// The role's privileges on one of walpost's own tables.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OwnTable {
    /// Whether the role has USAGE on the schema.
    pub is_reachable: bool,
    /// Whether the role has all table privileges that a relay needs.
    pub is_writable: bool,
}

impl OwnTable {
    fn is_usable(&self) -> bool {
        self.is_reachable && self.is_writable
    }
}

/// The tables that existed at the last read, by name.
#[derive(Default)]
pub(super) struct OwnTables(HashMap<String, Privileges>);

struct Privileges {
    has_schema_usage: bool,
    may_read_a_column: bool,
    on_table: Vec<String>,
}

impl OwnTables {
    fn from_rows(rows: &[Row]) -> Result<Self, Error> {
        let mut tables = HashMap::new();
        for row in rows {
            let privileges = Privileges {
                has_schema_usage: field(row, "is_reachable")?,
                may_read_a_column: field(row, "is_visible")?,
                on_table: field(row, "privileges")?,
            };
            tables.insert(field(row, "name")?, privileges);
        }
        Ok(Self(tables))
    }

    /// For an observer, it is enough to see some of the table's columns.
    fn find(&self, name: &str, needed: &[&str], is_observer: bool) -> Option<OwnTable> {
        let privileges = self.0.get(name)?;
        let is_writable = if is_observer {
            privileges.may_read_a_column
        } else {
            needed.iter().all(|needed| privileges.on_table.iter().any(|granted| granted == needed))
        };
        Some(OwnTable { is_reachable: privileges.has_schema_usage, is_writable })
    }
}

impl Session {
    /// Returns whether the role has the `needed` privileges on a table of [`RelayTable`], or `None` if it is missing.
    pub(crate) async fn own_table(&self, name: &str, needed: &[&str]) -> Result<Option<OwnTable>, Error> {
        let known = self.own_tables().find(name, needed, self.is_observer);
        if known.as_ref().is_some_and(OwnTable::is_usable) {
            return Ok(known);
        }
        let tables = OwnTables::from_rows(&self.query_fact(READ, &[&RelayTable::all_names()]).await?)?;
        let current = tables.find(name, needed, self.is_observer);
        *self.own_tables() = tables;
        Ok(current)
    }

    /// Like [`own_table`](Self::own_table), but does not distinguish the schema's privileges from the table's.
    pub(crate) async fn table_access(&self, name: &str, needed: &[&str]) -> Result<TableAccess, Error> {
        Ok(match self.own_table(name, needed).await? {
            None => TableAccess::Missing,
            Some(table) if table.is_usable() => TableAccess::Granted,
            Some(_) => TableAccess::Denied,
        })
    }

    /// Makes the next question read the catalog. Call it after changing a table's owner or privileges.
    pub(crate) fn forget_own_tables(&self) {
        *self.own_tables() = OwnTables::default();
        self.forget_fact(READ);
    }

    /// Forgets the tables if a statement's error may mean that one was dropped, or that a privilege was revoked.
    pub(super) fn forget_own_tables_after(&self, error: &Error) {
        if error.sqlstate().is_some_and(|sqlstate| SIGNS_OF_CHANGE.contains(&sqlstate)) {
            self.forget_own_tables();
        }
    }

    fn own_tables(&self) -> MutexGuard<'_, OwnTables> {
        self.own_tables.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl RelayTable {
    /// Returns whether the role may read and write it.
    pub async fn access(self, session: &Session) -> Result<TableAccess, Error> {
        session.table_access(self.name(), TO_WRITE).await
    }

    /// Returns whether the role may read it.
    pub async fn read_access(self, session: &Session) -> Result<TableAccess, Error> {
        session.table_access(self.name(), TO_READ).await
    }

    /// Returns whether it exists, whatever the role may do with it.
    pub async fn exists(self, session: &Session) -> Result<bool, Error> {
        Ok(self.read_access(session).await? != TableAccess::Missing)
    }

    /// Returns whether it exists, and the role may read it.
    pub(crate) async fn is_readable(self, session: &Session) -> Result<bool, Error> {
        Ok(self.read_access(session).await? == TableAccess::Granted)
    }

    /// Returns whether it exists, and the role may read and write it.
    pub async fn is_usable(self, session: &Session) -> Result<bool, Error> {
        Ok(self.access(session).await? == TableAccess::Granted)
    }
}
