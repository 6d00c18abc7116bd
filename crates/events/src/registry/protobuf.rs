//! Encodes JSON as a Protobuf message, by the canonical JSON mapping.

mod inspect;

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use walpost_core::diagnostics::row_error::RowError;

use super::{Mismatch, write_count};
use crate::json;

/// The file name of the subject's own schema.
const ROOT: &str = "walpost-subject.proto";

/// The compiler recurses for each level of braces, without a limit of its own.
const MAX_NESTING: usize = 100;

#[derive(Debug)]
pub(super) struct Encoder {
    /// Each message with the indexes that lead to it. The top-level ones come first, in file order. Never empty.
    messages: Vec<(Vec<usize>, MessageDescriptor)>,
}

/// The text of each file by its name. The well-known types are built in.
struct Sources(BTreeMap<String, String>);

impl FileResolver for Sources {
    fn open_file(&self, name: &str) -> Result<File, protox::Error> {
        match self.0.get(name) {
            Some(text) => File::from_source(name, text),
            None => GoogleFileResolver::new().open_file(name),
        }
    }
}

impl Encoder {
    pub(super) fn new(text: &str, references: &[(String, String)]) -> Result<Self, String> {
        let sources: BTreeMap<_, _> = references.iter().cloned().chain([(ROOT.to_owned(), text.to_owned())]).collect();
        if sources.values().any(|text| nesting(text) > MAX_NESTING) {
            return Err(format!("it has more than {MAX_NESTING} levels of nesting"));
        }
        let mut compiler = Compiler::with_file_resolver(Sources(sources));
        compiler.open_file(ROOT).map_err(|error| error.to_string())?;
        let file = compiler.descriptor_pool().get_file_by_name(ROOT);
        let top_level = file.iter().flat_map(prost_reflect::FileDescriptor::messages).enumerate();
        let mut messages: Vec<_> = top_level.map(|(index, message)| (vec![index], message)).collect();
        let mut next = 0;
        while let Some((path, parent)) = messages.get(next).cloned() {
            // A map's entry type is not in the schema's text, which is what Confluent's Java client counts in.
            let children = parent.child_messages().filter(|child| !child.is_map_entry()).enumerate();
            messages.extend(children.map(|(index, child)| ([&path[..], &[index]].concat(), child)));
            next += 1;
        }
        if messages.is_empty() { Err("it defines no message".to_owned()) } else { Ok(Self { messages }) }
    }

    pub(super) fn encode(&self, payload: &[u8], name: &str, output: &mut Vec<u8>) -> Result<(), RowError> {
        // A nested message needs its full name, so that an event's type cannot select one by chance.
        let is_named = |(path, message): &&(Vec<usize>, MessageDescriptor)| {
            message.full_name() == name || (path.len() == 1 && message.name() == name)
        };
        let (path, descriptor) = self.messages.iter().find(is_named).unwrap_or(&self.messages[0]);
        let value = json::raw(payload)?;
        let message = convert(descriptor, value.get());
        inspect::message(descriptor, value, message.is_none())?;
        let message = message.ok_or_else(|| Mismatch::new(format!("is not a valid {}", descriptor.full_name())))?;
        // The path to the message is a counted list of indexes. The path [0] is abbreviated to an empty list.
        let path = if path[..] == [0] { &[] } else { &path[..] };
        write_count(path.len(), output);
        path.iter().for_each(|index| write_count(*index, output));
        Ok(message.encode(output).map_err(|error| Mismatch::new(error.to_string()))?)
    }
}

/// Drops the library's error, because it may quote the value.
fn convert(descriptor: &MessageDescriptor, json: &str) -> Option<DynamicMessage> {
    DynamicMessage::deserialize(descriptor.clone(), &mut serde_json::Deserializer::from_str(json)).ok()
}

fn nesting(text: &str) -> usize {
    let depths = text.bytes().scan(0_usize, |depth, byte| {
        *depth = (*depth + usize::from(byte == b'{')).saturating_sub(usize::from(byte == b'}'));
        Some(*depth)
    });
    depths.max().unwrap_or(0)
}
