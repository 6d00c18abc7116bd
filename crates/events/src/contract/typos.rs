//! Finds mistyped keywords and formats. JSON Schema ignores them, so a typo turns a rule off.

use jsonschema::Draft;
use serde_json::Value;
use walpost_core::codes;
use walpost_core::problem::Problem;

/// The keywords whose value maps names to subschemas.
const MAPS: [&str; 5] = ["properties", "patternProperties", "$defs", "definitions", "dependentSchemas"];

/// The keywords whose value is a subschema, or a list of them.
const APPLICATORS: &str = "allOf anyOf oneOf not if then else items prefixItems additionalItems contains \
                           additionalProperties propertyNames unevaluatedProperties unevaluatedItems";

/// The other keywords that constrain a value.
const RULES: &str = "$ref type enum const required dependentRequired format pattern minLength maxLength minimum \
                     maximum exclusiveMinimum exclusiveMaximum multipleOf minItems maxItems uniqueItems minContains \
                     maxContains minProperties maxProperties";

/// Adds a problem for each name that is one edit away from a known one. Other unknown names may be extensions.
pub(super) fn find(schema: &Value, problems: &mut Vec<Problem>) {
    let mut check = |noun: &str, name: &str, known: &[&str]| {
        let nearest = known.iter().find(|known| strsim::osa_distance(name, known) == 1 && known.len() > 3);
        if let Some(nearest) = nearest.filter(|_| !known.contains(&name)) {
            let typo = Problem::new(codes::CONTRACT_INVALID, format!("the {noun} {name:?} has no effect"));
            problems.push(typo.hint(format!("did you mean {nearest:?}?")));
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
                map.values().for_each(|inner| find(inner, problems));
            }
            _ if APPLICATORS.split(' ').all(|applicator| applicator != keyword) => {}
            Value::Array(list) => list.iter().for_each(|inner| find(inner, problems)),
            inner => find(inner, problems),
        }
    }
}
