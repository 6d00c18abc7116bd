use super::{EmptyArrayBehavior, FieldNameAdjustment, Mapping, NullBehavior, Parsed};
use crate::router::{InvalidOperation, Missing};
use crate::router::{Placement, Router, Target};

fn parsed(pairs: &[(&str, &str)]) -> Parsed<Mapping> {
    Mapping::from_pairs(pairs.iter().copied()).unwrap()
}

fn errors(pairs: &[(&str, &str)]) -> Vec<String> {
    Mapping::from_pairs(pairs.iter().copied()).unwrap_err().iter().map(ToString::to_string).collect()
}

#[test]
fn defaults_match_debezium() {
    assert_eq!(parsed(&[]), Parsed { options: Mapping::default(), warnings: vec![] });
}

#[test]
fn every_option_sets_its_own_field() {
    let placement = Placement { column: "type".to_owned(), target: Target::Header("type".into()) };
    let default = Mapping::default;
    let cases = [
        (("table.op.invalid.behavior", " ERROR "), Mapping { on_update: InvalidOperation::Error, ..default() }),
        (("table.field.event.id", "x"), Mapping { id_column: "x".into(), ..default() }),
        (("table.field.event.key", "x"), Mapping { key_column: "x".into(), ..default() }),
        (("table.field.event.type", "x"), Mapping { unread_type_column: "x".into(), ..default() }),
        (("table.field.event.payload", "x"), Mapping { payload_column: "x".into(), ..default() }),
        (("table.field.event.timestamp", "x"), Mapping { timestamp_column: Some("x".into()), ..default() }),
        (("table.fields.additional.placement", "type:header"), Mapping { placements: vec![placement], ..default() }),
        (("table.field.additional.missing", "ignore"), Mapping { on_missing_placement: Missing::Ignore, ..default() }),
        (("table.field.event.schema.version", "x"), Mapping { schema_version_column: Some("x".into()), ..default() }),
        (("table.expand.json.payload", "True"), Mapping { expands_payload: true, ..default() }),
        (
            ("table.json.payload.null.behavior", "optional_bytes"),
            Mapping { expanded_nulls: NullBehavior::OptionalBytes, ..default() },
        ),
        (
            ("table.json.payload.empty.array.behavior", "OPTIONAL_STRING"),
            Mapping { expanded_empty_arrays: EmptyArrayBehavior::OptionalString, ..default() },
        ),
        (
            ("field.name.adjustment.mode", "avro_unicode"),
            Mapping { expanded_names: FieldNameAdjustment::AvroUnicode, ..default() },
        ),
        (("route.by.field", "x"), Mapping { route_column: "x".into(), ..default() }),
        (("route.topic.regex", " x\t"), Mapping { route_regex: "x".into(), ..default() }),
        (("route.topic.replacement", "x"), Mapping { topic_replacement: "x".into(), ..default() }),
        (("route.tombstone.on.empty.payload", "true"), Mapping { empty_payload_is_tombstone: true, ..default() }),
        (("tracing.span.context.field", "x"), Mapping { span_context_column: "x".into(), ..default() }),
        (("tracing.operation.name", "x"), Mapping { span_name: "x".into(), ..default() }),
        (("tracing.with.context.field.only", "false"), Mapping { traces_only_with_context: false, ..default() }),
    ];
    let names: Vec<&str> = cases.iter().map(|case| case.0.0).collect();
    let known: Vec<&str> = Mapping::known().iter().map(|option| option.name).collect();
    assert_eq!(names, known);
    for (pair, expected) in cases {
        assert_eq!(parsed(&[pair]).options, expected, "{pair:?}");
        assert_ne!(expected, Mapping::default(), "{pair:?}");
    }
}

#[test]
fn documented_defaults_match_actual_defaults() {
    for option in Mapping::known() {
        if let Some(default) = option.default {
            assert_eq!(parsed(&[(option.name, default)]).options, Mapping::default(), "{}", option.name);
        }
        assert!(option.doc.trim_end_matches(')').ends_with('.') && !option.doc.contains("  "), "{}", option.name);
    }
}

#[test]
fn reports_all_errors_with_option_names() {
    let errors = errors(&[
        ("route.by.feild", "x"),
        ("table.op.invalid.behavior", "explode"),
        ("table.expand.json.payload", "1"),
        ("table.fields.additional.placement", "type:foo"),
        ("table.field.event.key", ""),
        ("route.topic.regex", " "),
    ]);
    let expected = [
        ["route.by.feild: ", "did you mean \"route.by.field\""],
        ["table.op.invalid.behavior: ", "\"explode\" is not one of warn, error, fatal"],
        ["table.expand.json.payload: ", "\"1\" is not one of true, false"],
        ["table.fields.additional.placement: ", "\"foo\" in entry 1"],
        ["table.field.event.key: ", "column name is empty"],
        ["route.topic.regex: ", "empty pattern"],
    ];
    assert_eq!(errors.len(), expected.len());
    for (error, parts) in errors.iter().zip(expected) {
        assert!(error.starts_with(parts[0]) && error.contains(parts[1]), "{error}");
    }
}

#[test]
fn rejects_connector_prefix_and_suggests_plain_name() {
    let errors = errors(&[("transforms.outbox.route.by.field", "x")]);
    assert!(errors[0].contains("write \"route.by.field\""), "{errors:?}");
}

