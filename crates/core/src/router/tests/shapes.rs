//! Bodies, headers and tables of topics.

use std::sync::Arc;

use proptest::prelude::*;
use proptest::test_runner::{Config, RngSeed};
use serde_json::{Map, Value, json};

use super::*;
use crate::router::OrderScope;
use crate::router::json_field::JsonField;
use crate::router::shape::{Member, Shape, TimeFormat, TimeFormatter};
use crate::router::template::Template;
use crate::router::topic::RouteMapping;

#[derive(Debug)]
struct Micros;

impl TimeFormatter for Micros {
    fn format(&self, unix_micros: i64) -> Option<String> {
        Some(format!("\"{unix_micros}"))
    }
}

fn placeholder(text: &str) -> Template {
    Template::parse(&format!("{{{text}}}")).unwrap()
}

fn members(pairs: Pairs<'_>) -> Vec<(String, Member)> {
    pairs.iter().map(|(name, text)| ((*name).to_owned(), Member::Template(placeholder(text)))).collect()
}

/// Returns a router whose JSON field `part` is the payload's member of that name.
fn shaped(shape: Shape) -> Router {
    let time_format = Some(TimeFormat::new(String::new(), Arc::new(Micros)));
    let part = JsonField { name: "part".to_owned(), column: "payload".to_owned(), steps: vec!["part".to_owned()] };
    let json_fields = Vec::from_iter(shape.names().contains(&"part").then_some(part));
    let mapping = Mapping { shape: Shape { time_format, ..shape }, json_fields, ..Mapping::default() };
    Router::new(mapping).unwrap()
}

fn body(pairs: Pairs<'_>, merges_payload: bool, changes: &[Field<'_>]) -> Result<Option<String>, String> {
    let router = shaped(Shape { body: Some(members(pairs)), merges_payload, ..Shape::default() });
    let record =
        route_with(&router, &Description::default(), &order_with(changes)).map_err(|error| error.to_string())?;
    Ok(record.value.map(|value| String::from_utf8(value.to_vec()).unwrap()))
}

