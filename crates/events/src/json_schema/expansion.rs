//! Refuses a schema whose references expand without measure.
//!
//! If each of 40 definitions names the next one twice in `allOf`, one value must pass the last definition 2⁴⁰ times. The
//! file is small, but no validation would end.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use serde_json::Value;

use super::Node;

/// The most subschemas that may apply to one value. Validating that many takes longer than a relay could afford.
const MAX_APPLIED: u64 = 10_000_000;

/// The most references and combinations in a row. The validator follows them recursively.
const MAX_DEPTH: usize = 500;

/// The most subschemas to visit again because they are in a cycle: for one value, and for the whole schema. The validator
/// follows every path through a cycle, and ten definitions that all name each other have millions.
const MAX_REVISITS_OF_VALUE: u64 = 100_000;
const MAX_REVISITS: u64 = 2_000_000;

const REFERENCES: [&str; 3] = ["$ref", "$dynamicRef", "$recursiveRef"];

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
    /// Whether it leads back to a subschema on the way to it. The result then depends on that way.
    has_cycle: bool,
}

#[derive(Default)]
struct Counter<'a> {
    /// The expansions that have no cycle.
    known: BTreeMap<*const Value, Expansion>,
    /// The subschemas on the way to the current one, and all that were visited.
    open: BTreeSet<*const Value>,
    visited: BTreeSet<*const Value>,
    revisits_of_value: u64,
    revisits: u64,
    /// The subschemas of parts that are still to be counted.
    pending: Vec<Node<'a>>,
}

/// Returns the reason if the schema exceeds a limit for any value.
pub(super) fn check(root: Node<'_>) -> Result<(), String> {
    let mut counter = Counter { pending: vec![root], ..Counter::default() };
    while let Some(node) = counter.pending.pop() {
        counter.revisits_of_value = 0;
        counter.count(&node)?;
    }
    Ok(())
}

impl<'a> Counter<'a> {
    fn count(&mut self, node: &Node<'a>) -> Result<Expansion, String> {
        let address = ptr::from_ref(node.schema);
        let known = self.known.get(&address).copied();
        if self.open.len() + known.unwrap_or_default().depth > MAX_DEPTH {
            return Err(format!(
                "more than {MAX_DEPTH} references and combinations follow each other; shorten the chain"
            ));
        }
        if let Some(known) = known {
            return Ok(known);
        }
        if !self.open.insert(address) {
            return Ok(Expansion { has_cycle: true, ..Expansion::default() });
        }
        self.visit(node)?;
        let mut applied = subschemas(node, &OF_SAME_VALUE, &MAPS_OF_SAME_VALUE);
        applied.extend(REFERENCES.iter().filter_map(|keyword| node.follow(keyword)));
        let mut total = Expansion { applied: 1, ..Expansion::default() };
        for other in applied {
            let expansion = self.count(&other)?;
            total.applied += expansion.applied;
            total.depth = total.depth.max(expansion.depth + 1);
            total.has_cycle |= expansion.has_cycle;
        }
        if total.applied > MAX_APPLIED {
            return Err(format!(
                "its references apply more than {MAX_APPLIED} subschemas to one value; name each definition only once \
                 in allOf, anyOf and oneOf"
            ));
        }
        self.open.remove(&address);
        if !total.has_cycle {
            self.known.insert(address, total);
        }
        Ok(total)
    }

    fn visit(&mut self, node: &Node<'a>) -> Result<(), String> {
        if self.visited.insert(ptr::from_ref(node.schema)) {
            self.pending.extend(subschemas(node, &OF_PARTS, &MAPS_OF_PARTS));
            return Ok(());
        }
        self.revisits_of_value += 1;
        self.revisits += 1;
        if self.revisits_of_value > MAX_REVISITS_OF_VALUE || self.revisits > MAX_REVISITS {
            let reason = "too many of its references lead back to each other for the same value; remove those cycles \
                          from allOf, anyOf and oneOf";
            return Err(reason.to_owned());
        }
        Ok(())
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
