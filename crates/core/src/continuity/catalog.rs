//! What the catalog and the configuration say about the outboxes now.

use std::collections::{BTreeMap, BTreeSet};

use super::{Backlog, Origin, Period, PublicationEntry};
use crate::table::TableName;
use crate::time::Timestamp;

/// The facts of one check.
#[derive(Debug, Clone, Default)]
pub struct CatalogFacts {
    /// A moment before the facts were read.
    pub read_at: ServerPoint,
    /// The configured tables and patterns.
    pub outboxes: Vec<OutboxFacts>,
    /// The names of the configured publications.
    pub publications: Vec<String>,
    /// The slot's backlog, if the slot has one and an outbox [needs it](super::needs_backlog).
    pub backlog: Option<Backlog>,
    /// The tables that have a range, but belong to no configured outbox. A dropped one has no name.
    pub other_leaves: BTreeMap<u32, Option<String>>,
    /// The outboxes that another program has read the slot without, and that may have had a row.
    pub written_unlisted: BTreeSet<TableName>,
    /// Whether the relay has a checkpoint beside its slot. Without one, a recreated slot goes unnoticed.
    pub has_checkpoint_store: bool,
}

/// A point in the server's history.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct ServerPoint {
    /// Its time.
    pub time: Timestamp,
    /// The oldest transaction that can write after it.
    pub xid: i64,
}

/// The facts about one table or pattern.
#[derive(Debug, Clone)]
pub struct OutboxFacts {
    /// Its name.
    pub table: TableName,
    /// Whether the name is a pattern, which has entries and gaps, but no period.
    pub is_pattern: bool,
    /// The OID of the table that has the name.
    pub relation: Option<u32>,
    /// The entries that publish its inserts.
    pub entries: Vec<PublicationEntry>,
    /// What keeps its rows out of the stream, apart from the publications.
    pub bypass: Option<Bypass>,
    /// Whether it has no record, and the file of the relay's last instance lacked it.
    pub was_unlisted: bool,
    /// The tables that store its rows.
    pub leaves: Vec<Leaf>,
    /// The last transaction that moved it to another schema, unless a publication lists it by name.
    pub moved_xid: Option<i64>,
    /// The deletes that the statistics have counted.
    pub deletes: i64,
    /// The configured part of its period's setup.
    pub setup: Setup,
    /// What "published" means for its ranges: the sink type, the ID column and the row filter.
    pub scope: String,
    /// How it came to be, if the plan [needs that](super::needs_origin).
    pub origin: Option<Origin>,
    /// The costly facts, if it [needs them](super::needs_details).
    pub details: Details,
}

/// A way in which rows miss the stream.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Bypass {
    /// They reach the table, but it is unlogged, or published under another name.
    Unstreamed,
    /// A rule, a view or a foreign table takes them elsewhere.
    Diverted,
}

/// The facts that are read only after a change. The default rules nothing out.
#[derive(Debug, Clone, Default)]
pub struct Details {
    /// Whether its files are empty, and the statistics have counted no insert.
    pub never_had_rows: bool,
    /// The leaves for which that is true.
    pub unused_leaves: BTreeSet<u32>,
    /// The leaves whose last rewrite came with a change of a column.
    pub leaves_with_changed_column: BTreeSet<u32>,
    /// What became of the table of the stored entries, if it has lost the outbox's name.
    pub former_table: Option<FormerTable>,
    /// Its present entries in the stored publications that the file no longer names.
    pub entries_of_former_publications: Vec<PublicationEntry>,
}

/// The state of a table that no longer has the outbox's name, from worst to best.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum FormerTable {
    /// It no longer exists.
    Dropped,
    /// It has lost its stored membership.
    Unpublished,
    /// It still has that membership.
    Published,
    /// It still has it, and a table that was already a member took its name in the same transaction.
    SwappedAtomically,
}

/// The settings that must stay the same during a period. Together with the entries, they form its stored `setup`.
#[derive(Debug, Clone, Default)]
pub struct Setup {
    /// The slot, the sink type and the ID column, separated by spaces.
    pub relay: String,
    /// The condition of the outbox's own filters.
    pub filter: Option<String>,
}

