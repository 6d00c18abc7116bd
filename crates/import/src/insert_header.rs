//! Converts Connect's `InsertHeader` into an entry of `[outbox.headers]`.

use super::draft::Draft;
use super::option_map::OptionMap;
use super::router::Chain;
use super::text::{has_reference, is_secret, quoted, redacted};

pub(crate) const CLASS: &str = "org.apache.kafka.connect.transforms.InsertHeader";

/// The header converters that write a string as it is.
const PLAIN_CONVERTERS: [&str; 2] = ["SimpleHeaderConverter", "StringConverter"];

/// Gives the header to each router before the transformation, or asks the user to decide.
pub(crate) fn import(alias: &str, own: &OptionMap, converter: Option<&str>, chain: &mut Chain) {
    let name = own.get("header").unwrap_or_default();
    let value = own.get("value.literal").unwrap_or_default();
    let is_plain_converter = converter.is_none_or(|class| PLAIN_CONVERTERS.iter().any(|plain| class.ends_with(plain)));
    let doubt = if own.has("predicate") || chain.routings.is_empty() {
        "it has a predicate, or comes before the router"
    } else if is_secret(name) {
        "its value may be a secret"
    } else if name.is_empty() || has_reference(name) || !is_plain_converter || !is_written_unchanged(value) {
        "Connect may write other bytes than this text"
    } else {
        for routing in &mut chain.routings {
            routing.constant_headers.push((name.to_owned(), value.to_owned()));
        }
        return;
    };
    let why = format!(
        "{doubt}. If every record has this header, add {} = {} under [outbox.headers].",
        quoted(name),
        quoted(&without_placeholders(&redacted(name, value)))
    );
    let option = format!("transforms.{alias}.type");
    chain.undecided.undecided((&option, CLASS), &option, CLASS, &why);
}

/// Doubles the braces, which would be a placeholder under `[outbox.headers]`. Those of a reference must stay single.
fn without_placeholders(value: &str) -> String {
    if has_reference(value) { value.to_owned() } else { value.replace('{', "{{").replace('}', "}}") }
}

/// Returns whether a literal reaches the record as it is. Connect parses it with `Values.parseString` and prints the
/// result, which changes a decimal, a date or a list.
fn is_written_unchanged(value: &str) -> bool {
    let is_word = value.starts_with(|first: char| first.is_ascii_alphabetic())
        && value.chars().all(|character| character.is_ascii_alphanumeric() || "._-/".contains(character))
        && !["null", "true", "false"].iter().any(|keyword| value.to_lowercase().starts_with(keyword));
    let is_integer = value.parse::<i32>().is_ok_and(|number| number.to_string() == value);
    is_word || is_integer || value == "true" || value == "false"
}

/// Writes `[outbox.headers]`, if there are any. The values are words or integers, so they need no escapes.
pub(crate) fn write(headers: &[(String, String)], draft: &mut Draft) {
    if headers.is_empty() {
        return;
    }
    draft.section("[outbox.headers]");
    draft.comment(CLASS);
    for (name, value) in headers {
        draft.option(name, value);
    }
}
