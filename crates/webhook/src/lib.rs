//! Unstable: only walpost's own crates may use this one, and any release can change it.
//!
//! Posts each record to an HTTP endpoint, signed by [Standard Webhooks](https://www.standardwebhooks.com).

#[cfg(feature = "transport")]
mod transport;

use walpost_sink::{DebeziumSink, Key, Kind, TLS_KEYS, ValueType};

/// The destination `webhook`.
pub const KIND: Kind = Kind {
    name: "webhook",
    header: "[sink.webhook]",
    doc: &["The HTTP endpoint of the `webhook` sink. See [Webhooks](webhooks.md)."],
    key_groups: &[KEYS, TLS_KEYS],
    messaging_system: "webhook",
    has_reader: false,
    debezium: DebeziumSink {
        name: "http",
        keys: &[("url", "url"), ("timeout.ms", "timeout_ms"), ("authentication.webhook.secret", "secret")],
        derive: |_, _| None,
        only: &[("authentication.type", "standard-webhooks")],
        differences: "walpost sends headers under their own names, without X-DEBEZIUM- and base64. It posts each event \
                      alone, several keys at a time, and a tombstone as an empty body. The converters above still \
                      apply to the body, the key and each header. See docs/webhooks.md.",
    },
    #[cfg(feature = "transport")]
    build: Some(transport::build),
    #[cfg(not(feature = "transport"))]
    build: None,
};

const KEYS: &[Key] = &[
    Key {
        name: "url",
        value: ValueType::Url,
        is_required: true,
        samples: [r#""https://example.com/events/{topic}""#, r#""https://example.com/""#],
        doc: &[
            "Where to post. Required. `{topic}` and `{key}` in its path or query stand for the escaped values of the",
            "record. A user and password in it are sent as basic authentication.",
        ],
    },
    Key {
        name: "secret",
        value: ValueType::Secrets,
        is_required: false,
        samples: [r#""${file:/run/secrets/webhook}""#, r#""whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw""#],
        doc: &[
            "Signs each request: `whsec_` followed by 24 to 64 random bytes in base64. For a rotation, give a list,",
            "or a file with one secret on each line. Without it, requests are not signed.",
        ],
    },
    Key {
        name: "token",
        value: ValueType::Secret,
        is_required: false,
        samples: [r#""${file:/run/secrets/http-token}""#, r#""other""#],
        doc: &["A token for the header `Authorization: Bearer`."],
    },
    Key {
        name: "headers",
        value: ValueType::Section,
        is_required: false,
        samples: [r#"{ "content-type" = "application/xml" }"#, r#"{ "x-source" = "shop" }"#],
        doc: &[
            "Headers for every request, such as an API key.",
            "A row with one of these headers becomes a dead letter, except that it may",
            "have its own `content-type`.",
        ],
    },
    Key {
        name: "concurrency",
        value: ValueType::Number { default: 64, max: 1000 },
        is_required: false,
        samples: ["16", "64"],
        doc: &["The most requests at one time, from 1 to 1000. Each uses its own connection."],
    },
    Key {
        name: "timeout_ms",
        value: ValueType::Millis { default: 30_000, max: 600_000 },
        is_required: false,
        samples: ["5000", "30000"],
        doc: &["How long to wait for a response before a request is retried."],
    },
    Key {
        name: "reject_statuses",
        value: ValueType::List,
        is_required: false,
        samples: ["[400, 404, 413, 422]", "[]"],
        doc: &[
            "The HTTP statuses that make a row a dead letter. It replaces the default,",
            "which is `[400, 413, 414, 415, 422, 431]`.",
        ],
    },
];
