//! Publishes each record to a RabbitMQ exchange over AMQP 0-9-1, as a persistent and mandatory message with a confirm.

#[cfg(feature = "transport")]
mod transport;

use walpost_sink::{DebeziumSink, Key, Kind, LOGIN_KEYS, PARTITIONS_KEY, TIMEOUT_KEY, TLS_KEYS, TakeOption, ValueType};

/// The destination `rabbitmq`.
pub const KIND: Kind = Kind {
    name: "rabbitmq",
    display_name: "RabbitMQ",
    header: "[sink.rabbitmq]",
    doc: &["The broker of the `rabbitmq` sink. See [RabbitMQ](rabbitmq.md)."],
    key_groups: &[KEYS, LOGIN_KEYS, TLS_KEYS],
    messaging_system: "rabbitmq",
    has_reader: false,
    has_deduplication_id: true,
    recommended_keys: &[],
    debezium: DebeziumSink {
        name: "rabbitmq",
        keys: &[("connection.username", "username"), ("connection.password", "password"), ("ackTimeout", "timeout_ms")],
        derive: from_debezium,
        only: &[("deliveryMode", "2"), ("autoCreateRoutingKey", "false")],
        differences: "walpost holds an event that no queue is bound for, which Debezium Server drops. It keeps the \
                      order of each key, but not the order across keys. It adds message_id and walpost- headers, and \
                      sends a tombstone as an empty body. See `walpost man --read rabbitmq`.",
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
        samples: [r#""amqps://rabbitmq.example.com/shop""#, r#"["amqp://one", "amqp://two"]"#],
        doc: &[
            "The broker, as `amqp://` or `amqps://`, or a list of the nodes of one cluster. Required. The path is the",
            "virtual host, by default `/`.",
        ],
    },
    Key {
        name: "exchange",
        value: ValueType::Text,
        is_required: true,
        samples: [r#""events""#, r#""{topic}""#],
        doc: &[
            "The exchange, which must exist. Required. `{topic}` stands for the record's topic. The empty string is",
            "the default exchange, for which the routing key names a queue.",
        ],
    },
    Key {
        name: "routing_key",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""{topic}.{key}""#, r#""""#],
        doc: &["The routing key, by default `{topic}`. It also takes `{key}`, `{type}` and `{partition}`."],
    },
    PARTITIONS_KEY,
    Key {
        name: "content_type",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""application/x-protobuf""#, r#""text/plain""#],
        doc: &["The content type of a record without a `content-type` header, by default `application/json`."],
    },
    Key {
        name: "management_url",
        value: ValueType::Url,
        is_required: false,
        samples: [r#""https://rabbitmq.example.com:15671""#, r#""https://other/rabbitmq""#],
        doc: &[
            "The management plugin, from which walpost reads bindings and queues to warn of unsafe settings. The",
            "user needs the tag `management`.",
        ],
    },
    TIMEOUT_KEY,
];

fn from_debezium(key: &str, take: TakeOption<'_>) -> Option<String> {
    let is_true = |value: Option<String>| value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    match key {
        "url" => take("connection.uri").or_else(|| {
            let scheme = if is_true(take("connection.ssl.enabled")) { "amqps" } else { "amqp" };
            let host = take("connection.host")?;
            let port = take("connection.port").map(|port| format!(":{port}")).unwrap_or_default();
            let virtual_host = take("connection.virtual.host").unwrap_or_default();
            Some(format!("{scheme}://{host}{port}/{virtual_host}"))
        }),
        "exchange" => take("exchange").filter(|name| !name.is_empty()).or_else(|| Some("{topic}".to_owned())),
        "routing_key" => Some(match take("routingKey.source").as_deref() {
            _ if is_true(take("routingKeyFromTopicName")) => "{topic}".to_owned(),
            Some("topic") => "{topic}".to_owned(),
            Some("key") => "{key}".to_owned(),
            _ => take("routingKey").unwrap_or_default(),
        }),
        _ => None,
    }
}
