//! Writes the sections of the file in order.

use toml_writer::ToTomlValue as _;
use walpost_core::connect::postgres_text::Kind;

use walpost_postgres::objects::outboxes::REFERENCE_COLUMNS;
use walpost_postgres::poll::Options;

use super::choice::sql_name;
use super::draft::{Draft, listed};
use super::facts::Facts;
use super::library::Library;
use super::mapping::{Mapping, Remarks};
use super::state::{self, State};
use super::{NewLayout, NewSink, backfill, guess, poll, topic};
use crate::config::time_zone;
use crate::operations::checking::questions;
use crate::operations::rows::tables::{is_timestamp, usual_time_column};

/// What the command line and the server ask of the file.
#[expect(clippy::struct_excessive_bools, reason = "they are flags")]
pub(super) struct Request<'a> {
    /// The URL without its passwords.
    pub(super) url: &'a str,
    /// The schema of a new outbox.
    pub(super) schema: &'a str,
    pub(super) slot: Slot,
    pub(super) has_password: bool,
    pub(super) with_backfill: bool,
    pub(super) is_polling: bool,
    /// Whether the destination has deduplication IDs.
    pub(super) deduplicates: bool,
    /// Whether the destination needs a request for each key, and takes many events without one in each.
    pub(super) is_slowed_by_keys: bool,
    /// Whether the destination calls its topics subjects.
    pub(super) has_subjects: bool,
}

/// The slot of a relay in WAL mode. Its name must be unique on the server.
pub(super) enum Slot {
    Default,
    /// Another database has the default slot.
    BesideOtherDatabase(String),
    /// Another outbox of this database has the default publication, so this name is also that of a new publication.
    BesideOtherRelay(String),
}

/// An outbox table, and what its columns are for.
pub(super) struct Outbox<'a> {
    pub(super) facts: &'a Facts,
    pub(super) library: Option<&'a Library>,
    pub(super) mapping: Mapping,
    pub(super) state: Option<State>,
    pub(super) remarks: Remarks,
}

impl<'a> Outbox<'a> {
    pub(super) fn new(facts: &'a Facts, library: Option<&'a Library>, request: &Request<'_>) -> Self {
        let mut remarks = Remarks::default();
        let known = library.and_then(|library| library.mapping(facts, request.is_polling, &mut remarks));
        let mut mapping = known.unwrap_or_else(|| guess::mapping(facts, request, &mut remarks));
        topic::fit(&mut mapping, facts, &mut remarks);
        Self { facts, library, mapping, state: state::find(facts, library), remarks }
    }

    /// Returns the zone of the columns that hold local time, unless there is none. It is a guess, except for a library.
    pub(super) fn zone(&self) -> Option<&str> {
        let facts = self.facts;
        let is_local = |column: &&str| facts.kind(column) == Some(Kind::Timestamp);
        let column = usual_time_column(&facts.table).filter(is_local).or(facts.columns().find(is_local))?;
        let default_zone = facts.default_zone.as_deref().unwrap_or("UTC");
        let default = facts.description(column).and_then(|column| column.default.as_ref());
        let converts_to_utc = default.is_some_and(|default| default.to_lowercase().contains("'utc'"));
        let of_library = self.library.and_then(|library| library.time_zone.as_deref());
        Some(of_library.unwrap_or(if converts_to_utc { "UTC" } else { default_zone }))
    }

    pub(super) fn time_column(&self) -> Option<&str> {
        self.mapping.time.as_deref().or(usual_time_column(&self.facts.table))
    }

    /// Returns the column that orders the existing rows.
    pub(super) fn order_column(&self) -> Option<&str> {
        let integer_key = self.facts.primary_key().filter(|key| self.facts.is_integer(key));
        let own_id = self.facts.is_integer(Options::OWN_ID).then_some(Options::OWN_ID);
        let number = own_id.or(self.facts.serial.as_deref()).or(integer_key);
        self.mapping.order_by.as_deref().or(number).or(self.time_column())
    }

