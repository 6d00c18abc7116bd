//! The JSON Schemas of a contract directory, and the validation of payloads against them.

mod budget;
mod check;
mod compatibility;
mod paths;
mod shape;
#[cfg(test)]
mod tests;
mod typos;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use serde_json::Value;
use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;

use crate::json;
use crate::json_schema::{Documents, JsonSchema};

/// The subdirectory that holds sample payloads.
pub const SAMPLES: &str = "samples/";

/// The content of each `.json` file of a directory, by its relative path.
pub type Files = BTreeMap<String, Vec<u8>>;

/// Something that is wrong with a file of a contract directory.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FileProblem {
    /// The file's path within the directory.
    pub file: String,
    /// What is wrong with it.
    pub problem: Problem,
}

impl FileProblem {
    fn new(file: &str, problem: Problem) -> Self {
        Self { file: file.to_owned(), problem }
    }
}

/// The compiled schemas of a directory.
#[derive(Debug)]
pub struct Contracts {
    documents: Documents,
    /// The schemas by event type and version.
    schemas: BTreeMap<String, BTreeMap<u32, Schema>>,
    /// The property names that occur in any schema.
    names: BTreeSet<String>,
}

#[derive(Debug)]
struct Schema {
    file: String,
    compiled: JsonSchema,
}

impl Contracts {
    /// Compiles the schemas among `files`.
    ///
    /// # Errors
    /// Returns the problem of each file that is not valid JSON, or not a valid schema.
    pub fn compile(files: &Files) -> Result<Self, Vec<FileProblem>> {
        let mut problems = Vec::new();
        let mut documents = BTreeMap::new();
        for (file, content) in files.iter().filter(|(file, _)| !file.starts_with(SAMPLES)) {
            match serde_json::from_slice::<Value>(content) {
                Ok(document) => drop(documents.insert(file.clone(), document)),
                Err(error) => {
                    let problem = Problem::new(codes::CONTRACT_INVALID, "invalid JSON").cause(error);
                    problems.push(FileProblem::new(file, problem));
                }
            }
        }
        let mut contracts = Self { documents: Arc::new(documents), schemas: BTreeMap::new(), names: BTreeSet::new() };
        for (file, document) in contracts.documents.iter() {
            collect_names(document, &mut contracts.names);
            let Some((event_type, version)) = name_of_schema(file) else { continue };
            match JsonSchema::compile(document, &contracts.documents) {
                Ok(compiled) => {
                    let versions = contracts.schemas.entry(event_type.to_owned()).or_default();
                    versions.insert(version, Schema { file: file.clone(), compiled });
                }
                Err(error) => problems.push(FileProblem::new(file, invalid_schema(error))),
            }
        }
        if problems.is_empty() && contracts.schemas.is_empty() {
            let problem = Problem::new(codes::CONTRACT_INVALID, "the directory has no schema")
                .hint("name each one after its event type and version, as in OrderCreated.v1.json");
            problems.push(FileProblem::new("", problem));
        }
        if problems.is_empty() { Ok(contracts) } else { Err(problems) }
    }

    /// Returns the number of schemas.
    #[must_use]
    pub fn count(&self) -> usize {
        self.schemas.values().map(BTreeMap::len).sum()
    }

    fn schema(&self, event_type: &str, version: u32) -> Option<&Schema> {
        self.schemas.get(event_type)?.get(&version)
    }

    /// Validates a payload. With `is_private`, the message has only those member names that a schema has too.
    fn validate(&self, schema: &Schema, payload: &[u8], is_private: bool) -> Result<(), RowError> {
        let step_to = |name: &str| match self.names.contains(name) {
            true => format!(".{name}"),
            false if is_private => ".*".to_owned(),
            false => json::step_to(name),
        };
        let Some(violation) = schema.compiled.violation(&json::parsed(payload)?, step_to) else { return Ok(()) };
        let what = format!("the payload violates {}", schema.file);
        let problem = Problem::new(codes::CONTRACT_VIOLATED, what).cause(violation).hint("correct it or the schema");
        Err(RowError::new(problem))
    }
}

impl PartialEq for Contracts {
    fn eq(&self, other: &Self) -> bool {
        self.documents == other.documents
    }
}

/// The validation step of one outbox.
#[derive(Debug, PartialEq)]
pub struct Validation {
    contracts: Contracts,
    /// The column that holds an event's schema version.
    pub version_column: String,
    /// Whether the table must have that column.
    pub requires_version: bool,
    /// Whether an event that has no schema is published instead of rejected.
    pub allows_missing_schema: bool,
}

impl Validation {
    /// Creates a step that reads the optional column `schema_version`, and rejects events that have no schema.
    #[must_use]
    pub fn new(contracts: Contracts) -> Self {
        let version_column = "schema_version".to_owned();
        Self { contracts, version_column, requires_version: false, allows_missing_schema: false }
    }

    /// Returns whether any schema has a field with this name.
    #[must_use]
    pub fn has_field(&self, name: &str) -> bool {
        self.contracts.names.contains(name)
    }

    pub(crate) fn apply(
        &self,
        (event_type, version): (Option<&[u8]>, Option<&[u8]>),
        payload: &[u8],
        is_private: bool,
    ) -> Result<(), RowError> {
        let number = match version {
            Some(text) => std::str::from_utf8(text).ok().and_then(|text| version_number(text.trim_start_matches('v'))),
            None => Some(1),
        };
        let name = event_type.and_then(|name| std::str::from_utf8(name).ok());
        if let Some(schema) = name.zip(number).and_then(|(name, number)| self.contracts.schema(name, number)) {
            return self.contracts.validate(schema, payload, is_private);
        }
        let (reason, hint) = match (event_type, number) {
            _ if self.allows_missing_schema => return Ok(()),
            (None, _) => ("its type is NULL".to_owned(), "correct the row"),
            (_, None) => (format!("its column {:?} is not a version number", self.version_column), "correct the row"),
            (Some(name), Some(number)) => {
                let file = json::quoted(&[name, format!(".v{number}.json").as_bytes()].concat());
                (format!("the contract directory has no file {file}"), "add it and restart the relay")
            }
        };
        let what = format!("the event has no schema, because {reason}");
        Err(RowError::new(Problem::new(codes::CONTRACT_MISSING, what).hint(hint)))
    }
}

fn invalid_schema(cause: impl fmt::Display) -> Problem {
    Problem::new(codes::CONTRACT_INVALID, "invalid schema").cause(cause)
}

/// Splits `OrderCreated.v2.json` into the event type and the version. Files in subdirectories are not event schemas.
fn name_of_schema(file: &str) -> Option<(&str, u32)> {
    let (event_type, version) = file.strip_suffix(".json")?.rsplit_once(".v")?;
    (!file.contains('/')).then_some((event_type, version_number(version)?))
}

/// Parses a number without a sign or leading zeros, so that a version has only one file name.
fn version_number(text: &str) -> Option<u32> {
    text.parse().ok().filter(|_| text == "0" || !text.starts_with(['0', '+']))
}

fn collect_names(schema: &Value, names: &mut BTreeSet<String>) {
    match schema {
        Value::Object(members) => {
            let properties = members.get("properties").and_then(Value::as_object).into_iter().flatten();
            let required = members.get("required").and_then(Value::as_array).into_iter().flatten();
            names.extend(properties.map(|(name, _)| name.clone()));
            names.extend(required.filter_map(Value::as_str).map(str::to_owned));
            members.values().for_each(|member| collect_names(member, names));
        }
        Value::Array(elements) => elements.iter().for_each(|element| collect_names(element, names)),
        _ => {}
    }
}
