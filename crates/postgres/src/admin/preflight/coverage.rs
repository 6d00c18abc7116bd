//! Detects whether each outbox stayed published between two reads of the catalog.
//!
//! The catalog shows only the current state, but rewritten rows reveal past changes. A table that was removed and added
//! again has a new membership row, and an altered publication has a new `xmin`. A visible difference, such as a new
//! owner or row filter, explains such a rewrite. If everything looks the same, the change was either reverted or had no
//! effect, and rows committed in between may have been skipped. The catalog does not show whether the change and its
//! reversal were in one transaction, in which case no row was skipped.

use std::collections::BTreeMap;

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
        let entries = |table: &TableName| {
            let publications = publications.iter().filter(|publication| publication.inserts);
            let tables = publications.flat_map(|publication| &publication.tables);
            tables.filter(|published| published.name == *table).map(|published| published.entry.clone()).collect()
        };
        Self(subject.outboxes.iter().map(|outbox| (outbox.table.clone(), entries(&outbox.table))).collect())
    }

    /// Returns the outboxes by OID.
    #[must_use]
    pub fn relations(&self) -> BTreeMap<u32, TableName> {
        self.0.iter().filter_map(|(table, entries)| Some((entries.first()?.relation?, table.clone()))).collect()
    }

    /// Returns a text that changes whenever the catalog entries that publish this outbox do.
    #[must_use]
    pub fn fingerprint(&self, table: &TableName) -> String {
        let text = |Entry { publication, writer, relation, members, restriction, .. }: &Entry| {
            let members = members.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
            let (relation, restriction) = (relation.unwrap_or(0), restriction.as_deref().unwrap_or_default());
            format!("{publication}/{writer}/{relation}/{members}/{restriction}")
        };
        self.0.get(table).into_iter().flatten().map(text).collect::<Vec<_>>().join(" ")
    }

    /// Returns the outboxes that no longer have any of their earlier catalog entries unchanged.
    #[must_use]
    pub fn changes_since<'a>(&self, before: &'a Self) -> Vec<(&'a TableName, Change)> {
        let now = |table| self.0.get(table).map(Vec::as_slice).unwrap_or_default();
        let before = before.0.iter().filter(|(_, then)| !then.is_empty());
        before.filter_map(|(table, then)| Some((table, change(then, now(table))?))).collect()
    }
}

/// Returns the mildest change among the entries. One unchanged entry guarantees that no row was skipped.
fn change(then: &[Entry], now: &[Entry]) -> Option<Change> {
    let pairs = then.iter().flat_map(|then| now.iter().map(move |now| (then, now)));
    pairs.map(|(then, now)| entry_change(then, now)).min().unwrap_or(Some(Change::Broken))
}

fn entry_change(then: &Entry, now: &Entry) -> Option<Change> {
    if then.publication != now.publication || then.relation != now.relation {
        return Some(Change::Broken);
    }
    let is_still_member = then.members == now.members || then.members.iter().any(|member| now.members.contains(member));
    let publication = classify(then.writer != now.writer, then.settings != now.settings);
    let membership = classify(!is_still_member, then.restriction != now.restriction);
    publication.max(membership)
}

fn classify(was_rewritten: bool, is_visible: bool) -> Option<Change> {
    match (was_rewritten, is_visible) {
        (false, false) => None,
        (_, true) => Some(Change::Altered),
        (true, false) => Some(Change::Broken),
    }
}
