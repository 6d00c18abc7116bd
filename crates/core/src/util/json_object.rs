//! Splits a JSON object into its members, without changing the text of their values.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{Error as _, MapAccess, Visitor};
use serde_json::value::RawValue;

/// The most members that an object may have.
pub(crate) const MAX_MEMBERS: usize = 1_000;

/// A member's name and value. A string is unescaped, `null` is `None`, and any other value is its JSON text.
pub(crate) type Member<'a> = (String, Option<Cow<'a, [u8]>>);

/// Returns the members in their order, or `None` unless `text` is an object with at most [`MAX_MEMBERS`] members.
pub(crate) fn members(text: &[u8]) -> Option<Vec<Member<'_>>> {
    let mut parser = serde_json::Deserializer::from_slice(text);
    let members = parser.deserialize_map(Members).ok()?;
    parser.end().ok().map(|()| members)
}

/// Like [`members`], for a list of objects that each have a `key` and a `value`.
pub(crate) fn listed_members(text: &[u8]) -> Option<Vec<Member<'_>>> {
    let elements: Vec<&RawValue> = serde_json::from_slice(text).ok()?;
    if elements.len() > MAX_MEMBERS {
        return None;
    }
    let mut listed = Vec::new();
    for element in elements {
        let mut key = None;
        let mut value = None;
        for (name, member) in members(element.get().as_bytes())? {
            match name.as_str() {
                "key" => key = member,
                "value" => value = member,
                // A misspelled `value` must not become a null header.
                _ => return None,
            }
        }
        listed.push((String::from_utf8(key?.into_owned()).ok()?, value));
    }
    Some(listed)
}

struct Members;

impl<'a> Visitor<'a> for Members {
    type Value = Vec<Member<'a>>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON object")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut members = Vec::new();
        while let Some((name, value)) = map.next_entry::<String, &RawValue>()? {
            if members.len() == MAX_MEMBERS {
                return Err(A::Error::custom("too many members"));
            }
            members.push((name, value_of(value.get()).map_err(A::Error::custom)?));
        }
        Ok(members)
    }
}

/// Returns an unescaped string, `None` for `null`, and the text of any other value.
pub(crate) fn value_of(json: &str) -> serde_json::Result<Option<Cow<'_, [u8]>>> {
    Ok(match json.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        Some(text) if text.contains('\\') => Some(Cow::Owned(serde_json::from_str::<String>(json)?.into_bytes())),
        Some(text) => Some(Cow::Borrowed(text.as_bytes())),
        None => (json != "null").then_some(Cow::Borrowed(json.as_bytes())),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keeps_order_duplicates_and_the_text_of_values() {
        let text = br#" {"b": "x\n\u00e9", "a": 12345678901234567890.10, "n": null, "b": {"c": [1, "null"]}, "": ""} "#;
        let found = members(text).unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|(name, value)| (name.as_str(), value.as_deref().map(|value| str::from_utf8(value).unwrap())))
            .collect();
        let expected = [
            ("b", Some("x\né")),
            ("a", Some("12345678901234567890.10")),
            ("n", None),
            ("b", Some(r#"{"c": [1, "null"]}"#)),
            ("", Some("")),
        ];
        assert_eq!(found, expected);
    }

    #[test]
    fn reads_a_list_of_keys_and_values() {
        let text = br#"[{"value": "x\n", "key": "b"}, {"key": "a", "value": [1]}, {"key": "b"}]"#;
        assert_eq!(listed_members(text), members(br#"{"b": "x\n", "a": [1], "b": null}"#));
        let long = format!("[{}{{\"key\":\"a\"}}]", "{\"key\":\"a\"},".repeat(MAX_MEMBERS));
        for text in ["{}", "[1]", r#"[["a", "b"]]"#, r#"[{"value": 1}]"#, r#"[{"key": "a", "val": 1}]"#, &long] {
            assert!(listed_members(text.as_bytes()).is_none(), "{text:.40}");
        }
    }

    #[test]
    fn rejects_everything_but_one_object() {
        let wide = format!("{{{}\"a\":1}}", "\"a\":1,".repeat(MAX_MEMBERS));
        let deep = format!("{{\"a\":{}", "[".repeat(1_000_000));
        for text in ["", "null", "[]", "\"{}\"", "1", "{", "{} {}", r#"{"a": "\ud800"}"#, &wide, &deep] {
            assert!(members(text.as_bytes()).is_none(), "{:.40}", text);
        }
        assert!(members(b"{\"a\": \"\xff\"}").is_none());
    }
}
