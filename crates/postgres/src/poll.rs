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
//! instance has to remember it. The exception is a row whose route makes no legal topic: see `unroutable`.
//!
//! If the table has its own boolean or time for published rows, that column alone says whether a row is sent.
//!
//! The sessions must be [stateless](crate::ConnectionSettings::stateless).
//!
//! # Design decisions
//!
//! - **Select rows by status, and keep no cursor.** A lower ID can commit later, so a cursor would skip it.
//! - **Lease buckets instead of claiming rows.** Each row is written once, and `SKIP LOCKED` on rows would let a key's
//!   successor overtake.
//! - **Compute the bucket in an index expression.** An existing table needs no rewrite for it.
//! - **Let each read find the blocked keys.** No instance holds state that a takeover or an operator's `UPDATE` could
//!   invalidate.
//! - **Send each transaction as one simple query, and behind a pooler with its settings.** A pooler may switch
//!   connections, and a frozen client holds no lock.
//! - **Keep plans with `PREPARE`, not in functions.** It needs no setup, and follows the configuration.
//! - **Scan the table only a few times in one statement.** The server plans each scan for each partition, and needs
//!   about 75 kB for that until the statement is planned. A backend that keeps the plan seldom returns that memory.
//! - **Index the time with a B-tree, although that slows each mark.** A BRIN range keeps the times of pruned rows, so
//!   it soon matches every page.
//! - **Read a bucket again while a slow key is unanswered, and leave out that key's rows.** The other keys go on, and
//!   each key stays in one batch. It applies only to sinks that isolate keys.
//! - **Use no `NOTIFY`.** It serializes the commits of all writers in the cluster.
//!
//! The relay marks, fails, parks or deletes a row only if it is still the row that was read. It compares the ID,
//! `xmin`, the table's file, and the server's start and recovery. A new row that reuses an ID after a failover, a
//! `TRUNCATE` or a recreated table is therefore published too.

mod admin;
pub mod arrivals;
pub mod hazards;
pub mod held;
mod id_order;
pub(crate) mod indexes;
pub mod join;
mod lease;
mod lock_table;
pub mod old_snapshot;
mod paused;
pub mod progress;
mod prune;
mod read;
pub mod rejected;
pub mod removals;
pub(crate) mod search_path;
pub(crate) mod sql;
mod sweep;
pub mod time;
pub(crate) mod triggers;
mod unroutable;
pub mod waiting;
pub mod write;

pub use admin::Summary;
pub use lease::Instance;
pub use prune::Pruning;
pub use read::Reader;
use sql::Sql;
pub use sweep::Sweep;
use time::TimeColumn;
use walpost_core::connect::postgres_text::Kind;
use walpost_core::poll::Settings;
use walpost_core::router::outbox::Outbox;
use walpost_core::rows::Reason;
use walpost_core::table::description::ColumnDescription;

use crate::admin::inspect::Table;
use crate::row_state::StateSql;

/// The column for the other states, if the table's own boolean or time says whether a row is sent.
const OWN_STATUS: &str = "walpost_status";

/// The value of that column for a pending row. A sent row has it too, so that clearing the flag publishes the row
/// again.
const NOT_FAILED: &str = "ok";

/// The names of the columns that hold a row's state.
#[derive(Debug, Clone, PartialEq, Eq)]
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

/// What happens when the application deletes a row that is not published yet.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsentDeletes {
    /// A trigger fails the statement.
    Refuse,
    /// The event is lost.
    Allow,
}

/// How a table is polled.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// The settings of the state machine.
    pub settings: Settings,
    /// The table's state columns.
    pub columns: Columns,
    /// The table's status values.
    pub statuses: Statuses,
    /// Whether published rows are deleted instead of marked as sent.
    pub deletes: bool,
    /// The column that keeps a scheduled row's due time once `next_attempt_at` is overwritten.
    pub due_column: Option<String>,
    /// The table's own boolean or time that is set once a row is published. See [`for_table`](Self::for_table).
    pub sent_flag: Option<String>,
    /// The column by which a setup numbers existing rows, if it adds the ID.
    pub order_column: Option<String>,
    /// The statuses of rows that are not meant to be published.
    pub ignored_statuses: Vec<String>,
    /// Whether a trigger gives rows their IDs in the order of their commits.
    pub orders_at_commit: bool,
    /// The user's decision, if there is one.
    pub unsent_deletes: Option<UnsentDeletes>,
    /// Whether a table's integer `id` may take the place of [`Columns::id`], which is then only the default.
    pub may_use_integer_id: bool,
}

impl Options {
    /// The ID column that walpost adds to a table.
    pub const OWN_ID: &str = "walpost_id";

