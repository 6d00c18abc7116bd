//! Writes JSON in Avro's binary encoding, guided by the schema.

mod scalar;

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::schema::{Name, RecordField, RecordSchema};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use walpost_core::diagnostics::row_error::RowError;

use super::{Mismatch, write_count};
use crate::json::{self, Kind, Member};

/// Bounds the recursion for a schema whose defaults contain themselves. A payload uses at most three levels per level
/// of its own: a union, a reference and a record.
const MAX_DEPTH: usize = 4 * json::MAX_DEPTH;

/// How often a payload's bytes may be read. Each level reads them once, and each branch of a union that fails reads
/// them again, which nested unions would multiply without bound.
const MAX_READS: usize = 4 * MAX_DEPTH;

const TOO_COMPLEX: &str = "is too complex or too large with the schema's unions and defaults";

/// The attribute that holds a field's default.
const DEFAULT: &str = "walpost.default";

#[derive(Debug)]
pub(super) struct Encoder {
    root: Schema,
    named: HashMap<Name, Schema>,
}

impl Encoder {
    pub(super) fn new(text: &str, references: &[(String, String)]) -> Result<Self, String> {
        let mut texts: Vec<String> = references.iter().map(|(_, text)| with_unchecked_defaults(text)).collect();
        // One schema can be referred to under several names.
        texts.sort_unstable();
        texts.dedup();
        let (root, others) =
            Schema::parse_str_with_list(&with_unchecked_defaults(text), texts).map_err(|error| error.to_string())?;
        let mut named = HashMap::new();
        others.iter().chain([&root]).for_each(|schema| collect_names(schema, &mut named));
        Ok(Self { root, named })
    }

    pub(super) fn encode(&self, payload: &[u8], output: &mut Vec<u8>) -> Result<(), RowError> {
        if let Some(branch) = text_branch(&self.root) {
            branch.into_iter().for_each(|index| write_count(index, output));
            scalar::write_bytes(json::text(payload)?.as_bytes(), output);
            return Ok(());
        }
        let budget = payload.len().max(4096).saturating_mul(MAX_READS);
        let mut writer = Writer { named: &self.named, output, budget, depth: 0, is_default: false };
        let result = writer.write(&self.root, json::raw(payload)?);
        // A union would report its branches instead of the limit.
        Ok(if writer.is_exhausted() { Err(Mismatch::new(TOO_COMPLEX)) } else { result }?)
    }
}

/// Recognizes the schema of an unexpanded payload: a string, or a union of null and string. Returns the string's index
/// in the union.
#[allow(clippy::option_option, reason = "a plain string has no index")]
fn text_branch(schema: &Schema) -> Option<Option<usize>> {
    match schema {
        Schema::String => Some(None),
        Schema::Union(union) => match union.variants() {
            [Schema::String, Schema::Null] => Some(Some(0)),
            [Schema::Null, Schema::String] => Some(Some(1)),
            _ => None,
        },
        _ => None,
    }
}

/// Moves each field's default to [`DEFAULT`]. Registries accept invalid defaults, such as null for a string, but the
/// library would reject the whole schema.
fn with_unchecked_defaults(text: &str) -> String {
    fn rename(schema: &mut Value) {
        for field in schema.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten() {
            if let Some((default, field)) =
                field.as_object_mut().and_then(|field| Some((field.remove("default")?, field)))
            {
                field.insert(DEFAULT.to_owned(), default);
            }
        }
        match schema {
            Value::Array(elements) => elements.iter_mut().for_each(rename),
            Value::Object(members) => {
                members.iter_mut().filter(|(name, _)| *name != DEFAULT).for_each(|(_, member)| rename(member));
            }
            _ => {}
        }
    }
    let Ok(mut schema) = serde_json::from_str(text) else { return text.to_owned() };
    rename(&mut schema);
    schema.to_string()
}

fn collect_names(schema: &Schema, named: &mut HashMap<Name, Schema>) {
    match schema {
        Schema::Ref { .. } => return,
        Schema::Array(array) => collect_names(&array.items, named),
        Schema::Map(map) => collect_names(&map.types, named),
        Schema::Union(union) => union.variants().iter().for_each(|branch| collect_names(branch, named)),
        Schema::Record(record) => record.fields.iter().for_each(|field| collect_names(&field.schema, named)),
        _ => {}
    }
    named.extend(schema.name().map(|name| (name.clone(), schema.clone())));
}

struct Writer<'a> {
    named: &'a HashMap<Name, Schema>,
    output: &'a mut Vec<u8>,
    /// The number of bytes that may still be read.
    budget: usize,
    depth: usize,
    /// Whether the value is a field's default, which spells bytes differently.
    is_default: bool,
}

