//! Collects the router's options from `[outbox.router]`, the plain keys of `[[outbox]]`, and the layout.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::{Mapping, Router, Target};

use super::Conversion;
use super::templates::{ROUTE, Topic};
use crate::config::finding::Place;
use crate::config::problems::conflict;
use crate::config::raw;
use crate::config::raw::poll::Layout;
use crate::config::value::{Property, Text};

pub(super) const PLACEMENT: &str = "table.fields.additional.placement";

/// The router options of the layout `walpost`. The last two apply only if the configuration sets no placement.
const WALPOST_DEFAULTS: [(&str, &str); 6] = [
    ("table.field.event.id", "message_id"),
    ("table.field.event.key", "aggregate_id"),
    ("route.by.field", "aggregate_type"),
    ("table.field.event.timestamp", "occurred_at"),
    (PLACEMENT, "event_type:header,schema_version:header,correlation_id:header,causation_id:header"),
    ("table.field.additional.missing", "ignore"),
];

/// The options that select a column, and walpost's own key for each.
const COLUMN_KEYS: [(&str, &str); 6] = [
    ("table.field.event.id", "id_column"),
    ("table.field.event.key", "key_column"),
    ("table.field.event.payload", "payload_column"),
    ("route.by.field", "route_column"),
    ("route.by.field or outbox.type_column", "route_column or type_column"),
    // Without the option, only `type_header` places a column that must exist.
    (PLACEMENT, "type_column"),
];

/// Returns the keys that a message names in place of the options that the section lacks.
pub(super) fn option_keys(section: &raw::Outbox) -> Vec<(&'static str, &'static str)> {
    let is_in_file =
        |option: &str| section.router.value.0.iter().any(|given| option.split(' ').next() == Some(&given.name));
    COLUMN_KEYS.into_iter().filter(|(option, _)| !is_in_file(option)).collect()
}

impl Conversion<'_> {
    pub(super) fn router_options(&mut self, section: &raw::Outbox, layout: Layout, type_column: &str) -> Vec<Property> {
        let mut options = section.router.value.0.clone();
        for (key, name, value) in [
            (&section.topic, "route.topic.replacement", self.replacement(section)),
            (&section.id_column, "table.field.event.id", self.column(&section.id_column)),
            (&section.key_column, "table.field.event.key", self.column(&section.key_column)),
            (&section.payload_column, "table.field.event.payload", self.column(&section.payload_column)),
            (&section.route_column, "route.by.field", self.column(&section.route_column)),
        ] {
            let Some(value) = value.filter(|value| !value.is_empty()) else { continue };
            match find(&mut options, name) {
                Some(Property { name, .. }) => self.error(
                    key,
                    conflict(format!("{name:?} under [outbox.router] sets the same")).hint("remove one of the two"),
                ),
                None => options.push(option(name, &value, key.place)),
            }
        }
        let is_fixed =
            matches!(Topic::of(section), Some(Ok(Topic::OfRoute { replacement, .. })) if !replacement.contains(ROUTE));
        if is_fixed && find(&mut options, "route.topic.regex").is_some() {
            let reason = conflict("a value that does not match \"route.topic.regex\" would become the topic")
                .hint("remove that option, or use {route}");
            self.error(&section.topic, reason);
        }
        let defaults = match layout {
            Layout::Debezium => 0,
            Layout::Walpost if find(&mut options, PLACEMENT).is_some() => WALPOST_DEFAULTS.len() - 2,
            Layout::Walpost => WALPOST_DEFAULTS.len(),
        };
        for (name, value) in &WALPOST_DEFAULTS[..defaults] {
            if find(&mut options, name).is_none() {
                let value = if *name == PLACEMENT { unreplaced(value, section) } else { (*value).to_owned() };
                options.push(option(name, &value, section.router.place));
            }
        }
        if let Some(header) = self.column(&section.type_header) {
            let entry = format!("{type_column}:header:{header}");
            if [type_column, &header].iter().any(|name| name.contains([':', ','])) {
                self.error(&section.type_header, "neither it nor type_column may contain a colon or a comma");
            } else if let Some(placement) = find(&mut options, PLACEMENT) {
                let separator = if placement.value.trim().is_empty() { "" } else { "," };
                placement.value += &format!("{separator}{entry}");
            } else {
                options.push(option(PLACEMENT, &entry, section.type_header.place));
            }
        }
        options
    }

    /// Returns the topic as a replacement string of the router, unless it joins columns.
    fn replacement(&mut self, section: &raw::Outbox) -> Option<String> {
        match Topic::of(section)?.map_err(|reason| self.error(&section.topic, reason)).ok()? {
            Topic::OfRoute { replacement, .. } => Some(replacement),
            Topic::Joined(_) => None,
        }
    }

    /// Rejects each configured header that would hide another one.
    pub(super) fn check_header_names(&mut self, section: &raw::Outbox, router: &Router) {
        let mut taken = vec!["id"];
        taken.extend(section.schema_header.value.as_ref().map(|name| name.value.as_str()));
        for placed in &router.mapping().placements {
            if let Target::Header(name) = &placed.target {
                taken.push(name);
            }
        }
        for header in &section.headers.value.0 {
            if let Some(reason) = header_name_error(&header.name, &taken) {
                self.findings.error(format!("{}.{}", section.headers.key, header.name), header.place, reason);
            }
            taken.push(&header.name);
        }
    }

    /// Rejects a header that the records would have twice.
    pub(super) fn check_type_header(&mut self, section: &raw::Outbox, router: &Router) {
        let Some(Text { value: name, .. }) = &section.type_header.value else { return };
        let placements = router.mapping().placements.iter();
        let count =
            placements.filter(|placed| matches!(&placed.target, Target::Header(other) if **other == **name)).count();
        if name == "id" || count > 1 {
            let reason = conflict(format!("records already have the header {name:?}"))
                .hint("choose another, or remove this key");
            self.error(&section.type_header, reason);
        }
    }
}

