//! Tests of the errors reported for invalid configurations.

use walpost_testkit::relay::Says;

use super::*;

/// Returns the errors of an invalid configuration, one per line.
fn errors(text: &str) -> String {
    let errors = parse_fake(text).expect_err(text);
    assert!(!errors.is_empty());
    errors.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

#[test]
fn reports_all_errors_in_file_order() {
    let text = r#"
colour = "red"
[source]
url = "mysql://db/app"
slot = "My-Slot"
publication = []
sslmode = "verify_full"
wal_sender_timeout_ms = 10
slto = "x"
[[outbox]]
table = "my-outbox"
[[outbox]]
tabel = "public.outbox"
[checkpoint]
path = "/tmp/x"
events = 0
interval_ms = "soon"
[sink]
type = "kafak"
[limits]
in_flight_bytes = "16 megs"
in_flight_records = -1
[retry]
initial_ms = 5000
max_ms = 100
[log]
level = "debgu"
format = "xml"
"#;
    let expected = [
        "2:1: colour: [config_unknown_key]",
        "4:1: source.url: [config_invalid_value] … postgres://",
        "5:1: source.slot: [config_invalid_value] … \"My-Slot\"",
        "6:1: source.publication: [config_invalid_value]",
        "7:11: source.sslmode: [config_invalid_value] … \"verify_full\" … disable, allow, prefer, require, verify-ca, \
         verify-full … \"verify-full\"",
        "8:1: source.wal_sender_timeout_ms: [config_out_of_range] … 10",
        "9:1: source.slto: [config_unknown_key] … `slot`",
        "11:1: outbox[0].table: [config_invalid_value] … `my-outbox` … `-`",
        "13:1: outbox[1].tabel: [config_unknown_key] … `table`",
        "15:1: checkpoint.path: [config_conflict] … \"postgres\"",
        "16:1: checkpoint.events: [config_out_of_range] … 1",
        "17:15: checkpoint.interval_ms: [config_wrong_type]",
        "19:8: sink.type: [config_invalid_value] … \"kafak\" … kafka, … stdout, null … \"kafka\"",
        "21:19: limits.in_flight_bytes: [config_wrong_type]",
        "22:21: limits.in_flight_records: [config_wrong_type]",
        "25:1: retry.max_ms: [config_conflict] … 5000 … 100",
        "27:1: log.level: [config_invalid_value] … \"debgu\"",
        "28:10: log.format: [config_invalid_value] … \"xml\" … text, json",
    ];
    let actual = errors(text);
    let actual: Vec<_> = actual.lines().collect();
    for (actual, expected) in actual.iter().zip(expected) {
        assert!(actual.says(expected), "expected {expected}\n  actual {actual}");
    }
    assert_eq!(actual.len(), expected.len(), "{actual:#?}");
}

/// Asserts that each configuration is rejected with an error that matches its pattern.
fn assert_rejected(cases: &[(String, &str)]) {
    for (text, expected) in cases {
        let actual = errors(text);
        assert!(actual.says(expected), "{text}\nexpected {expected}\nactual {actual}");
    }
}

#[test]
fn rejects_missing_and_misplaced_sections() {
    assert_rejected(&[
        (String::new(), "source.url: [config_missing_key]"),
        (String::new(), "outbox: [config_missing_key] … [[outbox]]"),
        ("[source]\nurl = \"x\n".to_owned(), "2:"),
        ("slot = \"x\"\n".to_owned(), "slot: [config_unknown_key] … `slot` … [source]"),
        ("[sinks]\ntype = \"null\"\n".to_owned(), "sinks: [config_unknown_key] … `sink`"),
        ("source = 3\n".to_owned(), "1:10: source: [config_wrong_type] … [source]"),
        ("[outbox]\ntable = \"public.outbox\"\n".to_owned(), "outbox: [config_wrong_type] … [[outbox]]"),
        ("outbox = [1]\n".to_owned(), "outbox: [config_wrong_type] … [[outbox]]"),
        ("[[outbox]]\n".to_owned(), "1:1: outbox[0].table: [config_missing_key]"),
        (with("zzz = 1", ""), "source.zzz: [config_unknown_key] … password_file"),
        (with("path = \"x\"", ""), "source.path: [config_unknown_key] … `path` … [checkpoint]"),
        (with("", "[sink]\ntpye = \"null\""), "sink.tpye: [config_unknown_key] … `type`"),
    ]);
}

#[test]
fn rejects_wrong_types_and_invalid_options() {
    assert_rejected(&[
        (with("slot = 3", ""), "source.slot: [config_wrong_type]"),
        (with("create = 1", ""), "source.create: [config_wrong_type]"),
        (with("create = \"yes\"", ""), "source.create: [config_wrong_type]"),
        (with("publication = [1]", ""), "source.publication: [config_wrong_type]"),
        (with("", "[checkpoint]\nevents = 1.5"), "checkpoint.events: [config_wrong_type]"),
        (
            with("", "[outbox.router]\n\"route.by.field\" = 1979-05-27"),
            "outbox[0].router.\"route.by.field\": [config_wrong_type]",
        ),
        (with("", "[outbox.router]\n\"a\" = [[1]]"), "outbox[0].router.\"a\": [config_wrong_type]"),
        (with("", "[outbox.router]\nroute.by.feild = \"a\""), "outbox[0].router.\"route.by.feild\": "),
        (with("", "[outbox.router]\n\"route.topic.regex\" = \"(\""), "outbox[0].router.\"route.topic.regex\": "),
        (
            with("", "[outbox.connect]\n\"decimal.handling.mode\" = \"exact\""),
            "outbox[0].connect.\"decimal.handling.mode\": [config_invalid_value] … \"exact\" … precise, double, string",
        ),
        (
            with("", "[outbox.connect]\n\"extended.headers.enabled\" = true"),
            "outbox[0].connect.\"extended.headers.enabled\": [config_invalid_value]",
        ),
        (
            with("", "[outbox.connect]\n\"decimal.handling.mod\" = \"double\""),
            "outbox[0].connect.\"decimal.handling.mod\": [config_invalid_value]",
        ),
        (with("", "[sink]\ntype = \"kafka\""), "7:1: sink.kafka.\"bootstrap.servers\": [config_invalid_value]"),
        (
            with("", "[sink]\ntype = \"kafka\"\n[sink.kafka]\nbootstrap.servers = \"h\"\nacks = 1"),
            "sink.kafka.\"acks\": ",
        ),
        (with("", "[sink]\ntype = \"kafka\"\nkafka = 1"), "sink.kafka: [config_wrong_type] … [sink.kafka]"),
    ]);
}

#[test]
fn rejects_invalid_and_duplicate_names() {
    let long = "s".repeat(64);
    assert_rejected(&[
        (with("slot = \"\"", ""), "source.slot: [config_invalid_value] … \"\""),
        (with(&format!("slot = \"{long}\""), ""), "source.slot: [config_invalid_value]"),
        (with("slot = \"größe\"", ""), "source.slot: [config_invalid_value] … \"größe\""),
        (format!("name = \"a b\"\n{MINIMAL}"), "1:1: name: [config_invalid_value] … \"a b\""),
        (with("publication = [\"a\", \"a\"]", ""), "source.publication: [config_duplicate] … \"a\""),
        (with("publication = \"\"", ""), "source.publication: [config_invalid_value] … \"\""),
        (with("", "[[outbox]]\ntable = \"PUBLIC.Outbox\""), "outbox[1].table: [config_duplicate] … public.outbox"),
        (with("", "[[outbox]]\ntable = \"outbox\""), "outbox[1].table: [config_duplicate] … public.outbox"),
    ]);
}

#[test]
fn rejects_out_of_range_numbers() {
    assert_rejected(&[
        (with("connect_timeout_ms = 0", ""), "source.connect_timeout_ms: [config_out_of_range] … 0 … 1"),
        (
            with("wal_sender_timeout_ms = 2147483648", ""),
            "source.wal_sender_timeout_ms: [config_out_of_range] … 2147483648",
        ),
        (with("", "[limits]\nin_flight_records = 0"), "limits.in_flight_records: [config_out_of_range] … 1"),
        (with("", "[limits]\nin_flight_bytes = 0"), "limits.in_flight_bytes: [config_out_of_range]"),
        (with("", "[limits]\nin_flight_bytes = 99999999999999999999"), "limits.in_flight_bytes"),
        (with("", "[retry]\ninitial_ms = 0"), "retry.initial_ms: [config_out_of_range] … 0"),
        (with("", "[retry]\ninitial_ms = 40000"), "retry.initial_ms: [config_conflict] … 40000"),
        (with("", "[dead_letter]\nflood_limit = 0"), "dead_letter.flood_limit: [config_out_of_range] … 1"),
        (with("", "[dead_letter]\nparked_bytes = 0"), "dead_letter.parked_bytes: [config_out_of_range]"),
        (
            with("", "[dead_letter]\nkeep_ended_days = 0"),
            "dead_letter.keep_ended_days: [config_out_of_range] … 0 … 1 … 3653",
        ),
        (
            with("", "[dead_letter]\nkeep_ended_days = 4294967297"),
            "dead_letter.keep_ended_days: [config_out_of_range] … 4294967297",
        ),
        (with("", "[dead_letter]\non_bad_row = \"parc\""), "\"park\""),
    ]);
}

#[test]
fn rejects_conflicting_and_incomplete_keys() {
    assert_rejected(&[
        (with("", "[checkpoint]\nstore = \"file\""), "checkpoint.path: [config_missing_key] … \"file\""),
        (with("", "[checkpoint]\nstore = \"file\"\npath = \"\""), "checkpoint.path: [config_invalid_value]"),
        (with("", "[checkpoint]\nstore = \"slot\"\npath = \"/x\""), "checkpoint.path: [config_conflict] … \"slot\""),
        (
            with("", "[checkpoint]\nstore = \"kafka\"\n[dead_letter]\nstore = \"postgres\""),
            "dead_letter.store: [config_conflict] … \"kafka\"",
        ),
        (
            with(
                "",
                "[checkpoint]\nstore = \"kafka\"\n[dead_letter]\nstore = \"postgres\"\non_bad_row = \
                      \"stop\"\non_closed_route = \"dead_letter\"",
            ),
            "dead_letter.store: [config_conflict] … \"kafka\"",
        ),
        (with("", "[dead_letter]\nstore = \"kafka\""), "dead_letter.store: [config_conflict] … \"kafka\" … \"stdout\""),
        (with("", "[dead_letter]\ntopic = \"a b\""), "dead_letter.topic: [config_invalid_value] … \"a b\""),
        (
            with(
                "",
                "[checkpoint]\nstore = \"kafka\"\n[dead_letter]\ntopic = \"walpost.checkpoint\"\n[sink]\ntype = \
                      \"kafka\"\nkafka.\"bootstrap.servers\" = \"h\"",
            ),
            "dead_letter.topic: [config_conflict]",
        ),
        (with("", "[sink.kafka]\na = \"b\""), "sink.type: [config_missing_key] … \"kafka\" … [sink]"),
        (String::new(), "sink.type: [config_missing_key] … \"kafka\" … [sink]"),
        (with("", "[sink]\ntype = \"null\"\n[sink.kafka]\na = \"b\""), "sink.kafka: [config_conflict] … \"null\""),
        (with("sslcert = \"/c\"", ""), "source.sslcert: [config_missing_key]"),
        (with("sslkey = \"/k\"", ""), "source.sslkey: [config_missing_key]"),
        (with("password_file = \"/none\"", ""), "source.password_file: [config_file_unreadable] … /none"),
        (with("", "[outbox.router]\n\"a.b\" = 1\na.b = 2"), "outbox[0].router.\"a.b\": [config_duplicate]"),
    ]);
}

#[test]
fn unset_variable_error_names_key_and_variable() {
    assert_rejected(&[
        (with("slot = \"${NONE}\"", ""), "source.slot: [config_variable_unset] … NONE"),
        (with("publication = [\"${A}\", \"${B}\"]", ""), "source.publication: [config_variable_unset] … B"),
        (with("create = \"${NONE}\"", ""), "source.create: [config_variable_unset] … NONE"),
        (with("", "[limits]\nin_flight_records = \"${N}\""), "limits.in_flight_records: [config_variable_unset] … N"),
        (with("", "[checkpoint]\nidle_bytes = \"${N}\""), "checkpoint.idle_bytes: [config_variable_unset] … N"),
        (with("", "[checkpoint]\nstore = \"${N}\""), "checkpoint.store: [config_variable_unset] … N"),
        (with("", "[checkpoint]\ninterval_ms = \"${N}\""), "checkpoint.interval_ms: [config_variable_unset] … N"),
    ]);
}

#[test]
fn rejects_parameter_set_in_both_url_and_key() {
    let env = Fake::default().with_file("/pw", "x").with_file("/ca", "x");
    let cases = [
        ("postgres://u:pw@h/d", "password_file = \"/pw\"", "source.password_file: [config_conflict]"),
        ("postgres://u@h/d?password=x", "password_file = \"/pw\"", "[config_conflict] … source.url … `password`"),
        (
            "postgres://u@h/d?connect_timeout=3",
            "connect_timeout_ms = 3",
            "[config_conflict] … source.url … `connect_timeout`",
        ),
        ("postgres://u@h/d?sslrootcert=/ca", "sslrootcert = \"/ca\"", "[config_conflict] … source.url … `sslrootcert`"),
    ];
    for (url, line, expected) in cases {
        let text = format!("[source]\nurl = \"{url}\"\n{line}\n[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}");
        let errors = parse(&text, false, &env).unwrap_err();
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].to_string().says(expected), "{}", errors[0]);
    }
}