    /// Returns the columns that seem to delay or cancel a row, and to which the file gives no meaning.
    fn doubtful_columns(&self, request: &Request<'_>) -> Vec<&str> {
        let mut columns = questions::doubtful_columns(&self.facts.table, request.is_polling);
        let is_status =
            |name: &str| request.is_polling && self.state.as_ref().is_some_and(|state| state.column == name);
        let is_read = |name: &str| self.mapping.columns().chain(self.time_column()).any(|read| read == name);
        columns.retain(|name| !is_status(name) && !is_read(name));
        columns
    }

    /// Returns the columns that the file makes walpost neither read nor write.
    pub(super) fn unused_columns(&self, request: &Request<'_>) -> Vec<&str> {
        let mut used: Vec<&str> = self.mapping.columns().chain(self.time_column()).collect();
        if self.mapping.layout.is_some() {
            used.extend(REFERENCE_COLUMNS);
        }
        used.push(Options::OWN_ID);
        used.extend(poll::own_due_column(self.facts));
        if request.is_polling || request.with_backfill {
            used.extend(self.state.as_ref().map(|state| state.column.as_str()));
        }
        if request.is_polling {
            used.extend(self.facts.serial.as_deref().into_iter().chain(poll::sent_at(self)));
            used.extend(poll::OWN_COLUMNS.into_iter().filter(|name| poll::is_usable(self.facts, name)));
        } else if request.with_backfill {
            used.extend(self.order_column());
        }
        self.facts.table.columns.iter().map(|column| column.name.as_str()).filter(|name| !used.contains(name)).collect()
    }
}

/// Writes all sections before the sink. `question` asks which of the existing rows are published.
pub(super) fn write(request: &Request<'_>, outbox: &Outbox<'_>, question: Option<&str>) -> Draft {
    let mut draft = source(request);
    outbox_keys(&mut draft, outbox, request);
    router(&mut draft, &outbox.mapping);
    if request.is_polling {
        poll::write(&mut draft, outbox, question);
    } else if request.with_backfill {
        backfill::write(&mut draft, outbox, question);
    }
    retention(&mut draft);
    draft
}

/// Describes the table that `init --with-outbox` creates.
pub(super) fn starter(request: &Request<'_>, chosen: Option<NewLayout>) -> Draft {
    let default = if request.is_polling { NewLayout::Walpost } else { NewLayout::Debezium };
    let layout = chosen.unwrap_or(default);
    let (name, columns) = match layout {
        NewLayout::Debezium => ("debezium", "aggregatetype, aggregateid, type"),
        NewLayout::Walpost => ("walpost", "aggregate_type, aggregate_id, event_type"),
    };
    let mut draft = source(request);
    draft.section("[[outbox]]", "`walpost init --with-outbox` creates this table.");
    draft.key("table", &walpost_import::tables::sql_name([request.schema, "outbox"]));
    if chosen.is_some() {
        draft.key("layout", name);
    }
    draft.comment("An event of the aggregate type order goes to the topic outbox.event.order, unless you set topic.");
    if layout == NewLayout::Debezium {
        draft.key("type_header", "eventType");
    }
    unique_id(&mut draft, request);
    draft.comment("To write an event, run:");
    draft.comment(&format!("INSERT INTO outbox ({columns}, payload) VALUES ('order', '42', 'OrderPlaced', '{{}}');"));
    if layout == NewLayout::Walpost && request.is_polling {
        poll::due_column(&mut draft, "due_at");
    }
    retention(&mut draft);
    draft
}

fn unique_id(draft: &mut Draft, request: &Request<'_>) {
    if request.deduplicates {
        draft.comment("No event ID is used twice, so the destination can recognize every duplicate.");
        draft.raw("id_is_unique = true");
    }
}

fn retention(draft: &mut Draft) {
    draft.raw("");
    draft.comment("Published rows stay in the table. To let the relay remove the old ones, uncomment these lines.");
    draft.comment("[retention]");
    draft.comment("older_than = \"7d\"");
}

