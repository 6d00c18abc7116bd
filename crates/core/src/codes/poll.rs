//! The codes for poll mode.

section! {
    POLL_MODE_SECTION: "Poll mode",
    "Run `walpost status`. [Polling or WAL?](polling.md) explains leases and failed rows.";

    POLLING = "polling": "The instance has opened its table.";
    POLLING_RESUMED = "polling_resumed": "The database accepts all statements again.";
    LEASES_CHANGED = "leases_changed": "The instance holds another number of buckets.";
    LEASE_LOST = "lease_lost" (Passing):
        "Another instance took over a bucket, and publishes its last rows again. If this recurs, raise \
         `poll.lease_ms`.";
    LEASE_TABLE_DENIED = "lease_table_denied" (Lasting):
        "The role lacks privileges on the lease tables. Run `walpost init --grant-to ROLE` as their owner.";
    OUTBOX_UPDATE_DENIED = "outbox_update_denied" (Lasting):
        "The role cannot read and change all rows of the outbox. Follow the hint.";
    POLL_NOT_SET_UP = "poll_not_set_up" (Lasting): "Columns, indexes or lease tables are missing. Run `walpost init`.";
    POLL_STATE_LOST = "poll_state_lost" (Lasting):
        "A migration has dropped or renamed a state column. [Restore it](polling.md#dropped-columns).";
    POLL_COLUMN_TYPE = "poll_column_type" (Lasting):
        "A state column has the wrong type, or the ID can be NULL or repeat. Name another under `[poll.columns]`.";
    POLL_STATUS_INVALID = "poll_status_invalid" (Lasting):
        "The status column rejects a value. Set it under `[poll.statuses]`.";
    POLL_STATUS_DEFAULT = "poll_status_default" (Lasting):
        "New rows get a status that the relay does not read. Set `pending` under `[poll.statuses]`.";
    POLL_STATUS_UNLISTED = "poll_status_unlisted" (Lasting):
        "Rows have a status that the relay ignores. List it under `[poll.statuses]` or `poll.ignored_statuses`.";
    POLL_ZERO_TIME = "poll_zero_time" (Lasting):
        "The time that marks published rows is before 1971, so the relay neither publishes nor prunes them. Set it \
         to NULL.";
    POLL_INDEX_UNUSED = "poll_index_unused" (Lasting):
        "The indexes were built for other settings. Run `walpost init --grant-to ROLE` as the table's owner.";
    POLL_OLD_SNAPSHOT = "poll_old_snapshot" (Lasting):
        "An old snapshot slows each read. End its holder if events are late.";
    POLL_ID_ORDER = "poll_id_order" (Lasting):
        "The IDs may not grow in commit order. Set `id = \"walpost_id\"` under `[poll.columns]`, and run \
         `walpost init`.";
    POLL_ROWS_UNORDERED = "poll_rows_unordered":
        "`init` cannot know the order of existing rows that have no time, or the same time. Let the old relay publish \
         them first.";
    POLL_REPLICA_IDENTITY = "poll_replica_identity" (Lasting):
        "A published table cannot be updated without a replica identity. Add a primary key.";
    POLL_ROW_LOCKED = "poll_row_locked" (Lasting):
        "Another transaction has locked unsent rows. The relay stores their outcomes once they are free.";
    POLL_ROW_REJECTED = "poll_row_rejected" (Passing):
        "A trigger or constraint keeps the relay from claiming or releasing a row. Correct it; the other rows go on.";
    POLL_ROWS_STUCK = "poll_rows_stuck": "A due row is not moving. Check the relays' logs and `pg_locks`.";
    POLL_ROWS_RETRYING = "poll_rows_retrying" (Lasting):
        "Rows wait for their topic, or it has reached `dead_letter.flood_limit`. Run `walpost dlq list`.";
    POLL_KEYS_BLOCKED = "poll_keys_blocked": "Failed rows hold up the later events of their keys. Replay or drop them.";
    POLL_NEWEST_ROWS_DEAD = "poll_newest_rows_dead" (Lasting): "All recent rows have failed. Run `walpost dlq list`.";
    POLL_ID_NOT_UNIQUE = "poll_id_not_unique" (Lasting):
        "No constraint keeps the ID unique across partitions. Fill it from one sequence.";
    POLL_MARK_SKIPPED = "poll_mark_skipped":
        "A trigger or rule skips the relay's update or delete. Correct it; the relay retries.";
    POLL_ROWS_PENDING = "poll_rows_pending" (Lasting):
        "A new status column would make the existing rows pending. Decide with the option `--older-rows` of `init`, or name \
         the table's own column as the status.";
    POLL_SEQUENCE_CACHED = "poll_sequence_cached" (Lasting):
        "The ID sequence caches values, which breaks the order. Set `CACHE 1`.";
    POLL_SLOT_UNUSED = "poll_slot_unused" (Lasting): "A slot from WAL mode still retains WAL. Drop it.";
    POLL_NO_INSTANCE = "poll_no_instance": "No relay is polling the table, or none can reach its sink.";
    POLL_STATEMENT_FAILED = "poll_statement_failed" (Passing): "A statement failed; the relay retries.";
    POLL_STATEMENT_STALLED = "poll_statement_stalled": "A statement has run for too long. Check `pg_locks`.";
    POLL_COUNT_FAILED = "poll_count_failed" (Lasting):
        "The query that counts the pending rows failed. It needs a fourth connection.";
    POLL_ROW_CHANGED = "poll_row_changed" (Passing):
        "Rows were updated or rewritten, or the server restarted, between their read and their mark. The relay \
         publishes them again.";
    POLL_ROW_KEEPS_CHANGING = "poll_row_keeps_changing":
        "A row is updated each time before the relay can mark it, and is published again and again. Stop updating \
         unsent rows.";
    POLL_TABLE_REPLACED = "poll_table_replaced" (Lasting):
        "Another table has taken the outbox's name. Copy the unsent rows of the former table to it.";
    POLL_ROWS_LEFT_BEHIND = "poll_rows_left_behind" (Lasting):
        "A renamed outbox or a detached partition has unsent rows. Move them to the outbox, or run a relay for that \
         table.";
    POLL_LOCKS_SCARCE = "poll_locks_scarce" (Lasting):
        "Polling this many partitions can fill the server's lock table. Drop partitions, or raise \
         `max_locks_per_transaction`.";
    POLL_TABLE_UNLOGGED = "poll_table_unlogged" (Lasting):
        "A crash or failover would lose the unsent rows. Run `ALTER TABLE … SET LOGGED`.";
    POLL_ROWS_DELETED = "poll_rows_deleted" (Lasting):
        "A `TRUNCATE` has removed rows before the relay published them. Stop that, and accept the loss with the SQL in \
         the message.";
    POLL_DELETE_REFUSED = "poll_delete_refused":
        "PostgreSQL's error for a `DELETE` or `TRUNCATE` of a row that is not published yet. \
         [Delete only sent rows](polling.md#removed-rows).";
    POLL_DELETES_UNDECIDED = "poll_deletes_undecided" (Lasting):
        "Something deletes rows from a table that walpost has not polled yet. Set `poll.unsent_deletes`, and run \
         `walpost init`.";
    POLL_TRIGGERS_OMITTED = "poll_triggers_omitted" (Lasting):
        "The table lacks [a trigger](polling-details.md#the-triggers) that keeps the commit order or protects unsent \
         rows, or has an outdated one. Run `walpost init` as its owner, or follow the hint.";
    POLL_TRIGGER_DEFERRED = "poll_trigger_deferred":
        "`init` has added [a deferred trigger](polling-details.md#commit-order). A transaction that inserts an event \
         and then alters the table needs `SET CONSTRAINTS ALL IMMEDIATE` in between.";
    POLL_TRIGGERS_UNUSED = "poll_triggers_unused" (Lasting):
        "A table has a trigger that the settings turn off, or is no longer polled. Run the hint's command as its owner.";
    POLL_ROWS_CASCADE = "poll_rows_cascade" (Lasting):
        "A foreign key can delete unsent rows with `ON DELETE CASCADE`, or clear their key with `SET NULL`. Drop it.";
    POLL_DUE_TIME_UNUSED = "poll_due_time_unused" (Lasting):
        "Rows are scheduled far ahead, but retention counts from their insert. Set `poll.due_column`.";
    POLL_SETTINGS_DIFFER = "poll_settings_differ" (Lasting):
        "A running instance has another sink type, table, key or ordering. Stop all instances first.";
    POLL_JOIN_WAITING = "poll_join_waiting":
        "An instance with other settings is registered. The relay exits if that one still runs, and starts once it \
         has expired.";
    POLL_SETTINGS_UNRECORDED = "poll_settings_unrecorded" (Lasting):
        "Instances cannot compare their settings yet. Run `walpost init` as the owner of `walpost.poller`.";
    INIT_GAVE_WAY = "init_gave_way":
        "`init` canceled an index build, a scan or its numbering because a migration was waiting. It starts that \
         step again.";
    ROW_RETRYING = "row_retrying" (Passing): "A row's topic is missing or denied; the relay retries the row.";
    ROW_DEAD = "row_dead" (Passing): "A row cannot be published, and blocks its key. Replay or drop it.";
    NEEDS_WAL_MODE = "needs_wal_mode": "The command or option does not exist in poll mode.";
    ENQUEUE_BROKEN = "enqueue_broken" (Lasting):
        "The outbox has changed, so calls fail. Run `walpost init --with-enqueue`.";
    ENQUEUE_EXISTS = "enqueue_exists":
        "Replacing the function would redirect or break its callers, or restart their numbers. Follow the message.";
    ENQUEUE_UNSUPPORTED = "enqueue_unsupported":
        "The table lacks a column that `walpost.enqueue` needs. Insert into it directly.";
    ENQUEUE_TIME_ZONE = "enqueue_time_zone" (Lasting):
        "`walpost.enqueue` writes `not_before` in another zone than `outbox.time_zone`. Run `walpost init \
         --with-enqueue`.";
}
