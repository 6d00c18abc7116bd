//! The codes for repairs, backfills, pruning and comparisons.

use super::Advice;
use crate::severity::Severity;

section! {
    REPAIR_SECTION: "Repair",
    "Adjust the flags, and preview again with `walpost repair --fill`. See [Fill the gap](repair.md#fill-the-gap).";

    REPAIR_IN_PROGRESS = "repair_in_progress": "Another session is repairing the slot. Wait for it.";
    FILLING = "filling": "The relay is publishing a gap from the outbox tables. Wait for it.",
        Advice::reason(Severity::Warning, "Filling the gap of a lost slot", "the-slot-is-lost",
            "Wait. Streaming resumes when the fill is complete.");
    FILL_AUTOMATIC = "fill_automatic" (Passing):
        "The slot was lost, and the relay fills the gap itself. Find out why it was lost.";
    FILL_NOT_POSSIBLE = "fill_not_possible": "The relay cannot fill the gap itself. Fix the cause, or fill it by hand.";
    FILL_GAVE_UP = "fill_gave_up": "Three fills in a row did not finish. Find the cause in the log, and fill by hand.";
    FILL_NO_GAP = "fill_no_gap": "No gap is known. Add `--since`.";
    FILL_SINCE_NEEDED = "fill_since_needed": "The start of the gap is unknown. Add `--since`.";
    FILL_TIME_COLUMN_NEEDED = "fill_time_column_needed" (Lasting):
        "Commit times are not tracked. Set `outbox.time_column`, or add `--by`.";
    FILL_TIME_COLUMN_INVALID = "fill_time_column_invalid": "The `--by` column is missing or not a timestamp.";
    FILL_TIME_NULL = "fill_time_null" (Lasting): "Some rows have no value in the `--by` column. Choose another.";
    FILL_COMMIT_TIMES_UNKNOWN = "fill_commit_times_unknown" (Lasting):
        "The server has no commit time for some rows. Add `--by` if asked.";
    FILL_ORDERED_BY_COLUMN = "fill_ordered_by_column" (Lasting):
        "The fill orders rows by a column, which also becomes the record timestamp.";
    FILL_ORDER_DIFFERS = "fill_order_differs" (Lasting):
        "Commit order contradicts a timestamp or id, without a recorded update.";
    FILL_ORDER_UNPROVEN = "fill_order_unproven" (Lasting):
        "Nothing shows the order of some keys' rows, so their events may arrive out of order. See [Row times and \
         order](repair.md#row-times-and-order).";
    FILL_BACKFILL_UNFINISHED = "fill_backfill_unfinished" (Lasting):
        "The fill leaves a table to its unfinished backfill. If that excludes rows of the gap, widen its `where`.";
    FILL_TABLE_CHANGED = "fill_table_changed":
        "A migration rewrote or replaced a table during the fill. Run the fill again.";
    FILL_OLDER_ROWS = "fill_older_rows" (Lasting):
        "The fill also publishes earlier rows, because the relay may not have published them.";
    FILL_ROWS_LEFT_OUT = "fill_rows_left_out" (Lasting):
        "Nothing proves that the rows before the start time were published. Add `--since`.";
    FILL_ROWS_UPDATED = "fill_rows_updated" (Lasting):
        "Outbox rows were updated, which affects their order. See [Updated rows](repair.md#updated-rows).";
    FILL_ROWS_DELETED = "fill_rows_deleted" (Lasting):
        "Outbox rows were deleted, so the gap may be incomplete. If none was in the gap, add `--rows-are-kept`.";
    FILL_DELETIONS_UNKNOWN = "fill_deletions_unknown" (Lasting):
        "The statistics were reset, so they cannot rule out that rows of the gap were deleted.";
    FILL_ROWS_MAYBE_DELETED = "fill_rows_maybe_deleted" (Lasting):
        "A deletion, a truncation or a dropped partition cannot be ruled out. If no row of the gap is gone, add \
         `--rows-are-kept`.";
    FILL_ROW_SECURITY = "fill_row_security" (Lasting):
        "Row-level security hides rows from the role. Use a role with `BYPASSRLS`.";
    FILL_SKIPS_DEAD_LETTERS = "fill_skips_dead_letters" (Lasting):
        "The fill skips rows that are open or dropped dead letters.";
    FILL_ROW_SKIPPED = "fill_row_skipped" (Passing): "`--skip-bad` skipped a row.";
    FILL_SLOT_MOVED = "fill_slot_moved": "The new slot was moved or dropped during the fill. Run it again.";
    FILL_INTERRUPTED = "fill_interrupted": "The fill was stopped. Run it again.";
    FILL_MESSAGES_LOST = "fill_messages_lost" (Lasting):
        "A fill cannot recover logical messages, because they leave no rows.";
}

