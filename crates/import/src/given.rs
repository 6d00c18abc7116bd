//! Reads connector and worker configurations from the input files.
//!
//! A file may be JSON in the shapes of Connect's REST API, a properties file, or Debezium Server's
//! `application.properties`. Each of these may also be inside a Kubernetes manifest or a shell script. Workers
//! and Debezium Server may also be configured by the variables of a container.

use serde_json::Value;

use super::containers::Containers;
use super::deployment::{self, Deployment, Instance};
use super::manifest::{self, Part};
use super::option_map::OptionMap;
use super::{json, properties, script, variables, yaml};

/// How many manifests may be nested inside each other.
const MAX_NESTING: usize = 3;
/// The most options that one connector or worker may have.
const MAX_OPTIONS: usize = 2000;

/// Where a connector runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Runtime {
    /// In a Kafka Connect worker.
    Connect,
    /// In Debezium Server.
    Server,
}

/// A connector's configuration.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Connector {
    /// The connector's name, or a default if it has none.
    pub name: String,
    /// The file that defines the connector.
    pub file: String,
    /// Where it runs.
    pub runtime: Runtime,
    /// Its options.
    pub options: OptionMap,
    /// The container of Debezium Server. A connector in Connect has that of its worker.
    pub(crate) deployment: Deployment,
}

/// The connectors and workers from all input files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct InputFiles {
    /// The connectors, in the order of their files.
    pub connectors: Vec<Connector>,
    /// The merged options of all worker files.
    pub worker: OptionMap,
    /// The names of the worker files.
    pub worker_files: Vec<String>,
    pub(crate) worker_deployment: Deployment,
    containers: Containers,
    /// The `application.properties` files, which a container's variables may override.
    server_files: Vec<Instance>,
    /// The files that have containers or ConfigMaps, and nothing else.
    container_files: Vec<String>,
}

impl InputFiles {
    /// Adds the connectors and workers in a file.
    ///
    /// # Errors
    /// The file cannot be parsed, exceeds a limit, or contains no connector or worker.
    pub fn read(&mut self, file: &str, text: &str) -> Result<(), String> {
        let text = text.replace("\r\n", "\n").replace('\r', "\n");
        self.read_text(file, &text, MAX_NESTING)?;
        self.check_size()
    }

    /// Adds the settings in the containers' variables. Call it once, after the last file.
    ///
    /// # Errors
    /// A file with containers was given, but none of them is a worker or Debezium Server.
    pub fn resolve_containers(&mut self) -> Result<(), String> {
        let containers = self.containers.resolve();
        let servers = deployment::servers(&containers, std::mem::take(&mut self.server_files));
        let worker = deployment::worker(&containers);
        if worker.is_none() && servers.is_empty() && !self.container_files.is_empty() {
            return Err(format!(
                "{}: no container is a Connect worker (CONNECT_BOOTSTRAP_SERVERS, or OFFSET_STORAGE_TOPIC) or \
                 Debezium Server (DEBEZIUM_SOURCE_CONNECTOR_CLASS); also pass the ConfigMaps and the \
                 application.properties that it uses, or the output of `docker compose config`",
                self.container_files.join(", ")
            ));
        }
        self.connectors.retain(|connector| connector.runtime == Runtime::Connect);
        self.connectors.extend(servers.into_iter().map(server_connector));
        if let Some(worker) = worker {
            self.add_worker(&worker.file, &worker.options);
            self.worker_deployment = worker.deployment;
        }
        self.check_size()
    }

    fn check_size(&self) -> Result<(), String> {
        let mut all = self.connectors.iter().map(|connector| &connector.options).chain([&self.worker]);
        if all.any(|options| options.len() > MAX_OPTIONS) {
            return Err(format!(
                "a connector or worker has more than {MAX_OPTIONS} options; check that this is the right file"
            ));
        }
        Ok(())
    }

