//! Rows that cannot be published, and their error messages.

use bytes::Bytes;
use proptest::prelude::*;

use super::*;

#[test]
fn missing_column_error_names_option_and_existing_columns() {
    let cases = [
        ("table.field.event.id", "zz", "zz"),
        ("table.field.event.key", "zz", "zz"),
        ("table.field.event.payload", "Payload", "Payload"),
        ("table.field.event.timestamp", "zz", "zz"),
        ("route.by.field", "zz", "zz"),
        ("table.fields.additional.placement", "zz:header", "zz"),
        ("table.fields.additional.placement", "zz:partition", "zz"),
    ];
    for (option, value, column) in cases {
        let reason = row_error(&[(option, value)], &[]);
        for part in [option, &format!("\"{column}\""), "shop.\"Outbox\"", "\"aggregateid\", \"type\""] {
            assert!(reason.contains(part), "{part}: {reason}");
        }
        let row = order_with(&[]);
        let binding = router(&[(option, value)]).bind(&relation(&row), &Description::default());
        let errors: Vec<String> = binding.errors().map(ToString::to_string).collect();
        assert_eq!(errors, [reason]);
    }
}

#[test]
fn unusable_type_error_names_option_and_column() {
    let placement = "table.fields.additional.placement";
    let (timestamp, route) = ("table.field.event.timestamp", "route.by.field");
    let cases: &[(Pairs<'_>, Field<'_>, &str)] = &[
        (&[(placement, "n:partition")], ("n", TEXT, Some("1")), placement),
        (&[(placement, "n:partition")], ("n", NUMERIC, Some("1")), placement),
        (&[(timestamp, "n")], ("n", 1082, Some("2019-03-24")), timestamp),
        (&[(timestamp, "n")], ("n", TEXT, Some("2019-03-24")), timestamp),
        (&[], ("aggregatetype", NUMERIC, Some("1")), route),
    ];
    for (options, field, option) in cases {
        let reason = row_error(options, &[*field]);
        for part in [*option, &format!("\"{}\"", field.0), "[column_type_unusable]"] {
            assert!(reason.contains(part), "{part}: {reason}");
        }
    }
}

#[test]
fn converter_mismatch_error_suggests_a_fix() {
    let row = order_with(&[]);
    for (converter, option) in
        [("key.converter", "table.field.event.key"), ("value.converter", "table.field.event.payload")]
    {
        let router = router_with_connector(&[], &[(converter, "ByteArrayConverter")]);
        let binding = router.bind(&relation(&row), &Description::default());
        let errors: Vec<String> = binding.errors().map(ToString::to_string).collect();
        assert_eq!(errors.len(), 1, "{errors:?}");
        for part in [option, "ByteArrayConverter only accepts bytes", "choose StringConverter"] {
            assert!(errors[0].contains(part), "{part}: {errors:?}");
        }
    }
}

#[test]
fn invalid_timestamp_fails_the_row() {
    let cases = [
        (TIMESTAMP, "1969-12-31 23:59:59.5", "1970"),
        (INT8, "-500", "1970"),
        (TIMESTAMPTZ, "infinity", "[record_timestamp_infinite]"),
        (TIMESTAMPTZ, "-infinity", "[record_timestamp_infinite]"),
        (TIMESTAMP, "24.03.2019 20:52", "ISO style"),
        (INT8, "1.5", "bigint"),
    ];
    for (type_id, text, part) in cases {
        let reason = row_error(&[("table.field.event.timestamp", "at")], &[("at", type_id, Some(text))]);
        assert!(reason.contains("\"at\"") && reason.contains(part), "{reason}");
    }
}

#[test]
fn reports_first_error_in_debezium_order() {
    let order = ["payload", "at", "id", "aggregateid", "aggregatetype"];
    for missing in 0..order.len() {
        let mut row = order_with(&[("at", INT8, None)]);
        row.retain(|field| !order[missing..].contains(&field.0));
        let reason = route(&[("table.field.event.timestamp", "at")], &row).unwrap_err().to_string();
        assert!(reason.starts_with(&format!("[column_missing] column \"{}\"", order[missing])), "{reason}");
    }
}

#[test]
fn unchanged_or_binary_cell_error_names_the_column() {
    let row = order_with(&[]);
    let router = router(&[]);
    let frame = Bytes::from_static(b"1");
    let good = Cell::Text(&frame);
    for (index, name) in ["id", "aggregatetype", "aggregateid", "type", "payload"].iter().enumerate() {
        for bad in [Cell::Unchanged, Cell::Binary(&frame)] {
            let mut cells = [good; 5];
            cells[index] = bad;
            let result =
                router.route(&mut router.bind(&relation(&row), &Description::default()), &event(&cells, &frame));
            match (*name, result) {
                ("type", result) => assert!(result.is_ok(), "unused columns are not checked"),
                (name, result) => {
                    assert!(result.unwrap_err().into_rejection().to_string().contains(&format!("\"{name}\"")));
                }
            }
        }
    }
}

