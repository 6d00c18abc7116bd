//! Compiles JSON Schemas whose references stay within a fixed set of documents, and describes violations.

mod expansion;
mod node;

use std::collections::BTreeMap;
use std::error::Error;
use std::fmt::Write as _;
use std::sync::{Arc, OnceLock};

use jsonschema::error::{TypeKind, ValidationErrorKind as Rule};
use jsonschema::{Registry, Retrieve, Uri, ValidationError, Validator};
pub(crate) use node::Node;
use percent_encoding::percent_decode_str;
use serde_json::{Value, json};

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
        found.or_else(|| self.by_relative_name(uri)).cloned().ok_or_else(|| "unknown schema".into())
    }
}

fn id_of(document: &Value) -> Option<&str> {
    Some(document.get("$id").or_else(|| document.get("id"))?.as_str()?.trim_end_matches('#'))
}

impl Retriever {
    fn new(schema: &Value, documents: &Documents) -> Self {
        let own_base = id_of(schema).and_then(|id| id.get(..=id.rfind('/')?)).map(str::to_owned);
        Self { documents: Arc::clone(documents), own_base }
    }

    /// Finds a registry's reference with a name such as `./address.json`, which is the text of its `$ref`.
    fn by_relative_name(&self, uri: &str) -> Option<&Value> {
        let base = referencing::uri::from_str(self.own_base.as_deref().unwrap_or(BASE)).ok()?;
        let mut by_suffix = Vec::new();
        for (name, document) in self.documents.iter() {
            if !["./", "../", "/"].iter().any(|start| name.starts_with(start)) {
                continue;
            }
            if referencing::uri::resolve_against(&base.borrow(), name).is_ok_and(|resolved| resolved.as_str() == uri) {
                return Some(document);
            }
            // The name may be relative to another reference.
            if uri.ends_with(&format!("/{}", name.trim_start_matches(['.', '/']))) {
                by_suffix.push(document);
            }
        }
        by_suffix.pop().filter(|_| by_suffix.is_empty())
    }
}

/// A compiled schema.
#[derive(Debug)]
pub(crate) struct JsonSchema {
    schema: Value,
    documents: Documents,
    validator: Validator,
    /// Describes violations. It is compiled at the first one, from schemas with [opaque branches](hide_branches).
    explainer: OnceLock<Option<Validator>>,
}

impl JsonSchema {
    /// Compiles a schema of a registry. Without `$schema`, it is draft 7 there, unless it is valid only in 2020-12.
    pub(crate) fn registered(text: &str, references: &[(String, String)]) -> Result<Self, String> {
        let parse = |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
        let schema = parse(text)?;
        let mut documents = BTreeMap::new();
        for (name, text) in references {
            documents.entry(name.clone()).or_insert(parse(text)?);
            // A bare name may be relative to another reference too.
            if !name.starts_with(['.', '/']) && !name.contains(':') {
                documents.entry(format!("./{name}")).or_insert(parse(text)?);
            }
        }
        if schema.get("$schema").is_none() {
            let documents = documents.iter().map(|(name, document)| (name.clone(), as_draft_7(document)));
            if let Ok(compiled) = Self::compile(&as_draft_7(&schema), &Arc::new(documents.collect())) {
                return Ok(compiled);
            }
        }
        Self::compile(&schema, &Arc::new(documents))
    }

    pub(crate) fn compile(schema: &Value, documents: &Documents) -> Result<Self, String> {
        // The validator explains a reference that cannot be resolved.
        if let Ok((registry, base)) = index(schema, documents) {
            expansion::check(Node::root(schema, &registry, &base))?;
        }
        let validator = validator(schema, documents).map_err(|error| match error.kind() {
            Rule::Referencing(referencing::Error::Unretrievable { uri, .. }) => {
                let target = uri.replace(BASE, "").replace("walpost:///", "../");
                format!("a $ref or $schema names {target:?}, which is not among the schemas that walpost may read")
            }
            _ if error.instance_path().as_str().ends_with("/type") => format!(
                "at {}: the types are object, array, string, integer, number, boolean and null",
                error.instance_path()
            ),
            _ => {
                let text: String = error.to_string().replace(BASE, "").chars().take(400).collect();
                if error.instance_path().is_empty() { text } else { format!("at {}: {text}", error.instance_path()) }
            }
        })?;
        Ok(Self { schema: schema.clone(), documents: Arc::clone(documents), validator, explainer: OnceLock::new() })
    }

