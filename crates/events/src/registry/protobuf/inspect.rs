//! Checks a JSON payload against its Protobuf message type, and finds the field that `prost_reflect` rejected.
//!
//! `prost_reflect` accepts two errors silently. It omits a missing proto2 `required` field. It also parses an integer
//! as a float, which can round it, if the integer has a fraction or an exponent or does not fit in 64 bits.

use std::borrow::Cow;

use prost_reflect::{Cardinality, FieldDescriptor, Kind as FieldKind, MessageDescriptor};
use serde_json::Value;
use serde_json::value::RawValue;
use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;

use super::convert;
use crate::json::{self, Kind, Member};
use crate::registry::{Mismatch, lenient};

/// A float represents every integer below this exactly.
const EXACT_FLOATS: f64 = 9_007_199_254_740_992.0;

/// The most memory that the library needs for a message, a member of an object and an element of an array.
const MESSAGE_BYTES: usize = 1000;
const MEMBER_BYTES: usize = 350;
const ELEMENT_BYTES: usize = 120;

/// The parsed message may take this much memory, plus [`MEMORY_FACTOR`] times the payload's size.
const BASE_MEMORY: usize = 60_000_000;
const MEMORY_FACTOR: usize = 14;

/// One pass over a payload.
pub(super) struct Inspection<'a> {
    payload: &'a str,
    /// An upper bound for the size of the parsed message.
    memory: usize,
    /// The payload up to `repaired_until`, with the spellings that the library accepts.
    repaired: String,
    repaired_until: usize,
}

impl<'a> Inspection<'a> {
    fn new(payload: &'a RawValue) -> Self {
        Self { payload: payload.get(), memory: 0, repaired: String::new(), repaired_until: 0 }
    }

