//! Options that Kafka Connect itself reads: for connectors, converters, workers and transformations.

use super::{Group, entries};

pub(super) const FRAMEWORK: Group = Group {
    title: "Kafka Connect connector options",
    prefix: "",
    about: "",
    entries: entries! {
        "name", "", "" .. "", Same:
            "the importer names the file after it. The relay's `name` defaults to the slot name.";
        "connector.class", "", "" .. "", Same:
            "only the PostgreSQL connector can be imported, and Confluent Cloud's `PostgresCdcSourceV2`.";
        "tasks.max", "1", "" .. "", Needless: "one relay reads one slot, just as a PostgreSQL connector has one task.";
        "tasks.max.enforce", "true", "" .. "", Needless:
            "one relay reads one slot, just as a PostgreSQL connector has one task.";
        "transforms", "", "" .. "", Same:
            "the router's options become `[outbox.router]`. Other transformations cannot be imported.";
        "predicates", "", "" .. "", Same: "a router's predicate on the topic name selects the outbox tables.";
        "errors.tolerance", "none", "" .. "", Better:
            "with `all`, Connect skips a failed row and loses it. walpost reports every bad row with its reason and \
             never skips one silently.";
        "errors.log.enable", "false", "" .. "", Better: "walpost always logs a bad row.";
        "errors.log.include.messages", "false", "" .. "", Better: "walpost never logs payloads.";
        "errors.retry.timeout", "0", "" .. "", Better: "walpost retries indefinitely.";
        "errors.retry.delay.max.ms", "60000", "" .. "", Better: "use `retry.max_ms`.";
        "errors.deadletterqueue.*", "", "" .. "", Needless: "Connect only applies these options to sink connectors.";
        "config.action.reload", "restart", "" .. "", Needless: "walpost reads its configuration at startup.";
        "exactly.once.support", "requested", "" .. "", Better:
            "set `checkpoint.store = \"kafka\"` for exactly-once delivery. The default is at-least-once.";
        "transaction.boundary", "poll", "" .. "", Cannot:
            "with `checkpoint.store = \"kafka\"`, a Kafka transaction always ends where a database transaction ends.";
        "transaction.boundary.interval.ms", "", "" .. "", Cannot:
            "with `checkpoint.store = \"kafka\"`, use `checkpoint.group_interval_ms`.";
        "offsets.storage.topic", "", "" .. "", Better: "use `[checkpoint]`. `--offsets` imports the stored offset.";
        "topic.creation.*", "", "" .. "", Same:
            "set in `[sink.topic_creation]`. Connect ignores these options unless the default group has both counts.";
        "producer.override.*", "", "" .. "", Same: "set in `[sink.kafka]`, under librdkafka's property names.";
        "consumer.override.*", "", "" .. "", Needless: "walpost needs no consumer settings.";
        "admin.override.*", "", "" .. "", Needless: "walpost does not create topics with custom settings.";
        "key.converter.plugin.version", "", "" .. "", Needless: "the converters are built in.";
        "value.converter.plugin.version", "", "" .. "", Needless: "the converters are built in.";
        "header.converter.plugin.version", "", "" .. "", Needless: "the converters are built in.";
        "connector.plugin.version", "", "" .. "", Needless: "walpost has no plugins.";
    },
};

