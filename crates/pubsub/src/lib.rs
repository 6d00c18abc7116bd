//! Publishes each record to the Pub/Sub topic of the same name, with its key as the ordering key.

#[cfg(feature = "transport")]
mod transport;

use walpost_sink::{DebeziumSink, EXEMPT_KEY, Key, Kind, PROXY_KEY, TIMEOUT_KEY, TLS_KEYS, TakeOption, ValueType};

/// The destination `pubsub`.
pub const KIND: Kind = Kind {
    name: "pubsub",
    display_name: "Pub/Sub",
    header: "[sink.pubsub]",
    doc: &["The project of the `pubsub` sink. See [Google Pub/Sub](pubsub.md)."],
    key_groups: &[KEYS, TLS_KEYS],
    messaging_system: "gcp_pubsub",
    has_reader: false,
    has_deduplication_id: false,
    recommended_keys: &["region"],
    debezium: DebeziumSink {
        name: "pubsub",
        keys: &[("project.id", "project"), ("region", "region")],
        derive: endpoint_from_debezium,
        only: &[],
        differences: "walpost publishes to Pub/Sub too, with two differences: events without a key have no order, and \
                      tombstones are not dropped. Check that your subscribers accept both.",
    },
    #[cfg(feature = "transport")]
    build: Some(transport::build),
    #[cfg(not(feature = "transport"))]
    build: None,
};

const KEYS: &[Key] = &[
    Key {
        name: "project",
        value: ValueType::Text,
        is_required: true,
        samples: [r#""shop-production""#, r#""shop-staging""#],
        doc: &["The ID of the Google Cloud project that has the topics. Required."],
    },
    Key {
        name: "region",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""europe-west1""#, r#""us-central1""#],
        doc: &[
            "The region to publish in. Pub/Sub keeps the order of a key only within one region, so it is required",
            "unless `endpoint` or `PUBSUB_EMULATOR_HOST` is set.",
        ],
    },
    Key {
        name: "credentials_file",
        value: ValueType::File,
        is_required: false,
        samples: [r#""/run/secrets/google.json""#, r#""/run/secrets/other""#],
        doc: &["A JSON file with [Google's credentials](google.md), in place of Application Default Credentials."],
    },
    Key {
        name: "endpoint",
        value: ValueType::Url,
        is_required: false,
        samples: [r#""https://pubsub.europe-west1.rep.googleapis.com""#, r#""http://127.0.0.1:8085""#],
        doc: &[
            "Another server for the requests, such as a private endpoint. It takes precedence over \
             `PUBSUB_EMULATOR_HOST`",
            "and `region`. A URL with `http://` is an emulator, and gets no token.",
        ],
    },
    Key {
        name: "concurrency",
        value: ValueType::Number { default: 384, max: 1000 },
        is_required: false,
        samples: ["256", "16"],
        doc: &["The most requests at one time, from 1 to 1000. Timeouts and throttling lower their number."],
    },
    EXEMPT_KEY,
    PROXY_KEY,
    TIMEOUT_KEY,
];

/// Debezium Server uses neither TLS nor a login for its `address`.
fn endpoint_from_debezium(key: &str, take: TakeOption<'_>) -> Option<String> {
    if key != "endpoint" {
        return None;
    }
    take("address").map(|address| format!("http://{address}"))
}
