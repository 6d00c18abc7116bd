//! Turns an outbox row into a record, as Debezium's Outbox Event Router does.
//!
//! The router checks a row in Debezium's order (`EventRouterDelegate.apply`): payload column, timestamp, headers and
//! partition, value, key, topic. A row with several errors therefore reports the one that would fail Debezium's task.
//! The router also accepts some rows that Debezium fails on, if their meaning is unambiguous: a `timestamptz` as the
//! timestamp, or an integer as the route.
//!
//! The router changes a payload only if the configuration asks for it. Without a converter, the record's value is a
//! slice of the bytes that PostgreSQL sent. Unsupported options are rejected by name at startup, never ignored.
//!
//! The default path does not allocate per row: the parts of the record are slices of the frame, and header names and
//! topics are shared. A column that needs conversion costs more, because it is parsed into a [Connect
//! value](crate::connect) and then serialized by a [converter](crate::connect::convert).

pub mod adoption;
mod binding;
mod body;
mod checks;
mod column;
mod connector;
mod converted;
pub mod event;
mod extraction;
pub mod filter;
mod headers;
pub mod json_field;
mod mapping;
mod options;
mod order;
pub mod outbox;
pub mod own_headers;
mod placement;
pub(crate) mod row_fields;
mod schedule;
pub mod shape;
pub mod template;
pub mod time_zone;
pub mod topic;
pub mod transform;

use std::sync::Arc;

use bytes::BytesMut;

pub use self::binding::Binding;
use self::binding::{BodySource, KeySource, Placed, Route, Slot};
use self::body::EnvelopeParts;
use self::column::Column;
pub use self::connector::Connector;
use self::json_field::Source;
pub use self::mapping::{Input, InvalidOperation, Mapping, Missing};
pub use self::options::{EmptyArrayBehavior, FieldNameAdjustment, FormerName, NullBehavior};
pub use self::order::OrderScope;
pub use self::placement::{Placement, Target};
use self::template::Part;
use self::time_zone::TimeZone;
use self::topic::{Routes, TopicCache, uses_schema};
use self::transform::Transform;
use crate::codes;
use crate::connect::Value;
use crate::diagnostics::route_error::RouteError;
use crate::diagnostics::row_error::RowError;
use crate::dlq::{RowLayout, reference};
use crate::problem::Problem;
use crate::protocol::pgoutput::{Cell, Message, Relation};
use crate::record::{Header, Headers, Record};
use crate::router::event::Event;
use crate::table::TableName;
use crate::table::description::Description;
use crate::trace;
use crate::util::options::OptionError;

/// The router of one outbox.
#[derive(Debug, Clone)]
pub struct Router {
    mapping: Mapping,
    connector: Connector,
    routes: Arc<Routes>,
    transform: Option<Arc<dyn Transform>>,
}

impl Router {
    /// Creates a router with the default connector settings, which pass text through unchanged.
    ///
    /// # Errors
    /// Returns all invalid options at once.
    pub fn new(mapping: Mapping) -> Result<Self, Vec<OptionError>> {
        Self::of_connector(mapping, Connector::default())
    }

    /// Creates a router that uses the converters and names of `connector`.
    ///
    /// # Errors
    /// Returns all invalid options at once.
    pub fn of_connector(mapping: Mapping, connector: Connector) -> Result<Self, Vec<OptionError>> {
        let mut errors = empty_column_errors(&mapping);
        errors.extend(envelope_errors(&mapping, &connector));
        match Routes::new(&mapping) {
            Ok(routes) if errors.is_empty() => {
                Ok(Self { mapping, connector, routes: Arc::new(routes), transform: None })
            }
            Ok(_) => Err(errors),
            Err(error) => {
                errors.push(error);
                Err(errors)
            }
        }
    }

    /// Returns this router for one table that its pattern matches.
    #[must_use]
    pub fn for_one_table(&self) -> Self {
        let mut router = self.clone();
        router.mapping.input = Input::Table;
        router
    }

    /// Adds a filter.
    pub fn add_filter(&mut self, filter: filter::Filter) {
        self.mapping.filters.push(filter);
    }

    /// Returns the connector settings that the router uses.
    #[must_use]
    pub fn connector(&self) -> &Connector {
        &self.connector
    }

    /// Returns a warning if the options are accepted but will fail for some rows.
    #[must_use]
    pub fn warning(&self) -> Option<String> {
        self.routes.warning()
    }

    /// Returns how rows become records.
    #[must_use]
    pub fn mapping(&self) -> &Mapping {
        &self.mapping
    }

