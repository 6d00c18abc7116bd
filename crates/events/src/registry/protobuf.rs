//! Encodes JSON as a Protobuf message, by the canonical JSON mapping.

use std::collections::BTreeMap;

use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor};
use protox::Compiler;
use protox::file::{File, FileResolver, GoogleFileResolver};
use serde_path_to_error::{Segment, Track};
use walpost_core::diagnostics::row_error::RowError;

use super::{mismatch, write_count};
use crate::json;

/// The file name of the subject's own schema.
const ROOT: &str = "walpost-subject.proto";

#[derive(Debug)]
pub(super) struct Encoder {
    /// The top-level messages, in file order. Never empty.
    messages: Vec<MessageDescriptor>,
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
        let sources = references.iter().cloned().chain([(ROOT.to_owned(), text.to_owned())]);
        let mut compiler = Compiler::with_file_resolver(Sources(sources.collect()));
        compiler.open_file(ROOT).map_err(|error| error.to_string())?;
        let file = compiler.descriptor_pool().get_file_by_name(ROOT);
        let messages: Vec<_> = file.iter().flat_map(prost_reflect::FileDescriptor::messages).collect();
        if messages.is_empty() { Err("it defines no message".to_owned()) } else { Ok(Self { messages }) }
    }

    pub(super) fn encode(&self, payload: &[u8], name: &str, output: &mut Vec<u8>) -> Result<(), RowError> {
        let is_named = |message: &MessageDescriptor| message.full_name() == name || message.name() == name;
        let index = self.messages.iter().position(is_named).unwrap_or(0);
        let (descriptor, text) = (&self.messages[index], json::text(payload)?);
        let mut deserializer = serde_json::Deserializer::from_str(text);
        let message = DynamicMessage::deserialize(descriptor.clone(), &mut deserializer);
        let message = message.map_err(|error| describe(&error, descriptor, text))?;
        deserializer.end().map_err(|error| json::not_json(&error))?;
        // The path to the message is a counted list of indexes. The path [0] is abbreviated to an empty list.
        if index > 0 {
            write_count(1, output);
        }
        write_count(index, output);
        message.encode(output).map_err(|error| mismatch(&error.to_string()))
    }
}

/// Describes an error without its own message, which may quote the value.
fn describe(error: &serde_json::Error, descriptor: &MessageDescriptor, text: &str) -> RowError {
    if !error.is_data() {
        return json::not_json(error);
    }
    let (mut deserializer, mut track) = (serde_json::Deserializer::from_str(text), Track::new());
    let tracked = serde_path_to_error::Deserializer::new(&mut deserializer, &mut track);
    // This repeats the error, and records its path.
    drop(DynamicMessage::deserialize(descriptor.clone(), tracked));
    let step = |segment: &Segment| match segment {
        Segment::Seq { index } => format!("[{index}]"),
        Segment::Map { key } => json::step_to(key),
        _ => ".*".to_owned(),
    };
    let path: String = track.path().iter().map(step).collect();
    let (message, name) = (error.to_string(), descriptor.full_name());
    match message.strip_prefix("unrecognized field name '").and_then(|rest| rest.rsplit_once('\'')) {
        Some((field, _)) => mismatch(&format!("${path}{} is not a field of the message {name}", json::step_to(field))),
        None => mismatch(&format!("${path} does not fit its type in the message {name}")),
    }
}
