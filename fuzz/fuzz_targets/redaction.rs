//! Fuzzes the path parser and redaction. The input is a path, a line break and a payload.
#![no_main]

use libfuzzer_sys::fuzz_target;
use serde::de::IgnoredAny;
use serde_json::{Value, json};
use walpost_events::redact::{Action, MASK, Path, Redactor};

/// Masks every member `e` of a parsed payload, as an independent implementation of `$..e`.
fn mask(value: &mut Value) {
    match value {
        Value::Object(members) => {
            for (name, value) in members {
                if name == "e" && !value.is_null() { *value = MASK.into() } else { mask(value) }
            }
        }
        Value::Array(elements) => elements.iter_mut().for_each(mask),
        _ => {}
    }
}

/// Parses JSON, and also the JSON inside its strings, which `..` searches too.
fn parse(text: &[u8]) -> Option<Value> {
    let mut value = serde_json::from_slice(text).ok()?;
    parse_strings(&mut value)?;
    Some(value)
}

fn parse_strings(value: &mut Value) -> Option<()> {
    match value {
        Value::Object(members) => members.values_mut().try_for_each(parse_strings)?,
        Value::Array(elements) => elements.iter_mut().try_for_each(parse_strings)?,
        Value::String(text) if is_document(text) => *value = json!({ "string": parse(text.as_bytes())? }),
        _ => {}
    }
    Some(())
}

fn is_document(text: &str) -> bool {
    text.trim_start().starts_with(['{', '[', '"']) && serde_json::from_str::<IgnoredAny>(text).is_ok()
}

fuzz_target!(|data: &str| {
    let Some((path, payload)) = data.split_once('\n') else { return };
    let Ok(parsed) = path.parse::<Path>() else { return };
    let redactor = Redactor::new(vec![(parsed, Action::Mask)], Vec::new());
    let Ok(masked) = redactor.masked(payload.as_bytes()) else { return };
    assert!(serde_json::from_slice::<IgnoredAny>(&masked).is_ok());
    if let Some(mut expected) = parse(payload.as_bytes())
        && path == "$..e"
        && !payload.contains("serde_json")
    {
        mask(&mut expected);
        assert_eq!(parse(&masked), Some(expected));
    }
});