    /// Detects the format from the content, because standard input and ConfigMap entries have no reliable extension.
    fn read_text(&mut self, file: &str, text: &str, nesting: usize) -> Result<(), String> {
        let mut content = text.lines().filter(|line| !line.trim_start().starts_with(['#', '!']));
        let has_json =
            content.any(|line| line.contains("\"connector.class\"") || line.contains("\"connector.class\\\""));
        let starts_line = |starts: &[&str]| text.lines().any(|line| starts.iter().any(|start| line.starts_with(start)));
        let is_script = text.starts_with("#!") || text.contains("curl ");
        match json::parse(text) {
            Some(Ok(documents)) if documents.iter().any(manifest::is_resource) => {
                return self.read_manifests(file, &documents, nesting);
            }
            Some(Ok(documents)) => return documents.iter().try_for_each(|json| self.read_json(file, None, json)),
            Some(Err(error)) if !is_script => return Err(error),
            _ => {}
        }
        let has_variables = text.lines().any(|line| ["environment:", "env:"].contains(&line.trim()));
        let is_manifest = starts_line(&["apiVersion:", "kind:", "services:"]) || (has_variables && !is_script);
        // `connector.class: X` is valid in a properties file too.
        if is_manifest || text.lines().any(|line| line.trim_start().starts_with("connector.class: ")) {
            match yaml::parse(text) {
                Ok(documents) => return self.read_manifests(file, &documents, nesting),
                Err(error) if is_manifest || file.ends_with(".yaml") || file.ends_with(".yml") => return Err(error),
                Err(_) => {}
            }
        }
        if has_json {
            let connectors = script::connectors(text)?;
            if connectors.is_empty() {
                return Err(
                    "cannot extract the connector's JSON from this file; save the JSON in its own file".to_owned()
                );
            }
            return connectors.iter().try_for_each(|json| self.read_json(file, None, json));
        }
        let mut pairs = OptionMap::new(properties::parse(text)?);
        if pairs.iter().any(|(name, _)| name.starts_with("debezium.")) {
            // A packaged Quarkus application runs with the profile `prod`.
            let production = pairs.take_prefixed("%prod.");
            pairs.extend(production);
            let server = Instance { file: file.to_owned(), options: pairs, deployment: Deployment::default() };
            self.connectors.push(server_connector(server.clone()));
            self.server_files.push(server);
        } else if pairs.has("connector.class") {
            self.add(file, None, &pairs);
        } else if is_worker(&pairs) {
            self.add_worker(file, &pairs);
        } else {
            return Err(
                "the file is neither a connector (no connector.class) nor a worker (no bootstrap.servers)".to_owned()
            );
        }
        Ok(())
    }

    fn read_manifests(&mut self, file: &str, documents: &[Value], nesting: usize) -> Result<(), String> {
        let nesting = nesting.checked_sub(1).ok_or("too many files are nested inside each other")?;
        let mut parts = Vec::new();
        documents.iter().for_each(|document| manifest::collect(document, "", &mut parts));
        let mut has_containers = false;
        for document in documents {
            has_containers |= self.containers.collect(file, document);
        }
        if parts.is_empty() && has_containers {
            self.container_files.push(file.to_owned());
        } else if parts.is_empty() {
            return Err("this YAML or Kubernetes file has no connector; expected a KafkaConnector with spec.class, a \
                 ConfigMap or script with connector.class, or a container with environment variables"
                .to_owned());
        }
        parts.into_iter().try_for_each(|part| match part {
            Part::Json(json) => self.read_json(file, None, &json),
            Part::File(text) => self.read_text(file, text, nesting),
        })
    }

    fn read_json(&mut self, file: &str, name: Option<&str>, document: &Value) -> Result<(), String> {
        match document {
            Value::Array(items) => items.iter().try_for_each(|item| self.read_json(file, None, item)),
            Value::Object(members) => {
                let own_name = members.get("name").and_then(Value::as_str).or(name);
                if members.contains_key("connector.class") {
                    self.add(file, own_name, &pairs(members)?);
                    return Ok(());
                }
                // The REST API accepts {"name": …, "config": {…}} and lists connectors as {"NAME": {"info": {…}}}.
                if let Some(inner) = members.get("config").or_else(|| members.get("info")) {
                    return self.read_json(file, own_name, inner);
                }
                if members.values().all(Value::is_object) && !members.is_empty() {
                    return members.iter().try_for_each(|(name, inner)| self.read_json(file, Some(name), inner));
                }
                let pairs = pairs(members)?;
                if is_worker(&pairs) {
                    self.add_worker(file, &pairs);
                    return Ok(());
                }
                Err("the JSON has no connector.class".to_owned())
            }
            _ => Err("a connector's configuration must be a JSON object".to_owned()),
        }
    }

