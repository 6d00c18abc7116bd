//! Checks a JSON payload against its Protobuf message type, and finds the field that `prost_reflect` rejected.
//!
//! `prost_reflect` accepts two errors silently. It omits a missing proto2 `required` field. It also parses an integer
//! as a float, which can round it, if the integer has a fraction or an exponent or does not fit in 64 bits.

use prost_reflect::{Cardinality, FieldDescriptor, Kind as FieldKind, MessageDescriptor};
use serde_json::value::RawValue;

use super::convert;
use crate::json::{self, Kind, Member};
use crate::registry::Mismatch;

/// A float represents every integer below this exactly.
const EXACT_FLOATS: f64 = 9_007_199_254_740_992.0;

/// Checks a message's fields. With `is_rejected`, also tries each field alone, to find the one that the library
/// rejected.
pub(super) fn message(descriptor: &MessageDescriptor, value: &RawValue, is_rejected: bool) -> Result<(), Mismatch> {
    let members = json::members(value).ok_or_else(|| Mismatch::expected("an object", value))?;
    let mut present: Vec<FieldDescriptor> = Vec::with_capacity(members.len());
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
            None => self::field(&field, value, is_rejected),
        };
        result.map_err(|mismatch| mismatch.inside(format!(".{name}")))?;
        present.push(field);
    }
    match descriptor.fields().find(|field| field.cardinality() == Cardinality::Required && !present.contains(field)) {
        Some(field) => Err(Mismatch::new("is required, but missing").inside(format!(".{}", field.name()))),
        None => Ok(()),
    }
}

fn field(field: &FieldDescriptor, value: &RawValue, is_rejected: bool) -> Result<(), Mismatch> {
    let mut kind = field.kind();
    if let Some(entry) = kind.as_message().filter(|_| field.is_map()) {
        kind = entry.map_entry_value_field().kind();
        for member in json::members(value).ok_or_else(|| Mismatch::expected("an object", value))? {
            // The error path shows `*` instead of the key, because keys are payload and must not reach the log.
            single(&kind, member.value, is_rejected).map_err(|mismatch| mismatch.inside(".*".to_owned()))?;
        }
    } else if field.is_list() {
        let elements = json::elements(value).ok_or_else(|| Mismatch::expected("an array", value))?;
        for (index, element) in elements.into_iter().enumerate() {
            single(&kind, element, is_rejected).map_err(|mismatch| mismatch.inside(format!("[{index}]")))?;
        }
    } else {
        single(&kind, value, is_rejected)?;
    }
    match (is_rejected, field.is_list() || field.is_map()) {
        (false, _) => Ok(()),
        (true, false) => Err(Mismatch::new(format!("({}) is not a valid {kind:?}", Kind::of(value)))),
        (true, true) => Err(Mismatch::new(format!("has an entry that is not a valid {kind:?}"))),
    }
}

fn single(kind: &FieldKind, value: &RawValue, is_rejected: bool) -> Result<(), Mismatch> {
    let text = value.get();
    let is_exact = match kind {
        FieldKind::Message(descriptor) => match descriptor.full_name().strip_prefix("google.protobuf.") {
            Some("Int64Value") => text.parse::<i64>().is_ok(),
            Some("UInt64Value") => text.parse::<u64>().is_ok(),
            // The other well-known types have their own JSON forms.
            Some(_) => true,
            None => return message(descriptor, value, is_rejected),
        },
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
