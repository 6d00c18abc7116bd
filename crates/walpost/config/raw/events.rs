//! The keys for contracts, the schema registry, CloudEvents and redaction.

use toml::de::DeTable;

use super::{Key, Section, header_place, key_name};
use crate::config::field::Field;
use crate::config::finding::Place;
use crate::config::reader::TomlReader;
use crate::config::value::{Text, Value, choice};

choice! {
    /// What happens to an event that has no contract.
    pub(in crate::config) enum OnMissingContract ("`\"dead_letter\"` or `\"publish\"`") {
        DeadLetter = "dead_letter",
        Publish = "publish",
    }
}

section! {
    /// Validates each payload of the `[[outbox]]` above against a JSON Schema. See `docs/contracts.md`.
    "[outbox.contract]" Contract {
        /// Required. The directory of the schemas, which are named `TYPE.vVERSION.json`. The relay reads it at startup.
        directory: Option<Text> = None, "\"examples/contracts\"" | "\"tests/fixtures/contracts/other\"";
        /// The column that holds an event's schema version. Defaults to the router's
        /// `table.field.event.schema.version`, then to `schema_version` if the table has it. NULL means version 1.
        version_column: Option<Text> = None, "\"event_version\"" | "\"version\"";
        /// What happens to an event whose type and version have no schema.
        on_missing_schema: OnMissingContract = OnMissingContract::DeadLetter, "\"publish\"" | "\"dead_letter\"";
    }
}

choice! {
    /// How a subject is named.
    pub(in crate::config) enum Subject ("`\"topic\"`, `\"record\"` or `\"topic_record\"`") {
        Topic = "topic",
        Record = "record",
        TopicRecord = "topic_record",
    }
}

choice! {
    /// What happens to an event whose subject is not registered.
    pub(in crate::config) enum OnMissingSubject ("`\"hold\"` or `\"dead_letter\"`") {
        Hold = "hold",
        DeadLetter = "dead_letter",
    }
}

section! {
    /// Encodes each JSON payload of the `[[outbox]]` above with a schema from a Confluent-compatible registry. See
    /// `docs/contracts.md`.
    "[outbox.registry]" Registry {
        /// Required. The base URL of the registry's Confluent API.
        url: Option<Text> = None, "\"https://registry:8081\"" | "\"http://apicurio:8080/apis/ccompat/v7\"";
        /// The subject's name: `<topic>-value`, `<record_name>` or `<topic>-<record_name>`.
        subject: Subject = Subject::Topic, "\"topic_record\"" | "\"topic\"";
        /// The record's full name, in which `{type}` stands for the event's type. It also selects a Protobuf message.
        record_name: Text = Text::from("{type}"), "\"com.shop.{type}\"" | "\"{type}\"";
        /// The version to use in every subject. Defaults to the latest.
        version: Option<u64> = None, "3" | "1";
        /// What happens to an event whose subject or version is not registered. `hold` stops the stream until it is.
        on_missing_schema: OnMissingSubject = OnMissingSubject::Hold, "\"dead_letter\"" | "\"hold\"";
        /// The user name or API key for basic authentication.
        username: Option<Text> = None, "\"walpost\"" | "\"other\"";
        /// The password for basic authentication. Keep it out of this file with `${file:/path}` or `${VARIABLE}`.
        password: Option<Text> = None, "\"${file:/run/secrets/registry}\"" | "\"other\"";
        /// A bearer token, instead of `username` and `password`.
        token: Option<Text> = None, "\"${file:/run/secrets/registry}\"" | "\"other\"";
        /// An OAuth 2.0 token endpoint, instead of a fixed `token`. walpost uses the client credentials grant, and renews
        /// the token before it expires.
        token_url: Option<Text> = None, "\"https://login.example.com/token\"" | "\"https://other.example.com/token\"";
        /// The client's ID at `token_url`.
        client_id: Option<Text> = None, "\"walpost\"" | "\"other\"";
        /// The client's secret at `token_url`. Keep it out of this file with `${file:/path}` or `${VARIABLE}`.
        client_secret: Option<Text> = None, "\"${file:/run/secrets/registry}\"" | "\"other\"";
        /// The scope to request from `token_url`.
        scope: Option<Text> = None, "\"schema_registry\"" | "\"other\"";
        /// The audience to request from `token_url`.
        audience: Option<Text> = None, "\"registry\"" | "\"other\"";
        /// For a token at Confluent Cloud, the registry's cluster ID. It is sent as the header `target-sr-cluster`.
        logical_cluster: Option<Text> = None, "\"lsrc-123abc\"" | "\"lsrc-other\"";
        /// For a token at Confluent Cloud, the identity pool. It is sent as the header `Confluent-Identity-Pool-Id`.
        identity_pool_id: Option<Text> = None, "\"pool-a1b2\"" | "\"pool-other\"";
        /// A PEM file with the CA certificates that verify an `https` registry or `token_url`.
        ca_file: Option<Text> = None, "\"/etc/walpost/ca.pem\"" | "\"/etc/walpost/other-ca.pem\"";
        /// A PEM file with the client certificate for mutual TLS.
        certificate_file: Option<Text> = None, "\"/etc/walpost/client.pem\"" | "\"/etc/walpost/other.pem\"";
        /// A PEM file with the unencrypted key of `certificate_file`.
        key_file: Option<Text> = None, "\"/etc/walpost/client.key\"" | "\"/etc/walpost/other.key\"";
    }
}

