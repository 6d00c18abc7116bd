//! Finds connectors and workers in Kubernetes manifests and other YAML documents.

use serde_json::{Map, Value, json};

/// A synthetic worker option that represents the `tls` and `authentication` fields of a Strimzi `KafkaConnect`.
pub(crate) const STRIMZI_SECURITY: &str = "KafkaConnect.spec.authentication";

/// A configuration inside a document.
pub(crate) enum Part<'a> {
    /// A connector or a worker, in a shape that Connect's REST API uses.
    Json(Value),
    /// An embedded file, such as an entry of a ConfigMap or the script of a Job.
    File(&'a str),
}

/// Returns whether a document is a Kubernetes resource, a list of them, or a Compose file.
pub(crate) fn is_resource(document: &Value) -> bool {
    let is_compose = document.get("services").is_some_and(|services| services.get("connector.class").is_none());
    is_compose || (document.get("apiVersion").is_some() && document.get("kind").is_some())
}

/// Adds the configurations in a document to `parts`. Other content is ignored.
pub(crate) fn collect<'a>(node: &'a Value, key: &str, parts: &mut Vec<Part<'a>>) {
    match node {
        Value::String(text) if is_embedded_file(key, text) => parts.push(Part::File(text)),
        Value::Array(items) => items.iter().for_each(|item| collect(item, key, parts)),
        // The Debezium Operator keeps transformations outside the connector's options, in its own schema.
        Value::Object(members) if members.get("kind").is_some_and(|kind| kind == "DebeziumServer") => {}
        Value::Object(members) => match configuration(node) {
            Some(found) => parts.push(Part::Json(found)),
            // kubectl stores a copy of the whole resource in an annotation.
            None => {
                for (key, member) in members.iter().filter(|(key, _)| *key != "metadata") {
                    collect(member, key, parts);
                }
            }
        },
        _ => {}
    }
}

fn is_embedded_file(key: &str, text: &str) -> bool {
    // An environment variable of Debezium Server may have the name of a property.
    if ["environment", "name", "key"].contains(&key) && text.starts_with("debezium.") {
        return false;
    }
    let has_line = |start: &str| text.lines().any(|line| line.trim_start().starts_with(start));
    let is_connector = text.contains("connector.class\"") || text.contains("connector.class\\\"");
    let is_worker = key.ends_with(".properties") && has_line("offset.storage.");
    let is_server =
        has_line("debezium.source.connector.class") || (key.ends_with(".properties") && has_line("debezium."));
    is_connector || is_worker || is_server || has_line("connector.class")
}

/// Returns the connector or worker that this node itself describes, without searching its children.
fn configuration(node: &Value) -> Option<Value> {
    if node.get("connector.class").is_some() || node.pointer("/config/connector.class").is_some() {
        return Some(node.clone());
    }
    let spec = node.get("spec")?;
    // Strimzi calls the map `config`, and Confluent for Kubernetes `configs`.
    let mut config = spec.get("config").or(spec.get("configs")).and_then(Value::as_object).cloned().unwrap_or_default();
    match node.get("kind")?.as_str()? {
        "KafkaConnector" | "Connector" => {
            let class = spec.get("class").or(config.get("connector.class"))?.clone();
            config.insert("connector.class".to_owned(), class);
            Some(json!({ "name": spec.get("name").or(node.pointer("/metadata/name")), "config": config }))
        }
        "KafkaConnect" => Some(Value::Object(strimzi_worker(spec, config))),
        _ => None,
    }
}

fn strimzi_worker(spec: &Value, mut config: Map<String, Value>) -> Map<String, Value> {
    if let Some(servers) = spec.get("bootstrapServers") {
        config.insert("bootstrap.servers".to_owned(), servers.clone());
    }
    // Strimzi's own defaults.
    for converter in ["key.converter", "value.converter"] {
        config.entry(converter).or_insert_with(|| json!("org.apache.kafka.connect.json.JsonConverter"));
    }
    if spec.get("tls").is_some() || spec.get("authentication").is_some() {
        let kind = spec.pointer("/authentication/type").and_then(Value::as_str).unwrap_or("none, with TLS");
        config.insert(STRIMZI_SECURITY.to_owned(), json!(kind));
    }
    config
}
