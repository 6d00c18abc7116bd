//! The parts of `walpost reconcile` that differ in poll mode.

use walpost_core::protocol::pgoutput::Cell;
use walpost_core::wal::inserts::RowKey;
use walpost_postgres::client::sql;
use walpost_postgres::snapshot::Table;

use crate::commands::counted;
use crate::exit::{CommandError, Exit};
use crate::operations::polled::Polled;
use crate::operations::setup::SetupError;

/// The number of rows that one statement makes pending again.
const REQUEUE_ROWS: usize = 5000;

#[derive(Debug, Clone, Copy)]
pub(super) enum Status {
    Sent,
    Dead,
    Unsent,
}

/// The positions of a table's ID and status columns.
pub(super) struct Columns<'a> {
    polled: Polled<'a>,
    id: usize,
    status: usize,
}

impl<'a> Columns<'a> {
    pub(super) fn of(polled: Polled<'a>, table: &Table) -> Option<Self> {
        let index = |name: &String| table.columns.iter().position(|column| column.name == *name);
        Some(Self { polled, id: index(&polled.options.columns.id)?, status: index(&polled.options.columns.status)? })
    }

    /// Returns a key that holds the row's ID, and the row's status.
    pub(super) fn read(&self, cells: &[Cell<'_>]) -> (RowKey, Status) {
        let text = |index: usize| str::from_utf8(cells.get(index)?.bytes()?).ok();
        let id: i128 = text(self.id).and_then(|id| id.parse().ok()).unwrap_or(i128::MAX);
        let statuses = &self.polled.options.statuses;
        let status = match text(self.status) {
            Some(status) if status == statuses.sent => Status::Sent,
            Some(status) if status == statuses.dead => Status::Dead,
            _ => Status::Unsent,
        };
        (RowKey::from_bytes(id.to_be_bytes()), status)
    }
}

/// Checks that the table is set up, and keeps its published rows.
pub(super) async fn check(polled: Polled<'_>, sql: &sql::Session) -> Result<(), SetupError> {
    if polled.options.deletes {
        let message = "cannot reconcile: the relay deletes each published row; set poll.after_publish = \"mark\"";
        return Err(CommandError::with_message(Exit::Usage, message).into());
    }
    polled.open(sql, None).await.map(drop)
}

/// Makes the missing rows pending, so that a relay publishes them. Returns their number.
pub(super) async fn requeue(polled: Polled<'_>, sql: &sql::Session, missing: &[RowKey]) -> Result<u64, SetupError> {
    let table = polled.open(sql, None).await?;
    let ids = missing.iter().filter_map(|key| i64::try_from(i128::from_be_bytes(key.to_bytes())).ok());
    let mut ids: Vec<i64> = ids.collect();
    ids.sort_unstable();
    let mut count = 0;
    for ids in ids.chunks(REQUEUE_ROWS) {
        count += table.requeue(sql, ids).await?;
    }
    say!("{} pending again; a running relay publishes them", counted(count, "row"));
    Ok(count)
}