    /// Checks a payload, and returns the text to pass to the library.
    pub(super) fn prepare(descriptor: &MessageDescriptor, payload: &'a RawValue) -> Result<Cow<'a, str>, RowError> {
        let mut inspection = Self::new(payload);
        inspection.message(descriptor, payload, false)?;
        let Self { payload, memory, repaired, repaired_until } = inspection;
        if memory > BASE_MEMORY + MEMORY_FACTOR * payload.len() {
            let what = "the payload has too many values for the Protobuf encoder";
            let hint = "split the event, or send bulk data as one string";
            return Err(RowError::new(Problem::new(codes::PAYLOAD_TOO_LARGE, what).hint(hint)));
        }
        Ok(if repaired_until == 0 { payload.into() } else { (repaired + &payload[repaired_until..]).into() })
    }

    /// Finds out why the library has rejected a payload.
    pub(super) fn explain(descriptor: &MessageDescriptor, payload: &'a RawValue) -> Mismatch {
        let found = Self::new(payload).message(descriptor, payload, true).err();
        found.unwrap_or_else(|| Mismatch::new(format!("is not a valid {}", descriptor.full_name())))
    }

    /// Replaces a string of the payload if it needs a repair. The values must come in their order.
    fn repair(&mut self, value: &RawValue, repair: fn(&str) -> Option<String>) {
        let Some(text) = json::string(value).and_then(|text| repair(&text)) else { return };
        let start = value.get().as_ptr().addr() - self.payload.as_ptr().addr();
        self.repaired += &self.payload[self.repaired_until..start];
        self.repaired += &Value::String(text).to_string();
        self.repaired_until = start + value.get().len();
    }

    /// Handles a well-known type, which has its own JSON form.
    fn well_known(&mut self, name: &str, value: &RawValue) {
        self.memory += MESSAGE_BYTES;
        match name {
            "BytesValue" => self.repair(value, lenient::without_line_breaks),
            "Timestamp" => self.repair(value, lenient::with_seconds),
            "FieldMask" => self.memory += ELEMENT_BYTES * value.get().matches(',').count(),
            _ => self.count_parts(value),
        }
    }

    /// Counts the parts of a `Struct`, a `ListValue` or an `Any`, each of which can become a message.
    fn count_parts(&mut self, value: &RawValue) {
        if matches!(Kind::of(value), Kind::Object | Kind::Array) {
            self.memory += MESSAGE_BYTES + MEMBER_BYTES;
        }
        for member in json::members(value).unwrap_or_default() {
            self.memory += MESSAGE_BYTES + MEMBER_BYTES;
            self.count_parts(member.value);
        }
        for element in json::elements(value).unwrap_or_default() {
            self.memory += MESSAGE_BYTES;
            self.count_parts(element);
        }
    }

    /// Checks a message's fields. With `is_rejected`, also tries each field alone, to find the one that the library
    /// rejected.
    fn message(&mut self, descriptor: &MessageDescriptor, value: &RawValue, is_rejected: bool) -> Result<(), Mismatch> {
        let members = json::members(value).ok_or_else(|| Mismatch::expected("an object", value))?;
        // One node of the library's B-tree holds eleven fields, and is at least half full.
        self.memory += MESSAGE_BYTES * (1 + members.len() / 6);
        let mut present: Vec<FieldDescriptor> = Vec::new();
        for Member { name, quoted_name, value } in members {
            let field = descriptor.get_field_by_json_name(&name).or_else(|| descriptor.get_field_by_name(&name));
            let Some(field) = field else {
                let problem = format!("is not a field of the message {}", descriptor.full_name());
                return Err(Mismatch::new(problem).inside(json::step_to(&name)));
            };
            if Kind::of(value) == Kind::Null {
                continue;
            }
            let is_rejected = is_rejected && convert(descriptor, &format!("{{{quoted_name}:{value}}}")).is_none();
            let oneof = field.containing_oneof();
            let is_in_same_oneof = |other: &FieldDescriptor| oneof.is_some() && other.containing_oneof() == oneof;
            let conflicting = present.iter().find(|other| **other == field || is_in_same_oneof(other));
            let result = match conflicting {
                Some(other) => Err(Mismatch::new(format!("cannot be set together with the field {}", other.name()))),
                None => self.field(&field, value, is_rejected),
            };
            result.map_err(|mismatch| mismatch.inside(format!(".{name}")))?;
            present.push(field);
        }
        match descriptor.fields().find(|field| field.cardinality() == Cardinality::Required && !present.contains(field))
        {
            Some(field) => Err(Mismatch::new("is required, but missing").inside(format!(".{}", field.name()))),
            None => Ok(()),
        }
    }

    fn field(&mut self, field: &FieldDescriptor, value: &RawValue, is_rejected: bool) -> Result<(), Mismatch> {
        let mut kind = field.kind();
        if let Some(entry) = kind.as_message().filter(|_| field.is_map()) {
            kind = entry.map_entry_value_field().kind();
            for member in json::members(value).ok_or_else(|| Mismatch::expected("an object", value))? {
                self.memory += MEMBER_BYTES;
                // The error path shows `*` instead of the key, because keys are payload and must not reach the log.
                self.single(&kind, member.value, is_rejected).map_err(|mismatch| mismatch.inside(".*".to_owned()))?;
            }
        } else if field.is_list() {
            let elements = json::elements(value).ok_or_else(|| Mismatch::expected("an array", value))?;
            self.memory += ELEMENT_BYTES * (elements.len() + 1);
            for (index, element) in elements.into_iter().enumerate() {
                self.single(&kind, element, is_rejected).map_err(|mismatch| mismatch.inside(format!("[{index}]")))?;
            }
        } else {
            self.single(&kind, value, is_rejected)?;
        }
        match (is_rejected, field.is_list() || field.is_map()) {
            (false, _) => Ok(()),
            (true, false) => Err(Mismatch::new(format!("({}) is not a valid {kind:?}", Kind::of(value)))),
            (true, true) => Err(Mismatch::new(format!("has an entry that is not a valid {kind:?}"))),
        }
    }

    fn single(&mut self, kind: &FieldKind, value: &RawValue, is_rejected: bool) -> Result<(), Mismatch> {
        let text = value.get();
        let is_exact = match kind {
            FieldKind::Message(descriptor) => {
                let Some(name) = descriptor.full_name().strip_prefix("google.protobuf.") else {
                    return self.message(descriptor, value, is_rejected);
                };
                self.well_known(name, value);
                match name {
                    "Int64Value" => text.parse::<i64>().is_ok(),
                    "UInt64Value" => text.parse::<u64>().is_ok(),
                    _ => true,
                }
            }
            FieldKind::Bytes => {
                self.repair(value, lenient::without_line_breaks);
                true
            }
            FieldKind::Int64 | FieldKind::Sint64 | FieldKind::Sfixed64 => text.parse::<i64>().is_ok(),
            FieldKind::Uint64 | FieldKind::Fixed64 => text.parse::<u64>().is_ok(),
            _ => true,
        };
        let may_be_rounded = !is_exact && text.parse::<f64>().is_ok_and(|number| number.abs() >= EXACT_FLOATS);
        if may_be_rounded {
            return Err(Mismatch::new("must be a 64-bit integer without a fraction or an exponent"));
        }
        Ok(())
    }
}
