//! Schema registries: the real Apicurio Registry, and a stub for authentication and outages.

mod apicurio;
mod stub;

pub use apicurio::Apicurio;
use serde_json::{Value, json};
pub use stub::{Outage, StubRegistry};

/// A schema, as Confluent's API takes and returns it.
#[derive(Clone, Debug)]
pub struct Schema(Value);

impl Schema {
    /// Returns an Avro schema. The API omits the type of these.
    #[must_use]
    pub fn avro(text: &str) -> Self {
        Self(json!({ "schema": text }))
    }

    /// Returns a Protobuf schema.
    #[must_use]
    pub fn protobuf(text: &str) -> Self {
        Self(json!({ "schema": text, "schemaType": "PROTOBUF" }))
    }

    /// Returns a JSON Schema.
    #[must_use]
    pub fn json(text: &str) -> Self {
        Self(json!({ "schema": text, "schemaType": "JSON" }))
    }

    /// Adds a rule of Confluent's data contracts.
    #[must_use]
    pub fn with_rule(mut self, kind: &str) -> Self {
        self.0["ruleSet"] = json!({ "domainRules": [{ "name": "rule", "type": kind, "tags": ["PII"] }] });
        self
    }

    /// Sets the schema's only reference, which resolves `name` to version 1 of `subject`.
    #[must_use]
    pub fn referring_to(mut self, name: &str, subject: &str) -> Self {
        self.0["references"] = json!([{ "name": name, "subject": subject, "version": 1 }]);
        self
    }
}
