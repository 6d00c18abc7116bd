//! What a relay has stored about its outboxes.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::{ANOTHER_SERVER, OutboxFacts, Range, StoredGap};
use crate::dlq::deferral::UnlistedTable;
use crate::protocol::lsn::Lsn;
use crate::table::TableName;
use crate::time::Timestamp;

/// The entries of each outbox, by its name.
pub type Entries = BTreeMap<String, Vec<PublicationEntry>>;

/// The records of one relay.
#[derive(Debug, Clone, Default)]
pub struct Records {
    /// The periods, unless the role cannot use their table.
    pub periods: Option<Vec<Period>>,
    /// The ranges of all outboxes, unless the role cannot use their table.
    pub ranges: Option<Vec<Range>>,
    /// How each outbox was published at the last check, if a check has stored that.
    pub entries: Option<Entries>,
    /// The deletes that the statistics had counted for each outbox at that check. Zeros are left out.
    pub deletes: BTreeMap<String, i64>,
    /// The outboxes that setup has added, or that had a gap.
    pub outboxes: Vec<OutboxRecord>,
    /// The relay's horizon, which never passes its last check.
    pub horizon: Option<i64>,
    /// The commit time in the relay's checkpoint.
    pub last_commit: Option<Timestamp>,
    /// Whether the checkpoint shows that the relay has never published an event.
    pub is_unused: bool,
}

/// The catalog rows by which one publication publishes an outbox. The field names are part of a stored format.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PublicationEntry {
    /// The OID of the publication.
    pub publication: u32,
    /// The `xmin` of its row in `pg_publication`.
    pub writer: i64,
    /// The columns of that row, as JSON.
    pub settings: String,
    /// The OID of the table. A pattern has none.
    pub relation: Option<u32>,
    /// The OIDs of the rows that add the table by its name or its schema. A publication for all tables needs none.
    pub members: Vec<u32>,
    /// The row filter and the column list.
    pub restriction: Option<String>,
}

impl PublicationEntry {
    /// Returns the part of a period's setup that changes with this entry.
    #[must_use]
    pub fn fingerprint(&self) -> String {
        let Self { publication, writer, .. } = self;
        let relation = self.relation.unwrap_or(0);
        let members: Vec<String> = self.members.iter().map(u32::to_string).collect();
        let members = members.join(",");
        let restriction = self.restriction.as_deref().unwrap_or_default();
        format!("{publication}/{writer}/{relation}/{members}/{restriction}")
    }

    /// Returns whether the publication has the options that walpost gives its own: only inserts, under the name of the
    /// root table. Those of other programs usually have PostgreSQL's defaults.
    #[must_use]
    pub fn has_own_options(&self) -> bool {
        let Ok(columns) = serde_json::from_str::<serde_json::Value>(&self.settings) else { return false };
        let is_set = |name: &str| columns.get(name).and_then(serde_json::Value::as_bool) == Some(true);
        is_set("pubviaroot") && !is_set("pubupdate") && !is_set("pubdelete")
    }

    /// Returns the name that the publication had when the entry was read.
    #[must_use]
    pub fn publication_name(&self) -> Option<String> {
        let columns: serde_json::Value = serde_json::from_str(&self.settings).ok()?;
        columns.get("pubname")?.as_str().map(str::to_owned)
    }
}

/// A period in which a relay has followed an outbox without a break.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Period {
    /// The outbox.
    pub table: TableName,
    /// Everything that must stay the same. See [`Setup`](super::Setup).
    pub setup: String,
    /// When it began.
    pub since: Timestamp,
    /// The transaction that began it, which is later than every one that may have written during a break.
    pub since_xid: i64,
    /// Whether the table may have had rows then.
    pub had_rows: bool,
    /// Whether those rows are published too.
    pub is_backfilled: bool,
    /// The position at which the relay must start for the period to be valid. `None` once it has.
    pub awaits_start: Option<Lsn>,
}

