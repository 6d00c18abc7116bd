//! Imports sample configurations and checks the generated files.

mod cases;
mod containers;
mod encoding;
mod formats;

use cases::CASES;

use super::*;
use crate::config::fake::Fake;
use crate::config::finding::KeyFinding;
use crate::config::{self};
use walpost_import::options::{CONNECTOR, PRODUCER, SERVER, Support, TRANSFORMS, WORKER};

macro_rules! samples {
    ($($name:literal),+ $(,)?) => { &[$(($name, include_str!(concat!("samples/", $name)))),+] };
}

const SAMPLES: &[(&str, &str)] = samples![
    "application.properties",
    "documentation.json",
    "expansion.json",
    "mixed_case.json",
    "msk.json",
    "old.json",
    "overrides.json",
    "partitioned.json",
    "predicate.json",
    "several.json",
    "wal2json.properties",
    "worker.properties",
];

fn read(files: &[&str]) -> InputFiles {
    let mut everything = InputFiles::default();
    for file in files {
        let (_, text) = SAMPLES.iter().find(|(name, _)| name == file).unwrap();
        everything.read(file, text).unwrap();
    }
    everything
}

fn imported(files: &[&str], version: Option<Version>) -> Vec<Imported> {
    let everything = read(files);
    let imports =
        everything.connectors.iter().map(|connector| convert(connector, &everything, version, Purpose::Handover));
    imports.filter_map(Result::ok).collect()
}

/// Returns an environment with all the variables and files that the imported samples need.
fn environment() -> Fake {
    Fake::default()
        .with_variable("KAFKA_SASL_USERNAME", "u")
        .with_variable("KAFKA_SASL_PASSWORD", "secret")
        .with_variable("KAFKA_SSL_KEYSTORE_PASSWORD", "secret")
        .with_variable("KAFKA_SASL_OAUTHBEARER_CLIENT_SECRET", "secret")
        .with_variable("KAFKA_SASL_AWS_REGION", "eu-west-1")
        .with_variable("KAFKA_SASL_OAUTHBEARER_CLIENT_ID", "app")
        .with_variable("SCHEMA_REGISTRY_URL", "https://registry")
        .with_variable("SCHEMA_REGISTRY_USERNAME", "u")
        .with_variable("SCHEMA_REGISTRY_CLIENT_SECRET", "secret")
        .with_variable("SCHEMA_REGISTRY_PASSWORD", "secret")
        .with_variable("SCHEMA_REGISTRY_TOKEN", "secret")
        .with_variable("API_SECRET", "secret")
        .with_variable("PGUSER_CDC", "cdc")
        .with_variable("PGPASSWORD", "secret")
        .with_file("/run/secrets/pg", "secret\n")
        .with_file("/etc/kafka/truststore.pem", "PEM")
        .with_file("/etc/ca.pem", "PEM")
        .with_file("/etc/client.pem", "PEM")
        .with_file("/etc/client.pk8", "DER")
        .with_file("/etc/client.p12", "PKCS#12")
}

fn errors(toml: &str) -> Vec<KeyFinding> {
    config::parse(toml, false, &environment()).err().unwrap_or_default()
}

/// Asserts that the file is valid without its undecided lines, and that those lines make it invalid.
#[track_caller]
fn assert_valid(imported: &Imported) {
    let Imported { toml, undecided, .. } = imported;
    let rest = errors(&imported.without_undecided());
    assert!(rest.is_empty(), "{rest:?}\n{toml}");
    let errors = errors(toml);
    assert_eq!(errors.is_empty(), undecided.is_empty(), "{errors:?}\n{toml}");
    for error in &errors {
        let line = error.place.and_then(|place| toml.lines().nth(place.line - 1)).unwrap_or_default();
        assert!(undecided.iter().any(|undecided| undecided == line), "{error}\n{toml}");
    }
}

fn import_json(options: &str) -> Imported {
    import_json_for(options, Purpose::Handover)
}

fn import_json_for(options: &str, purpose: Purpose) -> Imported {
    let mut everything = InputFiles::default();
    let text = format!(
        r#"{{"connector.class":"PostgresConnector","database.hostname":"db","database.user":"u","database.dbname":"app","plugin.name":"pgoutput",
             "table.include.list":"public.outbox","transforms":"outbox","producer.override.bootstrap.servers":"k:9092",
             "transforms.outbox.type":"io.debezium.transforms.outbox.EventRouter"{options}}}"#
    );
    everything.read("f", &text).unwrap();
    convert(&everything.connectors[0], &everything, None, purpose).unwrap()
}

