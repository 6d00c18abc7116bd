//! Posts each record to an HTTP endpoint, signed by [Standard Webhooks](https://www.standardwebhooks.com).

#[cfg(feature = "transport")]
mod transport;

use walpost_sink::{DebeziumSink, Key, Kind, PARTITIONS_KEY, PROXY_KEY, TLS_KEYS, ValueType};

/// The destination `webhook`.
pub const KIND: Kind = Kind {
    name: "webhook",
    display_name: "the webhook",
    header: "[sink.webhook]",
    doc: &["The HTTP endpoint of the `webhook` sink. See [Webhooks](webhooks.md)."],
    key_groups: &[KEYS, TLS_KEYS],
    messaging_system: "webhook",
    has_reader: false,
    has_deduplication_id: true,
    recommended_keys: &[],
    debezium: DebeziumSink {
        name: "http",
        keys: &[("url", "url"), ("timeout.ms", "timeout_ms"), ("authentication.webhook.secret", "secret")],
        derive: |_, _| None,
        only: &[("authentication.type", "standard-webhooks")],
        differences: "walpost sends headers under their own names, without X-DEBEZIUM- and base64. It posts each event \
                      alone, several keys at a time, and a tombstone as an empty body. The converters above still \
                      apply to the body, the key and each header. See `walpost man --read webhooks`.",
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
            "Where to post. Required. `{topic}`, `{key}`, `{type}` and `{partition}` in its path or query stand for \
             the",
            "escaped values of the record. A user and password in it are sent as basic authentication.",
        ],
    },
    PARTITIONS_KEY,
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
        name: "token_command",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""gcloud auth print-identity-token""#, r#""other""#],
        doc: &["A shell command that prints such a token. See [Log in](webhooks.md#log-in)."],
    },
    Key {
        name: "token_url",
        value: ValueType::Url,
        is_required: false,
        samples: [r#""https://login.example.com/token""#, r#""https://other/token""#],
        doc: &["An OAuth 2.0 endpoint that issues such tokens. It needs `client_id` and `client_secret`."],
    },
    Key {
        name: "client_id",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""walpost""#, r#""other""#],
        doc: &["The client's ID for `token_url`."],
    },
    Key {
        name: "client_secret",
        value: ValueType::Secret,
        is_required: false,
        samples: [r#""${file:/run/secrets/sink}""#, r#""other""#],
        doc: &["The client's secret for `token_url`."],
    },
    Key {
        name: "scope",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""events.write""#, r#""other""#],
        doc: &["The scope to request from `token_url`."],
    },
    Key {
        name: "audience",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""https://api.example.com""#, r#""other""#],
        doc: &["The audience to request from `token_url`, which Auth0 and some other providers need."],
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
        doc: &["The most requests at one time, from 1 to 1000. Timeouts and throttling lower their number."],
    },
    Key {
        name: "timeout_ms",
        value: ValueType::Millis { default: 30_000, max: 600_000 },
        is_required: false,
        samples: ["5000", "30000"],
        doc: &["How long to wait for a response before a request is retried."],
    },
    Key {
        name: "http2",
        value: ValueType::Flag { default: false },
        is_required: false,
        samples: ["true", "false"],
        doc: &["Whether to use only HTTP/2, with or without TLS, instead of HTTP/1.1."],
    },
    PROXY_KEY,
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
