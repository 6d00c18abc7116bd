//! Tests of whole configuration files: defaults, precedence, references and secrets.

mod characters;
#[cfg(feature = "webhook")]
mod destinations;
mod errors;
mod keys;
mod outboxes;
mod overrides;
mod shapes;
mod spellings;

use std::time::Duration;

use walpost_postgres::client::connection::TlsMode;

use super::fake::Fake;
use super::settings::{LogFormat, Store};
use super::*;

const MINIMAL: &str =
    "[source]\nurl = \"postgres://walpost@db/app\"\n[[outbox]]\ntable = \"public.outbox\"\n[sink]\ntype = \"stdout\"\n";

/// A `stdout` sink section, appended to the files of tests that do not care about the sink.
const STDOUT: &str = "[sink]\ntype = \"stdout\"\n";

fn parse_fake(text: &str) -> Result<Loaded, Vec<KeyFinding>> {
    parse(text, false, &Fake::default())
}

/// Returns the minimal configuration with extra `[source]` lines and extra sections. Adds a sink if `sections` has
/// none.
fn with(source: &str, sections: &str) -> String {
    let sink = if sections.contains("[sink") { "" } else { STDOUT };
    format!(
        "[source]\nurl = \"postgres://walpost@db/app\"\n{source}\n[[outbox]]\ntable = \
             \"public.outbox\"\n{sections}\n{sink}"
    )
}

#[test]
fn reference_example_is_valid() {
    let page = reference::render();
    let example = page.split("```toml\n").nth(1).and_then(|rest| rest.split("```").next()).unwrap();
    let loaded = parse_fake(example).unwrap();
    assert_eq!(loaded.warnings, []);
    assert_eq!(loaded.settings.outboxes().len(), 1);
}

#[test]
fn all_references_together_have_a_size_limit() {
    let env = Fake::default().with_file("/big", &"x".repeat(1 << 20));
    let section = |number| format!("[[outbox]]\ntable = \"t{number}\"\ntime_column = \"${{file:/big}}\"\n");
    let sections: String = (0..900).map(section).collect();
    let errors = parse(&with("", &sections), false, &env).unwrap_err();
    let too_large = errors.iter().filter(|error| error.problem.to_string().starts_with("[config_too_large]"));
    assert_eq!(too_large.map(|error| error.key.as_str()).collect::<Vec<_>>(), ["outbox[64].time_column"]);
}

#[test]
fn minimal_configuration_uses_defaults() {
    let Loaded { settings, warnings } = parse_fake(MINIMAL).unwrap();
    assert_eq!(warnings, []);
    assert_eq!((settings.name(), settings.source().slot().as_str()), ("walpost", "walpost"));
    assert_eq!(settings.source().publications(), ["walpost"]);
    assert!(!settings.source().may_create());
    assert_eq!(settings.source().wal_sender_timeout(), Duration::from_secs(30));
    assert_eq!(
        settings.outboxes().iter().map(|outbox| outbox.table.to_string()).collect::<Vec<_>>(),
        ["public.outbox"]
    );
    let checkpoint = settings.checkpoint();
    assert_eq!(checkpoint.store(), &Store::Postgres);
    let feedback = settings.session().feedback;
    assert_eq!((feedback.checkpoint_interval, feedback.checkpoint_events), (Duration::from_secs(1), 50_000));
    assert_eq!(feedback.idle_interval, Duration::from_secs(10));
    assert_eq!((feedback.idle_bytes, feedback.idle_age), (1 << 20, Duration::from_secs(300)));
    assert!(settings.prints_records());
    assert_eq!((settings.limits().in_flight_records(), settings.limits().in_flight_bytes()), (50_000, 32 << 20));
    assert_eq!(
        (settings.retry().initial(), settings.retry().max()),
        (Duration::from_millis(100), Duration::from_secs(30))
    );
    assert_eq!(settings.stop_timeout(), Duration::from_secs(8));
    assert_eq!((settings.log().format(), settings.log().filter()), (LogFormat::Text, "info"));
}

