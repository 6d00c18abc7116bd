//! Detects a deletion that changes other outbox rows, through a foreign key, a trigger or a rule.

use walpost_core::table::TableName;

use super::leaves::leaves_of_each;
use crate::client::error::Error;
use crate::client::identifier::quote_table;
use crate::client::sql::{Session, field};
use crate::objects::RelayTable;

const CASCADING_KEY: &str = "
SELECT conname::text FROM pg_constraint
WHERE contype = 'f' AND conrelid = confrelid AND confrelid = $1::text::regclass AND confdeltype IN ('c', 'n', 'd')
ORDER BY 1 LIMIT 1";

/// Counts the rows that a transaction deletes or updates in the tables of some outboxes.
#[derive(Debug, Clone)]
pub struct SideEffects {
    /// The OIDs of the tables, as an array literal.
    tables: String,
}

impl SideEffects {
    /// Watches these outboxes, and those of all relays in `walpost.coverage_range`.
    pub async fn watch(session: &Session, outboxes: &[TableName]) -> Result<Self, Error> {
        let mut tables = std::collections::BTreeSet::<u32>::new();
        for leaves in leaves_of_each(session, &Vec::from_iter(outboxes)).await? {
            tables.extend(leaves.iter().map(|leaf| leaf.id));
        }
        if RelayTable::CoverageRange.is_usable(session).await? {
            for row in session.query("SELECT DISTINCT leaf FROM walpost.coverage_range", &[]).await? {
                tables.insert(field(&row, "leaf")?);
            }
        }
        let tables = tables.iter().map(u32::to_string).collect::<Vec<_>>().join(",");
        Ok(Self { tables: format!("'{{{tables}}}'::oid[]") })
    }

    /// Returns the condition that the session's [changed rows](Self::changed_rows) may be more than `expected`.
    pub(crate) fn exceed(&self, expected: &str) -> String {
        // Bit 8 of tgtype stands for DELETE. Foreign keys are triggers too.
        format!(
            "CASE WHEN current_setting('track_counts')::bool THEN {count} > {expected}
                  ELSE EXISTS (SELECT FROM pg_trigger WHERE tgrelid = ANY ({tables}) AND tgtype & 8 = 8
                                   AND tgname <> 'walpost_deleted') END",
            count = self.changed_rows(),
            tables = self.tables
        )
    }

    /// Returns an expression for the rows that the session has deleted or updated. It may include earlier transactions.
    pub(crate) fn changed_rows(&self) -> String {
        format!(
            "(SELECT coalesce(sum(pg_stat_get_xact_tuples_deleted(id) + pg_stat_get_xact_tuples_updated(id)), 0)
              FROM unnest({}) AS id)",
            self.tables
        )
    }
}

/// Returns the name of a foreign key by which deleting a row of this table deletes or updates others in it.
///
/// # Errors
/// The session has ended, or the table does not exist.
pub async fn cascading_key(session: &Session, table: &TableName) -> Result<Option<String>, Error> {
    session.query(CASCADING_KEY, &[&quote_table(table)]).await?.first().map(|row| field(row, 0)).transpose()
}
