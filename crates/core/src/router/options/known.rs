//! The name, default, documentation and parser of each router option.

use crate::connect::expand::{EmptyArrayBehavior, FieldNameAdjustment, NullBehavior};
use crate::router::mapping::{DEFAULT_REGEX, InvalidOperation, Mapping, Missing};
use crate::router::placement::Placement;
use crate::util::options::{KnownOption, boolean, word};

/// Every option, in the order of Debezium's documentation.
pub(super) static KNOWN: &[KnownOption<Mapping>] = &[
    KnownOption {
        name: "table.op.invalid.behavior",
        kind: "warn | error | fatal",
        default: Some("warn"),
        doc: "How to react when an outbox row is updated: log a warning, log an error, or stop the relay. Updates are \
              never published. walpost sees them only if the publication includes updates, which the one created by \
              `walpost init` does not. Deletes and truncations are always ignored.",
        set: |options, value| word(value, INVALID_OPERATIONS).map(|to| options.on_update = to),
    },
    KnownOption {
        name: "table.field.event.id",
        kind: "column",
        default: Some("id"),
        doc: "The column for the `id` header, which always comes first. NULL produces a header with a null value.",
        set: |options, value| column(value).map(|to| options.id_column = to),
    },
    KnownOption {
        name: "table.field.event.key",
        kind: "column",
        default: Some("aggregateid"),
        doc: "The column for the record's key. NULL produces a record without a key.",
        set: |options, value| column(value).map(|to| options.key_column = to),
    },
    KnownOption {
        name: "table.field.event.type",
        kind: "column",
        default: Some("type"),
        doc: "Debezium defines this option but never reads it. To publish the event type, list its column in \
              `table.fields.additional.placement`.",
        set: |options, value| column(value).map(|to| options.unread_type_column = to),
    },
    KnownOption {
        name: "table.field.event.payload",
        kind: "column",
        default: Some("payload"),
        doc: "The column whose bytes become the record's value. NULL produces a tombstone.",
        set: |options, value| column(value).map(|to| options.payload_column = to),
    },
    KnownOption {
        name: "table.field.event.timestamp",
        kind: "column",
        default: None,
        doc: "The column for the record's timestamp: `timestamp`, `timestamptz`, or an integer in milliseconds since \
              1970. If the option is unset or the value is NULL, walpost uses the commit time, so that a duplicate has \
              the same timestamp. (Debezium uses the processing time, and accepts only `timestamp` columns.)",
        set: |options, value| column(value).map(|to| options.timestamp_column = Some(to)),
    },
    KnownOption {
        name: "table.fields.additional.placement",
        kind: "list of column:header|partition|envelope[:alias]",
        default: None,
        doc: "A comma-separated list of additional columns and where to put them. `header` adds a header; headers keep \
              this order and may repeat. `partition` uses an integer column as the partition number; the last entry \
              wins, and NULL lets the producer choose. `envelope` makes the value a struct of `payload` and these \
              columns.",
        set: |options, value| Placement::parse_list(value).map(|to| options.placements = to),
    },
    KnownOption {
        name: "table.field.additional.missing",
        kind: "error | ignore",
        default: Some("error"),
        doc: "What to do when the table lacks a column listed in `table.fields.additional.placement`: fail the row, or \
              publish the record without that column. Up to Debezium 3.5, this option was named \
              `table.fields.additional.error.on.missing` (`true` for `error`, `false` for `ignore`). walpost still \
              accepts that name.",
        set: |options, value| word(value, MISSING).map(|to| options.on_missing_placement = to),
    },
    KnownOption {
        name: "table.field.event.schema.version",
        kind: "column",
        default: None,
        doc: "An integer column that holds the version of the envelope's schema, for converters that write schemas. It \
              is ignored unless a column has the `envelope` placement.",
        set: |options, value| column(value).map(|to| options.schema_version_column = Some(to)),
    },
    KnownOption {
        name: "table.expand.json.payload",
        kind: "boolean",
        default: Some("false"),
        doc: "Whether to parse a text payload that starts with `{` or `[` into a struct before converting it. \
              `JsonConverter` then writes it as nested JSON, reformatted by its own rules. Without this option, JSON \
              passes through byte for byte.",
        set: |options, value| boolean(value).map(|to| options.expands_payload = to),
    },
    KnownOption {
        name: "table.json.payload.null.behavior",
        kind: "ignore | optional_bytes",
        default: Some("ignore"),
        doc: "How to treat nulls in an expanded payload.",
        set: |options, value| word(value, NULLS).map(|to| options.expanded_nulls = to),
    },
    KnownOption {
        name: "table.json.payload.empty.array.behavior",
        kind: "ignore | optional_string",
        default: Some("ignore"),
        doc: "How to treat empty arrays in an expanded payload (Debezium 3.7 and later).",
        set: |options, value| word(value, EMPTY_ARRAYS).map(|to| options.expanded_empty_arrays = to),
    },
    KnownOption {
        name: "field.name.adjustment.mode",
        kind: "none | avro | avro_unicode",
        default: Some("none"),
        doc: "How to adjust the field names in an expanded payload.",
        set: |options, value| word(value, ADJUSTMENTS).map(|to| options.expanded_names = to),
    },
    KnownOption {
        name: "route.by.field",
        kind: "column",
        default: Some("aggregatetype"),
        doc: "The column that selects the topic. A row with NULL in this column cannot be published.",
        set: |options, value| column(value).map(|to| options.route_column = to),
    },
    KnownOption {
        name: "route.topic.regex",
        kind: "Java regular expression",
        default: Some(DEFAULT_REGEX),
        doc: "The pattern that the whole value of `route.by.field` must match. A value that does not match is used as \
              the topic name unchanged.",
        set: |options, value| trimmed(value, "pattern").map(|to| options.route_regex = to),
    },
    KnownOption {
        name: "route.topic.replacement",
        kind: "Java replacement string",
        default: Some("outbox.event.${routedByValue}"),
        doc: "The replacement that produces the topic name. If the whole value matches `route.topic.regex`, the first \
              match in it is replaced. That is a second search, so it can match less than the whole value: `Or|Order` \
              finds `Or` in `Order` and leaves `der`.",
        set: |options, value| trimmed(value, "topic").map(|to| options.topic_replacement = to),
    },
    KnownOption {
        name: "route.tombstone.on.empty.payload",
        kind: "boolean",
        default: Some("false"),
        doc: "Whether an empty or whitespace-only payload becomes a tombstone. An empty `bytea` does not count as \
              empty. NULL becomes a tombstone, except that an `envelope` placement gives an envelope with a null \
              payload unless this is set.",
        set: |options, value| boolean(value).map(|to| options.empty_payload_is_tombstone = to),
    },
    KnownOption {
        name: "tracing.span.context.field",
        kind: "column",
        default: Some("tracingspancontext"),
        doc: "The column in which Debezium finds the trace context. walpost reads only `outbox.trace_column`, which \
              the importer sets from this option.",
        set: |options, value| column(value).map(|to| options.span_context_column = to),
    },
    KnownOption {
        name: "tracing.operation.name",
        kind: "string",
        default: Some("debezium-read"),
        doc: "The name of the span for publishing an event. The first outbox with a `trace_column` decides.",
        set: |options, value| {
            options.span_name = value.to_owned();
            Ok(())
        },
    },
    KnownOption {
        name: "tracing.with.context.field.only",
        kind: "boolean",
        default: Some("true"),
        doc: "Whether to trace only rows that have a trace context. walpost always behaves as with `true`. \
              (Debezium documents `false` as the default but uses `true`.)",
        set: |options, value| boolean(value).map(|to| options.traces_only_with_context = to),
    },
];