#[test]
fn parses_a_full_configuration() {
    let text = r#"
        [source]
        url = "postgres://walpost@127.0.0.1:5432/app"
        slot = "orders"
        publication = ["a", "B,x"]

        [[outbox]]
        table = "public.outbox"
        [outbox.router]
        "route.topic.replacement" = "outbox.event.${routedByValue}"
        table.fields.additional.placement = ["type:header", "tenant:header:t"]
        "route.tombstone.on.empty.payload" = true

        [[outbox]]
        table = '"Order"."Outbox"'

        [checkpoint]
        store = "file"
        path = "/var/lib/walpost/checkpoint"

        [sink]
        type = "kafka"
        [sink.kafka]
        "bootstrap.servers" = "127.0.0.1:9092"
        "linger.ms" = 5
    "#;
    let settings = parse_fake(text).unwrap().settings;
    assert_eq!(settings.name(), "orders");
    assert_eq!(settings.source().publications(), ["a", "B,x"]);
    let tables: Vec<_> = settings.outboxes().iter().map(|outbox| outbox.table.to_string()).collect();
    assert_eq!(tables, ["public.outbox", r#""Order"."Outbox""#]);
    assert_eq!(settings.checkpoint().store(), &Store::File("/var/lib/walpost/checkpoint".into()));
    assert!(settings.kafka().is_some());
}

#[test]
fn libpq_variables_can_replace_the_url() {
    let text = &format!("[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}");
    let env = Fake::default().with_variable("PGHOST", "db1").with_variable("PGUSER", "u");
    let settings = parse(text, false, &env).unwrap().settings;
    let elsewhere = parse(text, false, &env.clone().with_variable("PGHOST", "db2")).unwrap().settings;
    assert_ne!(settings, elsewhere);
    assert!(parse(text, false, &Fake::default().with_variable("PGUSER", "u")).is_err());
}

#[test]
fn url_and_keys_override_libpq_variables() {
    let env = Fake::default()
        .with_variable("PGPASSWORD", "env")
        .with_variable("PGSSLMODE", "disable")
        .with_variable("PGCONNECT_TIMEOUT", "7")
        .with_file("/pw", "file\n");
    let connection = |source: &str| {
        let text = format!("name = \"orders\"\n[source]\n{source}\n[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}");
        parse(&text, false, &env).unwrap().settings.source().connection().clone()
    };
    let plain = connection("url = \"postgres://u@h/d\"");
    assert_eq!(plain.application_name(), "orders");
    assert_eq!((plain.tls().mode, plain.connect_timeout()), (TlsMode::Disable, Duration::from_secs(7)));
    assert_eq!(plain, connection("url = \"postgres://u:env@h/d\""));
    assert_eq!(
        connection("url = \"postgres://u@h/d\"\npassword_file = \"/pw\""),
        connection("url = \"postgres://u:file@h/d\"")
    );
    let keyed = connection("url = \"postgres://u@h/d\"\nsslmode = \"verify-full\"\nconnect_timeout_ms = 1500");
    assert_eq!((keyed.tls().mode, keyed.connect_timeout()), (TlsMode::VerifyFull, Duration::from_millis(1500)));
    let url = connection("url = \"postgres://u@h/d?sslmode=require&connect_timeout=2&application_name=x\"");
    assert_eq!((url.tls().mode, url.connect_timeout()), (TlsMode::Require, Duration::from_secs(2)));
    assert_eq!(url.application_name(), "x");
}

#[test]
fn session_settings_follow_the_file() {
    let text = with(
        "wal_sender_timeout_ms = 2000",
        "[limits]\nin_flight_records = 3\nin_flight_bytes = 4\n[retry]\ninitial_ms = 5\nmax_ms = 6\n[stop]\ntimeout_ms \
         = 7\n[checkpoint]\ninterval_ms = 8\nevents = 9\nidle_interval_ms = 10\nidle_bytes = 11\nidle_max_age_ms = 12",
    );
    let session = parse_fake(&text).unwrap().settings.session();
    assert_eq!((session.max_records, session.max_bytes), (3, 4));
    let millis = |duration: Duration| duration.as_millis();
    assert_eq!((millis(session.retry_initial), millis(session.retry_ceiling)), (5, 6));
    assert_eq!((millis(session.drain_timeout), millis(session.silence_timeout)), (7, 2000));
    let feedback = session.feedback;
    assert_eq!((millis(feedback.checkpoint_interval), feedback.checkpoint_events), (8, 9));
    assert_eq!((millis(feedback.idle_interval), feedback.idle_bytes, millis(feedback.idle_age)), (10, 11, 12));
    assert_eq!((millis(feedback.retry_initial), millis(feedback.retry_ceiling)), (5, 6));
    assert_eq!(millis(feedback.status_interval), 500, "several status updates must fit in one timeout");
    assert_eq!(millis(parse_fake(MINIMAL).unwrap().settings.session().feedback.status_interval), 1000);
}

#[test]
fn expands_references_except_router_groups() {
    let env = Fake::default()
        .with_variable("SLOT", "orders")
        .with_variable("RECORDS", "7")
        .with_variable("STORE", "slot")
        .with_variable("routedByValue", "WRONG")
        .with_file("/run/brokers", "k1:9092,k2:9092\n");
    let text = r#"
        [source]
        url = "postgres://u@h/d"
        slot = "${SLOT}"
        create = "${CREATE:-true}"
        [[outbox]]
        table = "${SCHEMA:-app}.outbox"
        [outbox.router]
        "route.topic.replacement" = "x.${routedByValue}"
        [checkpoint]
        store = "${STORE}"
        idle_bytes = "${IDLE:-2MiB}"
        interval_ms = "${INTERVAL:-5}"
        [sink]
        type = "kafka"
        [sink.kafka]
        "bootstrap.servers" = "${file:/run/brokers}"
        "security.protocol" = "sasl_ssl"
        "sasl.mechanism" = "PLAIN"
        "sasl.password" = "a$$b"
        [limits]
        in_flight_records = "${RECORDS}"
    "#;
    let settings = parse(text, false, &env).unwrap().settings;
    assert_eq!(settings.source().slot().as_str(), "orders");
    assert!(settings.source().may_create());
    assert_eq!(settings.outboxes()[0].table.to_string(), "app.outbox");
    assert_eq!(settings.checkpoint().store(), &Store::Slot);
    assert_eq!(settings.session().feedback.idle_bytes, 2 << 20);
    assert_eq!(settings.session().feedback.checkpoint_interval, Duration::from_millis(5));
    assert_eq!(settings.limits().in_flight_records(), 7);
    let literal =
        text.replace("${SLOT}", "orders").replace("${file:/run/brokers}", "k1:9092,k2:9092").replace("a$$b", "a${B}");
    let literal = parse(&literal, false, &env.with_variable("B", "$b")).unwrap().settings;
    assert_eq!(literal, settings);
    assert_eq!(settings.outboxes()[0].router.mapping().topic_replacement, "x.${routedByValue}");
}

#[test]
fn quoted_and_unquoted_dotted_keys_are_equivalent() {
    let quoted = with("", "[outbox.router]\n\"route.by.field\" = \"kind\"\n\"route.topic.replacement\" = \"x\"");
    let bare = with("", "[outbox.router]\nroute.topic.replacement = \"x\"\nroute.by.field = \"kind\"");
    assert_eq!(parse_fake(&quoted).unwrap().settings, parse_fake(&bare).unwrap().settings);
}

#[test]
fn debug_output_and_findings_hide_secrets() {
    const SECRET: &str = "hunter2";
    let env = Fake::default()
        .with_variable("PGPASSWORD", "hunter2-env")
        .with_variable("PW", "hunter2-var")
        .with_public_file("/pw", "hunter2-file\n");
    let kafka = "[sink]\ntype = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \"h\"\n\"security.protocol\" = \
                 \"sasl_ssl\"\n\"sasl.mechanism\" = \"PLAIN\"\n\"sasl.password\" = \"hunter2\"\n";
    let good = [
        format!("[source]\nurl = \"postgres://u:hunter2@h/d\"\n[[outbox]]\ntable = \"outbox\"\n{kafka}"),
        format!("[source]\nurl = \"postgres://u:${{PW}}@h/d\"\n[[outbox]]\ntable = \"outbox\"\n{kafka}"),
        format!(
            "[source]\nurl = \"postgres://u@h/d\"\npassword_file = \"/pw\"\n[[outbox]]\ntable = \"outbox\"\n{STDOUT}"
        ),
        format!("[source]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntable = \"outbox\"\n{STDOUT}"),
    ];
    for text in &good {
        let loaded = parse(text, true, &env).unwrap();
        let shown = format!("{loaded:?}{loaded:#?}");
        assert!(!shown.contains(SECRET), "{shown}");
    }
    let bad = [
        "[source]\nurl = \"mysql://u:hunter2@h/d\"\n",
        "[source]\nurl = \"postgres://u:hunter2@h/d\npassword_file = 3",
        "[source]\nurl = [\"postgres://u:hunter2@h/d\"]\n",
        "[source]\nurl = \"postgres://u:hunter2@h/d\"\npassword_file = \"/pw\"\n",
        "[source]\nurl = \"postgres://u:hunter2${NONE}@h/d\"\n",
        "[source]\nurl = \"postgres://u@h/d\"\npassword = \"hunter2\"\n",
        "hunter2",
        "[sink.kafka]\n\"sasl.password\" = hunter2\n",
        "[sink.kafka]\n\"sasl.password\" = [[\"hunter2\"]]\n",
    ];
    for text in bad {
        let errors = parse(text, true, &env).unwrap_err();
        let shown = format!("{errors:?}");
        assert!(!shown.contains(SECRET), "{shown}");
    }
}

#[test]
fn warns_about_world_readable_passwords() {
    let env = Fake::default().with_variable("PW", "x").with_public_file("/public", "x").with_file("/private", "x");
    let source = |url: &str, more: &str| {
        format!("[source]\nurl = \"{url}\"\n{more}\n[[outbox]]\ntable = \"public.outbox\"\n{STDOUT}")
    };
    let kafka = |password: &str| {
        with(
            "",
            &format!(
                "[sink]\ntype = \"kafka\"\n[sink.kafka]\n\"bootstrap.servers\" = \
                           \"h\"\n\"security.protocol\" = \"sasl_ssl\"\n\"sasl.mechanism\" = \
                           \"PLAIN\"\n\"sasl.password\" = \"{password}\""
            ),
        )
    };
    let cases = [
        (source("postgres://u:x@h/d", ""), true, Some("source.url")),
        (source("postgres://u:x@h/d", ""), false, None),
        (with("", "[http]\ntoken = \"0123456789abcdef\""), true, Some("http.token")),
        (with("", "[http]\ntoken = \"${NO_TOKEN:-0123456789abcdef}\""), true, None),
        (source("postgres://u:${PW}@h/d", ""), true, None),
        (source("postgres://u:${file:/private}@h/d", ""), true, None),
        (source("postgres://${NO_USER:-u}@h/d", ""), true, None),
        (source("postgres://${NO_USER:-u}:x@h/d", ""), true, Some("source.url")),
        (source("postgres://u@h/d", ""), true, None),
        (source("postgres://u@h/d", "password_file = \"/public\""), false, Some("source.password_file")),
        (source("postgres://u@h/d", "password_file = \"/private\""), true, None),
        (kafka("x"), true, Some("sink.kafka.\"sasl.password\"")),
        (kafka("x"), false, None),
        (kafka("${PW}"), true, None),
    ];
    for (text, is_public, expected) in cases {
        let warnings = parse(&text, is_public, &env).unwrap().warnings;
        let keys: Vec<_> = warnings.iter().map(|warning| warning.key.as_str()).collect();
        assert_eq!(keys, Vec::from_iter(expected), "{text}");
        assert!(warnings.iter().all(|warning| warning.problem.to_string().contains("chmod 600")), "{warnings:?}");
    }
}

#[test]
fn unqualified_table_defaults_to_public_with_a_warning() {
    let loaded =
        parse_fake(&format!("[source]\nurl = \"postgres://u@h/d\"\n[[outbox]]\ntable = \"Orders\"\n{STDOUT}")).unwrap();
    assert_eq!(loaded.settings.outboxes()[0].table.to_string(), "public.orders");
    assert_eq!(loaded.warnings.len(), 1);
    let warning = loaded.warnings[0].to_string();
    assert!(warning.starts_with("4:1: outbox[0].table: [config_schema_assumed]") && warning.contains("public.orders"));
}

#[test]
fn log_variable_overrides_the_file_and_is_validated() {
    let text = with("", "[log]\nlevel = \"warn\"");
    let filter = |value: &str| {
        parse(&text, false, &Fake::default().with_variable("WALPOST_LOG", value))
            .map(|loaded| loaded.settings.log().filter().to_owned())
    };
    assert_eq!(filter("trace").unwrap(), "trace");
    assert_eq!(filter("").unwrap(), "warn");
    assert!(filter("loud").unwrap_err()[0].to_string().starts_with("WALPOST_LOG: [config_invalid_value] \"loud\""));
}