#[test]
fn the_connectors_compression_is_kept() {
    let toml = import_json("").toml;
    assert!(!toml.contains("compression.type"), "{toml}");
    let toml = import_json(r#","producer.override.compression.type":"zstd""#).toml;
    assert_eq!(toml.matches(r#""compression.type" = "zstd""#).count(), 1, "{toml}");
}

#[test]
fn an_inserted_header_is_converted_unless_connect_could_change_it() {
    let header = |more: &str| {
        import_json(&format!(
            r#"{PREFIX},"transforms":"outbox,origin","transforms.origin.header":"origin",
               "transforms.origin.type":"org.apache.kafka.connect.transforms.InsertHeader"{more}"#
        ))
    };
    let converted =
        header(r#","transforms.origin.value.literal":"shop","transforms.outbox.table.field.event.type":"kind""#);
    assert!(converted.toml.contains("\n\"origin\" = \"shop\"\n"), "{}", converted.toml);
    assert!(converted.toml.contains("\n[outbox.headers]\n"), "{}", converted.toml);
    assert!(converted.undecided.is_empty() && !converted.toml.contains("\"table.field.event.type\" ="));
    assert_eq!(errors(&converted.toml), []);
    for more in [
        r#","transforms.origin.value.literal":"1.50""#,
        r#","transforms.origin.value.literal":"shop","transforms.origin.predicate":"p""#,
        r#","transforms.origin.value.literal":"shop","header.converter":"org.apache.kafka.connect.json.JsonConverter""#,
    ] {
        let imported = header(more);
        assert!(!errors(&imported.toml).is_empty() && imported.toml.contains("\"origin\""), "{}", imported.toml);
    }
}

#[test]
fn a_snapshots_statement_becomes_the_backfills_condition_or_a_decision() {
    let with = |statement: &str| {
        let options = format!(
            r#"{PREFIX},"snapshot.select.statement.overrides":"public.outbox",
               "snapshot.select.statement.overrides.public.outbox":"{statement}""#
        );
        import_json_for(&options, Purpose::FirstStart)
    };
    let converted = with("SELECT * FROM public.outbox WHERE sent_at IS NULL ORDER BY id").toml;
    assert!(converted.contains("\"where\" = \"sent_at IS NULL\"\n\"order_by\" = \"id\""), "{converted}");
    assert_eq!(errors(&converted), []);
    assert_eq!(errors(&with("SELECT * FROM public.outbox LIMIT 0").toml).len(), 1);
}

#[test]
fn options_that_walpost_cannot_follow_are_decisions() {
    for (options, subject) in [
        (r#","driver.wrapperPlugins":"iam","driver.iamHost":"a.b.eu-west-1.rds.amazonaws.com""#, "driver.iamHost"),
        (r#","connector.class":"PostgresCdcSourceV2","kafka.api.secret":"hunter2""#, "connector.class"),
        (r#","connector.class":"PostgresCdcSourceV2","output.data.format":"AVRO""#, "output.data.format"),
    ] {
        let toml = import_json(&format!("{PREFIX}{options}")).toml;
        assert!(toml.contains(&format!("# DECIDE {subject} = ")) && !toml.contains("hunter2"), "{toml}");
        assert!(errors(&toml).iter().any(|error| error.key.contains(subject)), "{toml}");
    }
}

#[test]
fn filter_needs_a_decision_only_if_it_could_drop_an_event() {
    for (order, pattern, is_negated, needs_decision) in [
        ("outbox,quiet", "__debezium-heartbeat.*", false, false),
        ("quiet,outbox", ".*transaction", false, false),
        ("quiet,outbox", "__debezium-heartbeat.*", true, true),
        ("quiet,outbox", "__debezium-heartbeat.*|.*outbox", false, true),
        ("outbox,quiet", ".*transaction", false, true),
    ] {
        let filter = format!(
            r#"{PREFIX},"transforms":"{order}","transforms.quiet.type":"org.apache.kafka.connect.transforms.Filter",
            "transforms.quiet.predicate":"p","transforms.quiet.negate":"{is_negated}","predicates":"p",
            "predicates.p.type":"org.apache.kafka.connect.transforms.predicates.TopicNameMatches",
            "predicates.p.pattern":"{pattern}""#
        );
        let toml = import_json(&filter).toml;
        assert_eq!(!errors(&toml).is_empty(), needs_decision, "{order} {pattern}: {toml}");
    }
}

#[test]
fn a_scripts_variables_keep_their_defaults() {
    let script = r#"#!/bin/sh
SLOT=${SLOT:-orders}
: "${DB_HOST:=db}"
DB_PASSWORD=hunter2
DB_NAME=a
DB_NAME=b
curl -d @- connect:8083/connectors <<EOF
{"connector.class": "PostgresConnector", "plugin.name": "pgoutput", "slot.name": "$SLOT", "database.user": "u",
 "database.hostname": "${DB_HOST}", "database.dbname": "$DB_NAME", "database.password": "${DB_PASSWORD}",
 "table.include.list": "public.outbox", "transforms": "o", "transforms.o.type": "io.debezium.transforms.outbox.EventRouter"}
EOF"#;
    let mut everything = InputFiles::default();
    everything.read("register.sh", script).unwrap();
    let toml = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap().toml;
    assert!(toml.contains("u@${DB_HOST:-db}/${DB_NAME}\"") && toml.contains("slot = \"${SLOT:-orders}\""), "{toml}");
    assert!(!toml.contains("hunter2"), "{toml}");
}

#[test]
fn tracing_options_set_the_trace_column() {
    for (options, column) in [
        (r#", "transforms.outbox.tracing.span.context.field": "context""#, Some("context")),
        (r#", "transforms.outbox.tracing.operation.name": "read""#, Some("tracingspancontext")),
        ("", None),
    ] {
        let imported = import_json(&format!(r#", "topic.prefix": "shop"{options}"#));
        let loaded = crate::config::parse(&imported.toml, false, &environment()).unwrap();
        let router = &loaded.settings.outboxes().first().unwrap().router;
        assert_eq!(router.mapping().trace_column.as_deref(), column);
    }
}

#[test]
fn snapshot_becomes_a_backfill_only_for_a_first_start() {
    let timestamp = r#","transforms.outbox.table.field.event.timestamp":"at""#;
    for (options, purpose, order_by) in [
        ("", Purpose::FirstStart, Some("created_at")),
        (timestamp, Purpose::FirstStart, Some("at")),
        (r#","snapshot.mode":"when_needed""#, Purpose::FirstStart, Some("created_at")),
        (r#","snapshot.mode":"never""#, Purpose::FirstStart, None),
        (r#","snapshot.mode":"initial""#, Purpose::Handover, None),
    ] {
        let imported = import_json_for(&format!("{PREFIX}{options}"), purpose);
        assert_valid(&imported);
        let found = imported.toml.lines().find_map(|line| line.strip_prefix("\"order_by\" = "));
        assert_eq!(found.map(|column| column.trim_matches('"')), order_by, "{}", imported.toml);
    }
}

/// Returns whether the output may leave an option unnamed, because it is implied or appears under another name.
fn is_implied(name: &str) -> bool {
    ["connector.class", "name", "transforms", "predicates", "debezium.sink.type"].contains(&name)
        || name.starts_with("predicates.")
        || name.starts_with("transforms.")
        // These may appear under an equivalent name.
        || ["database.server.name", "converters"].contains(&name)
}

#[test]
fn output_is_valid_names_every_option_and_hides_secrets() {
    let worker = read(&["worker.properties"]).worker;
    for (file, _) in SAMPLES {
        for with_worker in [false, true] {
            let files: &[&str] = if with_worker { &[file, "worker.properties"] } else { &[file] };
            let everything = read(files);
            for connector in &everything.connectors {
                let Ok(imported) = convert(connector, &everything, None, Purpose::Handover) else { continue };
                assert_valid(&imported);
                assert!(!imported.toml.contains("hunter2"), "{}", imported.toml);
                let unwrapped = imported.toml.replace("\n#   ", " ").replace("\n# ", " ");
                for (name, _) in connector.options.iter().filter(|(name, _)| !is_implied(name)) {
                    assert!(unwrapped.contains(name), "{file}: {name} is not named\n{}", imported.toml);
                }
                let uses_worker = with_worker && *file != "application.properties";
                let is_overridden =
                    |name: &str| connector.options.has(&name.replacen("producer.", "producer.override.", 1));
                let is_left = |name: &str| uses_worker && !name.contains("converter") && !is_overridden(name);
                for (name, _) in worker.iter().filter(|(name, _)| is_left(name)) {
                    assert!(unwrapped.contains(name), "{file}: {name} of the worker is not named\n{}", imported.toml);
                }
            }
        }
    }
}

#[test]
fn samples_produce_expected_text() {
    for (file, expected, absent) in CASES {
        let all = imported(&[file], None);
        assert_eq!(all.len(), 1, "{file}");
        let toml = &all[0].toml;
        let unwrapped = toml.replace("\n#   ", " ").replace("\n# ", " ");
        for text in *expected {
            assert!(toml.contains(text) || unwrapped.contains(text), "{file}: {text} is not in\n{toml}");
        }
        for text in *absent {
            assert!(!toml.contains(text), "{file}: {text} is in\n{toml}");
        }
    }
}

#[test]
fn each_connector_gets_a_file_with_worker_defaults() {
    let all = imported(&["several.json", "worker.properties"], None);
    let names: Vec<_> = all.iter().map(|imported| imported.name.as_str()).collect();
    assert_eq!(names, ["orders", "invoices"]);
    for text in [
        "table = \"public.outbox\"",
        "table = \"sales.outbox_eu\"",
        "CHECK table.include.list has the pattern sales.outbox_.*",
        "\"value.converter\" = \"org.apache.kafka.connect.json.JsonConverter\"",
        "\"bootstrap.servers\" = \"kafka-1:9093,kafka-2:9093\"",
        "\"sasl.username\" = \"connect\"",
        "\"sasl.password\" = \"${KAFKA_SASL_PASSWORD}\"",
        "\"ssl.ca.location\" = \"/etc/kafka/truststore.pem\"",
    ] {
        assert!(all[0].toml.contains(text), "{text} is not in\n{}", all[0].toml);
    }
    assert_eq!(all[0].toml.matches("\"table.field.event.key\" = \"aggregate_id\"").count(), 2);
    for text in [
        "password_file = \"/run/secrets/pg\"",
        "\"value.converter\" = \"io.debezium.converters.BinaryDataConverter\"",
        "\"key.converter\" = \"org.apache.kafka.connect.storage.StringConverter\"",
    ] {
        assert!(all[1].toml.contains(text), "{text} is not in\n{}", all[1].toml);
    }
}

#[test]
fn defaults_depend_on_debezium_version() {
    let headers = |version: &str| {
        let all = imported(&["documentation.json"], Some(version.parse().unwrap()));
        all[0].toml.contains("\"extended.headers.enabled\" = \"true\"")
    };
    assert!(headers("3.2") && headers("3.6") && !headers("3.1") && !headers("2.7"));
    let key = |version: &str| imported(&["old.json"], Some(version.parse().unwrap()))[0].toml.contains("\"order_id\"");
    assert!(key("1.9") && !key("2.0"), "Debezium 2.0 ignores the old name");
}

#[test]
fn unknown_debezium_version_needs_a_review() {
    let warns = |version: &str| {
        let all = imported(&["documentation.json"], Some(version.parse().unwrap()));
        all[0].toml.contains(&format!("# CHECK Debezium {version} is newer"))
    };
    assert!(warns("9.0") && !warns("3.8") && !warns("2.7"));
}

#[test]
fn rejects_non_outbox_connectors() {
    let everything = read(&["several.json"]);
    let refused = everything
        .connectors
        .iter()
        .find_map(|connector| convert(connector, &everything, None, Purpose::Handover).err());
    assert!(refused.unwrap().contains("MySqlConnector"));
    let mut everything = InputFiles::default();
    everything.read("f", r#"{"connector.class":"PostgresConnector","transforms":"x"}"#).unwrap();
    let refused = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap_err();
    assert!(refused.contains("EventRouter"), "{refused}");
}

/// Returns a plausible value for an option.
fn any_value(name: &str) -> &'static str {
    match name {
        _ if name.ends_with(".ms") || name.contains("size") || name.contains("port") || name.contains("digits") => "1",
        _ if name.contains("enabled") || name.contains("include.unknown") => "true",
        _ => "x",
    }
}

#[test]
fn output_names_every_option_in_the_table() {
    let base = read(&["overrides.json"]);
    for group in CONNECTOR.iter().chain(PRODUCER).chain(SERVER).chain(WORKER) {
        for entry in group.entries {
            let name = format!("{}{}", group.prefix, entry.name.replace('*', "something"));
            let mut everything = base.clone();
            let is_worker = WORKER.iter().any(|worker| worker.title == group.title);
            if is_worker {
                everything.worker_files.push("w".to_owned());
                everything.worker.put(name.as_str(), any_value(&name));
            } else if base.connectors[0].options.has(&name) || is_implied(&name) {
                continue;
            } else {
                if name.starts_with("debezium.") || name.starts_with("quarkus.") || name.starts_with('%') {
                    everything.connectors[0].runtime = walpost_import::given::Runtime::Server;
                }
                everything.connectors[0].options.put(name.as_str(), any_value(&name));
            }
            let imported = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap();
            let unwrapped = imported.toml.replace("\n#   ", " ").replace("\n# ", " ");
            // The connector's own setting overrides the worker's.
            let is_overridden = is_worker && name == "bootstrap.servers";
            assert!(is_overridden || unwrapped.contains(&name), "{name} is not named\n{}", imported.toml);
            let unknown = imported.toml.split("UNKNOWN:").nth(1).and_then(|rest| {
                rest.split(
                    "

",
                )
                .next()
            });
            let is_unknown = unknown.is_some_and(|unknown| unknown.contains(&format!(" {name} = ")));
            assert!(!is_unknown || name.contains("something"), "{name} is unknown\n{}", imported.toml);
        }
    }
}

#[test]
fn unsupported_transformation_is_listed_with_its_note() {
    for entry in TRANSFORMS.iter().flat_map(|group| group.entries).filter(|entry| entry.fate != Support::Same) {
        let class = entry.name.replace('*', "Value");
        let text = format!(
            r#"{{"connector.class":"PostgresConnector","transforms":"t,o","transforms.t.type":"{class}","transforms.t.a":"b",
                 "table.include.list":"public.outbox","database.hostname":"db","database.user":"u","database.dbname":"app",
                 "transforms.o.type":"io.debezium.transforms.outbox.EventRouter"}}"#
        );
        // The decoder is unsupported only after the router.
        let text = if class == walpost_import::messages::DECODER { text.replace("t,o", "o,t") } else { text };
        let mut everything = InputFiles::default();
        everything.read("f", &text).unwrap();
        let imported = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap();
        let unwrapped = imported.toml.replace("\n#   ", " ").replace("\n# ", " ");
        assert_eq!(imported.undecided.is_empty(), entry.fate != Support::Decide, "{}", imported.toml);
        let expected = format!("transforms.t.type = {class}: {}", entry.note);
        assert!(unwrapped.contains(&expected) && unwrapped.contains("transforms.t.a"), "{expected}\n{}", imported.toml);
    }
}

const PREFIX: &str = r#","topic.prefix":"app""#;

#[test]
fn unsupported_option_that_changes_records_blocks_the_file() {
    for (options, line, reason) in [
        (r#""value.converter":"io.confluent.connect.avro.AvroConverter""#, "value.converter", "add [outbox.registry]"),
        (r#""key.converter":"com.acme.Mine""#, "key.converter", "unknown converter"),
        (
            r#""value.converter":"JsonConverter","value.converter.decimal.format":"ROMAN""#,
            "value.converter.decimal.format",
            "ROMAN",
        ),
        (r#""decimal.handling.mode":"roman""#, "decimal.handling.mode", "roman"),
        (r#""transforms.outbox.table.op.invalid.behavior":"explode""#, "table.op.invalid.behavior", "explode"),
        (
            r#""transforms.outbox.table.field.event.key":"${secrets:ns/name:key}""#,
            "transforms.outbox.table.field.event.key",
            "\"table.field.event.key\"",
        ),
        (
            r#""transforms.outbox.route.topic.replacement":"${secrets:ns/name:p}.${routedByValue}""#,
            "transforms.outbox.route.topic.replacement",
            "\"route.topic.replacement\"",
        ),
        (r#""topic.delimiter":"${secrets:ns/name:d}""#, "topic.delimiter", "neither a variable"),
        (r#""converters":"isbn""#, "converters", "custom converters are Java classes"),
        (r#""column.mask.with.3.chars":"public.outbox.payload""#, "column.mask.with.3.chars", "values unchanged"),
        (r#""producer.override.partitioner.class":"com.acme.Mine""#, "partitioner.class", "murmur2"),
        (r#""producer.override.partitioner.ignore.keys":"true""#, "partitioner.ignore.keys", "per-key ordering"),
        (
            r#""transforms":"outbox,t","transforms.t.type":"org.apache.kafka.connect.transforms.RegexRouter""#,
            "transforms.t.type",
            "does not rename topics",
        ),
    ] {
        let imported = import_json(&format!("{PREFIX},{options}"));
        assert_valid(&imported);
        assert_eq!(imported.undecided.len(), 1, "{}", imported.toml);
        assert!(imported.undecided[0].starts_with(&format!("\"{line}\" = ")), "{:?}", imported.undecided);
        assert!(
            imported.toml.contains("# DECIDE ") && imported.toml.contains("until you resolve each DECIDE"),
            "{}",
            imported.toml
        );
        let errors = errors(&imported.toml);
        assert_eq!(errors.len(), 1, "{errors:?}");
        assert!(errors[0].problem.to_string().contains(reason), "{line}: {}", errors[0]);
    }
}

#[test]
fn reports_all_undecided_options_at_once() {
    let imported = import_json(&format!(
        r#"{PREFIX},"key.converter":"com.acme.Mine","converters":"isbn","decimal.handling.mode":"roman",
           "transforms.outbox.table.op.invalid.behavior":"explode","producer.override.partitioner.class":"com.acme.Mine""#
    ));
    let errors = errors(&imported.toml);
    assert_eq!((errors.len(), imported.undecided.len()), (5, 5), "{errors:?}");
}

#[test]
fn unsupported_option_that_changes_no_record_does_not_block() {
    for options in [
        r#""exactly.once.support":"required""#,
        r#""connection.factory.class":"x""#,
        r#""producer.override.partitioner.ignore.keys":"false""#,
        r#""provide.transaction.metadata":"true""#,
        r#""value.converter":"JsonConverter","value.converter.basic.auth.user.info":"u:hunter2""#,
    ] {
        let imported = import_json(&format!("{PREFIX},{options}"));
        assert_valid(&imported);
        assert!(imported.undecided.is_empty() && !imported.toml.contains("hunter2"), "{}", imported.toml);
    }
}

#[test]
fn imports_slot_failover_with_either_plugin() {
    for (value, line) in [
        ("true", "failover = true"),
        (" True ", "failover = true"),
        ("false", "failover = false"),
        ("${env:FAILOVER}", "# CHECK slot.failover = ${env:FAILOVER}: set failover = true or failover = false."),
    ] {
        for plugin in ["pgoutput", "decoderbufs"] {
            let imported = import_json(&format!(r#"{PREFIX},"slot.failover":"{value}","plugin.name":"{plugin}""#));
            assert_valid(&imported);
            assert!(imported.toml.lines().any(|found| found == line), "{line}\n{}", imported.toml);
        }
    }
    assert!(!import_json(PREFIX).toml.contains("failover"));
}

#[test]
fn reports_missing_topic_prefix() {
    let imported = import_json("");
    let unwrapped = imported.toml.replace("\n# ", " ");
    assert!(unwrapped.contains("CHECK topic.prefix: not set"), "{}", imported.toml);
    let errors = errors(&imported.toml);
    assert!(errors.len() == 1 && errors[0].problem.to_string().contains("topic.prefix"), "{errors:?}");
    assert!(!import_json(PREFIX).toml.contains("CHECK topic.prefix"));
}

#[test]
fn dollar_signs_keep_their_meaning() {
    let options = |host: &str, slot: &str| {
        let options = format!(
            r#"{PREFIX},"database.hostname":"{host}","slot.name":"{slot}","publication.name":"{slot}","database.sslrootcert":"{slot}""#
        );
        import_json(&options).toml
    };
    for (value, expected) in [
        ("a${x}b", "a$${x}b"),
        ("a$$b", "a$$$b"),
        ("a$b", "a$b"),
        ("${env:PGUSER_CDC}", "${PGUSER_CDC}"),
        ("${dir:/run/secrets:pg}", "${file:/run/secrets/pg}"),
        ("${secrets:ns/name:x}", "${secrets:ns/name:x}"),
        ("db-${env:PGUSER_CDC}.$${x}", "db-${PGUSER_CDC}.$$$${x}"),
    ] {
        let toml = options(value, value);
        for line in [
            format!("url = \"postgres://u@{expected}/app\""),
            format!("slot = \"{expected}\""),
            format!("publication = \"{expected}\""),
            format!("sslrootcert = \"{expected}\""),
        ] {
            assert!(toml.lines().any(|found| found == line), "{line}\n{toml}");
        }
    }
    let with_port = options("${env:A},b${x}:5433", "s").replace("\n# ", " ");
    assert!(with_port.contains("url = \"postgres://u@${A},b$${x}:5433/app\""), "{with_port}");
    assert!(with_port.contains("Required environment variables: A."), "{with_port}");
}
