//! Finds the containers in Compose and Kubernetes YAML, and resolves their environment variables.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::option_map::OptionMap;
use super::text::{is_secret, is_variable_name};
use super::variables;

/// How many Compose services may extend each other.
const MAX_EXTENSIONS: usize = 8;

/// The longest variable that is copied into another, which bounds the size of the result.
const MAX_COPIED_BYTES: usize = 1024;

/// A container with its variables.
#[derive(Debug, Default)]
pub(crate) struct Container {
    /// The name of the Compose service or the Kubernetes container.
    pub(crate) name: String,
    pub(crate) file: String,
    pub(crate) image: String,
    /// A value that is only known at run time is a reference, as in `${env:NAME}`.
    pub(crate) variables: OptionMap,
    /// The sources of variables that are not among the input files.
    pub(crate) unread: Vec<String>,
    /// The Secrets whose keys all become variables. The importer does not read Secrets.
    pub(crate) secrets: Vec<String>,
    /// Whether a volume may hold a configuration file.
    pub(crate) mounts_configuration: bool,
}

/// A container as one file defines it.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Definition {
    name: String,
    file: String,
    is_service: bool,
    node: Value,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct ConfigMap {
    file: String,
    data: OptionMap,
}

/// The containers and ConfigMaps of all files. A container may refer to a later file, so they are resolved last.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Containers {
    definitions: Vec<Definition>,
    config_maps: BTreeMap<String, ConfigMap>,
}

impl Containers {
    /// Adds the containers and ConfigMaps of a document. Returns whether it has any.
    pub(crate) fn collect(&mut self, file: &str, document: &Value) -> bool {
        let Some(services) = document.get("services").and_then(Value::as_object) else {
            return self.search(file, "container", document);
        };
        for (name, node) in services {
            let definition =
                Definition { name: name.clone(), file: file.to_owned(), is_service: true, node: node.clone() };
            self.definitions.push(definition);
        }
        !services.is_empty()
    }

    fn search(&mut self, file: &str, key: &str, node: &Value) -> bool {
        if text_at(node, "/kind") == Some("ConfigMap") {
            let data = entries(&node["data"]).into_iter();
            let data = data.filter_map(|(name, value)| Some((name, scalar(&value)?)));
            let name = text_at(node, "/metadata/name").unwrap_or_default().to_owned();
            self.config_maps.insert(name, ConfigMap { file: file.to_owned(), data: OptionMap::new(data) });
            return true;
        }
        let has_variables = |key: &str| node[key].is_array() || node[key].is_object();
        if has_variables("env") || has_variables("envFrom") || has_variables("environment") {
            self.definitions.push(Definition {
                name: text_at(node, "/name").unwrap_or(key).to_owned(),
                file: file.to_owned(),
                is_service: has_variables("environment"),
                node: node.clone(),
            });
            return true;
        }
        let children: Vec<(&str, &Value)> = match node {
            Value::Array(items) => items.iter().map(|item| (key, item)).collect(),
            Value::Object(members) => members.iter().map(|(key, member)| (key.as_str(), member)).collect(),
            _ => Vec::new(),
        };
        let mut has_any = false;
        for (key, child) in children {
            // An init container has ended before the worker starts.
            if key != "metadata" && key != "initContainers" {
                has_any |= self.search(file, key, child);
            }
        }
        has_any
    }

    /// Returns every container. A ConfigMap that no container uses counts as one, because its Deployment may not be
    /// among the files.
    pub(crate) fn resolve(&self) -> Vec<Container> {
        let mut containers: Vec<Container> = Vec::new();
        let mut services = BTreeMap::new();
        let mut used = BTreeSet::new();
        for definition in &self.definitions {
            // In Compose, a later file overrides the service of the same name.
            let index = if definition.is_service {
                *services.entry(&definition.name).or_insert(containers.len())
            } else {
                containers.len()
            };
            if index == containers.len() {
                let name = definition.name.clone();
                containers.push(Container { name, file: definition.file.clone(), ..Container::default() });
            }
            let container = &mut containers[index];
            if definition.is_service {
                self.apply_service(definition, MAX_EXTENSIONS, container);
            } else {
                self.apply_pod_container(&definition.node, container, &mut used);
            }
        }
        for (name, map) in self.config_maps.iter().filter(|(name, _)| !used.contains(*name)) {
            let variables = map.data.clone();
            containers.push(Container {
                name: name.clone(),
                file: map.file.clone(),
                variables,
                ..Container::default()
            });
        }
        containers
    }

