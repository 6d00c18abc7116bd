//! Reads a value from inside a JSON column.
//!
//! A path is followed as PostgreSQL's `#>>` follows it, because indexes and queries must find the same value.

use std::borrow::Cow;
use std::fmt;

use serde::Deserializer as _;
use serde::de::{IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use crate::connect::postgres_text::parse_bytea;

/// A value inside a JSON column, which the router's options can name like a text column.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JsonField {
    /// The name that the options use.
    pub name: String,
    /// The column that holds the document.
    pub column: String,
    /// The member names and array indexes that lead to the value.
    pub steps: Vec<String>,
}

/// Where the value that an option names comes from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Source<'a> {
    /// The column with this name.
    Column(&'a str),
    /// A part of a column.
    Json(&'a JsonField),
    /// Nowhere: it is the key of an outbox that has none.
    Null,
}

impl<'a> Source<'a> {
    /// Returns the column that is read.
    #[must_use]
    pub fn column(self) -> Option<&'a str> {
        match self {
            Self::Column(name) => Some(name),
            Self::Json(field) => Some(&field.column),
            Self::Null => None,
        }
    }

    /// Returns the value, given the text of the column. Malformed JSON has none.
    #[must_use]
    pub fn value(self, text: &[u8]) -> Option<Cow<'_, [u8]>> {
        match self {
            Self::Column(_) => Some(Cow::Borrowed(text)),
            Self::Json(field) => match field.read(text) {
                Ok(Found::Scalar(value) | Found::Container(value)) => Some(value),
                _ => None,
            },
            Self::Null => None,
        }
    }

    /// Like [`value`](Self::value), for an ID, a key or a route. An object or an array there has no value, because it
    /// may contain redacted fields.
    #[must_use]
    pub fn scalar(self, text: &[u8]) -> Option<Cow<'_, [u8]>> {
        let Self::Json(field) = self else { return self.value(text) };
        match field.read(text) {
            Ok(Found::Scalar(value)) => Some(value),
            _ => None,
        }
    }
}

/// Shows a column as its name, so that stored descriptions of a configuration without JSON fields stay the same.
impl fmt::Display for Source<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Column(name) => f.write_str(name),
            Self::Json(field) => write!(f, "{}:$.{}", field.column, field.steps.join(".")),
            Self::Null => f.write_str("(none)"),
        }
    }
}

/// What a document has at a path.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Found<'a> {
    /// The column holds no document, but at most spaces.
    Blank,
    Nothing,
    Null,
    /// An unescaped string, or the text of a number or a boolean.
    Scalar(Cow<'a, [u8]>),
    /// The text of an object or an array.
    Container(Cow<'a, [u8]>),
}

/// The column does not hold JSON. The parser's message is dropped, because it may quote the payload.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Malformed;

impl JsonField {
    /// Reads the field from the text of its column. No JSON starts like a `bytea`.
    pub(super) fn read<'a>(&self, text: &'a [u8]) -> Result<Found<'a>, Malformed> {
        if !text.starts_with(b"\\x") {
            return self.read_document(text);
        }
        let document = parse_bytea(text).map_err(|_| Malformed)?;
        Ok(match self.read_document(&document)? {
            Found::Blank => Found::Blank,
            Found::Nothing => Found::Nothing,
            Found::Null => Found::Null,
            Found::Scalar(value) => Found::Scalar(value.into_owned().into()),
            Found::Container(value) => Found::Container(value.into_owned().into()),
        })
    }

    fn read_document<'a>(&self, document: &'a [u8]) -> Result<Found<'a>, Malformed> {
        if document.trim_ascii().is_empty() {
            return Ok(Found::Blank);
        }
        let Some(value) = self.find(document)? else { return Ok(Found::Nothing) };
        let json = value.get();
        if is_container(value) {
            return Ok(Found::Container(json.as_bytes().into()));
        }
        let text = crate::util::json_object::value_of(json).map_err(|_| Malformed)?;
        Ok(text.map_or(Found::Null, Found::Scalar))
    }

    /// Returns the field's JSON text as it was written, given the text of its column.
    pub(super) fn read_json(&self, text: &[u8]) -> Result<Option<String>, Malformed> {
        let decoded = if text.starts_with(b"\\x") { Some(parse_bytea(text).map_err(|_| Malformed)?) } else { None };
        let document = decoded.as_deref().unwrap_or(text);
        if document.trim_ascii().is_empty() {
            return Ok(None);
        }
        Ok(self.find(document)?.map(|value| value.get().to_owned()))
    }

    fn find<'a>(&self, document: &'a [u8]) -> Result<Option<&'a RawValue>, Malformed> {
        let mut value: &RawValue = serde_json::from_slice(document).map_err(|_| Malformed)?;
        for step in &self.steps {
            if !is_container(value) {
                return Ok(None);
            }
            let mut parser = serde_json::Deserializer::from_str(value.get());
            match parser.deserialize_any(Step(step)).map_err(|_| Malformed)? {
                Some(child) => value = child,
                None => return Ok(None),
            }
        }
        Ok(Some(value))
    }
}

