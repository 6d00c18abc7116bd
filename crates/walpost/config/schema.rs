//! Renders a JSON Schema of the configuration file from the key definitions in `raw`.
//!
//! The schema must accept every file that the relay accepts, so it checks only names and types. No key is required,
//! because an environment variable can set any key. It uses draft-07, the newest draft that Taplo supports.

use std::collections::BTreeSet;

use serde_json::{Map, Value as Json, json};
use walpost_core::util::options::KnownOption;
use walpost_core::{connect, router};

use super::raw::destination::List;
use super::raw::{self, Key, Section};
use super::reference::markdown;
use super::value::{Millis, Names, Properties, Size, Text, Value};

/// A decimal number, as `spelling` parses it.
const DECIMAL: &str = r"[0-9]+(\.[0-9]{1,2})?";
const INTEGER: &str = r"\+?[0-9]+";

/// The usual units of `spelling::duration_millis`, except `m`, which is case-sensitive.
const DURATION_UNITS: &str =
    "ms|msec|millis|milliseconds?|s|secs?|seconds?|mins?|minutes?|h|hr|hours?|d|days?|w|weeks?";
/// The usual units of `spelling::size_bytes`.
const SIZE_UNITS: &str = "b|(k|m|g)(b|i|ib)";

/// Returns the schema as JSON text.
pub(crate) fn render() -> String {
    format!("{:#}\n", schema())
}

fn schema() -> Json {
    let mut properties = Map::new();
    for section in raw::manual() {
        let (name, keys) = (section.header.trim_matches(['[', ']']), keys(&section));
        if name.is_empty() {
            properties.extend(keys);
            continue;
        }
        let mut schema = table(keys);
        schema["description"] = markdown(section.doc).into();
        if section.header.starts_with("[[") {
            schema = json!({ "type": "array", "description": markdown(section.doc), "items": schema });
        }
        match name.split_once('.') {
            Some(("outbox", nested)) => properties["outbox"]["items"]["properties"][nested] = schema,
            Some((parent, nested)) => properties[parent]["properties"][nested] = schema,
            None => drop(properties.insert(name.to_owned(), schema)),
        }
    }
    let mut schema = table(properties);
    schema["$schema"] = "http://json-schema.org/draft-07/schema#".into();
    schema["title"] = format!("walpost {} configuration", env!("CARGO_PKG_VERSION")).into();
    schema
}

/// Returns the schema of a table that rejects other keys.
fn table(properties: Map<String, Json>) -> Json {
    let mut schema = json!({ "type": "object", "additionalProperties": false });
    schema["properties"] = Json::Object(properties);
    schema
}

fn keys(section: &Section) -> Map<String, Json> {
    let describe = |key: &Key| {
        let mut schema = match (section.header, key.name) {
            ("[[outbox]]", "router") => {
                options(router::Mapping::known(), router::Mapping::former().iter().map(|old| (old.name, old.now)))
            }
            ("[[outbox]]", "connect") => {
                let mut schema = options(connect::Options::known(), []);
                // Each converter validates its own options.
                schema["patternProperties"][r"^(key|value|header)\.converter\."] = json!({});
                schema
            }
            _ => value_of(key.kind),
        };
        schema["description"] = markdown(key.doc).into();
        // TOML and JSON spell these values alike. The default `none` and inline tables do not parse, and are omitted.
        if let Ok(default) = key.default.parse::<Json>() {
            schema["default"] = default;
        }
        if let Ok(example) = key.samples[0].parse::<Json>() {
            schema["examples"] = json!([example]);
        }
        (key.name.to_owned(), schema)
    };
    section.keys.iter().map(describe).collect()
}

/// Returns the schema of the type with this [`Value::KIND`].
fn value_of(kind: &str) -> Json {
    let count = json!({ "type": "integer", "minimum": 0 });
    match kind {
        Text::KIND => json!({ "type": "string" }),
        Names::KIND => json!({ "type": ["string", "array"], "items": { "type": "string" } }),
        List::KIND => json!({ "type": ["string", "integer", "array"] }),
        Properties::<true>::KIND => json!({ "type": "object" }),
        bool::KIND => or_string(&json!({ "type": "boolean" }), &any_case("true|false")),
        u64::KIND => or_string(&count, INTEGER),
        Millis::KIND => or_string(&count, &format!(r"{INTEGER}|({DECIMAL}\s*(m|{})\s*)+", any_case(DURATION_UNITS))),
        Size::KIND => or_string(&count, &format!(r"{DECIMAL}\s*({})?", any_case(SIZE_UNITS))),
        // The kind of a `choice!` lists its keywords in quotes.
        choices => {
            let words: Vec<&str> = choices.split('"').skip(1).step_by(2).collect();
            or_string(&json!({ "enum": words }), &any_case(&words.join("|")))
        }
    }
}