    /// Returns the columns that the table must have, without duplicates, in the order in which the router checks them.
    #[must_use]
    pub fn required_columns(&self) -> Vec<&str> {
        let mut names = self.required_names();
        names.extend(self.mapping.shape.names());
        let mut columns: Vec<&str> = names.into_iter().filter_map(|name| self.source(name).column()).collect();
        columns.extend(self.mapping.json_fields.iter().map(|field| field.column.as_str()));
        let mut seen = std::collections::BTreeSet::new();
        columns.retain(|column| seen.insert(*column));
        columns
    }

    /// Returns the columns and JSON fields that a row must have, apart from those of the shape.
    fn required_names(&self) -> Vec<&str> {
        let mapping = &self.mapping;
        let is_required = mapping.on_missing_placement == Missing::Error;
        let additional = mapping.placements.iter().filter(|_| is_required);
        let mut columns = vec![mapping.payload_column.as_str()];
        columns.extend(mapping.timestamp_column.as_deref());
        columns.push(&mapping.id_column);
        columns.extend(additional.map(|placement| placement.column.as_str()));
        columns.extend(self.mapping.headers_column.as_deref());
        columns.extend(self.mapping.trace_column.as_deref());
        columns.push(&mapping.key_column);
        let has_other_topic = self.routes.only_topic().is_some() || mapping.shape.topic.is_some();
        if !has_other_topic || !mapping.route_mapping.topics.is_empty() {
            columns.push(&mapping.route_column);
        }
        if self.mapping.has_type_header {
            columns.push(&self.mapping.type_column);
        }
        columns.extend(self.transform_columns(true));
        columns.extend(self.mapping.filters.iter().map(|filter| filter.name.as_str()));
        columns
    }

    /// Returns the columns that the router reads if they exist.
    pub fn optional_columns(&self) -> impl Iterator<Item = &str> {
        self.optional_names().filter_map(|name| self.source(name).column())
    }

    fn optional_names(&self) -> impl Iterator<Item = &str> {
        let placed = self.mapping.placements.iter().map(|placement| placement.column.as_str());
        let version = self.mapping.schema_version_column.as_deref();
        let names = placed.chain(version).chain(self.mapping.due_column.as_deref());
        names.chain(self.transform_columns(false))
    }

    /// Returns the topic if the options send every row to the same one.
    #[must_use]
    pub fn only_topic(&self) -> Option<&str> {
        if uses_schema(&self.mapping) {
            return None;
        }
        self.routes.only_topic().map(|topic| &**topic)
    }

    /// Returns the topics that the configuration names in full.
    pub fn named_topics(&self) -> impl Iterator<Item = &str> {
        let listed = self.mapping.route_mapping.topics.values().map(String::as_str);
        self.only_topic().into_iter().chain(listed)
    }

    /// Returns the text with which all topics start, which may be empty.
    #[must_use]
    pub fn topic_prefix(&self) -> &str {
        let Mapping { shape, regex_router, route_mapping, .. } = &self.mapping;
        if let Some([Part::Text(text), ..]) = shape.topic.as_ref().map(|template| &template.parts[..])
            && regex_router.is_none()
            && route_mapping.topics.is_empty()
        {
            return text;
        }
        if !self.routes.has_distinct_topics() {
            return "";
        }
        let replacement = &self.mapping.topic_replacement;
        replacement.split(['$', '\\']).next().unwrap_or_default()
    }

    /// Returns whether the value converter turns a JSON payload into a JSON string, or wraps it with its schema.
    #[must_use]
    pub fn wraps_json(&self) -> bool {
        let converter = &self.connector.value;
        converter.writes_schemas() || (converter.writes_json() && self.mapping.expansion().is_none())
    }

    /// Returns how the session must react to an UPDATE of an outbox row. DELETE and TRUNCATE are always ignored.
    #[must_use]
    pub fn on_update(&self) -> InvalidOperation {
        self.mapping.on_update
    }

    /// Resolves the configured column names against a relation.
    ///
    /// This never fails. A column missing from the relation becomes an error for each row, and `description` may be
    /// incomplete.
    #[must_use]
    pub fn bind(&self, relation: &Relation<'_>, description: &Description) -> Binding {
        Binding::new(self, relation, description)
    }

    /// Returns the row layout shared by all dead letters of this relation.
    ///
    /// Columns are matched by name only, so a row that cannot be converted still has a key.
    #[must_use]
    pub fn dead_letter_fields(&self, table: TableName, relation: &Relation<'_>) -> RowLayout {
        let position = |name: &str| relation.columns.iter().position(|column| column.name == name);
        let index_of = |name: &str| position(self.source(name).column()?);
        let id_name = &self.mapping.id_column;
        let id = index_of(id_name);
        let mut stored = relation.clone();
        if self.mapping.requires_reference {
            // A document that contains the ID may contain personal data too.
            let is_own_column = matches!(self.source(id_name), Source::Column(_));
            reference::ensure_key(&mut stored, if is_own_column { id } else { None });
        }
        let mut encoded = BytesMut::new();
        Message::Relation(stored).encode(&mut encoded);
        RowLayout {
            table,
            relation: encoded.freeze(),
            id,
            route: index_of(&self.mapping.route_column),
            key: index_of(&self.mapping.key_column),
        }
    }

