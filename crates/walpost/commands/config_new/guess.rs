//! Guesses the roles of a table's columns from their names, types and sampled values.

use std::collections::BTreeSet;

use walpost_core::connect::postgres_text::{Kind, oid};

use super::draft::listed;
use super::facts::{Facts, normalized};
use super::file::Request;
use super::mapping::{Mapping, Remarks};
use crate::operations::rows::tables::{is_timestamp, usual_time_column};

// The usual names of each column, in order of preference, in lower case and without underscores.
const IDS: &[&str] = &["eventid", "messageid", "id", "uuid", "guid", "outboxid", "eventuuid", "messageuuid"];
const KEYS: &[&str] = &[
    "aggregateid",
    "aggregatekey",
    "partitionkey",
    "messagekey",
    "eventkey",
    "kafkakey",
    "recordkey",
    "key",
    "entityid",
    "streamid",
    "orderingkey",
    "aggregaterootid",
];
const PAYLOADS: &[&str] = &[
    "payload",
    "eventpayload",
    "messagepayload",
    "payloadjson",
    "serializedevent",
    "eventdata",
    "eventbody",
    "messagebody",
    "messagedata",
    "body",
    "data",
    "content",
    "message",
    "value",
    "event",
];
const TOPICS: &[&str] =
    &["topic", "topicname", "kafkatopic", "destinationtopic", "destination", "queuename", "channel", "routingkey"];
const ROUTES: &[&str] = &["aggregatetype", "aggregatename", "aggregate", "entitytype"];
const TYPES: &[&str] = &[
    "eventtype",
    "type",
    "eventname",
    "messagetype",
    "recordtype",
    "payloadtype",
    "eventtypename",
    "messagetypename",
    "typename",
];
/// These may also be the time at which a relay sent the row, so they count only if every row has a value.
const OTHER_TIMES: &[&str] = &["enqueuedat", "enqueuedon", "queuedat", "raisedat", "recordedat", "storedat"];
const HEADERS: &[&str] =
    &["headers", "messageheaders", "eventheaders", "kafkaheaders", "headersjson", "attributes", "metadata"];
const TRACES: &[&str] = &["tracingspancontext", "tracecontext", "traceparent"];

pub(super) fn is_payload_name(column: &str) -> bool {
    PAYLOADS.contains(&normalized(column).as_str())
}

pub(super) fn mapping(facts: &Facts, request: &Request<'_>, remarks: &mut Remarks) -> Mapping {
    let is_name = |column: &str| is_scalar(facts, column) && !facts.is_unused(column);
    let mut mapping = Mapping {
        id: id(facts).map(str::to_owned),
        trace: facts.find(TRACES, |column| is_text(facts, column)).map(str::to_owned),
        headers: headers(facts, remarks).map(str::to_owned),
        event_type: facts.find(TYPES, is_name).map(str::to_owned),
        time: other_time(facts).map(str::to_owned),
        ..Mapping::default()
    };
    mapping.type_header = mapping.event_type.as_ref().map(|_| "eventType".to_owned());
    // A key column that is NULL in the sample is still better than none.
    let is_key = |column: &str| is_scalar(facts, column) || facts.kind(column) == Some(Kind::Bytea);
    let key = facts.find(KEYS, |column| is_key(column) && !facts.is_unused(column)).or(facts.find(KEYS, is_key));
    mapping.key = key.map(str::to_owned);
    if key.is_none() && request.is_slowed_by_keys {
        remarks.checks.push("no key column was found, so events have no order.".to_owned());
    } else if key.is_none() {
        mapping.key.clone_from(&mapping.id);
        let check =
            "no key column was found, so the key is the event's ID. Only events with the same key stay in order.";
        remarks.checks.push(check.to_owned());
    }
    let is_topic = |column: &str| is_name(column) && !facts.is_integer(column);
    // Without NATS, a subject is more likely that of an email or of a CloudEvent.
    let subject = if request.has_subjects { facts.find(&["subject", "natssubject"], is_topic) } else { None };
    let topic = subject.or(facts.find(TOPICS, is_topic));
    if let Some(column) = topic.filter(|column| normalized(column) == "routingkey") {
        remarks.checks.push(format!(
            "\"{column}\" selects the topic. If it names what must stay in order, make it the key_column."
        ));
    }
    mapping.route = topic.or(facts.find(ROUTES, is_name)).map(str::to_owned);
    mapping.topic = match (topic, &mapping.route) {
        (Some(_), _) => "{route}".to_owned(),
        (None, Some(_)) => "outbox.event.{route}".to_owned(),
        (None, None) => {
            remarks.checks.push("no column selects a topic, so all events go to outbox.event.".to_owned());
            "outbox.event".to_owned()
        }
    };
    mapping.payload = payload(facts, &mapping, remarks).map(str::to_owned);
    mapping
}

