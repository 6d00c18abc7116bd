//! Keys from environment variables.

use std::path::Path;

use super::*;

fn env(variables: &[(&str, &str)]) -> Fake {
    variables.iter().fold(Fake::default(), |env, (name, value)| env.with_variable(name, value))
}

#[test]
fn variables_give_the_same_settings_as_a_file() {
    let file = r#"
        name = "orders"
        [source]
        url = "postgres://u:pa$$$$@h/d"
        publication = ["a", "b"]
        [[outbox]]
        table = "public.outbox"
        backfill.order_by = ["at", "id"]
        router."route.topic.replacement" = "t.${routedByValue}"
        [[outbox]]
        message_prefix = "events"
        [dead_letter]
        flood_limit = 5
        [sink]
        type = "kafka"
        kafka."bootstrap.servers" = "k:9092"
    "#;
    let env = env(&[
        ("WALPOST__NAME", "orders"),
        ("WALPOST_SOURCE__URL", "postgres://u:pa$$@h/d"),
        ("WALPOST_SOURCE__PUBLICATION", "a, b"),
        ("WALPOST_SOURCE__SLOT", ""),
        ("WALPOST_OUTBOX__TABLE", "public.outbox"),
        ("WALPOST_OUTBOX__0__BACKFILL__ORDER_BY", "at,id"),
        ("WALPOST_OUTBOX__ROUTER__ROUTE_TOPIC_REPLACEMENT", "t.${routedByValue}"),
        ("WALPOST_OUTBOX__1__MESSAGE_PREFIX", "events"),
        ("WALPOST_DEAD_LETTER__FLOOD_LIMIT", "5"),
        ("WALPOST_SINK__TYPE", "kafka"),
        ("WALPOST_SINK__KAFKA__BOOTSTRAP_SERVERS", "k:9092"),
        ("WALPOST_PORT", "tcp://10.0.0.1:9464"),
    ]);
    let loaded = load(Purpose::Relay, Path::new("walpost.toml"), &env).unwrap();
    assert_eq!((loaded.settings, loaded.warnings), (parse_fake(file).unwrap().settings, Vec::new()));
    assert!(matches!(load(Purpose::Relay, Path::new("mistyped.toml"), &env), Err(Error::Unreadable { .. })));
}

#[test]
fn variables_override_the_file_in_either_spelling() {
    let env =
        env(&[("WALPOST_SOURCE__URL", "postgres://u:secret@h/d"), ("WALPOST_SINK__KAFKA__BOOTSTRAP_SERVERS", "new:1")]);
    for key in ["bootstrap.servers", "\"bootstrap.servers\""] {
        let text = with("", &format!("[sink]\ntype = \"kafka\"\n[sink.kafka]\n{key} = \"old:1\""));
        let Loaded { settings, warnings } = parse(&text, true, &env).unwrap();
        assert_eq!((settings.sink_place().as_str(), settings.source().connection().database()), ("kafka new:1", "d"));
        assert_eq!(warnings, [], "the password is not in the file");
    }
}

#[test]
fn errors_name_the_variable() {
    for (name, value, part) in [
        ("WALPOST_SOURCE__SLOTT", "a", "did you mean `slot`"),
        ("WALPOST_CHECKPOINT__INTERVAL_MS", "soon", "[config_wrong_type]"),
        ("WALPOST_OUTBOX__1__HEADERS_COLUMN", "h", "[config_missing_key]"),
    ] {
        let errors = parse(MINIMAL, false, &env(&[(name, value)])).unwrap_err();
        assert!(
            errors[0].key.contains(name) && errors[0].place.is_none() && errors[0].problem.to_string().contains(part),
            "{errors:?}"
        );
    }
}

#[test]
fn unrelated_and_referenced_variables_set_no_key() {
    let text = with("slot = \"a_${WALPOST_SOURCE__SUFFIX}\"", "");
    let env = env(&[("WALPOST_SOURCE__SUFFIX", "b"), ("WALPOST_DB__PASSWORD", "secret")]);
    let Loaded { settings, warnings } = parse(&text, false, &env).unwrap();
    assert_eq!(settings.source().slot().as_str(), "a_b");
    assert_eq!(warnings.iter().map(|warning| warning.key.as_str()).collect::<Vec<_>>(), ["WALPOST_DB__PASSWORD"]);
}
