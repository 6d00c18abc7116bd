//! Writes JSON in Avro's binary encoding, guided by the schema.

mod references;
mod scalar;
mod union;

use std::collections::HashMap;

use apache_avro::Schema;
use apache_avro::schema::{Name, RecordField, RecordSchema};
use serde_json::Value;
use serde_json::value::{RawValue, to_raw_value};
use walpost_core::diagnostics::row_error::RowError;

use super::{Mismatch, write_count};
use crate::json::{self, Kind, Member};
use crate::spellings::Spellings;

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
        let parse = |text: &str| serde_json::from_str::<Value>(text).map_err(|error| error.to_string());
        let mut schema = parse(text)?;
        if !references.is_empty() {
            let references: Vec<Value> = references.iter().map(|(_, text)| parse(text)).collect::<Result<_, _>>()?;
            references::inline(&mut schema, references)?;
        }
        hide_defaults(&mut schema);
        let root = Schema::parse_str(&schema.to_string()).map_err(|error| error.to_string())?;
        let mut named = HashMap::new();
        visit(&root, &mut |schema| named.extend(schema.name().map(|name| (name.clone(), schema.clone()))));
        Ok(Self { root, named })
    }

    pub(super) fn spellings(&self) -> Spellings {
        let mut spellings = Spellings::default();
        visit(&self.root, &mut |schema| match schema {
            Schema::Record(record) => {
                for field in &record.fields {
                    spellings.add_field(&[std::slice::from_ref(&field.name), &field.aliases].concat());
                }
            }
            Schema::Union(union) => {
                for branch in union.variants() {
                    spellings.add_branch(&union::names(branch));
                }
            }
            _ => {}
        });
        spellings
    }

    /// Appends the encoded payload. Returns the name of a record that was only the most likely of its union.
    pub(super) fn encode(
        &self,
        payload: &[u8],
        record_name: &str,
        output: &mut Vec<u8>,
    ) -> Result<Option<String>, RowError> {
        if let Some(branch) = text_branch(&self.root) {
            if let Some(index) = branch {
                write_count(index, output);
            }
            scalar::write_bytes(json::text(payload)?.as_bytes(), output);
            return Ok(None);
        }
        let budget = payload.len().max(4096).saturating_mul(MAX_READS);
        let mut writer =
            Writer { named: &self.named, record_name, output, budget, depth: 0, is_default: false, guess: None };
        let result = writer.write(&self.root, json::raw(payload)?);
        // A union would report its branches instead of the limit.
        if writer.is_exhausted() {
            return Err(Mismatch::new(TOO_COMPLEX).into());
        }
        result?;
        Ok(writer.guess)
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
fn hide_defaults(schema: &mut Value) {
    for field in schema.get_mut("fields").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(field) = field.as_object_mut()
            && let Some(default) = field.remove("default")
        {
            field.insert(DEFAULT.to_owned(), default);
        }
    }
    for part in references::parts(schema) {
        hide_defaults(part);
    }
}

/// Visits each type that a schema defines.
fn visit(schema: &Schema, visitor: &mut impl FnMut(&Schema)) {
    match schema {
        Schema::Ref { .. } => return,
        Schema::Array(array) => visit(&array.items, visitor),
        Schema::Map(map) => visit(&map.types, visitor),
        Schema::Union(union) => union.variants().iter().for_each(|branch| visit(branch, visitor)),
        Schema::Record(record) => record.fields.iter().for_each(|field| visit(&field.schema, visitor)),
        _ => {}
    }
    visitor(schema);
}

struct Writer<'a> {
    named: &'a HashMap<Name, Schema>,
    record_name: &'a str,
    output: &'a mut Vec<u8>,
    /// The number of bytes that may still be read.
    budget: usize,
    depth: usize,
    /// Whether the value is a field's default, which spells bytes differently.
    is_default: bool,
    /// A record that was only the most likely of its union.
    guess: Option<String>,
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
