//! Resolves the configured column names against a relation once, so that rows need no lookup by name.

mod shaped;

use std::cell::RefCell;
use std::fmt::Write as _;
use std::sync::Arc;

use self::shaped::ShapeBinder;
use super::Router;
use super::body::{Body, EnvelopeField};
use super::checks::ValueChecks;
use super::column::Column;
use super::connector::Connector;
use super::converted::ConvertedColumn;
use super::event::Event;
use super::extraction::Extraction;
use super::filter::{BoundFilter, Filter};
use super::mapping::{Mapping, Missing};
use super::placement::Target;
use super::schedule::Schedule;
use super::shape::{Joined, ShapedBody};
use super::time_zone::TimeZone;
use super::topic::{Routes, TopicCache, uses_schema};
use super::transform::{AttributeColumns, Columns};
use crate::codes;
use crate::connect::column::{ColumnType, TextForm};
use crate::connect::convert::Converter;
use crate::connect::postgres_text::{Kind, oid};
use crate::diagnostics::row_error::RowError;
use crate::problem::Problem;
use crate::problem::hint::Hint;
use crate::protocol::pgoutput::{self, Relation};
use crate::record::Header;
use crate::table::TableName;
use crate::table::description::Description;
use crate::time::Timestamp;

/// Maps each role (key, payload, route and so on) to a column of one relation, and caches topics. Valid until the
/// server sends a new definition of the relation.
///
/// A missing column or an unsuitable type does not fail the binding, because the table may be altered while the stream
/// runs. It fails each row instead. [`errors`](Self::errors) reports these errors in advance.
#[derive(Debug)]
pub struct Binding {
    pub(super) table: Arc<str>,
    pub(super) width: usize,
    /// The sources of the columns that are appended to each row, if there are any.
    pub(super) extractions: Option<Arc<[Extraction]>>,
    pub(super) filters: Vec<BoundFilter>,
    pub(super) body: Slot<BodySource>,
    pub(super) timestamp: Option<Slot<Column>>,
    /// The column with a scheduled row's due time, if the relation has it.
    pub(super) due: Option<Column>,
    /// In WAL mode, the column in which a writer schedules a row, if the relation has it.
    schedule: Option<Schedule>,
    pub(super) time_zone: Option<TimeZone>,
    /// The `__debezium.context.*` headers, which are the same for every row.
    pub(super) context: Vec<Header>,
    /// The `id` header, then the additional columns in configured order.
    pub(super) placed: Vec<Placed>,
    /// If event IDs are unique, the outbox and the index of its ID column.
    pub(super) unique_id: Option<(TableName, usize)>,
    /// The column that holds the version of the envelope's schema.
    pub(super) version: Option<Slot<Column>>,
    pub(super) key: Slot<KeySource>,
    pub(super) route: Slot<Route>,
    /// The error of the key or the route, if the table no longer has a column for it.
    pub(crate) lost_order_column: Option<RowError>,
    /// The columns of the router's transform, if it has one.
    pub(super) attributes: Option<Arc<Slot<AttributeColumns>>>,
    pub(super) topics: TopicCache,
    pub(crate) checks: ValueChecks,
}

/// A resolved role, or the error that every row will get.
pub(super) type Slot<T> = Result<T, RowError>;

/// How a row's value is built.
#[derive(Debug)]
pub(super) enum BodySource {
    /// From the payload, as in Debezium.
    Converted(Box<Body>),
    Shaped(Box<ShapedBody>),
}

/// How a row's key is built.
#[derive(Debug)]
pub(super) enum KeySource {
    /// From the key column, as in Debezium.
    Converted(ConvertedColumn),
    Joined(Joined),
}

/// How a row's topic is chosen.
#[derive(Debug)]
pub(super) enum Route {
    Column(Column, Arc<Routes>),
    /// The topic is fixed, and the relation has no route column.
    Fixed(Arc<str>),
    /// The topic joins columns. The route column is there if `[outbox.topics]` lists routes.
    Joined(Joined, Option<Column>, Arc<Routes>),
}

