//! Converts PostgreSQL's `point` and PostGIS's `geometry` and `geography`. The text of the PostGIS types is hex-encoded
//! EWKB.

use bytes::{BufMut as _, Bytes, BytesMut};

use super::binary::from_hex;
use crate::connect::java_text::double_text;
use crate::connect::postgres_text::ValueError;
use crate::connect::{Field, Schema, SchemaType, Value, logical};

pub(super) fn point_schema() -> Schema {
    let fields = vec![
        required("x", SchemaType::Float64),
        required("y", SchemaType::Float64),
        optional("wkb", SchemaType::Bytes),
        optional("srid", SchemaType::Int32),
    ];
    let schema = Schema::of(SchemaType::Struct(fields));
    schema.named(logical::POINT, 1).documented("Geometry (POINT)")
}

/// Returns the `geometry` schema, which is optional even for a NOT NULL column.
pub(super) fn geometry_schema() -> Schema {
    ewkb_schema().named(logical::GEOMETRY, 1).documented("Geometry").optional()
}

pub(super) fn geography_schema() -> Schema {
    ewkb_schema().named(logical::GEOGRAPHY, 1).documented("Geography")
}

fn ewkb_schema() -> Schema {
    let wkb = required("wkb", SchemaType::Bytes);
    let srid = optional("srid", SchemaType::Int32);
    Schema::of(SchemaType::Struct(vec![wkb, srid]))
}

fn required(name: &str, kind: SchemaType) -> Field {
    let schema = Schema::of(kind);
    Field { name: name.into(), schema: schema.into() }
}

fn optional(name: &str, kind: SchemaType) -> Field {
    let schema = Schema::of(kind).optional();
    Field { name: name.into(), schema: schema.into() }
}

/// Converts a `point`, such as `(1.5,2)`.
pub(super) fn point(text: &[u8]) -> Result<Value, ValueError> {
    let malformed = ValueError::Malformed { expected: "a point", offset: 0 };
    let (x, y) = coordinates(text).ok_or(malformed)?;
    let wkb = Value::Bytes(wkb_point(x, y));
    let srid = Value::Null;
    Ok(Value::Struct(vec![Value::Float64(x), Value::Float64(y), wkb, srid]))
}

fn coordinates(text: &[u8]) -> Option<(f64, f64)> {
    let text = std::str::from_utf8(text).ok()?;
    let inner = text.strip_prefix('(')?.strip_suffix(')')?;
    let (x, y) = inner.split_once(',')?;
    Some((x.parse().ok()?, y.parse().ok()?))
}

fn wkb_point(x: f64, y: f64) -> Bytes {
    const LITTLE_ENDIAN: u8 = 1;
    const POINT: u32 = 1;
    let mut wkb = BytesMut::with_capacity(21);
    wkb.put_u8(LITTLE_ENDIAN);
    wkb.put_u32_le(POINT);
    wkb.put_f64_le(x);
    wkb.put_f64_le(y);
    wkb.freeze()
}

/// Converts a `geometry` or `geography`. Invalid text becomes null, as in Debezium, which also logs a warning.
pub(super) fn ewkb(text: &[u8]) -> Value {
    let Ok(ewkb) = from_hex(text) else { return Value::Null };
    let Some(srid) = srid(&ewkb) else { return Value::Null };
    let wkb = Value::Bytes(ewkb.into());
    Value::Struct(vec![wkb, srid])
}

/// Returns the SRID that follows the EWKB type word, or null if the type word has no SRID flag.
fn srid(ewkb: &[u8]) -> Option<Value> {
    const BIG_ENDIAN: u8 = 0;
    const HAS_SRID: i32 = 0x2000_0000;
    let (&byte_order, rest) = ewkb.split_first()?;
    let (&type_word, rest) = rest.split_first_chunk()?;
    let &next_word = rest.first_chunk()?;
    let read = if byte_order == BIG_ENDIAN { i32::from_be_bytes } else { i32::from_le_bytes };
    if read(type_word) & HAS_SRID == 0 {
        return Some(Value::Null);
    }
    Some(Value::Integer(read(next_word).into()))
}

/// Reformats the numbers in the text of a geometric type (`box`, `path`, …) as Java prints them.
pub(super) fn java_text(text: &Bytes) -> Bytes {
    const PUNCTUATION: [char; 9] = ['(', ')', '[', ']', '{', '}', '<', '>', ','];
    let Ok(text) = std::str::from_utf8(text) else { return text.clone() };
    let mut out = Vec::with_capacity(text.len() + 8);
    for piece in text.split_inclusive(PUNCTUATION) {
        let word = piece.trim_end_matches(PUNCTUATION);
        match word.parse::<f64>() {
            Ok(number) => double_text(&mut out, number),
            Err(_) => out.extend_from_slice(word.as_bytes()),
        }
        let punctuation = piece.strip_prefix(word).unwrap_or_default();
        out.extend_from_slice(punctuation.as_bytes());
    }
    Bytes::from(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn formats_shape_numbers_like_java() {
        let cases = [("((5e-324,1e+15),(-0,0.5))", "((4.9E-324,1.0E15),(-0.0,0.5))"), ("<(1,2),x>", "<(1.0,2.0),x>")];
        for (text, expected) in cases {
            assert_eq!(java_text(&Bytes::from_static(text.as_bytes())), expected);
        }
    }
}
