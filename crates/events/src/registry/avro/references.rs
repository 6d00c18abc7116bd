//! Makes a schema self-contained, by putting each referenced type where it is first used.
//!
//! The library parses references in random order, and so finds a type that is nested in another one only by chance.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

/// Bounds the recursion for a long chain of references. The JSON parser accepts no deeper schema anyway.
const MAX_DEPTH: usize = 128;

/// The attributes that affect the encoding. All others are remarks.
const ESSENTIAL: [&str; 10] =
    ["type", "name", "fields", "items", "values", "symbols", "size", "logicalType", "precision", "scale"];

/// Inlines the types that `root` needs.
///
/// # Errors
/// A type has two different definitions, of which consumers may use either.
pub(super) fn inline(root: &mut Value, references: Vec<Value>) -> Result<(), String> {
    let mut types = Types::default();
    for mut schema in [root.clone()].into_iter().chain(references) {
        types.collect(&mut schema, "")?;
    }
    types.inline(root, "", 0)
}

#[derive(Default)]
struct Types {
    definitions: BTreeMap<String, Definition>,
    /// The types that the root schema defines so far.
    inlined: BTreeSet<String>,
}

struct Definition {
    schema: Value,
    /// The schema without remarks, and with full names in place of its named parts.
    outline: Value,
}

impl Types {
    /// Collects the named types of a schema, and reduces it to its outline.
    fn collect(&mut self, schema: &mut Value, namespace: &str) -> Result<(), String> {
        if let Value::String(name) = schema {
            *name = full_name(name, namespace);
        }
        let Some(name) = defined_name(schema, namespace) else {
            return parts(schema).into_iter().try_for_each(|part| self.collect(part, namespace));
        };
        let mut outline = std::mem::replace(schema, name.as_str().into());
        outline["name"] = name.as_str().into();
        let mut schema = outline.clone();
        schema["namespace"] = namespace_of(&name).into();
        for part in parts(&mut outline) {
            self.collect(part, namespace_of(&name))?;
        }
        remove_remarks(&mut outline);
        if self.definitions.get(&name).is_some_and(|known| known.outline != outline) {
            return Err(format!("its references define two versions of the type {name}"));
        }
        self.definitions.entry(name).or_insert(Definition { schema, outline });
        Ok(())
    }

    fn inline(&mut self, schema: &mut Value, namespace: &str, depth: usize) -> Result<(), String> {
        if depth == MAX_DEPTH {
            return Err(format!("it has more than {MAX_DEPTH} levels of nesting"));
        }
        if let Some(name) = schema.as_str().map(|name| full_name(name, namespace))
            && let Some(definition) = self.definitions.get(&name).filter(|_| !self.inlined.contains(&name))
        {
            schema.clone_from(&definition.schema);
        }
        let name = defined_name(schema, namespace);
        if let Some(name) = &name
            && !self.inlined.insert(name.clone())
        {
            *schema = name.as_str().into();
        }
        let namespace = name.as_deref().map_or(namespace, namespace_of);
        parts(schema).into_iter().try_for_each(|part| self.inline(part, namespace, depth + 1))
    }
}

/// Returns the schemas directly inside a schema.
pub(super) fn parts(schema: &mut Value) -> Vec<&mut Value> {
    let attributes = match schema {
        Value::Array(branches) => return branches.iter_mut().collect(),
        Value::Object(attributes) => attributes,
        _ => return Vec::new(),
    };
    let mut parts = Vec::new();
    for (name, value) in attributes {
        match (name.as_str(), value) {
            ("type" | "items" | "values", value) => parts.push(value),
            ("fields", Value::Array(fields)) => {
                parts.extend(fields.iter_mut().filter_map(|field| field.get_mut("type")));
            }
            _ => {}
        }
    }
    parts
}

/// Returns the full name of the type that a schema defines.
fn defined_name(schema: &Value, enclosing: &str) -> Option<String> {
    let is_named = matches!(schema["type"].as_str(), Some("record" | "enum" | "fixed"));
    let name = schema["name"].as_str().filter(|_| is_named)?;
    Some(full_name(name, schema["namespace"].as_str().unwrap_or(enclosing)))
}

fn full_name(name: &str, namespace: &str) -> String {
    if name.contains('.') || namespace.is_empty() {
        name.trim_start_matches('.').to_owned()
    } else {
        format!("{namespace}.{name}")
    }
}

fn namespace_of(full_name: &str) -> &str {
    full_name.rsplit_once('.').map_or("", |(namespace, _)| namespace)
}

fn remove_remarks(schema: &mut Value) {
    match schema {
        Value::Array(elements) => elements.iter_mut().for_each(remove_remarks),
        Value::Object(attributes) => {
            attributes.retain(|name, _| ESSENTIAL.contains(&name.as_str()));
            attributes.values_mut().for_each(remove_remarks);
            // `{"type": "string"}` is the same as `"string"`.
            if attributes.len() == 1
                && let Some(name) = attributes.remove("type")
            {
                *schema = name;
            }
        }
        _ => {}
    }
}
