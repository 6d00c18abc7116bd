//! The router's settings that Debezium's router does not have.

/// The kind of source that an outbox's events come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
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
#[non_exhaustive]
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
    /// Unstable. The zone in which a `timestamp` column gives the record timestamp. Without one, it is UTC.
    #[doc(hidden)]
    pub time_zone: Option<super::time_zone::TimeZone>,
    /// Unstable. The column with a scheduled row's due time, which replaces an earlier record timestamp.
    #[doc(hidden)]
    pub due_column: Option<String>,
    /// In WAL mode, the column in which a writer would schedule a row for poll mode.
    pub wal_schedule_column: Option<String>,
    /// Unstable. The values that are read from inside JSON columns. Each hides a column with its name.
    #[doc(hidden)]
    pub json_fields: Vec<super::json_field::JsonField>,
    /// Unstable. The names and values of the headers that every record gets.
    #[doc(hidden)]
    pub constant_headers: Vec<(String, String)>,
    /// Unstable. Whether the records have no key.
    #[doc(hidden)]
    pub is_keyless: bool,
    /// Unstable. The name of the outbox's function in the schema `walpost`, unless it is `enqueue`.
    #[doc(hidden)]
    pub enqueue_function: Option<String>,
    /// Unstable. Whether the W3C baggage in the trace column becomes a header too.
    #[doc(hidden)]
    pub trace_baggage: bool,
    /// Unstable. The column or JSON field that holds an event's type.
    #[doc(hidden)]
    pub type_column: String,
    /// Unstable. Whether each record gets the [header](super::own_headers::TYPE_HEADER) with its event's type.
    #[doc(hidden)]
    pub has_type_header: bool,
    /// Unstable. Whether rows are ordered and parked by their key alone.
    #[doc(hidden)]
    pub orders_across_topics: bool,
    /// Unstable. Whether each record gets the [mark](super::own_headers::unique_id) of a unique event ID.
    #[doc(hidden)]
    pub id_is_unique: bool,
    /// Unstable. The configured table, unless it is a pattern. The stream can use a former name.
    #[doc(hidden)]
    pub table: Option<crate::table::TableName>,
    /// Unstable. Pairs of a router option and the key that messages name instead, because the user's file lacks the option.
    #[doc(hidden)]
    pub option_keys: Vec<(&'static str, &'static str)>,
    /// Unstable. Only the rows that pass all these filters are published.
    #[doc(hidden)]
    pub filters: Vec<super::filter::Filter>,
    /// Unstable. The body and the headers that the configuration defines.
    #[doc(hidden)]
    pub shape: super::shape::Shape,
    /// Unstable. What happens to a route before the router's replacement gets it.
    #[doc(hidden)]
    pub route_mapping: super::topic::RouteMapping,
}
