//! Compiles JSON Schemas whose references stay within a fixed set of documents, and describes violations.

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::sync::Arc;

use jsonschema::error::{TypeKind, ValidationErrorKind as Rule};
use jsonschema::{Retrieve, Uri, ValidationError, ValidationOptions, Validator};
use percent_encoding::percent_decode_str;
use serde_json::Value;

/// The base URI of the documents. It has a directory, so that `../` leaves it instead of being ignored.
const BASE: &str = "walpost:///schemas/";

/// The most characters of a rule's argument in a message.
const MAX_ARGUMENT_LENGTH: usize = 100;

/// The documents that a `$ref` may name, by their relative path or URL.
pub(crate) type Documents = Arc<BTreeMap<String, Value>>;

struct Retriever {
    documents: Documents,
    /// The directory of the root schema's `$id`, against which its relative references resolve.
    own_base: Option<String>,
}

impl Retrieve for Retriever {
    fn retrieve(&self, uri: &Uri<String>) -> Result<Value, Box<dyn Error + Send + Sync>> {
        let uri = uri.as_str();
        let by_id = self.documents.values().find(|document| id_of(document) == Some(uri));
        let path = uri.strip_prefix(BASE).or_else(|| uri.strip_prefix(self.own_base.as_deref()?)).unwrap_or(uri);
        let found = by_id.or_else(|| self.documents.get(&*percent_decode_str(path).decode_utf8_lossy()));
        found.cloned().ok_or_else(|| "walpost reads only the schemas that it was given".into())
    }
}

fn id_of(document: &Value) -> Option<&str> {
    Some(document.get("$id").or_else(|| document.get("id"))?.as_str()?.trim_end_matches('#'))
}

fn options(schema: &Value, documents: &Documents) -> ValidationOptions<'static> {
    let own_base = id_of(schema).and_then(|id| id.get(..=id.rfind('/')?)).map(str::to_owned);
    let retriever = Retriever { documents: Arc::clone(documents), own_base };
    jsonschema::options().with_base_uri(BASE).with_retriever(retriever).should_validate_formats(true)
}

pub(crate) fn compile(schema: &Value, documents: &Documents) -> Result<Validator, String> {
    options(schema, documents).build(schema).map_err(|error| {
        let text = error.to_string().replace(BASE, "").replace("walpost:///", "../");
        let text: String = text.chars().take(400).collect();
        if error.instance_path().is_empty() { text } else { format!("at {}: {text}", error.instance_path()) }
    })
}

/// Returns a schema with its references replaced by their targets. Only circular references remain.
pub(crate) fn dereference(schema: &Value, documents: &Documents) -> Result<Value, String> {
    options(schema, documents).dereference(schema).map_err(|error| error.to_string().replace(BASE, ""))
}

/// Returns the path and the rule of a violation in `payload`. `step_to` formats the name of a member.
pub(crate) fn describe(error: &ValidationError<'_>, payload: &Value, step_to: impl Fn(&str) -> String) -> String {
    let (mut path, mut value) = (String::from("$"), Some(payload));
    for token in error.instance_path().as_str().split('/').skip(1) {
        // A pointer does not distinguish an index from a numeric name, which may be data.
        if let (Some(Value::Array(elements)), Ok(index)) = (value, token.parse::<usize>()) {
            let _ = write!(path, "[{index}]");
            value = elements.get(index);
        } else {
            let name = token.replace("~1", "/").replace("~0", "~");
            path += &step_to(&name);
            value = value.and_then(|object| object.get(&name));
        }
    }
    match error.kind() {
        Rule::Required { property: Value::String(name) } => path += &step_to(name),
        Rule::AdditionalProperties { unexpected } | Rule::UnevaluatedProperties { unexpected } => {
            path.extend(unexpected.first().map(|name| step_to(name)));
        }
        _ => {}
    }
    let argument = argument(error.kind()).filter(|text| text.len() <= MAX_ARGUMENT_LENGTH);
    let argument = argument.map(|text| format!(" ({text})")).unwrap_or_default();
    format!("{path} fails the rule {:?}{argument}", error.kind().keyword())
}

/// Returns the schema's value for a rule.
fn argument(rule: &Rule) -> Option<String> {
    Some(match rule {
        Rule::Minimum { limit }
        | Rule::Maximum { limit }
        | Rule::ExclusiveMinimum { limit }
        | Rule::ExclusiveMaximum { limit } => limit.to_string(),
        Rule::MinLength { limit }
        | Rule::MaxLength { limit }
        | Rule::MinItems { limit }
        | Rule::MaxItems { limit }
        | Rule::MinProperties { limit }
        | Rule::MaxProperties { limit } => limit.to_string(),
        Rule::Constant { expected_value: value } | Rule::Enum { options: value } => value.to_string(),
        Rule::Format { format: text } | Rule::Pattern { pattern: text } => text.clone(),
        Rule::Type { kind: TypeKind::Single(name) } => name.to_string(),
        Rule::Type { kind: TypeKind::Multiple(names) } => {
            names.iter().map(|name| name.to_string()).collect::<Vec<_>>().join(" or ")
        }
        _ => return None,
    })
}
