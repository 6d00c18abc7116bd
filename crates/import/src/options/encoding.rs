//! Options of the value converters that become `[outbox.registry]` or `[outbox.cloudevents]`.

use super::{Group, entries};

pub(crate) const CONFLUENT: Group = Group {
    title: "Confluent's converters",
    prefix: "value.converter.",
    about: "As the value converter, `AvroConverter`, `ProtobufConverter` and `JsonSchemaConverter` become \
            [`[outbox.registry]`](contracts.md#encode-for-a-schema-registry). These options start with \
            `value.converter.`.\n\n\
            - walpost never registers or infers a schema. It uses the subject's latest version, whereas the converter \
            registers a version for each shape of payload. Before you switch, register a version that fits every \
            event.\n\
            - walpost encodes the payload's JSON text, so the importer omits `table.expand.json.payload`. An envelope \
            keeps it, and needs `JsonConverter` without schemas.\n\
            - An unexpanded payload is a string. That works with Avro. With Protobuf or JSON Schema, you must decide.",
    entries: entries! {
        "schema.registry.url", "", "" .. "", Same: "becomes `url`. Of several URLs, walpost uses the first.";
        "value.subject.name.strategy", "TopicNameStrategy", "" .. "", Same:
            "Confluent's three strategies become `subject`. The record's name comes from `record_name`.";
        "auto.register.schemas", "true", "" .. "", Cannot:
            "walpost never registers a schema, so register each version yourself.";
        "use.latest.version", "false", "" .. "", Better: "walpost uses the latest version, unless you set `version`.";
        "use.schema.id", "-1", "" .. "", Decide: "set `version` in [outbox.registry] to that schema's version.";
        "use.latest.with.metadata", "", "" .. "", Decide: "set `version` in [outbox.registry] to the version to use.";
        "context.name.strategy", "NullContextNameStrategy", "" .. "", Decide:
            "walpost cannot load Java classes; end the URL with /contexts/NAME instead.";
        "value.schema.id.serializer", "PrefixSchemaIdSerializer", "" .. "", Decide:
            "walpost always writes the schema ID at the start of the value.";
        "rule.*", "", "" .. "", Decide:
            "walpost ignores data contract rules, including field encryption; use [[outbox.redact]] instead.";
        "basic.auth.credentials.source", "URL", "" .. "", Same: "selects the source of `username` and `password`.";
        "basic.auth.user.info", "", "" .. "", Same:
            "with the source `USER_INFO`, it becomes `username` and `password`. The password becomes a reference.";
        "bearer.auth.token", "", "" .. "", Same: "becomes `token`, as a reference.";
        "bearer.auth.credentials.source", "STATIC_TOKEN", "" .. "", Decide:
            "`OAUTHBEARER` and `SASL_OAUTHBEARER_INHERIT` are converted. walpost cannot load a custom provider; set \
             `token` or `token_url` in [outbox.registry].";
        "bearer.auth.issuer.endpoint.url", "", "" .. "", Same: "becomes `token_url`.";
        "bearer.auth.client.id", "", "" .. "", Same: "becomes `client_id`.";
        "bearer.auth.client.secret", "", "" .. "", Same: "becomes `client_secret`, as a reference.";
        "bearer.auth.scope", "", "" .. "", Same: "becomes `scope`.";
        "bearer.auth.logical.cluster", "", "" .. "", Same: "becomes `logical_cluster`.";
        "bearer.auth.identity.pool.id", "", "" .. "", Same: "becomes `identity_pool_id`.";
        "bearer.auth.*", "", "" .. "", Cannot: "walpost renews a token after half its lifetime, and checks no claims.";
        "schema.registry.ssl.truststore.*", "", "" .. "", Same: "the store becomes `ca_file`, a PEM file.";
        "schema.registry.ssl.keystore.*", "", "" .. "", Same:
            "the store becomes `certificate_file` and `key_file`, which are PEM files.";
        "schema.registry.ssl.*", "", "" .. "", Cannot: "the registry client has no other TLS settings.";
        "proxy.*", "", "" .. "", Cannot: "the registry client uses no proxy.";
        "request.header.*", "", "" .. "", Cannot: "the registry client sends no custom headers.";
        "*", "", "" .. "", Needless: "walpost encodes with the registered schema, and manages its own cache.";
    },
};