section! {
    BACKFILL_PRUNING_AND_COMPARISON_SECTION: "Backfill, pruning and comparison",
    "See [Backfill](backfill.md), [From another relay](adopting.md) and [Pruning and reconciliation](retention.md).";

    INDEX_NEEDS_MARKER = "index_needs_marker" (Lasting):
        "A unique index rejects new events until a relay marks the earlier ones, which walpost does not do. [Drop the \
         index, or use poll mode](adopting.md#indexes-that-need-a-marker).";
    BACKFILLING = "backfilling": "A backfill is running, or has not finished. Wait for it.",
        Advice::reason(Severity::Note, "Backfilling", "no-relay-is-ready",
            "Wait. Streaming begins when the backfill is complete.");
    BACKFILL_INVALID = "backfill_invalid": "The backfill cannot run. Correct `[outbox.backfill]`.";
    BACKFILL_WHERE_REMOVED = "backfill_where_removed" (Lasting):
        "A backfill resumed without the `where` that it began with, so it has skipped rows. Follow the hint.";
    BACKFILL_WHERE_CHANGED = "backfill_where_changed" (Lasting):
        "The `where` of a finished backfill has changed, which publishes no further row. Follow the hint.";
    BACKFILL_TABLE_MISSING = "backfill_table_missing":
        "The role cannot use `walpost.backfill`. Run `walpost init --grant-to ROLE`.";
    READ_YIELDED = "read_yielded" (Passing):
        "walpost ended a long read of the outbox, because a migration was waiting. The relay retries; run a command \
         again.";
    READ_UNWATCHED = "read_unwatched" (Passing):
        "A long read of the outbox cannot yield to a migration. Allow the role one more connection and the use of \
         PL/pgSQL, or postpone migrations.";
    READ_STALLED = "read_stalled" (Passing):
        "walpost ended a read of the outbox, because the sink accepts nothing. A backfill resumes by itself.";
    COLUMN_NOT_GUESSED = "column_not_guessed":
        "`config new` cannot know a column, a topic, or which rows are published. Follow the `DECIDE` comment in its \
         output.";
    COLUMN_UNDECIDED = "column_undecided" (Lasting):
        "A column seems to delay or cancel a row. \
         [Say what it means](outboxes.md#columns-that-delay-or-cancel-a-row) before the first set-up.";
    OUTBOX_NOT_PUBLISHABLE = "outbox_not_publishable":
        "The table's library keeps no plain events in it, or cannot be polled. See [libraries.md](libraries.md).";
    POLL_MODE_CHOSEN = "poll_mode_chosen":
        "`config new` wrote a file for poll mode, because `wal_level` is not `logical`, or the URL leads to a pooler.";
    TIME_COLUMN_NEEDED = "time_column_needed" (Lasting):
        "The table has no time column with a usual name. Set `outbox.time_column`.";
    TIME_COLUMN_AMBIGUOUS = "time_column_ambiguous" (Lasting):
        "The record's timestamp decides the age of a row, although the table has an insert time. Set \
         `outbox.time_column`.";
    TIME_COLUMN_INVALID = "time_column_invalid" (Lasting):
        "The named time column is missing or not a timestamp. Choose another.";
    OUTBOX_DELETE_DENIED = "outbox_delete_denied":
        "The role lacks `DELETE` on the outbox. Run `walpost init --with-prune --grant-to ROLE` as the owner.";
    OUTBOX_NEVER_CLEANED = "outbox_never_cleaned":
        "Old rows pile up, because nothing removes them. [Set a retention](retention.md), unless you need them.";
    OUTBOX_EXISTS = "outbox_exists": "`--partitioned` applies only to a table that `init` creates.";
    OUTBOX_ID_RANDOM = "outbox_id_random":
        "Random IDs make each insert into a large table write a whole index page to the WAL. Run the printed SQL.";
    OUTBOX_TIME_UNINDEXED = "outbox_time_unindexed":
        "Without an index on the time, a prune, `replay` and `reconcile` read the whole table. Run the printed SQL.";
    PRUNE_UNPROVEN = "prune_unproven":
        "walpost cannot prove that the rows were published, so it neither removes nor resends them. Follow the hint.";
    FILTERED_TABLE_UPDATED = "filtered_table_updated" (Lasting):
        "An update may have made an excluded row pass the filter, so earlier rows are unproven. See \
         [Filters](outboxes.md#filters).";
    PRUNE_CASCADE = "prune_cascade" (Lasting):
        "Deleting published rows would delete or change other events. Remove the foreign key's action, or the \
         trigger.";
    PRUNE_KEEPS_ROWS = "prune_keeps_rows" (Lasting):
        "Expired rows stay, because they are [not proven](retention.md#unproven-rows), another relay needs them, or a \
         transaction stays open.";
    WAITING_FOR_PRUNE = "waiting_for_prune": "Another process is pruning the table. The command continues after it.";
    PRUNE_FAILED = "prune_failed" (Lasting):
        "A round of `[retention]` failed, and is retried. The field `cause` has the reason's code.";
    ARCHIVE_FAILED = "archive_failed":
        "The archive cannot be written, so the rows stay. Check the directory and its free space.";
    ARCHIVE_UNREADABLE = "archive_unreadable": "The file cannot be opened, or is not an archive. Check its path.";
    ARCHIVE_DAMAGED = "archive_damaged":
        "The archive is truncated or was altered, or has a line that no row can have. Restore it from a backup.";
    ARCHIVE_FORMAT_NEWER = "archive_format_newer": "A newer walpost wrote the archive. Read it with that version.";
    ARCHIVE_KEY_MISSING = "archive_key_missing":
        "The archive is encrypted. Pass the key that the message names with `--key-file`.";
    ARCHIVE_KEY_WRONG = "archive_key_wrong": "The key file has the right name, but holds another key.";
    PARTITIONS_NOT_CREATED = "partitions_not_created" (Lasting):
        "The relay cannot create upcoming partitions. End long transactions on the outbox, or see [Daily \
         partitions](retention.md#daily-partitions).";
    PARTITIONS_NOT_DROPPED = "partitions_not_dropped" (Lasting):
        "The functions that drop partitions are missing, so a prune deletes rows instead. Run `walpost init`.";
    TEMPORARY_FILE_FAILED = "temporary_file_failed": "`reconcile` cannot write its temporary files. Set `TMPDIR`.";
    RECONCILE_ID_NOT_UNIQUE = "reconcile_id_not_unique": "Too many rows share an event ID. Use a unique column.";
    RECONCILE_OUT_OF_ORDER = "reconcile_out_of_order":
        "Missing events that are published now arrive after later events with the same key.";
    RECONCILE_UNVERIFIABLE = "reconcile_unverifiable":
        "The broker may have removed a record, so its absence proves nothing.";
    RECONCILED = "reconciled": "A scheduled reconciliation found no difference.";
    RECONCILE_DIFFERS = "reconcile_differs" (Lasting): "The last scheduled reconciliation found differences.",
        Advice::reason(Severity::Warning, "The topics differ from the outbox", "reconciliation-fails",
            "Run `walpost reconcile --since 1d` to list the events.");
    RECONCILE_NOTHING_COMPARED = "reconcile_nothing_compared" (Lasting):
        "A prune removes the rows before a scheduled reconciliation can compare them.";
    RECONCILE_FAILED = "reconcile_failed" (Lasting): "The last scheduled reconciliation did not finish.",
        Advice::reason(Severity::Warning, "The topics cannot be verified", "reconciliation-fails",
            "Run `walpost reconcile --since 1h` to see the error.");
    RECONCILE_PUBLISH_FAILED = "reconcile_publish_failed":
        "Some missing events were not published. Fix the cause, and run the command again.";
}

