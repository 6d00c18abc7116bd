//! Schemas that depend on others.

use super::*;

fn compile(schema_type: &str, schema: &str, references: &[(&str, Value)]) -> Result<Encoder, String> {
    let references = Vec::from_iter(references.iter().map(|(name, schema)| ((*name).to_owned(), schema.to_string())));
    Encoder::new(1, schema_type, schema, &references)
}

fn holder(name: &str, held: &Value) -> Value {
    json!({"type": "record", "name": name, "namespace": "lib", "fields": [{"name": "v", "type": held}]})
}

#[test]
fn avro_type_may_be_nested_in_another_reference() {
    let state = json!({"type": "enum", "name": "State", "symbols": ["A", "B"]});
    let plain = json!({"type": "record", "name": "Plain", "fields": []});
    let references =
        [("lib.User", holder("User", &json!("State"))), ("lib.Owner", holder("Owner", &state)), ("Plain", plain)];
    let schema = record(&json!([{"name": "a", "type": "lib.User"}, {"name": "b", "type": ["null", "lib.Owner"]}]));
    let encoded = compile("AVRO", &schema, &references).unwrap().encode(br#"{"a": {"v": "B"}, "b": {"v": "A"}}"#, "");
    assert_eq!(encoded.unwrap()[5..], [2, 2, 0]);
    let union = compile("AVRO", r#"["lib.User", "Plain"]"#, &references).unwrap();
    assert_eq!(union.encode(b"{}", "Plain").unwrap()[5..], [2]);
}

#[test]
fn two_versions_of_an_avro_type_are_refused() {
    let schema = record(&json!([{"name": "f", "type": "lib.M"}]));
    let first = holder("M", &json!("int"));
    let mut documented = first.clone();
    documented["doc"] = "The same type.".into();
    assert!(compile("AVRO", &schema, &[("lib.M", first.clone()), ("lib.M", documented)]).is_ok());
    let error = compile("AVRO", &schema, &[("lib.M", first), ("lib.M", holder("M", &json!("string")))]).unwrap_err();
    assert!(error.contains("two versions of the type lib.M"), "{error}");
}

#[test]
fn protobuf_types_of_google_and_confluent_need_no_reference() {
    let imports: Vec<String> = protobuf::built_in_files().map(|(name, _)| format!("import \"{name}\";")).collect();
    let schema = format!(
        r#"syntax = "proto3"; {} message M {{
            google.type.Money total = 1 [(confluent.field_meta).tags = "PII"];
            confluent.type.Decimal rate = 2 [(confluent.field_meta) = {{ params: [{{ key: "scale", value: "2" }}] }}];
        }}"#,
        imports.concat()
    );
    let encoded =
        encode("PROTOBUF", &schema, r#"{"total": {"currencyCode": "EUR", "units": 5}, "rate": {"scale": 2}}"#);
    assert_eq!(encoded, Ok(b"\0\x0a\x07\x0a\x03EUR\x10\x05\x12\x02\x18\x02".to_vec()));
}

#[test]
fn json_schema_is_draft_7_and_finds_relative_names() {
    let tuple = |kind: &str| json!({"items": [{"type": kind}]});
    for id in [json!({}), json!({"$id": "https://example.com/events/order.json"})] {
        let mut schema = id;
        schema["items"] = json!([{"$ref": "./a.json"}, {"$ref": "../a.json"}]);
        let references = [("./a.json", tuple("integer")), ("../a.json", tuple("string"))];
        let encoder = compile("JSON", &schema.to_string(), &references).unwrap();
        assert!(encoder.encode(br#"[[1], ["x"]]"#, "").is_ok());
        assert!(encoder.encode(b"[[1], [1]]", "").is_err());
    }
}

#[test]
fn java_annotations_do_not_make_another_version_of_an_avro_type() {
    let java = holder("M", &json!({"type": "string", "avro.java.string": "String"}));
    compile("AVRO", r#"["lib.M"]"#, &[("lib.M", java), ("lib.M", holder("M", &json!("string")))]).unwrap();
}

#[test]
fn json_reference_may_be_relative_to_another_reference() {
    let references = [("common/a.json", json!({"$ref": "b.json"})), ("b.json", json!({"type": "integer"}))];
    let encoder = compile("JSON", r#"{"items": {"$ref": "common/a.json"}}"#, &references).unwrap();
    assert!(encoder.encode(b"[1]", "").is_ok() && encoder.encode(b"[true]", "").is_err());
}

#[test]
fn versions_of_a_protobuf_import_must_agree_on_the_wire() {
    let first = r#"syntax = "proto3"; package lib; message Unused { int32 x = 1; }
        message M { int32 a = 1; State s = 2; map<string, float> m = 3; enum State { NEW = 0; PAID = 1; } }"#;
    let schema = r#"syntax = "proto3"; import "lib.proto"; message Event { lib.M m = 1; }"#;
    for (old, new, conflict) in [
        ("int32 a = 1;", "int64 renamed = 1; string added = 9;", None),
        ("State s", ".lib.M.State s", None),
        ("PAID = 1;", "PAID = 1; SENT = 2;", None),
        ("int32 x", "string x", None),
        ("int32 a = 1", "int32 a = 9", Some("lib.M.a ")),
        ("int32 a", "sint32 a", Some("lib.M.a ")),
        ("State s", "int32 s", None),
        ("State", "Status", None),
        ("> m = 3", "> renamed = 3", None),
        ("map<string, float>", "bytes", Some("lib.M.m ")),
        ("int32 a = 1; State s = 2;", "oneof o { int32 a = 1; State s = 2; }", Some("lib.M.a ")),
        ("State s", "Unused s", Some("lib.M.s ")),
        ("PAID = 1", "PAID = 2", Some("lib.M.State ")),
        ("float", "double", Some("lib.M.MEntry.value ")),
    ] {
        let references = [first.to_owned(), first.replace(old, new)].map(|text| ("lib.proto".to_owned(), text));
        let compiled = Encoder::new(1, "PROTOBUF", schema, &references);
        match conflict {
            Some(member) => assert!(compiled.unwrap_err().contains(member), "{new}"),
            None => assert_eq!(compiled.unwrap().encode(br#"{"m": {"a": 7}}"#, "").unwrap()[5..], [0, 10, 2, 8, 7]),
        }
    }
}