#[test]
fn rejects_unknown_name_without_suggestion() {
    let errors = errors(&[("bootstrap.servers", "x")]);
    assert!(errors[0].contains("no such option") && !errors[0].contains("mean"), "{errors:?}");
}

#[test]
fn rejects_duplicate_option() {
    assert!(errors(&[("route.by.field", "x"), ("route.by.field", "x")])[0].contains("twice"));
}

#[test]
fn accepts_deprecated_error_on_missing_with_warning() {
    let former = "table.fields.additional.error.on.missing";
    for (value, expected) in [("true", Missing::Error), ("FALSE", Missing::Ignore)] {
        let Parsed { options, warnings } = parsed(&[(former, value)]);
        assert_eq!(options.on_missing_placement, expected);
        assert!(warnings[0].contains(former) && warnings[0].contains("table.field.additional.missing"));
    }
    assert!(errors(&[(former, "no")])[0].contains("\"no\" is not one of true, false"));
    assert!(errors(&[(former, "true"), ("table.field.additional.missing", "error")])[0].contains("deprecated name"));
}

#[test]
fn accepts_deprecated_names_and_warns_with_new_name() {
    for former in Mapping::former() {
        assert!(Mapping::known().iter().any(|option| option.name == former.now), "{}", former.now);
        let value = match former.name {
            "table.fields.additional.error.on.missing" => "false",
            "debezium.op.invalid.behavior" => "fatal",
            _ => "other",
        };
        let Parsed { options, warnings } = parsed(&[(former.name, value)]);
        let now = parsed(&[(former.now, former.value(value).unwrap().as_str())]);
        assert_eq!(options, now.options, "{}", former.name);
        assert_ne!(options, Mapping::default(), "{}", former.name);
        assert!(warnings.iter().any(|warning| warning.contains(former.name) && warning.contains(former.now)));
        let both = errors(&[(former.name, value), (former.now, &former.value(value).unwrap())]);
        assert!(both.len() == 1 && both[0].starts_with(former.name) && both[0].contains("remove"), "{both:?}");
    }
}

#[test]
fn rejects_two_deprecated_names_of_one_option() {
    let errors = errors(&[("table.field.payload.id", "a"), ("table.field.event.payload.id", "b")]);
    assert!(errors.len() == 1 && errors[0].contains("also set"), "{errors:?}");
}

#[test]
fn rejects_connector_prefix_on_deprecated_name() {
    let errors = errors(&[("transforms.outbox.debezium.op.invalid.behavior", "warn")]);
    assert!(errors[0].contains("write \"debezium.op.invalid.behavior\""), "{errors:?}");
}

#[test]
fn warns_about_options_without_effect() {
    let ineffective = [
        ("table.field.event.type", "kind"),
        ("table.field.event.schema.version", "version"),
        ("table.json.payload.null.behavior", "optional_bytes"),
        ("table.json.payload.empty.array.behavior", "optional_string"),
        ("field.name.adjustment.mode", "avro"),
    ];
    for pair in ineffective {
        let Parsed { options, warnings } = parsed(&[pair]);
        assert_eq!(warnings.len(), 1);
        assert!(warnings[0].starts_with(pair.0) && warnings[0].contains("no effect"), "{warnings:?}");
        assert!(Router::new(options).is_ok());
    }
}

#[test]
fn reports_all_conflicting_options_at_once() {
    let pairs = [
        ("table.fields.additional.placement", "type:envelope:payload,id:envelope:e,version:envelope:e,id:header:e"),
        ("route.topic.regex", "("),
    ];
    let errors = Router::new(parsed(&pairs).options).unwrap_err();
    let messages: Vec<String> = errors.iter().map(ToString::to_string).collect();
    assert_eq!(messages.len(), 3, "{messages:?}");
    assert!(
        messages[0].contains("two fields named \"payload\"") && messages[0].contains("type:envelope:alias"),
        "{messages:?}"
    );
    assert!(
        messages[1].contains("two fields named \"e\"") && messages[1].contains("version:envelope:alias"),
        "{messages:?}"
    );
    assert!(messages[2].starts_with("route.topic.regex"), "{messages:?}");
}

#[test]
fn router_rejects_empty_column_names() {
    let options = Mapping {
        id_column: String::new(),
        timestamp_column: Some(String::new()),
        route_column: String::new(),
        ..Mapping::default()
    };
    let errors = Router::new(options).unwrap_err();
    let names: Vec<&str> = errors.iter().map(|error| error.option.as_ref()).collect();
    assert_eq!(names, ["table.field.event.id", "table.field.event.timestamp", "route.by.field"]);
}

#[test]
fn rejects_invalid_replacement_at_startup() {
    let cases = [
        ("x.${nope}", "\"nope\""),
        ("x.$4", "character 3"),
        ("x.$", "neither a number nor {name}"),
        ("x.${routedByValue", "not closed"),
        ("x\\", "escapes nothing"),
        ("no topic", "legal"),
    ];
    for (replacement, part) in cases {
        let options = parsed(&[("route.topic.replacement", replacement)]).options;
        let errors = Router::new(options).unwrap_err();
        assert_eq!(errors[0].option, "route.topic.replacement");
        assert!(errors[0].reason.to_string().contains(part), "{}", errors[0].reason);
    }
}
