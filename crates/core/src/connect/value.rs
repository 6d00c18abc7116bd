//! Values of Connect's data model, which mirror the Java objects that Connect uses.

use bytes::Bytes;
use num_bigint::BigInt;

/// A Connect value. Its schema supplies the integer width, the logical type and the field names.
#[derive(Debug, Clone, PartialEq)]
pub enum Value {
    /// Null.
    Null,
    /// `boolean`
    Boolean(bool),
    /// `int8`, `int16`, `int32` or `int64`. Also Connect's date, time and timestamp types, which Java stores as a
    /// `Date`.
    Integer(i64),
    /// `float`
    Float32(f32),
    /// `double`
    Float64(f64),
    /// `string`, in UTF-8. Usually a slice of the replication frame.
    String(Bytes),
    /// `bytes`
    Bytes(Bytes),
    /// `bytes` of the logical type `Decimal`.
    Decimal(Decimal),
    /// `array`
    Array(Vec<Value>),
    /// `map`, in the iteration order of Java's map.
    Map(Vec<(Value, Value)>),
    /// `struct`: one value per field, in schema order.
    Struct(Vec<Value>),
    /// A compact JSON document with no schema, whose numbers keep their original text. Debezium has no equivalent:
    /// walpost uses it where an inconsistent document would make Debezium's task fail.
    Json(Bytes),
}

/// A decimal number, represented like `java.math.BigDecimal`: `unscaled × 10^-scale`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Decimal {
    /// The digits as an integer.
    pub unscaled: BigInt,
    /// The number of digits after the decimal point. A negative scale appends zeros.
    pub scale: i32,
}
