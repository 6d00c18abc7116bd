//! Tests of the features that Debezium's router does not have.

use super::*;

fn extended(mapping: Mapping, row: &[Field<'_>]) -> Result<Record, RowError> {
    route_with(&Router::new(mapping).unwrap(), &Description::default(), row)
}

fn with_headers(type_id: u32, text: Option<&str>) -> Result<Record, RowError> {
    let extensions = Mapping { headers_column: Some("headers".to_owned()), ..Mapping::default() };
    extended(extensions, &order_with(&[("headers", type_id, text)]))
}

#[test]
fn members_become_headers_but_cannot_replace_the_id() {
    let record = with_headers(JSONB, Some(r#"{"id": "forged", "a": "x\"y", "n": 1.50, "o": {"k": []}, "z": null}"#));
    let expected =
        [("id", Some(U)), ("a", Some("x\"y")), ("n", Some("1.50")), ("o", Some(r#"{"k": []}"#)), ("z", None)];
    assert_eq!(headers(&record.unwrap()), expected);
    let listed = with_headers(JSONB, Some(r#"[{"key": "id", "value": "forged"}, {"key": "a", "value": "x\"y"}]"#));
    assert_eq!(headers(&listed.unwrap()), expected[..2]);
    for empty in [None, Some(""), Some(" "), Some("null"), Some("[]"), Some("{}")] {
        assert_eq!(headers(&with_headers(TEXT, empty).unwrap()), [("id", Some(U))], "{empty:?}");
    }
}

#[test]
fn members_cannot_replace_a_configured_header() {
    let options = [("table.fields.additional.placement", "kind:header:eventType")];
    let extensions = Mapping {
        headers_column: Some("headers".to_owned()),
        constant_headers: vec![("source".to_owned(), "shop".to_owned())],
        ..mapping(&options)
    };
    let copied = r#"{"eventType": "Old", "eventtype": "Old", "source": "billing", "tenant": "acme",
                     "walpost-unique-id public.outbox 1": null}"#;
    let row = order_with(&[("kind", TEXT, Some("New")), ("headers", JSONB, Some(copied))]);
    let expected = [("id", Some(U)), ("eventType", Some("New")), ("tenant", Some("acme")), ("source", Some("shop"))];
    assert_eq!(headers(&extended(extensions, &row).unwrap()), expected);
}

#[test]
fn headers_that_are_not_an_object_fail_without_showing_the_value() {
    for text in ["7", "[\"secret\"]", "\"secret\"", "secret", r#"{"secret\u0000": 1}"#] {
        let reason = with_headers(JSON, Some(text)).unwrap_err().to_string();
        assert!(reason.starts_with("[headers_invalid]") && !reason.contains("secret"), "{reason}");
    }
    assert!(with_headers(INT4, Some("1")).unwrap_err().to_string().starts_with("[column_type_unusable]"));
}

#[test]
fn fixed_topic_needs_no_route_column() {
    let row: Vec<Field<'_>> = ORDER.into_iter().filter(|field| field.0 != "aggregatetype").collect();
    let fixed = [("route.topic.replacement", "orders")];
    assert_eq!(&*route(&fixed, &row).unwrap().topic, "orders");
    assert!(!router(&fixed).required_columns().contains(&"aggregatetype"));
    assert_eq!(&*route(&[("route.topic.replacement", "${schema}.all")], &row).unwrap().topic, "shop.all");
    assert!(route(&[], &row).unwrap_err().to_string().starts_with("[column_missing]"));
}

#[test]
fn baggage_is_passed_on_only_on_request() {
    let baggage = |trace_baggage: bool, text: &str| {
        let extensions = Mapping { trace_column: Some("trace".to_owned()), trace_baggage, ..Mapping::default() };
        let record = extended(extensions, &order_with(&[("trace", TEXT, Some(text))])).unwrap();
        headers(&record).iter().find(|(name, _)| *name == "baggage").and_then(|(_, value)| value.map(str::to_owned))
    };
    for text in [r#"{"baggage": "a=b,c=d"}"#, "#now\nbaggage=a\\=b,c\\=d\n", r#""baggage=a=b,c=d""#] {
        assert_eq!(baggage(true, text).as_deref(), Some("a=b,c=d"), "{text}");
        assert_eq!(baggage(false, text), None, "{text}");
    }
    let long = format!("baggage=a={}", "b".repeat(8192));
    for text in [r#"{"baggage": {"a": "="}}"#, r#"{"baggage": "a=\n1"}"#, r#"{"baggage": null}"#, "", &long] {
        assert_eq!(baggage(true, text), None, "{text}");
    }
}

#[test]
fn schema_reaches_the_topic_and_a_header() {
    let options = [("route.topic.replacement", "${schema}.${routedByValue}")];
    let extensions = Mapping { schema_header: Some("tenant".to_owned()), ..mapping(&options) };
    let record = extended(extensions, &ORDER).unwrap();
    assert_eq!((&*record.topic, headers(&record)), ("shop.Order", vec![("id", Some(U)), ("tenant", Some("shop"))]));
    assert_eq!(router(&[("route.topic.replacement", "${schema}")]).only_topic(), None);
    let group = [("route.topic.regex", "(?<schema>.)(.*)"), ("route.topic.replacement", "${schema}")];
    assert_eq!(&*published(&group, &[]).topic, "O");
}

#[test]
fn regex_router_renames_only_matching_topics() {
    let renaming = |options: Pairs<'_>, regex: &str, replacement: &str| Mapping {
        regex_router: Some((regex.to_owned(), replacement.to_owned())),
        ..mapping(options)
    };
    let topic = |options: Pairs<'_>, regex| extended(renaming(options, regex, "new.$1"), &ORDER).unwrap().topic;
    assert_eq!(&*topic(&[], r"outbox\.event\.(.*)"), "new.Order");
    assert_eq!(&*topic(&[], "event(.*)"), "outbox.event.Order");
    assert_eq!(&*topic(&[("route.topic.replacement", "all")], "(.*)"), "new.all");
    assert_eq!(Router::new(renaming(&[], "(", "")).unwrap_err()[0].option, "regex");
    assert_eq!(Router::new(renaming(&[], ".*", "$1")).unwrap_err()[0].option, "replacement");
}
