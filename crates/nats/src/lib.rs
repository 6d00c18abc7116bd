//! Publishes each record to NATS JetStream, by default with its topic as the subject.

#[cfg(feature = "transport")]
mod transport;

use walpost_sink::{
    DebeziumSink, EXEMPT_KEY, Key, Kind, LOGIN_KEYS, PARTITIONS_KEY, TIMEOUT_KEY, TLS_KEYS, TakeOption, ValueType,
};

/// The destination `nats`.
pub const KIND: Kind = Kind {
    name: "nats",
    display_name: "NATS",
    header: "[sink.nats]",
    doc: &["The servers of the `nats` sink. See [NATS JetStream](nats.md)."],
    key_groups: &[KEYS, LOGIN_KEYS, TLS_KEYS],
    messaging_system: "nats",
    has_reader: true,
    has_deduplication_id: true,
    recommended_keys: &[],
    debezium: DebeziumSink {
        name: "nats-jetstream",
        keys: &[("auth.user", "username"), ("auth.password", "password"), ("async.timeout.ms", "timeout_ms")],
        derive: from_debezium,
        only: &[("create-stream", "false")],
        differences: "walpost adds the headers Nats-Msg-Id and walpost-key, and sends a tombstone as an empty message. \
                      It keeps the order of each key, but not the order across keys. A JWT and its seed go into one \
                      credentials file, and a keystore into PEM files. Create the stream yourself. See `walpost man \
                      --read nats`.",
    },
    #[cfg(feature = "transport")]
    build: Some(transport::build),
    #[cfg(not(feature = "transport"))]
    build: None,
};

const KEYS: &[Key] = &[
    Key {
        name: "url",
        value: ValueType::Urls,
        is_required: true,
        samples: [r#""tls://nats.example.com""#, r#"["nats://one", "nats://two"]"#],
        doc: &["The server, as `nats://` or `tls://`, or a list of the servers of one cluster. Required."],
    },
    Key {
        name: "subject",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""{topic}.{type}""#, r#""events""#],
        doc: &["The subject, by default `{topic}`. It also takes `{type}` and `{partition}`."],
    },
    PARTITIONS_KEY,
    Key {
        name: "token",
        value: ValueType::Secret,
        is_required: false,
        samples: [r#""${file:/run/secrets/sink}""#, r#""other""#],
        doc: &["A token, in place of a user and a password."],
    },
    Key {
        name: "credentials",
        value: ValueType::Secret,
        is_required: false,
        samples: [r#""${file:/run/secrets/sink}""#, r#""other""#],
        doc: &["The content of a `.creds` file with a user's JWT and seed, or only the seed of an NKey."],
    },
    Key {
        name: "tls_first",
        value: ValueType::Flag { default: false },
        is_required: false,
        samples: ["true", "false"],
        doc: &["Starts TLS before the server's greeting, for a server with `handshake_first` or behind a TLS proxy."],
    },
    EXEMPT_KEY,
    TIMEOUT_KEY,
];

fn from_debezium(key: &str, take: TakeOption<'_>) -> Option<String> {
    // The Java client also takes an address without a scheme.
    let with_scheme =
        |url: &str| if url.contains("://") || url.starts_with('$') { url.to_owned() } else { format!("nats://{url}") };
    match key {
        "url" => Some(take("url")?.split(',').map(str::trim).map(with_scheme).collect::<Vec<_>>().join(",")),
        // The importer replaces a secret with a variable.
        "credentials" => take("auth.jwt").or(take("auth.seed")).map(|_| String::new()),
        _ => None,
    }
}
