//! Writes `[sink]` for a sink of Debezium Server other than Kafka.

use walpost_sink::{Key, Kind, ValueType};

use super::draft::Draft;
use super::option_map::OptionMap;
use super::options::{Support, groups};
use super::router::Routing;
use super::text::Reference;

const TYPE: &str = "debezium.sink.type";

/// Returns the destination that replaces the configured sink.
pub(crate) fn find(options: &OptionMap, destinations: &[&'static Kind]) -> Option<&'static Kind> {
    destinations.iter().copied().find(|kind| options.get(TYPE).map(str::trim) == Some(kind.debezium.name))
}

/// Redis streams often have colons, which a topic must not. Moves those parts from the topic to the stream's template.
pub(crate) fn take_stream(kind: &Kind, routings: &mut [Routing]) -> Option<String> {
    let [Routing { section, rename: None, .. }] = routings else { return None };
    let replacement = section.get_mut("route.topic.replacement").filter(|_| kind.name == "redis")?;
    let parts: Vec<&str> = replacement.split(':').collect();
    let index = parts.iter().position(|part| part.contains('$')).unwrap_or(parts.len() - 1);
    let stream = [&parts[..index], &["{topic}"], &parts[index + 1..]].concat().join(":");
    if parts.len() == 1 || stream.contains('$') {
        return None;
    }
    *replacement = parts[index].to_owned();
    Some(stream)
}

pub(crate) fn sink(kind: &Kind, stream: Option<&str>, options: &mut OptionMap, draft: &mut Draft) {
    let debezium = &kind.debezium;
    let full_name = |option: &str| format!("debezium.sink.{}.{option}", debezium.name);
    draft.section("[sink]");
    draft.key("type", kind.name);
    draft.section(kind.header);
    for key in kind.keys() {
        let mut sources = Vec::new();
        let mut take =
            |option: &str| take_either(options, &full_name(option)).inspect(|_| sources.push(full_name(option)));
        let value = match debezium.keys.iter().find(|(_, name)| *name == key.name) {
            Some((option, _)) => take(option),
            None if key.name == "stream" => stream.map(str::to_owned),
            None => (debezium.derive)(key.name, &mut take),
        };
        if !sources.is_empty() {
            draft.comment(&sources.join(", "));
        }
        if value.is_some() || key.is_required {
            write_key(kind, key, value.as_deref(), draft);
        }
    }
    for (option, supported) in debezium.only {
        let name = full_name(option);
        if let Some(value) = take_either(options, &name).filter(|value| !value.trim().eq_ignore_ascii_case(supported)) {
            draft.block(
                &name,
                &value,
                &format!("walpost supports only {supported}; see `walpost man --read destinations`."),
            );
        }
    }
    block_undecided(&full_name(""), options, draft);
    options.take(TYPE);
    draft.block(TYPE, debezium.name, debezium.differences);
}

/// Takes an option under its own name, or under the one that a variable gives it, which has neither capitals nor
/// hyphens. The variable wins, as it does in Debezium Server.
fn take_either(options: &mut OptionMap, name: &str) -> Option<String> {
    let of_variable = options.take(&name.to_lowercase().replace('-', "."));
    let of_file = options.take(name);
    of_variable.or(of_file)
}

/// Blocks the file for each option of this sink that changes the messages, unless it has its default value.
fn block_undecided(prefix: &str, options: &mut OptionMap, draft: &mut Draft) {
    for entry in groups().flat_map(|group| group.entries) {
        if entry.fate == Support::Decide
            && entry.name.starts_with(prefix)
            && let Some(value) = options.take(entry.name)
            && !value.trim().eq_ignore_ascii_case(entry.default)
        {
            draft.block(entry.name, &value, entry.note);
        }
    }
}

/// Writes a reference to a new environment variable in place of a secret or a missing value.
fn write_key(kind: &Kind, key: &Key, value: Option<&str>, draft: &mut Draft) {
    let is_secret = |value: &str| match key.value {
        _ if matches!(Reference::of(value), Some(Reference::Variable(_) | Reference::File(_))) => false,
        ValueType::Secret | ValueType::Secrets => true,
        ValueType::Url | ValueType::Urls => value.contains(['@', '?']),
        _ => false,
    };
    let is_numeric =
        matches!(key.value, ValueType::Number { .. } | ValueType::OptionalNumber { .. } | ValueType::Millis { .. });
    if let Some(Ok(number)) = value.filter(|_| is_numeric).map(str::parse::<u32>) {
        return draft.raw(key.name, &number.to_string());
    }
    let translated = match value.filter(|value| !is_secret(value)) {
        Some(value) => draft.translate(value),
        None => {
            let variable = format!("{}_{}", kind.name, key.name).to_uppercase();
            draft.require_variable(&variable);
            format!("${{{variable}}}")
        }
    };
    draft.interpolated(key.name, &translated);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn option_is_found_under_the_name_of_its_variable() {
        let pairs = [("nats.jetstream.create.stream", "true"), ("routingkey", "variable"), ("routingKey", "file")];
        let mut options = OptionMap::new(pairs.map(|(name, value)| (name.to_owned(), value.to_owned())));
        assert_eq!(take_either(&mut options, "nats-jetstream.create-stream").as_deref(), Some("true"));
        assert_eq!(take_either(&mut options, "routingKey").as_deref(), Some("variable"));
        assert_eq!(options.len(), 0);
    }
}