/// Accepts a native value, a string that matches `pattern`, or a string with a `${…}` reference.
fn or_string(native: &Json, pattern: &str) -> Json {
    json!({ "anyOf": [native, { "type": "string", "pattern": format!(r"^\s*({pattern})\s*$|\$\{{") }] })
}

/// Makes a pattern without escapes or classes case-insensitive. JSON Schema has no flag for that.
fn any_case(pattern: &str) -> String {
    let both = |ch: char| match ch {
        'a'..='z' => format!("[{ch}{}]", ch.to_ascii_uppercase()),
        _ => ch.to_string(),
    };
    pattern.chars().map(both).collect()
}

/// Returns the schema of a section of Debezium options. `renamed` pairs each deprecated name with its replacement.
///
/// The values have no type, because the relay converts any TOML value to a string.
fn options<O>(known: &[KnownOption<O>], renamed: impl IntoIterator<Item = (&'static str, &'static str)>) -> Json {
    let mut properties = Map::new();
    for KnownOption { name, kind, default, doc, .. } in known {
        let mut schema = json!({ "description": format!("{doc}\n\nValue: {kind}.") });
        if let Some(default) = default {
            schema["default"] = (*default).into();
        }
        properties.insert((*name).to_owned(), schema);
    }
    for (name, replacement) in renamed {
        properties.insert(name.to_owned(), json!({ "description": format!("Deprecated. Use `{replacement}`.") }));
    }
    // TOML parses an unquoted dotted name as nested tables, so any leading part of a name may be a table.
    let prefixes = properties.keys().flat_map(|name| name.match_indices('.').map(|(at, _)| &name[..at]));
    let prefixes: BTreeSet<&str> = prefixes.filter(|prefix| !properties.contains_key(*prefix)).collect();
    let pattern = format!("^({})$", Vec::from_iter(prefixes).join("|").replace('.', r"\."));
    let mut schema = table(properties);
    schema["patternProperties"][pattern] = json!({ "type": "object" });
    schema
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::fake::Fake;

    /// Also fails for a new value type that `value_of` does not know, because that type is taken for a choice.
    #[test]
    fn enums_list_the_keywords_that_the_relay_accepts() {
        let mut choices = 0;
        for section in raw::manual() {
            for (name, schema) in keys(&section) {
                let Some(words) = schema["anyOf"][0]["enum"].as_array() else { continue };
                let words: Vec<&str> = words.iter().filter_map(Json::as_str).collect();
                let parent = if section.header.contains("[outbox.") { "[[outbox]]\n" } else { "" };
                let file = format!("{parent}{}\n{name} = \"?\"", section.header);
                let errors = crate::config::parse(&file, false, &Fake::default()).unwrap_err();
                let listed = errors.iter().find_map(|error| error.problem.what.split_once("is not one of "));
                let listed = listed.and_then(|(_, rest)| rest.split(';').next());
                assert_eq!(listed, Some(words.join(", ").as_str()), "{file}");
                choices += 1;
            }
        }
        assert!(choices > 10, "only {choices} choices");
    }

    #[test]
    fn keys_have_their_description_and_default() {
        let schema = schema();
        for section in raw::manual() {
            let names = section.header.trim_matches(['[', ']']).split_terminator('.');
            let table = names.fold(&schema, |table, name| {
                let inner = &table["properties"][name];
                inner.get("items").unwrap_or(inner)
            });
            for key in &section.keys {
                let described = &table["properties"][key.name];
                assert!(described["description"].as_str().is_some_and(|text| !text.is_empty()), "{}", key.name);
                let default = described.get("default").map_or("none".to_owned(), Json::to_string);
                assert_eq!(default, key.default, "{}", key.name);
            }
        }
    }
}
