//! Makes sure that the sampled values of the route column give valid topic names.

use std::collections::BTreeSet;

use fancy_regex::Regex;
use walpost_core::util::quotable::is_quotable;
use walpost_core::util::topic_name;

use super::draft::listed;
use super::facts::Facts;
use super::mapping::{Mapping, Remarks};

/// Matches the destinations of STOMP and JMS, such as `/topic/orders` and `queue://orders`.
const PREFIXED: &str = "/?(?:topic|queue|kafka)(?:://|/|:)(?<routedByValue>.+)";

/// Returns the regex for the full Pub/Sub names of one project. Those of another must not reach its topics.
fn full_names(value: &str) -> Option<String> {
    let (project, _) = value.strip_prefix("projects/")?.split_once("/topics/")?;
    let is_id = project.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-');
    is_id.then(|| format!("projects/{project}/topics/(?<routedByValue>.+)"))
}

/// Adds a regex that removes a usual prefix, or a DECIDE comment, if a sampled row would have no topic.
pub(super) fn fit(mapping: &mut Mapping, facts: &Facts, remarks: &mut Remarks) {
    let Some(column) = mapping.route.clone() else {
        if let Some(rule) = topic_name::broken_rule(&mapping.topic) {
            let text = format!("\"{}\" is not a topic name: {rule}. Set topic.", mapping.topic);
            remarks.decisions.push(("topic", text));
            mapping.topic = "outbox.event".to_owned();
        }
        return;
    };
    let values = BTreeSet::from_iter(facts.values(&column));
    let first_invalid = |mapping: &Mapping| {
        values.iter().copied().find(|value| topic_name::broken_rule(&topic_of(value, mapping)).is_some())
    };
    if first_invalid(mapping).is_some() && mapping.route_regex.is_none() && mapping.topic == "{route}" {
        let regex = first_invalid(mapping).and_then(full_names).unwrap_or_else(|| PREFIXED.to_owned());
        let stripped = Mapping { route_regex: Some(regex), ..mapping.clone() };
        if first_invalid(&stripped).is_none() {
            *mapping = stripped;
            remarks.checks.push(format!("the topic is \"{column}\" without a prefix such as /topic/."));
        }
    }
    if let Some(value) = first_invalid(mapping) {
        let example = if is_quotable(value) { format!(", such as {},", listed([value])) } else { String::new() };
        let text = format!(
            "some values of \"{column}\"{example} give no valid topic name, so their rows would become dead letters. \
             Set topic, or \"route.topic.regex\" under [outbox.router], so that topics {}.",
            topic_name::REMEDY
        );
        remarks.decisions.push(("topic", text));
    } else if facts.has_nulls(&column) {
        let text = format!(
            "some rows have NULL in \"{column}\", and would become dead letters. Name another column in \
             route_column, or make the application fill this one."
        );
        remarks.decisions.push(("topic", text));
    }
}

/// Computes a topic as the router does. The regexes here mean the same in Java and in Rust.
fn topic_of(value: &str, mapping: &Mapping) -> String {
    let topic = match &mapping.route_regex {
        Some(regex) => replaced(value, regex, &mapping.topic.replace("{route}", "${routedByValue}")),
        None => mapping.topic.replace("{route}", value),
    };
    match &mapping.rename {
        Some((regex, replacement)) => replaced(&topic, regex, replacement),
        None => topic,
    }
}

fn replaced(value: &str, regex: &str, replacement: &str) -> String {
    let whole = Regex::new(&format!("^(?:{regex})$")).ok();
    let result = whole.as_ref().and_then(|whole| whole.try_replacen(value, 1, replacement).ok());
    result.map_or(value.to_owned(), |result| result.into_owned())
}