pub(super) fn sink(draft: &mut Draft, sink: &NewSink, is_new_outbox: bool) {
    draft.section("[sink]", "");
    match sink {
        NewSink::Kafka(brokers) => {
            draft.key("type", "kafka");
            draft.section("[sink.kafka]", "");
            draft.key("\"bootstrap.servers\"", brokers);
        }
        NewSink::Stdout if is_new_outbox => draft.key("type", "stdout"),
        NewSink::Stdout => {
            let text = "the stdout sink consumes the events. They count as published, and a later sink does not get \
                        them. To watch events without consuming them, run `walpost tail`.";
            draft.decide("sink", text);
            draft.key("type", "stdout");
        }
        NewSink::Other(kind) => destination(draft, kind),
    }
}

/// The required keys come from variables, because an example address could receive real events.
fn destination(draft: &mut Draft, kind: &walpost_sink::Kind) {
    draft.key("type", kind.name);
    draft.section(kind.header, "");
    draft.comment("The commented keys are optional. Their values are examples, not defaults.");
    for key in kind.keys() {
        let example = format!("{} = {}", key.name, key.samples[0]);
        if key.is_required {
            let variable = format!("{}_{}", kind.name, key.name).to_uppercase();
            draft.check(&format!("set {variable}, or write the value here, as in {example}"));
            draft.raw(&format!("{} = \"${{{variable}}}\"", key.name));
        } else {
            if kind.recommended_keys.contains(&key.name) {
                draft.check(&format!("{}: {}", key.name, key.doc.join(" ")));
            }
            draft.comment(&example);
        }
    }
}

fn source(request: &Request<'_>) -> Draft {
    let mut draft = Draft::default();
    draft.section("[source]", "");
    if request.is_polling {
        draft.key("mode", "poll");
    }
    if request.has_password {
        draft.comment("Passwords are left out; set PGPASSWORD, or password_file here.");
    }
    draft.key("url", request.url);
    match &request.slot {
        _ if request.is_polling => {}
        Slot::Default => {}
        Slot::BesideOtherDatabase(name) => {
            draft.comment(
                "Another database has the default slot. Two relays on one host also need their own http.listen.",
            );
            draft.key("slot", name);
        }
        Slot::BesideOtherRelay(name) => {
            draft.check(
                "another table has the default slot and publication, so this file is for a second relay. On the same \
                 host, it needs its own http.listen. For one relay, add the [[outbox]] below to the other file instead.",
            );
            draft.key("slot", name);
            draft.key("publication", name);
        }
    }
    draft
}

fn outbox_keys(draft: &mut Draft, outbox: &Outbox<'_>, request: &Request<'_>) {
    let Outbox { facts, mapping, remarks, .. } = outbox;
    let comment = match outbox.library {
        Some(library) => format!("This is the outbox table of {}. See `walpost man --read libraries`.", library.name),
        None => "These columns are guessed from their names, types and values.".to_owned(),
    };
    draft.section("[[outbox]]", &comment);
    draft.key("table", &sql_name(&facts.name));
    if let Some(layout) = &mapping.layout {
        draft.key("layout", layout);
    } else {
        draft.comment("With this layout, the router needs only the columns that this file names, in either mode.");
        draft.key("layout", "debezium");
    }
    for check in &remarks.checks {
        draft.check(check);
    }
    let unused = outbox.unused_columns(request);
    if !unused.is_empty() {
        draft.check(&format!("walpost does not use these columns: {}.", listed(unused)));
    }
    for (subject, text) in &remarks.decisions {
        draft.decide(subject, text);
    }
    draft.key("topic", &mapping.topic);
    required_column(draft, facts, "id", mapping.id.as_deref());
    if mapping.id.as_ref().is_some_and(|id| facts.unique_uuids.contains(id)) {
        unique_id(draft, request);
    }
    required_column(draft, facts, "payload", mapping.payload.as_deref());
    if mapping.key.is_none() {
        draft.comment("Records have no key, so they have no order.");
        draft.raw("has_key = false");
    }
    let columns = [
        ("key_column", &mapping.key),
        ("route_column", &mapping.route),
        ("type_column", &mapping.event_type),
        ("type_header", &mapping.type_header),
        ("headers_column", &mapping.headers),
        ("trace_column", &mapping.trace),
        ("time_column", &mapping.time),
    ];
    for (key, column) in columns {
        if let Some(column) = column {
            draft.key(key, column);
        }
    }
    zone(draft, outbox);
    ignored_columns(draft, outbox, request);
    if facts.is_updated && !request.is_polling {
        let text = "rows are updated, and WAL mode publishes each as it was inserted. With \"refuse\", a trigger fails a \
                    transaction that changes an event that it has inserted. With \"allow\", its first values go out.";
        draft.decide("updates", text);
        draft.key("updates_before_commit", "refuse");
    }
    if !mapping.json_fields.is_empty() {
        draft.section("[outbox.json_fields]", "");
        for (name, path) in &mapping.json_fields {
            draft.key(name, path);
        }
    }
}