/// A source of headers, of the partition or of an envelope field.
#[derive(Debug)]
pub(super) enum Placed {
    Header(Arc<str>, Slot<ConvertedColumn>),
    /// A JSON object of headers, and the names of the other headers, which its members cannot have.
    Headers {
        column: Slot<Column>,
        configured: Vec<Arc<str>>,
    },
    /// The event's type, which no converter changes.
    Type(Arc<str>, Slot<Column>),
    Constant(Header),
    /// A header of `[outbox.headers]`, which NULL leaves out.
    Shaped(Arc<str>, Slot<Joined>),
    /// The index of the column with a trace context.
    Trace(usize),
    /// The index of the trace column, if its baggage is passed on.
    Baggage(usize),
    Partition(Slot<Column>),
    Envelope(Slot<EnvelopeField>),
}

/// Returns the names of the headers that the configuration sets, apart from `id`.
fn header_names(placed: &[Placed], context: &[Header]) -> Vec<Arc<str>> {
    let mut names = Vec::from_iter(context.iter().map(|header| Arc::clone(&header.name)));
    for placed in placed {
        match placed {
            Placed::Header(name, _) if &**name == "id" => {}
            Placed::Header(name, _) | Placed::Type(name, _) | Placed::Shaped(name, _) => names.push(Arc::clone(name)),
            Placed::Constant(header) => names.push(Arc::clone(&header.name)),
            _ => {}
        }
    }
    names
}

impl Binding {
    /// Fails if a row is scheduled for the future, because WAL mode cannot wait. `seen_at` is a time that the database
    /// has reached.
    #[inline]
    pub(crate) fn reject_scheduled(&self, event: &Event<'_>, seen_at: Timestamp) -> Result<(), RowError> {
        match &self.schedule {
            Some(schedule) => schedule.check(self.time_zone.as_ref(), event, seen_at),
            None => Ok(()),
        }
    }

    pub(super) fn new(router: &Router, relation: &Relation<'_>, description: &Description) -> Self {
        let finder = Finder::new(relation, description, router);
        if !router.appends_columns() {
            return Self::of_columns(router, relation, description, &finder);
        }
        let mut appended = Vec::new();
        let mut extractions = Vec::new();
        if router.mapping.is_keyless {
            appended.push(router.mapping.key_column.as_str());
            extractions.push(Extraction::Null);
        }
        for field in &router.mapping.json_fields {
            appended.push(&field.name);
            if router.is_only_in_shape(&field.name) {
                extractions.push(Extraction::Null);
            } else {
                extractions.push(Extraction::Json(finder.typed(&field.column, Role::DOCUMENT), field.clone()));
            }
        }
        let Relation { id, namespace, name, replica_identity, .. } = *relation;
        let columns = relation.columns.iter().map(|column| pgoutput::Column { ..*column }).collect();
        let mut extended = Relation { id, namespace, name, replica_identity, columns };
        for hidden in extended.columns.iter_mut().filter(|column| appended.contains(&column.name)) {
            hidden.name = "";
        }
        let text_column = |name| pgoutput::Column { flags: 0, name, type_id: oid::TEXT, type_modifier: -1 };
        extended.columns.extend(appended.iter().copied().map(text_column));
        let mut description = description.clone();
        description.columns.retain(|column| !appended.contains(&column.name.as_str()));
        Self { extractions: Some(extractions.into()), ..Self::of_columns(router, &extended, &description, &finder) }
    }

