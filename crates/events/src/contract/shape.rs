//! Reduces a JSON Schema to what a consumer's code depends on: fields, their types, and which of them are required.

use std::collections::{BTreeMap, BTreeSet};

use referencing::{Draft, Resolver};
use serde_json::Value;

/// The most alternatives that are kept for one value. Combined `anyOf` lists multiply.
const MAX_SHAPES: usize = 1000;

/// A subschema, and the resolver for its references.
#[derive(Clone)]
pub(super) struct Node<'a> {
    pub(super) schema: &'a Value,
    pub(super) resolver: Resolver<'a>,
}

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
    pub(super) fn alternatives(nodes: &[Node<'a>]) -> Vec<Self> {
        nodes.iter().fold(vec![Self::default()], |shapes, node| product(&shapes, &expand(node, &mut Vec::new())))
    }

    /// Returns the fields that have a fixed value, by which a consumer distinguishes alternatives.
    pub(super) fn tags(&self) -> BTreeMap<&'a str, &'a Value> {
        let tag = |(step, nodes): (&Step<'a>, &Vec<Node<'a>>)| match (step, Self::alternatives(nodes).as_slice()) {
            (Step::Field(name), [only]) => Some((*name, only.constant?)),
            _ => None,
        };
        self.parts.iter().filter_map(tag).collect()
    }

    pub(super) fn may_be(&self, name: &str) -> bool {
        self.types.as_ref().is_none_or(|types| types.contains(name) || (name == "integer" && types.contains("number")))
    }

    /// Reads the keywords of one subschema, without those that combine others.
    fn own(node: &Node<'a>) -> Self {
        let members = |keyword| node.schema.get(keyword).and_then(Value::as_object).into_iter().flatten();
        let object = |keyword| node.schema.get(keyword).filter(|value| value.is_object());
        let required: BTreeSet<&str> = list(node.schema, "required").filter_map(Value::as_str).collect();
        let fields = members("properties").filter(|(_, schema)| **schema != false);
        // Before draft 2020-12, `items` with an array meant `prefixItems`.
        let elements = list(node.schema, "prefixItems").chain(list(node.schema, "items")).enumerate();
        let described = (fields.map(|(name, schema)| (Step::Field(name), schema)))
            .chain(members("patternProperties").map(|(pattern, schema)| (Step::Members(pattern), schema)))
            .chain(object("additionalProperties").map(|schema| (Step::Members(""), schema)))
            .chain(elements.map(|(index, schema)| (Step::Element(index), schema)))
            .chain(object("items").map(|schema| (Step::OtherElements, schema)));
        let mut parts: BTreeMap<_, _> = required.iter().map(|name| (Step::Field(name), Vec::new())).collect();
        parts.extend(described.map(|(step, schema)| (step, vec![node.child(schema)])));
        let only_member = list(node.schema, "enum").next().filter(|_| list(node.schema, "enum").count() == 1);
        Self { types: types_of(node.schema), constant: node.schema.get("const").or(only_member), required, parts }
    }

    /// Returns the shape of a value that has both shapes, unless no value can.
    fn and(&self, other: &Self) -> Option<Self> {
        let mut both = self.clone();
        let names = self.types.iter().chain(&other.types).flatten().copied();
        both.types = (self.types.is_some() || other.types.is_some())
            .then(|| names.filter(|name| self.may_be(name) && other.may_be(name)).collect());
        both.constant = self.constant.or(other.constant);
        both.required.extend(&other.required);
        for (step, nodes) in &other.parts {
            let own = both.parts.entry(*step).or_default();
            for node in nodes {
                if !own.iter().any(|known| std::ptr::eq(known.schema, node.schema)) {
                    own.push(node.clone());
                }
            }
        }
        Some(both).filter(|both| both.types.as_ref().is_none_or(|types| !types.is_empty()))
    }
}

impl<'a> Node<'a> {
    /// Enters a subschema, whose `$id` may change the base of its references.
    pub(super) fn child(&self, schema: &'a Value) -> Self {
        let resolver = self.resolver.in_subresource(Draft::default().create_resource_ref(schema));
        Self { schema, resolver: resolver.unwrap_or_else(|_| self.resolver.clone()) }
    }

    fn target(&self) -> Option<Self> {
        let (schema, resolver, _) = self.resolver.lookup(self.schema.get("$ref")?.as_str()?).ok()?.into_inner();
        Some(Self { schema, resolver })
    }
}

/// Resolves `$ref`, `allOf`, `anyOf` and `oneOf`. `open` has the subschemas that are being expanded, to end a cycle.
fn expand<'a>(node: &Node<'a>, open: &mut Vec<&'a Value>) -> Vec<Shape<'a>> {
    if open.iter().any(|schema| std::ptr::eq(*schema, node.schema)) {
        return vec![Shape::default()];
    }
    open.push(node.schema);
    let mut shapes = vec![Shape::own(node)];
    for other in node.target().into_iter().chain(list(node.schema, "allOf").map(|schema| node.child(schema))) {
        shapes = product(&shapes, &expand(&other, open));
    }
    for keyword in ["anyOf", "oneOf"].into_iter().filter(|keyword| node.schema.get(keyword).is_some()) {
        let branches = list(node.schema, keyword).flat_map(|schema| expand(&node.child(schema), open));
        shapes = product(&shapes, &branches.collect::<Vec<_>>());
    }
    open.pop();
    shapes
}

fn product<'a>(shapes: &[Shape<'a>], others: &[Shape<'a>]) -> Vec<Shape<'a>> {
    shapes.iter().flat_map(|shape| others.iter().filter_map(|other| shape.and(other))).take(MAX_SHAPES).collect()
}

fn list<'a>(schema: &'a Value, keyword: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    schema.get(keyword).and_then(Value::as_array).into_iter().flatten()
}

fn types_of(schema: &Value) -> Option<BTreeSet<&str>> {
    let type_of = |value: &Value| match value {
        Value::Null => "null",
        Value::Bool(_) => "boolean",
        Value::Number(number) if number.is_f64() => "number",
        Value::Number(_) => "integer",
        Value::String(_) => "string",
        Value::Array(_) => "array",
        Value::Object(_) => "object",
    };
    match (schema.get("type"), schema.get("enum"), schema.get("const")) {
        (Some(Value::String(name)), ..) => Some([name.as_str()].into()),
        (Some(Value::Array(names)), ..) => Some(names.iter().filter_map(Value::as_str).collect()),
        (_, Some(Value::Array(values)), _) => Some(values.iter().map(type_of).collect()),
        (_, _, constant) => constant.map(|value| [type_of(value)].into()),
    }
}
