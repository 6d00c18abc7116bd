//! Tables of property names: producer properties, aliases, consumer-only properties, and those of Kafka's Java client.
//!
//! librdkafka itself validates names and values. These tables only improve the error messages, so a property that a
//! later librdkafka adds works without a change here.

use super::token_source;

/// The producer properties that librdkafka handles, without their aliases.
pub(crate) const PRODUCER: &[&str] = &[
    "acks",
    "allow.auto.create.topics",
    "api.version.fallback.ms",
    "api.version.request",
    "api.version.request.timeout.ms",
    "batch.num.messages",
    "batch.size",
    "bootstrap.servers",
    "broker.address.family",
    "broker.address.ttl",
    "broker.version.fallback",
    "client.dns.lookup",
    "client.id",
    "client.rack",
    "compression.level",
    "compression.type",
    "connections.max.idle.ms",
    "debug",
    "delivery.report.only.error",
    "delivery.timeout.ms",
    "enable.gapless.guarantee",
    "enable.idempotence",
    "enable.metrics.push",
    "enable.random.seed",
    "enable.sasl.oauthbearer.unsecure.jwt",
    "enable.ssl.certificate.verification",
    "linger.ms",
    "log.connection.close",
    "log.thread.name",
    "max.in.flight.requests.per.connection",
    "message.copy.max.bytes",
    "message.max.bytes",
    "metadata.max.age.ms",
    "metadata.recovery.rebootstrap.trigger.ms",
    "metadata.recovery.strategy",
    "partitioner",
    "plugin.library.paths",
    "queue.buffering.backpressure.threshold",
    "queue.buffering.max.kbytes",
    "queue.buffering.max.messages",
    "queuing.strategy",
    "receive.message.max.bytes",
    "reconnect.backoff.max.ms",
    "reconnect.backoff.ms",
    "request.timeout.ms",
    "retries",
    "retry.backoff.max.ms",
    "retry.backoff.ms",
    "sasl.kerberos.keytab",
    "sasl.kerberos.kinit.cmd",
    "sasl.kerberos.min.time.before.relogin",
    "sasl.kerberos.principal",
    "sasl.kerberos.service.name",
    "sasl.mechanism",
    "sasl.oauthbearer.config",
    "sasl.password",
    "sasl.username",
    "security.protocol",
    "socket.connection.setup.timeout.ms",
    "socket.keepalive.enable",
    "socket.max.fails",
    "socket.nagle.disable",
    "socket.receive.buffer.bytes",
    "socket.send.buffer.bytes",
    "socket.timeout.ms",
    "ssl.ca.location",
    "ssl.ca.pem",
    "ssl.certificate.location",
    "ssl.certificate.pem",
    "ssl.cipher.suites",
    "ssl.crl.location",
    "ssl.curves.list",
    "ssl.endpoint.identification.algorithm",
    "ssl.engine.id",
    "ssl.engine.location",
    "ssl.key.location",
    "ssl.key.password",
    "ssl.key.pem",
    "ssl.keystore.location",
    "ssl.keystore.password",
    "ssl.providers",
    "ssl.sigalgs.list",
    "sticky.partitioning.linger.ms",
    "topic.blacklist",
    "topic.metadata.propagation.max.ms",
    "topic.metadata.refresh.fast.interval.ms",
    "topic.metadata.refresh.interval.ms",
    "topic.metadata.refresh.sparse",
    "transaction.timeout.ms",
    "transactional.id",
];

