//! Checks the monitoring and Kubernetes files in `deploy/` with the tools that read them.

mod alerts;
mod cluster;
mod compose;
mod dashboard;
mod helm;
mod incidents;
mod installation;
mod kubelet;
mod release;
mod samples;

use std::path::{Path, PathBuf};
use std::process::Command;

use saphyr::{LoadableYamlNode, Yaml};
use serde_json::{Value, json};
use walpost::telemetry::reference;

const ALERTS: &str = "deploy/prometheus/alerts.yml";

fn repository(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// Runs a command in the repository, asserts that it succeeds, and returns its output.
#[track_caller]
fn output_of(command: &mut Command) -> String {
    let output = command.current_dir(repository("")).output().unwrap();
    let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    assert!(output.status.success(), "{command:?}\n{stdout}\n{stderr}");
    stdout.into_owned()
}

/// Parses YAML documents into JSON values, which are easier to index and compare.
fn yaml(text: &str) -> Vec<Value> {
    fn convert(node: &Yaml<'_>) -> Value {
        match node {
            Yaml::Mapping(map) => map.iter().map(|(key, value)| (key.as_str().unwrap(), convert(value))).collect(),
            Yaml::Sequence(items) => items.iter().map(convert).collect(),
            scalar => (scalar.as_str().map(Value::from))
                .or_else(|| scalar.as_bool().map(Value::from))
                .or_else(|| scalar.as_integer().map(Value::from))
                .unwrap_or_else(|| json!(scalar.as_floating_point())),
        }
    }
    Yaml::load_from_str(text).unwrap().iter().map(convert).collect()
}

/// Returns the elements of a list, or none if the value is absent.
fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Asserts that a PromQL expression reads at least one metric of the relay, and none that the relay lacks.
#[track_caller]
fn assert_metrics_exist(expression: &str) {
    let reference = reference::render();
    let words = expression.split(|ch: char| !ch.is_ascii_alphanumeric() && ch != '_');
    let names: Vec<&str> = words.filter(|word| word.starts_with("walpost_") || word.starts_with("process_")).collect();
    assert!(!names.is_empty(), "{expression} reads no metric");
    for name in names {
        let row = format!("| `{}` |", name.trim_end_matches("_bucket"));
        assert!(reference.contains(&row), "{name} does not exist: {expression}");
    }
}
