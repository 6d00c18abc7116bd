//! `[outbox.body]`, `[outbox.headers]` and `[outbox.topics]`, and how `config show` prints a file.

use super::*;

const BODY: &str = "body = { data = '{payload}' }";
const HIDE_EMAIL: &str = "redact = [{ path = '$.email', action = 'mask' }]";
const HIDE_BAGGAGE: &str = "redact = [{ header = 'baggage', action = 'mask' }]";
const HIDE_HEADER: &str = "redact = [{ header = 'who', action = 'mask' }]";
const PLACE_AS_HEADER: &str = "router = { 'table.fields.additional.placement' = 'n:header:who' }";

#[test]
fn refuses_what_could_change_or_leak_a_record() {
    for (lines, expected) in [
        (&["body = { a = 'order-{id' }"][..], "[placeholder_invalid]"),
        (&["key = '{route}'"], "lacks {key}"),
        (&["key = 'a:{key|lower}'"], "lacks {key}"),
        (&["key = '{route}{key}'"], "no text between"),
        (&["key = '{key}:{n|optional}'"], "no optional part"),
        (&["key = '{key}:{payload}'"], "holds event data"),
        (&["key = 'a:{key}'", "has_key = false"], "has_key is false"),
        (&["key = 'a:{key}'", "connect = { 'key.converter' = 'JsonConverter' }"], "builds the key too"),
        (&["topic = '{route}/{n}'"], "is not a topic name"),
        (&["topic = '{route}.{n}'", "router = { 'route.topic.regex' = 'a(.*)' }"], "builds the topic too"),
        (&["topic = '{e}'", "json_fields = { e = 'payload:$.email' }", HIDE_EMAIL], "[json_field_redacted]"),
        (&["key = '{e}:{key}'", "json_fields = { e = 'payload:$.email' }", HIDE_EMAIL], "[json_field_redacted]"),
        (&["headers = { who = '{a}:{name}' }", "key = '{name}:{key}'", HIDE_HEADER], "without redaction"),
        (&["headers = { who = '{a}:{name}' }", "topic = 't.{name}'", HIDE_HEADER], "without redaction"),
        (&["headers = { who = '{name}', again = 'x {name}' }", HIDE_HEADER], "without redaction"),
        (&["headers = { a = '{now()}' }"], "no clock"),
        (&["body = { a = nan }"], "JSON has no such number"),
        (&["body = {}"], "no members"),
        (&["merge_payload = true"], "no members to merge"),
        (&[BODY, "time_format = 'yyyy'"], "no field such as %Y"),
        (&[BODY, "router = { 'table.expand.json.payload' = true }"], "builds the value too"),
        (&[BODY, "router = { 'table.fields.additional.placement' = 'id:envelope' }"], "builds the value too"),
        (&[BODY, "connect = { 'value.converter' = 'JsonConverter' }"], "builds the value too"),
        (&["headers = { ID = '{id}' }"], "id_column"),
        (&["headers = { a = '{id}', A = 'b' }"], "already have this header"),
        (&["constant_headers = { b = 'shop', a = '{x}' }"], r#"[outbox.headers] instead: b = "shop", a = "{{x}}""#),
        (&["constant_headers = { X-Token = 'hunter2' }"], r#"X-Token = "***""#),
        (&["headers = { ce_type = '{type}' }", "cloudevents = { mode = 'binary' }"], "sets ce_type itself"),
        (&["topics = {}"], "no route is listed"),
        (&["topics = { a = 'b c' }"], "is not a topic name"),
        (&["topics = { a = 'b' }", "regex_router = { regex = 'a', replacement = 'b' }"], "list the final names"),
        (&[BODY, HIDE_EMAIL, "registry = { url = 'http://localhost' }"], "remove one of the three"),
        (&["body = { a = '{e}' }", "json_fields = { e = 'payload:$.email' }", HIDE_EMAIL], "[json_field_redacted]"),
        (&["body = { a = '{all}' }", "json_fields = { payload = 'all:$.value' }", HIDE_EMAIL], "[json_field_redacted]"),
        (&["headers = { who = '{name}' }", "body = { a = '{name}' }", HIDE_HEADER], "without redaction"),
        (&["headers = { who = '{name}', again = '{name}' }", HIDE_HEADER], "without redaction"),
        (&["headers_column = 'meta'", "body = { a = '{meta}' }", HIDE_HEADER], "without redaction"),
        (&["trace_column = 't'", "body = { a = '{t}' }", HIDE_BAGGAGE], "without redaction"),
        (&["headers = { who = '{n}' }", "json_fields = { n = 'payload:$.n' }", HIDE_HEADER], "a part of the payload"),
        (&[PLACE_AS_HEADER, "json_fields = { n = 'payload:$.n' }", HIDE_HEADER], "a part of the payload"),
        (&[PLACE_AS_HEADER, "trace_column = 'n'", HIDE_BAGGAGE], "without redaction"),
        (&[PLACE_AS_HEADER, "headers_column = 'm'", "json_fields = { n = 'm:$.n' }", HIDE_HEADER], "the same member"),
        (
            &["headers = { who = '{n}' }", "headers_column = 'm'", "json_fields = { n = 'm:$.n' }", HIDE_HEADER],
            "the same member",
        ),
        (
            &[PLACE_AS_HEADER, "key_column = 'k'", "json_fields = { k = 'm:$.n', n = 'm:$.n' }", HIDE_HEADER],
            "identifies the event",
        ),
    ] {
        let errors = parse_fake(&with("", &lines.join("\n"))).err().unwrap_or_else(|| panic!("accepted: {lines:?}"));
        assert!(errors.iter().any(|error| error.problem.to_string().contains(expected)), "{lines:?}: {errors:?}");
    }
}

#[test]
fn only_poll_mode_refuses_its_own_columns() {
    let body = "body = { tries = '{attempt_count}' }";
    assert!(parse_fake(&with("", body)).is_ok());
    let errors = parse_fake(&with("mode = 'poll'", body)).unwrap_err();
    assert!(errors[0].problem.to_string().contains("poll mode changes the column \"attempt_count\""), "{errors:?}");
    assert!(parse_fake(&with("mode = 'poll'", "headers = { event_type = '{kind}' }")).is_ok());
}

#[test]
fn warns_about_a_column_that_no_path_redacts() {
    let warnings = |body: &str| parse_fake(&with("", &format!("{body}\n{HIDE_EMAIL}"))).unwrap().warnings;
    assert_eq!(warnings("body = { id = '{id}', type = '{type}', data = '{payload}' }"), []);
    assert!(warnings("body = { to = '{recipient}' }")[0].problem.to_string().starts_with("[redaction_incomplete]"));
}

#[test]
fn show_prints_the_values_in_effect() {
    let text = "retry.route_max_attempts = 3\nsink.type = 'stdout'\n\
                [source]\nurl = 'postgres://walpost@db/app?sslmode=require'\nsslmode = 'disable'\n\
                [[outbox]]\ntable = 'public.outbox'\nheaders = { authorization = 'Bearer s3cret' }\n";
    let env = Fake::default();
    let shown = show::of_text(text, &parse(text, false, &env).unwrap().settings, &env);
    assert!(shown.contains("sslmode = \"require\"") && shown.contains("on_closed_route = \"dead_letter\""), "{shown}");
    assert!(!shown.contains("s3cret") && !shown.contains("\"disable\""), "{shown}");
}

#[test]
fn accepted_warnings_silence_advice_but_no_leak() {
    let parse = |accepted: &str| {
        let text = format!(
            "accepted_warnings = [{accepted}]\nsink.type = 'stdout'\nsource.url = 'postgres://walpost@db/app'\n\
             [[outbox]]\ntable = 'public.outbox'\ntrace_baggage = true\n"
        );
        parse(&text, false, &Fake::default())
    };
    let [warning] = &parse("'topic_compacted'").unwrap().warnings[..] else { panic!("expected one warning") };
    assert!(parse(&format!("'{}'", warning.problem.code.name())).unwrap().warnings.is_empty());
    for refused in ["'redaction_incomplete'", "'no_such_code'"] {
        assert_eq!(parse(refused).unwrap_err()[0].key, "accepted_warnings");
    }
}

#[test]
fn show_prints_each_origin_and_no_secret() {
    let text = "[source]\nurl = 'postgres://walpost:s3cret@db/app'\n[[outbox]]\ntable = 'public.outbox'\n\
                topic = '${STAGE}.{route|lower}'\n[outbox.body]\nrev = 1\n[sink]\ntype = 'stdout'\n";
    let env =
        Fake::default().with_variable("STAGE", "test").with_variable("WALPOST_HTTP__TOKEN", "s3cret-s3cret-s3cret");
    let shown = show::of_text(text, &parse(text, false, &env).unwrap().settings, &env);
    let lines = Vec::from_iter(shown.lines().map(|line| Vec::from_iter(line.split_whitespace()).join(" ")));
    for expected in [
        r#"name = "walpost" # default"#,
        r#"url = "postgres://walpost:***@db/app" # file"#,
        r#"topic = "${STAGE}.{route|lower}" # file"#,
        r#"key_column = "aggregateid" # default"#,
        "rev = 1 # file",
        r#"token = "***" # variable WALPOST_HTTP__TOKEN"#,
        "in_flight_records = 50000 # default",
    ] {
        assert!(lines.iter().any(|line| line == expected), "{expected} in:\n{shown}");
    }
    assert!(!shown.contains("s3cret"));
    DeTable::parse(&shown).unwrap();
}
