//! Encodes JSON as a Protobuf message, by the canonical JSON mapping.

mod inspect;
mod versions;

use std::collections::BTreeMap;

use inspect::Inspection;
use prost::Message as _;
use prost_reflect::{DynamicMessage, FieldDescriptor, FileDescriptor, Kind, MessageDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde_json::value::RawValue;
use walpost_core::diagnostics::row_error::RowError;

use super::{Mismatch, resembles, write_count};
use crate::json;
use crate::spellings::Spellings;

/// The files that a registry resolves without a reference, apart from the well-known types.
const BUILT_IN: &str = include_str!("protobuf/built_in.txt");

/// The file name of the subject's own schema.
const ROOT: &str = "walpost-subject.proto";

/// The compiler recurses for each level of braces, without a limit of its own.
const MAX_NESTING: usize = 100;

#[derive(Debug)]
pub(super) struct Encoder {
    /// The top-level messages come first, in file order. Never empty.
    messages: Vec<MessageType>,
}

#[derive(Debug, Clone)]
struct MessageType {
    /// The indexes that lead from the file to this message.
    path: Vec<usize>,
    descriptor: MessageDescriptor,
}

impl MessageType {
    /// A nested message needs its full name, so that an event's type cannot select one by chance.
    fn is_named(&self, name: &str) -> bool {
        let is_top_level = self.path.len() == 1;
        self.descriptor.full_name() == name || (is_top_level && self.descriptor.name() == name)
    }

    /// Writes the path as a counted list of indexes. The path `[0]` is abbreviated to an empty list.
    fn write_path(&self, output: &mut Vec<u8>) {
        if self.path == [0] {
            return write_count(0, output);
        }
        write_count(self.path.len(), output);
        for &index in &self.path {
            write_count(index, output);
        }
    }
}

/// The text of each file by its name. The well-known types are built in.
struct Sources(BTreeMap<String, String>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        if let Some(text) = self.0.get(name) {
            return File::from_source(name, text);
        }
        match built_in_files().find(|(known, _)| *known == name) {
            Some((_, text)) => File::from_source(name, &format!("syntax = \"proto3\";\n{text}")),
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

/// Returns the name and the text of each file in [`BUILT_IN`].
pub(super) fn built_in_files() -> impl Iterator<Item = (&'static str, &'static str)> {
    BUILT_IN.split("\n// file ").skip(1).filter_map(|section| section.split_once('\n'))
}

impl Encoder {
    pub(super) fn new(text: &str, references: &[(String, String)]) -> Result<Self, String> {
        // Of several versions of one file, the first is used.
        let mut sources: BTreeMap<_, _> = references.iter().rev().cloned().collect();
        sources.insert(ROOT.to_owned(), text.to_owned());
        if nesting(text) > MAX_NESTING || references.iter().any(|(_, text)| nesting(text) > MAX_NESTING) {
            return Err(format!("it has more than {MAX_NESTING} levels of nesting"));
        }
        let mut compiler = Compiler::with_file_resolver(Sources(sources));
        compiler.open_file(ROOT).map_err(|error| error.to_string())?;
        let file = compiler.descriptor_pool().get_file_by_name(ROOT);
        let messages = file.as_ref().map(message_types).unwrap_or_default();
        if messages.is_empty() {
            return Err("it defines no message".to_owned());
        }
        versions::check(references, messages.iter().map(|message| message.descriptor.clone()).collect())?;
        Ok(Self { messages })
    }

    pub(super) fn spellings(&self) -> Spellings {
        let mut spellings = Spellings::default();
        for message in self.messages[0].descriptor.parent_pool().all_messages() {
            spellings.has_integer_keys |=
                message.is_map_entry() && message.map_entry_key_field().kind() != Kind::String;
            for field in message.fields() {
                spellings.add_field(&[field.name().to_owned(), field.json_name().to_owned()]);
            }
        }
        spellings
    }

    /// Appends the encoded payload. Returns the message's name if it is only the default among several.
    pub(super) fn encode(&self, payload: &[u8], name: &str, output: &mut Vec<u8>) -> Result<Option<String>, RowError> {
        let named = self.messages.iter().find(|message| message.is_named(name));
        let payload = json::raw(payload)?;
        let guess = if named.is_some() { None } else { self.check_default(name, payload)? };
        let message_type = named.unwrap_or(&self.messages[0]);
        let descriptor = &message_type.descriptor;
        let text = Inspection::prepare(descriptor, payload)?;
        let Some(message) = convert(descriptor, &text) else {
            return Err(Inspection::explain(descriptor, json::raw(text.as_bytes())?).into());
        };
        message_type.write_path(output);
        message.encode(output).map_err(|error| Mismatch::new(error.to_string()))?;
        Ok(guess)
    }

    /// Rejects the first message if the record name resembles another, and returns its name if there is a choice.
    fn check_default(&self, name: &str, payload: &RawValue) -> Result<Option<String>, Mismatch> {
        let first = &self.messages[0].descriptor;
        if resembles(name, first.full_name()) {
            return Ok(None);
        }
        let mut has_choice = false;
        for MessageType { descriptor: other, path } in &self.messages[1..] {
            let is_top_level = path.len() == 1;
            // The first message may be an envelope for the others.
            let mut holders = first.fields().filter(|field| field.kind().as_message() == Some(other));
            if !resembles(name, other.full_name()) {
                has_choice |= is_top_level && holders.next().is_none();
            } else if holders.any(|field| is_set(&field, payload)) {
                return Ok(None);
            } else if is_top_level {
                return Err(Mismatch::ambiguous([first, other].map(|message| message.full_name().to_owned())));
            } else {
                has_choice = true;
            }
        }
        Ok(has_choice.then(|| first.full_name().to_owned()))
    }
}

fn is_set(field: &FieldDescriptor, payload: &RawValue) -> bool {
    let members = json::members(payload).unwrap_or_default();
    members.iter().any(|member| member.name == field.name() || member.name == field.json_name())
}

/// Lists the messages of a file, breadth first.
fn message_types(file: &FileDescriptor) -> Vec<MessageType> {
    let mut messages = Vec::new();
    for (index, descriptor) in file.messages().enumerate() {
        messages.push(MessageType { path: vec![index], descriptor });
    }
    let mut next = 0;
    while let Some(parent) = messages.get(next).cloned() {
        // A map's entry type is not in the schema's text, which is what Confluent's Java client counts in.
        let children = parent.descriptor.child_messages().filter(|child| !child.is_map_entry());
        for (index, descriptor) in children.enumerate() {
            let mut path = parent.path.clone();
            path.push(index);
            messages.push(MessageType { path, descriptor });
        }
        next += 1;
    }
    messages
}

/// Drops the library's error, because it may quote the value.
fn convert(descriptor: &MessageDescriptor, json: &str) -> Option<DynamicMessage> {
    let mut deserializer = serde_json::Deserializer::from_str(json);
    DynamicMessage::deserialize(descriptor.clone(), &mut deserializer).ok()
}

/// Returns the greatest depth of braces.
fn nesting(text: &str) -> usize {
    let mut depth = 0_usize;
    let mut deepest = 0;
    for byte in text.bytes() {
        match byte {
            b'{' => depth += 1,
            b'}' => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest
}
