//! Topic selection.

use super::*;

#[test]
fn topic_matches_java_regex_router() {
    let regex = "route.topic.regex";
    let replacement = "route.topic.replacement";
    let cases: &[(Pairs<'_>, &str, &str)] = &[
        (&[], "Order", "outbox.event.Order"),
        (&[], "", "outbox.event."),
        (&[], "Order.v1-x_Y", "outbox.event.Order.v1-x_Y"),
        (&[(regex, "Foo(.*)"), (replacement, "p.$1")], "Order", "Order"),
        (&[(regex, "(Or)(.*)"), (replacement, "$2.$1.events")], "Order", "der.Or.events"),
        (&[(regex, "Or|Order"), (replacement, "X")], "Order", "Xder"),
        (&[(replacement, "all.events")], "Order", "all.events"),
        (&[(replacement, "all.events")], "Kunde", "all.events"),
        (&[(regex, "(?<agg>[A-Za-z]+)\\.(?<v>v\\d+).*"), (replacement, "${v}.${agg}")], "Order.v1-x", "v1.Order"),
        (&[(regex, "(.*)\\.(.*)"), (replacement, "p.$2.$1")], "a.b.c", "p.c.a.b"),
        (&[(regex, " (?i)order.* "), (replacement, " o ")], "ORDERS", "o"),
        (&[(regex, "x(.*)"), (replacement, "p.$1")], "Order", "Order"),
    ];
    for (options, value, expected) in cases {
        let record = published(options, &[("aggregatetype", TEXT, Some(value))]);
        assert_eq!(&*record.topic, *expected, "{options:?} {value}");
    }
}

#[test]
fn route_accepts_uuid_integer_boolean_and_enum() {
    let by_id = published(&[("route.by.field", "id")], &[]);
    assert_eq!(*by_id.topic, format!("outbox.event.{U}"));
    let cases =
        [(INT4, "7", "outbox.event.7"), (BOOL, "t", "outbox.event.true"), (ENUM, "Order", "outbox.event.Order")];
    for (type_id, text, expected) in cases {
        assert_eq!(&*published(&[], &[("aggregatetype", type_id, Some(text))]).topic, expected);
    }
}

#[test]
fn invalid_route_fails_the_row_with_a_reason() {
    let replacement = "route.topic.replacement";
    let cases: &[(Pairs<'_>, Field<'_>, &[&str])] = &[
        (&[], ("aggregatetype", TEXT, None), &["\"aggregatetype\"", "NULL"]),
        (&[], ("aggregatetype", TEXT, Some("has space")), &["outbox.event.has space", "ASCII letters"]),
        (&[], ("aggregatetype", TEXT, Some("Or\nder")), &["Or\\nder"]),
        (&[], ("aggregatetype", TEXT, Some("Größe")), &["outbox.event.Größe"]),
        (&[(replacement, "p.x\\$y.${routedByValue}")], ("aggregatetype", TEXT, Some("Order")), &["p.x$y.Order"]),
        (&[(replacement, "$1")], ("aggregatetype", TEXT, Some("..")), &["\"..\""]),
        (&[(replacement, "$1")], ("aggregatetype", TEXT, Some("")), &["empty"]),
        (&[(replacement, "all.events")], ("aggregatetype", TEXT, Some("a\u{2028}b")), &["a\\u{2028}b"]),
        (&[], ("aggregatetype", BYTEA, Some("\\x00")), &["\"aggregatetype\"", "bytea", "route.by.field"]),
        (&[], ("aggregatetype", NUMERIC, Some("1")), &["\"aggregatetype\"", "route.by.field"]),
    ];
    for (options, field, parts) in cases {
        let reason = row_error(options, &[*field]);
        for part in *parts {
            assert!(reason.contains(part), "{part}: {reason}");
        }
    }
    let long = "x".repeat(237);
    assert!(row_error(&[], &[("aggregatetype", TEXT, Some(&long))]).contains("249"));
    assert_eq!(published(&[], &[("aggregatetype", TEXT, Some(&long[..236]))]).topic.len(), 249);
}

#[test]
fn route_that_looks_like_event_data_is_not_quoted() {
    let long = "secret/".repeat(20);
    for value in [r#"{"a": "secret"}"#, "secret@example.com", "a=secret", "this is a secret sentence", &long] {
        let reason = row_error(&[], &[("aggregatetype", TEXT, Some(value))]);
        assert!(reason.contains("[topic_name_invalid]") && !reason.contains("secret"), "{reason}");
    }
}