impl Setup {
    pub(super) fn with(&self, entries: &[PublicationEntry]) -> String {
        let fingerprints: Vec<String> = entries.iter().map(PublicationEntry::fingerprint).collect();
        self.around(&fingerprints.join(" "))
    }

    /// Returns a setup that no entries match.
    pub(super) fn interrupted(&self) -> String {
        self.around("interrupted")
    }

    fn around(&self, entries: &str) -> String {
        match &self.filter {
            Some(filter) => format!("{} {entries} {filter}", self.relay),
            None => format!("{} {entries}", self.relay),
        }
    }
}

impl OutboxFacts {
    /// Returns the facts about a table that does not exist.
    #[must_use]
    pub fn missing(table: TableName) -> Self {
        Self {
            table,
            is_pattern: false,
            relation: None,
            entries: Vec::new(),
            bypass: None,
            was_unlisted: false,
            leaves: Vec::new(),
            moved_xid: None,
            deletes: 0,
            setup: Setup::default(),
            scope: String::new(),
            origin: None,
            details: Details::default(),
        }
    }

    /// Returns whether its new rows reach the stream.
    #[must_use]
    pub fn is_streamed(&self) -> bool {
        !self.entries.is_empty() && self.bypass.is_none()
    }

    /// Returns whether it takes rows that miss the stream.
    pub(super) fn is_outside_the_stream(&self) -> bool {
        !self.is_streamed() && (self.is_pattern || self.relation.is_some())
    }

    /// Returns whether nothing that could make the relay skip rows has changed since this period began.
    #[must_use]
    pub fn is_unchanged_in(&self, period: &Period) -> bool {
        self.is_streamed() && period.setup == self.setup.with(&self.entries) && !self.has_moved_in(period)
    }

    /// Leaving a published schema and returning to it changes nothing else in the catalog.
    pub(super) fn has_moved_in(&self, period: &Period) -> bool {
        self.moved_xid >= Some(period.since_xid)
    }

    pub(super) fn is_table_of(&self, entries: &[PublicationEntry]) -> bool {
        self.relation.is_some() && entries.iter().any(|entry| entry.relation == self.relation)
    }
}

/// A table that stores rows of an outbox: the outbox itself, or one of its partitions.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Leaf {
    /// Its OID.
    pub id: u32,
    /// Its name.
    pub name: TableName,
    /// Its `relfilenode`.
    pub file: u32,
    /// If it was ever truncated or rewritten, that happened in this transaction or an earlier one.
    pub refiled_xid: Option<i64>,
    /// The 32-bit ID of the transaction that created it. Together with the OID, it is never reused.
    pub created_by: i64,
    /// The 64-bit form of that ID.
    pub created_xid: i64,
    /// Changes when the table or one of its ancestors is attached or detached.
    pub links: String,
    /// The last transaction that used ATTACH PARTITION on the table or an ancestor.
    pub attached_xid: Option<i64>,
    /// Whether the stream may omit it, because PostgreSQL 14 has not noticed that attachment.
    pub awaits_reconnect: bool,
    /// Whether a publication lists it by name, so that it cannot be made unlogged.
    pub is_listed: bool,
    /// Changes when ALTER TABLE rewrites it.
    pub storage: u32,
    /// The transaction of the last such rewrite. The catalog does not show whether it was SET LOGGED.
    pub rewritten_xid: Option<i64>,
}

impl Leaf {
    /// Returns the value that a range stores to notice a rewrite.
    #[must_use]
    pub fn watched_storage(&self) -> u32 {
        if self.is_listed { 0 } else { self.storage }
    }

    /// Returns the last transaction that may have ended an unlogged period.
    fn relogged_xid(&self) -> Option<i64> {
        if self.is_listed { None } else { self.rewritten_xid }
    }

    /// Returns whether an unlogged period may have ended in this transaction or a later one. Before its attachment, a
    /// table's rows were not the outbox's.
    pub(super) fn may_have_been_unlogged_since(&self, xid: i64) -> bool {
        let relogged_xid = self.relogged_xid();
        relogged_xid >= Some(xid) && relogged_xid > self.attached_xid
    }

    /// Returns whether rows may have bypassed the stream in this transaction or a later one.
    pub(super) fn may_have_bypassed_since(&self, xid: i64) -> bool {
        self.attached_xid.max(self.relogged_xid()) >= Some(xid)
    }
}
