//! Reduces a JSON Schema to what a consumer's code depends on: fields, their types, and which of them are required.

use std::collections::{BTreeMap, BTreeSet};
use std::ptr;

use serde_json::Value;

use super::budget::Budget;
use crate::json_schema::Node;

/// The most alternatives that are kept for one value. Combined `anyOf` lists multiply.
const MAX_SHAPES: usize = 1000;

/// The way from a value to a part of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Step<'a> {
    Field(&'a str),
    /// The members whose names match a pattern. The empty pattern stands for `additionalProperties`.
    Members(&'a str),
    Element(usize),
    OtherElements,
}

/// One alternative for a value. Its parts are not expanded, so a recursive schema has a finite shape.
#[derive(Clone, Default)]
pub(super) struct Shape<'a> {
    /// The allowed types, or `None` for all.
    pub(super) types: Option<BTreeSet<&'a str>>,
    /// The only allowed value.
    constant: Option<&'a Value>,
    pub(super) required: BTreeSet<&'a str>,
    /// The subschemas that all apply to each part.
    pub(super) parts: BTreeMap<Step<'a>, Vec<Node<'a>>>,
}

impl<'a> Shape<'a> {
    /// Returns the alternatives for a value to which all `nodes` apply.
    pub(super) fn alternatives(nodes: &[Node<'a>], budget: &Budget) -> Vec<Self> {
        let mut shapes = vec![Self::default()];
        for node in nodes {
            let expanded = expand(node, &mut Vec::new(), budget);
            shapes = product(&shapes, &expanded, budget);
        }
        shapes
    }

    /// Returns the fields that have a fixed value, by which a consumer distinguishes alternatives.
    pub(super) fn tags(&self, budget: &Budget) -> BTreeMap<&'a str, &'a Value> {
        let mut tags = BTreeMap::new();
        for (step, nodes) in &self.parts {
            if let Step::Field(name) = step
                && let [only] = Self::alternatives(nodes, budget).as_slice()
                && let Some(constant) = only.constant
            {
                tags.insert(*name, constant);
            }
        }
        tags
    }

    /// Counts the differences from another shape at every depth. Nested alternatives are paired in their order.
    pub(super) fn distance(&self, other: &Self, budget: &Budget) -> usize {
        let mut distance = 0;
        let mut seen = BTreeSet::new();
        let mut pairs = vec![(self.clone(), other.clone())];
        while let Some((one, other)) = pairs.pop()
            && budget.allows(one.size() + other.size())
        {
            distance += usize::from(one.types != other.types);
            distance += usize::from(one.constant != other.constant);
            distance += one.required.symmetric_difference(&other.required).count();
            distance += other.parts.keys().filter(|step| !one.parts.contains_key(step)).count();
            for (step, nodes) in &one.parts {
                let Some(other_nodes) = other.parts.get(step) else {
                    distance += 1;
                    continue;
                };
                if seen.insert((addresses(nodes), addresses(other_nodes))) {
                    let shapes = Self::alternatives(nodes, budget);
                    let others = Self::alternatives(other_nodes, budget);
                    distance += shapes.len().abs_diff(others.len());
                    pairs.extend(shapes.into_iter().zip(others));
                }
            }
        }
        distance
    }

    /// Returns about how many steps it takes to copy or compare the shape.
    pub(super) fn size(&self) -> usize {
        1 + self.parts.len()
    }

    /// Returns whether the value may have the JSON Schema type with this name.
    pub(super) fn may_be(&self, name: &str) -> bool {
        let Some(types) = &self.types else { return true };
        let is_within_number = name == "integer" && types.contains("number");
        types.contains(name) || is_within_number
    }

    /// Reads the keywords of one subschema, without those that combine others.
    fn own(node: &Node<'a>) -> Self {
        let schema = node.schema;
        let required: BTreeSet<&str> = list(schema, "required").filter_map(Value::as_str).collect();
        let mut parts = BTreeMap::new();
        for name in &required {
            parts.insert(Step::Field(name), Vec::new());
        }
        for (step, subschema) in subschemas(schema) {
            parts.insert(step, vec![node.child(subschema)]);
        }
        Self { types: types_of(schema), constant: constant_of(schema), required, parts }
    }

    /// Returns the shape of a value that has both shapes, unless no value can.
    fn and(&self, other: &Self) -> Option<Self> {
        let mut both = self.clone();
        if self.types.is_some() || other.types.is_some() {
            let mut types = self.types.clone().unwrap_or_default();
            types.extend(other.types.iter().flatten());
            types.retain(|name| self.may_be(name) && other.may_be(name));
            if types.is_empty() {
                return None;
            }
            both.types = Some(types);
        }
        both.constant = self.constant.or(other.constant);
        both.required.extend(&other.required);
        for (step, nodes) in &other.parts {
            let known = both.parts.entry(*step).or_default();
            for node in nodes {
                let is_known = known.iter().any(|known| ptr::eq(known.schema, node.schema));
                if !is_known {
                    known.push(node.clone());
                }
            }
        }
        Some(both)
    }
}

/// Identifies some subschemas, so that a walk through a recursive schema ends.
pub(super) fn addresses(nodes: &[Node<'_>]) -> BTreeSet<*const Value> {
    nodes.iter().map(|node| ptr::from_ref(node.schema)).collect()
}

/// Resolves `$ref`, `allOf`, `anyOf` and `oneOf`. `open` has the subschemas that are being expanded, to end a cycle.
fn expand<'a>(node: &Node<'a>, open: &mut Vec<&'a Value>, budget: &Budget) -> Vec<Shape<'a>> {
    let is_cycle = open.iter().any(|schema| ptr::eq(*schema, node.schema));
    if !budget.allows(1) || is_cycle {
        return vec![Shape::default()];
    }
    open.push(node.schema);
    let mut shapes = vec![Shape::own(node)];
    if let Some(target) = node.target() {
        shapes = product(&shapes, &expand(&target, open, budget), budget);
    }
    for schema in list(node.schema, "allOf") {
        shapes = product(&shapes, &expand(&node.child(schema), open, budget), budget);
    }
    for keyword in ["anyOf", "oneOf"] {
        if node.schema.get(keyword).is_none() {
            continue;
        }
        let mut branches = Vec::new();
        for schema in list(node.schema, keyword) {
            branches.extend(expand(&node.child(schema), open, budget));
        }
        shapes = product(&shapes, &branches, budget);
    }
    open.pop();
    shapes
}

/// Combines each shape with each of the others.
fn product<'a>(shapes: &[Shape<'a>], others: &[Shape<'a>], budget: &Budget) -> Vec<Shape<'a>> {
    let mut combined = Vec::new();
    for shape in shapes {
        for other in others {
            if combined.len() == MAX_SHAPES || !budget.allows(shape.size() + other.size()) {
                return combined;
            }
            combined.extend(shape.and(other));
        }
    }
    combined
}

/// Returns the subschemas that describe the parts of a value.
fn subschemas(schema: &Value) -> Vec<(Step<'_>, &Value)> {
    let mut found = Vec::new();
    for (name, subschema) in members(schema, "properties") {
        let is_forbidden = *subschema == false;
        if !is_forbidden {
            found.push((Step::Field(name), subschema));
        }
    }
    for (pattern, subschema) in members(schema, "patternProperties") {
        found.push((Step::Members(pattern), subschema));
    }
    if let Some(subschema @ Value::Object(_)) = schema.get("additionalProperties") {
        found.push((Step::Members(""), subschema));
    }
    // Before draft 2020-12, `items` with an array meant `prefixItems`.
    let elements = list(schema, "prefixItems").chain(list(schema, "items"));
    for (index, subschema) in elements.enumerate() {
        found.push((Step::Element(index), subschema));
    }
    if let Some(subschema @ Value::Object(_)) = schema.get("items") {
        found.push((Step::OtherElements, subschema));
    }
    found
}

/// Returns the only value that a schema allows, by `const` or by an `enum` with one member.
fn constant_of(schema: &Value) -> Option<&Value> {
    if let Some(constant) = schema.get("const") {
        return Some(constant);
    }
    match schema.get("enum")?.as_array()?.as_slice() {
        [only] => Some(only),
        _ => None,
    }
}

fn members<'a>(schema: &'a Value, keyword: &str) -> impl Iterator<Item = (&'a String, &'a Value)> + use<'a> {
    let object = schema.get(keyword).and_then(Value::as_object);
    object.into_iter().flatten()
}

fn list<'a>(schema: &'a Value, keyword: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    schema.get(keyword).and_then(Value::as_array).into_iter().flatten()
}

fn types_of(schema: &Value) -> Option<BTreeSet<&str>> {
    match schema.get("type") {
        Some(Value::String(name)) => return Some(BTreeSet::from([name.as_str()])),
        Some(Value::Array(names)) => return Some(names.iter().filter_map(Value::as_str).collect()),
        _ => {}
    }
    if let Some(Value::Array(values)) = schema.get("enum") {
        return Some(values.iter().map(type_of).collect());
    }
    let constant = schema.get("const")?;
    Some(BTreeSet::from([type_of(constant)]))
}

fn type_of(value: &Value) -> &'static str {
    match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    }
}
