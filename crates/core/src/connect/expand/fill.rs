//! Converts a document to a value of its schema, like `JsonSchemaData.toConnectData` with the checks of Connect's
//! `Struct`.

use bytes::Bytes;

use super::document::{Document, Node, Object};
use crate::connect::{Field, Schema, SchemaType, Value};

/// Converts a document to a value of `schema`. Returns `None` if the document does not fit or the value would be far
/// larger than the document. That happens in an array of differently shaped objects, where each object gets a null for
/// every field that it lacks.
pub(super) fn fill(document: &Document<'_>, schema: &Schema) -> Option<Value> {
    let mut fill = Fill { null_budget: document.length().saturating_add(1 << 20) };
    match &document.root {
        Node::Object(_) => fill.value(&document.root, schema),
        _ => None,
    }
}

struct Fill {
    /// How many more missing members may be filled with null.
    null_budget: usize,
}

impl Fill {
    fn value(&mut self, node: &Node<'_>, schema: &Schema) -> Option<Value> {
        Some(match (node, &schema.kind) {
            (Node::Null, _) if schema.is_optional => Value::Null,
            (Node::Boolean(value), SchemaType::Boolean) => Value::Boolean(*value),
            (Node::Integer(number), SchemaType::Int32) if is_int(*number) => Value::Integer(*number),
            (Node::Integer(number), SchemaType::Int64) if !is_int(*number) => Value::Integer(*number),
            (Node::Float(number), SchemaType::Float64) => Value::Float64(*number),
            (Node::String(text), SchemaType::String) => Value::String(Bytes::copy_from_slice(text)),
            (Node::Array(items), SchemaType::Array(item)) => {
                Value::Array(items.iter().map(|node| self.value(node, item)).collect::<Option<_>>()?)
            }
            (Node::Object(object), SchemaType::Struct(fields)) => self.structure(object, fields)?,
            _ => return None,
        })
    }

    /// Converts an object. Fields that the object lacks become null, and members that the schema lacks are dropped.
    fn structure(&mut self, object: &Object<'_>, fields: &[Field]) -> Option<Value> {
        let mut values = Vec::with_capacity(fields.len());
        let mut hint = 0;
        for field in fields {
            let index = object.position(&field.name, hint);
            values.push(match index.and_then(|index| object.members.get(index)) {
                Some(member) => self.value(&member.value, &field.schema)?,
                None => {
                    self.null_budget = self.null_budget.checked_sub(1)?;
                    Value::Null
                }
            });
            hint = index.map_or(hint, |index| index + 1);
        }
        Some(Value::Struct(values))
    }
}

/// Returns whether the number fits in a Java `int`.
fn is_int(number: i64) -> bool {
    i32::try_from(number).is_ok()
}
