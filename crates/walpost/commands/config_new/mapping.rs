//! Which column supplies each part of a record.

use std::collections::BTreeMap;

use serde::Deserialize;

/// The roles of a table's columns. A role may also name one of the `json_fields`.
#[derive(Debug, Clone, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Mapping {
    /// The layout whose defaults fit the table, unless it is Debezium's.
    pub(super) layout: Option<String>,
    pub(super) id: Option<String>,
    /// Without it, records have no key.
    pub(super) key: Option<String>,
    pub(super) payload: Option<String>,
    pub(super) headers: Option<String>,
    pub(super) trace: Option<String>,
    pub(super) event_type: Option<String>,
    pub(super) type_header: Option<String>,
    /// The insert time, if its column has no usual name.
    pub(super) time: Option<String>,
    /// The order of the existing rows, unless it is the serial or the time column.
    pub(super) order_by: Option<String>,
    /// The column that selects the topic.
    pub(super) route: Option<String>,
    pub(super) route_regex: Option<String>,
    /// With a regex, `{route}` is its group `routedByValue`.
    pub(super) topic: String,
    /// The regex and the replacement of `[outbox.regex_router]`.
    pub(super) rename: Option<(String, String)>,
    /// The entries of `table.fields.additional.placement`.
    pub(super) placement: Vec<String>,
    /// The entries of `[outbox.json_fields]`.
    pub(super) json_fields: BTreeMap<String, String>,
}

impl Mapping {
    /// Returns the names in all roles that the router reads.
    pub(super) fn names(&self) -> impl Iterator<Item = &str> {
        let roles = [&self.id, &self.key, &self.payload, &self.headers, &self.trace, &self.event_type, &self.route];
        roles.into_iter().filter_map(Option::as_deref)
    }

    /// Like [`names`](Self::names), with the columns of further headers and of JSON fields.
    pub(super) fn columns(&self) -> impl Iterator<Item = &str> {
        let entries = self.placement.iter().chain(self.json_fields.values());
        self.names().chain(entries.filter_map(|entry| entry.split(':').next()))
    }
}

/// What the user must review or decide about a mapping.
#[derive(Debug, Default)]
pub(super) struct Remarks {
    pub(super) checks: Vec<String>,
    /// The subject and the text of each DECIDE comment.
    pub(super) decisions: Vec<(&'static str, String)>,
}
