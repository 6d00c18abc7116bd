//! The choice among the records of a union, and among the messages of a file.

use super::*;

/// Returns the bytes after the frame's header and the guess, or the reason.
fn choose(schema_type: &str, schema: &str, name: &str, payload: &str) -> Result<(Vec<u8>, Option<String>), String> {
    let encoder = Encoder::new(1, schema_type, schema, &[]).unwrap();
    let (framed, guess) = encoder.encode_and_guess(payload.as_bytes(), name).map_err(|error| error.to_string())?;
    Ok((framed[HEADER_BYTES..].to_vec(), guess))
}

fn event(name: &str, fields: &[&str]) -> Value {
    let fields = fields.iter().map(|name| json!({"name": name, "type": "int", "default": 0}));
    json!({"type": "record", "name": name, "fields": Vec::from_iter(fields)})
}

#[test]
fn record_name_selects_the_branch_of_an_avro_union() {
    let schema = json!([event("shop.OrderShipped", &["n"]), event("shop.OrderCancelled", &["n"])]).to_string();
    for name in [
        "shop.OrderCancelled",
        "OrderCancelled",
        "order.cancelled",
        "ORDER_CANCELLED",
        "app.OrderCancelled",
        "com.shop.order.cancelled",
    ] {
        assert_eq!(choose("AVRO", &schema, name, r#"{"n": 3}"#), Ok((vec![2, 6], None)), "{name}");
    }
    assert_eq!(choose("AVRO", &schema, "", r#"{"shop.OrderCancelled": {"n": 3}}"#), Ok((vec![2, 6], None)));
    let reason = choose("AVRO", &schema, "Other", r#"{"n": 3}"#).unwrap_err();
    assert!(reason.starts_with("[schema_ambiguous] $ could be shop.OrderShipped or shop.OrderCancelled"), "{reason}");
}

#[test]
fn named_event_never_becomes_another_record() {
    let schema = json!([event("A", &["n", "m"]), event("B", &["n"])]).to_string();
    assert!(choose("AVRO", &schema, "B", r#"{"m": 3}"#).unwrap_err().starts_with("[schema_mismatch]"));
    assert_eq!(choose("AVRO", &schema, "", r#"{"m": 3}"#), Ok((vec![0, 0, 6], Some("A".to_owned()))));
    assert!(choose("AVRO", &schema, "B", r#"{"A": {"n": 3}}"#).unwrap_err().contains("could be B or A"));
    assert_eq!(choose("AVRO", &schema, "", r#"{"n": 3}"#), Ok((vec![2, 6], Some("B".to_owned()))));
}

#[test]
fn nested_union_prefers_the_name_and_then_the_exact_fit() {
    let union = json!(["null", event("a.X", &["n", "m"]), event("B", &["n"]), event("b.X", &["n", "m"])]);
    let schema = record(&json!([{"name": "f", "type": union}, {"name": "g", "type": "int", "default": 1}]));
    assert_eq!(choose("AVRO", &schema, "", r#"{"f": {"n": 3}}"#), Ok((vec![4, 6, 2], None)));
    assert_eq!(choose("AVRO", &schema, "b.X", r#"{"f": {"n": 3}}"#), Ok((vec![6, 6, 0, 2], None)));
    for payload in [r#"{"f": {"m": 3}}"#, r#"{"f": {"X": {"m": 3}}}"#] {
        assert!(choose("AVRO", &schema, "X", payload).unwrap_err().contains("$.f could be a.X or b.X"), "{payload}");
    }
}

#[test]
fn first_protobuf_message_is_the_default_unless_the_type_resembles_another() {
    let schema = r#"syntax = "proto3"; package shop; message OrderShipped {} message OrderCancelled {}"#;
    assert_eq!(choose("PROTOBUF", schema, "order.shipped", "{}"), Ok((vec![0], None)));
    assert_eq!(choose("PROTOBUF", schema, "other", "{}"), Ok((vec![0], Some("shop.OrderShipped".to_owned()))));
    for name in ["order.cancelled", "shop.order-cancelled", "app.OrderCancelled", "com.shop.order.cancelled"] {
        let reason = choose("PROTOBUF", schema, name, "{}").unwrap_err();
        assert!(reason.contains("could be shop.OrderShipped or shop.OrderCancelled"), "{reason}");
    }
    let envelope = r#"syntax = "proto3"; message Event { OrderShipped shipped = 1; } message OrderShipped {}"#;
    assert_eq!(choose("PROTOBUF", envelope, "order.shipped", r#"{"shipped": {}}"#), Ok((vec![0, 10, 0], None)));
}

#[test]
fn envelope_reports_a_choice_that_contradicts_the_record_name() {
    let avro = record(&json!([{"name": "f", "type": [event("A", &["m"]), event("B", &["n"])]}]));
    assert_eq!(choose("AVRO", &avro, "B", r#"{"f": {"m": 3}}"#), Ok((vec![0, 6], Some("shop.A".to_owned()))));
    assert_eq!(choose("AVRO", &avro, "Other", r#"{"f": {"m": 3}}"#), Ok((vec![0, 6], None)));
    let proto = r#"syntax = "proto3"; message Order { OrderPaid cause = 1; message Lost {} } message OrderPaid {}"#;
    assert!(choose("PROTOBUF", proto, "order.paid", "{}").unwrap_err().contains("could be Order or OrderPaid"));
    assert_eq!(choose("PROTOBUF", proto, "Lost", "{}"), Ok((vec![0], Some("Order".to_owned()))));
}
