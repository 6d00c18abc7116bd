//! The same connector in each file format and variable syntax, and connectors that walpost cannot replace.

use super::*;
use crate::config::Settings;

const OPTIONS: [(&str, &str); 11] = [
    ("database.hostname", "db"),
    ("database.port", "5433"),
    ("database.user", "cdc"),
    ("database.dbname", "007"),
    ("topic.prefix", "app"),
    ("plugin.name", "pgoutput"),
    ("table.include.list", "public.outbox"),
    ("transforms", "o"),
    ("transforms.o.type", "io.debezium.transforms.outbox.EventRouter"),
    ("transforms.o.route.topic.replacement", "shop.${routedByValue}"),
    ("producer.override.bootstrap.servers", "k:9092"),
];

fn lines(line: impl Fn(&str, &str) -> String) -> String {
    OPTIONS.iter().map(|(name, value)| line(name, value) + "\n").collect()
}

fn json() -> String {
    format!(
        "{{\n{}\"connector.class\": \"PostgresConnector\"\n}}",
        lines(|name, value| format!("{name:?}: {value:?},"))
    )
}

fn properties() -> String {
    format!("connector.class=PostgresConnector\n{}", lines(|name, value| format!("{name}={value}")))
}

fn server() -> String {
    let text = properties().replace("producer.override", "sink.kafka.producer").replace("${routed", "$${routed");
    let prefix = |line: &str| if line.starts_with("transforms") || line.starts_with("sink") { "" } else { "source." };
    text.lines().map(|line| format!("debezium.{}{line}\n", prefix(line))).collect()
}

fn import(text: &str) -> Imported {
    let mut everything = InputFiles::default();
    everything.read("f", text).unwrap_or_else(|error| panic!("{error}\n{text}"));
    assert_eq!(everything.connectors.len(), 1, "{text}");
    convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap()
}

fn settings(text: &str) -> Settings {
    let environment =
        environment().with_variable("APP_USER", "cdc").with_variable("APP_PORT", "5433").with_variable("ENV", "shop");
    let toml = import(text).toml;
    assert!(!toml.contains("hunter2"), "{toml}");
    config::parse(&toml, false, &environment).unwrap_or_else(|errors| panic!("{errors:?}\n{text}\n{toml}")).settings
}

#[test]
fn every_file_format_gives_the_same_settings() {
    let json = json();
    let yaml = lines(|name, value| format!("    {name}: {value}"));
    let indented = |text: &str| format!("    {}", text.replace('\n', "\n    "));
    let strimzi =
        "apiVersion: kafka.strimzi.io/v1\nkind: KafkaConnector\nspec:\n  class: PostgresConnector\n  config:\n";
    let config_map = "apiVersion: v1\nkind: ConfigMap\ndata:\n  other: x\n  file: |\n";
    for text in [
        format!("// orders\n# connector\n/* it's \"new\" */ {json} // end"),
        json.replace("\n}", ",\n}"),
        json.replace("k:9092", "PLAINTEXT://k:9092"),
        properties().replace('\n', " \t\n"),
        properties().replace('\n', "\r"),
        format!("connector.class: PostgresConnector\n{}", lines(|name, value| format!("{name}: {value:?} # note"))),
        format!("{strimzi}{yaml}"),
        format!("kind: Service\n---\nbase: &base\n{yaml}{strimzi}    <<: *base\n"),
        format!(
            r#"{{"apiVersion":"v1","kind":"List","items":[{{"kind":"KafkaConnector","spec":{{"config":{json}}}}}]}}"#
        ),
        format!("{config_map}{}", indented(&json)),
        format!("{config_map}{}", indented(&properties())),
        format!("#!/bin/sh\n# don't run twice\n[ -n \"$URL\" ] && curl -X POST \\\n  --data='{json}' $URL"),
        format!("curl -d '{}' $URL", json.replace("cdc", "'\"$APP_USER\"'")),
        format!("curl -d \"{}\" $URL", json.replace('"', "\\\"").replace('$', "\\$")),
        format!("curl -d @- $URL <<EOF\n{}\nEOF\necho done", json.replace('$', "\\$").replace("\"5433\"", "$APP_PORT")),
        format!("{config_map}{}", indented(&format!("curl -d @- $URL <<-'JSON'\n{json}\nJSON"))),
        format!("POST /connectors\nContent-Type: application/json\n\n{json}\n\n###"),
    ] {
        assert_eq!(settings(&text), settings(&json), "{text}");
    }
    assert_eq!(import(&format!("curl -X PUT -d '{json}' \"$URL/connectors/orders/config\"")).name, "orders");
}

