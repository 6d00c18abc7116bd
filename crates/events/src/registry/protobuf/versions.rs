//! Compares the versions of a file that a schema imports by several paths.
//!
//! The encoder uses the first version, but a consumer may use any. So they must agree on the wire, by the rules under
//! "Updating A Message Type" in the Protobuf language guide.

use std::collections::{BTreeMap, BTreeSet};

use prost_reflect::prost_types::field_descriptor_proto::{Label, Type};
use prost_reflect::prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto};
use prost_reflect::{Kind, MessageDescriptor};
use protox::file::File;

/// The members of each message and enum of a file, by the type's full name.
type Types = BTreeMap<String, Vec<Member>>;

/// A field or an enum value.
struct Member {
    name: String,
    number: i32,
    encoding: Encoding,
}

#[derive(PartialEq, Eq)]
enum Encoding {
    /// One type stands for all that are compatible with it.
    Number {
        family: Type,
        is_repeated: bool,
    },
    Bytes,
    /// A message or an enum, without its qualifiers.
    Named(String),
    EnumValue,
}

/// Fails if two versions disagree about a type that `roots` use.
pub(super) fn check(references: &[(String, String)], roots: Vec<MessageDescriptor>) -> Result<(), String> {
    let used = used_types(roots);
    let mut first_texts = BTreeMap::new();
    for (file, text) in references {
        let first_text = *first_texts.entry(file).or_insert(text);
        if first_text == text {
            continue;
        }
        let first = parse(file, first_text)?;
        let other = parse(file, text)?;
        for name in &used {
            if let Some(members) = first.get(name)
                && let Some(others) = other.get(name)
                && let Some(member) = members.iter().find(|member| member.conflicts_with(others))
            {
                return Err(format!(
                    "it refers to two versions of {file}, which give {name}.{} different numbers or types; make all \
                     references use the same version",
                    member.name
                ));
            }
        }
    }
    Ok(())
}

impl Member {
    fn conflicts_with(&self, others: &[Self]) -> bool {
        let is_renumbered = others.iter().any(|other| other.name == self.name && other.number != self.number);
        let is_retyped = others.iter().any(|other| other.number == self.number && other.encoding != self.encoding);
        is_renumbered || is_retyped
    }
}

fn used_types(mut unvisited: Vec<MessageDescriptor>) -> BTreeSet<String> {
    let mut used = BTreeSet::new();
    while let Some(message) = unvisited.pop() {
        if !used.insert(message.full_name().to_owned()) {
            continue;
        }
        for field in message.fields() {
            match field.kind() {
                Kind::Message(child) => unvisited.push(child),
                Kind::Enum(child) => {
                    used.insert(child.full_name().to_owned());
                }
                _ => {}
            }
        }
    }
    used
}

fn parse(name: &str, text: &str) -> Result<Types, String> {
    let file = File::from_source(name, text).map_err(|error| error.to_string())?;
    let file = file.file_descriptor_proto();
    let mut types = Types::new();
    collect(file.package(), &file.message_type, &file.enum_type, &mut types);
    Ok(types)
}

fn collect(scope: &str, messages: &[DescriptorProto], enums: &[EnumDescriptorProto], types: &mut Types) {
    let qualify = |name: &str| if scope.is_empty() { name.to_owned() } else { format!("{scope}.{name}") };
    for definition in enums {
        let values = definition.value.iter().map(|value| Member {
            name: value.name().to_owned(),
            number: value.number(),
            encoding: Encoding::EnumValue,
        });
        types.insert(qualify(definition.name()), values.collect());
    }
    for message in messages {
        let fields = message.field.iter().map(|field| Member {
            name: field.name().to_owned(),
            number: field.number(),
            encoding: encoding(field),
        });
        let name = qualify(message.name());
        collect(&name, &message.nested_type, &message.enum_type, types);
        types.insert(name, fields.collect());
    }
}

fn encoding(field: &FieldDescriptorProto) -> Encoding {
    if let Some(name) = &field.type_name {
        return Encoding::Named(name.rsplit('.').next().unwrap_or(name).to_owned());
    }
    let family = match field.r#type() {
        Type::String | Type::Bytes => return Encoding::Bytes,
        Type::Int32 | Type::Uint32 | Type::Uint64 | Type::Bool => Type::Int64,
        Type::Sint32 => Type::Sint64,
        Type::Sfixed32 => Type::Fixed32,
        Type::Sfixed64 => Type::Fixed64,
        other => other,
    };
    Encoding::Number { family, is_repeated: field.label() == Label::Repeated }
}
