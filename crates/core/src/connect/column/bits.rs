//! Converts `bit` and `varbit`.
//!
//! A one-bit column is a boolean. A longer one becomes little-endian bytes, up to the highest set bit. An empty
//! `varbit(1)` has no boolean value, so Debezium logs a warning and publishes null.

use bytes::Bytes;

use crate::connect::postgres_text::ValueError;
use crate::connect::{Schema, SchemaType, Value, logical};

const EXPECTED: &str = "a bit string";

/// Returns the schema for a column of up to `length` bits.
pub(super) fn schema(length: i32) -> Schema {
    if length <= 1 {
        return Schema::of(SchemaType::Boolean);
    }
    Schema::of(SchemaType::Bytes).named(logical::BITS, 1).with_parameter("length", length.to_string())
}

/// Converts a value from a column of up to `length` bits.
pub(super) fn read(length: i32, text: &[u8]) -> Result<Value, ValueError> {
    if let Some(invalid_at) = text.iter().position(|byte| !matches!(byte, b'0' | b'1')) {
        return Err(ValueError::Malformed { expected: EXPECTED, offset: invalid_at });
    }
    if length > 1 {
        return Ok(Value::Bytes(little_endian(text)));
    }
    if text.is_empty() {
        return Err(ValueError::Unrepresentable { expected: "an empty bit string" });
    }
    Ok(Value::Boolean(text.contains(&b'1')))
}

fn little_endian(text: &[u8]) -> Bytes {
    let highest = text.iter().position(|bit| *bit == b'1').unwrap_or(text.len());
    let significant = text.get(highest..).unwrap_or_default();
    let byte = |bits: &[u8]| bits.iter().fold(0, |byte, bit| byte << 1 | (bit - b'0'));
    significant.rchunks(8).map(byte).collect()
}