    fn apply_service(&self, service: &Definition, extensions: usize, container: &mut Container) {
        let node = &service.node;
        if let Some(name) = text_at(node, "/extends").or(text_at(node, "/extends/service")) {
            let is_local = node.pointer("/extends/file").is_none();
            let is_base = |base: &&Definition| base.name == name && (base.file == service.file) == is_local;
            match self.definitions.iter().find(is_base).filter(|_| extensions > 0) {
                Some(base) => self.apply_service(base, extensions - 1, container),
                None => container.unread.push(format!("the service {name}")),
            }
        }
        apply_image_and_volumes(node, container);
        let files = node["env_file"].as_array().map_or(std::slice::from_ref(&node["env_file"]), Vec::as_slice);
        for path in files.iter().filter_map(|file| file.as_str().or(text_at(file, "/path"))) {
            container.unread.push(format!("the env_file {path}"));
        }
        for (name, value) in entries(&node["environment"]) {
            // A variable without a value comes from the shell that runs Compose.
            let value = scalar(&value).map_or_else(|| reference(&name), |text| interpolated(&name, &text));
            container.variables.put(name, value);
        }
    }

    /// Applies `envFrom` and then `env`, which takes precedence.
    fn apply_pod_container(&self, node: &Value, container: &mut Container, used: &mut BTreeSet<String>) {
        apply_image_and_volumes(node, container);
        for source in node["envFrom"].as_array().into_iter().flatten() {
            container.secrets.extend(text_at(source, "/secretRef/name").map(str::to_owned));
            let Some(name) = text_at(source, "/configMapRef/name") else { continue };
            used.insert(name.to_owned());
            let Some(map) = self.config_maps.get(name) else {
                container.unread.push(format!("the ConfigMap {name}"));
                continue;
            };
            let prefix = text_at(source, "/prefix").unwrap_or_default();
            for (key, value) in map.data.iter() {
                container.variables.put(format!("{prefix}{key}"), value);
            }
        }
        for (name, value) in entries(&node["env"]) {
            let map = text_at(&value, "/configMapKeyRef/name");
            used.extend(map.map(str::to_owned));
            let key = text_at(&value, "/configMapKeyRef/key");
            let mapped = map.zip(key).and_then(|(map, key)| self.config_maps.get(map)?.data.get(key));
            let value = match (mapped, scalar(&value)) {
                (Some(text), _) => text.to_owned(),
                (None, Some(text)) => expanded(&text, &container.variables),
                (None, None) if value.is_null() => String::new(),
                (None, None) => reference(&name),
            };
            container.variables.put(name, value);
        }
    }
}

fn apply_image_and_volumes(node: &Value, container: &mut Container) {
    if let Some(image) = text_at(node, "/image") {
        image.clone_into(&mut container.image);
    }
    let mounts = ["volumes", "volumeMounts", "configs"].map(|key| node[key].to_string());
    container.mounts_configuration |= mounts.iter().any(|mounts| mounts.contains("conf"));
}

/// Reads variables from a map, a list of `NAME=value`, or a list of objects with `name` and `value` or `valueFrom`.
fn entries(node: &Value) -> Vec<(String, Value)> {
    let entry = |item: &Value| match item {
        Value::String(text) => Some(match text.split_once('=') {
            Some((name, value)) => (name.trim().to_owned(), Value::from(value)),
            None => (text.trim().to_owned(), Value::Null),
        }),
        _ => Some((text_at(item, "/name")?.to_owned(), item.get("valueFrom").unwrap_or(&item["value"]).clone())),
    };
    match node {
        Value::Object(members) => members.iter().map(|(name, value)| (name.clone(), value.clone())).collect(),
        Value::Array(items) => items.iter().filter_map(entry).collect(),
        _ => Vec::new(),
    }
}

fn text_at<'a>(node: &'a Value, pointer: &str) -> Option<&'a str> {
    node.pointer(pointer)?.as_str()
}

fn scalar(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(_) | Value::Number(_) => Some(value.to_string()),
        _ => None,
    }
}

/// Returns a reference to the variable, for a value that is only known at run time.
fn reference(name: &str) -> String {
    format!("${{env:{}}}", name.replace(['.', '-'], "_"))
}

/// Applies Compose's interpolation, in which `$$` is one `$`.
fn interpolated(name: &str, value: &str) -> String {
    let option = name.replace('_', ".");
    let parts: Vec<String> = value.split("$$").map(|part| variables::from_shell(&option, part)).collect();
    parts.join("$")
}

/// Expands Kubernetes' `$(NAME)` from the earlier variables. A secret becomes a reference, so that it is not printed.
fn expanded(value: &str, earlier: &OptionMap) -> String {
    let mut result = String::new();
    let mut rest = value;
    while let Some((before, after)) = rest.split_once("$(") {
        result.push_str(before);
        let found = after.split_once(')').filter(|(name, _)| is_variable_name(name) && !before.ends_with('$'));
        let Some((name, tail)) = found else {
            result.push_str("$(");
            rest = after;
            continue;
        };
        match earlier.get(name) {
            Some(text) if !is_secret(name) && text.len() <= MAX_COPIED_BYTES => result.push_str(text),
            _ => result.push_str(&reference(name)),
        }
        rest = tail;
    }
    result + rest
}
