//! Appends each record to a Redis stream, and waits until the entry is on disk and on the replicas.

#[cfg(feature = "transport")]
mod transport;

use walpost_sink::{DebeziumSink, Key, Kind, LOGIN_KEYS, PARTITIONS_KEY, TIMEOUT_KEY, TLS_KEYS, TakeOption, ValueType};

/// The destination `redis`.
pub const KIND: Kind = Kind {
    name: "redis",
    display_name: "Redis",
    header: "[sink.redis]",
    doc: &["The server of the `redis` sink. See [Redis Streams](redis.md)."],
    key_groups: &[KEYS, LOGIN_KEYS, TLS_KEYS],
    messaging_system: "redis",
    has_reader: true,
    has_deduplication_id: true,
    recommended_keys: &[],
    debezium: DebeziumSink {
        name: "redis",
        keys: &[("user", "username"), ("password", "password")],
        derive: from_debezium,
        only: &[("message.format", "extended")],
        differences: "walpost writes the fields id, topic, key, value and header:NAME, whereas Debezium Server by \
                      default writes one field whose name is the key. A null key or value has no field. walpost waits \
                      for fsync, and keeps the order of each key, but not the order across keys. See `walpost man \
                      --read redis`.",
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
        samples: [r#""rediss://redis.example.com""#, r#"["redis://one/3", "redis://two/3"]"#],
        doc: &[
            "The server, as `redis://` or `rediss://`. Required. The path is the database's number. For a failover,",
            "list the primary and its replicas, or several nodes of a cluster.",
        ],
    },
    Key {
        name: "stream",
        value: ValueType::Text,
        is_required: false,
        samples: [r#""shop:{topic}""#, r#""events""#],
        doc: &["The stream's name, by default `{topic}`. It also takes `{partition}`."],
    },
    PARTITIONS_KEY,
    Key {
        name: "fields",
        value: ValueType::Section,
        is_required: false,
        samples: [r#"{ outbox_id = "id", type = "header:eventType", payload = "value" }"#, r#"{ data = "value" }"#],
        doc: &[
            "The fields of each entry, in this order. Each has its own name, and takes `id`, `topic`, `key`, `value` or",
            "`header:NAME`. One must take `value`. By default, an entry has all of those, under those names.",
        ],
    },
    Key {
        name: "max_age_ms",
        value: ValueType::Millis { default: 0, max: 315_360_000_000 },
        is_required: false,
        samples: ["604800000", "86400000"],
        doc: &["Each append removes the stream's entries that are older than this, even unread ones. 0 keeps all."],
    },
    Key {
        name: "max_length",
        value: ValueType::Number { default: 0, max: 1_000_000_000_000 },
        is_required: false,
        samples: ["1000000", "100000"],
        doc: &["Each append removes the stream's oldest entries beyond this number, even unread ones. 0 keeps all."],
    },
    Key {
        name: "replicas",
        value: ValueType::OptionalNumber { max: 100 },
        is_required: false,
        samples: ["1", "2"],
        doc: &[
            "How many replicas must have an event before it counts as delivered. By default, the relay waits for all",
            "that are online, and for 30 seconds for one that has vanished. With 0, a failover can lose events.",
        ],
    },
    Key {
        name: "fsync",
        value: ValueType::Flag { default: true },
        is_required: false,
        samples: ["false", "true"],
        doc: &[
            "Whether an event must be in the append-only files of the primary, and of the replicas if `replicas` is \
             set.",
            "It needs Redis 7.2. Turn it off only for a service without such files.",
        ],
    },
    TIMEOUT_KEY,
];

fn from_debezium(key: &str, take: TakeOption<'_>) -> Option<String> {
    let is_true = |value: Option<String>| value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    match key {
        "url" => {
            // The relay detects a cluster by itself.
            take("cluster.enabled");
            let scheme = if is_true(take("ssl.enabled")) { "rediss" } else { "redis" };
            let database = take("db.index").unwrap_or_default();
            let url = |address: &str| match address.trim() {
                url if url.contains("://") && database.is_empty() => url.to_owned(),
                url if url.contains("://") => format!("{}/{database}", url.trim_end_matches('/')),
                address => format!("{scheme}://{address}/{database}"),
            };
            Some(take("address")?.split(',').map(url).collect::<Vec<_>>().join(","))
        }
        "replicas" => is_true(take("wait.enabled")).then(|| "1".to_owned()),
        _ => None,
    }
}
