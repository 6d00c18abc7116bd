//! The router's settings that Debezium's router does not have.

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

/// The router's settings that Debezium's router does not have.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Extensions {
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
    pub time_zone: Option<super::time_zone::TimeZone>,
    /// The column with a scheduled row's due time, which replaces an earlier record timestamp.
    pub due_column: Option<String>,
    /// In WAL mode, the column in which a writer would schedule a row for poll mode.
    pub wal_schedule_column: Option<String>,
    /// The values that are read from inside JSON columns. Each hides a column with its name.
    pub json_fields: Vec<super::json_field::JsonField>,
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
    pub filters: Vec<super::filter::Filter>,
    /// The body and the headers that the configuration defines.
    pub shape: super::shape::Shape,
    /// What happens to a route before the router's replacement gets it.
    pub route_mapping: super::topic::RouteMapping,
}