pub(crate) const APICURIO: Group = Group {
    title: "Apicurio's AvroConverter",
    prefix: "value.converter.",
    about: "As the value converter, it becomes `[outbox.registry]`, with the same differences as Confluent's \
            converters. walpost writes Confluent's wire format: a zero byte, and the content ID in four bytes. That \
            is the default of Apicurio 3. Apicurio 2 needs `as-confluent=true`, `headers.enabled=false` and \
            `use-id=contentId` for it. With any other format, you must decide, because consumers have to change.",
    entries: entries! {
        "apicurio.registry.url", "", "" .. "", Same: "becomes `url`, with the path of the registry's Confluent API.";
        "apicurio.registry.as-confluent", "false", "" .. "", Same: "walpost writes a four-byte ID.";
        "apicurio.registry.id-handler", "", "" .. "", Same: "walpost writes a four-byte ID.";
        "apicurio.registry.headers.enabled", "", "" .. "", Same: "walpost writes the ID into the value.";
        "apicurio.registry.use-id", "", "" .. "", Same: "the Confluent API returns content IDs.";
        "apicurio.registry.auto-register", "false", "" .. "", Cannot:
            "walpost never registers a schema, so register each version yourself.";
        "apicurio.registry.find-latest", "false", "" .. "", Better:
            "walpost uses the latest version, unless you set `version`.";
        "apicurio.registry.artifact-resolver-strategy", "TopicIdStrategy", "" .. "", Decide:
            "only the default strategy has an equivalent; set `subject` and `record_name` in [outbox.registry].";
        "apicurio.registry.artifact.artifact-id", "", "" .. "", Same: "becomes `record_name`, as the whole subject.";
        "apicurio.registry.artifact.version", "", "" .. "", Same: "a number becomes `version`.";
        "apicurio.registry.artifact.group-id", "default", "" .. "", Decide:
            "the Confluent API reads the default group; register the schemas there.";
        "apicurio.registry.avro.encoding", "BINARY", "" .. "", Decide: "walpost writes Avro's binary encoding.";
        "apicurio*auth.username", "", "" .. "", Same: "becomes `username`.";
        "apicurio*auth.password", "", "" .. "", Same: "becomes `password`, as a reference.";
        "apicurio*auth.client.id", "", "" .. "", Same: "becomes `client_id`.";
        "apicurio*auth.client.secret", "", "" .. "", Same: "becomes `client_secret`, as a reference.";
        "apicurio*auth.client.scope", "", "" .. "", Same: "becomes `scope`.";
        "apicurio*auth.service.token.endpoint", "", "" .. "", Same: "becomes `token_url`.";
        "apicurio*auth.*", "", "" .. "", Cannot: "give the whole address of the token endpoint as `token_url`.";
        "apicurio.registry.*.truststore.*", "", "" .. "", Same: "the store becomes `ca_file`, a PEM file.";
        "apicurio.registry.*.keystore.*", "", "" .. "", Same:
            "the store becomes `certificate_file` and `key_file`, which are PEM files.";
        "apicurio.registry.tls.*", "", "" .. "", Cannot: "the registry client has only `ca_file` to change its trust.";
        "apicurio.registry.proxy.*", "", "" .. "", Cannot: "the registry client uses no proxy.";
        "*", "", "" .. "", Needless: "walpost encodes with the registered schema, and manages its own cache.";
    },
};

pub(crate) const CLOUDEVENTS: Group = Group {
    title: "Debezium's CloudEventsConverter",
    prefix: "value.converter.",
    about: "As the value converter, it becomes [`[outbox.cloudevents]`](contracts.md#publish-cloudevents) in \
            structured mode. The column of the `type` header becomes `type_column`.\n\n\
            - walpost needs no `HeaderFrom$Value` before the router, so records lose the headers `source`, `op` and \
            `transaction`. They gain `content-type`.\n\
            - `data` is the payload's JSON text, including its nulls. The importer omits `table.expand.json.payload`, \
            except for an envelope.\n\
            - `time` is the record's timestamp, which is the commit time unless `table.field.event.timestamp` is set.",
    entries: entries! {
        "metadata.source", "value,id:generate,type:generate", "" .. "", Decide:
            "walpost takes `id` and `type` from the row, as the converter does only with `header`.";
        "json.schemas.enable", "true", "" .. "", Decide:
            "unless it is false, the converter wraps `data` in `schema` and `payload`. walpost writes the payload \
             directly under `data`.";
        "extension.attributes.enable", "true", "" .. "", Better: "walpost adds no `iodebezium` attributes.";
        "serializer.type", "json", "" .. "", Decide:
            "structured mode writes JSON; for Avro, use binary mode and add [outbox.registry].";
        "data.serializer.type", "json", "" .. "", Decide:
            "structured mode writes JSON; for Avro, use binary mode and add [outbox.registry].";
        "opentelemetry.tracing.attributes.enable", "false", "" .. "", Decide:
            "`traceparent` is a header of the record, and not an attribute; set `trace_column` in [[outbox]].";
        "*", "", "" .. "", Needless: "walpost writes CloudEvents without a Connect schema.";
    },
};