    /// `documents` finds the table's own columns, without the appended ones.
    fn of_columns(
        router: &Router,
        relation: &Relation<'_>,
        description: &Description,
        documents: &Finder<'_, '_>,
    ) -> Self {
        let Router { mapping, connector, transform, .. } = router;
        let finder = Finder::new(relation, description, router);
        let mut placed = vec![Placed::Header(Arc::from("id"), finder.header(&mapping.id_column, Role::ID))];
        placed.extend(finder.additional(mapping));
        let place_of_members = placed.len();
        placed.extend(mapping.schema_header.iter().map(|name| {
            Placed::Constant(Header { name: Arc::from(name.as_str()), value: Some(finder.schema.to_owned().into()) })
        }));
        for (name, value) in &mapping.constant_headers {
            placed.push(Placed::Constant(Header { name: Arc::from(name.as_str()), value: Some(value.clone().into()) }));
        }
        let shape = ShapeBinder { router, finder: &finder, documents };
        placed.extend(shape.headers());
        if mapping.has_type_header {
            let column = finder.find(&mapping.type_column, Role::EVENT_TYPE).map(|(column, _)| column);
            placed.push(Placed::Type(Arc::from(super::own_headers::TYPE_HEADER), column));
        }
        if let Some(name) = &mapping.headers_column {
            let configured = header_names(&placed, &connector.context);
            placed.insert(place_of_members, Placed::Headers { column: finder.typed(name, Role::HEADERS), configured });
        }
        // No row fails because of its trace context, so only the startup checks report a missing column.
        let is_trace = |name: &str| mapping.trace_column.as_deref() == Some(name);
        let trace = relation.columns.iter().position(|column| is_trace(column.name));
        placed.extend(trace.map(Placed::Trace));
        if mapping.trace_baggage {
            placed.extend(trace.map(Placed::Baggage));
        }
        let fields = placed.iter().filter_map(|placed| match placed {
            Placed::Envelope(Ok(field)) => Some(field),
            _ => None,
        });
        let body = match &mapping.shape.body {
            Some(members) => shape.body(members).map(|body| BodySource::Shaped(Box::new(body))),
            None => finder.body(mapping, fields).map(|body| BodySource::Converted(Box::new(body))),
        };
        let is_enveloped = mapping.is_enveloped();
        let version = if is_enveloped { mapping.schema_version_column.as_ref() } else { None };
        let streamed = || TableName { schema: relation.namespace.to_owned(), table: relation.name.to_owned() };
        let id = relation.columns.iter().position(|column| column.name == mapping.id_column);
        let unique_id = match id {
            Some(id) if mapping.id_is_unique => Some((mapping.table.clone().unwrap_or_else(streamed), id)),
            _ => None,
        };
        let schedule = mapping.wal_schedule_column.as_ref().filter(|name| !mapping.ignored_columns.contains(name));
        let schedule = schedule.and_then(|name| finder.typed(name, Role::TIMESTAMP).ok());
        let key = shape.key();
        let route = shape.route();
        let order_errors = [key.as_ref().err(), route.as_ref().err()];
        let lost_order_column = finder.lost_columns.take().into_iter().find(|lost| order_errors.contains(&Some(lost)));
        Self {
            lost_order_column,
            unique_id,
            width: relation.columns.len(),
            extractions: None,
            filters: mapping.filters.iter().map(|filter| finder.filter(filter)).collect(),
            body,
            timestamp: mapping.timestamp_column.as_ref().map(|name| finder.typed(name, Role::TIMESTAMP)),
            due: mapping.due_column.as_ref().and_then(|name| finder.typed(name, Role::TIMESTAMP).ok()),
            schedule: schedule.map(|column| Schedule { column, described_at: description.read_at }),
            time_zone: mapping.time_zone.clone(),
            version: version.map(|name| finder.typed(name, Role::VERSION)),
            key,
            route,
            attributes: transform.as_ref().map(|transform| Arc::new(finder.attributes(mapping, transform.columns()))),
            context: connector.context.clone(),
            topics: TopicCache::default(),
            checks: ValueChecks::new(mapping, connector, relation, description),
            table: Arc::clone(&finder.table),
            placed,
        }
    }

    /// Returns the errors that every row of this relation will get, in the order in which the router checks a row.
    /// There are none if the table matches the options.
    pub fn errors(&self) -> impl Iterator<Item = &RowError> {
        let placed = self.placed.iter().filter_map(Placed::error);
        let first = [self.body.as_ref().err(), error_of(self.timestamp.as_ref())];
        let last = [error_of(self.version.as_ref()), self.key.as_ref().err(), self.route.as_ref().err()];
        // The transform reads the ID and the payload too, and would repeat their errors.
        let is_new =
            |error: &&RowError| self.body.is_ok() && self.placed.first().and_then(Placed::error) != Some(error);
        let attributes = error_of(self.attributes.as_deref()).filter(is_new);
        let extractions = self.extractions.as_deref().unwrap_or_default().iter();
        let documents = extractions.filter_map(|extraction| match extraction {
            Extraction::Json(column, _) => column.as_ref().err(),
            Extraction::Null => None,
        });
        let filters = self.filters.iter().filter_map(|filter| filter.column.as_ref().err());
        let record = first.into_iter().flatten().chain(placed).chain(last.into_iter().flatten());
        documents.chain(filters).chain(record).chain(attributes)
    }

