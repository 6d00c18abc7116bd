//! Converts pgvector's `vector`, `halfvec` and `sparsevec`.
//!
//! Debezium cannot parse an empty vector (`[]`) or a sparse vector whose indexes exceed 16 bits. It logs a warning and
//! publishes null for those.

use std::str::FromStr;

use super::hash_order::{Key, iteration_order};
use crate::connect::postgres_text::ValueError;
use crate::connect::{Field, Schema, SchemaType, Value, logical};

const UNREADABLE: ValueError = ValueError::Unrepresentable { expected: "a vector that Debezium cannot parse" };

pub(super) fn double_schema() -> Schema {
    array_of(SchemaType::Float64).named(logical::DOUBLE_VECTOR, 1)
}

pub(super) fn float_schema() -> Schema {
    array_of(SchemaType::Float32).named(logical::FLOAT_VECTOR, 1)
}

fn array_of(element: SchemaType) -> Schema {
    let element = Schema::of(element);
    Schema::of(SchemaType::Array(element.into()))
}

pub(super) fn sparse_schema() -> Schema {
    let index = Schema::of(SchemaType::Int16);
    let number = Schema::of(SchemaType::Float64);
    let elements = SchemaType::Map(index.into(), number.into());
    let fields = vec![field("dimensions", SchemaType::Int16), field("vector", elements)];
    let schema = Schema::of(SchemaType::Struct(fields));
    schema.named(logical::SPARSE_DOUBLE_VECTOR, 1).documented("Sparse double vector")
}

fn field(name: &str, kind: SchemaType) -> Field {
    Field { name: name.into(), schema: Schema::of(kind).into() }
}

/// Converts a `vector`, such as `[1,2.5,-3]`.
pub(super) fn doubles(text: &[u8]) -> Result<Value, ValueError> {
    numbers(text, Value::Float64)
}

/// Converts a `halfvec`, such as `[1,2.5,-3]`.
pub(super) fn floats(text: &[u8]) -> Result<Value, ValueError> {
    numbers(text, Value::Float32)
}

fn numbers<T: FromStr>(text: &[u8], to_value: impl Fn(T) -> Value) -> Result<Value, ValueError> {
    let text = str::from_utf8(text).map_err(|_| UNREADABLE)?;
    let text = text.strip_prefix('[').ok_or(UNREADABLE)?;
    let list = text.strip_suffix(']').ok_or(UNREADABLE)?;
    let mut values = Vec::new();
    for element in list.split(',') {
        let number = element.parse().map_err(|_| UNREADABLE)?;
        values.push(to_value(number));
    }
    Ok(Value::Array(values))
}

/// Converts a `sparsevec`, such as `{1:1.5,3:2}/5`.
pub(super) fn sparse(text: &[u8]) -> Result<Value, ValueError> {
    let text = str::from_utf8(text).map_err(|_| UNREADABLE)?;
    read_sparse(text).ok_or(UNREADABLE)
}

fn read_sparse(text: &str) -> Option<Value> {
    let (list, dimensions) = text.strip_prefix('{')?.split_once("}/")?;
    let dimensions: i16 = dimensions.parse().ok()?;
    let mut keys = Vec::new();
    let mut entries = Vec::new();
    for element in list.split(',').filter(|element| !element.is_empty()) {
        let (index, number) = element.split_once(':')?;
        let index: i16 = index.parse().ok()?;
        let number: f64 = number.parse().ok()?;
        keys.push(Key::from_number(index));
        entries.push((Value::Integer(index.into()), Value::Float64(number)));
    }
    // Debezium publishes the entries in the order of a Java `HashMap`.
    let mut map = Vec::new();
    for position in iteration_order(&keys, keys.len()) {
        map.extend(entries.get(position).cloned());
    }
    let dimensions = Value::Integer(dimensions.into());
    Some(Value::Struct(vec![dimensions, Value::Map(map)]))
}
