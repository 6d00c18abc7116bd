//! The codes for rows that cannot become records.

use super::Advice;
use crate::severity::Severity;

section! {
    ROWS_AND_RECORDS_SECTION: "Rows and records",
    "These codes usually appear as the reason of a dead letter. Correct the row, the router options or the topic, \
     then [replay it](dead-letters.md#replay).";

    ROW_UNPUBLISHABLE = "row_unpublishable":
        "A row cannot be published, and the relay is set to stop. Fix the cause, or [skip the \
         transaction](repair.md#skip-or-recover-a-transaction).";
    ROW_DEAD_LETTERED = "row_dead_lettered" (Passing): "A row was moved to the DLQ.";
    ROW_WIDTH_MISMATCH = "row_width_mismatch": "A row's width differs from its table's.";
    ROW_FILTERED = "row_filtered": "A filter now excludes a dead letter's row. Drop it, or change the filter.";
    FILTER_VALUE_SIMILAR = "filter_value_similar" (Lasting):
        "Rows have a value that differs from one in a filter only in case or padding. List that spelling too.";
    ROWS_UNCLAIMED = "rows_unclaimed" (Lasting):
        "Several relays have include lists, and rows have a value that is in none. Add it to one.";
    ROW_SCHEDULED = "row_scheduled":
        "WAL mode cannot wait for a row's `not_before`. Replay the dead letter at that time, or use poll mode.";
    OUTBOX_ROWS_DELETED = "outbox_rows_deleted":
        "Rows are deleted from the outbox. The stream has them, but a fill would not.";
    ROWS_FILTERED = "rows_filtered": "The [filters](outboxes.md#filters) exclude rows, which this relay never publishes.";
    KEY_NULL = "key_null": "A column that `key` joins is NULL.";
    ROUTE_NULL = "route_null": "The route column, or another that `topic` joins, is NULL.";
    ROUTE_UNLISTED = "route_unlisted": "`[outbox.topics]` does not list the row's route. Add it, or set `topic`.";
    ROUTE_REGEX_FAILED = "route_regex_failed": "`route.topic.regex` or its replacement failed on a value.";
    VALUE_MISSING = "value_missing": "A column's value did not arrive as text.";
    VALUE_UNREADABLE = "value_unreadable": "A column's value cannot be parsed or represented.";
    VALUE_UNCONVERTIBLE = "value_unconvertible": "The converter cannot write a column's value.";
    VALUE_LOST = "value_lost" (Lasting):
        "The record was published with a null, default or altered value, because Debezium's format cannot represent \
         the original. Choose another mode under `[outbox.connect]`.";
    RECORD_TOO_LARGE = "record_too_large":
        "The record exceeds the topic's `max.message.bytes` or `segment.bytes`. [Raise \
         it](runbook.md#a-row-is-too-large).";
    RECORD_EXCEEDS_PRODUCER_LIMIT = "record_exceeds_producer_limit":
        "The record exceeds the producer's `message.max.bytes`. [Raise it](runbook.md#a-row-is-too-large).";
    RECORD_INVALID = "record_invalid": "The broker rejected the record's content. A compacted topic needs a key.";
    RECORD_PARTITION_MISSING = "record_partition_missing": "The row names a partition that does not exist.";
    RECORD_PARTITION_NEGATIVE = "record_partition_negative": "The row names a negative partition.";
    RECORD_TIMESTAMP_NEGATIVE = "record_timestamp_negative": "The record's timestamp is before 1970.";
    RECORD_TIMESTAMP_INFINITE = "record_timestamp_infinite": "The record's timestamp is infinite.";
    RECORD_TIMESTAMP_REFUSED = "record_timestamp_refused":
        "The record's timestamp is outside the topic's limits. Raise them, or correct the clocks.",
        Advice::cause(Severity::Error, "A topic rejects the timestamps", "delivery-is-held",
            "Raise the topic's `message.timestamp.before.max.ms` for an old backlog. Otherwise correct the clocks.");
    JSON_FIELD_INVALID = "json_field_invalid":
        "The column of a JSON field is not valid JSON, or has an object or array where a single value is needed.";
    JSON_FIELD_MISSING = "json_field_missing": "The JSON field for the payload or the ID has no value.";
    HEADERS_INVALID = "headers_invalid":
        "The value of `headers_column` is neither a JSON object nor a list of keys and values, or has too many members.";
    MESSAGE_INVALID = "message_invalid": "A logical message is not a JSON object, or lacks a required member.";
    MESSAGE_NOT_TRANSACTIONAL = "message_not_transactional":
        "A logical message may have been rolled back. Pass `true` as the first argument of `pg_logical_emit_message`.";
}

