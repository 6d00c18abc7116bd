//! Validates `[outbox.json_fields]`, and keeps those fields from publishing what a rule redacts.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::Router;
use walpost_core::router::json_field::{JsonField, Source};
use walpost_events::redact::{Path, Redactor};

use super::Conversion;
use crate::config::problems::conflict;
use crate::config::raw;
use crate::config::value::Property;

impl Conversion<'_> {
    pub(super) fn json_fields(&mut self, section: &raw::Outbox) -> Vec<JsonField> {
        let mut fields = Vec::new();
        for property in &section.json_fields.value.0 {
            match parse(property) {
                Ok(field) => fields.push(field),
                Err(reason) => {
                    let key = format!("{}.{}", section.json_fields.key, property.name);
                    self.findings.error(key, property.place, Problem::new(codes::JSON_FIELD_SYNTAX, reason));
                }
            }
        }
        fields
    }

    /// Rejects a key that is declared absent while another option needs its name.
    pub(super) fn check_keyless(&mut self, section: &raw::Outbox, router: &Router) {
        if section.has_key.value {
            return;
        }
        let key = &router.mapping().key_column;
        let has_option = section.router.value.0.iter().any(|option| option.name == "table.field.event.key");
        let is_configured = has_option || section.key_column.value.is_some();
        if is_configured || published_names(router).iter().filter(|name| *name == key).count() > 1 {
            let reason = conflict(format!("an outbox without a key cannot read {key:?}"))
                .hint("remove each key and option that names it");
            self.error(&section.has_key, reason);
        }
    }

    /// Rejects each value that is read from inside a redacted one, or that contains one.
    pub(super) fn check_redacted_fields(&mut self, section: &raw::Outbox, router: &Router, redactor: &Redactor) {
        let fields = &router.mapping().json_fields;
        if fields.is_empty() {
            return;
        }
        let mut names = published_names(router);
        // An unused field could be the event's type.
        names.extend(fields.iter().map(|field| field.name.as_str()));
        names.sort_unstable();
        names.dedup();
        for name in names {
            if let Some(rule) = overlapping_rule(router, redactor, name) {
                let reason = Problem::new(
                    codes::JSON_FIELD_REDACTED,
                    format!("{name:?} overlaps the rule for {rule}, and would be published without redaction"),
                )
                .hint("read another value, or remove the rule");
                self.error(&section.json_fields, reason);
            }
        }
    }
}

fn parse(property: &Property) -> Result<JsonField, String> {
    let text = &property.value;
    let colon = text.find(":$").filter(|at| *at > 0 && !text.contains('\0'));
    let (column, path) = colon
        .map(|at| (&text[..at], &text[at + 1..]))
        .ok_or_else(|| format!("{text:?} is not a column and a JSON path; write it like \"headers:$.order_id\""))?;
    let steps = path.parse::<Path>()?.exact_steps();
    let steps = steps.ok_or_else(|| format!("{path:?} can select several values; remove * and .. from it"))?;
    Ok(JsonField { name: property.name.clone(), column: column.to_owned(), steps })
}

/// Returns the names of the values that go into a record, once for each use.
fn published_names(router: &Router) -> Vec<&str> {
    let mapping = router.mapping();
    let mut names =
        vec![mapping.payload_column.as_str(), &mapping.id_column, &mapping.key_column, &mapping.route_column];
    names.extend(mapping.placements.iter().map(|placed| placed.column.as_str()));
    names.extend(router.mapping().shape.names());
    names.extend(router.mapping().headers_column.as_deref());
    names.extend(router.mapping().trace_column.as_deref());
    names
}

/// Returns the column of a value, and the steps to it.
fn location(source: Source<'_>) -> Option<(&str, &[String])> {
    match source {
        Source::Column(column) => Some((column, &[])),
        Source::Json(field) => Some((&field.column, &field.steps)),
        Source::Null => None,
    }
}

fn overlapping_rule(router: &Router, redactor: &Redactor, name: &str) -> Option<String> {
    let (column, steps) = location(router.source(name))?;
    // A shape reads a field of the payload's own column after the redaction, and any other field as it is.
    let payload = router.source(&router.mapping().payload_column);
    let is_read_whole = router.is_only_in_shape(name) && payload != Source::Column(column);
    let is_container = steps.is_empty() || router.reads_as_document(name) || is_read_whole;
    // Returns the steps from another value to this one. They are empty if this one contains the other.
    let steps_from = |other: &str| {
        let (_, others) = location(router.source(other)).filter(|(other_column, _)| *other_column == column)?;
        let contains_other = others.starts_with(steps).then_some(&[][..]);
        steps.strip_prefix(others).or(contains_other).filter(|_| other != name)
    };
    if let Some(steps) = steps_from(&router.mapping().payload_column)
        && let Some(path) = redactor.overlapping_path(steps, is_container)
    {
        return Some(format!("the path {path}"));
    }
    match steps_from(router.mapping().headers_column.as_deref()?)?.first() {
        // In a list of headers, an index can lead to any of them.
        Some(header) if header.parse::<usize>().is_err() => {
            redactor.redacts_header(header).then(|| format!("the header {header:?}"))
        }
        _ => redactor.first_header().map(|header| format!("the header {header:?}")),
    }
}