/// Writes the key `time_zone`, if the table has a column that may hold local time.
fn zone(draft: &mut Draft, outbox: &Outbox<'_>) {
    let Some(name) = outbox.zone() else { return };
    let Some(zone) = time_zone::find(name) else {
        return draft.decide("time_zone", "the database is not on UTC. Set time_zone to the IANA name of its zone.");
    };
    let text = "the timestamp columns have no zone. Name the one in which the application writes them.";
    if outbox.library.is_some_and(|library| library.time_zone.is_some()) {
        draft.comment("The library writes the timestamp columns in this zone.");
    } else if outbox.facts.kind("next_attempt_at") == Some(Kind::Timestamp) {
        draft.decide("time_zone", text);
    } else {
        draft.check(text);
    }
    draft.key("time_zone", zone.name());
}

/// Asks about the columns that seem to delay or cancel a row, and proposes that they do not.
fn ignored_columns(draft: &mut Draft, outbox: &Outbox<'_>, request: &Request<'_>) {
    let columns = outbox.doubtful_columns(request);
    if columns.is_empty() {
        return;
    }
    let mut text = format!(
        "with the line below, each row is published at once, even if {} would delay or cancel it.",
        listed(columns.clone())
    );
    if let Some(time) = columns.iter().find(|name| is_timestamp(&outbox.facts.table, name)) {
        let mode = if request.is_polling { "" } else { "use poll mode, and " };
        text += &format!(" To let a row wait for its time, {mode}set next_attempt_at = {time:?} under [poll.columns].");
    }
    draft.decide("ignored_columns", &text);
    draft.raw(&format!("ignored_columns = {}", columns.to_toml_value()));
}

/// Writes the options that have no plain key.
fn router(draft: &mut Draft, mapping: &Mapping) {
    if mapping.route_regex.is_some() || !mapping.placement.is_empty() {
        draft.section("[outbox.router]", "");
    }
    if let Some(regex) = &mapping.route_regex {
        draft.option("route.topic.regex", regex);
    }
    if !mapping.placement.is_empty() {
        draft.option("table.fields.additional.placement", &mapping.placement.join(","));
    }
    if let Some((regex, replacement)) = &mapping.rename {
        draft.section("[outbox.regex_router]", "Replaces a character that Kafka does not allow in a topic.");
        draft.option("regex", regex);
        draft.option("replacement", replacement);
    }
}

/// Writes the key for the event's `id` or `payload`, or asks for it.
fn required_column(draft: &mut Draft, facts: &Facts, role: &str, column: Option<&str>) {
    let key = format!("{role}_column");
    let problem = match column {
        Some(column) if guess::is_large_object(facts, column) => format!(
            "\"{column}\" has the type oid, so it holds the number of a large object, which walpost cannot read. \
             Change it to text, jsonb or bytea. With Hibernate, remove @Lob from the field."
        ),
        Some(column) => return draft.key(&key, column),
        None => format!("no column clearly holds the event's {role}. The columns are {}.", listed(facts.columns())),
    };
    draft.is_incomplete = true;
    draft.decide(role, &format!("{problem} Name the column, as in {key} = \"COLUMN\"."));
}