section! {
    CONTRACTS_AND_REDACTION_SECTION: "Contracts and redaction",
    "See [Event contracts](contracts.md) and [Personal data](personal-data.md).";

    CONTRACT_VIOLATED = "contract_violated":
        "The payload violates its JSON Schema. Correct the row or the schema, and replay the dead letter.";
    CONTRACT_MISSING = "contract_missing": "The contract directory has no schema for the event's type and version.";
    CONTRACT_INVALID = "contract_invalid":
        "A file in the contract directory is not a valid schema or has a mistyped keyword, or a `$ref` leaves the \
         directory. Or its references expand beyond a limit.";
    CONTRACT_TOO_COMPLEX = "contract_too_complex":
        "Two schemas combine too many alternatives to be compared. Simplify them, or review the change yourself.";
    CONTRACT_UNREADABLE = "contract_unreadable":
        "The contract directory cannot be read, exceeds a limit, or has a link that leaves it.";
    CONTRACT_UNUSED = "contract_unused" (Lasting): "A file has no version in its name, and no schema refers to it.";
    CONTRACT_REMOVED = "contract_removed": "A released schema was deleted.";
    CONTRACT_FIELD_REMOVED = "contract_field_removed": "A new schema lacks a field of the old one.";
    CONTRACT_FIELD_RETYPED = "contract_field_retyped": "A field has another type in the new schema.";
    CONTRACT_FIELD_REQUIRED = "contract_field_required":
        "A new schema requires a field that the old one did not require.";
    CONTRACT_FIELD_OPTIONAL = "contract_field_optional": "A new schema no longer requires a field.";
    PAYLOAD_NOT_JSON = "payload_not_json":
        "A payload that must be validated, redacted, encoded or embedded in a body is not valid JSON. `merge_payload` \
         needs an object.";
    PAYLOAD_TOO_LARGE = "payload_too_large":
        "Such a payload exceeds [a limit](contracts.md#limits) on its size or nesting.";
    REDACTION_FAILED = "redaction_failed": "The payload has another shape than a rule's path expects.";
    REDACTION_STOPPED = "redaction_stopped" (Lasting):
        "A rule no longer matches a type of event. If the value was renamed, it goes out in plain text: add a rule.";
    REDACTION_INCOMPLETE = "redaction_incomplete" (Lasting):
        "The rules do not apply to an envelope column, or to a table that has its own `[[outbox]]`.";
    KEY_FILE_INVALID = "key_file_invalid":
        "A key file does not hold 32 bytes as base64 or hex, or its name is not a valid key ID.";
    EVENT_ATTRIBUTE_MISSING = "event_attribute_missing":
        "The event has no ID or type, which a CloudEvent or the subject's name needs.";
    REGISTRY_UNAVAILABLE = "registry_unavailable" (Lasting):
        "The schema registry is unreachable or rejected a request. Events without a cached schema are held.",
        Advice::cause(Severity::Error, "The schema registry is unavailable", "delivery-is-held",
            "Check the registry, and the URL and credentials under `[outbox.registry]`. The relay then resumes by \
             itself.");
    SCHEMA_NOT_REGISTERED = "schema_not_registered" (Lasting):
        "The registry does not have the subject or the pinned version. Register it.",
        Advice::cause(Severity::Error, "A subject has no usable schema", "delivery-is-held",
            "Register a schema for the subject. The relay then resumes by itself.");
    SCHEMA_UNUSABLE = "schema_unusable" (Lasting):
        "walpost cannot compile or apply the registered schema. Register another.",
        Advice::cause(Severity::Error, "A subject has no usable schema", "delivery-is-held",
            "Register a schema for the subject. The relay then resumes by itself.");
    SCHEMA_MISMATCH = "schema_mismatch": "The payload does not fit the registered schema.";
    SCHEMA_AMBIGUOUS = "schema_ambiguous":
        "The event could be one of several records or messages. Name it exactly, by its type or `record_name`.";
    SCHEMA_RECORD_GUESSED = "schema_record_guessed" (Lasting):
        "The event names no record or message of its schema, so the relay chose one. Check it, and set `record_name`.";
    SCHEMA_LOADED = "schema_loaded":
        "The relay has loaded a subject's schema for the first time, in a new version, or after a failure.";
}