#[test]
fn wrong_column_count_fails_the_row() {
    let row = order_with(&[]);
    let router = router(&[]);
    let frame = Bytes::from_static(b"1");
    let mut binding = router.bind(&relation(&row), &Description::default());
    for width in [0, 4, 6] {
        let cells = vec![Cell::Text(&frame); width];
        let reason = router.route(&mut binding, &event(&cells, &frame)).unwrap_err().into_rejection().to_string();
        assert!(reason.contains(&format!("{width} values")) && reason.contains("5 columns"), "{reason}");
    }
}

#[test]
fn invalid_utf8_is_accepted_except_as_route() {
    let row = order_with(&[]);
    let router = router(&[]);
    let frame = Bytes::from_static(&[b'1', 0xFF]);
    let mut binding = router.bind(&relation(&row), &Description::default());
    let (good, bad) = (Cell::Text(&frame[..1]), Cell::Text(&frame[1..]));
    let record = router.route(&mut binding, &event(&[bad, good, bad, bad, bad], &frame)).unwrap();
    assert_eq!(record.value.as_deref(), Some(&[0xFF][..]));
    assert_eq!(record.key.as_deref(), Some(&[0xFF][..]));
    let reason = router
        .route(&mut binding, &event(&[good, bad, good, good, good], &frame))
        .unwrap_err()
        .into_rejection()
        .to_string();
    assert!(reason.contains("\"aggregatetype\"") && reason.contains("UTF-8"));
}

#[test]
fn empty_namespace_is_reported_as_pg_catalog() {
    let row = [("x", TEXT, None)];
    let unnamed = Relation { namespace: "", ..relation(&row) };
    let binding = router(&[]).bind(&unnamed, &Description::default());
    assert!(binding.errors().all(|error| error.to_string().contains("pg_catalog.\"Outbox\"")));
    assert_eq!(binding.errors().count(), 4);
}

/// Generates valid and invalid values for the supported column types.
fn any_cell() -> impl Strategy<Value = Option<Vec<u8>>> {
    prop_oneof![
        Just(None),
        "[ -~]{0,12}".prop_map(|text| Some(text.into_bytes())),
        "\\\\x([0-9a-f]{2}){0,5}".prop_map(|text| Some(text.into_bytes())),
        "-?[0-9]{1,20}".prop_map(|text| Some(text.into_bytes())),
        "[0-9]{4}-[0-9]{2}-[0-9]{2} [0-9]{2}:[0-9]{2}:[0-9]{2}(\\.[0-9]{1,6})?([+-][0-9]{2})?( BC)?"
            .prop_map(|text| Some(text.into_bytes())),
        "[tf]".prop_map(|text| Some(text.into_bytes())),
        proptest::collection::vec(any::<u8>(), 0..20).prop_map(Some),
    ]
}

fn any_type() -> impl Strategy<Value = u32> {
    prop_oneof![
        proptest::sample::select(vec![
            BOOL,
            BYTEA,
            INT8,
            INT2,
            INT4,
            TEXT,
            JSON,
            BPCHAR,
            VARCHAR,
            TIMESTAMP,
            TIMESTAMPTZ,
            NUMERIC,
            UUID,
            JSONB,
            ENUM
        ]),
        any::<u32>(),
    ]
}

proptest! {
    #[test]
    fn routing_never_panics_and_passes_text_as_frame_slices(
        mut cells in proptest::collection::vec((any_type(), any_cell()), 6),
        is_routable: bool,
    ) {
        // A wholly random row hardly ever becomes a record.
        if is_routable {
            for (index, type_id, text) in [(0, UUID, U), (1, TEXT, "Order"), (4, INT8, "5"), (5, INT4, "1")] {
                cells[index] = (type_id, Some(text.into()));
            }
        }
        let names = ["id", "aggregatetype", "aggregateid", "payload", "at", "part"];
        let fields: Vec<Field<'_>> = names.iter().zip(&cells).map(|(name, cell)| (*name, cell.0, None)).collect();
        let frame: Bytes = cells.iter().filter_map(|cell| cell.1.clone()).flatten().collect();
        let mut at = 0;
        let mut tuple = Vec::new();
        for (_, value) in &cells {
            tuple.push(value.as_ref().map_or(Cell::Null, |value| {
                at += value.len();
                Cell::Text(&frame[at - value.len()..at])
            }));
        }
        let router = router(&[
            ("table.field.event.timestamp", "at"),
            ("table.fields.additional.placement", "part:partition,aggregateid:header"),
        ]);
        let mut binding = router.bind(&relation(&fields), &Description::default());
        if let Ok(record) = router.route(&mut binding, &event(&tuple, &frame)) {
            for (index, part) in [(2, &record.key), (3, &record.value), (2, &record.headers[1].value)] {
                let (type_id, input) = &cells[index];
                // Other types are converted, as the recorded cases show: a numeric becomes a struct, for example.
                if ![TEXT, JSON, BPCHAR, VARCHAR, UUID, JSONB, ENUM].contains(type_id) {
                    continue;
                }
                prop_assert_eq!(part.is_none(), input.is_none());
                if let (Some(part), Some(input)) = (part, input) {
                    prop_assert_eq!(&part[..], &input[..]);
                    prop_assert!(part.is_empty() || frame.as_ptr_range().contains(&part.as_ptr()));
                }
            }
            prop_assert!(record.timestamp_ms >= 0);
        }
    }
}
