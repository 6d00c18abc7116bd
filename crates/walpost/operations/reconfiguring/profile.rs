//! Shows whether two instances of a slot or a polled table differ, as they do during a rolling update.
//!
//! A difference that would take events from their consumers needs a confirmation. See [`destination`](super::destination)
//! and [`routes`](super::routes).

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use walpost_core::codes;
use walpost_core::problem::finding::Finding;
use walpost_core::router::filter;
use walpost_core::router::outbox::Outbox;
use walpost_core::table::TableName;

use crate::config::Settings;

/// What an instance records about itself. The field names are part of a stored format.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Profile {
    relay: String,
    /// These are hashed, because a URL's path can be a secret. The address is empty for a command that cannot read it.
    address: String,
    topics: String,
    /// The filters of each outbox.
    filters: BTreeMap<String, Vec<Filter>>,
}

#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Filter {
    name: String,
    includes: bool,
    values: Vec<String>,
}

impl Profile {
    pub(crate) fn of(settings: &Settings) -> Self {
        let address =
            settings.destination().map_or_else(|| settings.sink_place(), |destination| destination.full_address());
        let mut topics = Vec::new();
        let mut filters = BTreeMap::new();
        for outbox in settings.all_outboxes().iter() {
            topics.push(topics_of(outbox));
            filters.insert(outbox.table.to_string(), filters_of(outbox));
        }
        Self {
            relay: settings.name().to_owned(),
            address: if settings.knows_sink_address() { digest(&address) } else { String::new() },
            topics: digest(&topics.join(" ")),
            filters,
        }
    }

    pub(crate) fn to_json(&self) -> String {
        serde_json::json!(self).to_string()
    }

    /// Compares this instance with a running one. One that recorded nothing readable differs from none.
    pub(crate) fn compare(&self, running: &str) -> Option<Finding> {
        let mut running: Self = serde_json::from_str(running).ok()?;
        if self.address.is_empty() {
            running.address.clear();
        }
        if running == *self {
            return None;
        }
        let message = format!(
            "a running instance of the relay {:?} has another name, destination, topic, outbox or filter. Each event is \
             published by only one of the two",
            running.relay
        );
        let hint = "unless this is a rolling update, stop one of them";
        Some(Finding::warning(codes::INSTANCE_DIFFERS, "name", message, hint))
    }

    /// Returns whether both send the same rows of the same tables to the same topics.
    pub(super) fn has_routes_of(&self, other: &Self) -> bool {
        self.topics == other.topics && self.filters == other.filters
    }

    /// Returns whether a recorded profile has this address.
    pub(super) fn has_address(recorded: &str, address: &str) -> bool {
        serde_json::from_str::<Self>(recorded).is_ok_and(|profile| profile.address == digest(address))
    }

    /// Returns the warning of [`compare`](Self::compare) for a command, whose file is not that of a second instance.
    pub(crate) fn for_command() -> Finding {
        let message = "the running relay has another name, destination, topic, outbox or filter than this file";
        let hint = "the file takes effect once every instance has been restarted with it";
        Finding::warning(codes::INSTANCE_DIFFERS, "", message, hint)
    }

    /// Returns the values of a column that this filter or another relay includes. Returns `None` unless the outbox has
    /// several relays, and each has an include list for that column.
    pub(crate) fn included_by_all(others: &[String], table: &TableName, own: &filter::Filter) -> Option<Vec<String>> {
        let others = others.iter().filter_map(|profile| serde_json::from_str::<Self>(profile).ok());
        let mut values = Vec::new();
        for filters in others.filter_map(|mut profile| profile.filters.remove(&table.to_string())) {
            values.extend(filters.into_iter().find(|filter| filter.includes && filter.name == own.name)?.values);
        }
        (own.includes && !values.is_empty()).then(|| [values, own.values.clone()].concat())
    }
}

/// Describes how an outbox chooses its topics. The text is part of a stored format.
fn topics_of(outbox: &Outbox) -> String {
    let mapping = &outbox.router.mapping().route_mapping;
    let joined = outbox.router.mapping().shape.topic.as_ref().map(ToString::to_string);
    let template = joined.as_ref().unwrap_or(&outbox.router.mapping().topic_replacement);
    if mapping.is_empty() {
        return template.clone();
    }
    serde_json::json!([template, mapping.topics, mapping.rejects_unlisted, mapping.lowers_case]).to_string()
}

fn filters_of(outbox: &Outbox) -> Vec<Filter> {
    let mut filters = Vec::new();
    for filter in &outbox.router.mapping().filters {
        filters.push(Filter { name: filter.name.clone(), includes: filter.includes, values: filter.values.clone() });
    }
    filters
}

/// Returns 16 hex digits that stand for a text.
pub(crate) fn digest(text: &str) -> String {
    format!("{:016x}", u64::from_be_bytes(Sha256::digest(text).first_chunk().copied().unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    use walpost_core::severity::Severity;

    use super::*;

    fn profile(relay: &str, address: &str, filter: Option<(bool, &str)>) -> Profile {
        let filter = filter.map(|(includes, values)| Filter {
            name: "route".to_owned(),
            includes,
            values: values.split(' ').map(str::to_owned).collect(),
        });
        let filters = [("public.outbox".to_owned(), Vec::from_iter(filter))].into();
        Profile { relay: relay.to_owned(), address: address.to_owned(), topics: String::new(), filters }
    }

    fn severity(ours: &Profile, running: &Profile) -> Option<Severity> {
        ours.compare(&running.to_json()).map(|finding| finding.severity())
    }

    #[test]
    fn another_name_or_address_is_reported() {
        let running = profile("a", "one", None);
        assert_eq!(severity(&profile("a", "one", None), &running), None);
        assert_eq!(severity(&profile("b", "one", None), &running), Some(Severity::Warning));
        assert_eq!(severity(&profile("a", "two", None), &running), Some(Severity::Warning));
        assert_eq!(severity(&profile("b", "two", None), &running), Some(Severity::Warning));
        assert_eq!(severity(&profile("a", "one", Some((true, "x"))), &running), Some(Severity::Warning));
        assert!(running.compare("null").is_none());
    }
}