#[test]
fn one_mistake_causes_one_error() {
    let cases = [
        format!("[source]\nurl = 3\n[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}"),
        format!("[source]\nurl = \"${{NONE}}\"\n[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}"),
        format!("[source]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntable = 3\n{STDOUT}"),
        with("", "[checkpoint]\nstore = \"file\"\npath = 3"),
        with("slot = \"A\"", ""),
        format!("[source]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntable = \"public.outbox\"\nrouter = 3\n{STDOUT}"),
        with("", "[sink]\ntype = \"Kafak\"\n[sink.kafka]\n\"bootstrap.servers\" = \"h\""),
        with("", "[sink]\ntpye = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \"h\""),
        with("", "[snk]\ntype = \"stdout\"").replace(STDOUT, ""),
        with("", "[checkpoint]\nstore = \"fiel\"\npath = \"/x\""),
        with("", "[retry]\ninitial_ms = \"soon\"\nmax_ms = 50"),
        format!("[source]\nurl = \"postgres://u@h/d\"\n[outbox]\ntable = \"public.outbox\"\n{STDOUT}"),
        format!("[source]\nurl = \"postgres://u@h/d\"\n[[outbx]]\ntable = \"public.outbox\"\n{STDOUT}"),
        format!("[source]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntabel = \"public.outbox\"\n{STDOUT}"),
        format!("[sorce]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}"),
        format!("[source]\nulr = \"postgres://u@h/d\"\n[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}"),
    ];
    for text in cases {
        assert_eq!(errors(&text).lines().count(), 1, "{text}{}", errors(&text));
    }
}

