//! Writes the sections of the file in order.

use walpost_core::connect::postgres_text::Kind;

use super::choice::sql_name;
use super::draft::{Draft, listed};
use super::facts::Facts;
use super::library::Library;
use super::mapping::{Mapping, Remarks};
use super::state::{self, State};
use super::{backfill, conventions, guess, poll, topic};
use crate::config::time_zone;
use crate::operations::rows::tables::usual_time_column;

/// What the command line and the server ask of the file.
pub(super) struct Request<'a> {
    /// The URL without its passwords.
    pub(super) url: &'a str,
    pub(super) has_password: bool,
    pub(super) with_backfill: bool,
    pub(super) is_polling: bool,
}

/// An outbox table, and what its columns are for.
pub(super) struct Outbox<'a> {
    pub(super) facts: &'a Facts,
    pub(super) library: Option<&'a Library>,
    pub(super) mapping: Mapping,
    pub(super) state: State,
}

/// Writes all sections before the sink.
pub(super) fn write(request: &Request<'_>, facts: &Facts, library: Option<&Library>) -> Draft {
    let mut remarks = Remarks::default();
    let known = library.and_then(|library| library.mapping(facts, request.is_polling, &mut remarks));
    let mut mapping = known.unwrap_or_else(|| guess::mapping(facts, &mut remarks));
    topic::fit(&mut mapping, facts, &mut remarks);
    let state = state::find(facts, &mapping, library);
    let outbox = Outbox { facts, library, mapping, state };

    let mut draft = Draft::default();
    source(&mut draft, request);
    outbox_keys(&mut draft, &outbox, request.is_polling);
    router(&mut draft, &outbox, &remarks);
    conventions::write(&mut draft, &outbox, request.is_polling, request.with_backfill);
    if !request.is_polling {
        backfill::write(&mut draft, &outbox, request.with_backfill);
    }
    poll::write_settings(&mut draft, &outbox, request.is_polling);
    if request.is_polling {
        poll::write_columns(&mut draft, &outbox);
    }
    draft
}

pub(super) fn kafka(draft: &mut Draft, brokers: &str) {
    draft.section("[sink]", "");
    draft.key("type", "kafka");
    draft.section("[sink.kafka]", "");
    draft.key("\"bootstrap.servers\"", brokers);
}

/// The required keys come from variables, because an example address could receive real events.
pub(super) fn destination(draft: &mut Draft, kind: &walpost_sink::Kind) {
    draft.section("[sink]", "");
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
            draft.comment(&example);
        }
    }
}

fn source(draft: &mut Draft, request: &Request<'_>) {
    draft.section("[source]", "");
    if request.is_polling {
        draft.key("mode", "poll");
    }
    if request.has_password {
        draft.comment("Passwords are left out; set PGPASSWORD, or password_file here.");
    }
    draft.key("url", request.url);
}

fn outbox_keys(draft: &mut Draft, outbox: &Outbox<'_>, is_polling: bool) {
    let mapping = &outbox.mapping;
    draft.section("[[outbox]]", "");
    draft.key("table", &sql_name(&outbox.facts.name));
    if is_polling {
        draft.comment("With this layout, the router needs only the columns that this file names.");
        draft.key("layout", "debezium");
    }
    if mapping.key.is_none() {
        draft.comment("Records have no key, so Kafka does not keep them in order.");
        draft.raw("has_key = false");
    }
    let columns = [
        ("headers_column", &mapping.headers),
        ("trace_column", &mapping.trace),
        ("type_column", &mapping.event_type),
        ("time_column", &mapping.time),
    ];
    for (key, column) in columns {
        if let Some(column) = column {
            draft.key(key, column);
        }
    }
    zone(draft, outbox);
    if !mapping.json_fields.is_empty() {
        draft.section("[outbox.json_fields]", "");
        for (name, path) in &mapping.json_fields {
            draft.key(name, path);
        }
    }
}

/// Writes the key `time_zone`, if the table has a column that may hold local time.
fn zone(draft: &mut Draft, outbox: &Outbox<'_>) {
    let facts = outbox.facts;
    let is_local = |column: &&str| facts.kind(column) == Some(Kind::Timestamp);
    let column = usual_time_column(&facts.table).filter(is_local).or(facts.columns().find(is_local));
    let (Some(column), Some(default_zone)) = (column, &facts.default_zone) else { return };
    let default = facts.description(column).and_then(|column| column.default.as_ref());
    let converts_to_utc = default.is_some_and(|default| default.to_lowercase().contains("'utc'"));
    let of_library = outbox.library.and_then(|library| library.time_zone.as_deref());
    let name = of_library.unwrap_or(if converts_to_utc { "UTC" } else { default_zone });
    let Some(zone) = time_zone::find(name) else {
        return draft.check("the database is not on UTC. Set time_zone to the IANA name of its zone.");
    };
    draft.comment("The zone of the timestamp columns. Use \"UTC\" if the application writes UTC there.");
    draft.key("time_zone", zone.name());
}

fn router(draft: &mut Draft, outbox: &Outbox<'_>, remarks: &Remarks) {
    let mapping = &outbox.mapping;
    let comment = match outbox.library {
        Some(library) => format!("This is the outbox table of {}. See docs/libraries.md.", library.name),
        None => "These columns are guessed from their names, types and values.".to_owned(),
    };
    draft.section("[outbox.router]", &comment);
    for check in &remarks.checks {
        draft.check(check);
    }
    for (subject, text) in &remarks.decisions {
        draft.decide(subject, text);
    }
    required_column(draft, outbox.facts, "id", mapping.id.as_deref());
    if let Some(key) = &mapping.key {
        draft.option("table.field.event.key", key);
    }
    required_column(draft, outbox.facts, "payload", mapping.payload.as_deref());
    if let Some(route) = &mapping.route {
        draft.option("route.by.field", route);
    }
    if let Some(regex) = &mapping.route_regex {
        draft.option("route.topic.regex", regex);
    }
    draft.option("route.topic.replacement", &mapping.topic);
    if !mapping.placement.is_empty() {
        draft.option("table.fields.additional.placement", &mapping.placement.join(","));
    }
    if let Some((regex, replacement)) = &mapping.rename {
        draft.section("[outbox.regex_router]", "Replaces a character that Kafka does not allow in a topic.");
        draft.option("regex", regex);
        draft.option("replacement", replacement);
    }
}

/// Writes the option for the event's `id` or `payload`, or asks for it.
fn required_column(draft: &mut Draft, facts: &Facts, role: &str, column: Option<&str>) {
    let option = format!("table.field.event.{role}");
    let problem = match column {
        Some(column) if guess::is_large_object(facts, column) => format!(
            "\"{column}\" has the type oid, so it holds the number of a large object, which walpost cannot read. \
             Change it to text, jsonb or bytea. With Hibernate, remove @Lob from the field."
        ),
        Some(column) => return draft.option(&option, column),
        None => format!("no column clearly holds the event's {role}. The columns are {}.", listed(facts.columns())),
    };
    draft.is_incomplete = true;
    draft.decide(role, &format!("{problem} Name the column, as in \"{option}\" = \"COLUMN\"."));
}
