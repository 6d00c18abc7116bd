//! What the configuration, the catalog, the statistics and one scan of each table show about a gap.

use serde::Deserialize;

use crate::rows::Changed;

/// The facts that all outboxes share.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct Facts {
    /// Whether the relay fills by itself, so that no operator can add an option.
    pub is_automatic: bool,
    /// The source of the times that `--by` asks for.
    pub by: Option<Source>,
    /// Whether the operator vouches for the start of the gap, with `--since`.
    pub has_since: bool,
    /// Whether the relay's horizon counts on this server.
    pub has_horizon: bool,
    /// The server's commit times.
    pub commit_times: CommitTimes,
    /// Whether the configuration states that only walpost removes rows.
    pub rows_are_kept: bool,
    /// Whether an outbox consists of logical messages.
    pub reads_messages: bool,
    /// Whether the slot is the only checkpoint.
    pub lacks_checkpoint_store: bool,
    /// The tables that have lost their storage since the horizon, if there are any.
    pub removed: Option<String>,
}

/// Where the time of a row comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source {
    /// The commit of its insert or last update.
    Commit,
    /// The time column.
    Column,
}

/// Which commit times a server has.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum CommitTimes {
    /// `track_commit_timestamp` is off.
    #[default]
    Off,
    /// It may have been turned on during the gap.
    Partial,
    /// It was on before the gap.
    Complete,
}

/// The facts about one outbox table.
#[derive(Debug, Clone, Default)]
#[expect(clippy::struct_excessive_bools, reason = "the facts are independent")]
pub struct TableFacts {
    /// Its qualified name.
    pub name: String,
    /// Whether its events have keys, and therefore an order.
    pub has_key: bool,
    /// The column of `--by`, or else the configured or usual one.
    pub time_column: Option<TimeColumn>,
    /// The quoted names of all its timestamp columns.
    pub timestamp_columns: Vec<String>,
    /// Whether a timestamp or an integer ID can confirm the commit order.
    pub has_reference: bool,
    /// Whether the usual time column has the default `clock_timestamp()`, which orders the rows of one statement.
    pub has_clock: bool,
    /// Its serial column.
    pub serial: Option<Serial>,
    /// The inserts that the statistics have counted.
    pub inserts: i64,
    /// Whether the statistics show an update, or did before their last reset.
    pub has_seen_updates: bool,
    /// Whether rows were deleted.
    pub deleted: Deleted,
    /// Its gap, if commit times select it.
    pub by_commit: Counts,
    /// Its gap, if the time column selects it.
    pub by_column: Counts,
}

/// The column that holds the time of a row.
#[derive(Debug, Clone)]
pub struct TimeColumn {
    /// Its name.
    pub name: String,
    /// Whether only its name suggests that.
    pub is_guessed: bool,
    /// Whether its default is `clock_timestamp()`. That is read after a writer has locked its aggregate, whereas `now()`
    /// is the start of the transaction.
    pub is_insert_time: bool,
    /// Whether it has neither NOT NULL nor a default.
    pub is_optional: bool,
}

/// Which inserts a serial column orders.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Serial {
    /// Those of one session, because each session takes several values at once.
    Cached,
    /// All.
    Ordered,
}

/// What the statistics show about deletes. They do not show which rows were deleted, or when.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Deleted {
    /// They rule them out.
    No,
    /// They do not cover the period.
    #[default]
    Unknown,
    /// The recorded prunes and erasures account for all of them.
    Pruned,
    /// There are more than those account for.
    Unexplained,
}

/// What a scan has found in the gap. The names are those of the query's columns.
#[derive(Debug, Clone, Default, Deserialize)]
pub struct Counts {
    /// The rows that have a time.
    pub rows: i64,
    /// The rows that have none.
    pub without_time: i64,
    /// The rows whose time is before the start of the gap.
    pub earlier: i64,
    /// The rows before the gap. A scan that selects by the horizon alone does not count them.
    pub older: i64,
    /// The rows of the whole table that have no time. That scan does not count them either.
    pub unknown: i64,
    /// The rows whose timestamp or ID contradicts the commit order of their key.
    pub contradicted: i64,
    /// The keys with several rows.
    pub shared_keys: i64,
    /// The keys whose times show no order: rows in different transactions or pages have the same time, a transaction's
    /// times run backwards, or a row is older than the column's default.
    pub tied_keys: i64,
    /// The keys with rows of one statement on different pages. A later row may have found room on an earlier page.
    pub split_keys: i64,
    /// The rows whose transaction ID may be from before a wraparound, because their time is long before their commit.
    pub wrapped: i64,
    /// Whether the server's transaction counter has ever wrapped around.
    pub is_past_wraparound: bool,
    /// The rows that an operator has dropped.
    pub dropped: i64,
    /// The unsettled rows that the table's backfill excludes.
    pub outside_backfill: i64,
    /// The oldest transaction that wrote a row.
    pub oldest_xid: Option<i64>,
    /// Whether every row has a commit time, and none has that of a rewrite of the table.
    pub has_commit_times: bool,
    /// Whether rows were updated. It follows from `oldest_xid` and the statistics.
    #[serde(skip)]
    pub updated: Changed,
    /// Whether it has a settled row from before the cutoff of a prune, which may have removed later rows of its key.
    #[serde(skip)]
    pub has_survivors: bool,
    /// The first and the last time, in microseconds since 2000.
    pub span: Option<(i64, i64)>,
    /// The first and the last event ID.
    pub ids: (Option<String>, Option<String>),
}

impl TableFacts {
    /// Returns the gap that this source selects.
    #[must_use]
    pub fn counts(&self, source: Source) -> &Counts {
        match source {
            Source::Commit => &self.by_commit,
            Source::Column => &self.by_column,
        }
    }
}