#[test]
fn random_input_does_not_panic() {
    let pieces = [
        "[source]",
        "\nurl=",
        "\"${",
        "}\"",
        "[[outbox]]",
        "table",
        "=",
        "1",
        ".",
        "\n",
        "{",
        "}",
        "[",
        "\"",
        "é",
        "\u{0}",
        "'",
    ];
    // A linear congruential generator, so that every run tests the same inputs.
    let mut state: u64 = 1;
    for _ in 0..20_000 {
        let mut text = String::new();
        for _ in 0..12 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            let choice = usize::try_from(state >> 33).unwrap() % pieces.len();
            text.push_str(pieces[choice]);
        }
        if let Err(errors) = parse_fake(&text) {
            assert!(!errors.is_empty(), "rejected without an error: {text}");
        }
    }
}

#[test]
fn load_errors_name_the_file() {
    let error = load(Purpose::Relay, Path::new("/none.toml"), &Fake::default()).unwrap_err();
    assert!(matches!(error, Error::Unreadable { .. }));
    assert!(error.to_string().contains("/none.toml"), "{error}");
    let env = Fake::default().with_file("/x.toml", "[source]\nslto = 1\n");
    let error = load(Purpose::Relay, Path::new("/x.toml"), &env).unwrap_err().to_string();
    let lines: Vec<_> = error.lines().collect();
    assert!(lines[0].starts_with("/x.toml:1:1: source.url: "), "{error}");
    assert!(lines[1].starts_with("/x.toml:2:1: source.slto: "), "{error}");
    assert!(lines[2].starts_with("/x.toml: outbox: [config_missing_key]"), "{error}");
    assert!(lines[3].starts_with("/x.toml: sink.type: [config_missing_key]"), "{error}");
}