    /// Builds the record for a row. `binding` must come from [`bind`](Self::bind) on this router, for the row's
    /// relation.
    ///
    /// # Errors
    /// A column is missing, a value is unusable, a filter excludes the row, or its schema is not available yet.
    #[inline]
    pub fn route(&self, binding: &mut Binding, event: &Event<'_>) -> Result<Record, RouteError> {
        match &binding.extractions {
            None => self.route_complete(binding, event),
            Some(extractions) => self.route_extended(&Arc::clone(extractions), binding, event),
        }
    }

    /// Routes a row that has a value for each column of the binding, including the appended ones.
    #[inline]
    fn route_complete(&self, binding: &mut Binding, event: &Event<'_>) -> Result<Record, RouteError> {
        if !binding.filters.is_empty() {
            filter::apply(&binding.filters, event)?;
        }
        let mut routed = match &self.transform {
            None => Self::record(binding, event),
            Some(transform) => self.route_transformed(&**transform, binding, event),
        };
        // The header `id` would not do, because a converter or a redaction rule can give two events the same one.
        if let Some((table, index)) = &binding.unique_id
            && let Some(Cell::Text(id @ [_, ..])) = event.cells.get(*index)
            && let Ok(record) = &mut routed
        {
            let name = format!("{}{table} {}", own_headers::UNIQUE_ID, id.escape_ascii());
            record.headers.push(Header { name: name.into(), value: None });
        }
        routed
    }

    /// Returns a row's topic, even if the rest of the row cannot be converted.
    pub(crate) fn topic_of_row(&self, binding: &mut Binding, event: &Event<'_>) -> Option<Arc<str>> {
        let Binding { extractions, route, topics, .. } = binding;
        let values = self.extracted_values(extractions.as_deref().unwrap_or_default(), event).ok()?;
        let event = Event { cells: &extraction::extended(event.cells, &values), ..*event };
        let (_, topic) = Self::route_and_topic(present(route).ok()?, topics, &event).ok()?;
        Some(topic)
    }

    #[inline]
    fn route_and_topic<'a>(
        route: &'a Route,
        topics: &mut TopicCache,
        event: &Event<'a>,
    ) -> Result<(&'a [u8], Arc<str>), RowError> {
        Ok(match route {
            Route::Column(column, routes) => {
                let route = column
                    .route(event)?
                    .ok_or_else(|| column.error(codes::ROUTE_NULL, "is NULL, so the row has no topic"))?;
                (route, routes.topic(route, topics).map_err(|problem| column.subject_of(problem))?)
            }
            Route::Fixed(topic) => (topic.as_bytes(), Arc::clone(topic)),
            Route::Joined(joined, column, routes) => {
                let route = column.as_ref().map_or(Ok(None), |column| column.route(event))?;
                let topic =
                    routes.joined_topic(route, || joined.required(event, codes::ROUTE_NULL, "topic"), topics)?;
                (route.unwrap_or_default(), topic)
            }
        })
    }

    /// Returns the caller's error type, because converting the result would copy the record.
    fn record<E: From<RowError>>(binding: &mut Binding, event: &Event<'_>) -> Result<Record, E> {
        if event.cells.len() != binding.width {
            let cells = event.cells.len();
            let Binding { width, table, .. } = binding;
            return Err(RowError::new(Problem::new(
                codes::ROW_WIDTH_MISMATCH,
                format!("the row has {cells} values, but {table} has {width} columns"),
            ))
            .into());
        }
        let Binding { body, timestamp, due, time_zone, context, placed, version, key, route, topics, .. } = binding;
        let body = body.as_mut().map_err(|error| error.clone())?;
        let mut column_ms = column_ms(timestamp.as_ref(), time_zone.as_ref(), event)?;
        if let (Some(written_ms), Some(due)) = (column_ms, due) {
            // A due time that is no valid timestamp, such as -infinity, means "at once".
            let due_ms = due.timestamp_ms(time_zone.as_ref(), event).unwrap_or_default();
            column_ms = due_ms.max(Some(written_ms));
        }
        let mut placements = Placements::default();
        for header in context.iter() {
            placements.headers.push(header.clone());
        }
        for placed in placed {
            placements.add(placed, event)?;
        }
        let version = match version {
            Some(slot) => present(slot)?.integer(event)?,
            None => None,
        };
        let Placements { headers, partition, fields } = placements;
        let key = match present(key)? {
            KeySource::Converted(column) => column.bytes(event)?,
            KeySource::Joined(joined) => joined.key(event)?,
        };
        let (route, topic) = Self::route_and_topic(present(route)?, topics, event)?;
        let value = match body {
            BodySource::Converted(body) if body.is_plain() => body.plain(event)?,
            BodySource::Converted(body) => body.structured(event, EnvelopeParts { fields, route, version })?,
            BodySource::Shaped(body) => body.bytes(event)?,
        };
        Ok(Record {
            identity: event.identity,
            topic,
            key,
            value,
            headers,
            // Default to the commit time, so that a duplicate has the same timestamp.
            timestamp_ms: column_ms.unwrap_or_else(|| event.commit_time.unix_millis()),
            is_dated_by_row: column_ms.is_some(),
            partition,
        })
    }
}

