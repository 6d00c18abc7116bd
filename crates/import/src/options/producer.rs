//! The properties of Kafka's Java producer and their librdkafka equivalents. The importer translates names that differ.

use super::{Group, entries};

pub(super) const PRODUCER: Group = Group {
    title: "Kafka producer",
    prefix: "producer.override.",
    about: "These properties have the prefix `producer.override.` in a connector, `producer.` in a worker, and \
            `debezium.sink.kafka.producer.` in Debezium Server. walpost uses librdkafka. The importer also copies \
            unlisted properties that have the same name in librdkafka.",
    entries: entries! {
        "bootstrap.servers", "", "" .. "", Same: "set in `[sink.kafka]`.";
        "client.id", "", "" .. "", Same: "set in `[sink.kafka]`.";
        "security.protocol", "PLAINTEXT", "" .. "", Same: "set in `[sink.kafka]`.";
        "sasl.mechanism", "GSSAPI", "" .. "", Same:
            "set in `[sink.kafka]`. `GSSAPI` and `AWS_MSK_IAM` need [a build that has \
             them](kafka.md).";
        "sasl.jaas.config", "", "" .. "", Same:
            "its options become `sasl.*` properties, for the PLAIN, SCRAM, OAUTHBEARER, Kerberos and IAM login \
             modules. Secrets become references.";
        "sasl.kerberos.service.name", "", "" .. "", Same: "set in `[sink.kafka]`.";
        "sasl.oauthbearer.token.endpoint.url", "", "" .. "", Same:
            "set in `[sink.kafka]`. A `file:` URL becomes `sasl.oauthbearer.token.file`.";
        "sasl.login.callback.handler.class", "", "" .. "", Cannot:
            "walpost cannot load Java classes. The handlers of Kafka, Strimzi, Amazon MSK and Google are converted.";
        "sasl.client.callback.handler.class", "", "" .. "", Cannot: "walpost cannot load Java classes.";
        "sasl.login.*", "", "" .. "", Cannot: "librdkafka handles the login itself.";
        "sasl.*", "", "" .. "", Cannot: "librdkafka has no equivalent.";
        "ssl.truststore.location", "", "" .. "", Same:
            "becomes `ssl.ca.location`, a PEM file. Export a JKS or PKCS#12 store with keytool -exportcert -rfc \
             -keystore STORE -alias ALIAS.";
        "ssl.truststore.password", "", "" .. "", Needless:
            "`ssl.ca.location` takes a PEM file, which needs no password.";
        "ssl.truststore.type", "JKS", "" .. "", Needless: "`ssl.ca.location` takes a PEM file.";
        "ssl.truststore.certificates", "", "" .. "", Same: "becomes `ssl.ca.pem`.";
        "ssl.keystore.location", "", "" .. "", Same:
            "a PKCS#12 store becomes `ssl.keystore.location`. A PEM file becomes `ssl.certificate.location` and \
             `ssl.key.location`. Convert a JKS store with keytool -importkeystore -deststoretype PKCS12.";
        "ssl.keystore.password", "", "" .. "", Same: "set in `[sink.kafka]`, as a reference.";
        "ssl.keystore.type", "JKS", "" .. "", Needless: "librdkafka has a separate property for each type of store.";
        "ssl.keystore.certificate.chain", "", "" .. "", Same: "becomes `ssl.certificate.pem`.";
        "ssl.keystore.key", "", "" .. "", Same: "becomes `ssl.key.pem`, as a reference.";
        "ssl.key.password", "", "" .. "", Same: "set in `[sink.kafka]`, as a reference.";
        "ssl.endpoint.identification.algorithm", "https", "" .. "", Same:
            "set in `[sink.kafka]`. An empty value becomes `none`.";
        "ssl.protocol", "TLSv1.3", "" .. "", Needless: "OpenSSL uses the newest version that both sides support.";
        "ssl.enabled.protocols", "", "" .. "", Needless: "OpenSSL uses the newest version that both sides support.";
        "ssl.cipher.suites", "", "" .. "", Cannot:
            "OpenSSL has different names for cipher suites. Set librdkafka's ssl.cipher.suites yourself.";
        "ssl.*", "", "" .. "", Cannot: "OpenSSL has no equivalent.";
        "acks", "all", "" .. "", Better:
            "always `all`, because otherwise a broker crash can lose an acknowledged record.";
        "enable.idempotence", "false", "" .. "", Better:
            "always on, so retries do not duplicate or reorder records. Connect turns it off.";
        "max.in.flight.requests.per.connection", "1", "" .. "", Better:
            "walpost allows five. The idempotent producer keeps them in order.";
        "retries", "2147483647", "" .. "", Better: "walpost retries indefinitely.";
        "delivery.timeout.ms", "2147483647", "" .. "", Better: "walpost never gives up on a record.";
        "transactional.id", "", "" .. "", Better:
            "leave it unset. With `checkpoint.store = \"kafka\"`, walpost derives it from the relay's `name`.";
        "transaction.timeout.ms", "60000", "" .. "", Same:
            "set in `[sink.kafka]`. It applies with `checkpoint.store = \"kafka\"`.";
        "max.block.ms", "", "" .. "", Needless: "the producer never blocks on a full queue.";
        "buffer.memory", "33554432", "" .. "", Better: "use `limits.in_flight_bytes`.";
        "max.request.size", "1048576", "" .. "", Same: "becomes `message.max.bytes`.";
        "batch.size", "16384", "" .. "", Same: "set in `[sink.kafka]`. The default is 1 MB.";
        "linger.ms", "0", "" .. "", Same: "set in `[sink.kafka]`. By default it adapts to the load, from 0 to 20 ms.";
        "compression.type", "none", "" .. "", Same: "set in `[sink.kafka]`.";
        "compression.gzip.level", "", "" .. "", Same: "becomes `compression.level`.";
        "compression.lz4.level", "", "" .. "", Same: "becomes `compression.level`.";
        "compression.zstd.level", "", "" .. "", Same: "becomes `compression.level`.";
        "request.timeout.ms", "30000", "" .. "", Same: "set in `[sink.kafka]`.";
        "reconnect.backoff.ms", "50", "" .. "", Same: "set in `[sink.kafka]`.";
        "reconnect.backoff.max.ms", "1000", "" .. "", Same: "set in `[sink.kafka]`.";
        "retry.backoff.ms", "100", "" .. "", Same: "set in `[sink.kafka]`.";
        "retry.backoff.max.ms", "1000", "" .. "", Same: "set in `[sink.kafka]`.";
        "connections.max.idle.ms", "540000", "" .. "", Same: "set in `[sink.kafka]`.";
        "metadata.max.age.ms", "300000", "" .. "", Same: "set in `[sink.kafka]`.";
        "metadata.max.idle.ms", "300000", "" .. "", Needless: "librdkafka expires idle topics itself.";
        "metadata.recovery.strategy", "rebootstrap", "" .. "", Same: "set in `[sink.kafka]`.";
        "client.dns.lookup", "use_all_dns_ips", "" .. "", Same: "set in `[sink.kafka]`.";
        "client.rack", "", "" .. "", Needless: "it only affects consumers.";
        "send.buffer.bytes", "131072", "" .. "", Same: "becomes `socket.send.buffer.bytes`.";
        "receive.buffer.bytes", "32768", "" .. "", Same: "becomes `socket.receive.buffer.bytes`.";
        "socket.connection.setup.timeout.ms", "10000", "" .. "", Same: "set in `[sink.kafka]`.";
        "socket.connection.setup.timeout.max.ms", "30000", "" .. "", Needless:
            "`socket.connection.setup.timeout.ms` limits every attempt.";
        "partitioner.class", "", "" .. "", Decide:
            "walpost cannot load Java classes. It partitions keys as Kafka's default partitioner does (murmur2).";
        "partitioner.ignore.keys", "false", "" .. "", Decide:
            "this option breaks per-key ordering; if you want that, set `partitioner = \"random\"` yourself.";
        "partitioner.*", "", "" .. "", Needless: "librdkafka has its own sticky partitioner for records without a key.";
        "interceptor.classes", "", "" .. "", Decide:
            "walpost cannot load Java classes; you can omit an interceptor that does not change records.";
        "key.serializer", "", "" .. "", Needless: "the converters already produce bytes.";
        "value.serializer", "", "" .. "", Needless: "the converters already produce bytes.";
        "metric.reporters", "", "" .. "", Needless: "walpost has no JMX.";
        "metrics.*", "", "" .. "", Needless: "walpost has no JMX.";
        "enable.metrics.push", "true", "" .. "", Same: "set in `[sink.kafka]`.";
    },
};
