//! The only wording that the integration tests depend on.
//!
//! Errors, warnings and log events are matched by code. These phrases are from the reports of commands, which have no
//! codes. After rewording a report, update its phrase here.

pub(crate) const CHECKPOINT_ADOPTED: &str = "now stands at the slot's";
pub(crate) const CHECKPOINT_COPIED: &str = "was copied";
pub(crate) const CHECKPOINT_FORGOTTEN: &str = "is forgotten";
pub(crate) const CHECKPOINT_PARTIAL: &str = "are settled";
pub(crate) const CHECKPOINT_RELAY_RESTARTS: &str = "reads the slot and starts anew";
pub(crate) const CHECKPOINT_WAS_ABSENT: &str = "was not there";
pub(crate) const CHECK_PASSED: &str = "nothing keeps relay";
pub(crate) const DLQ_DELETE_PREVIEW: &str = "nothing was deleted";
pub(crate) const DLQ_NO_MATCH: &str = "no letter fits";
pub(crate) const DLQ_PARKED: &str = "waits for a letter of its key";
pub(crate) const DLQ_REPLAY_REQUESTED: &str = "a relay that runs sends them within seconds";
pub(crate) const DLQ_UNMARKED: &str = "wait until they are marked again";
pub(crate) const FILL_CHECKPOINT_KEPT: &str = "the checkpoint has not moved";
pub(crate) const FILL_COLUMN_IS_TIMESTAMP: &str = "its time is the records'";
pub(crate) const FILL_RETRY: &str = "run this again";
pub(crate) const HELP_EXIT_CODES: &str = "Exit codes:";
pub(crate) const IMPORT_SHARED_LSN: &str = "share the LSN";
pub(crate) const INIT_CHECKPOINT_KEPT: &str = "the checkpoint is unchanged";
pub(crate) const INIT_DLQ_TOPIC_CREATED: &str = "created the DLQ topic";
pub(crate) const INIT_DRY_RUN: &str = "-- dry run: nothing was changed";
pub(crate) const INIT_FIRST_CHECKPOINT: &str = "first checkpoint at";
pub(crate) const INIT_NOTHING_TO_DO: &str = "the database is already set up";
pub(crate) const REPAIR_DUPLICATES: &str = "repeats what";
pub(crate) const REPAIR_LOSES: &str = "LOSES";
pub(crate) const REPAIR_LOSES_RANGE: &str = "LOSES what was committed between";
pub(crate) const REPAIR_LOSSLESS: &str = "loses nothing that this server has";
pub(crate) const REPAIR_OPTIONS: &str = "ways out";
pub(crate) const REPAIR_PREVIEW: &str = "nothing was done";
pub(crate) const REPAIR_RECREATED: &str = "now stand at";
pub(crate) const REPAIR_UNKNOWN_COUNT: &str = "not published yet (no one knows how many)";
pub(crate) const STATUS_HEALTHY: &str = "all is well";
pub(crate) const UNDECODABLE_AFTER_LSN: &str = "a transaction that committed behind";
pub(crate) const UNDECODABLE_AT_LSN: &str = "the transaction that committed at";
pub(crate) const DLQ_FOLLOWER: &str = " walpost (it follows what stood in front of it)";
pub(crate) const DLQ_TIME_LABELS: [&str; 3] = ["set aside:", "marked:", "ended:"];
pub(crate) const DLQ_TRIED_ONCE: &str = "tried once";
pub(crate) const DLQ_UNREADABLE_DELETED: &str = "1 letter that cannot be read is deleted";
pub(crate) const STATUS_UNHEALTHY: &str = "not well:";

/// A number of dead letters.
pub(crate) fn letters(count: u32) -> String {
    format!("{count} {}", if count == 1 { "letter" } else { "letters" })
}

fn letters_are(count: u32) -> String {
    format!("{} {}", letters(count), if count == 1 { "is" } else { "are" })
}

/// The result of `dlq replay` or `dlq drop`.
pub(crate) fn marked(count: u32) -> String {
    format!("{} marked", letters_are(count))
}

/// The result of `dlq unmark`.
pub(crate) fn unmarked(count: u32) -> String {
    format!("{} not marked any more", letters_are(count))
}

/// The preview of `dlq replay`.
pub(crate) fn would_replay(count: u32) -> String {
    format!("this would mark {} to be sent again", letters(count))
}

/// The preview of `dlq drop`.
pub(crate) fn would_drop(count: u32) -> String {
    format!("this would mark {} to be given up", letters(count))
}

/// The result of `repair --fill`.
pub(crate) fn published(rows: u32) -> String {
    format!("{rows} rows published")
}
