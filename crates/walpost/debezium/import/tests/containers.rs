//! Workers and Debezium Server that are configured by environment variables, and connectors for logical messages.

use super::*;
use crate::config::Settings;

const CONNECTOR: &str = "connector.class=PostgresConnector\ndatabase.hostname=db\ndatabase.user=u\n\
    database.dbname=app\ntopic.prefix=app\nplugin.name=pgoutput\ntable.include.list=public.outbox\ntransforms=o\n\
    transforms.o.type=io.debezium.transforms.outbox.EventRouter\n";

const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";
const JSON: &str = "org.apache.kafka.connect.json.JsonConverter";

const WORKER: [(&str, &str); 5] = [
    ("bootstrap.servers", "k:9092"),
    ("key.converter", STRING),
    ("value.converter", JSON),
    ("value.converter.schemas.enable", "false"),
    ("producer.compression.type", "lz4"),
];

fn try_import(texts: &[&str]) -> Result<Vec<Imported>, String> {
    let mut files = InputFiles::default();
    for (index, text) in texts.iter().enumerate() {
        files.read(&index.to_string(), text)?;
    }
    files.resolve_containers()?;
    files.connectors.iter().map(|connector| convert(connector, &files, None, Purpose::Handover)).collect()
}

fn import(texts: &[&str]) -> Imported {
    let mut all = try_import(texts).unwrap_or_else(|error| panic!("{error}\n{texts:?}"));
    assert_eq!(all.len(), 1, "{texts:?}");
    all.remove(0)
}

fn settings(texts: &[&str]) -> Settings {
    let toml = import(texts).toml;
    assert!(!toml.contains("hunter2"), "{toml}");
    let environment = environment().with_variable("CONNECT_BOOTSTRAP_SERVERS", "k:9092");
    config::parse(&toml, false, &environment).unwrap_or_else(|errors| panic!("{errors:?}\n{texts:?}\n{toml}")).settings
}

/// Formats the worker's options as Confluent's variables.
fn variables(line: &str) -> String {
    let variable = |name: &str| format!("CONNECT_{}", name.to_uppercase().replace('.', "_"));
    WORKER.iter().map(|(name, value)| line.replace("VALUE", value).replace("NAME", &variable(name)) + "\n").collect()
}

fn service(image: &str, variables: &str) -> String {
    format!(
        "services:\n  db:\n    environment:\n      POSTGRES_PASSWORD: hunter2\n  connect:\n    image: {image}\n    \
         environment:\n{variables}"
    )
}

fn pod(body: &str) -> String {
    format!("apiVersion: apps/v1\nkind: Deployment\nspec:\n template:\n  spec:\n   containers:\n   - name: c\n{body}")
}

#[test]
fn every_form_of_variables_gives_the_settings_of_the_worker_file() {
    let file: String = WORKER.iter().map(|(name, value)| format!("{name}={value}\n")).collect();
    let expected = settings(&[CONNECTOR, &file]);
    let map = variables("      NAME: VALUE");
    let confluent = service("confluentinc/cp-kafka-connect:7.6.0", &map);
    let short = ["BOOTSTRAP_SERVERS:", "KEY_CONVERTER:", "VALUE_CONVERTER:"];
    let debezium = short.iter().fold(map.clone(), |text, name| text.replace(&format!("CONNECT_{name}"), name));
    let config_map = format!("apiVersion: v1\nkind: ConfigMap\nmetadata:\n  name: m\ndata:\n{map}");
    let from_map = pod("     envFrom:\n     - configMapRef: {name: m}\n");
    let list = variables("     - name: NAME\n       value: VALUE");
    let with_list = |list: &str| pod(&format!("     env:\n     - {{name: HOST, value: k}}\n{list}"));
    let key_reference = "valueFrom: {configMapKeyRef: {name: m, key: CONNECT_BOOTSTRAP_SERVERS}}";
    let cases = [
        vec![confluent.clone()],
        vec![service("own", &variables("      - NAME=VALUE"))],
        vec![confluent.replace("k:9092", "${UNSET:-k:9092}")],
        vec![confluent.replace("k:9092", "${UNSET-k:9092}")],
        vec![confluent.replace(" k:9092", "")],
        vec![format!("x-common: &common\n{map}{}", service("own", "      <<: *common\n"))],
        vec![format!("{confluent}  second:\n    extends: connect\n    environment: [CONNECT_REST_PORT=1]\n")],
        vec![confluent.replace("lz4", "gzip"), service("own", "      CONNECT_PRODUCER_COMPRESSION_TYPE: lz4\n")],
        vec![service("quay.io/debezium/connect", &debezium)],
        vec![service("own", &format!("{debezium}      OFFSET_STORAGE_TOPIC: o\n"))],
        vec![with_list(&list.replace("k:9092", "$(HOST):9092"))],
        vec![with_list(&list.replace("value: k:9092", "valueFrom: {secretKeyRef: {name: s, key: k}}"))],
        vec![with_list(&list.replace("value: k:9092", key_reference)), config_map.clone()],
        vec![format!("{from_map}---\n{config_map}")],
        vec![from_map, config_map.clone()],
        vec![config_map],
    ];
    for case in &cases {
        let texts: Vec<&str> = case.iter().map(String::as_str).chain([CONNECTOR]).collect();
        assert_eq!(settings(&texts), expected, "{case:?}");
    }
}