#[test]
fn host_variables_are_resolved_at_run_time() {
    for (clean, changes) in [
        (
            json(),
            &[
                ("cdc", "${APP_USER}"),
                ("cdc", "$APP_USER"),
                ("cdc", "${UNSET:-cdc}"),
                ("\"5433\"", "${APP_PORT}"),
                ("shop.", "${ENV}."),
                ("shop.", "${env:ENV}."),
                ("${routed", "$${routed"),
                ("${routed", "\\\\${routed"),
                ("\"transforms\"", "\"database.password\": \"${DB_PW:-hunter2}\", \"transforms\""),
            ][..],
        ),
        (
            server(),
            &[
                ("cdc", "${APP_USER:other}"),
                ("cdc", "${UNSET:cdc}"),
                ("cdc", "${app.user}"),
                ("cdc", "${login}\nlogin=cdc"),
                ("cdc", "dev\n%prod.debezium.source.database.user=cdc"),
                ("shop.$$", "${ENV}.$"),
            ],
        ),
    ] {
        for (from, to) in changes {
            assert!(clean.contains(from), "{from}");
            assert_eq!(settings(&clean.replace(from, to)), settings(&clean), "{to}");
        }
    }
}

const PREDICATE: &str = "transforms.o.predicate=p\npredicates.p.type=TopicNameMatches\npredicates.p.pattern";

#[test]
fn unrouted_tables_and_ignored_options_do_not_change_settings() {
    for extra in [
        format!(
            "table.include.list=public.outbox,public.ping\nheartbeat.action.query=UPDATE ping\n{PREDICATE}=.*outbox"
        ),
        format!("table.include.list=public.heartbeat,public.outbox\n{PREDICATE}=.*beat.*\ntransforms.o.negate=true"),
        "table.include.list=public.outbox,public.dbz_heartbeat,public.sig\nsignal.data.collection=public.sig"
            .to_owned(),
        "transforms.o.table.field.payload=body".to_owned(),
    ] {
        assert_eq!(settings(&(properties() + &extra)), settings(&properties()), "{extra}");
    }
}

#[test]
fn config_check_rejects_import_that_cannot_replace_connector() {
    let sasl = "producer.override.security.protocol=SASL_SSL";
    let connectors = [
        "table.include.list=",
        "table.include.list=public.outbox,sales.outbox_.*",
        "table.include.list=public.outbox,public.ping\nheartbeat.action.query=UPDATE ping",
        &format!("table.include.list=public.outbox,public.customers\n{PREDICATE}=.*outbox"),
        &format!("{PREDICATE}=.*events"),
        "transforms.o.predicate=p\npredicates.p.type=HasHeaderKey",
        "transforms=d,o\ntransforms.d.type=io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent",
        "database.user={{ .Values.user }}",
        "database.user=${dbUser}",
        "database.dbname=",
        "database.user=\"cdc\"",
        "database.dbname=app # production",
        "plugin.name=${PLUGIN}",
        &format!("{sasl}\nproducer.override.sasl.mechanism=OAUTHBEARER"),
        &format!("{sasl}\nproducer.override.sasl.mechanism=NTLM"),
    ]
    .map(|extra| properties() + extra);
    let strimzi = format!(
        "kind: KafkaConnect\nspec:\n  tls: {{}}\n---\nconnector.class: PostgresConnector\n{}",
        lines(|name, value| format!("{name}: {value}"))
    );
    for text in connectors.into_iter().chain([server() + "debezium.sink.type=pulsar", strimzi]) {
        let imported = import(&text);
        assert!(!imported.undecided.is_empty(), "{}", imported.toml);
        assert_valid(&imported);
    }
}

