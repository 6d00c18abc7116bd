//! Recognises the outbox tables of common libraries. `libraries.toml` describes them.

use std::collections::BTreeMap;
use std::sync::LazyLock;

use serde::Deserialize;
use serde_json::Value;
use toml::de::{DeTable, DeValue};

use super::facts::{Facts, normalized};
use super::mapping::{Mapping, Remarks};
use super::status::Meaning;

static LIBRARIES: LazyLock<Vec<Library>> = LazyLock::new(|| {
    let file = DeTable::parse(include_str!("libraries.toml")).expect("libraries.toml is TOML");
    let mut file = to_json(&DeValue::Table(file.into_inner()));
    serde_json::from_value(file["library"].take()).expect("libraries.toml has only known keys")
});

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Library {
    pub(super) name: String,
    /// The columns that identify the table.
    columns: Vec<String>,
    /// Why the table holds nothing to publish.
    pub(super) refusal: Option<String>,
    /// Why poll mode would miss events.
    pub(super) poll_refusal: Option<String>,
    /// Without it, the roles of the columns are guessed.
    mapping: Option<Mapping>,
    /// The table's name is this prefix followed by the topic.
    table_prefix: Option<String>,
    pub(super) time_zone: Option<String>,
    checks: Vec<String>,
    decide: Option<String>,
    /// What else the user must decide in poll mode.
    poll_decide: Option<String>,
    /// Whether the library deletes each row that it has published.
    pub(super) deletes: bool,
    /// Without it or its column, all rows count as unpublished.
    pub(super) state: Option<LibraryState>,
    /// Why the table may not show which rows are published.
    pub(super) unknown_state: Option<String>,
    variants: Vec<Variant>,
}

/// How a library marks a published row.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct LibraryState {
    pub(super) column: String,
    pub(super) values: BTreeMap<String, Meaning>,
    pub(super) sent_at: Option<String>,
    /// A further condition on the rows of a backfill.
    pub(super) condition: Option<String>,
}

/// A way of using a library that shows only in the rows.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Variant {
    column: String,
    /// The variant applies if a sampled value contains this text.
    contains: String,
    /// Makes it apply if there are sampled values, and none contains the text.
    is_negated: bool,
    key: Option<String>,
    json_fields: BTreeMap<String, String>,
    check: Option<String>,
    decide: Option<String>,
}

impl Variant {
    fn applies(&self, facts: &Facts) -> bool {
        let values = facts.resolve(&self.column).map(|column| facts.values(column)).unwrap_or_default();
        // A `bytea` value is sampled in hexadecimal.
        let hexadecimal = hex::encode(&self.contains);
        let is_found = values.iter().any(|value| value.contains(&self.contains) || value.contains(&hexadecimal));
        !values.is_empty() && is_found != self.is_negated
    }
}

impl Library {
    /// Returns the library whose table has these columns.
    pub(super) fn of<'a>(columns: impl Iterator<Item = &'a str>) -> Option<&'static Self> {
        let columns: Vec<String> = columns.map(normalized).collect();
        LIBRARIES.iter().find(|library| library.columns.iter().all(|name| columns.contains(&normalized(name))))
    }

    /// Returns the library's mapping in the table's own spelling, and adds its remarks.
    pub(super) fn mapping(&self, facts: &Facts, is_polling: bool, remarks: &mut Remarks) -> Option<Mapping> {
        let variants: Vec<&Variant> = self.variants.iter().filter(|variant| variant.applies(facts)).collect();
        remarks.checks.extend(self.checks.iter().cloned());
        remarks.checks.extend(variants.iter().filter_map(|variant| variant.check.clone()));
        let mut decisions = Vec::from_iter(self.decide.as_deref());
        decisions.extend(variants.iter().filter_map(|variant| variant.decide.as_deref()));
        decisions.extend(self.poll_decide.as_deref().filter(|_| is_polling));
        if !decisions.is_empty() {
            remarks.decisions.push(("library", decisions.join(" ")));
        }
        let mut mapping = self.mapping.clone()?;
        for variant in variants {
            mapping.key = variant.key.clone().or(mapping.key);
            mapping.json_fields.extend(variant.json_fields.clone());
        }
        if let Some(prefix) = &self.table_prefix {
            let table = facts.name.table.as_str();
            mapping.topic = table.strip_prefix(prefix).unwrap_or(table).to_owned();
        }
        Some(resolved(mapping, facts))
    }
}

/// Replaces the library's column names with the table's, because an ORM may have changed their case.
fn resolved(mut mapping: Mapping, facts: &Facts) -> Mapping {
    let used: Vec<String> = mapping.names().map(str::to_owned).collect();
    mapping.json_fields.retain(|name, _| used.contains(name));
    let Mapping { id, key, payload, headers, trace, event_type, time, order_by, route, json_fields, .. } = &mut mapping;
    for role in [id, key, payload, headers, trace, event_type, time, order_by, route] {
        if let Some(name) = role.as_deref().filter(|name| !json_fields.contains_key(*name)) {
            *role = facts.resolve(name).map(str::to_owned);
        }
    }
    for entry in mapping.placement.iter_mut().chain(mapping.json_fields.values_mut()) {
        if let Some((column, rest)) = entry.split_once(':') {
            *entry = format!("{}:{rest}", facts.resolve(column).unwrap_or(column));
        }
    }
    mapping
}

/// Converts the TOML tree, because the parser is built without serde.
fn to_json(value: &DeValue<'_>) -> Value {
    match value {
        DeValue::String(text) => Value::from(text.as_ref()),
        DeValue::Boolean(value) => Value::from(*value),
        DeValue::Array(items) => items.iter().map(|item| to_json(item.get_ref())).collect(),
        DeValue::Table(table) => {
            table.iter().map(|(key, value)| (key.get_ref().to_string(), to_json(value.get_ref()))).collect()
        }
        _ => Value::Null,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_library_is_recognised_and_documented() {
        let page = include_str!("../../../../docs/libraries.md");
        for library in LIBRARIES.iter() {
            let found = Library::of(library.columns.iter().map(String::as_str));
            assert_eq!(found.map(|found| &found.name), Some(&library.name));
            assert!(page.contains(&library.name), "add {} to docs/libraries.md", library.name);
        }
    }
}
