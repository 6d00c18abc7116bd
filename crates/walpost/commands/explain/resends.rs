//! Lists the operations that may have sent an event again. Nothing records which events an operation has sent.

use walpost_core::problem::hint::Hint;
use walpost_core::rows::State;
use walpost_postgres::client::sql;
use walpost_postgres::objects::RelayTable;
use walpost_postgres::own_records::history::{self, Entry};

use super::Row;
use crate::commands::dlq::printable;
use crate::config::Settings;
use crate::operations::error::SetupError;
use crate::output::{self, counted};

/// The operations that publish rows from the table.
const OPERATIONS: [&str; 4] = ["replay", "fill", "backfill", "reconcile"];

/// How many of the newest operations are listed.
const MAX_LISTED: usize = 5;

#[derive(Default)]
pub(super) struct Resends {
    /// Newest first, with one more than is listed if there are more.
    entries: Vec<Entry>,
    /// Whether the time of each row is known.
    is_dated: bool,
}

impl Resends {
    /// Reads the operations that ran after the oldest of the rows that may have been published.
    pub(super) async fn after<'a>(
        sql: &sql::Session,
        settings: &Settings,
        rows: impl Iterator<Item = &'a Row<'a>>,
        is_json: bool,
    ) -> Result<Self, SetupError> {
        // A row without a time sorts first.
        let oldest = rows.filter(|row| row.in_table.state() != State::Filtered).map(|row| row.time).min();
        let Some(since) = oldest.filter(|_| !is_json) else { return Ok(Self::default()) };
        if !RelayTable::History.is_usable(sql).await? {
            return Ok(Self::default());
        }
        let entries = history::with_events(sql, settings.name(), &OPERATIONS, since, MAX_LISTED + 1).await?;
        Ok(Self { entries, is_dated: since.is_some() })
    }

    pub(super) fn print(&self) {
        if self.entries.is_empty() {
            return;
        }
        let operations = if self.is_dated { "these later operations" } else { "these operations" };
        report!("note: {operations} sent events from the table, and may have included those above");
        for entry in self.entries.iter().take(MAX_LISTED) {
            let events = entry.events.map_or_else(|| "unfinished".to_owned(), |n| counted(n.unsigned_abs(), "event"));
            let Entry { started_at, operation, subject, operator, .. } = entry;
            report!("  {}", printable(&format!("{started_at} {operation} by {operator} ({events}): {subject}")));
        }
        if self.entries.len() > MAX_LISTED {
            output::report(Hint::new("  for earlier ones, run: ").walpost("history"));
        }
    }
}
