//! Kafka Connect's data model: the intermediate form between a column's text from PostgreSQL and the bytes of a key,
//! value or header.
//!
//! Debezium gives every column a schema and a value in this model, and Connect's converters serialize the pair.
//! Producing the same bytes requires the same model:
//!
//! - `int32` and `int64` values serialize identically, but published schemas name them differently.
//! - One converter writes a `Decimal` as bytes, and another writes it as digits.
//! - A column's DEFAULT is part of its schema and replaces NULL.
//!
//! [`mod@column`] parses column text into this model, and [`convert`]
//! serializes it.
//!
//! Most rows have a text key, value and headers. Those rows bypass this module, because their table's binding passes
//! text through unchanged.

pub mod column;
pub mod convert;
pub mod expand;
pub(crate) mod java_regex;
pub(crate) mod java_text;
mod options;
pub mod postgres_text;
mod schema;
mod value;

pub use options::{
    BinaryHandling, ConverterChoice, DecimalHandling, HstoreHandling, IntervalHandling, Options, SchemaNameAdjustment,
    TimePrecision,
};
pub use schema::{Field, Schema, SchemaType, logical};
pub use value::{Decimal, Value};
