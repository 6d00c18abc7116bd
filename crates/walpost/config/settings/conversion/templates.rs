//! Validates the templates of `topic` and `key`.

use walpost_core::codes;
use walpost_core::problem::Problem;
use walpost_core::router::Mapping;
use walpost_core::router::template::{Conversion as Change, Part, Placeholder, Template};
use walpost_core::util::topic_name;

use super::Conversion;
use crate::config::problems::conflict;
use crate::config::raw;

/// The route in a replacement string of the router.
pub(super) const ROUTE: &str = "${routedByValue}";

/// What `topic` stands for.
pub(super) enum Topic {
    /// It has no other column than the route, so Debezium's router can build it.
    OfRoute {
        replacement: String,
        is_lower: bool,
    },
    Joined(Template),
}

impl Topic {
    /// Returns `None` if the section has no `topic`.
    pub(super) fn of(section: &raw::Outbox) -> Option<Result<Self, Problem>> {
        section.topic.value.as_ref().map(|topic| Self::parse(&topic.value))
    }

    fn parse(text: &str) -> Result<Self, Problem> {
        let mut template = Template::parse(text)?;
        let mut example = String::new();
        for part in &mut template.parts {
            if *part == Part::Column(Placeholder::of("schema")) {
                *part = Part::Schema;
            }
            example += if let Part::Text(text) = part { text } else { "a" };
        }
        if let Some(rule) = topic_name::broken_rule(&example) {
            return Err(Problem::new(codes::CONFIG_INVALID_VALUE, format!("{text:?} is not a topic name")).cause(rule));
        }
        let lower = Placeholder { conversion: Some(Change::Lower), ..Placeholder::of("route") };
        for (route, is_lower) in [(Placeholder::of("route"), false), (lower, true)] {
            if template.placeholders().all(|placeholder| *placeholder == route) {
                let parts = template.parts.iter().map(|part| match part {
                    Part::Text(text) => text,
                    Part::Column(_) | Part::Position | Part::Transaction => ROUTE,
                    Part::Schema => "${schema}",
                });
                return Ok(Self::OfRoute { replacement: parts.collect(), is_lower });
            }
        }
        Ok(Self::Joined(template))
    }
}

impl Conversion<'_> {
    /// Returns the template of a topic that has another column than the route.
    pub(super) fn joined_topic(&mut self, section: &raw::Outbox, mapping: &Mapping) -> Option<Template> {
        let Some(Ok(Topic::Joined(template))) = Topic::of(section) else { return None };
        let mut options = section.router.value.0.iter().map(|option| &option.name);
        let result = match options.find(|name| name.starts_with("route.topic.")) {
            Some(name) => {
                Err(conflict(format!("{name:?} under [outbox.router] builds the topic too")).hint("remove it"))
            }
            None if mapping.is_enveloped() => Err(conflict("Debezium's envelope needs a topic from the route alone")
                .hint("describe the value in [outbox.body] instead")),
            None => resolve(template, mapping),
        };
        result.map_err(|reason| self.error(&section.topic, reason)).ok()
    }

    /// Returns the template of a key that has more than the key column.
    pub(super) fn joined_key(&mut self, section: &raw::Outbox, mapping: &Mapping) -> Option<Template> {
        let text = &section.key.value.as_ref()?.value;
        let mut options = section.connect.value.0.iter();
        let result = if mapping.is_keyless {
            Err(conflict("has_key is false").hint("remove one of the two"))
        } else if options.any(|option| option.name == "key.converter") {
            Err(conflict("\"key.converter\" under [outbox.connect] builds the key too").hint("remove it"))
        } else {
            key(text, mapping)
        };
        let template = result.map_err(|reason| self.error(&section.key, reason)).ok()?;
        let is_plain = template.parts.len() == 1 && template.placeholders().all(|placeholder| !placeholder.is_optional);
        (!is_plain).then_some(template)
    }
}

/// Order rests on the key column, so rows with different values in it must not get the same key.
fn key(text: &str, mapping: &Mapping) -> Result<Template, Problem> {
    let column = &mapping.key_column;
    let template = Template::parse(text)?;
    let optional = |name: &str| vec![Part::Column(Placeholder { is_optional: true, ..Placeholder::of(name) })];
    if template.parts == optional("key") {
        return Ok(Template { parts: optional(column) });
    }
    let template = resolve(template, mapping)?;
    if !template.placeholders().any(|placeholder| placeholder.name == *column && placeholder.conversion.is_none()) {
        return Err(Problem::new(codes::PLACEHOLDER_INVALID, "the key lacks {key}")
            .cause(format!("events keep their order by the column {column:?}, so the key must contain it unchanged"))
            .hint("add {key}, and name the column that must keep its order in key_column"));
    }
    if template.parts.windows(2).any(|pair| matches!(pair, [Part::Column(_), Part::Column(_)])) {
        return Err(Problem::new(codes::PLACEHOLDER_INVALID, "two placeholders have no text between them")
            .cause("different rows could then get the same key, as 1 and 23 do with 12 and 3")
            .hint("separate them, as in \"{route}:{key}\""));
    }
    Ok(template)
}

/// Replaces `{route}` and `{key}` with their columns, and rejects what a topic or a key cannot have.
fn resolve(mut template: Template, mapping: &Mapping) -> Result<Template, Problem> {
    let documents = [Some(&mapping.payload_column), mapping.headers_column.as_ref(), mapping.trace_column.as_ref()];
    for part in &mut template.parts {
        let Part::Column(placeholder) = part else { continue };
        match placeholder.name.as_str() {
            "route" => placeholder.name.clone_from(&mapping.route_column),
            "key" if mapping.is_keyless => return Err(conflict("{key} has no value, because has_key is false")),
            "key" => placeholder.name.clone_from(&mapping.key_column),
            _ => {}
        }
        if placeholder.is_optional {
            return Err(Problem::new(codes::PLACEHOLDER_INVALID, "a topic or a joined key has no optional part")
                .hint("remove |optional; a row with NULL there becomes a dead letter"));
        }
        if documents.contains(&Some(&placeholder.name)) {
            let what = format!("{:?} holds event data, and topics and keys appear in logs", placeholder.name);
            return Err(conflict(what).hint("name one value of it in json_fields, and use that"));
        }
    }
    Ok(template)
}