fn is_container(value: &RawValue) -> bool {
    value.get().starts_with(['{', '['])
}

/// Finds the last member with a name, or the element with an index.
struct Step<'s>(&'s str);

impl<'a> Visitor<'a> for Step<'_> {
    type Value = Option<&'a RawValue>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object or an array")
    }

    fn visit_map<A: MapAccess<'a>>(self, mut map: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        while let Some(name) = map.next_key::<String>()? {
            let value = map.next_value()?;
            if name == self.0 {
                found = Some(value);
            }
        }
        Ok(found)
    }

    fn visit_seq<A: SeqAccess<'a>>(self, mut elements: A) -> Result<Self::Value, A::Error> {
        let mut found = None;
        if let Ok(index) = self.0.parse::<usize>() {
            let mut skipped = 0;
            while skipped < index && elements.next_element::<IgnoredAny>()?.is_some() {
                skipped += 1;
            }
            if skipped == index {
                found = elements.next_element()?;
            }
        }
        // The parser requires that the whole array is read.
        while elements.next_element::<IgnoredAny>()?.is_some() {}
        Ok(found)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read<'a>(steps: &[&str], document: &'a str) -> Result<Found<'a>, Malformed> {
        let steps = steps.iter().map(|step| (*step).to_owned()).collect();
        JsonField { name: "field".to_owned(), column: "column".to_owned(), steps }.read(document.as_bytes())
    }

    fn scalar(text: &str) -> Found<'_> {
        Found::Scalar(text.as_bytes().into())
    }

    #[test]
    fn follows_names_and_indexes_and_takes_the_last_duplicate() {
        assert_eq!(read(&["a", "1", "b"], r#"{"a": [0, {"b": "x\ny"}, 2]}"#), Ok(scalar("x\ny")));
        assert_eq!(read(&["a"], r#"{"a": 1, "\u0061": 1.50}"#), Ok(scalar("1.50")));
        assert_eq!(read(&["a"], r#"{"a": { "b" : 1 }}"#), Ok(Found::Container(br#"{ "b" : 1 }"#.into())));
        assert_eq!(read(&["a"], r"\x7b2261223a2262227d"), Ok(scalar("b")));
    }

    #[test]
    fn distinguishes_null_from_a_missing_value() {
        assert_eq!(read(&["a"], r#"{"a": null}"#), Ok(Found::Null));
        for document in ["", " ", r"\x"] {
            assert_eq!(read(&["a"], document), Ok(Found::Blank), "{document}");
        }
        for document in ["{}", "[]", "[1]", "7", "null", r#""a""#] {
            assert_eq!(read(&["a"], document), Ok(Found::Nothing), "{document}");
        }
        assert_eq!(read(&["3"], "[1]"), Ok(Found::Nothing));
    }

    #[test]
    fn rejects_malformed_json_even_after_the_value() {
        for document in [r#"{"a": 1"#, r#"{"a": 1} x"#, "a=1", r#"{"a": "\ud800"}"#, r"\xzz"] {
            assert_eq!(read(&["a"], document), Err(Malformed), "{document}");
        }
    }
}