/// librdkafka's aliases, each with the canonical name that this crate uses.
const ALIASES: &[(&str, &str)] = &[
    ("compression.codec", "compression.type"),
    ("max.in.flight", "max.in.flight.requests.per.connection"),
    ("message.send.max.retries", "retries"),
    ("message.timeout.ms", "delivery.timeout.ms"),
    ("metadata.broker.list", "bootstrap.servers"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("request.required.acks", "acks"),
    ("sasl.mechanisms", "sasl.mechanism"),
    ("sasl.oauthbearer.client.credentials.client.id", "sasl.oauthbearer.client.id"),
    ("sasl.oauthbearer.client.credentials.client.secret", "sasl.oauthbearer.client.secret"),
];

/// Consumer-only properties. librdkafka would accept them for a producer and ignore them.
pub(crate) const CONSUMER: &[&str] = &[
    "auto.commit.enable",
    "auto.commit.interval.ms",
    "auto.offset.reset",
    "check.crcs",
    "consume.callback.max.messages",
    "coordinator.query.interval.ms",
    "enable.auto.commit",
    "enable.auto.offset.store",
    "enable.partition.eof",
    "fetch.error.backoff.ms",
    "fetch.max.bytes",
    "fetch.message.max.bytes",
    "fetch.min.bytes",
    "fetch.queue.backoff.ms",
    "fetch.wait.max.ms",
    "group.id",
    "group.instance.id",
    "group.protocol",
    "group.protocol.type",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "isolation.level",
    "max.partition.fetch.bytes",
    "max.poll.interval.ms",
    "offset.store.method",
    "offset.store.path",
    "offset.store.sync.interval.ms",
    "partition.assignment.strategy",
    "queued.max.messages.kbytes",
    "queued.min.messages",
    "session.timeout.ms",
];

/// Properties that walpost sets itself, or whose value is a pointer.
const RESERVED: &[&str] = &[
    "default_topic_conf",
    "enabled_events",
    "interceptors",
    "log.queue",
    "log_level",
    "msg_order_cmp",
    "opaque",
    "produce.offset.report",
    "ssl_ca",
    "ssl_certificate",
    "ssl_engine_callback_data",
    "ssl_key",
    "statistics.interval.ms",
];

/// Properties of Kafka's Java client, and what to do here instead.
const JAVA: &[(&str, &str)] = &[
    ("buffer.memory", "remove it, because walpost sizes the queue from its own in-flight limits"),
    ("interceptor.classes", "remove it, because walpost cannot load Java classes"),
    ("key.serializer", "remove it, because walpost sends bytes unchanged"),
    ("max.block.ms", "remove it, because walpost never blocks on a full queue"),
    ("max.request.size", "set message.max.bytes instead"),
    ("partitioner.class", "set partitioner instead (the default, murmur2_random, hashes keys like the Java client)"),
    ("partitioner.ignore.keys", "set partitioner = \"random\" instead"),
    (
        "sasl.jaas.config",
        "set sasl.username and sasl.password instead, or the sasl.oauthbearer.* or sasl.kerberos.* properties",
    ),
    ("sasl.login.callback.handler.class", "remove it, because walpost cannot load Java classes"),
    (
        "ssl.keystore.type",
        "remove it, because ssl.keystore.location takes PKCS#12 and ssl.certificate.location takes PEM",
    ),
    ("ssl.truststore.certificates", "set ssl.ca.pem instead"),
    ("ssl.truststore.location", "set ssl.ca.location to a PEM file instead"),
    ("ssl.truststore.password", "remove it, because ssl.ca.location takes a PEM file, which needs no password"),
    ("ssl.truststore.type", "remove it, because ssl.ca.location takes a PEM file"),
    ("value.serializer", "remove it, because walpost sends bytes unchanged"),
];

/// Returns the canonical name of a property that may be an alias.
pub(crate) fn canonical(name: &str) -> &str {
    ALIASES.iter().find(|(alias, _)| *alias == name).map_or(name, |(_, canonical)| canonical)
}

/// Whether only walpost itself may set this property.
pub(crate) fn is_reserved(name: &str) -> bool {
    RESERVED.contains(&name) || name.ends_with("_cb") || name.starts_with("test.") || name.starts_with("internal.")
}

/// Returns the advice for a property of Kafka's Java client, or `None` for any other name.
pub(crate) fn java_advice(name: &str) -> Option<&'static str> {
    JAVA.iter().find(|(java, _)| *java == name).map(|(_, instead)| *instead)
}