#[test]
fn a_column_keeps_its_json_type_unless_it_is_text() {
    for (type_id, text, expected, as_text) in [
        (INT8, "-41", "-41", r#""-41""#),
        (NUMERIC, "1234567890.123456789000", "1234567890.123456789000", r#""1234567890.123456789000""#),
        (NUMERIC, "NaN", r#""NaN""#, r#""NaN""#),
        (BOOL, "t", "true", r#""true""#),
        (JSON, r#"{"a" : null}"#, r#"{"a" : null}"#, r#""{\"a\" : null}""#),
        (TEXT, "\",\"b\":\n", r#""\",\"b\":\n""#, r#""\",\"b\":\n""#),
        (TIMESTAMPTZ, "1970-01-01 01:00:01+01", r#""\"1000000""#, r#""\"1000000""#),
    ] {
        let written = body(&[("a", "x"), ("b", "x|text")], false, &[("x", type_id, Some(text))]);
        assert_eq!(written.unwrap().unwrap(), format!(r#"{{"a":{expected},"b":{as_text}}}"#));
    }
    let null = body(&[("a", "x|optional"), ("b", "x|text"), ("c", "x|optional")], false, &[("x", INT8, None)]);
    assert_eq!(null.unwrap().unwrap(), r#"{"b":null}"#);
    let infinite = body(&[("a", "x")], false, &[("x", TIMESTAMP, Some("infinity"))]);
    assert!(infinite.unwrap_err().starts_with("[value_unreadable]"));
    assert!(body(&[("a", "absent")], false, &[]).unwrap_err().starts_with("[column_missing]"));
}

#[test]
fn a_payload_is_copied_or_refused() {
    let wrap = |type_id, payload| body(&[("data", "payload")], false, &[("payload", type_id, payload)]);
    let unusual = r#"{"n": 1e400, "m": 12345678901234567890123, "s": "\u00e9\ud800", "z": null, "z": []}"#;
    assert_eq!(wrap(TEXT, Some(unusual)).unwrap().unwrap(), format!(r#"{{"data":{unusual}}}"#));
    assert_eq!(wrap(BYTEA, Some("\\x5b315d")).unwrap().unwrap(), r#"{"data":[1]}"#);
    assert_eq!(wrap(JSONB, None), Ok(None));
    for (type_id, payload) in [(TEXT, r#"1,"admin":true"#), (TEXT, ""), (TEXT, "{} {}"), (BYTEA, "\\x22ff22")] {
        assert!(wrap(type_id, Some(payload)).unwrap_err().starts_with("[payload_not_json]"), "{payload}");
    }
}

#[test]
fn a_listed_member_replaces_that_of_the_payload() {
    let merge = |payload| {
        let row = [("payload", JSON, Some(payload)), ("x", INT8, None)];
        body(&[("uid", "aggregateid"), ("kept", "x|optional")], true, &row)
    };
    let merged = merge(r#" {"\u0075id": 0, "a": [1, null], "uid": 0, "kept": 1.0, "\ud800": 2}"#);
    assert_eq!(merged.unwrap().unwrap(), r#"{"a":[1, null],"kept":1.0,"\ud800":2,"uid":"1"}"#);
    assert_eq!(merge("{}").unwrap().unwrap(), r#"{"uid":"1"}"#);
    assert!(merge("[]").unwrap_err().starts_with("[payload_not_json]"));
}

#[test]
fn a_json_field_keeps_its_type_and_null_gives_no_header() {
    let headers_of_shape = vec![("part".to_owned(), placeholder("part"))];
    let body = Some(members(&[("a", "part|optional")]));
    let router = shaped(Shape { body, headers: headers_of_shape, ..Shape::default() });
    for (payload, expected, header) in [
        (r#"{"part": 41}"#, r#"{"a":41}"#, Some("41")),
        (r#"{"part": "4\"1"}"#, r#"{"a":"4\"1"}"#, Some("4\"1")),
        (r#"{"part": {"b": null}}"#, r#"{"a":{"b": null}}"#, Some(r#"{"b": null}"#)),
        (r#"{"part": null}"#, "{}", None),
        ("{}", "{}", None),
    ] {
        let row = order_with(&[("payload", JSONB, Some(payload))]);
        let record = route_with(&router, &Description::default(), &row).unwrap();
        assert_eq!(record.value, bytes(expected));
        assert_eq!(headers(&record).get(1).copied(), header.map(|value| ("part", Some(value))));
    }
}

fn mapped(topic: &str, route_mapping: RouteMapping) -> Router {
    Router::new(Mapping { route_mapping, ..mapping(&[("route.topic.replacement", topic)]) }).unwrap()
}

fn topic_of(router: &Router, route: &str) -> Result<String, String> {
    let routed = route_with(router, &Description::default(), &order_with(&[("aggregatetype", TEXT, Some(route))]));
    routed.map(|record| record.topic.to_string()).map_err(|error| error.to_string())
}

#[test]
fn routes_that_share_a_topic_keep_their_order() {
    let topics = [("a", "shared"), ("b c", "shared"), ("d", "own")].map(|(route, topic)| (route.into(), topic.into()));
    let table = RouteMapping { topics: topics.into(), ..RouteMapping::default() };
    let keeps_order =
        |router: &Router, one: &str, other: &str| router.keeps_order(Some(one.as_bytes()), Some(other.as_bytes()));

    let with_default = mapped("own", table.clone());
    assert_eq!(["a", "b c", "x"].map(|route| topic_of(&with_default, route).unwrap()), ["shared", "shared", "own"]);
    assert!(with_default.only_topic().is_none() && with_default.required_columns().contains(&"aggregatetype"));
    assert!(keeps_order(&with_default, "a", "b c") && keeps_order(&with_default, "d", "x"));
    assert!(!keeps_order(&with_default, "a", "d") && with_default.order_scope() == OrderScope::Topic);

    let closed = mapped("${routedByValue}", RouteMapping { rejects_unlisted: true, ..table });
    assert!(topic_of(&closed, "x").unwrap_err().starts_with("[route_unlisted]"));
    assert!(
        keeps_order(&closed, "x", "a") && keeps_order(&closed, "a", "x") && closed.order_scope() == OrderScope::Key
    );

    let lowered = mapped("Shop.${routedByValue}", RouteMapping { lowers_case: true, ..RouteMapping::default() });
    assert_eq!(topic_of(&lowered, "OrderLine").unwrap(), "Shop.orderline");
    assert!(keeps_order(&lowered, "Order", "ORDER") && !keeps_order(&lowered, "Order", "Line"));
    assert!(lowered.order_scope() == OrderScope::Topic);
}

fn any_json() -> impl Strategy<Value = Value> {
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        any_text().prop_map(Value::from),
    ];
    scalar.prop_recursive(3, 16, 4, |inner| {
        prop_oneof![
            prop::collection::vec(inner.clone(), 0..4).prop_map(Value::from),
            prop::collection::vec((any_text(), inner), 0..4).prop_map(Value::from_iter),
        ]
    })
}

fn any_text() -> impl Strategy<Value = String> {
    prop_oneof![r#"["\\{},:\x00-\x1f\u{2028}é😀a]{0,6}"#, "text|number|part", ".{0,8}"]
}

proptest! {
    #![proptest_config(Config { rng_seed: RngSeed::Fixed(116), ..Config::with_cases(1000) })]

    #[test]
    fn a_body_equals_the_one_that_serde_json_builds(
        own in prop::collection::vec((any_text(), any_json()), 0..5),
        text in prop::option::of(any_text()),
        number in prop::option::of(any::<i64>()),
        name in any_text(),
        type_id in prop::sample::select(vec![JSON, TEXT]),
        is_pretty in any::<bool>(),
        merges_payload in any::<bool>(),
    ) {
        let own = Map::from_iter(own);
        let payload = if is_pretty { format!("{:#}", json!(own)) } else { json!(own).to_string() };
        let digits = number.map(|number| number.to_string());
        let row = [("payload", type_id, Some(&*payload)), ("t", TEXT, text.as_deref()), ("n", INT8, digits.as_deref())];
        let mut template = members(&[("text", "t"), ("number", "n|optional"), ("data", "payload"), ("lifted", "part")]);
        let list = Member::List(members(&[("", "n|optional"), ("", "t")]).into_iter().map(|pair| pair.1).collect());
        template.push(("nested".to_owned(), Member::Object(vec![(name.clone(), list)])));
        let router = shaped(Shape { body: Some(template), merges_payload, ..Shape::default() });
        let written = route_with(&router, &Description::default(), &order_with(&row)).unwrap().value.unwrap();

        let mut expected = if merges_payload { json!(own) } else { json!({}) };
        expected["text"] = json!(text);
        expected["data"] = json!(own);
        expected["lifted"] = json!(own.get("part"));
        expected["nested"] = json!({ &name: [text] });
        if let Some(number) = number {
            expected["number"] = json!(number);
            expected["nested"] = json!({ &name: [number, text] });
        }
        prop_assert_eq!(serde_json::from_slice::<Value>(&written).unwrap(), expected);
        prop_assert!(std::str::from_utf8(&written).unwrap().contains(&payload));
    }
}