    /// Returns the one of the [errors](Self::errors) that is about the key.
    #[must_use]
    pub fn key_error(&self) -> Option<&RowError> {
        self.key.as_ref().err()
    }

    /// Returns the names of the columns whose value the row's record does not preserve.
    pub fn lossy_columns<'a>(
        &'a self,
        event: &super::event::Event<'a>,
    ) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        self.checks.lossy_columns(event.cells, event.frame)
    }
}

fn error_of<T>(slot: Option<&Slot<T>>) -> Option<&RowError> {
    slot.and_then(|slot| slot.as_ref().err())
}

impl Placed {
    fn error(&self) -> Option<&RowError> {
        match self {
            Self::Header(_, slot) => slot.as_ref().err(),
            Self::Headers { column: slot, .. } | Self::Type(_, slot) | Self::Partition(slot) => slot.as_ref().err(),
            Self::Constant(_) | Self::Trace(_) | Self::Baggage(_) => None,
            Self::Shaped(_, slot) => slot.as_ref().err(),
            Self::Envelope(slot) => slot.as_ref().err(),
        }
    }
}

/// What a column is used for, and the option that selects it. Both appear in error messages.
#[derive(Clone, Copy)]
struct Role {
    option: &'static str,
    purpose: &'static str,
}

impl Role {
    const PAYLOAD: Self = Self { option: "table.field.event.payload", purpose: "the value" };
    const ID: Self = Self { option: "table.field.event.id", purpose: "the \"id\" header" };
    const KEY: Self = Self { option: "table.field.event.key", purpose: "the key" };
    const HEADER: Self = Self { option: PLACEMENT, purpose: "a header" };
    const ENVELOPE: Self = Self { option: PLACEMENT, purpose: "an envelope field" };
    const EVENT_TYPE: Self = Self { option: "outbox.type_column", purpose: "the event's type" };
    const FILTER: Self = Self { option: "route.by.field or outbox.type_column", purpose: "a filter" };
    const CONTRACT: Self = Self { option: "outbox.contract.version_column", purpose: "the schema version" };
    const TIMESTAMP: TypedRole = TypedRole {
        role: Self { option: "table.field.event.timestamp", purpose: "the timestamp" },
        accepts: |kind, _| kind.is_integer() || matches!(kind, Kind::Timestamp | Kind::Timestamptz),
        accepted: "timestamp, timestamptz, or milliseconds as smallint, integer or bigint",
    };
    const PARTITION: TypedRole = TypedRole {
        role: Self { option: PLACEMENT, purpose: "the partition" },
        accepts: |kind, _| kind.is_integer(),
        accepted: "smallint, integer or bigint",
    };
    const VERSION: TypedRole = TypedRole {
        role: Self { option: "table.field.event.schema.version", purpose: "the schema version" },
        accepts: |kind, _| kind.is_integer(),
        accepted: "smallint, integer or bigint",
    };
    const HEADERS: TypedRole = TypedRole {
        role: Self { option: "headers_column", purpose: "the headers" },
        accepts: |kind, _| matches!(kind, Kind::Json | Kind::Jsonb | Kind::Text),
        accepted: "json, jsonb or text",
    };
    const DOCUMENT: TypedRole = TypedRole {
        role: Self { option: "outbox.json_fields", purpose: "a JSON document" },
        accepts: |kind, _| matches!(kind, Kind::Json | Kind::Jsonb | Kind::Text | Kind::Bytea),
        accepted: "json, jsonb, text or bytea",
    };
    const ROUTE: TypedRole = TypedRole {
        role: Self { option: "route.by.field", purpose: "the topic" },
        accepts: |kind, form| form != TextForm::Other || kind == Kind::Boolean,
        accepted: "text-like types, uuid, integers or boolean",
    };
}

/// A role that accepts only certain column types.
#[derive(Clone, Copy)]
struct TypedRole {
    role: Role,
    accepts: fn(Kind, TextForm) -> bool,
    accepted: &'static str,
}

const PLACEMENT: &str = "table.fields.additional.placement";

/// Looks up the columns of a relation by name.
struct Finder<'r, 'a> {
    relation: &'r Relation<'a>,
    description: &'r Description,
    connector: &'r Connector,
    option_keys: &'r [(&'static str, &'static str)],
    /// The relation's schema. The server sends an empty name for `pg_catalog`.
    schema: &'r str,
    table: Arc<str>,
    /// The errors for the columns that both the relation and the present table lack.
    lost_columns: RefCell<Vec<RowError>>,
}