pub(super) const CONVERTERS: Group = Group {
    title: "Converters",
    prefix: "",
    about: "A connector that sets no converter uses the worker's. walpost has built-in versions of the Kafka and \
            Debezium converters. A value converter for a schema registry or for CloudEvents becomes a section of its \
            own, as the next tables show. Keys and headers are never encoded for a registry.",
    entries: entries! {
        "key.converter", "", "" .. "", Same:
            "set in `[outbox.connect]`. Supports String, Json, ByteArray, BinaryData and Kafka's number converters.";
        "value.converter", "", "" .. "", Same:
            "set in `[outbox.connect]`, with the same converters as for keys. Avro, Protobuf and JsonSchema become \
             `[outbox.registry]`, and CloudEvents becomes `[outbox.cloudevents]`.";
        "header.converter", "SimpleHeaderConverter", "" .. "", Same: "set in `[outbox.connect]`.";
        "key.converter.*", "", "" .. "", Same: "set in `[outbox.connect]`.";
        "value.converter.*", "", "" .. "", Same: "set in `[outbox.connect]`.";
        "header.converter.*", "", "" .. "", Same: "set in `[outbox.connect]`.";
        "internal.key.converter", "", "" .. "", Needless: "walpost needs no converter for its checkpoint.";
        "internal.value.converter", "", "" .. "", Needless: "walpost needs no converter for its checkpoint.";
        "internal.key.converter.*", "", "" .. "", Needless: "walpost needs no converter for its checkpoint.";
        "internal.value.converter.*", "", "" .. "", Needless: "walpost needs no converter for its checkpoint.";
    },
};

pub(super) const WORKER: Group = Group {
    title: "Kafka Connect worker options",
    prefix: "",
    about: "The worker's file provides defaults for its connectors: converters, brokers and connection settings.",
    entries: entries! {
        "bootstrap.servers", "", "" .. "", Same: "set in `[sink.kafka]`.";
        "producer.*", "", "" .. "", Same: "set in `[sink.kafka]`, under librdkafka's property names.";
        "consumer.*", "", "" .. "", Needless: "walpost needs no consumer settings.";
        "admin.*", "", "" .. "", Needless: "walpost does not create topics with custom settings.";
        "offset.storage.file.filename", "", "" .. "", Better:
            "use `[checkpoint]`. `--offsets FILE` imports the stored offset.";
        "offset.storage.topic", "", "" .. "", Better:
            "use `[checkpoint]`. `--offsets kafka:TOPIC` imports the stored offset.";
        "offset.storage.*", "", "" .. "", Better: "use `[checkpoint]`.";
        "offset.flush.interval.ms", "60000", "" .. "", Better:
            "`checkpoint.interval_ms` defaults to one second, so a crash duplicates a second of traffic instead of a \
             minute.";
        "offset.flush.timeout.ms", "5000", "" .. "", Better: "a failed checkpoint write does not block delivery.";
        "config.storage.*", "", "" .. "", Needless: "walpost reads its configuration from a file.";
        "status.storage.*", "", "" .. "", Needless: "walpost has no worker cluster.";
        "config.providers", "", "" .. "", Better: "`${NAME}` and `${file:/path}` are built in.";
        "config.providers.*", "", "" .. "", Better: "`${NAME}` and `${file:/path}` are built in.";
        "connector.client.config.override.policy", "All", "" .. "", Needless:
            "each relay has its own configuration file.";
        "exactly.once.source.support", "disabled", "" .. "", Better:
            "set `checkpoint.store = \"kafka\"` for exactly-once delivery. The default is at-least-once.";
        "topic.creation.enable", "true", "" .. "", Better: "`allow.auto.create.topics` lets the broker create topics.";
        "topic.tracking.*", "", "" .. "", Needless: "walpost has no worker cluster.";
        "group.id", "", "" .. "", Needless:
            "walpost has no worker cluster. The slot acts as a lock, and a second relay waits for it.";
        "group.*", "", "" .. "", Needless: "walpost has no worker cluster.";
        "plugin.path", "", "" .. "", Needless: "walpost has no plugins.";
        "plugin.discovery", "hybrid_warn", "" .. "", Needless: "walpost has no plugins.";
        "listeners", "", "" .. "", Needless: "walpost has no management API.";
        "listeners.*", "", "" .. "", Needless: "walpost has no management API.";
        "rest.*", "", "" .. "", Needless: "walpost has no management API.";
        "admin.listeners", "", "" .. "", Needless: "walpost has no management API.";
        "access.control.*", "", "" .. "", Needless: "walpost has no management API.";
        "response.http.headers.config", "", "" .. "", Needless: "walpost has no management API.";
        "inter.worker.*", "", "" .. "", Needless: "walpost has no worker cluster.";
        "connect.protocol", "sessioned", "" .. "", Needless: "walpost has no worker cluster.";
        "scheduled.rebalance.max.delay.ms", "300000", "" .. "", Needless: "walpost has no worker cluster.";
        "session.timeout.ms", "10000", "" .. "", Needless: "walpost has no worker cluster.";
        "heartbeat.interval.ms", "3000", "" .. "", Needless: "walpost has no worker cluster.";
        "rebalance.timeout.ms", "60000", "" .. "", Needless: "walpost has no worker cluster.";
        "worker.*", "", "" .. "", Needless: "walpost has no worker cluster.";
        "task.shutdown.graceful.timeout.ms", "5000", "" .. "", Better: "use `stop.timeout_ms`.";
        "auto.include.jmx.reporter", "true", "" .. "", Needless: "walpost has no JMX.";
    },
};

