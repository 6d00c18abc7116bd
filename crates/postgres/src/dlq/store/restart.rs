//! Keeps the newest row of each key last when a session reads rows again that an earlier one has stored.

use tokio_postgres::types::PgLsn;
use walpost_core::dlq::DeadLetter;
use walpost_core::position::NO_TIMELINE;
use walpost_core::router::adoption::Adoption;
use walpost_core::router::outbox::{self, Outbox};

use super::DlqTable;
use crate::dlq::Error;
use crate::dlq::row::{self, COLUMNS, field};
use crate::dlq::statements::{self, IS_ORDINARY, SYSTEM_IDENTIFIER};

const INSUFFICIENT_PRIVILEGE: &str = "42501";

/// A larger row is not read only to compare its key.
const MAX_ROW_BYTES: i32 = 1 << 20;

/// The end of what the table had before a store first wrote.
#[derive(Debug, Clone, Copy)]
pub(super) struct EarlierEntries {
    /// The position after the last row.
    wal_end: PgLsn,
    /// A later entry is this session's own, and a write that finds it is only a retry after a lost response.
    last_id: i64,
}

impl DlqTable {
    /// Finds the tables whose open entries are [in WAL
    /// order](walpost_core::dlq::deferral::Deferral::in_wal_order). The oldest entry shows whether the columns of
    /// the key have changed.
    pub(super) async fn find_tables_in_wal_order(&mut self, outboxes: &[Outbox]) -> Result<(), Error> {
        let relay = self.relay.clone();
        let query = format!(
            "SELECT {COLUMNS} FROM walpost.dead_letter AS entry
             WHERE id = ANY (ARRAY(
                 SELECT min(id) FROM walpost.dead_letter WHERE relay = $1 AND {IS_ORDINARY} AND queue IS NOT NULL
                 GROUP BY outbox_schema, outbox_table HAVING bool_and(system_identifier = {SYSTEM_IDENTIFIER})
             )) AND octet_length(insert_message) <= $2"
        );
        for row in self.execute(&[(&query, vec![&relay, &MAX_ROW_BYTES])]).await? {
            // The inventory reports a damaged entry.
            let Ok((_, mut entry)) = row::read(&row) else { continue };
            let Some(outbox) = outbox::of_table(outboxes, &entry.table) else { continue };
            let stored_key = entry.parking_key.take();
            Adoption::new(outbox).adopt(&mut entry);
            if entry.parking_key == stored_key && !self.deferral.adopted.contains(&entry.table) {
                self.deferral.in_wal_order.insert(entry.table);
            }
        }
        Ok(())
    }

    /// Deletes the sent entries of those rows that are queued again and that an earlier session can have read.
    pub(super) async fn forget_sent(&mut self, entries: &[DeadLetter]) -> Result<(), Error> {
        let EarlierEntries { wal_end, last_id } = self.earlier_entries().await?;
        let mut timelines = Vec::new();
        let mut positions = Vec::new();
        let mut ordinals = Vec::new();
        for DeadLetter { identity, cause, .. } in entries {
            let position = PgLsn::from(identity.commit_lsn.get());
            if !cause.is_root() && identity.timeline != NO_TIMELINE && position < wal_end {
                timelines.push(i64::from(identity.timeline.0));
                positions.push(position);
                ordinals.push(identity.ordinal.cast_signed());
            }
        }
        if positions.is_empty() {
            return Ok(());
        }
        let relay = self.relay.clone();
        let statement = statements::forget_sent(self.blocking());
        match self.execute(&[(&statement, vec![&relay, &timelines, &positions, &ordinals, &last_id])]).await {
            // The purge warns about that privilege.
            Err(Error::Postgres { source }) if source.sqlstate() == Some(INSUFFICIENT_PRIVILEGE) => Ok(()),
            result => result.map(drop),
        }
    }

    async fn earlier_entries(&mut self) -> Result<EarlierEntries, Error> {
        if let Some(earlier) = self.earlier_entries {
            return Ok(earlier);
        }
        let relay = self.relay.clone();
        let query = format!(
            "SELECT coalesce((SELECT commit_lsn + 1 FROM walpost.dead_letter
                              WHERE relay = $1 AND system_identifier = {SYSTEM_IDENTIFIER} AND timeline > 0
                              ORDER BY timeline DESC, commit_lsn DESC LIMIT 1), '0/0') AS wal_end,
                    coalesce((SELECT max(id) FROM walpost.dead_letter), 0) AS last_id"
        );
        let rows = self.execute(&[(&query, vec![&relay])]).await?;
        let earlier = match rows.first() {
            Some(row) => EarlierEntries { wal_end: field(row, "wal_end")?, last_id: field(row, "last_id")? },
            None => EarlierEntries { wal_end: PgLsn::from(0), last_id: 0 },
        };
        Ok(*self.earlier_entries.insert(earlier))
    }
}