#[test]
#[cfg(feature = "webhook")]
fn http_sink_becomes_a_webhook_once_its_differences_are_confirmed() {
    let http = "debezium.sink.type=http\ndebezium.sink.http.url=https://example.com/in\n\
                debezium.sink.http.timeout.ms=5000\ndebezium.sink.http.authentication.webhook.secret=hunter2\n";
    for (authentication, decisions) in [("standard-webhooks", 1), ("jwt", 2)] {
        let imported = import(&format!("{}{http}debezium.sink.http.authentication.type={authentication}", server()));
        assert!(imported.undecided.len() == decisions && !imported.toml.contains("hunter2"), "{}", imported.toml);
        let environment = environment().with_variable("WEBHOOK_SECRET", &"A".repeat(32));
        assert!(config::parse(&imported.toml, false, &environment).is_err());
        let settings = config::parse(&imported.without_undecided(), false, &environment).unwrap().settings;
        assert_eq!(settings.sink_place(), "webhook https://example.com");
    }
}

#[test]
fn broker_sinks_keep_their_addresses_and_lose_their_secrets() {
    for (sink, options, place, line) in [
        (
            "rabbitmq",
            "connection.host=h connection.port=7 connection.virtual.host=/ connection.password=hunter2 routingKey=r",
            r#"rabbitmq amqp://h:7/%2F (exchange "{topic}")"#,
            r#"routing_key = "r""#,
        ),
        ("nats-jetstream", "url=a,nats://b:7 auth.seed=hunter2", "nats nats://a:4222,b:7", "${NATS_CREDENTIALS}"),
        (
            "redis",
            "address=h:7 db.index=3 ssl.enabled=true password=hunter2 wait.enabled=true",
            r#"redis rediss://h:7/3 (stream "{topic}")"#,
            "replicas = ",
        ),
        ("redis", "address=rediss://h:7", r#"redis rediss://h:7 (stream "{topic}")"#, "url = "),
        ("sqs", "queue.url=https://h/1/q region=r credentials.profile=p", "sqs https://h/1/q", r#"profile = "p""#),
        (
            "sns",
            "topic.arn.prefix=arn:aws:sns:r:1: region=r",
            "sns arn:aws:sns:r:1:{topic}",
            "`walpost man --read aws`",
        ),
        (
            "pubsub",
            "project.id=shop region=us-east1 ordering.enabled=true batch.delay.threshold.ms=5 retry.total.timeout.ms=9",
            "pubsub https://us-east1-pubsub.googleapis.com/projects/shop",
            r#"region = "us-east1""#,
        ),
        ("pubsub", "project.id=shop address=h:8085", "pubsub http://h:8085/projects/shop", "endpoint = "),
    ] {
        let options: String = options.split(' ').map(|option| format!("debezium.sink.{sink}.{option}\n")).collect();
        let imported = import(&format!("{}debezium.sink.type={sink}\n{options}", server()));
        let toml = &imported.toml;
        assert!(imported.undecided.len() == 1 && toml.contains(line) && !toml.contains("hunter2"), "{toml}");
        let secrets = ["RABBITMQ_PASSWORD", "NATS_CREDENTIALS", "REDIS_PASSWORD"];
        let environment = secrets.iter().fold(environment(), |environment, name| environment.with_variable(name, "x"));
        let settings = config::parse(&imported.without_undecided(), false, &environment).unwrap().settings;
        assert_eq!(settings.sink_place(), place);
    }
}

#[test]
fn colons_of_a_redis_stream_move_from_the_topic_to_the_sink() {
    for (replacement, stream) in [("shop:orders", "shop:{topic}"), ("a:b:$${routedByValue}:c", "a:b:{topic}:c")] {
        let sink = "debezium.sink.type=redis\ndebezium.sink.redis.address=h:7";
        let imported =
            import(&format!("{}{sink}\ndebezium.transforms.o.route.topic.replacement={replacement}", server()));
        let settings = config::parse(&imported.without_undecided(), false, &environment()).unwrap().settings;
        assert_eq!(settings.sink_place(), format!("redis redis://h:7 (stream \"{stream}\")"));
    }
}

#[test]
fn rejects_unbounded_yaml_expansion() {
    let aliases: String = (1..40).map(|n| format!("a{n}: &a{n} [*a{0}, *a{0}]\n", n - 1)).collect();
    for text in [format!("a0: &a0 x\n{aliases}"), format!("a:\n{}x", "- ".repeat(1000)), "a: &a [*a]".to_owned()] {
        let error = InputFiles::default().read("f", &format!("kind: List\n{text}")).unwrap_err();
        assert!(error.contains("YAML at line"), "{error}");
    }
}

#[test]
fn blocks_connector_that_omits_data() {
    for (option, is_blocked) in [
        ("skipped.operations=u, c", true),
        ("skipped.operations=u,d", false),
        ("snapshot.mode=initial_only", true),
        ("column.exclude.list=public.outbox.payload", true),
        ("column.exclude.list=public.outbox.note", false),
    ] {
        let mut everything = InputFiles::default();
        everything.read("connector.properties", &(properties() + option)).unwrap();
        let imported = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap();
        assert_eq!(!errors(&imported.toml).is_empty(), is_blocked, "{}", imported.toml);
    }
}

#[test]
fn hides_password_in_converter_url() {
    let converter = "value.converter=org.apache.kafka.connect.json.JsonConverter
                     value.converter.schema.registry.url=https://user:opal@registry.example";
    let mut everything = InputFiles::default();
    everything.read("connector.properties", &(properties() + converter)).unwrap();
    let toml = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap().toml;
    assert!(toml.contains("schema.registry.url") && !toml.contains("opal"), "{toml}");
}

#[test]
fn carries_over_oauth_kerberos_and_iam_logins() {
    let oauth = "sasl.mechanism=OAUTHBEARER\nsasl.jaas.config=a.OAuthBearerLoginModule required";
    let url = "sasl.oauthbearer.token.endpoint.url";
    for (given, is_built_in, expected) in [
        (
            format!(
                "{oauth} clientId='app' clientSecret='hunter2' extension_logicalCluster='lkc-1';\n{url}=https://idp/t"
            ),
            true,
            &[
                r#"client.id" = "app""#,
                r#"client.secret" = "${KAFKA_SASL_OAUTHBEARER_CLIENT_SECRET}""#,
                r#"extensions" = "logicalCluster=lkc-1""#,
                r#"endpoint.url" = "https://idp/t""#,
            ] as &[_],
        ),
        (format!("{oauth} oauth.token.endpoint.uri='https://idp/t' oauth.client.id='app';"), true, &["CLIENT_SECRET}"]),
        (format!("{oauth} oauth.audience='k';\n{url}=https://idp/t"), true, &["no equivalent of oauth.audience"]),
        (format!("{oauth};\n{url}=https://idp/t\nsasl.login.callback.handler.class=a.Own"), false, &["DECIDE"]),
        (format!("{oauth};\n{url}=file:///run/token"), true, &[r#"token.file" = "/run/token""#]),
        (
            format!("{oauth};\nsasl.login.callback.handler.class=a.IAMOAuthBearerLoginCallbackHandler"),
            cfg!(feature = "msk-iam"),
            &[r#""sasl.mechanism" = "AWS_MSK_IAM""#],
        ),
        (
            "sasl.jaas.config=a.Krb5LoginModule required keyTab='/k' principal='app@REALM';".to_owned(),
            cfg!(feature = "kerberos"),
            &[r#""sasl.mechanism" = "GSSAPI""#, r#"keytab" = "/k""#, r#"principal" = "app@REALM""#],
        ),
    ] {
        let lines =
            given.lines().chain(["security.protocol=SASL_SSL"]).map(|line| format!("\nproducer.override.{line}"));
        let imported = import(&(properties() + &lines.collect::<String>()));
        let toml = &imported.toml;
        assert!(expected.iter().all(|text| toml.contains(text)) && !toml.contains("hunter2"), "{toml}");
        assert_eq!(imported.undecided.is_empty(), is_built_in, "{toml}");
        assert_valid(&imported);
    }
}

#[test]
fn options_that_change_the_ordering_keys_of_pubsub_need_a_decision() {
    for option in ["ordering.enabled=false", "ordering.key=all", "null.key=none"] {
        let sink =
            "debezium.sink.type=pubsub\ndebezium.sink.pubsub.project.id=shop\ndebezium.sink.pubsub.region=us-east1";
        let imported = import(&format!("{}{sink}\ndebezium.sink.pubsub.{option}\n", server()));
        assert_eq!(imported.undecided.len(), 2, "{}", imported.toml);
    }
}