#[test]
fn suggests_where_misplaced_keys_belong() {
    assert_rejected(&[
        (with("host = \"h\"", ""), "source.host: [config_unknown_key] … `url`"),
        (with("port = 5432", ""), "source.port: [config_unknown_key] … `url`"),
        (with("user = \"u\"", ""), "source.user: [config_unknown_key] … `url`"),
        (with("database = \"d\"", ""), "source.database: [config_unknown_key] … `url`"),
        (with("password = \"p\"", ""), "source.password: [config_unknown_key] … `password_file`"),
        (with("", "name = \"orders\""), "outbox[0].name: [config_unknown_key] … `name`"),
        (with("", "[router]\na = \"b\""), "router: [config_unknown_key] … [outbox.router] … [[outbox]]"),
        (with("", "[connect]\na = \"b\""), "connect: [config_unknown_key] … [outbox.connect] … [[outbox]]"),
        (with("", "[kafka]\na = \"b\""), "kafka: [config_unknown_key] … [sink.kafka]"),
    ]);
}

#[test]
fn explains_syntax_errors_and_other_formats() {
    assert_rejected(&[
        (with("slot = \"a\"\nslot = \"b\"", ""), "4:1: slot: [config_syntax]"),
        (
            with("", "[outbox.connect]\nkey.converter = \"a\"\nkey.converter.schemas.enable = false"),
            "[config_syntax] … \"key.converter\"",
        ),
        (
            "{\"name\": \"orders\", \"config\": {\n  \"connector.class\": \"x\"}}".to_owned(),
            "[config_is_connector] … walpost import debezium FILE > walpost.toml",
        ),
        (
            "name=orders\nconnector.class=io.debezium.connector.postgresql.PostgresConnector\n".to_owned(),
            "[config_is_connector] … walpost import debezium FILE > walpost.toml",
        ),
        ("debezium.sink.type=kafka\n".to_owned(), "[config_is_connector]"),
        ("{\"a\": 1}".to_owned(), "[config_is_json]"),
    ]);
}