/// Returns the column of the insert time, if it has none of the names that walpost finds by itself.
fn other_time(facts: &Facts) -> Option<&str> {
    if usual_time_column(&facts.table).is_some() {
        return None;
    }
    let is_always_set = |column: &str| {
        let has_default = facts.description(column).is_some_and(|column| column.default.is_some());
        !facts.is_nullable(column) || has_default
    };
    facts.find(OTHER_TIMES, |column| is_timestamp(&facts.table, column) && is_always_set(column))
}

/// Returns the column that identifies an event. Consumers would drop events whose IDs repeat.
fn id(facts: &Facts) -> Option<&str> {
    let is_unique = |column: &str| {
        let values = facts.values(column);
        !facts.has_nulls(column) && BTreeSet::from_iter(&values).len() == values.len()
    };
    let named = facts.find(IDS, |column| is_scalar(facts, column) && is_unique(column));
    named.or(facts.primary_key()).or(facts.serial.as_deref())
}

fn headers<'a>(facts: &'a Facts, remarks: &mut Remarks) -> Option<&'a str> {
    let is_headers = |value: &&str| matches!(value.trim(), "" | "null" | "[]") || value.trim_start().starts_with('{');
    let holds_headers = |column: &str| is_text(facts, column) && facts.values(column).iter().all(is_headers);
    let Some(column) = facts.find(HEADERS, holds_headers) else {
        if let Some(column) = facts.find(HEADERS, |_| true) {
            remarks.checks.push(format!("\"{column}\" does not hold JSON objects, so it supplies no headers."));
        }
        return None;
    };
    if !normalized(column).contains("headers") {
        remarks.checks.push(format!("each member of \"{column}\" becomes a header. If not, delete headers_column."));
    }
    Some(column)
}

fn payload<'a>(facts: &'a Facts, mapping: &Mapping, remarks: &mut Remarks) -> Option<&'a str> {
    if let Some(column) = facts.find(&["payload"], |column| !facts.is_unused(column)) {
        return Some(column);
    }
    // Names such as `message` and `event` are also used for an error or an event type.
    if let Some(column) = facts.find(PAYLOADS, |column| is_document(facts, column)) {
        return Some(column);
    }
    let is_free = |column: &&str| mapping.names().all(|name| name != *column);
    let is_other_headers = |column: &&str| HEADERS.contains(&normalized(column).as_str());
    let documents: Vec<&str> = facts
        .columns()
        .filter(|column| is_free(column) && !is_other_headers(column) && is_document(facts, column))
        .collect();
    let named = facts.find(PAYLOADS, |column| is_text(facts, column));
    let column = match (named, documents.as_slice()) {
        (Some(column), []) => return Some(column),
        (None, [only]) => *only,
        (Some(column), _) if facts.values(column).is_empty() && !facts.is_unused(column) => column,
        _ => return None,
    };
    remarks.checks.push(format!("\"{column}\" is probably the payload. Documents are in {}.", listed(documents)));
    Some(column)
}

/// Returns whether a column holds JSON or bytes.
fn is_document(facts: &Facts, column: &str) -> bool {
    let values = facts.values(column);
    let looks_like_json = !values.is_empty() && values.iter().all(|value| value.trim_start().starts_with(['{', '[']));
    match facts.kind(column) {
        Some(Kind::Json | Kind::Jsonb | Kind::Bytea) => !facts.is_unused(column),
        Some(Kind::Text) => looks_like_json,
        _ => is_large_object(facts, column),
    }
}

/// Returns whether a column has the type `oid`, which Hibernate uses for `@Lob`.
pub(super) fn is_large_object(facts: &Facts, column: &str) -> bool {
    facts.kind(column) == Some(Kind::Other(oid::OID))
}

fn is_text(facts: &Facts, column: &str) -> bool {
    matches!(facts.kind(column), Some(Kind::Text | Kind::Json | Kind::Jsonb))
}

/// Returns whether a column's type suits a name or an ID.
fn is_scalar(facts: &Facts, column: &str) -> bool {
    facts.kind(column).is_some_and(|kind| match kind {
        Kind::Json | Kind::Jsonb => false,
        kind => kind.is_textual() || kind.is_integer() || kind == Kind::Other(oid::NUMERIC),
    })
}
