//! A row's own attributes and content type.

use serde_json::{Value, json};
use walpost_events::cloudevents::CloudEvents;

use super::*;

fn event(is_structured: bool, payload: &str, headers: &[(&str, &'static str)]) -> Record {
    let mut pipeline = empty::<OneSchema>();
    pipeline.cloudevents = Some(CloudEvents::new("/shop", is_structured).unwrap());
    publish(&pipeline, payload, headers).unwrap()
}

#[test]
fn structured_event_keeps_the_attributes_and_the_content_type_of_its_row() {
    for (content_type, payload, member, data) in [
        ("application/vnd.shop+json; v=2", "[1]", "data", json!([1])),
        ("text/plain", "1", "data", json!("1")),
        ("application/xml", "<a/>", "data", json!("<a/>")),
        ("application/json", "{", "data_base64", json!("ew==")),
    ] {
        let record =
            event(true, payload, &[("ce_subject", "a\"b"), ("ce_id", "other"), ("Content-Type", content_type)]);
        let event: Value = serde_json::from_slice(&record.value.unwrap()).unwrap();
        assert_eq!([&event["subject"], &event["id"], &event["datacontenttype"]], ["a\"b", "1", content_type]);
        assert_eq!((&event[member], record.headers.len()), (&data, 1));
    }
}

#[test]
fn binary_event_has_one_content_type() {
    let mut headers = event(false, "<a/>", &[("Content-Type", "application/xml")]).headers;
    headers.retain(|header| !header.name.starts_with("ce_"));
    assert_eq!(headers[..], [Header { name: "content-type".into(), value: Some("application/xml".into()) }]);
}
