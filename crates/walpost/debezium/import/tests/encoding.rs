//! Value converters that become `[outbox.registry]` or `[outbox.cloudevents]`.

use super::*;

const AVRO: &str = "value.converter=io.confluent.connect.avro.AvroConverter
                    value.converter.schema.registry.url=https://registry:8081";
const APICURIO: &str = "value.converter=io.apicurio.registry.utils.converter.AvroConverter
                        value.converter.apicurio.registry.url=http://registry/apis/registry/v3";
const EXPANDED: &str = "transforms.outbox.table.expand.json.payload=true";
/// The configuration from Debezium's documentation.
const CLOUDEVENTS: &str = "transforms=meta,outbox
    transforms.meta.type=org.apache.kafka.connect.transforms.HeaderFrom$Value
    transforms.meta.fields=source,op,transaction
    transforms.meta.headers=source,op,transaction
    transforms.meta.operation=copy
    transforms.outbox.table.expand.json.payload=true
    transforms.outbox.table.fields.additional.placement=type:header
    header.converter=org.apache.kafka.connect.json.JsonConverter
    header.converter.schemas.enable=true
    value.converter=io.debezium.converters.CloudEventsConverter
    value.converter.metadata.source=header
    value.converter.json.schemas.enable=false";

/// Imports a connector with these properties, of which a later one wins. `~` stands for `value.converter.`.
///
/// Asserts that the file loads once its decisions are made, names every converter option, and has no secret.
#[track_caller]
fn import(properties: &[&str]) -> Imported {
    let text = properties.join("\n").replace('~', "value.converter.");
    let pairs = walpost_import::properties::parse(&text).unwrap();
    let members: Vec<_> = pairs.iter().map(|(name, value)| format!(",{name:?}:{value:?}")).collect();
    let imported = import_json(&format!("{PREFIX}{}", members.concat()));
    assert_valid(&imported);
    assert!(!imported.toml.contains("hunter2"), "{}", imported.toml);
    for (name, _) in pairs.iter().filter(|(name, _)| name.starts_with("value.converter")) {
        assert_has(&imported, &[name]);
    }
    imported
}

#[track_caller]
fn assert_has(imported: &Imported, expected: &[&str]) {
    let unwrapped = imported.toml.replace("\n#   ", " ").replace("\n# ", " ");
    for text in expected {
        assert!(unwrapped.contains(text), "{text} is not in\n{}", imported.toml);
    }
}

/// Returns the keys of the first section with this name, without quotes.
#[track_caller]
fn keys(imported: &Imported, section: &str) -> String {
    let mut lines = imported.toml.lines().skip_while(|line| *line != format!("[{section}]"));
    assert!(lines.next().is_some(), "there is no {section} in\n{}", imported.toml);
    let keys = lines.take_while(|line| !line.is_empty()).filter(|line| !line.starts_with('#'));
    keys.collect::<Vec<_>>().join(", ").replace('"', "").replace(" = ", "=")
}

#[test]
fn converter_and_expansion_give_way_to_a_section() {
    let (url, registry) = ("url=https://registry:8081", "outbox.registry");
    for (properties, section, expected) in [
        ([AVRO, ""], registry, url),
        ([AVRO, "value.converter=AvroConverter"], registry, url),
        ([AVRO, "value.converter=io.confluent.connect.protobuf.ProtobufConverter"], registry, url),
        ([AVRO, "value.converter=io.confluent.connect.json.JsonSchemaConverter"], registry, url),
        ([APICURIO, ""], registry, "url=http://registry/apis/ccompat/v7"),
        ([CLOUDEVENTS, ""], "outbox.cloudevents", "mode=structured"),
    ] {
        let imported = import(&[&properties[..], &[EXPANDED]].concat());
        assert_eq!(keys(&imported, section), expected);
        let mut lines = imported.toml.lines().filter(|line| !line.starts_with('#'));
        assert!(!lines.any(|line| line.contains("value.converter") || line.contains("expand")), "{}", imported.toml);
        assert!(imported.undecided.is_empty(), "{}", imported.toml);
    }
}

