//! The parts of `walpost reconcile` that differ in poll mode.

use walpost_core::protocol::pgoutput::Cell;
use walpost_core::wal::inserts::RowKey;
use walpost_postgres::client::sql;
use walpost_postgres::poll::{Options, Statuses};

use crate::commands::counted;
use crate::config::Settings;
use crate::exit::{CommandError, Exit};
use crate::operations::polled::Polled;
use crate::operations::setup::SetupError;
use crate::operations::tables::Readable;

/// The number of rows that one statement makes pending again.
const REQUEUE_ROWS: usize = 5000;

#[derive(Debug, Clone, Copy)]
pub(super) enum Status {
    Sent,
    Dead,
    Unsent,
}

/// The positions of a table's ID and state columns.
pub(super) struct Columns {
    statuses: Statuses,
    id: usize,
    status: usize,
    sent_flag: Option<usize>,
}

impl Columns {
    pub(super) fn of(polled: Polled<'_>, readable: &Readable) -> Option<Self> {
        let options = polled.options.for_table(&readable.shape);
        let index = |name: &String| readable.table.columns.iter().position(|column| column.name == *name);
        Some(Self {
            id: index(&options.columns.id)?,
            status: index(&options.columns.status)?,
            sent_flag: options.sent_flag.as_ref().and_then(index),
            statuses: options.statuses,
        })
    }

    /// Returns a key that holds the row's ID, and the row's status.
    pub(super) fn read(&self, cells: &[Cell<'_>]) -> (RowKey, Status) {
        let text = |index: usize| str::from_utf8(cells.get(index)?.bytes()?).ok();
        let id: i128 = text(self.id).and_then(|id| id.parse().ok()).unwrap_or(i128::MAX);
        let statuses = &self.statuses;
        let status = match text(self.status) {
            _ if Options::is_flag_set(self.sent_flag.and_then(text)) => Status::Sent,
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

/// Returns the table if its missing rows are to be made pending again. Such a row would keep its deduplication ID, so
/// for a destination that may discard it, the command publishes it itself.
pub(super) fn requeuing(settings: &Settings) -> Option<Polled<'_>> {
    Polled::of(settings).filter(|_| settings.destination().is_none())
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
