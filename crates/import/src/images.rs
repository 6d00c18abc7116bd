//! Converts a container's variables into properties, by the rules of its image.
//!
//! | image | source of the rules |
//! |---|---|
//! | Confluent's Connect images | `kafka-connect.properties.template` in confluentinc/kafka-images, `env_to_props` |
//! | `debezium/connect` | `connect-base/*/docker-entrypoint.sh` in debezium/container-images |
//! | Debezium Server | `normalizePropertyName` in `DebeziumServer.java` |

use super::containers::Container;
use super::option_map::OptionMap;
use super::version::Version;

const JSON_CONVERTER: &str = "org.apache.kafka.connect.json.JsonConverter";
const APICURIO_CONVERTER: &str = "io.apicurio.registry.utils.converter.AvroConverter";

/// The variables of `debezium/connect`, with the property that each sets and its default. The entry point overwrites
/// the `CONNECT_` variable of that property, even if the short variable is not set.
const DEBEZIUM_VARIABLES: [(&str, &str, Option<&str>); 8] = [
    ("BOOTSTRAP_SERVERS", "bootstrap.servers", None),
    ("GROUP_ID", "group.id", None),
    ("CONFIG_STORAGE_TOPIC", "config.storage.topic", None),
    ("OFFSET_STORAGE_TOPIC", "offset.storage.topic", None),
    ("OFFSET_FLUSH_INTERVAL_MS", "offset.flush.interval.ms", None),
    ("OFFSET_FLUSH_TIMEOUT_MS", "offset.flush.timeout.ms", None),
    ("KEY_CONVERTER", "key.converter", Some(JSON_CONVERTER)),
    ("VALUE_CONVERTER", "value.converter", Some(JSON_CONVERTER)),
];

/// The prefixes of Debezium Server's properties. Other variables, such as `DEBEZIUM_VERSION`, configure nothing.
const SERVER_PREFIXES: [&str; 5] =
    ["debezium.source.", "debezium.sink.", "debezium.format.", "debezium.transforms", "debezium.predicates"];

/// What a container runs.
#[derive(Debug)]
pub(crate) enum Program {
    Worker {
        options: OptionMap,
        /// The variables that look like settings, but that the image ignores.
        ignored: Vec<String>,
    },
    Server(OptionMap),
}

/// Returns what a container runs, if that is a Connect worker or Debezium Server. Teams build their own images from
/// the public ones, so the variables decide where the image's name does not.
pub(crate) fn program(container: &Container) -> Option<Program> {
    let Container { image, variables, .. } = container;
    let server = server_properties(variables);
    if server.len() > 0 || image.contains("debezium/server") {
        return Some(Program::Server(server));
    }
    let is_confluent = image.contains("cp-kafka-connect") || image.contains("cp-server-connect");
    // The Debezium image does not start without these two.
    let has_debezium_topics = variables.has("CONFIG_STORAGE_TOPIC") || variables.has("OFFSET_STORAGE_TOPIC");
    if !is_confluent && (has_debezium_topics || image.contains("debezium/connect")) {
        return Some(debezium_worker(container));
    }
    let is_worker = ["CONNECT_BOOTSTRAP_SERVERS", "CONNECT_KEY_CONVERTER", "CONNECT_VALUE_CONVERTER"]
        .iter()
        .any(|name| variables.has(name));
    let options = worker_properties(variables, confluent_name);
    (is_confluent || is_worker).then_some(Program::Worker { options, ignored: Vec::new() })
}

/// Returns the Debezium version in the tag of one of Debezium's own images.
pub(crate) fn version(image: &str) -> Option<Version> {
    let (name, tag) = image.split('@').next()?.rsplit_once(':')?;
    let is_debezium = name.ends_with("debezium/connect") || name.ends_with("debezium/server");
    tag.parse().ok().filter(|_| is_debezium)
}

fn server_properties(variables: &OptionMap) -> OptionMap {
    let mut properties = OptionMap::default();
    for (name, value) in variables.iter() {
        let name = if name.contains('.') { name.to_owned() } else { dotted(name) };
        if SERVER_PREFIXES.iter().any(|prefix| name.starts_with(prefix)) {
            properties.put(name, value);
        }
    }
    properties
}

fn worker_properties(variables: &OptionMap, property_name: fn(&str) -> String) -> OptionMap {
    let prefixed = variables.clone().take_prefixed("CONNECT_").into_iter();
    let properties = prefixed.filter(|(name, _)| !name.starts_with("LOG4J"));
    OptionMap::new(properties.map(|(name, value)| (property_name(&name), value)))
}

fn debezium_worker(container: &Container) -> Program {
    let variables = &container.variables;
    let value_of = |name: &str| variables.get(name).filter(|value| !value.is_empty());
    let mut options = worker_properties(variables, dotted);
    let mut ignored = Vec::new();
    for (variable, property, default) in DEBEZIUM_VARIABLES {
        let value = value_of(variable).or(default);
        if options.take(property).is_some_and(|overwritten| Some(overwritten.as_str()) != value) {
            ignored.push(format!("CONNECT_{variable}"));
        }
        if let Some(value) = value {
            options.put(property, value);
        }
    }
    for (name, _) in variables.iter() {
        let prefixes = ["KEY_CONVERTER_", "VALUE_CONVERTER_", "HEADER_CONVERTER", "PRODUCER_"];
        if prefixes.iter().any(|prefix| name.starts_with(prefix)) {
            ignored.push(name.to_owned());
        }
    }
    let knows_registry = version(&container.image).is_none_or(|version| version >= Version::new(3, 3));
    if let Some(url) = value_of("SCHEMA_REGISTRY").filter(|_| knows_registry) {
        for converter in ["key.converter", "value.converter"] {
            options.put(converter, APICURIO_CONVERTER);
            options.put(format!("{converter}.apicurio.registry.url"), url);
        }
    }
    Program::Worker { options, ignored }
}

fn dotted(name: &str) -> String {
    name.to_lowercase().replace('_', ".")
}

/// One underscore is a dot, two are an underscore, and three are a hyphen.
fn confluent_name(name: &str) -> String {
    dotted(name).replace("...", "-").replace("..", "_")
}