#[test]
fn registry_options_become_keys_without_secrets() {
    let user_info = "~basic.auth.credentials.source=USER_INFO\n~basic.auth.user.info";
    let new_password = "username=api, password=${SCHEMA_REGISTRY_PASSWORD}";
    let new_login = "username=${SCHEMA_REGISTRY_USERNAME}, password=${SCHEMA_REGISTRY_PASSWORD}";
    for (converter, options, expected) in [
        (AVRO, format!("{user_info}=api:hunter2:x"), new_password),
        (AVRO, format!("{user_info}=${{env:PGUSER_CDC}}:${{env:API_SECRET}}"), "CDC}, password=${API_SECRET}"),
        (AVRO, format!("{user_info}=api:${{dir:/run/secrets:pg}}"), "password=${file:/run/secrets/pg}"),
        (AVRO, format!("{user_info}=${{env:BOTH}}"), new_login),
        (AVRO, format!("{user_info}=hunter2"), new_login),
        (AVRO, format!("{}=api:hunter2", user_info.replace('~', "~schema.registry.")), new_password),
        (AVRO, "~basic.auth.user.info=api:hunter2".into(), "url=https://registry:8081"),
        (AVRO, "~basic.auth.credentials.source=SASL_INHERIT".into(), new_login),
        (AVRO, "~schema.registry.url=https://api:a,@hunter2@one, https://api:hunter2@two".into(), new_password),
        (AVRO, "~schema.registry.url=${file:/a.properties:url}".into(), "url=${SCHEMA_REGISTRY_URL}"),
        (AVRO, "~bearer.auth.token=hunter2".into(), "token=${SCHEMA_REGISTRY_TOKEN}"),
        (AVRO, "~value.subject.name.strategy=a.b.TopicRecordNameStrategy".into(), "subject=topic_record"),
        (AVRO, "~value.subject.name.strategy=a.b.RecordNameStrategy".into(), "subject=record"),
        (AVRO, "~schema.registry.ssl.truststore.location=/etc/ca.jks".into(), "ca_file=/etc/ca.pem"),
        (AVRO, "~schema.registry.ssl.keystore.location=/etc/client.p12".into(), "key_file=/etc/client.pem"),
        (AVRO, "~use.schema.id=-1\n~schema.registry.ssl.key.password=hunter2".into(), "url=https://registry:8081"),
        (APICURIO, "~apicurio.auth.username=api\n~apicurio.auth.password=hunter2".into(), new_password),
        (APICURIO, "~apicurio.registry.url=http://api:hunter2@registry/apis/registry/v3".into(), new_password),
        (APICURIO, "~apicurio.registry.artifact.artifact-id=Order".into(), "subject=record, record_name=Order"),
        (APICURIO, "~apicurio.registry.artifact.version=3".into(), "version=3"),
    ] {
        let imported = import(&[converter, &options]);
        let keys = keys(&imported, "outbox.registry");
        assert!(keys.ends_with(expected) && imported.undecided.is_empty(), "{options}: {keys}\n{}", imported.toml);
    }
}

#[test]
fn differences_that_break_consumers_need_a_decision() {
    let apicurio_2 = "~apicurio.registry.url=http://registry/apis/registry/v2";
    let framing = "~apicurio.registry.as-confluent=true\n~apicurio.registry.headers.enabled=false";
    assert!(import(&[APICURIO, apicurio_2, framing, "~apicurio.registry.use-id=contentId"]).undecided.is_empty());
    for (properties, reason) in [
        (&[APICURIO, apicurio_2][..], "walpost writes Confluent's wire format"),
        (&[APICURIO, apicurio_2, framing], "walpost writes Confluent's wire format"),
        (&[APICURIO, "~apicurio.registry.headers.enabled=true"], "walpost writes Confluent's wire format"),
        (&[APICURIO, "~apicurio.registry.artifact.group-id=shop"], "the default group"),
        (&[AVRO, "value.converter=io.confluent.connect.json.JsonSchemaConverter"], "as one string"),
        (&[AVRO, "~value.subject.name.strategy=com.acme.Mine"], "cannot load Java classes"),
        (&[AVRO, "~use.schema.id=7"], "set `version`"),
        (&[AVRO, "~rule.executors._default_.param.secret=hunter2"], "field encryption"),
        (&[AVRO, "~bearer.auth.credentials.source=CUSTOM"], "custom provider"),
        (&[AVRO, "~schema.registry.url=mock://test"], "add [outbox.registry]"),
        (&[AVRO, "key.converter=io.confluent.connect.avro.AvroConverter"], "encodes only values"),
        (&[AVRO, "header.converter=io.confluent.connect.avro.AvroConverter"], "encodes only values"),
        (&[CLOUDEVENTS, "~json.schemas.enable=true"], "wraps `data`"),
        (&[CLOUDEVENTS, "~metadata.source=header,id:generate"], "takes `id` and `type` from the row"),
        (&[CLOUDEVENTS, "~data.serializer.type=avro"], "use binary mode"),
        (&[CLOUDEVENTS, "transforms.meta.fields=source,after"], "DECIDE transforms.meta.type"),
    ] {
        let imported = import(properties);
        assert_eq!(imported.undecided.len(), 1, "{}", imported.toml);
        assert_has(&imported, &[reason]);
    }
}

