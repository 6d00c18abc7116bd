//! What an operator must know about a fill.

use super::TableFacts;
use crate::codes::{self, Code};
use crate::problem::Problem;
use crate::problem::hint::Hint;
use crate::util::counted::counted;

const NAME_A_COLUMN: &str = "name the column that holds the insert time with outbox.time_column or --by COLUMN";

/// What a concern means for the events.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Effect {
    /// Events may be missing.
    Loss,
    /// The events of a key may be out of order.
    Reordering,
    /// The fill needs something from an operator.
    Refusal,
    /// It is only information.
    Note,
}

/// A result of the plan. The numbers count rows or keys.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the diagnostics describe them")]
pub enum Concern {
    NoCheckpointStore,
    TimeColumnNeeded,
    CommitTimesNeeded,
    OrderUndecided,
    TimeIsNull(i64),
    OlderRowsUnproven(i64),
    OutsideBackfill(i64),
    Pruned,
    MessagesLost,
    TablesRemoved(String),
    Deleted,
    DeletedDespiteSetting,
    Emptied,
    UpdatesUnknown,
    AgeUnknown,
    OrderOfUpdates,
    LaterRowsPruned,
    TransactionsUnordered(i64),
    StatementUnordered(i64),
    CommitTimesReplaced,
    UntimedRowsExcluded(i64),
    OrderedByColumn,
    OrderNeedsLock,
    WrappedRows(i64),
    CurrentValues,
    OrderDiffers(i64),
    EarlierRows(i64),
    DeletesUnknown,
    DroppedRows(i64),
}

impl Concern {
    /// Returns what it means for the events.
    #[must_use]
    pub fn effect(&self) -> Effect {
        match self {
            Self::NoCheckpointStore
            | Self::TimeColumnNeeded
            | Self::CommitTimesNeeded
            | Self::OrderUndecided
            | Self::TimeIsNull(_)
            | Self::OlderRowsUnproven(_)
            | Self::OutsideBackfill(_)
            | Self::Pruned => Effect::Refusal,
            Self::MessagesLost
            | Self::TablesRemoved(_)
            | Self::Deleted
            | Self::DeletedDespiteSetting
            | Self::Emptied => Effect::Loss,
            Self::UpdatesUnknown
            | Self::AgeUnknown
            | Self::OrderOfUpdates
            | Self::LaterRowsPruned
            | Self::TransactionsUnordered(_)
            | Self::StatementUnordered(_) => Effect::Reordering,
            _ => Effect::Note,
        }
    }

    /// Returns whether the fill must not run. A table cannot show which rows it has lost, so the operator can overrule
    /// every sign of a loss with `--rows-are-kept`.
    #[must_use]
    pub fn prevents_fill(&self, accepts_loss: bool) -> bool {
        if self.needs_consent() { !accepts_loss } else { self.effect() == Effect::Refusal }
    }

    /// Returns whether `--rows-are-kept` overrules it.
    #[must_use]
    pub fn needs_consent(&self) -> bool {
        // Those deletes may be older than the gap, and a relay that stopped could not recover their rows either.
        *self == Self::Pruned || (self.effect() == Effect::Loss && *self != Self::DeletedDespiteSetting)
    }