section! {
    TAIL_REPLAY_AND_HISTORY_SECTION: "Tail, replay and history",
    "See [Viewing and resending events](replay.md).";

    TAILING = "tailing": "`tail` is waiting for new events.";
    TAIL_MAY_MISS_ROWS = "tail_may_miss_rows": "In poll mode, `tail` misses deleted rows and very late commits.";
    TAIL_INTERRUPTED = "tail_interrupted": "The connection was lost, or nothing read the output for a minute.";
    TAIL_BAD_ROW = "tail_bad_row": "A row cannot become a record, so `tail` prints none.";
    SELECTION_INVALID = "selection_invalid": "An option needs a column that the outbox lacks.";
    REPLAY_COMPACTED = "replay_compacted":
        "The topic is compacted, or may be, so old events would replace newer values. Add `--to`.";
    REPLAY_BAD_ROWS = "replay_bad_rows":
        "The current configuration or the sink rejects some published rows. Fix it, or add `--skip-bad`.";
    REPLAY_ORDER_UNPROVEN = "replay_order_unproven":
        "The commit order is unknown, and a time column may differ from it. See \
         [Order](replay.md#which-events-go-first).";
    REPLAY_REPEATED_HOUR = "replay_repeated_hour":
        "The time column holds local time, and the period touches the hour in which summer time ended.";
    REPLAY_INCOMPLETE = "replay_incomplete": "Some events of the period have no row here, so they are not resent.";
    REPLAY_ERASURES_UNKNOWN = "replay_erasures_unknown":
        "Nothing records the events that an earlier version erased, so they may be sent.";
    REPLAY_DROPS_UNKNOWN = "replay_drops_unknown" (Lasting):
        "An earlier version forgot a drop after `dead_letter.keep_ended_days`, so that event may be sent.";
    REPLAY_NULL_PAYLOADS = "replay_null_payloads": "An archive does not distinguish JSON's `null` from SQL NULL.";
    REPLAY_INTERRUPTED = "replay_interrupted": "The replay stopped early. Fix the cause, and resume it.";
    REPLAY_NOT_RESUMABLE = "replay_not_resumable": "The ID is no unfinished replay, or its keys or rows differ.";
    REPLAY_SPOOL_FAILED = "replay_spool_failed": "The temporary file failed. Set `TMPDIR` to a directory with room.";
    ARCHIVE_MISMATCH = "archive_mismatch":
        "The archive has no file of the outbox, or its rows do not fit the table or the name of their file.";
    EXPLAIN_SCANS = "explain_scans":
        "No index finds the rows of `--id` or `--key`, so `explain`, `replay` or `tail` reads the whole table.";
    EXPLAIN_PROGRESS_STORED = "explain_progress_stored":
        "`explain` cannot read the slot, so recently published rows count as pending.";
    HISTORY_NOT_RECORDED = "history_not_recorded" (Lasting):
        "The operation is missing from `walpost history`. Run `walpost init --grant-to ROLE`.";
}