const INVALID_OPERATIONS: &[(&str, InvalidOperation)] =
    &[("warn", InvalidOperation::Warn), ("error", InvalidOperation::Error), ("fatal", InvalidOperation::Fatal)];
const MISSING: &[(&str, Missing)] = &[("error", Missing::Error), ("ignore", Missing::Ignore)];
const NULLS: &[(&str, NullBehavior)] =
    &[("ignore", NullBehavior::Ignore), ("optional_bytes", NullBehavior::OptionalBytes)];
const EMPTY_ARRAYS: &[(&str, EmptyArrayBehavior)] =
    &[("ignore", EmptyArrayBehavior::Ignore), ("optional_string", EmptyArrayBehavior::OptionalString)];
const ADJUSTMENTS: &[(&str, FieldNameAdjustment)] = &[
    ("none", FieldNameAdjustment::None),
    ("avro", FieldNameAdjustment::Avro),
    ("avro_unicode", FieldNameAdjustment::AvroUnicode),
];

/// Parses a column name. It is not trimmed, because PostgreSQL allows any character in a name.
fn column(value: &str) -> Result<String, String> {
    if value.is_empty() { Err("the column name is empty".to_owned()) } else { Ok(value.to_owned()) }
}

/// Trims characters up to U+0020, as Kafka does for the options of its `RegexRouter`, and rejects an empty result.
fn trimmed(value: &str, what: &str) -> Result<String, String> {
    let value = value.trim_matches(|ch: char| ch <= ' ');
    if value.is_empty() { Err(format!("cannot route with an empty {what}")) } else { Ok(value.to_owned()) }
}