#[test]
fn other_differences_are_marked_for_review() {
    let registration = "CHECK value.converter.auto.register.schemas";
    assert_has(&import(&[AVRO, EXPANDED]), &[registration, "CHECK transforms.outbox.table.expand.json.payload"]);
    assert!(!import(&[AVRO, "~auto.register.schemas=false"]).toml.contains(registration));
    assert_has(&import(&[CLOUDEVENTS]), &["no iodebezium attributes", "no longer have the headers source,op,"]);
}

#[test]
fn envelope_keeps_its_expansion_and_type_header_names_the_column() {
    let placement = "transforms.outbox.table.fields.additional.placement";
    let enveloped = import(&[AVRO, EXPANDED, &format!("{placement}=type:envelope")]);
    assert!(keys(&enveloped, "outbox.router").contains("table.expand.json.payload=true"));
    assert_has(&enveloped, &[&format!("DECIDE {placement}"), "set value.converter to JsonConverter"]);
    let renamed = import(&[CLOUDEVENTS, &format!("{placement}=a:header,kind:header:type")]);
    assert_eq!(keys(&renamed, "[outbox]"), "table=public.outbox, type_column=kind");
}

#[test]
fn converter_of_a_worker_or_of_debezium_server_reaches_every_outbox() {
    let mut everything = read(&["several.json"]);
    everything.read("worker.properties", AVRO).unwrap();
    let inherited = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap();
    assert_valid(&inherited);
    assert_eq!(inherited.toml.matches("\n[outbox.registry]\n").count(), 2, "{}", inherited.toml);
    let (_, server) = SAMPLES.iter().find(|(name, _)| *name == "application.properties").unwrap();
    let format = "debezium.format.value=avro\ndebezium.format.value.schema.registry.url=http://registry";
    let mut everything = InputFiles::default();
    everything.read("application.properties", &format!("{server}\n{format}")).unwrap();
    let imported = convert(&everything.connectors[0], &everything, None, Purpose::Handover).unwrap();
    assert_valid(&imported);
    assert_eq!(keys(&imported, "outbox.registry"), "url=http://registry");
}

#[test]
fn converts_oauth_logins_without_their_secrets() {
    let confluent = "~bearer.auth.credentials.source=OAUTHBEARER\n~bearer.auth.issuer.endpoint.url=https://idp/token\n\
                     ~bearer.auth.client.id=a\n~bearer.auth.client.secret=hunter2\n~bearer.auth.logical.cluster=lsrc-1";
    let apicurio = "~apicurio.registry.auth.service.token.endpoint=https://idp/token\n\
                    ~apicurio.registry.auth.client.id=a\n~apicurio.registry.auth.client.secret=hunter2";
    for properties in [[AVRO, confluent], [APICURIO, apicurio]] {
        let imported = import(&properties);
        let toml = &imported.toml;
        assert!(imported.undecided.is_empty() && !toml.contains("hunter2"), "{toml}");
        assert!(toml.contains("https://idp/token") && toml.contains("${SCHEMA_REGISTRY_CLIENT_SECRET}"), "{toml}");
    }
    assert!(import(&[AVRO, confluent]).toml.contains("logical_cluster"));
}
