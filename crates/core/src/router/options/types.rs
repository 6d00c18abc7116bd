//! The router's option values and their defaults.

use crate::connect::expand::{EmptyArrayBehavior, FieldNameAdjustment, NullBehavior};
use crate::router::placement::Placement;

/// Debezium's default for `route.topic.regex`.
pub(in crate::router) const DEFAULT_REGEX: &str = "(?<routedByValue>.*)";

/// The router's options. Each field has Debezium's option name with `_` for `.`; [`Options::known`] documents them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Options {
    /// `table.op.invalid.behavior`: how to react when an outbox row is updated.
    pub table_op_invalid_behavior: InvalidOperation,
    /// `table.field.event.id`: the column for the `id` header.
    pub table_field_event_id: String,
    /// `table.field.event.key`: the column that becomes the key.
    pub table_field_event_key: String,
    /// `table.field.event.type`: defined by Debezium but never read.
    pub table_field_event_type: String,
    /// `table.field.event.payload`: the column that becomes the value.
    pub table_field_event_payload: String,
    /// `table.field.event.timestamp`: the column that becomes the timestamp. Defaults to the commit time.
    pub table_field_event_timestamp: Option<String>,
    /// `table.fields.additional.placement`: additional columns and where they go, in order.
    pub table_fields_additional_placement: Vec<Placement>,
    /// `table.field.additional.missing`: what to do when an additional column does not exist.
    pub table_field_additional_missing: Missing,
    /// `table.field.event.schema.version`: the column that holds the version of the envelope's schema.
    pub table_field_event_schema_version: Option<String>,
    /// `table.expand.json.payload`: whether a JSON payload is parsed into a struct.
    pub table_expand_json_payload: bool,
    /// `table.json.payload.null.behavior`: how to treat nulls in an expanded payload.
    pub table_json_payload_null_behavior: NullBehavior,
    /// `table.json.payload.empty.array.behavior`: how to treat empty arrays in an expanded payload.
    pub table_json_payload_empty_array_behavior: EmptyArrayBehavior,
    /// `field.name.adjustment.mode`: how names are adjusted in an expanded payload.
    pub field_name_adjustment_mode: FieldNameAdjustment,
    /// `route.by.field`: the column that selects the topic.
    pub route_by_field: String,
    /// `route.topic.regex`: the Java regular expression that the route column's value must match.
    pub route_topic_regex: String,
    /// `route.topic.replacement`: the Java replacement string that turns a match into the topic name.
    pub route_topic_replacement: String,
    /// `route.tombstone.on.empty.payload`: whether an empty payload becomes a tombstone.
    pub route_tombstone_on_empty_payload: bool,
    /// `tracing.span.context.field`: the column that holds the trace context.
    pub tracing_span_context_field: String,
    /// `tracing.operation.name`: the name of the span.
    pub tracing_operation_name: String,
    /// `tracing.with.context.field.only`: whether only rows with a context are traced.
    pub tracing_with_context_field_only: bool,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            table_op_invalid_behavior: InvalidOperation::Warn,
            table_field_event_id: "id".to_owned(),
            table_field_event_key: "aggregateid".to_owned(),
            table_field_event_type: "type".to_owned(),
            table_field_event_payload: "payload".to_owned(),
            table_field_event_timestamp: None,
            table_fields_additional_placement: Vec::new(),
            table_field_additional_missing: Missing::Error,
            table_field_event_schema_version: None,
            table_expand_json_payload: false,
            table_json_payload_null_behavior: NullBehavior::Ignore,
            table_json_payload_empty_array_behavior: EmptyArrayBehavior::Ignore,
            field_name_adjustment_mode: FieldNameAdjustment::None,
            route_by_field: "aggregatetype".to_owned(),
            route_topic_regex: DEFAULT_REGEX.to_owned(),
            route_topic_replacement: "outbox.event.${routedByValue}".to_owned(),
            route_tombstone_on_empty_payload: false,
            tracing_span_context_field: "tracingspancontext".to_owned(),
            tracing_operation_name: "debezium-read".to_owned(),
            tracing_with_context_field_only: true,
        }
    }
}

/// How to react when an outbox row is updated. Updates are never published, and deletes are always ignored.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum InvalidOperation {
    /// Log a warning.
    #[default]
    Warn,
    /// Log an error.
    Error,
    /// Stop the relay.
    Fatal,
}

/// What to do when an additional column does not exist.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Missing {
    /// Fail the row.
    #[default]
    Error,
    /// Publish the record without the column.
    Ignore,
}
