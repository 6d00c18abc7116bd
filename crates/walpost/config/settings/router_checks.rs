//! Checks of `[outbox.router]` for values that the router accepts but that cannot work.

use walpost_core::router::Mapping;
use walpost_core::util::topic_name::{MAX_LENGTH, is_legal_character};

/// Returns an error if the replacement's fixed text makes every topic name illegal.
///
/// A value that does not match `route.topic.regex` becomes the topic name unchanged, so this check accepts any pattern
/// that matches only some values.
pub(super) fn illegal_topic(options: &Mapping) -> Option<String> {
    let replacement = options.topic_replacement.trim();
    let fixed = fixed_text(replacement);
    let cause = match fixed.chars().find(|ch| !is_legal_character(*ch)) {
        Some(illegal) => format!("contains {illegal:?}; use only ASCII letters, digits, \".\", \"_\" and \"-\""),
        None if fixed.len() > MAX_LENGTH => format!("is longer than {MAX_LENGTH} characters; shorten it"),
        None => return None,
    };
    let pattern = fancy_regex::Regex::new(&format!("^(?:{})$", options.route_regex.trim())).ok()?;
    let matches_all = ["a", "Order", "order.v1-x_Y"].iter().all(|value| pattern.is_match(value).unwrap_or(false));
    matches_all.then(|| format!("{replacement:?} cannot produce a legal Kafka topic name, because it {cause}"))
}

/// Strips the group references and escapes from a valid Java replacement string.
fn fixed_text(replacement: &str) -> String {
    let mut fixed = String::new();
    let mut chars = replacement.chars();
    while let Some(ch) = chars.next() {
        match ch {
            '\\' => fixed.extend(chars.next()),
            '$' => {
                if chars.next() == Some('{') {
                    chars.find(|ch| *ch == '}');
                }
            }
            _ => fixed.push(ch),
        }
    }
    fixed
}

/// Returns a hint if `value` has a `${NAME}` that looks like an environment variable and is not a group of `regex`.
pub(super) fn variable_hint(value: &str, regex: &str) -> Option<String> {
    let mut references = value.split("${").skip(1).filter_map(|rest| Some(rest.split_once('}')?.0));
    let reference = references.find(|reference| {
        let name = reference.split(":-").next().unwrap_or_default();
        let is_name = !name.is_empty() && name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_');
        let is_variable = name.contains('_') || !name.bytes().any(|byte| byte.is_ascii_lowercase());
        is_name && is_variable && !regex.contains(&format!("(?<{name}>"))
    })?;
    Some(format!("to read an environment variable under [outbox.router], write ${{env:{reference}}}"))
}
