//! Finds the catalog entries that publish each outbox.

use std::collections::BTreeMap;

use walpost_core::table::TableName;

use crate::admin::inspect::{Entry, Publication, RelaySubject};

/// The catalog entries that publish each outbox.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Coverage(BTreeMap<TableName, Vec<Entry>>);

impl Coverage {
    /// Returns the coverage of the subject's outboxes.
    #[must_use]
    pub fn of(publications: &[Publication], subject: &RelaySubject) -> Self {
        let mut by_table = BTreeMap::new();
        for outbox in &subject.outboxes {
            by_table.insert(outbox.table.clone(), entries_of(&outbox.table, publications));
        }
        Self(by_table)
    }

    /// Returns the outboxes by OID.
    #[must_use]
    pub fn relations(&self) -> BTreeMap<u32, TableName> {
        let mut by_oid = BTreeMap::new();
        for (table, entries) in &self.0 {
            if let Some(oid) = entries.first().and_then(|entry| entry.relation) {
                by_oid.insert(oid, table.clone());
            }
        }
        by_oid
    }

    /// Returns the entries that publish an outbox.
    #[must_use]
    pub fn entries(&self, table: &TableName) -> &[Entry] {
        self.0.get(table).map_or(&[], Vec::as_slice)
    }
}

/// Returns the entries that publish a table's inserts.
fn entries_of(table: &TableName, publications: &[Publication]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for publication in publications {
        for published in &publication.tables {
            if publication.inserts && published.name == *table {
                entries.push(published.entry.clone());
            }
        }
    }
    entries
}
