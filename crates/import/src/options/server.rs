//! Options that only Debezium Server and other runtimes of the Debezium engine have.

use super::{Group, entries};

pub(super) const SERVER: Group = Group {
    title: "Debezium Server",
    prefix: "",
    about: "In `application.properties`, connector options start with `debezium.source.`, transformations with \
            `debezium.transforms.`, and producer properties with `debezium.sink.kafka.producer.`. Debezium Server \
            drops null headers, whereas Kafka Connect and walpost keep them.",
    entries: entries! {
        "debezium.source.*", "", "1.2" .. "", Same: "treated like the connector option of the same name.";
        "debezium.transforms", "", "1.2" .. "", Same: "treated like the connector option of the same name.";
        "debezium.transforms.*", "", "1.2" .. "", Same: "treated like the connector option of the same name.";
        "debezium.predicates", "", "2.1" .. "", Same: "treated like the connector option of the same name.";
        "debezium.predicates.*", "", "2.1" .. "", Same: "treated like the connector option of the same name.";
        "debezium.sink.type", "", "1.2" .. "", Same:
            "becomes `sink.type` if walpost has that [destination](destinations.md). Otherwise, walpost rejects the \
             imported file.";
        "debezium.sink.kafka.producer.*", "", "1.2" .. "", Same: "set in `[sink.kafka]`.";
        "debezium.sink.kafka.*", "", "1.2" .. "", Needless: "walpost waits for every delivery.";
        "debezium.sink.pubsub.project.id", "", "1.2" .. "", Same: "becomes `sink.pubsub.project`.";
        "debezium.sink.pubsub.region", "", "3.1" .. "", Same: "becomes `sink.pubsub.region`.";
        "debezium.sink.pubsub.address", "", "1.9" .. "", Same:
            "becomes `sink.pubsub.endpoint`, which takes precedence over the region.";
        "debezium.sink.pubsub.ordering.enabled", "true", "1.2" .. "", Decide:
            "walpost always sends the key as the ordering key, which limits each key to 1 MB a second. A subscription \
             without message ordering ignores it.";
        "debezium.sink.pubsub.ordering.key", "", "2.6" .. "", Decide:
            "walpost orders the events of each key, and not all events together. For one order, give all rows one key.";
        "debezium.sink.pubsub.null.key", "default", "1.2" .. "", Decide:
            "walpost publishes an event without a key with no ordering key, so such events have no order.";
        "debezium.sink.pubsub.batch.*", "", "1.9" .. "", Needless: "walpost batches the events that are waiting.";
        "debezium.sink.pubsub.flowcontrol.*", "", "1.9" .. "", Needless: "`[limits]` bounds the events in flight.";
        "debezium.sink.pubsub.retry.*", "", "1.9" .. "", Needless: "retries follow `[retry]`.";
        "debezium.sink.pubsub.wait.*", "", "2.3" .. "", Needless: "walpost waits for every delivery.";
        "debezium.sink.pubsub.concurrency.*", "", "3.1" .. "", Needless: "walpost needs no thread for a request.";
        "debezium.sink.pubsub.compression.*", "", "3.1" .. "", Needless: "walpost does not compress its requests.";
        "debezium.sink.pubsub.channel.*", "", "1.9" .. "", Needless: "walpost does not use gRPC.";
        "debezium.sink.*", "", "1.2" .. "", Cannot:
            "only the address, the credentials and the timeout of a sink are carried over. Retries follow `[retry]`.";
        "debezium.format.key", "json", "1.2" .. "", Same:
            "becomes `key.converter` in `[outbox.connect]`. Supports json, simplestring and binary.";
        "debezium.format.value", "json", "1.2" .. "", Same:
            "becomes `value.converter` in `[outbox.connect]` for json, simplestring and binary. avro and protobuf \
             become `[outbox.registry]`, and cloudevents becomes `[outbox.cloudevents]`.";
        "debezium.format.header", "json", "2.1" .. "", Same: "becomes `header.converter` in `[outbox.connect]`.";
        "debezium.format.key.*", "", "1.2" .. "", Same: "becomes an option of that converter in `[outbox.connect]`.";
        "debezium.format.value.*", "", "1.2" .. "", Same: "becomes an option of that converter in `[outbox.connect]`.";
        "debezium.format.header.*", "", "2.1" .. "", Same: "becomes an option of that converter in `[outbox.connect]`.";
        "debezium.format.*", "", "1.2" .. "", Same: "becomes an option of all three converters.";
        "debezium.source.offset.storage", "", "1.2" .. "", Better: "use `[checkpoint]`.";
        "debezium.source.offset.storage.*", "", "1.2" .. "", Better:
            "use `[checkpoint]`. `--offsets FILE` imports the offset from a file.";
        "debezium.source.offset.flush.interval.ms", "60000", "1.2" .. "", Better:
            "`checkpoint.interval_ms` defaults to one second.";
        "debezium.engine.*", "", "2.5" .. "", Needless: "walpost does not use the Debezium engine.";
        "debezium.api.*", "", "2.5" .. "", Needless: "walpost has no management API.";
        "debezium.*", "", "1.2" .. "", Cannot: "walpost has no equivalent.";
        "quarkus.*", "", "" .. "", Needless: "walpost does not use Quarkus. Set the log level and format in `[log]`.";
        "%*", "", "" .. "", Needless:
            "a Quarkus profile. The importer applies `%prod`. For another profile, remove its prefix before you \
             import.";
    },
};