    fn add_worker(&mut self, file: &str, options: &OptionMap) {
        self.worker_files.push(file.to_owned());
        self.worker.extend(variables::normalized(options, false));
    }

    fn add(&mut self, file: &str, name: Option<&str>, options: &OptionMap) {
        let options = variables::normalized(options, false);
        let name = options.get("name").or(name).unwrap_or("connector").to_owned();
        let deployment = Deployment::default();
        self.connectors.push(Connector { name, file: file.to_owned(), runtime: Runtime::Connect, options, deployment });
    }
}

fn is_worker(pairs: &OptionMap) -> bool {
    ["bootstrap.servers", "key.converter", "value.converter", "offset.storage.topic", "offset.storage.file.filename"]
        .iter()
        .any(|name| pairs.has(name))
}

/// Converts a JSON object into options. Numbers and booleans become strings, as they do in Connect.
fn pairs(members: &serde_json::Map<String, Value>) -> Result<OptionMap, String> {
    let mut pairs = Vec::new();
    for (name, value) in members {
        let text = match value {
            Value::Null => continue,
            Value::String(text) => text.clone(),
            Value::Bool(_) | Value::Number(_) => value.to_string(),
            Value::Array(_) | Value::Object(_) => return Err(format!("the value of {name:?} is not a string")),
        };
        pairs.push((name.clone(), text));
    }
    Ok(OptionMap::new(pairs))
}

/// Converts Debezium Server's properties into a connector, as `DebeziumServer.java` does: connector options lose their
/// prefix, and each format becomes a converter.
fn server_connector(server: Instance) -> Connector {
    let Instance { file, options, deployment } = server;
    let mut pairs = variables::normalized(&options, true);
    let mut options = OptionMap::default();
    for (name, value) in pairs.take_prefixed("debezium.source.") {
        let is_store = name.starts_with("offset.");
        options.put(if is_store { format!("debezium.source.{name}") } else { name }, value);
    }
    for prefix in ["transforms", "predicates"] {
        for (name, value) in pairs.take_prefixed(&format!("debezium.{prefix}")) {
            options.put(format!("{prefix}{name}"), value);
        }
    }
    let common = pairs.take_prefixed("debezium.format.");
    for side in ["key", "value", "header"] {
        if let Some(class) = converter_of(common.get(side).unwrap_or("json")) {
            options.put(format!("{side}.converter"), class);
        }
    }
    for (name, value) in common {
        let own = ["key", "value", "header"].iter().find(|side| name.starts_with(&format!("{side}.")));
        match own {
            _ if ["key", "value", "header"].contains(&name.as_str()) => {
                if converter_of(&value).is_none() {
                    options.put(format!("{name}.converter"), value);
                }
            }
            Some(side) if name == format!("{side}.class") => options.put(format!("{side}.converter"), value),
            Some(side) => {
                let rest = name.strip_prefix(side).unwrap_or_default();
                options.put(format!("{side}.converter{rest}"), value);
            }
            None => {
                for side in ["key", "value", "header"] {
                    let name = format!("{side}.converter.{name}");
                    if !options.has(&name) {
                        options.put(name, value.clone());
                    }
                }
            }
        }
    }
    options.extend(pairs);
    Connector { name: "kafka".to_owned(), file, runtime: Runtime::Server, options, deployment }
}

