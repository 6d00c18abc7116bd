//! Rewrites the options of Confluent Cloud's managed Debezium connector as those of a self-managed one.
//!
//! The source is "PostgreSQL CDC Source V2 (Debezium) Connector for Confluent Cloud" in Confluent's documentation.

use super::option_map::OptionMap;
use super::section::Section;

pub(crate) const CLASS: &str = "PostgresCdcSourceV2";

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";

/// The options for the connector's own login to Kafka, and those that Confluent's API adds.
const OF_PLATFORM: [&str; 8] = [
    "kafka.auth.mode",
    "kafka.api.key",
    "kafka.api.secret",
    "kafka.service.account.id",
    "kafka.region",
    "cloud.environment",
    "cloud.provider",
    "schema.registry.url",
];

/// Rewrites the options, and returns what the user must decide.
pub(crate) fn rewrite(options: &mut OptionMap) -> Section {
    let mut undecided = Section::default();
    if !options.has("plugin.name") {
        options.put("plugin.name", "pgoutput");
    }
    // The managed connector creates a missing topic itself, and Confluent's brokers do not by default.
    for (name, default) in [("partitions", "1"), ("replication.factor", "3")] {
        let option = format!("topic.creation.default.{name}");
        if !options.has(&option) {
            options.put(option, default);
        }
    }
    converter("key", "output.key.format", options, &mut undecided);
    converter("value", "output.data.format", options, &mut undecided);
    if let Some(value) = options.take("after.state.only").filter(|value| value != "false") {
        undecided.block("after.state.only", &value, "it changes what the router receives; compare the records.");
    }
    if let Some(endpoint) = options.take("kafka.endpoint") {
        options.put("producer.override.bootstrap.servers", endpoint);
    }
    for name in OF_PLATFORM {
        options.take(name);
    }
    let why = "Confluent supplies this connector's login to Kafka, and defaults that its options do not show. Add an API \
               key under [sink.kafka], as `walpost man --read kafka` describes, and compare the records with `walpost shadow`.";
    undecided.block("connector.class", CLASS, why);
    undecided
}

/// Replaces a format with its converter. Both formats default to JSON without a schema.
fn converter(side: &str, option: &str, options: &mut OptionMap, undecided: &mut Section) {
    let format = options.take(option).unwrap_or_else(|| "JSON".to_owned());
    let key = format!("{side}.converter");
    match format.as_str() {
        "JSON" => {
            options.put(format!("{key}.schemas.enable"), "false");
            options.put(key, JSON_CONVERTER);
        }
        "STRING" => options.put(key, STRING_CONVERTER),
        _ if side == "key" => undecided.block(option, &format, "walpost does not encode keys with a schema registry."),
        _ => undecided.block(
            option,
            &format,
            "add an [outbox.registry] section, as `walpost man --read contracts` describes.",
        ),
    }
}
