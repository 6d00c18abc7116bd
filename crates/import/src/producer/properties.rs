//! The producer properties in the input, and how each is written to `[sink.kafka]`.

use crate::draft::Draft;
use crate::option_map::OptionMap;
use crate::text::{Reference, is_secret};

/// The producer properties of a connector, merged with those of its worker.
pub(crate) struct Properties {
    /// The merged properties that have not been imported yet.
    pub(super) remaining: OptionMap,
    /// The properties that the connector itself sets.
    own: OptionMap,
    /// The prefix that the connector's properties had.
    prefix: &'static str,
}

impl Properties {
    /// Merges the properties. The connector's take precedence over the worker's.
    pub(crate) fn new(worker: &OptionMap, own: OptionMap, prefix: &'static str) -> Self {
        let mut remaining = worker.clone();
        for (name, value) in own.iter() {
            remaining.put(name, value);
        }
        Self { remaining, own, prefix }
    }

    pub(super) fn take(&mut self, name: &str) -> Option<String> {
        self.remaining.take(name)
    }

    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.remaining.get(name)
    }

    /// Returns a property's name with the prefix that it had in the input.
    pub(super) fn full_name(&self, name: &str) -> String {
        let prefix = if self.own.has(name) { self.prefix } else { "producer." };
        format!("{prefix}{name}")
    }
}

/// Writes a property. A secret is replaced with a reference.
pub(super) fn property(name: &str, value: &str, draft: &mut Draft) {
    let translated = match Reference::of(value) {
        Some(Reference::Variable(variable)) => {
            draft.require_variable(&variable);
            format!("${{{variable}}}")
        }
        Some(Reference::File(path)) => format!("${{file:{path}}}"),
        Some(Reference::Foreign(_)) => variable_for(name, draft),
        None if is_secret(name) || name == "ssl.key.pem" => variable_for(name, draft),
        None => draft.translate(value),
    };
    draft.option(name, &translated);
}

/// Returns a reference to a new environment variable, to replace a value that is secret or that only Connect can
/// resolve.
fn variable_for(name: &str, draft: &mut Draft) -> String {
    let variable = format!("KAFKA_{}", name.to_uppercase().replace(['.', '-'], "_"));
    draft.require_variable(&variable);
    format!("${{{variable}}}")
}
