//! Applies the writes of a plan in one transaction.

use walpost_core::continuity::{Range, Write};
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use super::{DELETES, ENTRIES, FORMAT_VERSION, RecordStore, Stored};
use crate::client::error::Error;
use crate::client::identifier::quote_literal;
use crate::client::sql::BACKGROUND_WRITE;

/// A setting that does not exist. Reading it makes the transaction fail, and unlike RAISE needs no PL/pgSQL.
const CONFLICT: &str = "walpost.the_records_have_changed_so_walpost_reads_them_again";
const UNDEFINED_OBJECT: &str = "42704";

pub(super) const RANGE_COLUMNS: &str = "relay, format_version, outbox, scope, period_xid, leaf, created_by, links, \
                                        storage, from_xid, until_xid, began_at, unproven_ids, is_complete, is_migrated";

/// What became of a plan's writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Applied {
    /// All are stored.
    All,
    /// None is, because another process has changed the records.
    Outdated,
}

impl RecordStore<'_> {
    /// Applies the writes that were planned from these records. `outboxes` are the configured ones.
    pub async fn apply(self, stored: &Stored, writes: &[Write], outboxes: &[Outbox]) -> Result<Applied, Error> {
        let writes: Vec<&Write> = writes.iter().filter(|write| stored.keeps_gaps || !is_in_publisher(write)).collect();
        if writes.is_empty() {
            return Ok(Applied::All);
        }
        let mut statements = Vec::new();
        if !writes.iter().any(|write| must_survive_failover(write)) {
            statements.push(BACKGROUND_WRITE.to_owned());
        }
        // Every writer locks the relay's row before its periods and ranges.
        if stored.keeps_gaps && !writes.iter().all(|write| matches!(write, Write::ExtendRanges { .. })) {
            statements.push(format!("SELECT FROM walpost.publisher WHERE source = 'slot {}' FOR UPDATE", self.slot));
        }
        if !writes.iter().all(|write| write.is_progress()) {
            statements.push(format!("SELECT current_setting('{CONFLICT}') WHERE NOT ({})", stored.is_unchanged));
        }
        for write in writes {
            if let Write::AddRecord(table) | Write::StoreGap { table, .. } = write
                && let Some(outbox) = outboxes.iter().find(|outbox| outbox.table == *table)
            {
                statements.push(self.outboxes().add_sql(outbox));
            }
            statements.extend(self.statement(write));
        }
        match self.session.execute_batch(&statements.join(";\n")).await {
            Err(error) if error.sqlstate() == Some(UNDEFINED_OBJECT) => Ok(Applied::Outdated),
            result => result.map(|()| Applied::All),
        }
    }

    /// Returns the statement for a write, apart from the one that adds an outbox's record.
    fn statement(self, write: &Write) -> Option<String> {
        let statement = match write {
            Write::AddRecord(_) => return None,
            Write::StoreEntries(entries) => self.observe(&ENTRIES.literal(entries)),
            Write::StoreDeletes(deletes) => self.observe(&DELETES.literal(deletes)),
            Write::StoreGap { table, gap } => self.outboxes().store_gap_sql(table, gap),
            Write::CloseGap(table) => self.outboxes().close_gap_sql(table),
            Write::BeginPeriod { table, setup, awaits_start, is_backfilled } => format!(
                "INSERT INTO walpost.coverage
                 VALUES ({}, {FORMAT_VERSION}, {}, now(), pg_current_xact_id()::text::int8, true, {is_backfilled}, {})
                 ON CONFLICT (relay, outbox_schema, outbox_table) DO UPDATE
                 SET format_version = excluded.format_version, setup = excluded.setup, since = excluded.since,
                     since_xid = excluded.since_xid, had_rows = true, is_backfilled = excluded.is_backfilled,
                     awaits_start = excluded.awaits_start",
                self.period_key(table),
                quote_literal(setup),
                awaits_start.map_or("NULL".to_owned(), |position| format!("'{position}'")),
            ),
            Write::ConfirmPeriod(table) => self.update_period(table, "awaits_start = NULL"),
            Write::InterruptPeriod { table, setup } => {
                self.update_period(table, &format!("setup = {}", quote_literal(setup)))
            }
            Write::BackfillPeriod(table) => self.update_period(table, "is_backfilled = true"),
            Write::EndPeriod(table) => format!("DELETE FROM walpost.coverage WHERE {}", self.is_period_of(table)),
            Write::InsertRange(range) => {
                let Range { from_xid, until_xid, is_complete, is_migrated, .. } = range;
                format!(
                    "INSERT INTO walpost.coverage_range ({RANGE_COLUMNS})
                     VALUES ({}, {from_xid}, {until_xid}, '{}', '{{}}', {is_complete}, {is_migrated})",
                    self.range_key(range),
                    range.began_at.to_rfc3339()
                )
            }
            Write::ExtendRanges { ids, until_xid } => format!(
                "UPDATE walpost.coverage_range SET until_xid = greatest(until_xid, {until_xid}) WHERE {}",
                has_id(ids)
            ),
            Write::WatchStorage { ids, storage } => {
                format!("UPDATE walpost.coverage_range SET storage = {storage} WHERE {}", has_id(ids))
            }
            Write::BackfillRanges(ids) => format!(
                "UPDATE walpost.coverage_range SET from_xid = 0, unproven_ids = '{{}}', is_complete = true WHERE {}",
                has_id(ids)
            ),
            Write::DeleteRanges(ids) => format!("DELETE FROM walpost.coverage_range WHERE {}", has_id(ids)),
        };
        Some(statement)
    }

    fn observe(self, member: &str) -> String {
        format!(
            "UPDATE walpost.publisher SET observed = observed || {member}::jsonb WHERE source = 'slot {}'",
            self.slot
        )
    }

    pub(super) fn update_period(self, table: &TableName, assignment: &str) -> String {
        format!("UPDATE walpost.coverage SET {assignment} WHERE {}", self.is_period_of(table))
    }

    fn is_period_of(self, table: &TableName) -> String {
        format!("(relay, outbox_schema, outbox_table) = ({})", self.period_key(table))
    }

    fn period_key(self, table: &TableName) -> String {
        [self.relay, &table.schema, &table.table].map(quote_literal).join(", ")
    }

    /// Returns the values of the first nine [`RANGE_COLUMNS`].
    pub(super) fn range_key(self, range: &Range) -> String {
        let Range { outbox, period_xid, leaf, created_by, storage, .. } = range;
        let relay = quote_literal(self.relay);
        let scope = quote_literal(&range.scope);
        let links = quote_literal(&range.links);
        format!("{relay}, {FORMAT_VERSION}, {outbox}, {scope}, {period_xid}, {leaf}, {created_by}, {links}, {storage}")
    }
}

pub(super) fn has_id(ids: &[i64]) -> String {
    let ids: Vec<String> = ids.iter().map(i64::to_string).collect();
    format!("id = ANY ('{{{}}}')", ids.join(","))
}

fn is_in_publisher(write: &Write) -> bool {
    matches!(
        write,
        Write::StoreEntries(_)
            | Write::StoreDeletes(_)
            | Write::AddRecord(_)
            | Write::StoreGap { .. }
            | Write::CloseGap(_)
    )
}

/// Such a write waits for the synchronous standbys, because the catalog may not show its reason again.
fn must_survive_failover(write: &Write) -> bool {
    matches!(
        write,
        Write::AddRecord(_)
            | Write::StoreGap { .. }
            | Write::CloseGap(_)
            | Write::BeginPeriod { .. }
            | Write::ConfirmPeriod(_)
            | Write::InterruptPeriod { .. }
            | Write::EndPeriod(_)
    )
}
