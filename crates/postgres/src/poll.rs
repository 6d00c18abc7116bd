//! The SQL of poll mode. [`walpost_core::poll`] makes the decisions.
//!
//! The table holds the whole state of each row, so an operator can inspect and change it with plain SQL:
//!
//! | Row | `status` | `next_attempt_at` |
//! |---|---|---|
//! | ready | pending | NULL |
//! | scheduled | pending | a time, with no failed attempt |
//! | retrying | pending | a time, with a failed attempt |
//! | parked | pending | infinity |
//! | claimed | processing | the end of the claim |
//! | dead, sent | dead, sent | any |
//!
//! Dead, retrying and parked rows *block* the later rows of their key. A read finds that out in its own snapshot, so no
//! instance has to remember it.
//!
//! The sessions must be [stateless](crate::ConnectionSettings::stateless).

mod admin;
mod hazards;
#[doc(hidden)]
pub mod internal;
mod join;
mod lease;
mod prune;
mod read;
pub mod setup;
mod sql;
mod time;
mod write;

pub use admin::{Blocking, Summary};
pub use lease::Instance;
pub use prune::Pruning;
pub use read::Reader;
use sql::Sql;
use time::TimeColumn;
use walpost_core::poll::Settings;
use walpost_core::router::outbox::Outbox;
pub use write::Sweep;

use crate::admin::inspect::Table;

/// The names of the columns that hold a row's state.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Columns {
    /// A unique integer that gives the order of the rows.
    pub id: String,
    /// One of the [`Statuses`].
    pub status: String,
    /// The number of failed attempts.
    pub attempt_count: String,
    /// The time before which the row is not read.
    pub next_attempt_at: String,
    /// The message of the last failed attempt.
    pub last_error: String,
    /// The time at which the row was marked as sent.
    pub sent_at: String,
    /// The fencing token of a claim. Only unordered polling needs this column.
    pub claim_token: String,
}

/// The values of the status column, in their text form.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Statuses {
    /// The row is not published yet.
    pub pending: String,
    /// An instance has claimed the row.
    pub processing: String,
    /// The row is published.
    pub sent: String,
    /// The row waits for an operator.
    pub dead: String,
}

/// How a table is polled.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Options {
    /// The settings of the state machine.
    pub settings: Settings,
    /// The table's state columns.
    pub columns: Columns,
    /// The table's status values.
    pub statuses: Statuses,
    /// Whether published rows are deleted instead of marked as sent.
    pub deletes: bool,
    /// Unstable. The column that keeps a scheduled row's due time once `next_attempt_at` is overwritten.
    #[doc(hidden)]
    pub due_column: Option<String>,
}

/// The names of the reference table.
impl Default for Options {
    fn default() -> Self {
        let columns = Columns {
            id: "id".to_owned(),
            status: "status".to_owned(),
            attempt_count: "attempt_count".to_owned(),
            next_attempt_at: "next_attempt_at".to_owned(),
            last_error: "last_error".to_owned(),
            sent_at: "sent_at".to_owned(),
            claim_token: "claim_token".to_owned(),
        };
        let [pending, processing, sent, dead] = ["pending", "processing", "sent", "dead"].map(str::to_owned);
        let statuses = Statuses { pending, processing, sent, dead };
        Self { settings: Settings::default(), columns, statuses, deletes: false, due_column: None }
    }
}

/// An outbox table that has everything that polling needs. See [`setup`].
#[derive(Debug, Clone)]
pub struct PolledTable {
    outbox: Outbox,
    options: Options,
    shape: Table,
    /// The column that holds a row's insert time.
    time: Option<TimeColumn>,
    sql: Sql,
}

impl PolledTable {
    /// Combines an inspected table with its configuration. `time` names the column that holds a row's insert time.
    #[must_use]
    pub fn new(outbox: Outbox, options: Options, shape: Table, time: Option<&str>) -> Self {
        let sql = Sql::new(&outbox, &options, Some(&shape));
        let time = time.map(|name| TimeColumn::new(name, &outbox, Some(&shape)));
        Self { outbox, options, shape, time, sql }
    }

    /// Returns the outbox.
    #[must_use]
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }
}
