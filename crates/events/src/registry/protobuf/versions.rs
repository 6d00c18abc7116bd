//! Compares the versions of a file that a schema imports by several paths.
//!
//! The encoder uses the first version, but a consumer may use any. So they must agree on the wire, by the rules under
//! "Updating A Message Type" in the Protobuf language guide.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::{DescriptorPool, EnumDescriptor, FieldDescriptor, Kind, MessageDescriptor};
use protox::Compiler;

use super::Sources;

/// Fails if two versions disagree about a type that `roots` use.
pub(super) fn check(references: &[(String, String)], roots: Vec<MessageDescriptor>) -> Result<(), String> {
    let used = used_types(roots);
    let first_versions: BTreeMap<_, _> = references.iter().rev().cloned().collect();
    for (index, (file, text)) in references.iter().enumerate() {
        if first_versions.get(file) == Some(text) {
            continue;
        }
        // The file's own imports follow it in the list, unless an earlier file has the same ones.
        let mut sources = first_versions.clone();
        sources.insert(file.clone(), text.clone());
        let pool = compile(file, sources.clone()).or_else(|_| {
            sources.extend(references[index..].iter().rev().cloned());
            compile(file, sources)
        })?;
        if let Some(name) = find_conflict(&used, &pool) {
            return Err(format!(
                "it refers to two versions of {file}, which encode {name} differently; make all references use the same \
                 version"
            ));
        }
    }
    Ok(())
}

fn compile(file: &str, sources: BTreeMap<String, String>) -> Result<DescriptorPool, String> {
    let mut compiler = Compiler::with_file_resolver(Sources(sources));
    compiler.open_file(file).map_err(|error| error.to_string())?;
    Ok(compiler.descriptor_pool())
}

/// Returns the messages and enums that `roots` use, by their full names.
fn used_types(roots: Vec<MessageDescriptor>) -> BTreeMap<String, Kind> {
    let mut unvisited: Vec<Kind> = roots.into_iter().map(Kind::Message).collect();
    let mut used = BTreeMap::new();
    while let Some(kind) = unvisited.pop() {
        let name = match &kind {
            Kind::Message(message) if !used.contains_key(message.full_name()) => {
                unvisited.extend(message.fields().map(|field| field.kind()));
                message.full_name()
            }
            Kind::Enum(definition) => definition.full_name(),
            _ => continue,
        };
        used.insert(name.to_owned(), kind);
    }
    used
}

/// Returns a type or field that a consumer with this pool would misread. Type names are not on the wire, so fields are
/// compared by structure.
fn find_conflict(used: &BTreeMap<String, Kind>, pool: &DescriptorPool) -> Option<String> {
    let mut pairs = Vec::new();
    for (name, kind) in used {
        let message = pool.get_message_by_name(name).map(Kind::Message);
        let other = message.or_else(|| pool.get_enum_by_name(name).map(Kind::Enum));
        pairs.extend(other.map(|other| (name.clone(), kind.clone(), other)));
    }
    let mut compared = BTreeSet::new();
    while let Some((name, written, read)) = pairs.pop() {
        let (Kind::Message(written), Kind::Message(read)) = (&written, &read) else {
            if is_readable(&written, &read) {
                continue;
            }
            return Some(name);
        };
        if !compared.insert([written, read].map(|message| message.full_name().to_owned())) {
            continue;
        }
        for field in written.fields() {
            let name = field.full_name().to_owned();
            if has_moved(&field, read) {
                return Some(name);
            }
            pairs.extend(read.get_field(field.number()).map(|other| (name, field.kind(), other.kind())));
        }
    }
    None
}

/// Returns whether the reader has a field under another number, holds only one of its values, or lets it replace another.
fn has_moved(field: &FieldDescriptor, read: &MessageDescriptor) -> bool {
    if read.get_field_by_name(field.name()).is_some_and(|other| other.number() != field.number()) {
        return true;
    }
    let Some(other) = read.get_field(field.number()) else { return false };
    let is_repeated = |field: &FieldDescriptor| field.is_list() || field.is_map();
    if is_repeated(field) && !is_repeated(&other) {
        return true;
    }
    let Some(oneof) = other.containing_oneof() else { return false };
    let own_oneof = field.containing_oneof();
    let mut members = oneof.fields().filter_map(|member| field.parent_message().get_field(member.number()));
    members.any(|member| member != *field && (own_oneof.is_none() || member.containing_oneof() != own_oneof))
}

fn is_readable(written: &Kind, read: &Kind) -> bool {
    match (written, read) {
        (Kind::Enum(written), Kind::Enum(read)) => has_same_numbers(written, read),
        (Kind::Bytes, other) | (other, Kind::Bytes) => matches!(other, Kind::Bytes | Kind::String | Kind::Message(_)),
        _ => widest(written) == widest(read),
    }
}

fn has_same_numbers(written: &EnumDescriptor, read: &EnumDescriptor) -> bool {
    written
        .values()
        .all(|value| read.get_value_by_name(value.name()).is_none_or(|other| other.number() == value.number()))
}

/// Returns the type that stands for all types with this one's encoding.
fn widest(kind: &Kind) -> Kind {
    match kind {
        Kind::Int32 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => Kind::Int64,
        Kind::Sint32 => Kind::Sint64,
        Kind::Sfixed32 => Kind::Fixed32,
        Kind::Sfixed64 => Kind::Fixed64,
        other => other.clone(),
    }
}