impl Writer<'_> {
    /// Defaults can make the output much larger than the payload.
    fn is_exhausted(&self) -> bool {
        self.budget == 0 || self.output.len() > 2 * json::MAX_PAYLOAD_BYTES
    }

    fn write(&mut self, schema: &Schema, value: &RawValue) -> Result<(), Mismatch> {
        self.budget = self.budget.saturating_sub(value.get().len());
        if self.is_exhausted() || self.depth == MAX_DEPTH {
            return Err(Mismatch::new(TOO_COMPLEX));
        }
        self.depth += 1;
        let result = match schema {
            Schema::Record(record) => self.write_record(record, value),
            Schema::Union(union) => self.write_union(union.variants(), value),
            Schema::Array(array) => self.write_array(&array.items, value),
            Schema::Map(map) => self.write_map(&map.types, value),
            Schema::Ref { name } => match self.named.get(name) {
                Some(schema) => self.write(schema, value),
                None => Err(Mismatch::new(format!("has the type {name}, which the schema does not define"))),
            },
            _ => scalar::write(schema, value, self.is_default, self.output)
                .map_err(|expected| Mismatch::new(format!("({}) is not {expected}", Kind::of(value)))),
        };
        self.depth -= 1;
        result
    }

    fn write_record(&mut self, record: &RecordSchema, value: &RawValue) -> Result<(), Mismatch> {
        let mut values = vec![None; record.fields.len()];
        for Member { name, value, .. } in json::members(value).ok_or_else(|| Mismatch::expected("an object", value))? {
            let Some(slot) = record.lookup.get(&*name).and_then(|index| values.get_mut(*index)) else {
                let problem = format!("is not a field of the record {}", record.name);
                return Err(Mismatch::new(problem).inside(json::step_to(&name)));
            };
            *slot = Some(value);
        }
        record.fields.iter().zip(values).try_for_each(|(field, value)| {
            let result = match value {
                Some(value) => self.write(&field.schema, value),
                None => self.write_missing(field),
            };
            result.map_err(|mismatch| mismatch.inside(format!(".{}", field.name)))
        })
    }

    fn write_missing(&mut self, field: &RecordField) -> Result<(), Mismatch> {
        let Some(default) = field.custom_attributes.get(DEFAULT).and_then(|default| to_raw_value(default).ok()) else {
            return self
                .write(&field.schema, RawValue::NULL)
                .map_err(|_| Mismatch::new("is missing, and has no default"));
        };
        let was_default = std::mem::replace(&mut self.is_default, true);
        let result = self.write(&field.schema, &default);
        self.is_default = was_default;
        result.map_err(|_| Mismatch::new("is missing, and its default is invalid"))
    }

    fn write_union(&mut self, branches: &[Schema], value: &RawValue) -> Result<(), Mismatch> {
        let is_null = Kind::of(value) == Kind::Null;
        let mut mismatches = Vec::new();
        let candidates = || branches.iter().enumerate().filter(|(_, branch)| matches!(branch, Schema::Null) == is_null);
        for branch in (0..3).flat_map(|rank| candidates().filter(move |(_, branch)| inexactness(branch) == rank)) {
            match self.write_branch(branch, value) {
                Ok(()) => return Ok(()),
                Err(mismatch) => mismatches.push(mismatch),
            }
        }
        if let Some([Member { name, value, .. }]) = json::members(value).as_deref()
            && let Some(branch) = branches.iter().enumerate().find(|(_, branch)| is_named(branch, name))
        {
            return self.write_branch(branch, value).map_err(|mismatch| mismatch.inside(format!("['{name}']")));
        }
        let only = mismatches.pop().filter(|_| mismatches.is_empty());
        Err(only.unwrap_or_else(|| Mismatch::new(format!("({}) fits no branch of its union", Kind::of(value)))))
    }

    /// Writes nothing if the value does not fit.
    fn write_branch(&mut self, (index, schema): (usize, &Schema), value: &RawValue) -> Result<(), Mismatch> {
        let start = self.output.len();
        write_count(index, self.output);
        self.write(schema, value).inspect_err(|_| self.output.truncate(start))
    }

    fn write_array(&mut self, items: &Schema, value: &RawValue) -> Result<(), Mismatch> {
        let elements = json::elements(value).ok_or_else(|| Mismatch::expected("an array", value))?;
        self.start_block(elements.len());
        for (index, element) in elements.into_iter().enumerate() {
            self.write(items, element).map_err(|mismatch| mismatch.inside(format!("[{index}]")))?;
        }
        write_count(0, self.output);
        Ok(())
    }

    fn write_map(&mut self, values: &Schema, value: &RawValue) -> Result<(), Mismatch> {
        let members = json::members(value).ok_or_else(|| Mismatch::expected("an object", value))?;
        self.start_block(members.len());
        for Member { name, value, .. } in members {
            scalar::write_bytes(name.as_bytes(), self.output);
            // A map's keys are data.
            self.write(values, value).map_err(|mismatch| mismatch.inside(".*".to_owned()))?;
        }
        write_count(0, self.output);
        Ok(())
    }

    /// An array or a map is a series of counted blocks, which an empty block ends.
    fn start_block(&mut self, count: usize) {
        if count > 0 {
            write_count(count, self.output);
        }
    }
}

/// Ranks the branches that would round a number or take any word for base64 after the others.
fn inexactness(branch: &Schema) -> u8 {
    match branch {
        Schema::Float => 2,
        Schema::Double | Schema::Bytes | Schema::Fixed(_) => 1,
        _ => 0,
    }
}

/// Returns whether Avro's JSON encoding selects a union's branch by this name.
fn is_named(branch: &Schema, name: &str) -> bool {
    match branch.name() {
        Some(own) => own.name() == name || own.fullname(None) == name,
        None => matches!(
            (branch, name),
            (Schema::Boolean, "boolean")
                | (Schema::Int, "int")
                | (Schema::Long, "long")
                | (Schema::Float, "float")
                | (Schema::Double, "double")
                | (Schema::Bytes, "bytes")
                | (Schema::String, "string")
                | (Schema::Array(_), "array")
                | (Schema::Map(_), "map")
        ),
    }
}