pub(super) const TRANSFORMS: Group = Group {
    title: "Other transformations",
    prefix: "",
    about: "A connector may have other transformations besides the router. The router discards most changes made \
            before it. Transformations after it change the records, which walpost does not do.",
    entries: entries! {
        "io.debezium.transforms.outbox.EventRouter", "", "0.9" .. "", Same: "becomes `[outbox.router]`.";
        "io.debezium.connector.mongodb.transforms.outbox.MongoEventRouter", "", "1.8" .. "", Cannot:
            "it is for the MongoDB connector.";
        "org.apache.kafka.connect.transforms.RegexRouter", "", "" .. "", Decide:
            "one RegexRouter that follows the outbox router and has no predicate becomes `[outbox.regex_router]`. \
             walpost does not rename topics in any other way.";
        "io.debezium.transforms.ByLogicalTableRouter", "", "0.9" .. "", Cannot:
            "the router chooses the topic names. This transformation mostly serves to merge partitions: for that, name \
             the root table as the outbox.";
        "org.apache.kafka.connect.transforms.TimestampRouter", "", "" .. "", Decide:
            "walpost does not add timestamps to topic names; write the time into the route.by.field column.";
        "org.apache.kafka.connect.transforms.Filter", "", "" .. "", Decide:
            "walpost does not run predicates or scripts; filter by route or type with the keys under \"Filters\" in \
             `walpost man --read outboxes`, or on PostgreSQL 15 and later with a row filter (WHERE) of the \
             publication.";
        "io.debezium.transforms.Filter", "", "1.2" .. "", Decide:
            "walpost does not run predicates or scripts; filter by route or type with the keys under \"Filters\" in \
             `walpost man --read outboxes`, or on PostgreSQL 15 and later with a row filter (WHERE) of the \
             publication.";
        "io.debezium.transforms.ContentBasedRouter", "", "1.2" .. "", Decide:
            "walpost does not run scripts; write the topic into the route.by.field column.";
        "org.apache.kafka.connect.transforms.InsertHeader", "", "" .. "", Same:
            "becomes an entry of `[outbox.headers]`, if it follows the router and has a word or an integer as its \
             value. You decide any other.";
        "org.apache.kafka.connect.transforms.DropHeaders", "", "" .. "", Decide:
            "records have the headers that the router adds; set extended.headers.enabled = false to drop the context \
             headers.";
        "org.apache.kafka.connect.transforms.HeaderFrom$Value", "", "" .. "", Decide:
            "use table.fields.additional.placement with `header`. The importer omits the one that only serves \
             CloudEventsConverter.";
        "org.apache.kafka.connect.transforms.HeaderFrom$Key", "", "" .. "", Decide:
            "use table.fields.additional.placement with `header`.";
        "org.apache.kafka.connect.transforms.InsertField$*", "", "" .. "", Decide:
            "put the value in a column, and use table.fields.additional.placement with `envelope`.";
        "org.apache.kafka.connect.transforms.ReplaceField$*", "", "" .. "", Decide:
            "drop a field with [[outbox.redact]], or rename an envelope field with an alias.";
        "org.apache.kafka.connect.transforms.MaskField$*", "", "" .. "", Decide:
            "mask the field with [[outbox.redact]], which writes `***`.";
        "org.apache.kafka.connect.transforms.Cast$*", "", "" .. "", Decide:
            "walpost publishes payloads unchanged; change the column's type instead.";
        "org.apache.kafka.connect.transforms.ExtractField$*", "", "" .. "", Decide:
            "walpost publishes payloads unchanged; choose the value's column with table.field.event.payload.";
        "org.apache.kafka.connect.transforms.ValueToKey", "", "" .. "", Decide: "use table.field.event.key.";
        "org.apache.kafka.connect.transforms.HoistField$*", "", "" .. "", Decide:
            "walpost publishes payloads unchanged; to wrap the payload in a field, use \
             table.fields.additional.placement with `envelope`.";
        "org.apache.kafka.connect.transforms.Flatten$*", "", "" .. "", Decide: "walpost publishes payloads unchanged.";
        "org.apache.kafka.connect.transforms.SetSchemaMetadata$*", "", "" .. "", Decide:
            "the router names the schemas; to set a version, use table.field.event.schema.version.";
        "org.apache.kafka.connect.transforms.TimestampConverter$*", "", "" .. "", Decide:
            "walpost publishes payloads unchanged. table.field.event.timestamp also accepts `timestamptz`.";
        "io.debezium.transforms.ExtractNewRecordState", "", "1.0" .. "", Cannot:
            "next to the router it has no effect on outbox rows, and walpost publishes no other tables.";
        "io.debezium.transforms.UnwrapFromEnvelope", "", "0.9" .. "1.1", Cannot:
            "next to the router it has no effect on outbox rows, and walpost publishes no other tables.";
        "io.debezium.transforms.ExtractChangedRecordState", "", "2.2" .. "", Cannot:
            "walpost only publishes outbox tables.";
        "io.debezium.transforms.HeaderToValue", "", "2.2" .. "", Decide:
            "use table.fields.additional.placement with `envelope`.";
        "io.debezium.transforms.partitions.PartitionRouting", "", "2.2" .. "", Decide:
            "the producer partitions by key; to choose the partition, use table.fields.additional.placement with \
             `partition` and an integer column.";
        "io.debezium.transforms.partitions.ComputePartition", "", "2.1" .. "2.4", Decide:
            "the producer partitions by key; to choose the partition, use table.fields.additional.placement with \
             `partition` and an integer column.";
        "io.debezium.transforms.TimezoneConverter", "", "2.4" .. "", Decide:
            "walpost publishes times in UTC, as Debezium does by default.";
        "io.debezium.transforms.SchemaChangeEventFilter", "", "2.4" .. "", Needless:
            "walpost does not publish schema changes.";
        "io.debezium.transforms.VectorToJsonConverter", "", "3.1" .. "", Decide:
            "walpost publishes payloads unchanged.";
        "io.debezium.transforms.GeometryFormatTransformer", "", "3.4" .. "", Decide:
            "walpost publishes payloads unchanged.";
        "io.debezium.transforms.tracing.ActivateTracingSpan", "", "1.4" .. "", Cannot:
            "set `trace_column` in `[[outbox]]` instead.";
        "io.debezium.connector.postgresql.transforms.DecodeLogicalDecodingMessageContent", "", "3.0" .. "", Decide:
            "becomes `message_prefix` in `[[outbox]]` if it comes before the router and receives all messages.";
        "io.debezium.connector.postgresql.transforms.timescaledb.TimescaleDb", "", "2.4" .. "", Cannot:
            "walpost does not publish hypertables.";
        "com.redhat.insights.expandjsonsmt.ExpandJSON$*", "", "" .. "", Decide: "use table.expand.json.payload.";
        "*", "", "" .. "", Decide:
            "transformations are Java classes, and only the outbox event router is built in; transform the data before \
             you insert the row, or in the consumer.";
    },
};