    /// Describes it. The cause has no counts, so that a forecast can quote it.
    #[expect(clippy::too_many_lines, reason = "it has one message for each variant")]
    pub(super) fn problem(&self, table: &TableFacts) -> Problem {
        let name = &table.name;
        let column = table.time_column.as_ref().map_or("", |column| &column.name);
        match *self {
            Self::NoCheckpointStore => Problem::new(codes::CHECKPOINT_STORE_IS_SLOT, "cannot fill the gap")
                .cause("checkpoint.store = \"slot\" cannot distinguish an interrupted fill from a completed one")
                .hint(
                    Hint::new("set checkpoint.store to postgres or file, then run ")
                        .walpost("repair --fill")
                        .text(" with --since TIME"),
                ),
            Self::TimeColumnNeeded => cannot_order(codes::FILL_TIME_COLUMN_NEEDED).cause(format!(
                "track_commit_timestamp is off or a dump was loaded, and {name} has no timestamp with the expected name"
            )),
            Self::CommitTimesNeeded => cannot_order(codes::FILL_COMMIT_TIMES_UNKNOWN).cause(without_commit_times(name)),
            Self::OrderUndecided => cannot_order(codes::FILL_ROWS_UPDATED)
                .cause(format!("rows of {name} may have been updated, which changes their commit times"))
                .hint(order_options(table)),
            Self::TimeIsNull(count) => Problem::new(codes::FILL_TIME_NULL, format!("cannot order {}", rows(count)))
                .cause(format!("\"{column}\" of {name} can be NULL or infinite"))
                .hint("choose another column with --by COLUMN"),
            Self::OlderRowsUnproven(count) => {
                let what = format!("cannot prove that {} of {name} with an earlier time were published", rows(count));
                Problem::new(codes::FILL_ROWS_LEFT_OUT, what)
                    .cause("walpost.horizon has no record of this relay, and a row can commit long after its time")
                    .hint("add --since TIME, with a time before the start of every transaction of the gap")
            }
            Self::OutsideBackfill(count) => {
                Problem::new(codes::FILL_BACKFILL_UNFINISHED, format!("the backfill of {name} has not finished"))
                    .cause(format!("its `where` excludes {} of the gap, which would overtake older rows", rows(count)))
                    .hint("widen `where` under [outbox.backfill]")
            }
            Self::Pruned => {
                let cause = format!(
                    "walpost's history explains the deletes from {name}, but the statistics can miss other removals, \
                     and guard.rows_are_kept is not set"
                );
                Problem::new(codes::FILL_ROWS_DELETED, "the statistics show deleted rows").cause(cause)
            }
            Self::MessagesLost => may_lose(codes::FILL_MESSAGES_LOST).cause("logical messages exist only in the WAL"),
            Self::TablesRemoved(ref tables) => may_lose(codes::FILL_ROWS_MAYBE_DELETED).cause(format!(
                "{tables} was truncated, dropped, detached, rewritten or removed from the configuration in the gap or \
                 shortly before it"
            )),
            Self::Deleted | Self::DeletedDespiteSetting => may_lose(codes::FILL_ROWS_DELETED)
                .cause(format!("rows are deleted from {name}, and no recorded prune accounts for them")),
            Self::Emptied => may_lose(codes::FILL_ROWS_MAYBE_DELETED)
                .cause(format!("without a horizon, nothing shows that {name} still has all inserted rows")),
            Self::UpdatesUnknown => may_reorder(codes::FILL_ORDER_UNPROVEN, "a key")
                .cause(format!("neither the statistics nor a column can show whether rows of {name} were updated")),
            Self::AgeUnknown => Problem::new(codes::FILL_ORDER_UNPROVEN, "a key may end on an old event")
                .cause(format!(
                    "the transaction counter has wrapped around, so a row of {name} that is four billion transactions \
                     old can look new"
                ))
                .hint(format!("if the table keeps rows for that long, {NAME_A_COLUMN}")),
            Self::OrderOfUpdates => may_reorder(codes::FILL_ROWS_UPDATED, "a key")
                .cause(format!("the updated rows of {name} are ordered by the time of their update")),
            Self::LaterRowsPruned => Problem::new(codes::FILL_ORDER_UNPROVEN, "a key may end on an old event")
                .cause(format!("the fill resends rows of {name} that a prune kept while it removed later ones"))
                .hint("choose a later --since"),
            Self::TransactionsUnordered(keys) => {
                let hint = if table.time_column.as_ref().is_some_and(|column| column.is_insert_time) {
                    "the column's default is right, but these rows may have got their times in another way"
                } else {
                    "for later fills, let the column get its values from the default clock_timestamp()"
                };
                may_reorder(codes::FILL_ORDER_UNPROVEN, &counted(keys.unsigned_abs(), "key"))
                    .cause(format!("\"{column}\" of {name} does not show which transaction wrote first"))
                    .hint(hint)
            }
            Self::StatementUnordered(keys) => {
                may_reorder(codes::FILL_ORDER_UNPROVEN, &counted(keys.unsigned_abs(), "key"))
                    .cause(format!("no column of {name} orders the rows that one statement inserts"))
            }
            Self::CommitTimesReplaced => Problem::new(codes::FILL_COMMIT_TIMES_UNKNOWN, without_commit_times(name)),
            Self::UntimedRowsExcluded(count) => Problem::new(
                codes::FILL_COMMIT_TIMES_UNKNOWN,
                format!("the fill excludes {} of {name} from before the server tracked commit times", rows(count)),
            ),
            Self::OrderedByColumn => Problem::new(
                codes::FILL_ORDERED_BY_COLUMN,
                format!("the fill orders the rows of {name} by \"{column}\", which also becomes the record timestamp"),
            ),
            Self::OrderNeedsLock => Problem::new(
                codes::FILL_ORDERED_BY_COLUMN,
                format!(
                    "the fill follows the order of the inserts into {name}, which is the commit order only if writers \
                     lock the aggregate before they insert"
                ),
            ),
            Self::WrappedRows(count) => {
                let what = format!("the fill cannot trust the commit times of {} of {name}", rows(count));
                Problem::new(codes::FILL_COMMIT_TIMES_UNKNOWN, what)
                    .cause("their time is over a day earlier, so their transaction IDs may be from before a wraparound")
            }
            Self::CurrentValues => Problem::new(
                codes::FILL_ROWS_UPDATED,
                format!("rows of {name} may have been updated, and are published with their current values"),
            ),
            Self::OrderDiffers(count) => {
                let what = format!("the commit order of {} of {name} contradicts their timestamp or ID", rows(count));
                Problem::new(codes::FILL_ORDER_DIFFERS, what)
                    .cause("the fill keeps commit order, which is correct for concurrent writers")
                    .hint("if the rows were just updated or rewritten, wait a minute, and fill with --by COLUMN")
            }
            Self::EarlierRows(count) => {
                let what = format!("the fill also publishes {} of {name} with an earlier time", rows(count));
                Problem::new(codes::FILL_OLDER_ROWS, what)
                    .cause("an unsettled transaction wrote them, or an earlier row of their key")
                    .hint("first delete any published rows that you have since blanked or changed")
            }
            Self::DeletesUnknown => Problem::new(
                codes::FILL_DELETIONS_UNKNOWN,
                format!("the statistics do not cover the gap, so they cannot show deletes from {name}"),
            ),
            Self::DroppedRows(count) => {
                let what = format!("the fill skips {} of {name}, dropped from the DLQ", rows(count));
                Problem::new(codes::FILL_SKIPS_DEAD_LETTERS, what)
                    .hint("if a new row has the ID and time of a dropped one, delete its record from walpost.dropped")
            }
        }
    }
}

fn cannot_order(code: Code) -> Problem {
    Problem::new(code, "cannot order the rows of the gap").hint(NAME_A_COLUMN)
}

fn may_lose(code: Code) -> Problem {
    Problem::new(code, "the fill may miss events")
}

fn without_commit_times(table: impl std::fmt::Display) -> String {
    format!("some rows of {table} were committed while track_commit_timestamp was off, or before pg_upgrade")
}

fn may_reorder(code: Code, keys: &str) -> Problem {
    Problem::new(code, format!("the events of {keys} may arrive out of order"))
}

fn order_options(table: &TableFacts) -> String {
    let accept = "to accept the order of the last updates, add --by xmin";
    if table.timestamp_columns.is_empty() {
        return accept.to_owned();
    }
    format!("{NAME_A_COLUMN} (candidates: {}); {accept}", table.timestamp_columns.join(", "))
}

/// Formats a row count, such as "1 row" or "2 rows".
#[must_use]
pub fn rows(count: i64) -> String {
    counted(count.unsigned_abs(), "row")
}
