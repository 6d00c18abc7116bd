//! Finds the changes between two JSON Schemas that would break a consumer.
//!
//! Whether one schema accepts a subset of another is too hard to decide in general. So each schema is reduced to the
//! [`Shape`] that a consumer's code depends on: its fields, their types, and which of them are required.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// Returns a message for each breaking change. The schemas must be dereferenced.
pub(super) fn breaking_changes(old: &Value, new: &Value) -> Vec<String> {
    let mut changes = Vec::new();
    compare(&Shape::of(old), &Shape::of(new), "$", &mut changes);
    changes
}

/// The way from a value to a part of it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Step<'a> {
    Field(&'a str),
    OtherFields,
    Element(usize),
    OtherElements,
}

#[derive(Clone, Default)]
struct Shape<'a> {
    /// The allowed types, or `None` for all.
    types: Option<BTreeSet<&'a str>>,
    required: BTreeSet<&'a str>,
    parts: BTreeMap<Step<'a>, Shape<'a>>,
}

impl<'a> Shape<'a> {
    fn of(schema: &'a Value) -> Self {
        let list = |keyword: &str| schema.get(keyword).and_then(Value::as_array).into_iter().flatten();
        let object = |keyword: &str| schema.get(keyword).filter(|value| value.is_object());
        let required: BTreeSet<&str> = list("required").filter_map(Value::as_str).collect();
        let mut parts: BTreeMap<_, _> = required.iter().map(|name| (Step::Field(name), Self::default())).collect();
        let properties = schema.get("properties").and_then(Value::as_object).into_iter().flatten();
        let properties = properties.filter(|(_, schema)| **schema != false);
        parts.extend(properties.map(|(name, schema)| (Step::Field(name), Self::of(schema))));
        parts.extend(object("additionalProperties").map(|schema| (Step::OtherFields, Self::of(schema))));
        parts.extend(object("items").map(|schema| (Step::OtherElements, Self::of(schema))));
        // Before draft 2020-12, `items` with an array meant `prefixItems`.
        let prefix = list("prefixItems").chain(list("items"));
        parts.extend(prefix.enumerate().map(|(index, schema)| (Step::Element(index), Self::of(schema))));
        let alternatives = ["anyOf", "oneOf"].map(|keyword| list(keyword).map(Self::of).reduce(Self::or));
        let others = list("allOf").map(Self::of).chain(alternatives.into_iter().flatten());
        others.fold(Self { types: types_of(schema), required, parts }, Self::and)
    }

    /// Returns the shape of a value that has both shapes.
    fn and(mut self, other: Self) -> Self {
        self.types = match (self.types, other.types) {
            (Some(one), Some(other)) => {
                let allows = |types: &BTreeSet<&str>, name: &str| {
                    types.contains(name) || (name == "integer" && types.contains("number"))
                };
                Some(one.union(&other).copied().filter(|name| allows(&one, name) && allows(&other, name)).collect())
            }
            (one, other) => one.or(other),
        };
        self.required.extend(other.required);
        Self { parts: merged(self.parts, other.parts, Self::and), ..self }
    }

    /// Returns the shape of a value that has either shape.
    fn or(self, other: Self) -> Self {
        let required = match (self.may_be("object"), other.may_be("object")) {
            (true, true) => &self.required & &other.required,
            (true, false) => self.required,
            (false, _) => other.required,
        };
        let types = self.types.zip(other.types).map(|(one, other)| &one | &other);
        Self { types, required, parts: merged(self.parts, other.parts, Self::or) }
    }

    fn may_be(&self, name: &str) -> bool {
        self.types.as_ref().is_none_or(|types| types.contains(name))
    }

    fn type_names(&self) -> String {
        self.types.as_ref().map_or("any type".to_owned(), |types| Vec::from_iter(types.iter().copied()).join(" or "))
    }
}

type Parts<'a> = BTreeMap<Step<'a>, Shape<'a>>;

fn merged<'a>(mut parts: Parts<'a>, others: Parts<'a>, merge: fn(Shape<'a>, Shape<'a>) -> Shape<'a>) -> Parts<'a> {
    for (step, other) in others {
        let shape = match parts.remove(&step) {
            Some(own) => merge(own, other),
            None => other,
        };
        parts.insert(step, shape);
    }
    parts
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

fn compare(old: &Shape<'_>, new: &Shape<'_>, path: &str, changes: &mut Vec<String>) {
    // A consumer that handles null, or any type, also handles less.
    let is_retyped = old.types.as_ref().is_some_and(|types| {
        let mut without_null = types.clone();
        without_null.remove("null");
        new.types.as_ref().is_none_or(|new| new != types && *new != without_null)
    });
    if is_retyped {
        let (from, to) = (old.type_names(), new.type_names());
        changes.push(format!("[contract_field_retyped] {path} changed from {from} to {to}"));
        if ["object", "array"].iter().all(|name| !old.may_be(name) || !new.may_be(name)) {
            return;
        }
    }
    for name in new.required.difference(&old.required) {
        changes.push(format!("[contract_field_required] {path}.{name} is now required, and older events lack it"));
    }
    for (step, part) in &old.parts {
        let path = match step {
            Step::Field(name) => format!("{path}.{name}"),
            Step::OtherFields => format!("{path}.*"),
            Step::Element(index) => format!("{path}[{index}]"),
            Step::OtherElements => format!("{path}[*]"),
        };
        match (step, new.parts.get(step)) {
            (Step::Field(_) | Step::Element(_), None) => {
                changes.push(format!("[contract_field_removed] {path} was removed"));
            }
            (_, None) => compare(part, &Shape::default(), &path, changes),
            (_, Some(changed)) => {
                if matches!(step, Step::Field(name) if old.required.contains(name) && !new.required.contains(name)) {
                    changes.push(format!("[contract_field_optional] {path} is no longer required"));
                }
                compare(part, changed, &path, changes);
            }
        }
    }
}