#[test]
fn reports_topic_error_alongside_other_router_errors() {
    let text = with(
        "",
        "[outbox.router]\n\"table.expand.json.payload\" = \"perhaps\"\n\"route.topic.replacement\" = \"x.${nobody}\"",
    );
    let actual = errors(&text);
    for key in ["table.expand.json.payload", "route.topic.replacement"] {
        assert!(actual.contains(key), "{actual}");
    }
}

#[test]
fn rejects_unreadable_tls_files() {
    let kafka = |line: &str| {
        with(
            "",
            &format!(
                "[sink]\ntype = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \
                           \"h\"\n\"security.protocol\" = \"ssl\"\n{line}"
            ),
        )
    };
    assert_rejected(&[
        (
            kafka("\"ssl.ca.location\" = \"/ca.pem\""),
            "11:1: sink.kafka.\"ssl.ca.location\": [config_file_unreadable] … /ca.pem",
        ),
        (
            kafka("\"ssl.key.location\" = \"/k.pem\""),
            "sink.kafka.\"ssl.key.location\": [config_file_unreadable] … /k.pem",
        ),
        (with("sslrootcert = \"/ca.pem\"", ""), "3:1: source.sslrootcert: [config_file_unreadable] … /ca.pem"),
        (with("sslcert = \"/c.pem\"\nsslkey = \"/k.pem\"", ""), "source.sslkey: [config_file_unreadable] … /k.pem"),
        (with("sslcert = \"/c.pem\"\nsslkey = \"/k.pem\"", ""), "source.sslcert: [config_file_unreadable] … /c.pem"),
        (
            with("", "").replace("db/app", "db/app?sslrootcert=/ca.pem"),
            "2:1: source.url: [config_file_unreadable] … /ca.pem",
        ),
    ]);
    let probed = kafka("\"ssl.ca.location\" = \"probe\"");
    assert!(parse_fake(&probed).is_ok(), "{probed}");
}