#[test]
fn debezium_image_overwrites_prefixed_converters_and_sets_the_version() {
    let variables = format!(
        "      BOOTSTRAP_SERVERS: k:9092\n      CONNECT_KEY_CONVERTER: {STRING}\n      \
         VALUE_CONVERTER_SCHEMAS_ENABLE: false\n"
    );
    let toml = import(&[CONNECTOR, &service("debezium/connect:2.7.3.Final", &variables)]).toml;
    assert!(!toml.contains(STRING) && !toml.contains("schemas.enable\" = \"false"), "{toml}");
    assert!(toml.contains("CONNECT_KEY_CONVERTER, VALUE_CONVERTER_SCHEMAS_ENABLE") && toml.contains(" 2.7 "), "{toml}");
}

#[test]
fn missing_or_ambiguous_variables_block_the_file() {
    let worker = service("own", &variables("      NAME: VALUE"));
    for (text, named) in [
        (format!("{worker}    env_file: [connect.env]\n"), "connect.env"),
        (format!("{worker}  sinks:\n    environment: [CONNECT_BOOTSTRAP_SERVERS=other:9092]\n"), "sinks"),
        (pod("     image: debezium/connect\n     envFrom:\n     - configMapRef: {name: absent}\n"), "absent"),
        (service("own", &variables("      - NAME=VALUE").replace("k:9092", "\"k:9092\"")), "quotes"),
    ] {
        let imported = import(&[CONNECTOR, &text]);
        assert!(!imported.undecided.is_empty() && imported.toml.contains(named), "{}", imported.toml);
    }
    let error = try_import(&[CONNECTOR, &service("app", "      A: b\n")]).unwrap_err();
    assert!(error.contains("no container"), "{error}");
    let error = try_import(&[&CONNECTOR.replace("transforms=o", "transforms=\"o\"")]).unwrap_err();
    assert!(error.contains("quotes"), "{error}");
}

#[test]
fn server_variables_give_the_settings_of_its_file() {
    let prefix = |line: &str| if line.starts_with("transforms") { "debezium." } else { "debezium.source." };
    let mut file: String = CONNECTOR.lines().map(|line| format!("{}{line}\n", prefix(line))).collect();
    file += "debezium.sink.type=kafka\ndebezium.sink.kafka.producer.bootstrap.servers=k:9092\n\
             debezium.source.database.password=hunter2\ndebezium.format.schemas.enable=false\n\
             debezium.transforms.o.route.topic.replacement=shop.$${routedByValue}\n";
    let expected = settings(&[&file]);
    let pairs = || file.lines().filter_map(|line| line.split_once('='));
    let upper = |name: &str| name.to_uppercase().replace('.', "_");
    let map: String = pairs().map(|(name, value)| format!("      {}: {value}\n", upper(name))).collect();
    let map = map.replace("$$", "$$$$");
    let dotted: String = file.lines().map(|line| format!("      - {line}\n")).collect();
    let list: String =
        pairs().map(|(name, value)| format!("     - name: {}\n       value: {value}\n", upper(name))).collect();
    for text in [service("debezium/server", &map), service("own", &dotted), pod(&format!("     env:\n{list}"))] {
        assert_eq!(settings(&[&text]), expected, "{text}");
    }
    let overriding = service("debezium/server", "      DEBEZIUM_SOURCE_DATABASE_HOSTNAME: db\n");
    assert_eq!(settings(&[&overriding, &file.replace("hostname=db", "hostname=localhost")]), expected);
    let two = format!("{}  second:\n    environment:\n{map}", service("own", &map));
    let labels: Vec<String> = try_import(&[&two]).unwrap().into_iter().map(|imported| imported.label).collect();
    assert_eq!(labels, ["connect", "second"]);
}

#[test]
fn decoded_messages_become_outboxes_with_a_prefix() {
    let decoder = format!("transforms=d,o\ntransforms.d.type={}\n", walpost_import::messages::DECODER);
    let predicate = "transforms.o.predicate=p\npredicates.p.type=TopicNameMatches\npredicates.p.pattern=app.message";
    let [one, two] = ["message_prefix = \"a\"", "message_prefix = \"b.c\""];
    for (extra, keys, is_blocked) in [
        ("table.include.list=\nmessage.prefix.include.list=a, b\\\\.c".to_owned(), &[one, two][..], false),
        (format!("table.include.list=\nmessage.prefix.include.list=a\n{predicate}"), &[one], false),
        ("message.prefix.include.list=a".to_owned(), &["table = \"public.outbox\"", one], false),
        ("table.include.list=\nmessage.prefix.include.list=a,b.*".to_owned(), &[one], true),
        ("table.include.list=".to_owned(), &["message_prefix = \"outbox\""], true),
    ] {
        let imported = import(&[&format!("{CONNECTOR}{decoder}{extra}")]);
        let is_key = |line: &&str| line.starts_with("table =") || line.starts_with("message_prefix =");
        assert_eq!(imported.toml.lines().filter(is_key).collect::<Vec<_>>(), keys, "{}", imported.toml);
        assert_eq!(!imported.undecided.is_empty(), is_blocked, "{}", imported.toml);
        assert_valid(&imported);
    }
}

#[test]
fn converter_option_may_be_a_variable() {
    let plain = service("confluentinc/cp-kafka-connect", &variables("      NAME: VALUE"));
    let with_variable = plain.replace("false", "${SCHEMAS:-false}");
    assert!(import(&[CONNECTOR, &with_variable]).toml.contains("SCHEMAS:-false"));
    assert_eq!(settings(&[CONNECTOR, &with_variable]), settings(&[CONNECTOR, &plain]));
}
