//! Finds mistyped keywords and formats. JSON Schema ignores them, so a typo turns a rule off.

use jsonschema::Draft;
use serde_json::Value;

/// The keywords whose value maps names to subschemas.
const MAPS: [&str; 5] = ["properties", "patternProperties", "$defs", "definitions", "dependentSchemas"];

/// The keywords whose value is a subschema, or a list of them.
const APPLICATORS: &str = "allOf anyOf oneOf not if then else items prefixItems additionalItems contains \
                           additionalProperties propertyNames unevaluatedProperties unevaluatedItems";

/// The other keywords that constrain a value.
const RULES: &str = "$ref type enum const required dependentRequired format pattern minLength maxLength minimum \
                     maximum exclusiveMinimum exclusiveMaximum multipleOf minItems maxItems uniqueItems minContains \
                     maxContains minProperties maxProperties";

/// Adds a message for each name that is one edit away from a known one. Other unknown names may be extensions.
pub(super) fn find(schema: &Value, messages: &mut Vec<String>) {
    let mut check = |noun: &str, name: &str, known: &[&str]| {
        let nearest = known.iter().find(|known| strsim::osa_distance(name, known) == 1 && known.len() > 3);
        if let Some(nearest) = nearest.filter(|_| !known.contains(&name)) {
            messages.push(format!("[contract_invalid] the {noun} {name:?} has no effect; did you mean {nearest:?}?"));
        }
    };
    let keywords: Vec<&str> = APPLICATORS.split(' ').chain(RULES.split(' ')).chain(MAPS).collect();
    let members = || schema.as_object().into_iter().flatten();
    members().for_each(|(keyword, _)| check("keyword", keyword, &keywords));
    if let Some(format) = schema.get("format").and_then(Value::as_str) {
        check("format", format, &jsonschema::options().known_formats(Draft::Draft202012));
    }
    for (keyword, value) in members() {
        match value {
            Value::Object(map) if MAPS.contains(&keyword.as_str()) => {
                map.values().for_each(|inner| find(inner, messages));
            }
            _ if APPLICATORS.split(' ').all(|applicator| applicator != keyword) => {}
            Value::Array(list) => list.iter().for_each(|inner| find(inner, messages)),
            inner => find(inner, messages),
        }
    }
}
