use serde_json::json;

use super::*;

fn files(documents: &[(&str, Value)]) -> Files {
    documents.iter().map(|(name, document)| ((*name).to_owned(), document.to_string().into_bytes())).collect()
}

fn violation(schema: Value, payload: &Value, is_private: bool) -> String {
    let validation = Validation::new(Contracts::compile(&files(&[("A.v1.json", schema)])).unwrap());
    let error = validation.apply((Some(b"A"), None), payload.to_string().as_bytes(), is_private).unwrap_err();
    assert_eq!(error.problem.code, codes::CONTRACT_VIOLATED);
    assert_eq!(error.problem.what, "the payload violates A.v1.json");
    error.problem.cause.as_ref().unwrap().to_string()
}

#[test]
fn a_violation_has_the_path_and_the_rule_but_no_data() {
    let field = |schema: Value| json!({"properties": {"a": schema}});
    for (schema, payload, expected) in [
        (field(json!({"items": {"minimum": 1}})), json!({"a": [1, -7]}), r#"$.a[1] fails the rule "minimum" (1)"#),
        (field(json!({"type": "integer"})), json!({"a": "x"}), r#"$.a fails the rule "type" (integer)"#),
        (field(json!({"format": "email"})), json!({"a": "x"}), r#"$.a fails the rule "format" (email)"#),
        (
            field(json!({"required": ["b-c"]})),
            json!({"a": {}}),
            r#"$.a.b-c is missing, which fails the rule "required""#,
        ),
        (json!({"additionalProperties": {"enum": [1]}}), json!({"x@y.z": 2}), r#"$.* fails the rule "enum" ([1])"#),
        (json!({"additionalProperties": {"const": 1}}), json!({"5551234": 2}), r#"$.* fails the rule "const" (1)"#),
    ] {
        assert_eq!(violation(schema, &payload, false), expected);
    }
}

#[test]
fn with_redaction_only_names_from_the_schemas_are_shown() {
    let (schema, payload) = (json!({"properties": {"a": {}}, "additionalProperties": false}), json!({"Alice": 1}));
    assert_eq!(violation(schema.clone(), &payload, false), r#"$.Alice fails the rule "additionalProperties""#);
    assert_eq!(violation(schema, &payload, true), r#"$.* fails the rule "additionalProperties""#);
}

#[test]
fn type_and_version_select_the_schema() {
    let schemas = files(&[("a.B.v1.json", json!({"const": 1})), ("a.B.v12.json", json!({"const": 12}))]);
    let mut validation = Validation::new(Contracts::compile(&schemas).unwrap());
    let code = |validation: &Validation, name: Option<&str>, version: Option<&str>| {
        let result = validation.apply((name.map(str::as_bytes), version.map(str::as_bytes)), b"12", false);
        result.err().map(|error| error.problem.code)
    };
    assert_eq!([code(&validation, Some("a.B"), Some("12")), code(&validation, Some("a.B"), Some("v12"))], [None, None]);
    let unknown = [(None, None), (Some("a.b"), None), (Some("a.B"), Some("2")), (Some("a.B"), Some("x"))];
    for (name, version) in unknown {
        assert_eq!(code(&validation, name, version), Some(codes::CONTRACT_MISSING));
    }
    validation.allows_missing_schema = true;
    assert!(unknown.into_iter().all(|(name, version)| code(&validation, name, version).is_none()));
    assert_eq!(code(&validation, Some("a.B"), None), Some(codes::CONTRACT_VIOLATED));
}

#[test]
fn references_resolve_by_path_or_id_within_the_directory_only() {
    let compile = |root: Value| {
        Contracts::compile(&files(&[
            ("A.v1.json", root),
            ("lib/a b.json", json!({"$ref": "../lib/int.json#/$defs/n"})),
            ("lib/int.json", json!({"$defs": {"n": {"type": "integer"}}})),
            ("named.json", json!({"$id": "urn:example:named", "type": "integer"})),
        ]))
    };
    for root in [
        json!({"$ref": "lib/a%20b.json"}),
        json!({"$ref": "urn:example:named"}),
        json!({"$id": "https://example.com/schemas/A.v1.json", "$ref": "lib/a%20b.json"}),
        json!({"$schema": "http://json-schema.org/draft-07/schema#", "$ref": "./lib/int.json#/$defs/n"}),
    ] {
        let validation = Validation::new(compile(root.clone()).unwrap_or_else(|problems| panic!("{problems:?}")));
        let accepts = |payload: &[u8]| validation.apply((Some(b"A"), None), payload, false).is_ok();
        assert!(accepts(b"1") && !accepts(b"true"), "{root}");
    }
    let manifest = concat!("file://", env!("CARGO_MANIFEST_DIR"), "/../../examples/contracts/common/money.json");
    for target in ["../lib/int.json", "/lib/int.json", "lib/missing.json", manifest, "http://schemas.invalid/a.json"] {
        let problems = compile(json!({"$ref": target})).unwrap_err();
        assert_eq!(problems[0].problem.code, codes::CONTRACT_INVALID, "{target}");
    }
}

fn changes(old: Value, new: Value) -> Vec<String> {
    let files = files(&[("A.v1.json", old), ("A.v3.json", new), ("lib/id.json", json!({"type": "integer"}))]);
    let problems = Contracts::compile(&files).unwrap().check(&files);
    problems.iter().map(|found| found.problem.to_string().split(' ').take(2).collect::<Vec<_>>().join(" ")).collect()
}

#[test]
fn breaking_changes_are_found_at_any_depth() {
    let nested = |schema: Value| json!({"properties": {"a": {"type": "array", "items": {"allOf": [schema]}}}});
    let old = json!({"properties": {"id": {"$ref": "lib/id.json"}, "x": {"type": "string"}}, "required": ["id"]});
    let with = |pointer: &str, value: Value| {
        let mut new = old.clone();
        *new.pointer_mut(pointer).unwrap() = value;
        changes(nested(old.clone()), nested(new))
    };
    assert_eq!(with("/properties/x", json!(false)), ["[contract_field_removed] $.a[*].x"]);
    assert_eq!(with("/required", json!(["id", "x"])), ["[contract_field_required] $.a[*].x"]);
    assert_eq!(with("/required", json!([])), ["[contract_field_optional] $.a[*].id"]);
    for retyped in [json!({"type": "number"}), json!({"anyOf": [{"$ref": "lib/id.json"}, {"type": "null"}]}), json!({})]
    {
        assert_eq!(with("/properties/id", retyped), ["[contract_field_retyped] $.a[*].id"]);
    }
    assert_eq!(with("/properties/id", json!({"enum": [1, 2]})), [""; 0]);
}

#[test]
fn compatible_recursive_and_intended_changes_pass() {
    let old = json!({"properties": {"a": {"type": ["string", "null"]}, "next": {"$ref": "#"}}});
    let new = json!({"properties": {"a": {"type": "string"}, "b": {"type": "string"}, "next": {"$ref": "#"}}});
    assert_eq!(changes(old.clone(), new), [""; 0]);
    assert_eq!(changes(old.clone(), json!({"x-breaking": true})), [""; 0]);
    assert_eq!(changes(old, json!({})).len(), 2);
}

#[test]
fn a_schema_that_refers_only_to_itself_terminates() {
    for schema in [json!({"$ref": "#"}), json!({"allOf": [{"$ref": "A.v1.json"}]}), json!({"not": {"$ref": "#"}})] {
        let files = files(&[("A.v1.json", schema.clone()), ("A.v2.json", schema), ("samples/A.v1.json", json!(1))]);
        let problems = Contracts::compile(&files).map_or_else(|problems| problems, |contracts| contracts.check(&files));
        assert!(problems.iter().all(|found| found.problem.code.name().starts_with("contract_")), "{problems:?}");
    }
}

#[test]
fn a_violation_deep_in_recursive_alternatives_is_described_cheaply() {
    let rules = json!({"type": "array", "items": {"$ref": "#/$defs/rule"}});
    let branches = ["and", "or", "not"].map(|name| json!({"properties": {"op": {"const": name}, "rules": rules}}));
    let payload = (0..30).fold(json!({"op": "bad"}), |inner, _| json!({"op": "not", "rules": [inner]}));
    for rule in [json!({"oneOf": branches}), json!({"oneOf": branches, "unevaluatedProperties": {}})] {
        let schema = json!({"properties": {"a": {"$ref": "#/$defs/rule"}}, "$defs": {"rule": rule}});
        assert_eq!(violation(schema, &json!({"a": payload}), false), r#"$.a fails the rule "oneOf""#);
    }
}

#[test]
fn alternatives_are_paired_by_their_tags() {
    let variant = |kind: &str, required: &[&str]| json!({"type": "object", "properties": {"kind": {"const": kind}}, "required": required});
    let (card, bank) = (variant("card", &["amount", "last4"]), variant("bank", &["amount"]));
    let old = json!({"oneOf": [card, bank]});
    let to = |branches: Value| changes(old.clone(), json!({"oneOf": branches}));
    assert_eq!(to(json!([bank, variant("cash", &["x"]), card])), [""; 0]);
    assert_eq!(changes(card.clone(), old.clone()), [""; 0]);
    assert_eq!(to(json!([bank, variant("card", &["last4"])])), ["[contract_field_removed] $.amount"]);
    assert_eq!(to(json!([variant("card", &["amount", "last4", "cvv"]), bank])), ["[contract_field_required] $.cvv"]);
    assert_eq!(to(json!([bank])), ["[contract_field_removed] $"]);
    let untagged = json!({"anyOf": [{"required": ["a"]}, {"required": ["b"]}, {"items": {"type": "string"}}]});
    assert_eq!(changes(untagged.clone(), untagged), [""; 0]);
}

#[test]
fn definitions_that_all_refer_to_each_other_are_compared_once() {
    let schema = |last: &str| {
        let link =
            |to: usize| (format!("f{to}"), json!({"anyOf": [{"$ref": format!("#/$defs/{to}")}, {"type": "null"}]}));
        let entity = json!({"type": "object", "properties": Value::from_iter((0..20).map(link))});
        let mut definitions = Value::from_iter((0..20).map(|name| (name.to_string(), entity.clone())));
        definitions["19"]["patternProperties"] = json!({"^x": {"type": last}});
        json!({"$ref": "#/$defs/0", "$defs": definitions})
    };
    assert_eq!(changes(schema("string"), schema("integer")), ["[contract_field_retyped] $.f19.*"]);
}

#[test]
fn typos_are_reported_but_extensions_and_field_names_are_not() {
    let check = |schema: Value| {
        let files = files(&[("A.v1.json", json!({"properties": {"typ": {"items": schema}}}))]);
        let problems = Contracts::compile(&files).unwrap().check(&files);
        Vec::from_iter(problems.iter().map(|found| found.problem.to_string().split('"').nth(3).unwrap().to_owned()))
    };
    assert_eq!(check(json!({"requierd": ["a"], "format": "emial"})), ["required", "email"]);
    assert_eq!(check(json!({"format": "int64", "example": {"typ": 1}, "id": "a", "note": 1, "minItems": 1})), [""; 0]);
}

#[test]
fn alternatives_that_differ_only_deep_down_are_paired_correctly() {
    let deep = |leaf: &str| json!({"properties": {"a": {"properties": {"b": {"properties": {"c": {"type": leaf}}}}}}});
    let either = |one, other| json!({"oneOf": [deep(one), deep(other)]});
    let old = either("string", "integer");
    assert_eq!(changes(old.clone(), old.clone()), [""; 0]);
    assert_eq!(changes(old.clone(), either("integer", "string")), [""; 0]);
    assert_eq!(changes(old, either("string", "boolean"))[0], "[contract_field_retyped] $.a.b.c");
}

/// Returns a schema whose definitions each refer to later ones, as `links` says.
fn chain(length: usize, links: impl Fn(usize) -> Value) -> Value {
    let mut definitions: serde_json::Map<_, _> = (0..length).map(|n| (format!("d{n}"), links(n))).collect();
    definitions.insert(format!("d{length}"), json!({"type": "object"}));
    json!({"properties": {"a": {"$ref": "#/$defs/d0"}}, "$defs": definitions})
}

fn reference(number: usize) -> Value {
    json!({"$ref": format!("#/$defs/d{number}")})
}

#[test]
fn references_that_expand_without_measure_are_refused() {
    let twice = |keyword: &'static str| move |n: usize| json!({keyword: [reference(n + 1), reference(n + 1)]});
    for schema in [
        chain(40, twice("allOf")),
        chain(40, twice("anyOf")),
        chain(40, |n| json!({"if": reference(n + 1), "then": reference(n + 1)})),
        chain(20_000, |n| reference(n + 1)),
        chain(2000, |n| json!({"$dynamicRef": format!("#/$defs/d{}", n + 1)})),
        chain(12, |_| json!({"anyOf": Vec::from_iter((0..12).map(reference))})),
    ] {
        let problems = Contracts::compile(&files(&[("A.v1.json", schema)])).unwrap_err();
        assert_eq!(problems[0].problem.code, codes::CONTRACT_INVALID, "{problems:?}");
        assert!(problems[0].problem.to_string().contains("references"), "{problems:?}");
    }
    // Each subtype extends the base, which lists them all.
    let subtypes = Vec::from_iter((1..200).map(reference));
    let hierarchy = chain(200, |n| if n == 0 { json!({"oneOf": subtypes}) } else { json!({"allOf": [reference(0)]}) });
    for schema in [chain(10, twice("allOf")), chain(100, |n| reference(n + 1)), hierarchy] {
        Contracts::compile(&files(&[("A.v1.json", schema)])).unwrap();
    }
}

#[test]
fn a_comparison_that_would_take_too_long_says_so() {
    let old = chain(20, |n| json!({"allOf": [reference(n + 1), reference(n + 1)]}));
    let mut new = old.clone();
    new["title"] = "new".into();
    let problems = |new: Value| {
        let files = files(&[("A.v1.json", old.clone()), ("A.v2.json", new)]);
        Contracts::compile(&files).unwrap().check(&files)
    };
    assert_eq!(problems(old.clone()), []);
    let [problem] = &problems(new)[..] else { panic!("expected one problem") };
    assert_eq!(problem.problem.code, codes::CONTRACT_TOO_COMPLEX, "{problem:?}");
}