    /// Returns the path and the rule of a payload's first violation. `step_to` formats the name of a member.
    pub(crate) fn violation(&self, payload: &Value, step_to: impl Fn(&str) -> String) -> Option<String> {
        if self.validator.is_valid(payload) {
            return None;
        }
        let explainer = self.explainer.get_or_init(|| {
            let (mut schema, mut documents) = (self.schema.clone(), BTreeMap::clone(&self.documents));
            let has_if = documents.values().chain([&schema]).any(|schema| schema.to_string().contains("unevaluated"));
            documents.values_mut().chain([&mut schema]).for_each(|schema| hide_branches(schema, has_if));
            validator(&schema, &Arc::new(documents)).ok()
        });
        // There is no explainer if a `$ref` points into a branch.
        let error = explainer.as_ref().and_then(|explainer| explainer.validate(payload).err());
        Some(error.map_or_else(|| "$ fails the schema".to_owned(), |error| describe(&error, payload, step_to)))
    }

    /// Returns an index of the schema and of everything that it refers to, and the schema's URI in it.
    pub(crate) fn index(&self) -> Result<(Registry<'_>, Uri<String>), referencing::Error> {
        index(&self.schema, &self.documents)
    }

    /// Returns whether both schemas, and all documents that they may refer to, are equal.
    pub(crate) fn is_same_as(&self, other: &Self) -> bool {
        self.schema == other.schema && self.documents == other.documents
    }

    pub(crate) fn document(&self) -> &Value {
        &self.schema
    }
}

fn index<'a>(schema: &'a Value, documents: &Documents) -> Result<(Registry<'a>, Uri<String>), referencing::Error> {
    let registry = Registry::new().retriever(Retriever::new(schema, documents));
    Ok((registry.add(BASE, schema)?.prepare()?, referencing::uri::from_str(BASE)?))
}

fn as_draft_7(schema: &Value) -> Value {
    let mut schema = schema.clone();
    if let Value::Object(keywords) = &mut schema {
        keywords.entry("$schema").or_insert("http://json-schema.org/draft-07/schema#".into());
    }
    schema
}

fn validator(schema: &Value, documents: &Documents) -> Result<Validator, ValidationError<'static>> {
    let options = jsonschema::options().with_base_uri(BASE).should_validate_formats(true);
    options.with_retriever(Retriever::new(schema, documents)).build(schema)
}

/// Wraps each branch of `anyOf` and `oneOf` in an equivalent schema that reports no errors from within.
///
/// The library collects every error of every branch, which takes exponential memory for a recursive schema. Only the
/// form with `if` lets `unevaluatedProperties` see a branch, but old drafts lack that keyword.
fn hide_branches(schema: &mut Value, has_if: bool) {
    match schema {
        Value::Array(elements) => elements.iter_mut().for_each(|element| hide_branches(element, has_if)),
        Value::Object(members) => {
            for (keyword, value) in members {
                hide_branches(value, has_if);
                let branches = value.as_array_mut().filter(|_| keyword == "anyOf" || keyword == "oneOf");
                for branch in branches.into_iter().flatten() {
                    let inner = branch.take();
                    *branch = if has_if {
                        json!({"if": inner, "then": {}, "else": false})
                    } else {
                        json!({"not": {"not": inner}})
                    };
                }
            }
        }
        _ => {}
    }
}

fn describe(error: &ValidationError<'_>, payload: &Value, step_to: impl Fn(&str) -> String) -> String {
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
        Rule::Required { property: Value::String(name) } => path = path + &step_to(name) + " is missing, which",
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