impl<'r, 'a> Finder<'r, 'a> {
    fn new(relation: &'r Relation<'a>, description: &'r Description, router: &'r Router) -> Self {
        let schema = if relation.namespace.is_empty() { "pg_catalog" } else { relation.namespace };
        let table = TableName { schema: schema.to_owned(), table: relation.name.to_owned() };
        let option_keys = &router.mapping.option_keys;
        Self {
            relation,
            description,
            connector: &router.connector,
            option_keys,
            schema,
            table: table.to_string().into(),
            lost_columns: RefCell::default(),
        }
    }

    /// Returns the name under which the user's file has an option, or would have it.
    fn key_of(&self, option: &'static str) -> &'static str {
        self.option_keys.iter().find(|(known, _)| *known == option).map_or(option, |(_, key)| key)
    }

    /// Returns the named column and its type.
    fn find(&self, name: &str, role: Role) -> Slot<(Column, ColumnType)> {
        let found = self.relation.columns.iter().enumerate().find(|(_, column)| column.name == name);
        let Some((index, column)) = found else { return Err(self.missing(name, role)) };
        let kind = Kind::of(self.description.base_of(column.type_id));
        let column_type = ColumnType::new(column, self.description, &self.connector.options);
        let column_type = column_type.keeping_null(!self.connector.replaces_null);
        Ok((Column { index, name: Arc::from(name), table: Arc::clone(&self.table), kind }, column_type))
    }

    fn converted(&self, name: &str, role: Role, converter: &Converter) -> Slot<ConvertedColumn> {
        let (column, column_type) = self.find(name, role)?;
        ConvertedColumn::new(column, column_type, converter)
            .map_err(|(column, reason)| self.unusable(&column.name, role, &reason))
    }

    fn header(&self, name: &str, role: Role) -> Slot<ConvertedColumn> {
        self.converted(name, role, &self.connector.header)
    }

    fn typed(&self, name: &str, TypedRole { role, accepts, accepted }: TypedRole) -> Slot<Column> {
        let (column, column_type) = self.find(name, role)?;
        if accepts(column.kind, column_type.text_form()) {
            return Ok(column);
        }
        Err(self.unusable(name, role, &format!("expected {accepted}, found {}", column.kind)))
    }

    fn route(&self, mapping: &Mapping, routes: &Arc<Routes>) -> Slot<Route> {
        let routes = match uses_schema(mapping) {
            false => Arc::clone(routes),
            true => Arc::new(routes.for_schema(mapping, self.schema).map_err(|error| {
                RowError::new(
                    Problem::new(codes::TOPIC_NAME_INVALID, format!("{} has no valid topic", self.table))
                        .cause(error.reason),
                )
            })?),
        };
        let name = &mapping.route_column;
        match routes.only_topic() {
            Some(topic) if !self.has(name) => Ok(Route::Fixed(Arc::clone(topic))),
            _ => Ok(Route::Column(self.typed(name, Role::ROUTE)?, routes)),
        }
    }

    fn attributes(&self, mapping: &Mapping, columns: Columns<'_>) -> Slot<AttributeColumns> {
        let find = |name: &str, role| self.find(name, role).map(|(column, _)| column);
        let if_present = |column: Option<(&str, bool)>, role| {
            let column = column.filter(|(name, is_required)| *is_required || self.has(name));
            column.map(|(name, _)| find(name, role)).transpose()
        };
        Ok(AttributeColumns {
            payload: find(&mapping.payload_column, Role::PAYLOAD)?,
            id: find(&mapping.id_column, Role::ID)?,
            event_type: if_present(columns.event_type, Role::EVENT_TYPE)?,
            version: if_present(columns.version, Role::CONTRACT)?,
        })
    }

    fn filter(&self, filter: &Filter) -> BoundFilter {
        let column = if filter.checks_type {
            self.filtered_column(filter)
        } else {
            self.find(&filter.name, Role::FILTER).map(|(column, _)| column)
        };
        BoundFilter { filter: filter.clone(), column }
    }

    /// Refuses a filter that would miss rows because of how a value is spelled, as with 1.0 and 1.00.
    fn filtered_column(&self, filter: &Filter) -> Slot<Column> {
        let option = if filter.includes { "outbox.include" } else { "outbox.exclude" };
        let role = Role { option, ..Role::FILTER };
        let column = self.typed(&filter.name, TypedRole { role, ..Role::ROUTE })?;
        match filter.misspelling(column.kind) {
            Some(reason) => Err(self.unusable(&filter.name, role, &reason)),
            None => Ok(column),
        }
    }

    fn has(&self, name: &str) -> bool {
        self.relation.columns.iter().any(|column| column.name == name)
    }

    fn body<'f>(&self, mapping: &Mapping, fields: impl Iterator<Item = &'f EnvelopeField>) -> Slot<Body> {
        let name = &mapping.payload_column;
        let (column, column_type) = self.find(name, Role::PAYLOAD)?;
        let fields = if mapping.is_enveloped() { Some(fields.map(EnvelopeField::schema).collect()) } else { None };
        let names = (self.schema, self.relation.name);
        Body::new(mapping, self.connector, names, (column, column_type), fields)
            .map_err(|reason| self.unusable(name, Role::PAYLOAD, &reason))
    }

