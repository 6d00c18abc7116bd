//! How an outbox's rows become records.

use super::filter::Filter;
use super::json_field::JsonField;
use super::placement::Placement;
use super::shape::Shape;
use super::time_zone::TimeZone;
use super::topic::RouteMapping;
use crate::connect::expand::{EmptyArrayBehavior, FieldNameAdjustment, NullBehavior};

/// Debezium's default for `route.topic.regex`.
pub(super) const DEFAULT_REGEX: &str = "(?<routedByValue>.*)";

/// Everything that decides how a row becomes a record, apart from the converters.
///
/// [`from_pairs`](Self::from_pairs) sets the fields that name one of Debezium's options. A column's name can also be
/// that of a [JSON field](Self::json_fields).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Mapping {
    /// How to react when an outbox row is updated (`table.op.invalid.behavior`).
    pub on_update: InvalidOperation,
    /// The column for the `id` header (`table.field.event.id`).
    pub id_column: String,
    /// The column that becomes the key (`table.field.event.key`).
    pub key_column: String,
    /// Defined by Debezium but never read (`table.field.event.type`).
    pub unread_type_column: String,
    /// The column that becomes the value (`table.field.event.payload`).
    pub payload_column: String,
    /// The column that becomes the timestamp (`table.field.event.timestamp`). Defaults to the commit time.
    pub timestamp_column: Option<String>,
    /// Additional columns and where they go, in order (`table.fields.additional.placement`).
    pub placements: Vec<Placement>,
    /// What to do when an additional column does not exist (`table.field.additional.missing`).
    pub on_missing_placement: Missing,
    /// The column that holds the version of the envelope's schema (`table.field.event.schema.version`).
    pub schema_version_column: Option<String>,
    /// Whether a JSON payload is parsed into a struct (`table.expand.json.payload`).
    pub expands_payload: bool,
    /// How to treat nulls in an expanded payload (`table.json.payload.null.behavior`).
    pub expanded_nulls: NullBehavior,
    /// How to treat empty arrays in an expanded payload (`table.json.payload.empty.array.behavior`).
    pub expanded_empty_arrays: EmptyArrayBehavior,
    /// How names are adjusted in an expanded payload (`field.name.adjustment.mode`).
    pub expanded_names: FieldNameAdjustment,
    /// The column that selects the topic (`route.by.field`).
    pub route_column: String,
    /// The Java regular expression that the route column's value must match (`route.topic.regex`).
    pub route_regex: String,
    /// The Java replacement string that turns a match into the topic name (`route.topic.replacement`).
    pub topic_replacement: String,
    /// Whether an empty payload becomes a tombstone (`route.tombstone.on.empty.payload`).
    pub empty_payload_is_tombstone: bool,
    /// The column that holds the trace context (`tracing.span.context.field`).
    pub span_context_column: String,
    /// The name of the span (`tracing.operation.name`).
    pub span_name: String,
    /// Whether only rows with a context are traced (`tracing.with.context.field.only`).
    pub traces_only_with_context: bool,
    /// Where the events come from.
    pub input: Input,
    /// The column that holds a JSON object, each member of which becomes a header.
    pub headers_column: Option<String>,
    /// The column that holds a trace context, which becomes the headers `traceparent` and `tracestate`.
    pub trace_column: Option<String>,
    /// The name of the header that holds the name of the table's schema.
    pub schema_header: Option<String>,
    /// The regex and the replacement of a Kafka Connect `RegexRouter`, which renames the routed topic.
    pub regex_router: Option<(String, String)>,
    /// Whether a dead letter must never fall back to the whole row. If the table has no key, the event ID is the
    /// [reference](crate::dlq::Keep::Reference).
    pub requires_reference: bool,
    /// The zone in which a `timestamp` column gives the record timestamp. Without one, it is UTC.
    pub time_zone: Option<TimeZone>,
    /// The column with a scheduled row's due time, which replaces an earlier record timestamp.
    pub due_column: Option<String>,
    /// In WAL mode, the column in which a writer would schedule a row for poll mode.
    pub wal_schedule_column: Option<String>,
    /// Whether the file names that column, as opposed to leaving it at its default.
    pub names_schedule_column: bool,
    /// The columns that neither delay nor cancel a row, whatever their names suggest.
    pub ignored_columns: Vec<String>,
    /// The user's decision whether a trigger keeps a transaction from changing an event that it has inserted.
    pub refuses_early_updates: Option<bool>,
    /// The values that are read from inside JSON columns. Each hides a column with its name.
    pub json_fields: Vec<JsonField>,
    /// The names and values of the headers that every record gets.
    pub constant_headers: Vec<(String, String)>,
    /// Whether the records have no key.
    pub is_keyless: bool,
    /// The name of the outbox's function in the schema `walpost`, unless it is `enqueue`.
    pub enqueue_function: Option<String>,
    /// Whether the W3C baggage in the trace column becomes a header too.
    pub trace_baggage: bool,
    /// The column or JSON field that holds an event's type.
    pub type_column: String,
    /// Whether each record gets the [header](super::own_headers::TYPE_HEADER) with its event's type.
    pub has_type_header: bool,
    /// Whether rows are ordered and parked by their key alone.
    pub orders_across_topics: bool,
    /// Whether each record gets the [mark](super::own_headers::unique_id) of a unique event ID.
    pub id_is_unique: bool,
    /// The configured table, unless it is a pattern. The stream can use a former name.
    pub table: Option<crate::table::TableName>,
    /// Pairs of a router option and the key that messages name instead, because the user's file lacks the option.
    pub option_keys: Vec<(&'static str, &'static str)>,
    /// Only the rows that pass all these filters are published.
    pub filters: Vec<Filter>,
    /// The parts of a record that the configuration builds from templates.
    pub shape: Shape,
    /// What happens to a route before the router's replacement gets it.
    pub route_mapping: RouteMapping,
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
            input: Input::default(),
            headers_column: None,
            trace_column: None,
            schema_header: None,
            regex_router: None,
            requires_reference: false,
            time_zone: None,
            due_column: None,
            wal_schedule_column: None,
            names_schedule_column: false,
            ignored_columns: Vec::new(),
            refuses_early_updates: None,
            json_fields: Vec::new(),
            constant_headers: Vec::new(),
            is_keyless: false,
            enqueue_function: None,
            trace_baggage: false,
            type_column: String::new(),
            has_type_header: false,
            orders_across_topics: false,
            id_is_unique: false,
            table: None,
            option_keys: Vec::new(),
            filters: Vec::new(),
            shape: Shape::default(),
            route_mapping: RouteMapping::default(),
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

/// The kind of source that an outbox's events come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Input {
    /// Inserts into one table.
    #[default]
    Table,
    /// Inserts into every table that matches the outbox's name, in which `*` stands for any text.
    Pattern,
    /// Transactional logical decoding messages. See [`Outbox::name_for_messages`](super::outbox::Outbox).
    Messages,
}
