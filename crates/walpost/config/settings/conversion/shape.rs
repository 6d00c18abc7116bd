//! Validates `[outbox.body]`, `[outbox.headers]` and `[outbox.topics]`.

use walpost_core::router::outbox::Outbox;
use walpost_core::router::shape::Shape;
use walpost_core::router::template::Template;
use walpost_core::router::topic::RouteMapping;
use walpost_core::router::{Mapping, Router, Target};
use walpost_core::util::topic_name;
use walpost_postgres::poll;

use super::Conversion;
use super::templates::Topic;
use crate::config::problems::{conflict, missing_key, no_effect};
use crate::config::raw::events::Steps;
use crate::config::{raw, time_format};

/// The parts of an outbox's records that its section defines.
pub(super) struct Shaped {
    pub(super) shape: Shape,
    /// The headers of `[outbox.headers]` that have no placeholder.
    pub(super) constant_headers: Vec<(String, String)>,
}

impl Conversion<'_> {
    /// `mapping` has the outbox's own keys so far, and `router` only Debezium's options.
    pub(super) fn shape(&mut self, section: &raw::Outbox, router: &Router, mapping: &Mapping) -> Shaped {
        let mut shape = Shape { merges_payload: section.merge_payload.value, ..Shape::default() };
        shape.topic = self.joined_topic(section, mapping);
        shape.key = self.joined_key(section, mapping);
        self.check_header_names(section, router);
        let mut constant_headers = Vec::new();
        for header in &section.headers.value.0 {
            match Template::parse_header(&header.value) {
                Ok(template) => match template.constant() {
                    Some(value) => constant_headers.push((header.name.clone(), value.to_owned())),
                    None => shape.headers.push((header.name.clone(), template)),
                },
                Err(reason) => {
                    self.findings.error(format!("{}.{}", section.headers.key, header.name), header.place, reason);
                }
            }
        }
        if section.body.is_set() {
            self.check_body(section, router);
            shape.body = Some(section.body.value.0.clone());
        } else if shape.merges_payload {
            let reason =
                conflict("there are no members to merge").hint("list them in [outbox.body], or remove this key");
            self.error(&section.merge_payload, reason);
        }
        let pattern = &section.time_format.value.value;
        let format = time_format::compile(pattern).map_err(|reason| self.error(&section.time_format, reason)).ok();
        if let Some(warning) = time_format::surprise(pattern) {
            self.warn(&section.time_format, warning);
        }
        if shape != Shape::default() {
            shape.time_format = format;
        } else if section.time_format.is_set() {
            let reason = no_effect("it applies only to placeholders, such as those of [outbox.body]")
                .hint("add one, or remove this key");
            self.warn(&section.time_format, reason);
        }
        Shaped { shape, constant_headers }
    }

    fn check_body(&mut self, section: &raw::Outbox, router: &Router) {
        if section.body.value.0.is_empty() && !self.findings.has_error_under(&section.body.key) {
            self.error(
                &section.body,
                missing_key("the body has no members").hint("add one such as data = \"{payload}\""),
            );
        }
        let mapping = router.mapping();
        let mut placements = mapping.placements.iter();
        let other = if placements.any(|placed| matches!(placed.target, Target::Envelope(_))) {
            "the placement `envelope` under [outbox.router]"
        } else if mapping.expands_payload {
            "\"table.expand.json.payload\" under [outbox.router]"
        } else if section.connect.value.0.iter().any(|option| option.name == "value.converter") {
            "\"value.converter\" under [outbox.connect]"
        } else {
            return;
        };
        self.error(&section.body, conflict(format!("{other} builds the value too")).hint("remove it"));
    }

    pub(super) fn route_mapping(&mut self, section: &raw::Outbox) -> RouteMapping {
        let has_option = |name: &str| section.router.value.0.iter().any(|option| option.name == name);
        let mut mapping = RouteMapping {
            lowers_case: matches!(Topic::of(section), Some(Ok(Topic::OfRoute { is_lower: true, .. }))),
            ..RouteMapping::default()
        };
        if mapping.lowers_case && has_option("route.topic.regex") {
            let reason =
                conflict("{route|lower} does not work with \"route.topic.regex\"").hint("remove one of the two");
            self.error(&section.topic, reason);
        }
        if !section.topics.is_set() {
            return mapping;
        }
        if has_option("route.topic.regex") || section.regex_router.is_set() {
            let reason = conflict("a regular expression would change the listed topics")
                .hint("list the final names, and remove \"route.topic.regex\" and regex_router");
            self.error(&section.topics, reason);
        }
        if section.topics.value.0.is_empty() && !self.findings.has_error_under(&section.topics.key) {
            self.error(&section.topics, missing_key("no route is listed").hint("add one such as order = \"orders\""));
        }
        for listed in &section.topics.value.0 {
            if let Some(rule) = topic_name::broken_rule(&listed.value) {
                let reason = format!("{:?} is not a topic name: {rule}; write one name, in full", listed.value);
                self.findings.error(format!("{}.{:?}", section.topics.key, listed.name), listed.place, reason);
            }
            mapping.topics.insert(listed.name.clone(), listed.value.clone());
        }
        mapping.rejects_unlisted = !section.topic.is_set() && !has_option("route.topic.replacement");
        mapping
    }

    /// Rejects a body whose redaction rules would need the schema of the payload, while the registry has the body's.
    pub(super) fn check_encoded_body(&mut self, section: &raw::Outbox, steps: &Steps) {
        if section.body.is_set() && steps.registry.is_some() && steps.redact.iter().any(|rule| rule.path.is_set()) {
            let reason = conflict(
                "a path of [[outbox.redact]] describes the payload, but the registry's schema describes the \
                          body, so a rule could miss its field",
            )
            .hint("remove one of the three");
            self.error(&section.body, reason);
        }
    }

    /// Rejects a placeholder for a column that the poller changes, and one for a position.
    pub(super) fn reject_changing_columns(&mut self, file: &raw::File, outboxes: &[Outbox], poll: &poll::Options) {
        let poll::Columns { status, attempt_count, next_attempt_at, last_error, sent_at, claim_token, .. } =
            &poll.columns;
        let changing = [status, attempt_count, next_attempt_at, last_error, sent_at, claim_token];
        for (section, Outbox { router, .. }) in file.outboxes.iter().zip(outboxes) {
            let shape = &router.mapping().shape;
            if let Some(name) = shape.position_headers().next() {
                let reason =
                    conflict(format!("a polled row has no position in the WAL, which the header {name:?} needs"))
                        .hint(format!("use the ID column, as in \"{{{}}}\", or use WAL mode", poll.columns.id));
                self.error(&section.headers, reason);
            }
            for name in shape.names() {
                let Some(column) = router.source(name).column() else { continue };
                if !changing.iter().any(|changing| *changing == column) {
                    continue;
                }
                let reason =
                    conflict(format!("poll mode changes the column {column:?}, so a retry would get other bytes"))
                        .hint("remove its placeholder, or give the poller another column under [poll.columns]");
                let is_in =
                    |template: Option<&Template>| template.is_some_and(|own| own.names().any(|own| own == name));
                if shape.body_names().contains(&name) {
                    self.error(&section.body, reason);
                } else if is_in(shape.key.as_ref()) {
                    self.error(&section.key, reason);
                } else if is_in(shape.topic.as_ref()) {
                    self.error(&section.topic, reason);
                } else {
                    self.error(&section.headers, reason);
                }
            }
        }
    }
}
