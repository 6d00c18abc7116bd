//! Fuzzes the path parser and redaction. The input is a path, a line break and a payload.
#![no_main]

use libfuzzer_sys::fuzz_target;
use serde::de::IgnoredAny;
use serde_json::Value;
use walpost_events::redact::{Action, MASK, Path, Redactor};

/// Masks every member `e` of a parsed payload, as an independent implementation of `$..e`.
fn mask(value: &mut Value) {
    match value {
        Value::Object(members) => members.iter_mut().for_each(|(name, value)| match name == "e" && !value.is_null() {
            true => *value = MASK.into(),
            false => mask(value),
        }),
        Value::Array(elements) => elements.iter_mut().for_each(mask),
        _ => {}
    }
}

fuzz_target!(|data: &str| {
    let Some((path, payload)) = data.split_once('\n') else { return };
    let Ok(parsed) = path.parse::<Path>() else { return };
    let redactor = Redactor::new(vec![(parsed, Action::Mask)], Vec::new());
    let Ok(masked) = redactor.masked(payload.as_bytes()) else { return };
    assert!(serde_json::from_slice::<IgnoredAny>(&masked).is_ok());
    if let Ok(mut expected) = serde_json::from_str::<Value>(payload)
        && path == "$..e"
        && !payload.contains("serde_json")
    {
        mask(&mut expected);
        assert_eq!(serde_json::from_slice::<Value>(&masked).ok(), Some(expected));
    }
});
