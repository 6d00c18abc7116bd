//! Refuses a schema whose references expand without measure.
//!
//! If each of 40 definitions names the next one twice in `allOf`, one value must pass the last definition 2⁴⁰ times. The
//! file is small, but no validation would end.

use std::collections::BTreeMap;
use std::ptr;

use serde_json::Value;

use super::Node;

/// The most subschemas that may apply to one value. Validating that many takes longer than a relay could afford.
const MAX_APPLIED: u64 = 10_000_000;

/// The most references and combinations in a row. The validator follows them recursively.
const MAX_DEPTH: usize = 500;

/// The keywords whose subschemas apply to the same value.
const OF_SAME_VALUE: [&str; 7] = ["allOf", "anyOf", "oneOf", "not", "if", "then", "else"];
const MAPS_OF_SAME_VALUE: [&str; 2] = ["dependentSchemas", "dependencies"];

/// The keywords whose subschemas apply to a part of the value.
const OF_PARTS: [&str; 8] = [
    "additionalItems",
    "additionalProperties",
    "contains",
    "items",
    "prefixItems",
    "propertyNames",
    "unevaluatedItems",
    "unevaluatedProperties",
];
const MAPS_OF_PARTS: [&str; 2] = ["properties", "patternProperties"];

/// What a subschema expands to.
#[derive(Debug, Clone, Copy, Default)]
struct Expansion {
    applied: u64,
    depth: usize,
}

#[derive(Default)]
struct Counter<'a> {
    /// A subschema that is being counted has an empty expansion here, which ends a cycle.
    known: BTreeMap<*const Value, Expansion>,
    /// The subschemas of parts that are still to be counted.
    pending: Vec<Node<'a>>,
}

/// Returns the reason if the schema exceeds a limit for any value.
pub(super) fn check(root: Node<'_>) -> Result<(), String> {
    let mut counter = Counter { pending: vec![root], ..Counter::default() };
    while let Some(node) = counter.pending.pop() {
        counter.count(&node, 0)?;
    }
    Ok(())
}

impl<'a> Counter<'a> {
    fn count(&mut self, node: &Node<'a>, depth: usize) -> Result<Expansion, String> {
        let address = ptr::from_ref(node.schema);
        let known = self.known.get(&address).copied();
        if depth + known.unwrap_or_default().depth > MAX_DEPTH {
            return Err(format!(
                "more than {MAX_DEPTH} references and combinations follow each other; shorten the chain"
            ));
        }
        if let Some(known) = known {
            return Ok(known);
        }
        self.known.insert(address, Expansion::default());
        self.pending.extend(subschemas(node, &OF_PARTS, &MAPS_OF_PARTS));
        let mut applied = subschemas(node, &OF_SAME_VALUE, &MAPS_OF_SAME_VALUE);
        applied.extend(node.target());
        let mut total = Expansion { applied: 1, depth: 0 };
        for other in applied {
            let expansion = self.count(&other, depth + 1)?;
            total.applied += expansion.applied;
            total.depth = total.depth.max(expansion.depth + 1);
        }
        if total.applied > MAX_APPLIED {
            return Err(format!(
                "its references apply more than {MAX_APPLIED} subschemas to one value; name each definition only once \
                 in allOf, anyOf and oneOf"
            ));
        }
        self.known.insert(address, total);
        Ok(total)
    }
}

/// Returns the subschemas of some keywords. Those in `keywords` have one or a list, and those in `maps` one by name.
fn subschemas<'a>(node: &Node<'a>, keywords: &[&str], maps: &[&str]) -> Vec<Node<'a>> {
    let mut schemas: Vec<&Value> = Vec::new();
    for keyword in keywords {
        match node.schema.get(keyword) {
            Some(Value::Array(list)) => schemas.extend(list),
            one => schemas.extend(one),
        }
    }
    for keyword in maps {
        if let Some(Value::Object(by_name)) = node.schema.get(keyword) {
            schemas.extend(by_name.values());
        }
    }
    schemas.into_iter().map(|schema| node.child(schema)).collect()
}
