//! Kafka Connect's converters, which serialize a Connect value as a record key, value or header.
//!
//! Converters are selected by their Java class names: `StringConverter`, `SimpleHeaderConverter`, `JsonConverter` (with
//! or without schemas), `ByteArrayConverter`, `BinaryDataConverter` and the converters for primitive types. A converter
//! is prepared once for a schema and then serializes the values that the router passes to it. It knows nothing about
//! topics or column roles. Converters that need a schema registry are rejected by name.
//!
//! The router skips the converter when its output would equal the column's text in the frame ([`Prepared::passes`]).

mod choice;
mod converter;
mod header_text;
mod json;
#[cfg(test)]
mod tests;
mod text;

pub use converter::{ConvertError, Converter, Prepared, Side};
