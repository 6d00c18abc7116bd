//! The codes for dead letters.

use super::Advice;
use crate::severity::Severity;

section! {
    DEAD_LETTERS_SECTION: "Dead letters",
    "The relay retries failed DLQ operations; run `walpost check` if they persist. For a single dead letter, run \
     `walpost dlq show ID`. If the relay exits with code 11, see [blocked \
     starts](dlq-details.md#when-dead-letters-block-a-start).";

    ROW_DEFERRED = "row_deferred" (Passing):
        "The row waits in the DLQ, and is sent automatically once its topic opens.";
    ROWS_DEFERRED = "rows_deferred" (Lasting):
        "Events are [deferred](dead-letters.md#closed-topics). Open their topic, or deploy the file with their outbox.";
    TOPIC_RATE_LIMITED = "topic_rate_limited" (Passing):
        "Events wait for the [rate limit of their topic](protection.md#limit-one-topic), and go out by themselves.";
    SHARED_KEY_DEFERRED = "shared_key_deferred":
        "The next event must follow deferred events of another outbox, which have the same key and topic. Fix the \
         cause of `rows_deferred`.";
    DLQ_FLOOD_LIMIT = "dlq_flood_limit": "The DLQ has reached `dead_letter.flood_limit`. Replay or drop dead letters.",
        Advice::cause(Severity::Error, "The DLQ is full", "dead-letters-appear",
            "Replay or drop dead letters, or raise `dead_letter.flood_limit` or `dead_letter.parked_bytes` and \
             restart.");
    DLQ_PARKED = "dlq_parked": "A row is parked behind a dead letter of the same key.";
    DLQ_PARKED_LIMIT = "dlq_parked_limit":
        "Parked and deferred rows have reached `dead_letter.parked_bytes` or the limit on keys. Open their topics, or \
         replay or drop dead letters.",
        Advice::cause(Severity::Error, "The DLQ is full", "dead-letters-appear",
            "Replay or drop dead letters, or raise `dead_letter.flood_limit` or `dead_letter.parked_bytes` and \
             restart.");
    DLQ_STORE_FAILED = "dlq_store_failed" (Passing): "A DLQ operation failed; the relay retries.";
    DLQ_UNREACHABLE = "dlq_unreachable": "The DLQ table's database cannot be reached.";
    DLQ_QUERY_FAILED = "dlq_query_failed": "A query on the DLQ table failed.";
    DLQ_QUERY_TIMEOUT = "dlq_query_timeout": "A query on the DLQ table timed out. Check `pg_locks`.";
    DLQ_UNREADABLE = "dlq_unreadable": "The DLQ cannot be read.";
    DLQ_WRITE_FAILED = "dlq_write_failed": "A dead letter cannot be written to the DLQ topic.";
    DLQ_CLEANUP_FAILED = "dlq_cleanup_failed" (Lasting): "Old dead letters could not be deleted.";
    DLQ_WRITER_STALLED = "dlq_writer_stalled" (Lasting): "The DLQ has not answered for too long.",
        Advice::reason(Severity::Error, "The DLQ store does not respond", "events-are-late",
            "End the session that locks `walpost.dead_letter`. If the DLQ is a topic, run `walpost check`.");
    DLQ_WRITER_EXITED = "dlq_writer_exited" (Passing): "The DLQ writer exited; the relay reconnects.";
    DLQ_REQUESTS_UNREADABLE = "dlq_requests_unreadable" (Lasting): "Replay and drop requests cannot be read.",
        Advice::reason(Severity::Error, "The DLQ store does not respond", "events-are-late",
            "End the session that locks `walpost.dead_letter`. If the DLQ is a topic, run `walpost check`.");
    DLQ_TABLE_MISSING = "dlq_table_missing" (Lasting): "`walpost.dead_letter` does not exist. Run `walpost init`.";
    DLQ_TABLE_DENIED = "dlq_table_denied" (Lasting):
        "The role lacks privileges on `walpost.dead_letter`. Run `walpost init --grant-to ROLE` as the owner.";
    DLQ_TABLE_RECREATED = "dlq_table_recreated" (Passing):
        "walpost's tables were created for a slot that has been read before. If they were dropped, \
         [send the failed and deferred events again](migrations.md#if-the-tables-were-dropped).";
    DLQ_EXPOSED = "dlq_exposed" (Lasting):
        "A role can read the dead letters of [another service](security.md#two-services-in-one-database). Run the \
         printed SQL.";
    DLQ_TOPIC_CHANGED = "dlq_topic_changed" (Passing): "The DLQ topic changed unexpectedly, and is reread.";
    DLQ_NOT_SUPPORTED = "dlq_not_supported": "The sink cannot store dead letters. Change `dead_letter.store`.";
    DEAD_LETTERS_OPEN = "dead_letters_open" (Passing):
        "`walpost wait` or `run --drain` has found open dead letters. Replay or drop them.";
    STOPPED_WITH_DEAD_LETTERS = "stopped_with_dead_letters":
        "The relay has stopped with open dead letters. No other relay or connector publishes them.";
    SEQUENCE_BEHIND = "sequence_behind" (Lasting):
        "A sequence of walpost is behind its table. Run the hint's command as the table's owner.";
    DLQ_ORPHANED_NAME = "dlq_orphaned_name": "Open dead letters belong to the relay's previous name.";
    DLQ_ORPHANED_STORE = "dlq_orphaned_store": "Open dead letters are in a store that is no longer configured.";
    DLQ_FORMAT_NEWER = "dlq_format_newer": "A newer walpost wrote the dead letter.";
    DLQ_RECORD_SKIPPED = "dlq_record_skipped" (Lasting): "A corrupt record in the DLQ topic was skipped.";
    DLQ_LIST_INCOMPLETE = "dlq_list_incomplete": "An open Kafka transaction hides later dead letters. Try again later.";
    DLQ_KEY_DAMAGED = "dlq_key_damaged": "A dead letter's key is corrupt.";
    DLQ_ENTRY_DAMAGED = "dlq_entry_damaged": "A dead letter is corrupt. Correct or drop it.";
    DLQ_ENTRY_UNREADABLE = "dlq_entry_unreadable" (Passing): "A dead letter cannot be parsed.";
    DLQ_ENTRY_TOO_LARGE = "dlq_entry_too_large":
        "The row is too large for the DLQ table. Raise Kafka's limits, or [skip the \
         transaction](repair.md#skip-or-recover-a-transaction).";
    DLQ_ENTRY_NOT_FOUND = "dlq_entry_not_found": "No dead letter has this id.";
    DLQ_ENTRY_ENDED = "dlq_entry_ended": "The dead letter was already sent or dropped.";
    DLQ_ENTRY_WITHOUT_RECORD = "dlq_entry_without_record": "The row never became a record, so it has no payload.";
    DLQ_ENTRY_IS_REFERENCE = "dlq_entry_is_reference": "The dead letter stores a reference. Add `--fetch`.";
    DLQ_ENTRY_UNSENDABLE = "dlq_entry_unsendable": "The dead letter cannot be turned into a record.";
    DLQ_REPLAY_FAILED = "dlq_replay_failed" (Passing): "A replayed dead letter failed again. Read its new reason.";
    DLQ_WOULD_OVERTAKE = "dlq_would_overtake":
        "The key has earlier dead letters under another route. Replay or drop those, and then replay this one.";
    DLQ_SOURCE_ROW_MISSING = "dlq_source_row_missing":
        "The referenced outbox row no longer exists. Insert it again, or drop the dead letter.";
    DLQ_SOURCE_ROW_CHANGED = "dlq_source_row_changed": "The referenced outbox row has changed. Add `--changed`.";
    DLQ_SOURCE_ROW_AMBIGUOUS = "dlq_source_row_ambiguous": "The outbox row cannot be identified.";
    DLQ_SOURCE_ROW_UNREADABLE = "dlq_source_row_unreadable": "The outbox row cannot be read.";
    DLQ_SELECTION_MISSING = "dlq_selection_missing": "The command needs a filter or `--all`.";
    DLQ_NO_MATCH = "dlq_no_match": "No open dead letter matches the filter, or none has the `--route` of `dlq erase`.";
    DLQ_ERASE_INCOMPLETE = "dlq_erase_incomplete":
        "`dlq erase` left dead letters that have, or may have, the key. Follow the hint, and run it again.";
    DLQ_ERASE_AMBIGUOUS = "dlq_erase_ambiguous":
        "The key has dead letters in several outboxes or routes. Narrow the erasure with `--route` or `--outbox`.";
    DLQ_TOO_LATE = "dlq_too_late":
        "The relay has sent the event, or may have begun to. See [cancelled \
         requests](dlq-details.md#cancelled-requests).";
    DLQ_ROW_LARGE = "dlq_row_large" (Passing):
        "The relay is about to store or send a very large row. If it then runs out of memory, raise its limit.";
    DLQ_ROWS_FILTERED = "dlq_rows_filtered" (Passing): "The relay dropped deferred rows that its filters now exclude.";
    DLQ_ENTRY_CLEARED = "dlq_entry_cleared": "A deferred row has been sent, so its entry no longer has the payload.";
    DLQ_ROUTING_CHANGED = "dlq_routing_changed" (Lasting):
        "Parked rows were stored with other routing, so new rows may overtake them. Restore it, or replay or drop \
         them.";
    DLQ_TABLE_RENAMED = "dlq_table_renamed" (Lasting):
        "Open dead letters belong to a table name that no longer exists, so new rows may overtake them. Replay or \
         drop them.";
    ERASED_EVENTS_SKIPPED = "erased_events_skipped" (Passing):
        "A fill or backfill leaves out the events that `dlq erase` has removed.";
    DLQ_UNCHANGED = "dlq_unchanged": "The selected dead letters are already in the requested state.";
    DLQ_TIME_RANGE_EMPTY = "dlq_time_range_empty": "`--until` is not after `--since`.";
    DLQ_UNMARKED_IN_FRONT = "dlq_unmarked_in_front":
        "Earlier dead letters of its key block the selection. Replay or drop those.";
    DLQ_CHANGED_ORDER = "dlq_changed_order":
        "A row that moves to another key, or from one legal topic to another, can arrive after later events.";
    DLQ_DROPS_DEFERRED = "dlq_drops_deferred":
        "The selection of `dlq drop` includes deferred events, which would go out by themselves. Use `--state failed`.";
    DLQ_PARKED_FOLLOW = "dlq_parked_follow": "Parked rows will be sent once the selection is dropped.";
    DLQ_PARKED_REMAIN = "dlq_parked_remain": "Other dead letters of the key will stay in the DLQ.";
}