    /// Returns the name of a table's ID column. Only walpost's own column can follow the commit order, so a table's
    /// integer `id` serves only if the table was set up with it, or if the settings do without that order.
    #[must_use]
    pub fn id_of(&self, shape: &Table) -> &str {
        let is_integer = |name| shape.kind_of(name).is_some_and(Kind::is_integer);
        let needs_own_id = self.orders_at_commit && self.settings.is_ordered && !shape.is_set_up_for_polling;
        if self.may_use_integer_id && is_integer("id") && !is_integer(Self::OWN_ID) && !needs_own_id {
            return "id";
        }
        &self.columns.id
    }

    /// Adapts the options to a status column that is a boolean or a time. That column then only says whether a
    /// row is published, and the other states go into a column of walpost's own.
    #[must_use]
    pub fn for_table(&self, shape: &Table) -> Self {
        let mut options = self.clone();
        self.id_of(shape).clone_into(&mut options.columns.id);
        let kind = shape.kind_of(&self.columns.status);
        if !matches!(kind, Some(Kind::Boolean | Kind::Timestamp | Kind::Timestamptz)) {
            return options;
        }
        if kind != Some(Kind::Boolean) && shape.kind_of(&self.columns.sent_at).is_none() {
            options.columns.sent_at.clone_from(&self.columns.status);
        }
        options.sent_flag = Some(std::mem::replace(&mut options.columns.status, OWN_STATUS.to_owned()));
        options.statuses = Self::default().statuses;
        // An existing column can have the default `pending`, which its rows and indexes then have too.
        let has_neutral_default = |column: &ColumnDescription| {
            column.default.as_ref().is_some_and(|default| default.starts_with(&format!("'{NOT_FAILED}'")))
        };
        if shape.description.column(OWN_STATUS).is_none_or(has_neutral_default) {
            NOT_FAILED.clone_into(&mut options.statuses.pending);
        }
        options
    }

    /// Returns whether the text of a row's [`sent_flag`](Self::sent_flag) means that it is published.
    #[must_use]
    pub fn is_flag_set(text: Option<&str>) -> bool {
        text.is_some_and(|text| text != "f")
    }
}

/// The names of the reference table.
impl Default for Options {
    fn default() -> Self {
        let columns = Columns {
            id: Self::OWN_ID.to_owned(),
            status: "status".to_owned(),
            attempt_count: "attempt_count".to_owned(),
            next_attempt_at: "next_attempt_at".to_owned(),
            last_error: "last_error".to_owned(),
            sent_at: "sent_at".to_owned(),
            claim_token: "claim_token".to_owned(),
        };
        let [pending, processing, sent, dead] = ["pending", "processing", "sent", "dead"].map(str::to_owned);
        let statuses = Statuses { pending, processing, sent, dead };
        Self {
            settings: Settings::default(),
            columns,
            statuses,
            deletes: false,
            due_column: None,
            sent_flag: None,
            order_column: None,
            ignored_statuses: Vec::new(),
            orders_at_commit: true,
            unsent_deletes: None,
            may_use_integer_id: true,
        }
    }
}

/// An outbox table that has everything that polling needs. See [`set_up`](crate::set_up).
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
    pub fn new(outbox: Outbox, mut options: Options, shape: Table, time: Option<&str>) -> Self {
        options = options.for_table(&shape);
        let sql = Sql::new(&outbox, &options, Some(&shape));
        let time = time.map(|name| TimeColumn::new(name, &outbox, Some(&shape)));
        Self { outbox, options, shape, time, sql }
    }

    /// Returns the table as the catalog described it.
    #[must_use]
    pub fn shape(&self) -> &Table {
        &self.shape
    }

    /// Returns each row's state by its status column.
    #[must_use]
    pub fn state(&self) -> StateSql {
        let Sql { is_open, is_timed, is_new, is_parked, is_dead, is_sent, columns, .. } = &self.sql;
        StateSql::all(Reason::OtherStatus)
            .except(is_open, Reason::Ready)
            .except(format!("{is_timed} AND {is_new} AND NOT ({})", self.sql.is_due("now()")), Reason::Scheduled)
            .except(format!("{is_timed} AND {} > 0", columns.attempt_count), Reason::Retrying)
            .except(self.sql.is_paused(), Reason::Deferred)
            .except(is_parked, Reason::BehindFailedRow)
            .except(is_dead, Reason::Failed)
            .except(is_sent, Reason::Settled)
    }

    /// Returns the outbox.
    #[must_use]
    pub fn outbox(&self) -> &Outbox {
        &self.outbox
    }
}
