//! Dispatches a column's text to the parser for its type.

use bytes::Bytes;

use super::array::{self, Element};
use super::numeric::{Money, Numeric};
use super::temporal::{self, Unit};
use super::{binary, bits, geometry, hstore, interval, vector};
use crate::connect::postgres_text::{ValueError, parse_bool, parse_i64};
use crate::connect::{BinaryHandling, HstoreHandling, IntervalHandling, TimePrecision, Value};

/// How to convert a column's text to a Connect value.
#[derive(Debug, Clone)]
pub(super) enum ValueReader {
    /// The text is the value.
    Text,
    /// `smallint`, `integer`, `bigint` and `oid`.
    Integer,
    Boolean,
    Float4,
    Float8,
    Numeric(Numeric),
    Money(Money),
    /// `bit` and `varbit`, with the column's length in bits.
    Bits(i32),
    Bytea(BinaryHandling),
    /// A type that Debezium does not support, published as the bytes of its text.
    Opaque(BinaryHandling),
    /// Like `Opaque`, for a geometric type whose numbers Java reformats.
    OpaqueShape(BinaryHandling),
    Date(TimePrecision),
    Time(Unit),
    Timetz,
    Timestamp(Unit),
    /// `timestamptz`, with the number of fractional digits.
    Timestamptz(i32),
    Interval(IntervalHandling),
    Hstore(HstoreHandling),
    Point,
    /// `geometry` and `geography`.
    Ewkb,
    DoubleVector,
    FloatVector,
    SparseVector,
    Array(Box<ArrayReader>),
    /// Debezium publishes null for every value.
    AlwaysNull,
    /// Text that Debezium publishes as null. A NOT NULL column uses `Text` instead.
    TextAsNull,
    /// Debezium publishes an empty array for every value.
    EmptyArray,
}

/// How to convert an array.
#[derive(Debug, Clone)]
pub(super) struct ArrayReader {
    pub(super) element: ValueReader,
    /// Whether an element may be null.
    pub(super) allows_nulls: bool,
    /// Whether a nested array is published as its literal text. Otherwise it becomes null.
    pub(super) nested_as_literal: bool,
    pub(super) delimiter: u8,
}

impl ValueReader {
    pub(super) fn read(&self, text: &Bytes) -> Result<Value, ValueError> {
        match self {
            Self::Text => Ok(Value::String(text.clone())),
            Self::Integer => parse_i64(text).map(Value::Integer),
            Self::Boolean => parse_bool(text).map(Value::Boolean),
            Self::Float4 => float(text).map(Value::Float32),
            Self::Float8 => float(text).map(Value::Float64),
            Self::Numeric(numeric) => numeric.read(text),
            Self::Money(money) => money.read(text),
            Self::Bits(length) => bits::read(*length, text),
            Self::Bytea(mode) => binary::read(*mode, text),
            Self::Opaque(mode) => Ok(binary::value(*mode, text.clone())),
            Self::OpaqueShape(mode) => Ok(binary::value(*mode, geometry::java_text(text))),
            Self::Date(mode) => temporal::date(*mode, text),
            Self::Time(unit) => temporal::time(*unit, text),
            Self::Timetz => temporal::timetz(text),
            Self::Timestamp(unit) => temporal::timestamp(*unit, text),
            Self::Timestamptz(digits) => temporal::timestamptz(*digits, text),
            Self::Interval(mode) => interval::read(*mode, text),
            Self::Hstore(mode) => hstore::read(*mode, text),
            Self::Point => geometry::point(text),
            Self::Ewkb => Ok(geometry::ewkb(text)),
            Self::DoubleVector => vector::doubles(text),
            Self::FloatVector => vector::floats(text),
            Self::SparseVector => vector::sparse(text),
            Self::Array(array) => array.read(text),
            Self::AlwaysNull | Self::TextAsNull => Ok(Value::Null),
            Self::EmptyArray => Ok(Value::Array(Vec::new())),
        }
    }

    /// Converts an array element. Debezium reads elements through pgjdbc, which converts some types differently.
    pub(super) fn read_element(&self, text: &Bytes) -> Result<Value, ValueError> {
        match self {
            Self::Numeric(numeric) => numeric.read_element(text),
            Self::Date(mode) => temporal::date_element(*mode, text),
            Self::Time(unit) => temporal::time_element(*unit, text),
            Self::Timetz => temporal::timetz_element(text),
            Self::Timestamp(unit) => temporal::timestamp_element(*unit, text),
            Self::Timestamptz(digits) => temporal::timestamptz_element(*digits, text),
            _ => self.read(text),
        }
    }
}

impl ArrayReader {
    fn read(&self, text: &Bytes) -> Result<Value, ValueError> {
        let elements = array::elements(text, self.delimiter)?;
        elements.into_iter().map(|element| self.element(element)).collect::<Result<_, _>>().map(Value::Array)
    }

    fn element(&self, element: Element) -> Result<Value, ValueError> {
        let value = match element {
            Element::Null => Value::Null,
            Element::Text(text) => self.element.read_element(&text)?,
            Element::Array(literal) if self.nested_as_literal => Value::String(literal),
            Element::Array(_) => Value::Null,
        };
        match value {
            Value::Null if !self.allows_nulls => {
                Err(ValueError::Unrepresentable { expected: "an array with a null element" })
            }
            value => Ok(value),
        }
    }
}

/// Parses the output of `float8out`. Rust's parser accepts its numbers, `NaN` and `Infinity` unchanged.
fn float<T: std::str::FromStr>(text: &[u8]) -> Result<T, ValueError> {
    let number = std::str::from_utf8(text).ok().and_then(|text| text.parse().ok());
    number.ok_or(ValueError::Malformed { expected: "a floating-point number", offset: 0 })
}