fn header_name_error(name: &str, taken: &[&str]) -> Option<Problem> {
    let is_among = |names: &[&str]| names.iter().any(|other| other.eq_ignore_ascii_case(name));
    if name.is_empty() || !name.bytes().all(|byte| byte.is_ascii_graphic()) {
        Some(Problem::new(
            codes::CONFIG_INVALID_VALUE,
            "a header's name needs visible ASCII characters, without spaces",
        ))
    } else if is_among(&["id"]) {
        Some(conflict("records already have this header").hint("choose its column with id_column"))
    } else if is_among(&["traceparent", "tracestate"]) {
        Some(conflict("records can already have this header").hint("choose its column with trace_column"))
    } else if is_among(taken) || name.trim_start_matches('_').to_lowercase().starts_with("walpost") {
        Some(conflict("records can already have this header").hint("choose another name"))
    } else {
        None
    }
}

/// Returns the layout's placements, without those that `[outbox.headers]` defines itself.
fn unreplaced(placements: &str, section: &raw::Outbox) -> String {
    let is_replaced = |placement: &str| {
        let mut names = section.headers.value.0.iter().map(|header| &header.name);
        names.any(|name| placement.eq_ignore_ascii_case(&format!("{name}:header")))
    };
    Vec::from_iter(placements.split(',').filter(|placement| !is_replaced(placement))).join(",")
}

fn option(name: &str, value: &str, place: Option<Place>) -> Property {
    Property { name: name.to_owned(), value: value.to_owned(), unexpanded: value.to_owned(), place }
}

/// Finds an option by its current name, or by one of an earlier Debezium.
fn find<'a>(options: &'a mut [Property], name: &str) -> Option<&'a mut Property> {
    let is_former = |given: &str| Mapping::former().iter().any(|former| former.name == given && former.now == name);
    options.iter_mut().find(|option| option.name == name || is_former(&option.name))
}
