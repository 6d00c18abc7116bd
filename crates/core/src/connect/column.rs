//! Converts a column's text to a Connect value, as Debezium's PostgreSQL connector does.
//!
//! A converter's output depends on the value's schema. The schema depends on the column's type and type modifier, the
//! catalog, and the connector options. [`ColumnType::new`] resolves these once per table definition, so each value
//! costs only one `match` and one parser call.
//!
//! # Compatibility with Debezium
//!
//! The output matches Debezium's byte for byte, including its quirks:
//!
//! - Integer overflows are reproduced.
//! - Dates in arrays use the Julian calendar before 1582-10-15.
//! - A value that Debezium cannot convert becomes null, because Debezium only logs a warning. Examples are `NaN` as a
//!   decimal, a multidimensional integer array, and every `name`.
//! - An `int2vector` has no elements.
//!
//! Where Debezium cannot publish a value, walpost publishes it if the result is unambiguous and rejects it otherwise:
//!
//! | type or value | Debezium | walpost |
//! |---|---|---|
//! | unknown types | omits the column | PostgreSQL's text, as a string with no schema name |
//! | arrays of `money`, `name`, `interval`, `varbit`, `xml`, `point` | always omits the column | PostgreSQL's text |
//! | `name` in a NOT NULL column | fails, because it converts every `name` to null | the text |
//! | a domain over an enum | does not start | same as the enum |
//! | a multidimensional text array | publishes Java object names | the literals of the inner arrays |
//! | `timetz` with seconds in its offset | fails | same as any other `timetz` |
//! | `interval` whose hours overflow 32 bits | fails | same as any other `interval` |
//! | an unconvertible value in a NOT NULL column with no default | fails | [`ValueError::Unrepresentable`] |
//!
//! Unknown types include composite types, user-defined ranges, multiranges, `tsquery`, `pg_lsn`, `box` and domains in
//! arrays. With `include.unknown.datatypes`, walpost publishes the same bytes for them as Debezium.
//!
//! # Input format
//!
//! Text that PostgreSQL does not emit under the replication session's settings is [`ValueError::Malformed`]. The
//! settings are:
//!
//! - `DateStyle=ISO`, `IntervalStyle=postgres` and `lc_monetary=C`.
//! - `TimeZone=UTC`. Any other offset is converted to UTC, so only `tstzrange` exposes this setting.
//! - `extra_float_digits=1`, which gives the shortest digits that round-trip.
//! - Either value of `bytea_output`.
//!
//! # Sources
//!
//! - Debezium 3.6.1: `PostgresValueConverter`, `JdbcValueConverters`, `TypeRegistry`,
//!   `ReplicationMessageColumnValueResolver`, `TableSchemaBuilder`, `PostgresDefaultValueConverter`.
//! - pgjdbc 42.7.11: `ArrayDecoding`, `TypeInfoCache`, `TimestampUtils`, `PGInterval`, `HStoreConverter`.
//!
//! `recorded.txt` holds the output of those classes for several hundred columns, and the tests compare against it.

mod array;
mod binary;
mod bits;
mod default;
mod geometry;
mod hash_order;
mod hstore;
mod interval;
mod labels;
mod loss;
mod numeric;
mod reader;
mod resolve;
mod temporal;
mod vector;

use std::sync::Arc;

use bytes::Bytes;
pub(crate) use interval::interval_micros;
pub(crate) use labels::Labels;
use reader::ValueReader;

use crate::connect::postgres_text::ValueError;
use crate::connect::{Options, Schema, SchemaType, Value};
use crate::protocol::pgoutput::Column;
use crate::table::description::{Description, TypeKind};

/// A column's schema, and the reader that converts its text to a value.
#[derive(Debug, Clone)]
pub struct ColumnType {
    schema: Arc<Schema>,
    reader: ValueReader,
    /// Whether an explicit NULL stays NULL although the column has a DEFAULT.
    keeps_null: bool,
}

/// How a column's text relates to its value, which determines whether a converter can copy the text without parsing it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum TextForm {
    /// The value is a string, and the text is that string.
    Verbatim,
    /// The value is an integer, and the text is its decimal form.
    Digits,
    /// The text must be parsed.
    Other,
}

impl ColumnType {
    /// Resolves the schema and reader for a column of a relation.
    #[must_use]
    pub fn new(column: &Column<'_>, description: &Description, options: &Options) -> Self {
        let described = description.column(column.name);
        let domain = description.type_of(column.type_id).map(|described| &described.kind);
        let is_required = described.is_some_and(|described| described.not_null)
            || matches!(domain, Some(TypeKind::Domain { not_null: true, .. }));
        let Some((schema, reader)) = resolve::column_type(column, description, options) else {
            let schema = Schema { is_optional: !is_required, ..Schema::of(SchemaType::String) };
            return Self { schema: Arc::new(schema), reader: ValueReader::Text, keeps_null: false };
        };
        let default = described.and_then(|described| described.default.as_deref()).and_then(|expression| {
            default::value(expression, &reader, column.type_id, description.type_of(column.type_id))
        });
        let is_optional = schema.is_optional || !is_required;
        let reader = match reader {
            ValueReader::TextAsNull if !is_optional => ValueReader::Text,
            reader => reader,
        };
        Self { schema: Arc::new(Schema { is_optional, default, ..schema }), reader, keeps_null: false }
    }

    /// Sets whether an explicit NULL stays NULL although the column has a DEFAULT.
    pub(crate) fn keeping_null(self, keeps_null: bool) -> Self {
        Self { keeps_null, ..self }
    }

    /// Returns the value to publish for an explicit NULL.
    pub(crate) fn null(&self) -> Value {
        if self.keeps_null { Value::Null } else { self.schema.null() }
    }

    /// Returns the schema, including the column's DEFAULT and optionality.
    #[must_use]
    pub fn schema(&self) -> &Arc<Schema> {
        &self.schema
    }

    /// Returns how the column's text relates to its value.
    #[must_use]
    pub fn text_form(&self) -> TextForm {
        match self.reader {
            ValueReader::Text => TextForm::Verbatim,
            ValueReader::Integer => TextForm::Digits,
            _ => TextForm::Other,
        }
    }

    /// Converts the text of a non-NULL value.
    ///
    /// The result is [`Value::Null`] where Debezium logs a warning and publishes null. The caller must treat that like
    /// NULL and substitute the schema's default.
    ///
    /// # Errors
    /// Fails if the text is not in PostgreSQL's output format for the type. Also fails if the schema cannot represent
    /// the value and is neither optional nor has a default.
    pub fn read(&self, text: &Bytes) -> Result<Value, ValueError> {
        let value = match self.reader.read(text) {
            Err(unrepresentable @ ValueError::Unrepresentable { .. }) => Err(unrepresentable),
            Ok(Value::Null) => Err(ValueError::Unrepresentable { expected: "one that Debezium publishes as null" }),
            read => return read,
        };
        if self.schema.is_optional || self.schema.default.is_some() { Ok(Value::Null) } else { value }
    }
}

#[cfg(test)]
mod tests;