    fn envelope(&self, name: &str, alias: &Arc<str>) -> Slot<EnvelopeField> {
        let (column, column_type) = self.find(name, Role::ENVELOPE)?;
        Ok(EnvelopeField::new(column, column_type, Arc::clone(alias)))
    }

    fn unusable(&self, name: &str, role: Role, reason: &str) -> RowError {
        let option = self.key_of(role.option);
        let purpose = role.purpose;
        RowError::new(
            Problem::new(
                codes::COLUMN_TYPE_UNUSABLE,
                format!("cannot use column \"{name}\" of {} as {purpose} (option \"{option}\")", self.table),
            )
            .cause(reason),
        )
    }

    fn missing(&self, name: &str, role: Role) -> RowError {
        // Checks bind the table as it is now, and give it no OID.
        if self.relation.id != 0 && self.description.column(name).is_some() {
            return self.missing_from_row(name, role);
        }
        let mut cause = format!("option \"{}\" needs it as {}", self.key_of(role.option), role.purpose);
        for (index, column) in self.relation.columns.iter().enumerate() {
            let separator = if index == 0 { ", but the published columns are" } else { "," };
            // Writing to a String cannot fail.
            let _ = write!(cause, "{separator} \"{}\"", column.name);
        }
        let what = format!("column \"{name}\" is missing from table {}", self.table);
        let error = RowError::new(Problem::new(codes::COLUMN_MISSING, what).cause(cause));
        self.lost_columns.borrow_mut().push(error.clone());
        error
    }

    /// Explains a column that the table has, and the stream did not send.
    fn missing_from_row(&self, name: &str, Role { option, purpose }: Role) -> RowError {
        let what = format!(
            "column \"{name}\" of {} was added or renamed after this row was written, or was not published",
            self.table
        );
        let mut cause = format!("option \"{}\" needs it as {purpose}", self.key_of(option));
        let mut hint = Hint::default();
        if option == PLACEMENT {
            hint =
                Hint::new("to send such rows without the column, set \"table.field.additional.missing\" = \"ignore\"");
        } else if [Role::KEY.option, Role::ROUTE.role.option].contains(&option) {
            cause += ". Later events of its key do not wait for it";
        }
        let replay =
            Hint::new("to send the row as it is now, run: ").walpost("dlq replay --reason column_missing --changed");
        RowError::new(Problem::new(codes::COLUMN_MISSING, what).cause(cause).hint(hint.also(replay)))
    }

    fn additional(&self, mapping: &Mapping) -> Vec<Placed> {
        let is_required = mapping.on_missing_placement == Missing::Error;
        let placements = mapping.placements.iter();
        let placed = placements.filter(|placement| is_required || self.has(&placement.column));
        placed
            .map(|placement| match &placement.target {
                Target::Header(name) => Placed::Header(Arc::clone(name), self.header(&placement.column, Role::HEADER)),
                Target::Partition => Placed::Partition(self.typed(&placement.column, Role::PARTITION)),
                Target::Envelope(alias) => Placed::Envelope(self.envelope(&placement.column, alias)),
            })
            .collect()
    }
}