fn present<T>(slot: &Slot<T>) -> Result<&T, RowError> {
    slot.as_ref().map_err(Clone::clone)
}

/// Returns the value of the timestamp column, if one is configured and the row has a value in it.
fn column_ms(slot: Option<&Slot<Column>>, zone: Option<&TimeZone>, event: &Event<'_>) -> Result<Option<i64>, RowError> {
    match slot {
        Some(slot) => present(slot)?.timestamp_ms(zone, event),
        None => Ok(None),
    }
}

/// The headers, partition and envelope fields collected from one row.
#[derive(Default)]
struct Placements {
    headers: Headers,
    /// The last `partition` entry wins.
    partition: Option<i32>,
    /// The envelope's fields other than the payload.
    fields: Vec<Value>,
}

impl Placements {
    fn add(&mut self, placed: &Placed, event: &Event<'_>) -> Result<(), RowError> {
        match placed {
            Placed::Header(name, slot) => {
                self.headers.push(Header { name: Arc::clone(name), value: present(slot)?.bytes(event)? });
            }
            Placed::Headers { column, configured } => {
                headers::append(present(column)?, configured, event, &mut self.headers)?;
            }
            Placed::Type(name, slot) => {
                let value = present(slot)?.route(event)?.map(bytes::Bytes::copy_from_slice);
                self.headers.push(Header { name: Arc::clone(name), value });
            }
            Placed::Constant(header) => self.headers.push(header.clone()),
            Placed::Shaped(name, slot) => {
                if let Some(value) = present(slot)?.header(event)? {
                    self.headers.push(Header { name: Arc::clone(name), value: Some(value) });
                }
            }
            Placed::Trace(index) => {
                if let Some(Cell::Text(text)) = event.cells.get(*index) {
                    trace::add_headers(text, &mut self.headers);
                }
            }
            Placed::Baggage(index) => {
                if let Some(Cell::Text(text)) = event.cells.get(*index) {
                    trace::add_baggage(text, &mut self.headers);
                }
            }
            Placed::Partition(slot) => self.partition = present(slot)?.partition(event)?,
            Placed::Envelope(slot) => self.fields.push(present(slot)?.value(event)?),
        }
        Ok(())
    }
}

/// Returns an error for each option that must name a column but is empty.
fn empty_column_errors(mapping: &Mapping) -> Vec<OptionError> {
    let columns = [
        ("table.field.event.id", Some(&mapping.id_column)),
        ("table.field.event.key", Some(&mapping.key_column)),
        ("table.field.event.payload", Some(&mapping.payload_column)),
        ("table.field.event.timestamp", mapping.timestamp_column.as_ref()),
        ("route.by.field", Some(&mapping.route_column)),
    ];
    let empty = columns.into_iter().filter(|(_, column)| column.is_some_and(String::is_empty));
    empty.map(|(option, _)| OptionError::new(option, "the column name is empty")).collect()
}

/// Checks that the envelope can be built. Debezium accepts such options and then fails on every row
/// (`SchemaBuilder.field`).
fn envelope_errors(mapping: &Mapping, connector: &Connector) -> Vec<OptionError> {
    let error = |reason: String| OptionError::new("table.fields.additional.placement", reason);
    let mut errors = Vec::new();
    let mut names = std::collections::BTreeSet::from([body::PAYLOAD_FIELD]);
    for placement in &mapping.placements {
        if let Target::Envelope(name) = &placement.target
            && !names.insert(name)
        {
            errors.push(error(format!(
                "the envelope would have two fields named \"{name}\"; give column \"{}\" another alias, as in \
                 {}:envelope:alias",
                placement.column, placement.column
            )));
        }
    }
    if mapping.is_enveloped() && connector.value.writes_schemas() && connector.options.topic_prefix.is_none() {
        let reason = "the envelope's schema name starts with the connector's \"topic.prefix\", which is not set; \
                      set it in the same section as the converters";
        errors.push(error(reason.to_owned()));
    }
    errors
}

#[cfg(test)]
mod tests;