/// Whether this property controls how to connect to brokers, and so applies to every kind of client.
pub(crate) fn is_connection_property(name: &str) -> bool {
    const PREFIXES: &[&str] = &[
        "bootstrap.",
        "security.",
        "sasl.",
        "ssl.",
        "enable.ssl.",
        "enable.sasl.",
        "socket.",
        "reconnect.",
        "broker.",
        "client.",
    ];
    PREFIXES.iter().any(|prefix| name.starts_with(prefix))
}

/// Whether the value of this property must never be shown.
pub(crate) fn is_secret(name: &str) -> bool {
    const SECRET: &[&str] = &[
        "sasl.jaas.config",
        "sasl.oauthbearer.client.credentials.client.secret",
        "sasl.oauthbearer.config",
        "sasl.oauthbearer.extensions",
        "sasl.oauthbearer.token.command",
    ];
    // Match unknown names too, because a password under a mistyped name is still a password.
    SECRET.contains(&name)
        || name.contains("passw")
        || name.contains("passphrase")
        || name.contains("secret")
        || name.contains("key.pem")
}

/// Returns the properties that walpost defines, and librdkafka does not get.
fn own() -> impl Iterator<Item = &'static str> {
    token_source::PROPERTIES.iter().copied().chain([super::max_clients::PROPERTY])
}

pub(super) fn is_own(name: &str) -> bool {
    own().any(|own| own == name)
}

/// Returns the most similar producer property, if one is close enough to suggest.
pub(crate) fn nearest(name: &str) -> Option<&'static str> {
    walpost_core::util::nearest::nearest(name, PRODUCER.iter().copied().chain(own()))
}

#[cfg(test)]
mod tests {
    use rdkafka::config::ClientConfig;
    use rdkafka::error::KafkaError;
    use rdkafka::types::RDKafkaConfRes;

    use super::*;

    #[test]
    fn librdkafka_knows_every_listed_name() {
        let is_known = |name: &str| {
            let mut config = ClientConfig::new();
            config.set(name, "no such value");
            let refused = config.create_native_config().err();
            !matches!(refused, Some(KafkaError::ClientConfig(RDKafkaConfRes::RD_KAFKA_CONF_UNKNOWN, ..)))
        };
        for name in PRODUCER.iter().chain(CONSUMER).chain(ALIASES.iter().map(|(alias, _)| alias)) {
            assert!(is_known(name), "{name}");
        }
        assert!(!is_known("frobnicate"));
        for (alias, canonical) in ALIASES {
            assert!(
                PRODUCER.contains(canonical) || token_source::PROPERTIES.contains(canonical),
                "{alias} stands for {canonical}"
            );
        }
    }

    #[test]
    fn recognizes_connection_properties() {
        for name in ["bootstrap.servers", "sasl.password", "ssl.ca.location", "client.id", "security.protocol"] {
            assert!(is_connection_property(name), "{name}");
        }
        for name in ["acks", "linger.ms", "compression.type", "partitioner", "message.max.bytes"] {
            assert!(!is_connection_property(name), "{name}");
        }
    }

    #[test]
    fn suggests_nearest_name_for_a_typo() {
        for (typed, meant) in [
            ("bootstrap.server", Some("bootstrap.servers")),
            ("lingerms", Some("linger.ms")),
            ("sasl.user", Some("sasl.username")),
            ("compresion.type", Some("compression.type")),
            ("SASL.PASSWORD", Some("sasl.password")),
            ("frobnicate", None),
            ("", None),
        ] {
            assert_eq!(nearest(typed), meant, "{typed}");
        }
    }

    #[test]
    fn recognizes_secret_properties() {
        for secret in [
            "sasl.password",
            "ssl.key.password",
            "ssl.keystore.password",
            "ssl.key.pem",
            "sasl.oauthbearer.client.secret",
            "sasl.oauthbearer.assertion.private.key.pem",
            "sasl.oauthbearer.assertion.private.key.passphrase",
            "sasl.jaas.config",
            "sasl.pasword.passwd",
        ] {
            assert!(is_secret(secret), "{secret}");
        }
        for open in ["bootstrap.servers", "sasl.username", "ssl.key.location", "ssl.certificate.pem"] {
            assert!(!is_secret(open), "{open}");
        }
    }
}
