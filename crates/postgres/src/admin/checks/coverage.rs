//! Detects whether each outbox stayed published between two reads of the catalog.
//!
//! The catalog shows only the current state, but rewritten rows reveal past changes. A table that was removed and added
//! again has a new membership row, and an altered publication has a new `xmin`. A visible difference, such as a new
//! row filter, explains such a rewrite. If everything looks the same, the change was either reverted or had no
//! effect, and rows committed in between may have been skipped. The catalog does not show whether the change and its
//! reversal were in one transaction, in which case no row was skipped.
//!
//! This comparison is for library users. The relay's own also considers the table's storage and the relay's records.

use std::collections::BTreeMap;

use serde_json::{Map, Value};
use walpost_core::table::TableName;

use crate::admin::inspect::{Entry, Publication, Subject};

/// The catalog entries that publish each outbox.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct Coverage(BTreeMap<TableName, Vec<Entry>>);

/// How the publication of an outbox has changed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Change {
    /// The publication, or the table's row filter or column list, visibly changed. Rows were not necessarily skipped.
    Altered,
    /// Publishing may have been interrupted: the table was removed, a change was reverted, or the table or publication
    /// was recreated.
    Broken,
}

impl Coverage {
    /// Returns the coverage of the subject's outboxes.
    #[must_use]
    pub fn of(publications: &[Publication], subject: &Subject) -> Self {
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

    /// Returns the outboxes that no longer have any of their earlier catalog entries unchanged.
    #[must_use]
    pub fn changes_since<'a>(&self, before: &'a Self) -> Vec<(&'a TableName, Change)> {
        let mut changes = Vec::new();
        for (table, then) in &before.0 {
            if !then.is_empty()
                && let Some(change) = change(then, self.entries(table))
            {
                changes.push((table, change));
            }
        }
        changes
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

/// Returns the mildest change among the entries. One unchanged entry guarantees that no row was skipped.
fn change(then: &[Entry], now: &[Entry]) -> Option<Change> {
    let mut mildest = Change::Broken;
    for earlier in then {
        for current in now {
            let change = entry_change(earlier, current)?;
            mildest = mildest.min(change);
        }
    }
    Some(mildest)
}

fn entry_change(then: &Entry, now: &Entry) -> Option<Change> {
    if then.publication != now.publication || then.relation != now.relation {
        return Some(Change::Broken);
    }
    let shares_member = then.members.iter().any(|member| now.members.contains(member));
    let is_still_member = shares_member || then.members == now.members;
    let publication = classify(then.writer != now.writer, then.settings != now.settings);
    let publication = publication.filter(|_| !has_only_another_owner(then, now));
    let membership = classify(!is_still_member, then.restriction != now.restriction);
    publication.max(membership)
}

fn has_only_another_owner(then: &Entry, now: &Entry) -> bool {
    let without_owner = |entry: &Entry| {
        let mut columns: Map<String, Value> = serde_json::from_str(&entry.settings).ok()?;
        columns.remove("pubowner").map(|_| columns)
    };
    then.settings != now.settings && without_owner(then).is_some_and(|columns| Some(columns) == without_owner(now))
}

fn classify(was_rewritten: bool, is_visible: bool) -> Option<Change> {
    match (was_rewritten, is_visible) {
        (false, false) => None,
        (_, true) => Some(Change::Altered),
        (true, false) => Some(Change::Broken),
    }
}
