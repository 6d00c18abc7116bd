//! Detects values that Debezium's conversion replaces with null or with a different value.
//!
//! Rounding that the configured mode asks for is not a loss: milliseconds under `time.precision.mode = connect`,
//! `decimal.handling.mode = double`, and the average month of `interval.handling.mode = numeric`.

use bytes::Bytes;

use super::array::{self, Element};
use super::reader::{ArrayReader, ValueReader};
use super::{ColumnType, temporal};
use crate::connect::{DecimalHandling, Value};

impl ColumnType {
    /// Whether [`loses`](Self::loses) is true for any value of this column.
    pub(crate) fn can_lose_values(&self) -> bool {
        can_lose(&self.reader)
    }

    /// Whether the published bytes fail to preserve this value, which is not NULL.
    pub(crate) fn loses(&self, text: &Bytes) -> bool {
        loses(&self.reader, text)
    }
}

fn can_lose(reader: &ValueReader) -> bool {
    match reader {
        ValueReader::Text
        | ValueReader::Integer
        | ValueReader::Boolean
        | ValueReader::Float4
        | ValueReader::Float8
        | ValueReader::Money(_)
        | ValueReader::Bytea(_)
        | ValueReader::Opaque(_)
        | ValueReader::OpaqueShape(_)
        | ValueReader::Time(_)
        | ValueReader::Timetz
        | ValueReader::Timestamptz(_)
        | ValueReader::Hstore(_) => false,
        ValueReader::Numeric(_)
        | ValueReader::Bits(_)
        | ValueReader::Date(_)
        | ValueReader::Timestamp(_)
        | ValueReader::Interval(_)
        | ValueReader::Point
        | ValueReader::Ewkb
        | ValueReader::DoubleVector
        | ValueReader::FloatVector
        | ValueReader::SparseVector
        | ValueReader::Array(_)
        | ValueReader::AlwaysNull
        | ValueReader::TextAsNull
        | ValueReader::EmptyArray => true,
    }
}

fn loses(reader: &ValueReader, text: &Bytes) -> bool {
    let is_infinite = matches!(text.as_ref(), b"infinity" | b"-infinity");
    match reader {
        _ if !can_lose(reader) => false,
        ValueReader::Date(_) => is_infinite,
        ValueReader::Timestamp(unit) => is_infinite || temporal::overflows(*unit, text),
        ValueReader::Interval(_) => is_infinite || matches!(reader.read(text), Ok(Value::Integer(i64::MIN | i64::MAX))),
        ValueReader::Numeric(numeric) => {
            let is_number = text.last().is_some_and(u8::is_ascii_digit);
            match numeric.mode {
                DecimalHandling::Precise => !is_number,
                DecimalHandling::String => false,
                DecimalHandling::Double => {
                    is_number && matches!(reader.read(text), Ok(Value::Float64(double)) if !double.is_finite())
                }
            }
        }
        ValueReader::EmptyArray => !text.is_empty(),
        ValueReader::Array(reader) => array::elements(text, reader.delimiter)
            .is_ok_and(|elements| elements.iter().any(|element| loses_element(reader, element))),
        _ => matches!(reader.read(text), Ok(Value::Null) | Err(_)),
    }
}

fn loses_element(array: &ArrayReader, element: &Element) -> bool {
    let reader = &array.element;
    match element {
        Element::Null => !array.allows_nulls,
        Element::Array(_) => !array.nested_as_literal,
        Element::Text(text) => match reader {
            ValueReader::Numeric(_) if !text.last().is_some_and(u8::is_ascii_digit) => true,
            // pgjdbc reads elements through `java.sql`, which drops the era and fractions of a second.
            ValueReader::Date(_)
            | ValueReader::Time(_)
            | ValueReader::Timetz
            | ValueReader::Timestamp(_)
            | ValueReader::Timestamptz(_) => {
                loses(reader, text) || reader.read_element(text).ok() != reader.read(text).ok()
            }
            _ => loses(reader, text),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::connect::Options;
    use crate::connect::postgres_text::oid;
    use crate::protocol::pgoutput::Column;
    use crate::table::description::Description;

    #[test]
    fn replaced_values_are_losses_and_requested_rounding_is_not() {
        const INT4_ARRAY: u32 = 1007;
        const DATE_ARRAY: u32 = 1182;
        const TIME_ARRAY: u32 = 1183;
        const NUMERIC_ARRAY: u32 = 1231;
        const INT2_VECTOR: u32 = 22;
        let plain = ("time.precision.mode", "adaptive");
        let nanos = ("time.precision.mode", "nanoseconds");
        let double = ("decimal.handling.mode", "double");
        let huge = "9".repeat(400);
        for (option, type_id, text, is_lost) in [
            (nanos, oid::TIMESTAMP, "2300-01-01 00:00:00", true),
            (nanos, oid::TIMESTAMP, "2200-01-01 00:00:00", false),
            (plain, oid::TIMESTAMP, "2300-01-01 00:00:00", false),
            (plain, oid::TIMESTAMP, "294276-01-01 00:00:00", true),
            (plain, oid::TIMESTAMP, "infinity", true),
            (("time.precision.mode", "connect"), oid::TIMESTAMP, "2020-01-01 00:00:00.123456", false),
            (plain, oid::TIMESTAMPTZ, "infinity", false),
            (plain, oid::DATE, "infinity", true),
            (plain, oid::DATE, "-infinity", true),
            (plain, oid::DATE, "0044-03-15 BC", false),
            (plain, oid::INTERVAL, "infinity", true),
            (plain, oid::INTERVAL, "178000000 years", true),
            (plain, oid::INTERVAL, "1 mon", false),
            (plain, oid::NUMERIC, "NaN", true),
            (plain, oid::NUMERIC, "1.50", false),
            (double, oid::NUMERIC, "NaN", false),
            (double, oid::NUMERIC, "0.12345678901234567890123", false),
            (double, oid::NUMERIC, huge.as_str(), true),
            (plain, oid::NAME, "alice", true),
            (plain, oid::TEXT, "infinity", false),
            (plain, INT2_VECTOR, "1 2", true),
            (plain, INT4_ARRAY, "{1,NULL}", false),
            (plain, INT4_ARRAY, "{{1},{2}}", true),
            (plain, DATE_ARRAY, "{2020-01-01}", false),
            (plain, DATE_ARRAY, "{\"0044-03-15 BC\"}", true),
            (plain, TIME_ARRAY, "{01:02:03.456}", false),
            (plain, TIME_ARRAY, "{01:02:03.456789}", true),
            (double, NUMERIC_ARRAY, "{NaN}", true),
        ] {
            let options = Options::from_pairs([option]).unwrap().options;
            let column = Column { flags: 0, name: "c", type_id, type_modifier: -1 };
            let column_type = ColumnType::new(&column, &Description::default(), &options);
            let text = Bytes::copy_from_slice(text.as_bytes());
            assert_eq!(column_type.loses(&text), is_lost, "{option:?} {type_id} {text:?}");
        }
    }
}
