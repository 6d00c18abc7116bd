//! The codes for the publication and the outbox tables.

use super::Advice;
use crate::severity::Severity;

section! {
    PUBLICATION_AND_OUTBOX_TABLES_SECTION: "Publication and outbox tables",
    "Run `walpost check`, and apply its hints. If rows may have been skipped, publish them as described in [Events \
     are missing](runbook.md#events-are-missing).";

    ROWS_TRIED = "rows_tried": "The newest rows would be published to the listed topics.";
    ROWS_NOT_TRIED = "rows_not_tried": "The table is empty, or the role may not read it, or reading it took too long.";
    ROWS_WOULD_FAIL = "rows_would_fail": "Some of the newest rows would become dead letters, for the given reason.";
    ROWS_WITHOUT_PAYLOAD = "rows_without_payload": "Some of the rows that were tried would become tombstones.";
    ROWS_DATED_AHEAD = "rows_dated_ahead":
        "Some of the newest rows would get a record timestamp in the future. Set `time_zone` in `[[outbox]]`.";
    ROWS_INSERTED_OUT_OF_ORDER = "rows_inserted_out_of_order":
        "The application inserts a transaction's events in the order of their IDs, and not of their times.";
    OUTBOX_EXPOSED = "outbox_exposed" (Lasting):
        "Supabase's role `anon` can read the outbox. Revoke its privileges.";
    ROWS_WOULD_WAIT = "rows_would_wait": "Some of the newest rows need a schema that the registry did not supply.";
    REDACTION_UNMATCHED = "redaction_unmatched": "A rule matches nothing in the tried rows or the contracts. Check it.";
    PAYLOAD_LARGE_OBJECT = "payload_large_object":
        "The payload column refers to a large object, which walpost cannot read. Store the payload in the row.";
    JSON_FIELD_UNMATCHED = "json_field_unmatched": "No tried row has a JSON field, or some lack the key. Check its path.";
    ROWS_WITHOUT_KEY = "rows_without_key": "Some of the newest rows have no key, and so no order.";
    ENVELOPE_CHANGES_PAYLOAD = "envelope_changes_payload":
        "The `envelope` placement copies Debezium, which can change a payload. Use [`[outbox.body]`](records.md).";
    PLACEHOLDER_INVALID = "placeholder_invalid":
        "A topic, a key, a header or a member of the body is not a valid [template](records.md#templates).";
    TIME_FORMAT_DIFFERS = "time_format_differs":
        "A field of `time_format` means something else in Python or Ruby. See [Times](records.md#times).";
    JSON_FIELD_SYNTAX = "json_field_syntax": "A JSON field is not written as `column:$.path`, or selects several values.";
    JSON_FIELD_REDACTED = "json_field_redacted": "A JSON field would publish a value that a rule redacts.";
    JSON_FUNCTION_MISSING = "json_function_missing" (Lasting):
        "`walpost.json_text` does not exist. Run `walpost init`.";
    WAITING_FOR_WRITERS = "waiting_for_writers" (Passing):
        "`init` waits for open transactions that write to an outbox.";
    INIT_WAITING = "init_waiting": "`init` waits until another set-up of this database has ended.";
    INIT_BREAKS_REPLICA = "init_breaks_replica":
        "New tables or columns would stop a logical replica. [Prepare it, and confirm](database-details.md#what-init-can-break).";
    INIT_BREAKS_WHOLE_ROWS = "init_breaks_whole_rows":
        "New columns could break SQL that copies whole rows of the outbox. \
         [Correct it, and confirm](database-details.md#what-init-can-break).";
    WRITERS_TIMEOUT = "writers_timeout":
        "Transactions that write to an outbox did not end in time. End them and try again.";
    ROWS_BEFORE_SLOT = "rows_before_slot" (Lasting):
        "The outbox has rows from before the slot. Nothing is published until you [send or leave \
         them](backfill.md#rows-from-before-the-slot).";
    ROWS_BEFORE_PUBLICATION = "rows_before_publication" (Passing):
        "Rows from before the table was published are not published. Backfill them if needed.";
    ROWS_UNPROVEN = "rows_unproven" (Lasting):
        "Some rows may have missed the stream, so pruning keeps them. Run `walpost reconcile`.";
    PUBLICATION_MISSING = "publication_missing" (Lasting): "The publication does not exist.";
    PUBLICATION_ALL_TABLES = "publication_all_tables" (Lasting):
        "The publication is `FOR ALL TABLES`, which [has a cost](outboxes.md#publications-for-all-tables).";
    PUBLICATION_WITHOUT_INSERTS = "publication_without_inserts" (Lasting): "The publication does not publish inserts.";
    PUBLICATION_EXTRA_OPERATIONS = "publication_extra_operations" (Lasting):
        "The publication also publishes updates, deletes or truncates.";
    PUBLICATION_EXTRA_TABLES = "publication_extra_tables" (Passing):
        "The publication includes tables that are not outboxes.";
    PUBLICATION_OF_OTHER_ROLE = "publication_of_other_role":
        "Another service could remove the outbox from the publication. Give that to an administrator.";
    PUBLICATION_HAS_EXCEPTIONS = "publication_has_exceptions" (Lasting):
        "An `EXCEPT` clause can hide an outbox without a trace. Use a publication without one.";
    PUBLICATION_BY_PARTITION = "publication_by_partition" (Lasting):
        "The publication sends rows under partition names. Set `publish_via_partition_root`.";
    PUBLICATION_ROW_FILTER = "publication_row_filter": "A row filter keeps some rows from this relay.";
    PUBLICATION_COLUMN_LIST = "publication_column_list" (Lasting):
        "A column list omits a column that the router needs.";
    PUBLICATION_ALTERED = "publication_altered" (Lasting): "The publication changed while the relay ran.";
    PUBLICATION_ALTERED_AFTER_SLOT = "publication_altered_after_slot" (Lasting):
        "The publication changed within the slot's retained WAL.";
    PUBLICATION_INTERRUPTED = "publication_interrupted" (Lasting):
        "An outbox left its publication and returned; rows may be missing.";
    COLUMN_LIST_BUG = "column_list_bug": "PostgreSQL 15.0 and 15.1 decode column lists wrongly. Upgrade.";
    OUTBOX_SCHEMA_MISSING = "outbox_schema_missing" (Lasting): "The outbox's schema does not exist.";
    OUTBOX_TABLE_MISSING = "outbox_table_missing" (Lasting): "The outbox table does not exist.";
    OUTBOX_NOT_A_TABLE = "outbox_not_a_table" (Lasting):
        "The outbox is a view or a foreign table. Use an ordinary table.";
    OUTBOX_NOT_PUBLISHED = "outbox_not_published" (Lasting):
        "No configured publication includes the outbox. Run `walpost init`.";
    OUTBOX_ADDED_AFTER_SLOT = "outbox_added_after_slot" (Lasting):
        "The outbox joined the publication within the slot's retained WAL.";
    OUTBOX_ROWS_SKIPPED = "outbox_rows_skipped" (Lasting):
        "Rows have missed the stream. [Send them, or accept the gap](outboxes.md#skipped-rows).";
    OUTBOX_ROWS_MAYBE_SKIPPED = "outbox_rows_maybe_skipped" (Lasting):
        "A change of the table or its publication could hide a gap. [Verify it, or accept \
         it](outboxes.md#skipped-rows).";
    GAP_STAYS_OPEN = "gap_stays_open" (Passing):
        "A command has not sent or verified every row of a [gap](outboxes.md#skipped-rows). The hint has the next \
         step.";
    GAP_CLOSED = "gap_closed": "Every row of a gap was sent, or was found at the destination.";
    PUBLICATION_SHARED = "publication_shared":
        "Another reader may need what `--alter-publication` removes. Give each reader its own publication, and confirm \
         that with `--unaffected-slot`.";
    PUBLICATION_CHANGE_DENIED = "publication_change_denied":
        "`--alter-publication` needs the publication's owner, with privileges on walpost's tables. Follow the hint.";
    OUTBOX_PUBLISHED_AS_ANCESTOR = "outbox_published_as_ancestor" (Lasting):
        "The outbox is a partition of a published table. Set `outbox.table` to the root.";
    OUTBOX_UNLOGGED = "outbox_unlogged" (Lasting): "The outbox is unlogged or temporary. Make it logged.";
    OUTBOX_INHERITANCE_CHILD = "outbox_inheritance_child" (Lasting):
        "Rows of a table that inherits from the outbox are not published. Configure it as an outbox.";
    OUTBOX_ACCESS_METHOD = "outbox_access_method" (Lasting):
        "The table's access method may not support logical decoding. Publish a test row.";
    OUTBOX_RULE_REPLACES_INSERTS = "outbox_rule_replaces_inserts" (Lasting): "A rule replaces every insert.";
    OUTBOX_RULE_DIVERTS_INSERTS = "outbox_rule_diverts_inserts" (Lasting): "A rule diverts some inserts.";
    OUTBOX_TRIGGER_MAY_SKIP_ROWS = "outbox_trigger_may_skip_rows" (Lasting): "A `BEFORE INSERT` trigger may skip rows.";
    OUTBOX_PARTITION_UNLOGGED = "outbox_partition_unlogged" (Lasting): "A partition is unlogged. Make it logged.";
    OUTBOX_PARTITION_FOREIGN = "outbox_partition_foreign" (Lasting): "A partition is a foreign table. Detach it.";
    OUTBOX_PARTITION_ATTACHED = "outbox_partition_attached":
        "A partition was attached. Its existing rows are not published.";
    PARTITION_NEEDS_RECONNECT = "partition_needs_reconnect" (Passing):
        "PostgreSQL 14 may omit the rows of an attached partition until the relay has reconnected. If the table was \
         written to before it was attached, run `walpost reconcile`.";
    OUTBOX_PARTITION_DETACHING = "outbox_partition_detaching" (Lasting): "A partition is being detached.";
    OUTBOX_PARTITION_DETACHED = "outbox_partition_detached" (Passing):
        "A partition was detached, dropped or renamed. Inserts into a detached table are not published.";
    OUTBOX_RENAMED = "outbox_renamed" (Lasting):
        "The outbox or its schema was renamed, and the table still receives rows. Configure the new name.";
    SKIPPED_TABLE_RENAMED = "skipped_table_renamed" (Lasting):
        "A skipped table was dropped or its schema changed before the relay read its rows. If the schema had an \
         outbox's name meanwhile, insert those rows into an outbox again.";
    ROWS_BEFORE_RENAME = "rows_before_rename" (Lasting):
        "A table was renamed to an outbox's name after the relay had skipped some of its rows. Rows that a \
         migration has [copied from the outbox](outbox-details.md#replace-the-table-with-a-copy) need nothing. Insert \
         any other events again.";
    OUTBOX_UPDATED = "outbox_updated" (Lasting):
        "Outbox rows are updated, and WAL mode publishes only their first values. \
         [Insert each event complete](writing.md#insert-each-event-complete).";
    OUTBOX_UPDATE_MOVES_ROW = "outbox_update_moves_row" (Lasting):
        "An update that moves a row to another partition publishes it again. Do not update the partition key.";
    OUTBOX_DELETES_PUBLISHED = "outbox_deletes_published": "The publication sends deletes, which the relay ignores.";
    OUTBOX_SELECT_DENIED = "outbox_select_denied" (Lasting):
        "The role cannot read the outbox. Run `walpost init --grant-to ROLE` as the owner.";
    OUTBOX_KEY_MISSING = "outbox_key_missing" (Lasting):
        "`dead_letter.keep = \"reference\"` needs a replica identity key.";
    OUTBOX_KEY_NOT_PUBLISHED = "outbox_key_not_published" (Lasting):
        "A column list omits part of the outbox's replica identity key.";
    OUTBOX_NOT_CONFIGURED = "outbox_not_configured": "A dead letter's table is no longer a configured outbox.";
    OUTBOX_UNLISTED = "outbox_unlisted":
        "The next event is in an outbox that the file of the active instance lacks. Deploy the file that lists it.",
        Advice::cause(Severity::Error, "The file lacks an outbox", "delivery-is-held",
            "Deploy the file that lists the outbox, which the relay's log names. All events wait until then.");
    OUTBOX_DESCRIBE_FAILED = "outbox_describe_failed" (Lasting):
        "The catalog query for an outbox's columns failed; the stream waits.",
        Advice::reason(Severity::Error, "An outbox's columns cannot be read", "events-are-late",
            "Check that the relay's role can open a new connection, and run `walpost check`.");
    OUTBOX_UNROUTABLE = "outbox_unroutable": "No row of an outbox can be routed.";
    COLUMN_MISSING = "column_missing" (Lasting): "A column that the router needs is missing or not published.";
    COLUMN_GENERATED = "column_generated" (Lasting): "A column that the router needs is generated, and not published.";
    COLUMN_TYPE_UNUSABLE = "column_type_unusable" (Lasting): "A column's type does not suit its router option.";
    TIME_ZONE_UNSET = "time_zone_unset" (Lasting):
        "walpost reads a time from a `timestamp` column, which has no zone. Set `outbox.time_zone`.";
    PATTERN_NOT_PUBLISHED = "pattern_not_published":
        "A `table_pattern` needs a `FOR ALL TABLES` publication. Recreate it as the message shows.";
    PATTERN_TABLE_SKIPPED = "pattern_table_skipped" (Lasting):
        "The publication does not send a table that matches a `table_pattern`.";
}