/// Returns the converter class for a Debezium Server format.
fn converter_of(format: &str) -> Option<&'static str> {
    match format.to_lowercase().as_str() {
        "json" | "jsonbytearray" => Some("org.apache.kafka.connect.json.JsonConverter"),
        "simplestring" | "string" => Some("org.apache.kafka.connect.storage.StringConverter"),
        "binary" => Some("io.debezium.converters.BinaryDataConverter"),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(text: &str) -> Result<InputFiles, String> {
        let mut everything = InputFiles::default();
        everything.read("f", text).map(|()| everything)
    }

    #[test]
    fn reads_every_json_shape_of_the_rest_api() {
        let map = r#"{"connector.class":"P","tasks.max":1,"a":true,"b":null}"#;
        for (text, names) in [
            (map.to_owned(), vec!["connector"]),
            (format!(r#"{{"name":"x","config":{map}}}"#), vec!["x"]),
            (format!(r#"[{{"name":"x","config":{map}}},{map}]"#), vec!["x", "connector"]),
            (format!(r#"{{"x":{map},"y":{{"config":{map}}}}}"#), vec!["x", "y"]),
            (format!(r#"{{"x":{{"info":{{"name":"x","config":{map},"tasks":[]}}}}}}"#), vec!["x"]),
        ] {
            let everything = read(&text).unwrap();
            let found: Vec<_> = everything.connectors.iter().map(|connector| connector.name.as_str()).collect();
            assert_eq!(found, names, "{text}");
            for Connector { options, .. } in &everything.connectors {
                assert_eq!(
                    (options.get("tasks.max"), options.get("a"), options.get("b")),
                    (Some("1"), Some("true"), None)
                );
            }
        }
    }

    #[test]
    fn detects_connector_worker_and_server_properties() {
        let everything = read("name=x\nconnector.class=P").unwrap();
        assert_eq!((everything.connectors[0].name.as_str(), everything.connectors[0].runtime), ("x", Runtime::Connect));
        let everything = read("bootstrap.servers=k:9092\nkey.converter=X").unwrap();
        assert_eq!(everything.worker.get("key.converter"), Some("X"));
        let everything = read("debezium.source.connector.class=P\ndebezium.format.value=simplestring").unwrap();
        assert_eq!(everything.connectors[0].runtime, Runtime::Server);
    }

    #[test]
    fn server_formats_become_converters() {
        let text = "debezium.source.slot.name=s\ndebezium.source.offset.storage.file.filename=/o\ndebezium.transforms=outbox\n\
                    debezium.transforms.outbox.type=T\ndebezium.sink.type=kafka\ndebezium.sink.kafka.producer.acks=1\n\
                    debezium.format.value=binary\ndebezium.format.value.delegate.converter.type=D\n\
                    debezium.format.schemas.enable=false\nquarkus.log.level=INFO\n";
        let everything = read(text).unwrap();
        let options = &everything.connectors[0].options;
        for (name, expected) in [
            ("slot.name", "s"),
            ("debezium.source.offset.storage.file.filename", "/o"),
            ("transforms", "outbox"),
            ("transforms.outbox.type", "T"),
            ("debezium.sink.type", "kafka"),
            ("debezium.sink.kafka.producer.acks", "1"),
            ("key.converter", "org.apache.kafka.connect.json.JsonConverter"),
            ("key.converter.schemas.enable", "false"),
            ("value.converter", "io.debezium.converters.BinaryDataConverter"),
            ("value.converter.delegate.converter.type", "D"),
            ("quarkus.log.level", "INFO"),
        ] {
            assert_eq!(options.get(name), Some(expected), "{name}");
        }
    }

    #[test]
    fn reports_invalid_files() {
        for (text, word) in [
            ("{", "invalid JSON"),
            ("[1]", "JSON object"),
            (r#"{"a":"b"}"#, "connector.class"),
            (r#"{"connector.class":["P"]}"#, "not a string"),
            ("a=b", "neither"),
            (&(0..2000).fold("connector.class=P".to_owned(), |text, key| format!("{text}\n{key}=1")), "2000"),
            ("kind: DebeziumServer\nspec: {source: {config: {connector.class: P}}}", "spec.class"),
            ("apiVersion: kafka.strimzi.io/v1\nkind: KafkaConnector", "YAML"),
            ("a=\\u1", "line 1"),
        ] {
            let error = read(text).unwrap_err();
            assert!(error.contains(word), "{text}: {error}");
        }
    }
}
