//! Sends each record to an Amazon SQS queue or an SNS topic, with its key as the message group.

pub mod rds;
#[cfg(feature = "transport")]
mod transport;

use walpost_sink::{DebeziumSink, EXEMPT_KEY, Key, Kind, PROXY_KEY, TIMEOUT_KEY, TLS_KEYS, TakeOption, ValueType};

/// The destination `sqs`.
pub const SQS: Kind = Kind {
    name: "sqs",
    display_name: "SQS",
    header: "[sink.sqs]",
    doc: &["The queue of the `sqs` sink. See [Amazon SQS and SNS](aws.md)."],
    key_groups: &[SQS_KEYS, SHARED_KEYS, TLS_KEYS],
    messaging_system: "aws_sqs",
    has_reader: false,
    has_deduplication_id: true,
    recommended_keys: &[],
    debezium: DebeziumSink {
        name: "sqs",
        keys: &[("queue.url", "queue_url"), ("region", "region"), ("endpoint", "endpoint"), PROFILE],
        derive: |_, _| None,
        only: &[],
        differences: "walpost makes each key a message group, so events of different keys are no longer in order. It \
                      adds attributes and a deduplication ID, and encodes a binary payload. See `walpost man --read \
                      aws`.",
    },
    #[cfg(feature = "transport")]
    build: Some(transport::build_sqs),
    #[cfg(not(feature = "transport"))]
    build: None,
};

/// The most headers that are certain to be attributes of an SNS message, beside `id`.
///
/// A message has ten. One is the topic, one may say how to read the body, and one holds the remaining headers.
pub const MAX_NAMED_HEADERS: usize = 6;

/// The destination `sns`.
pub const SNS: Kind = Kind {
    name: "sns",
    display_name: "SNS",
    header: "[sink.sns]",
    doc: &["The topic of the `sns` sink. See [Amazon SQS and SNS](aws.md)."],
    key_groups: &[SNS_KEYS, &[EXEMPT_KEY], SHARED_KEYS, TLS_KEYS],
    messaging_system: "aws.sns",
    has_reader: false,
    has_deduplication_id: true,
    recommended_keys: &[],
    debezium: DebeziumSink {
        name: "sns",
        keys: &[("endpoint", "endpoint"), PROFILE],
        derive: topic_from_debezium,
        only: &[],
        differences: "walpost takes the message group from the key, never from a header, and sets its own \
                      deduplication ID. It adds attributes, and packs those beyond ten into one. In {topic}, dots \
                      become hyphens, so a FIFO topic needs .fifo in topic_arn. See `walpost man --read aws`.",
    },
    #[cfg(feature = "transport")]
    build: Some(transport::build_sns),
    #[cfg(not(feature = "transport"))]
    build: None,
};

const PROFILE: (&str, &str) = ("credentials.profile", "profile");

const SQS_KEYS: &[Key] = &[
    Key {
        name: "queue_url",
        value: ValueType::Url,
        is_required: true,
        samples: [
            r#""https://sqs.eu-west-1.amazonaws.com/123456789012/events.fifo""#,
            r#""https://sqs.eu-west-1.amazonaws.com/123456789012/{topic}.fifo""#,
        ],
        doc: &["The queue. Required. `{topic}` in its name stands for the record's topic, with hyphens for dots."],
    },
    Key {
        name: "region",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""eu-west-1""#, r#""us-east-1""#],
        doc: &["The region, if the host in `queue_url` does not name it."],
    },
];

const SNS_KEYS: &[Key] = &[Key {
    name: "topic_arn",
    value: ValueType::Text,
    is_required: true,
    samples: [r#""arn:aws:sns:eu-west-1:123456789012:events.fifo""#, r#""arn:aws:sns:us-east-1:123456789012:{topic}""#],
    doc: &["The SNS topic. Required. `{topic}` in its name stands for the record's topic, with hyphens for dots."],
}];

const SHARED_KEYS: &[Key] = &[
    Key {
        name: "endpoint",
        value: ValueType::Url,
        is_required: false,
        samples: [r#""http://127.0.0.1:4566""#, r#""https://example.com""#],
        doc: &[
            "Another server for the requests, such as a VPC endpoint or an emulator. It takes precedence over",
            "`AWS_ENDPOINT_URL`.",
        ],
    },
    Key {
        name: "profile",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""shop""#, r#""other""#],
        doc: &["The profile to take the credentials from, in place of the AWS SDK's default chain."],
    },
    Key {
        name: "access_key_id",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""AKIAIOSFODNN7EXAMPLE""#, r#""other""#],
        doc: &["An access key, in place of the AWS SDK's default chain. It needs `secret_access_key`."],
    },
    Key {
        name: "secret_access_key",
        value: ValueType::Secret,
        is_required: false,
        samples: [r#""${file:/run/secrets/sink}""#, r#""other""#],
        doc: &["The secret of that key."],
    },
    Key {
        name: "session_token",
        value: ValueType::Secret,
        is_required: false,
        samples: [r#""${file:/run/secrets/session-token}""#, r#""other""#],
        doc: &["The session token of that key, if it is temporary."],
    },
    PROXY_KEY,
    TIMEOUT_KEY,
];

fn topic_from_debezium(key: &str, take: TakeOption<'_>) -> Option<String> {
    if key != "topic_arn" {
        return None;
    }
    // The ARN has the region too.
    take("region");
    take("topic.arn.prefix").map(|prefix| prefix + "{topic}").or_else(|| take("topic.arn"))
}