/// The record by which an instance notices an outbox that its file lacks. It also holds the outbox's gap.
#[derive(Debug, Clone)]
pub struct OutboxRecord {
    /// What an instance needs to defer its rows.
    pub columns: UnlistedTable,
    /// Its open gap.
    pub gap: Option<StoredGap>,
    /// The time of the record, if another program has read the slot since, before the relay's first start.
    pub ignored_since: Option<Timestamp>,
    /// Whether the file of the last instance lacks the table.
    pub is_unlisted: bool,
    /// Whether another program is reading the slot, and skips the table's rows.
    pub is_being_skipped: bool,
    /// Whether the table joined a publication with this record, and has stayed in it.
    pub was_added: bool,
    /// Whether it was empty then, and no gap has been closed since.
    pub was_empty: bool,
    /// When it was written, or its last gap was closed.
    pub recorded_at: Timestamp,
}

impl OutboxRecord {
    /// Returns whether the relay has sent or deferred every row since the time of the record, even while its file lacked
    /// the table. A deferred row needs an ID, because that keeps a prune from deleting it.
    pub(super) fn has_missed_no_row(&self) -> bool {
        self.was_added && self.columns.id_column.is_some() && self.gap.is_none() && self.ignored_since.is_none()
    }
}

impl Records {
    /// Returns the stored period of an outbox, which may no longer be valid.
    #[must_use]
    pub fn period(&self, table: &TableName) -> Option<&Period> {
        self.periods.iter().flatten().find(|period| period.table == *table)
    }

    /// Returns the record of an outbox.
    #[must_use]
    pub fn outbox(&self, table: &TableName) -> Option<&OutboxRecord> {
        self.outboxes.iter().find(|record| record.columns.table == *table)
    }

    /// Returns whether setup has added an outbox to a publication, and has recorded whether it had rows then.
    pub(super) fn was_added(&self, table: &TableName) -> bool {
        self.outbox(table).is_some_and(|record| record.was_added)
    }

    /// Returns whether the entries of any outbox are stored, which shows that the slot is already the relay's.
    pub(super) fn has_entries(&self) -> bool {
        self.entries.as_ref().is_some_and(|entries| !entries.is_empty())
    }

    /// Returns whether the checkpoint shows that the relay has published an event.
    pub(super) fn has_published(&self) -> bool {
        self.last_commit.is_some()
    }

    /// Returns the stored entries of an outbox. Those of a renamed table are stored under its former name.
    #[must_use]
    pub fn entries_of(&self, outbox: &OutboxFacts) -> &[PublicationEntry] {
        let Some(stored) = &self.entries else { return &[] };
        if let Some(entries) = stored.get(&outbox.table.to_string()) {
            return entries;
        }
        stored.values().find(|entries| outbox.is_table_of(entries)).map_or(&[], Vec::as_slice)
    }

    /// Returns the ranges of the outbox with this OID, whatever their scope.
    pub(super) fn ranges_of(&self, relation: Option<u32>) -> impl Iterator<Item = &Range> {
        self.ranges.iter().flatten().filter(move |range| Some(range.outbox) == relation)
    }

    /// Returns the ranges that prove rows for an outbox as it is configured now.
    #[must_use]
    pub fn ranges_in_scope(&self, outbox: &OutboxFacts) -> Vec<Range> {
        self.ranges_of(outbox.relation).filter(|range| range.scope == outbox.scope).cloned().collect()
    }

    /// Returns whether the latest range of an outbox is for other settings, even if an earlier one is for today's.
    #[must_use]
    pub fn has_changed_scope(&self, outbox: &OutboxFacts) -> bool {
        let latest = self.ranges_of(outbox.relation).max_by_key(|range| range.until_xid);
        self.ranges_in_scope(outbox).is_empty() || latest.is_some_and(|range| range.scope != outbox.scope)
    }

    /// Returns the oldest transaction that can have written to a table after the last check that found it intact.
    pub(super) fn checked_xid(&self, relation: Option<u32>) -> Option<i64> {
        let own = self.ranges_of(relation).filter(|range| range.scope != ANOTHER_SERVER);
        own.map(|range| range.until_xid).max()
    }
}