choice! {
    /// A content mode of the Kafka binding.
    pub(in crate::config) enum ContentMode ("`\"binary\"` or `\"structured\"`") {
        Binary = "binary",
        Structured = "structured",
    }
}

section! {
    /// Publishes each event of the `[[outbox]]` above as a CloudEvent. See `docs/contracts.md`.
    "[outbox.cloudevents]" CloudEvents {
        /// `binary` puts the attributes in headers. `structured` wraps them and the payload in one JSON object.
        mode: ContentMode = ContentMode::Binary, "\"structured\"" | "\"binary\"";
        /// The `source` attribute, a URI reference. Defaults to `/debezium/postgresql/<topic.prefix>` if
        /// `topic.prefix` is set, and otherwise to `/walpost/<relay name>`.
        source: Option<Text> = None, "\"/shop/orders\"" | "\"urn:shop\"";
    }
}

choice! {
    /// What a redaction rule does.
    pub(in crate::config) enum Action ("`\"drop\"`, `\"mask\"`, `\"hash\"` or `\"encrypt\"`") {
        Drop = "drop",
        Mask = "mask",
        Hash = "hash",
        Encrypt = "encrypt",
    }
}

section! {
    /// A rule that redacts a part of each event of the `[[outbox]]` above. Repeat the section for each rule. See
    /// `docs/personal-data.md`.
    "[[outbox.redact]]" Redact {
        /// A JSON path in the payload. Exactly one of `path` and `header` is required.
        path: Option<Text> = None, "\"$.customer.email\"" | "\"$..email\"";
        /// The name of a header.
        header: Option<Text> = None, "\"client_ip\"" | "\"user\"";
        /// Required. What happens to the value. `hash` and `encrypt` need a key under `[redaction]`.
        action: Option<Action> = None, "\"mask\"" | "\"drop\"";
    }
}

section! {
    /// The keys of the redaction rules. Each file holds 32 bytes as base64 or hex, and is read at startup.
    "[redaction]" Redaction {
        /// The key for `encrypt`. The file's name without `.key` is the key ID that records carry.
        encryption_key_file: Option<Text> = None,
            "\"/run/secrets/keys/2026-12.key\"" | "\"/run/secrets/keys/2027-01.key\"";
        /// The key for `hash`. It must differ from every encryption key.
        hash_key_file: Option<Text> = None, "\"/run/secrets/hash.key\"" | "\"/run/secrets/keys/2027-01.key\"";
    }
}

/// The sections below one `[[outbox]]` that define its pipeline.
pub(in crate::config) struct Steps {
    pub(in crate::config) contract: Option<Contract>,
    pub(in crate::config) registry: Option<Registry>,
    pub(in crate::config) cloudevents: Option<CloudEvents>,
    pub(in crate::config) redact: Vec<Redact>,
}

impl Steps {
    pub(super) const NAMES: [&'static str; 4] = ["contract", "registry", "cloudevents", "redact"];

    pub(super) fn read(outbox: &DeTable<'_>, prefix: &str, reader: &mut TomlReader<'_>) -> Self {
        macro_rules! read_section {
            ($section:ident, $name:literal) => {
                reader.section(outbox, concat!("outbox.", $name)).map(|table| {
                    let prefix = format!("{prefix}.{}", $name);
                    reader.reject_unknown(table, &prefix, &$section::names());
                    $section::read(Some(table), &prefix, header_place(outbox, $name, reader), reader)
                })
            };
        }
        let mut redact = Vec::new();
        for (index, (table, place)) in reader.sections(outbox, "outbox.redact").into_iter().enumerate() {
            let prefix = format!("{prefix}.redact[{index}]");
            reader.reject_unknown(table, &prefix, &Redact::names());
            redact.push(Redact::read(Some(table), &prefix, place, reader));
        }
        Self {
            contract: read_section!(Contract, "contract"),
            registry: read_section!(Registry, "registry"),
            cloudevents: read_section!(CloudEvents, "cloudevents"),
            redact,
        }
    }
}
