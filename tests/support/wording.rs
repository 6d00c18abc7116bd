//! The only wording that the integration tests depend on.
//!
//! Errors, warnings and log events are matched by code. These phrases are from the reports of commands, which have no
//! codes. After rewording a report, update its phrase here.

pub(crate) const CHECKPOINT_ADOPTED: &str = "is now at the slot's position";
pub(crate) const CHECKPOINT_COPIED: &str = "copied the checkpoint";
pub(crate) const CHECKPOINT_FORGOTTEN: &str = "deleted the checkpoint";
pub(crate) const CHECKPOINT_PARTIAL: &str = "is partly settled";
pub(crate) const CHECKPOINT_WAS_ABSENT: &str = "no checkpoint to delete";
pub(crate) const CHECK_PASSED: &str = "check passed";
pub(crate) const DLQ_DELETE_PREVIEW: &str = "nothing was deleted";
pub(crate) const DLQ_NO_MATCH: &str = "no dead letters match";
pub(crate) const DLQ_PARKED: &str = "behind an earlier entry with this key";
pub(crate) const DLQ_REPLAY_REQUESTED: &str = "a running relay sends them in order within seconds";
pub(crate) const DLQ_UNMARKED: &str = "stay in the DLQ until you mark them again";
pub(crate) const FILL_CHECKPOINT_KEPT: &str = "the checkpoint has not moved";
pub(crate) const FILL_COLUMN_IS_TIMESTAMP: &str = "also becomes the record timestamp";
pub(crate) const FILL_RETRY: &str = "run this command again";
pub(crate) const HELP_EXIT_CODES: &str = "Exit codes:";
pub(crate) const IMPORT_SHARED_LSN: &str = "share the LSN";
pub(crate) const INIT_CHECKPOINT_KEPT: &str = "the checkpoint is unchanged";
pub(crate) const INIT_DLQ_TOPIC_CREATED: &str = "created the DLQ topic";
pub(crate) const INIT_DRY_RUN: &str = "-- dry run: nothing was changed";
pub(crate) const INIT_FIRST_CHECKPOINT: &str = "first checkpoint at";
pub(crate) const INIT_NOTHING_TO_DO: &str = "the database is already set up";
pub(crate) const REPAIR_DUPLICATES: &str = "duplicates any rows";
pub(crate) const REPAIR_LOSES: &str = "LOSES";
pub(crate) const REPAIR_LOSES_RANGE: &str = "LOSES the unpublished rows committed between";
pub(crate) const REPAIR_LOSSLESS: &str = "loses nothing that this server has";
pub(crate) const REPAIR_OPTIONS: &str = "options:";
pub(crate) const REPAIR_PREVIEW: &str = "nothing was changed";
pub(crate) const REPAIR_RECREATED: &str = "recreated the slot";
pub(crate) const REPAIR_UNKNOWN_COUNT: &str = "(count unknown)";
pub(crate) const STATUS_HEALTHY: &str = "status:     healthy\n";
pub(crate) const UNDECODABLE_AFTER_LSN: &str = "a transaction that committed after";
pub(crate) const UNDECODABLE_AT_LSN: &str = "the transaction that committed at";
pub(crate) const DLQ_FOLLOWER: &str = " walpost (it follows what stood in front of it)";
pub(crate) const DLQ_TIME_LABELS: [&str; 3] = ["added:", "marked:", "ended:"];
pub(crate) const DLQ_TRIED_ONCE: &str = "tried once";
pub(crate) const DLQ_UNREADABLE_DELETED: &str = "deleted 1 dead letter that could not be read";
pub(crate) const STATUS_UNHEALTHY: &str = "problem:";

/// Formats a count of dead letters.
pub(crate) fn dead_letters(count: u32) -> String {
    format!("{count} {}", if count == 1 { "dead letter" } else { "dead letters" })
}

/// The result of `dlq replay` or `dlq drop`.
pub(crate) fn marked(count: u32) -> String {
    format!("{} marked", dead_letters(count))
}

/// The result of `dlq unmark`.
pub(crate) fn unmarked(count: u32) -> String {
    format!("{} unmarked", dead_letters(count))
}

/// The preview of `dlq replay`.
pub(crate) fn would_replay(count: u32) -> String {
    format!("would mark {} for replay", dead_letters(count))
}

/// The preview of `dlq drop`.
pub(crate) fn would_drop(count: u32) -> String {
    format!("would mark {} to be dropped", dead_letters(count))
}

/// The result of `repair --fill`.
pub(crate) fn published(rows: u32) -> String {
    format!("{rows} rows published")
}
