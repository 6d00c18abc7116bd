//! Expands a JSON payload into a Connect struct (`table.expand.json.payload`).
//!
//! Debezium's router parses the text with a default Jackson mapper, infers a schema from the document
//! (`JsonSchemaData`) and converts the document to a value of that schema. This module has the same three steps:
//! [`parse`], [`shape`] and [`fill`]. It deliberately infers the same types as Debezium and loses the same data, such
//! as nulls, empty arrays and digits beyond double precision.
//!
//! Differences from Debezium:
//!
//! - Debezium can infer a schema that the value does not fit: for an integer wider than 64 bits, a top-level array, or
//!   an array with elements of two types. Its task then fails if the converter uses the schema. walpost publishes the
//!   document unexpanded.
//! - Debezium merges an array of differently shaped objects into one schema. The field order, and the choice between
//!   conflicting members, vary between JVM runs, and nested objects can lose fields. walpost orders fields by first
//!   appearance and also merges nested objects, so no field is lost.
//! - An array of many differently shaped objects can expand to thousands of times the size of the document, because
//!   each object gets a null for every field of the others. Kafka then rejects the record, or Debezium runs out of
//!   memory. walpost publishes such a document unexpanded.
//! - With `field.name.adjustment.mode`, Debezium renames a member in the schema, fails to find the new name in the
//!   document, and publishes null. walpost publishes the value under the new name. If two adjusted names collide, it
//!   publishes the document unexpanded.
//!
//! Expansion never fails. If Jackson would reject the text, or no schema can be inferred, the payload stays text.

mod document;
mod fill;
mod names;
mod options;
mod parse;
mod shape;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use bytes::Bytes;
pub use options::{EmptyArrayBehavior, FieldNameAdjustment, NullBehavior};

use self::document::Document;
use crate::connect::java_text::json_string;
use crate::connect::{Schema, Value};

/// The router options that control expansion.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Settings {
    /// `table.json.payload.null.behavior`
    pub nulls: NullBehavior,
    /// `table.json.payload.empty.array.behavior`
    pub empty_arrays: EmptyArrayBehavior,
    /// `field.name.adjustment.mode`
    pub names: FieldNameAdjustment,
}

/// The result of expanding a payload.
#[derive(Debug, Clone, PartialEq)]
pub enum Expanded {
    /// The payload stays text.
    Unchanged,
    /// A struct and its schema. A `\u` escape in the document can produce an unpaired surrogate, which is stored in
    /// strings as a three-byte UTF-8 style sequence (WTF-8).
    Structure(Arc<Schema>, Value),
    /// A document that fits no schema, as compact JSON with its numbers unchanged. Debezium's task fails on such a
    /// document if the converter uses the schema. For a top-level empty array, this is the whole text as a JSON string,
    /// because Debezium keeps the text and only drops the schema.
    Document(Bytes),
}

/// Expands a payload. `name` is the column name, which becomes the prefix of struct names.
#[must_use]
pub fn expand(text: &str, name: &str, settings: Settings) -> Expanded {
    if !text.starts_with(['{', '[']) {
        return Expanded::Unchanged;
    }
    let Ok(document) = Document::parse(text, settings.names) else { return Expanded::Unchanged };
    let shape = match shape::infer(&document, name, settings) {
        Ok(Some(shape)) => shape,
        Ok(None) => return Expanded::Document(to_json_string(text)),
        Err(shape::InferenceError::Inconsistent) => return Expanded::Unchanged,
        Err(shape::InferenceError::TooLarge) => return Expanded::Document(document.compact()),
    };
    if document.has_invalid_names {
        return Expanded::Document(document.compact());
    }
    let schema = shape.into_schema();
    match fill::fill(&document, &schema) {
        Some(value) => Expanded::Structure(schema, value),
        None => Expanded::Document(document.compact()),
    }
}

/// Encodes `text` as a JSON string.
fn to_json_string(text: &str) -> Bytes {
    let mut out = Vec::new();
    json_string(&mut out, text.as_bytes());
    Bytes::from(out)
}