#[test]
fn rejects_ineffective_and_malformed_kafka_properties() {
    let kafka = |servers: &str, lines: &str| {
        with("", &format!("[sink]\ntype = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \"{servers}\"\n{lines}"))
    };
    assert_rejected(&[
        (
            kafka("h", "\"sasl.username\" = \"u\""),
            "sink.kafka.\"sasl.username\": [config_invalid_value] … \"security.protocol\" … sasl_ssl",
        ),
        (
            kafka("h", "\"security.protocol\" = \"PLAINTEXT\"\n\"ssl.endpoint.identification.algorithm\" = \"none\""),
            "sink.kafka.\"ssl.endpoint.identification.algorithm\": [config_invalid_value]",
        ),
        (kafka("http://kafka:9092", ""), "sink.kafka.\"bootstrap.servers\": [config_invalid_value] … host:port"),
        (kafka("h", "\"linger.ms\" = \"soon\""), "sink.kafka.\"linger.ms\": [config_invalid_value] … \"soon\""),
    ]);
}

#[test]
fn rejects_unusable_filters_retry_limits_and_schedules() {
    for (mode, keys, expected) in [
        ("wal", "include_routes = []", "include_routes: [config_out_of_range]"),
        ("wal", "exclude_types = ['a', '']", "exclude_types: … empty"),
        ("wal", "include_types = 'a'\nexclude_types = 'b'", "exclude_types: [config_conflict]"),
        ("poll", "include_routes = 'a'", "include_routes: [config_conflict] … WAL mode"),
        ("wal", "[retry]\nrow_max_attempts = 0", "row_max_attempts: [config_out_of_range]"),
        ("wal", "[retry]\nroute_timeout_ms = 1\n[dead_letter]\non_closed_route = 'hold'", "retries forever"),
        ("poll", "[retry]\nroute_max_attempts = 3", "poll.max_attempts"),
        ("wal", "[reconcile]\ninterval_ms = 5000", "cannot read events back"),
        ("wal", "[reconcile]\ninterval_ms = 5000\nwindow_ms = 5000", "never be compared"),
        ("wal", "[reconcile]\nignore = ['missing']", "cannot be ignored"),
    ] {
        let source = format!("[source]\nurl = 'postgres://u@h/d'\nmode = '{mode}'");
        let found = errors(&format!("{source}\n[sink]\ntype = 'null'\n[[outbox]]\ntable = 'a.b'\n{keys}"));
        assert!(found.says(expected), "{keys}: {found}");
    }
}
