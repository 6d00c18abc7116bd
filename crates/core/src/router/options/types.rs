//! The router's option values and their defaults.

use crate::connect::expand::{EmptyArrayBehavior, FieldNameAdjustment, NullBehavior};
use crate::router::placement::Placement;

/// Debezium's default for `route.topic.regex`.
pub(in crate::router) const DEFAULT_REGEX: &str = "(?<routedByValue>.*)";

/// The router's options. Each field has Debezium's option name with `_` for `.`; [`Mapping::known`] documents them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mapping {
    /// `table.op.invalid.behavior`: how to react when an outbox row is updated.
    pub on_update: InvalidOperation,
    /// `table.field.event.id`: the column for the `id` header.
    pub id_column: String,
    /// `table.field.event.key`: the column that becomes the key.
    pub key_column: String,
    /// `table.field.event.type`: defined by Debezium but never read.
    pub unread_type_column: String,
    /// `table.field.event.payload`: the column that becomes the value.
    pub payload_column: String,
    /// `table.field.event.timestamp`: the column that becomes the timestamp. Defaults to the commit time.
    pub timestamp_column: Option<String>,
    /// `table.fields.additional.placement`: additional columns and where they go, in order.
    pub placements: Vec<Placement>,
    /// `table.field.additional.missing`: what to do when an additional column does not exist.
    pub on_missing_placement: Missing,
    /// `table.field.event.schema.version`: the column that holds the version of the envelope's schema.
    pub schema_version_column: Option<String>,
    /// `table.expand.json.payload`: whether a JSON payload is parsed into a struct.
    pub expands_payload: bool,
    /// `table.json.payload.null.behavior`: how to treat nulls in an expanded payload.
    pub expanded_nulls: NullBehavior,
    /// `table.json.payload.empty.array.behavior`: how to treat empty arrays in an expanded payload.
    pub expanded_empty_arrays: EmptyArrayBehavior,
    /// `field.name.adjustment.mode`: how names are adjusted in an expanded payload.
    pub expanded_names: FieldNameAdjustment,
    /// `route.by.field`: the column that selects the topic.
    pub route_column: String,
    /// `route.topic.regex`: the Java regular expression that the route column's value must match.
    pub route_regex: String,
    /// `route.topic.replacement`: the Java replacement string that turns a match into the topic name.
    pub topic_replacement: String,
    /// `route.tombstone.on.empty.payload`: whether an empty payload becomes a tombstone.
    pub empty_payload_is_tombstone: bool,
    /// `tracing.span.context.field`: the column that holds the trace context.
    pub span_context_column: String,
    /// `tracing.operation.name`: the name of the span.
    pub span_name: String,
    /// `tracing.with.context.field.only`: whether only rows with a context are traced.
    pub traces_only_with_context: bool,
}

impl Default for Mapping {
    fn default() -> Self {
        Self {
            on_update: InvalidOperation::Warn,
            id_column: "id".to_owned(),
            key_column: "aggregateid".to_owned(),
            unread_type_column: "type".to_owned(),
            payload_column: "payload".to_owned(),
            timestamp_column: None,
            placements: Vec::new(),
            on_missing_placement: Missing::Error,
            schema_version_column: None,
            expands_payload: false,
            expanded_nulls: NullBehavior::Ignore,
            expanded_empty_arrays: EmptyArrayBehavior::Ignore,
            expanded_names: FieldNameAdjustment::None,
            route_column: "aggregatetype".to_owned(),
            route_regex: DEFAULT_REGEX.to_owned(),
            topic_replacement: "outbox.event.${routedByValue}".to_owned(),
            empty_payload_is_tombstone: false,
            span_context_column: "tracingspancontext".to_owned(),
            span_name: "debezium-read".to_owned(),
            traces_only_with_context: true,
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
