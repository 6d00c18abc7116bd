mod choices;
mod references;

use apache_avro::Schema;
use apache_avro::reader::datum::GenericDatumReader;
use serde_json::{Value, json};

use super::*;

/// Returns the bytes after the frame's header, or the reason without its code.
fn encode(schema_type: &str, schema: &str, payload: &str) -> Result<Vec<u8>, String> {
    let framed = Encoder::new(258, schema_type, schema, &[]).unwrap().encode(payload.as_bytes(), "shop.B");
    let framed = framed.map_err(|error| error.problem.message_with_cause())?;
    assert_eq!(framed[..5], [0, 0, 0, 1, 2]);
    Ok(framed[5..].to_vec())
}

fn record(fields: &Value) -> String {
    json!({"type": "record", "name": "R", "namespace": "shop", "fields": fields}).to_string()
}

fn field(schema: &Value, value: &str) -> Result<Vec<u8>, String> {
    encode("AVRO", &record(&json!([{"name": "f", "type": schema}])), &format!(r#"{{"f": {value}}}"#))
}

#[test]
fn avro_library_reads_back_nested_and_defaulted_values() {
    let schema = record(&json!([
        {"name": "id", "type": "long"},
        {"name": "tags", "type": {"type": "map", "values": {"type": "array", "items": "double"}}},
        {"name": "state", "type": {"type": "enum", "name": "S", "symbols": ["A", "B"]}, "default": "B"},
        {"name": "next", "type": ["null", "R"]},
    ]));
    let payload = r#"{"tags": {"a": [1.5, 2], "b": []}, "id": -9223372036854775808,
                      "next": {"shop.R": {"id": 5.0, "tags": {}, "state": "A"}}}"#;
    let (bytes, schema) = (encode("AVRO", &schema, payload).unwrap(), Schema::parse_str(&schema).unwrap());
    let mut rest = bytes.as_slice();
    let read = GenericDatumReader::builder(&schema).build().unwrap().read_value(&mut rest).unwrap();
    let next = json!({"id": 5, "tags": {}, "state": "A", "next": null});
    let expected = json!({"id": i64::MIN, "tags": {"a": [1.5, 2.0], "b": []}, "state": "B", "next": next});
    assert_eq!((Value::try_from(read).unwrap(), rest.len()), (expected, 0));
}

#[test]
fn avro_decimals_are_exact() {
    let decimal = json!({"type": "bytes", "logicalType": "decimal", "precision": 22, "scale": 2});
    for text in ["1.28", "\"1.280\"", "128e-2"] {
        assert_eq!(field(&decimal, text), Ok(vec![4, 0, 128]), "{text}");
    }
    // 2^64 + 1 hundredths, which a float would round.
    assert_eq!(field(&decimal, "184467440737095516.17"), Ok(vec![18, 1, 0, 0, 0, 0, 0, 0, 0, 1]));
    for text in ["1.281", "1e20", "1e30000", "\"1_0\"", "\"\"", "true"] {
        assert!(field(&decimal, text).is_err(), "{text}");
    }
    let fixed = json!({"type": "fixed", "name": "D", "size": 3, "logicalType": "decimal", "precision": 4, "scale": 1});
    assert_eq!(field(&fixed, "-0.1"), Ok(vec![255; 3]));
}

#[test]
fn avro_times_accept_the_text_of_to_jsonb() {
    for (base, logical, text, number) in [
        ("int", "date", "1969-12-31", -1_i64),
        ("int", "time-millis", "00:00:01.5", 1500),
        ("long", "timestamp-millis", "1970-01-01T01:00:00.123456+01:00", 123),
        ("long", "timestamp-micros", "1970-01-01T00:00:01Z", 1_000_000),
        ("long", "timestamp-nanos", "1970-01-01T00:00:00.123456789Z", 123_456_789),
        ("long", "timestamp-millis", "1970-01-01T00:00:00.123456789Z", 123),
        ("long", "local-timestamp-micros", "1970-01-01T00:00:00.000002", 2),
    ] {
        let (schema, expected) =
            (json!({"type": base, "logicalType": logical}), field(&json!("long"), &number.to_string()));
        assert_eq!(field(&schema, &format!("{text:?}")), expected, "{logical}");
        assert_eq!(field(&schema, &number.to_string()), expected, "{logical}");
    }
    assert!(field(&json!({"type": "long", "logicalType": "timestamp-millis"}), "\"1970-01-01T00:00:00\"").is_err());
}

#[test]
fn avro_mismatches_have_the_path_but_no_value() {
    let list = json!({"type": "array", "items": ["null", {"type": "map", "values": "int"}]});
    assert_eq!(
        field(&list, r#"[null, {"Bob": 2147483648}]"#).unwrap_err(),
        "$.f[1].* (a number) is not a 32-bit integer"
    );
    assert_eq!(field(&json!(["int", "boolean"]), "\"x\"").unwrap_err(), "$.f (a string) fits no branch of its union");
    assert_eq!(field(&json!("int"), r#"1, "g": 2"#).unwrap_err(), "$.g is not a field of the record shop.R");
    let schema = record(&json!([{"name": "f", "type": "int"}]));
    assert_eq!(encode("AVRO", &schema, "{}").unwrap_err(), "$.f is missing, and has no default");
}

#[test]
fn avro_string_schema_takes_the_payload_as_text() {
    assert_eq!(
        encode("AVRO", r#"["null", {"type": "string", "connect.version": 1}]"#, "{}"),
        Ok(b"\x02\x04{}".to_vec())
    );
    assert_eq!(encode("AVRO", r#""string""#, "a"), Ok(b"\x02a".to_vec()));
}

#[test]
fn avro_unions_cannot_backtrack_without_bound() {
    let other = json!({"type": "record", "name": "Q", "fields": [{"name": "f", "type": ["R", "Q"]}]});
    let payload = r#"{"f":"#.repeat(60) + "1" + &"}".repeat(60);
    assert!(
        encode("AVRO", &record(&json!([{"name": "f", "type": ["R", other]}])), &payload)
            .unwrap_err()
            .contains("too complex")
    );
}

#[test]
fn references_are_resolved_in_every_format() {
    let avro = r#"{"type": "record", "name": "M", "namespace": "lib", "fields": [{"name": "n", "type": "int"}]}"#;
    let proto = r#"syntax = "proto3"; import "m.proto"; message R { lib.M f = 1; }"#;
    for (schema_type, schema, name, reference, expected) in [
        ("AVRO", &*record(&json!([{"name": "f", "type": "lib.M"}])), "lib.M", avro, &b"\x02"[..]),
        (
            "PROTOBUF",
            proto,
            "m.proto",
            r#"syntax = "proto3"; package lib; message M { int32 n = 1; }"#,
            b"\0\x0a\x02\x08\x01",
        ),
        (
            "JSON",
            r#"{"properties": {"f": {"$ref": "m.json"}}}"#,
            "m.json",
            r#"{"required": ["n"]}"#,
            br#"{"f":{"n":1}}"#,
        ),
    ] {
        assert!(Encoder::new(1, schema_type, schema, &[]).is_err(), "{schema_type}");
        let encoder = Encoder::new(1, schema_type, schema, &[(name.to_owned(), reference.to_owned())]).unwrap();
        assert_eq!(&encoder.encode(br#"{"f":{"n":1}}"#, "").unwrap()[5..], expected);
        assert!(encoder.encode(br#"{"f":{"x":1}}"#, "").is_err(), "{schema_type}");
    }
}

#[test]
fn protobuf_selects_the_named_message_and_hides_values() {
    let schema = r#"syntax = "proto3"; package shop; import "google/protobuf/timestamp.proto";
        message A {} message B { repeated int64 big_id = 1; google.protobuf.Timestamp at = 2; B next = 3; }"#;
    let encode = |payload| encode("PROTOBUF", schema, payload);
    assert_eq!(encode(r#"{"big_id": [1], "at": "1970-01-01T00:00:02Z"}"#), Ok(vec![2, 2, 10, 1, 1, 18, 2, 8, 2]));
    assert_eq!(encode(r#"{"bigId": [1, "secret"]}"#).unwrap_err(), "$.bigId has an entry that is not a valid int64");
    assert_eq!(encode(r#"{"next": {"x": 1}}"#).unwrap_err(), "$.next.x is not a field of the message shop.B");
    assert!(encode("{} {}").unwrap_err().starts_with("cannot read the payload as JSON"));
}

#[test]
fn protobuf_selects_a_nested_message_by_its_full_name() {
    let schema = r#"syntax = "proto3"; message shop { map<string, bool> m = 1; message A {} message B {} }"#;
    assert_eq!(encode("PROTOBUF", schema, "{}"), Ok(vec![4, 0, 2]));
}

#[test]
fn protobuf_rejects_what_would_be_lost_or_changed() {
    let schema = r#"syntax = "proto2"; message M { required int64 user_id = 1; map<string, M> by_name = 2;
        oneof choice { uint64 a = 3; bool b = 4; } }"#;
    for (payload, expected) in [
        (r#"{"a": 1}"#, "$.user_id is required, but missing"),
        (r#"{"user_id": 9007199254740993.0}"#, "$.user_id must be a 64-bit integer"),
        (r#"{"user_id": 1, "a": 18446744073709551616}"#, "$.a must be a 64-bit integer"),
        (r#"{"user_id": 1, "userId": 2}"#, "$.userId cannot be set together with the field user_id"),
        (r#"{"user_id": 1, "a": 1, "b": true}"#, "$.b cannot be set together with the field a"),
        (
            r#"{"user_id": 1, "by_name": {"jane": {"user_id": true}}}"#,
            "$.by_name.*.user_id (a boolean) is not a valid int64",
        ),
    ] {
        let reason = encode("PROTOBUF", schema, payload).unwrap_err();
        assert!(reason.starts_with(expected), "{reason}");
    }
    assert!(encode("PROTOBUF", schema, r#"{"user_id": 9007199254740993, "a": 5.0, "b": null}"#).is_ok());
    assert!(Encoder::new(1, "PROTOBUF", &("message M {".repeat(3000) + &"}".repeat(3000)), &[]).is_err());
}

#[test]
fn avro_unions_prefer_an_exact_branch() {
    assert_eq!(field(&json!(["double", "long"]), "1"), Ok(vec![2, 2]));
    assert_eq!(field(&json!(["bytes", "string"]), "\"John\""), Ok(b"\x02\x08John".to_vec()));
}

#[test]
fn an_invalid_avro_default_matters_only_when_it_is_needed() {
    let schema = record(&json!([{"name": "f", "type": "string", "default": null}]));
    assert_eq!(encode("AVRO", &schema, r#"{"f": ""}"#), Ok(vec![0]));
    assert_eq!(encode("AVRO", &schema, "{}").unwrap_err(), "$.f is missing, and its default is invalid");
}

#[test]
fn usual_spellings_of_postgresql_and_java_are_accepted() {
    let logical = |name| json!({"type": "long", "logicalType": name});
    for (schema, usual, strict) in [
        (json!("bytes"), r#""AAAA\nAQID""#, r#""AAAAAQID""#),
        (logical("time-micros"), r#""09:30""#, r#""09:30:00""#),
        (logical("local-timestamp-millis"), r#""2026-01-31T09:30""#, r#""2026-01-31T09:30:00""#),
        (logical("timestamp-millis"), r#""2026-01-31T09:30+01:00""#, r#""2026-01-31T08:30:00Z""#),
        (json!(["null", logical("timestamp-millis")]), r#"{"long": 5}"#, "5"),
        (json!([logical("time-micros"), "string"]), r#""09:30""#, r#"{"string": "09:30"}"#),
    ] {
        assert_eq!(field(&schema, usual), Ok(field(&schema, strict).unwrap()), "{usual}");
    }
    assert_eq!(field(&json!("double"), r#""NaN""#), Ok(f64::NAN.to_le_bytes().to_vec()));
    assert_eq!(field(&json!("float"), r#""-Infinity""#), Ok(f32::NEG_INFINITY.to_le_bytes().to_vec()));
    let schema = r#"syntax = "proto3"; import "google/protobuf/timestamp.proto";
        message M { repeated bytes b = 1; google.protobuf.Timestamp t = 2; }"#;
    let strict = encode("PROTOBUF", schema, r#"{"b": ["AAAAAQID", "AQID"], "t": "2026-01-31T09:30:00Z"}"#).unwrap();
    assert_eq!(encode("PROTOBUF", schema, r#" {"b": ["AAAA\nAQID", "AQID\n"], "t": "2026-01-31T09:30Z"}"#), Ok(strict));
}
