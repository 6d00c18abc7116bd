//! Topics, keys, headers and members that join text and columns.

use super::*;
use crate::codes;
use crate::router::OrderScope;
use crate::router::shape::{Member, Shape};
use crate::router::template::{Part, Template};

fn template(text: &str) -> Template {
    Template::parse(text).unwrap()
}

fn shaped(shape: Shape) -> Router {
    Router::new(Mapping { shape, ..Mapping::default() }).unwrap()
}

fn record(router: &Router, changes: &[Field<'_>]) -> Result<Record, RowError> {
    route_with(router, &Description::default(), &order_with(changes))
}

fn versioned() -> Mapping {
    let shape = Shape { topic: Some(template("shop.{aggregatetype|lower}.v{version}")), ..Shape::default() };
    Mapping { shape, ..Mapping::default() }
}

#[test]
fn topic_joins_columns_and_its_whole_key_shares_an_order() {
    let router = Router::new(versioned()).unwrap();
    let topic = |version| record(&router, &[("version", TEXT, version)]).map(|record| record.topic);
    assert_eq!(&*topic(Some("2")).unwrap(), "shop.order.v2");
    assert_eq!(topic(None).unwrap_err().problem.code, codes::ROUTE_NULL);
    for illegal in ["1/../other", "1?a=b", "1\r\nx: y", "%2f", "é", &"9".repeat(250)] {
        assert_eq!(topic(Some(illegal)).unwrap_err().problem.code, codes::TOPIC_NAME_INVALID, "{illegal}");
    }
    assert_eq!(record(&router, &[]).unwrap_err().problem.code, codes::COLUMN_MISSING);
    assert_eq!((router.order_scope(), router.topic_prefix(), router.only_topic()), (OrderScope::Key, "shop.", None));
    assert!(router.keeps_order(Some(b"Order"), Some(b"Invoice")));
    assert_eq!(router.parked_topic(Some(b"Order")), None);
}

#[test]
fn listed_route_goes_to_its_topic_instead() {
    let mut mapping = versioned();
    mapping.route_mapping.topics.insert("Order".to_owned(), "orders".to_owned());
    let router = Router::new(mapping).unwrap();
    assert_eq!(&*record(&router, &[("version", INT4, None)]).unwrap().topic, "orders");
    let other = [("version", INT4, Some("1")), ("aggregatetype", TEXT, Some("Invoice"))];
    assert_eq!(&*record(&router, &other).unwrap().topic, "shop.invoice.v1");
}

#[test]
fn topic_without_the_route_needs_no_route_column() {
    let mut topic = template(".{type}");
    topic.parts.insert(0, Part::Schema);
    let router = shaped(Shape { topic: Some(topic), ..Shape::default() });
    assert!(!router.required_columns().contains(&"aggregatetype"));
    let row = Vec::from_iter(ORDER.into_iter().filter(|field| field.0 != "aggregatetype"));
    assert_eq!(&*route_with(&router, &Description::default(), &row).unwrap().topic, "shop.OrderCreated");
}

#[test]
fn key_joins_columns_and_has_no_null_part() {
    let router = shaped(Shape { key: Some(template("{type|lower}:{aggregateid}")), ..Shape::default() });
    assert_eq!(record(&router, &[]).unwrap().key, bytes("ordercreated:1"));
    for column in ["type", "aggregateid"] {
        assert_eq!(record(&router, &[(column, TEXT, None)]).unwrap_err().problem.code, codes::KEY_NULL);
    }
    assert_eq!(router.order_scope(), OrderScope::Route);
}

#[test]
fn optional_key_is_none_if_it_is_empty() {
    let router = shaped(Shape { key: Some(template("{aggregateid|optional}")), ..Shape::default() });
    let key = |value| record(&router, &[("aggregateid", TEXT, value)]).unwrap().key;
    assert_eq!([key(Some("7")), key(Some("")), key(None)], [bytes("7"), None, None]);
}

#[test]
fn null_part_leaves_a_header_out_and_makes_a_member_null() {
    let member = |name: &str, text| (name.to_owned(), Member::Template(template(text)));
    let router = shaped(Shape {
        headers: vec![("source".to_owned(), template("/shop/{tenant}"))],
        body: Some(vec![member("a", "/shop/{tenant}"), member("b", "{{{tenant|optional}}}")]),
        ..Shape::default()
    });
    let full = record(&router, &[("tenant", TEXT, Some("x\"y"))]).unwrap();
    assert_eq!(headers(&full)[1..], [("source", Some("/shop/x\"y"))]);
    assert_eq!(full.value, bytes(r#"{"a":"/shop/x\"y","b":"{x\"y}"}"#));
    let null = record(&router, &[("tenant", TEXT, None)]).unwrap();
    assert_eq!((null.headers.len(), null.value), (1, bytes(r#"{"a":null}"#)));
}

#[test]
fn time_becomes_a_number_that_is_rounded_down() {
    let members = ["{t|millis}", "{t|seconds}", "{t|millis|text}", "at {t|seconds}"];
    let list = Member::List(members.map(|text| Member::Template(template(text))).into());
    let router = shaped(Shape { body: Some(vec![("t".to_owned(), list)]), ..Shape::default() });
    let body = |type_id, time| record(&router, &[("t", type_id, Some(time))]).map(|record| record.value);
    assert_eq!(body(TIMESTAMPTZ, "1970-01-01 01:00:01.9999+01").unwrap(), bytes(r#"{"t":[1999,1,"1999","at 1"]}"#));
    assert_eq!(body(TIMESTAMP, "1969-12-31 23:59:59.9995").unwrap(), bytes(r#"{"t":[-1,-1,"-1","at -1"]}"#));
    assert_eq!(body(TIMESTAMP, "infinity").unwrap_err().problem.code, codes::VALUE_UNREADABLE);
    assert_eq!(body(TEXT, "now").unwrap_err().problem.code, codes::COLUMN_TYPE_UNUSABLE);
}
