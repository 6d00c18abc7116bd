//! Encodes JSON payloads with registered schemas, in Confluent's wire format: a zero byte, the schema's ID in four
//! big-endian bytes, and the data.

pub(crate) mod attempt;
mod avro;
mod lenient;
mod protobuf;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::sync::Arc;

use serde_json::value::RawValue;
use walpost_core::codes;
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;
use walpost_core::time::Timestamp;

use crate::cloudevents::BINARY;
use crate::json::{self, Kind};
use crate::json_schema::JsonSchema;
use crate::spellings::{Spellings, is_same_word};

const HEADER_BYTES: usize = 5;

/// The placeholder for the event's type in a record name.
const TYPE: &str = "{type}";

/// The most candidates that a message lists.
const MAX_CANDIDATES: usize = 10;

/// A cache of a registry's schemas. It never blocks.
pub trait Schemas: Debug + Send + Sync {
    /// Returns the encoder for a subject. With `committed`, the answer must be recent enough to reject an event that
    /// was committed at that time.
    ///
    /// # Errors
    /// Returns [`RouteError::Pending`] until the schema is available, and another error if the event must become a dead
    /// letter.
    fn encoder(&self, subject: &str, committed: Option<Timestamp>) -> Result<Arc<Encoder>, RouteError>;

    /// Reports that an event was encoded as the record or message `chosen`, which its name does not select.
    fn guessed(&self, subject: &str, record_name: &str, chosen: &str);
}

/// How the subject of an event is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Strategy {
    /// `<topic>-value`
    Topic,
    /// `<record name>`
    Record,
    /// `<topic>-<record name>`
    TopicRecord,
}

/// The encoding step of one outbox.
#[derive(Debug, PartialEq, Eq)]
pub struct Encoding<S> {
    schemas: S,
    strategy: Strategy,
    /// The template of the record name.
    record_name: String,
    waiting: Box<attempt::Waiting>,
}

impl<S: Schemas> Encoding<S> {
    /// Creates the step. In `record_name`, `{type}` stands for the event's type.
    ///
    /// # Errors
    /// `record_name` is empty, or has another placeholder.
    pub fn new(schemas: S, strategy: Strategy, record_name: &str) -> Result<Self, String> {
        if record_name.is_empty() || record_name.replace(TYPE, "").contains(['{', '}']) {
            return Err(format!("the only placeholder is {TYPE}; use a name such as \"com.shop.{TYPE}\""));
        }
        Ok(Self { schemas, strategy, record_name: record_name.to_owned(), waiting: Box::default() })
    }

    /// Returns the source of the schemas.
    pub fn schemas(&self) -> &S {
        &self.schemas
    }

    /// Returns the subject if all events have the same one. `topic` is the outbox's only topic, if it has one.
    pub fn only_subject(&self, topic: Option<&str>) -> Option<String> {
        let topic = if self.strategy == Strategy::Record { "" } else { topic? };
        (!self.requires_type()).then(|| self.subject(topic, &self.record_name))
    }

    fn subject(&self, topic: &str, record_name: &str) -> String {
        match self.strategy {
            Strategy::Topic => [topic, "-value"].concat(),
            Strategy::Record => record_name.to_owned(),
            Strategy::TopicRecord => [topic, "-", record_name].concat(),
        }
    }

    pub(crate) fn requires_type(&self) -> bool {
        self.strategy != Strategy::Topic && self.record_name.contains(TYPE)
    }
}

/// A compiled schema and its ID.
#[derive(Debug)]
pub struct Encoder {
    id: u32,
    format: Format,
    spellings: Spellings,
}

#[derive(Debug)]
enum Format {
    Avro(Box<avro::Encoder>),
    Protobuf(protobuf::Encoder),
    Json(Box<JsonSchema>),
}

impl Encoder {
    /// Compiles a schema. `schema_type` is the registry's `AVRO`, `PROTOBUF` or `JSON`. `references` has the name and
    /// the text of each schema that it refers to, directly or not.
    ///
    /// # Errors
    /// The schema is invalid, or has another type.
    pub fn new(id: u32, schema_type: &str, text: &str, references: &[(String, String)]) -> Result<Self, String> {
        let format = match schema_type {
            "AVRO" => Format::Avro(Box::new(avro::Encoder::new(text, references)?)),
            "PROTOBUF" => Format::Protobuf(protobuf::Encoder::new(text, references)?),
            "JSON" => Format::Json(Box::new(JsonSchema::registered(text, references)?)),
            other => return Err(format!("its type is {other:?}, not AVRO, PROTOBUF or JSON")),
        };
        let spellings = match &format {
            Format::Avro(encoder) => encoder.spellings(),
            Format::Protobuf(encoder) => encoder.spellings(),
            Format::Json(_) => Spellings::default(),
        };
        Ok(Self { id, format, spellings })
    }

    /// Returns the schema's ID in the registry.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Returns the framed form of a JSON payload. `record_name` selects among the messages of a Protobuf schema,
    /// and among the records of an Avro union.
    ///
    /// # Errors
    /// The payload is not JSON, exceeds a limit, or does not fit the schema.
    pub fn encode(&self, payload: &[u8], record_name: &str) -> Result<Vec<u8>, RowError> {
        self.encode_and_guess(payload, record_name).map(|(value, _)| value)
    }

    /// Also returns the record or message that was chosen, if another one may have been meant.
    fn encode_and_guess(&self, payload: &[u8], record_name: &str) -> Result<(Vec<u8>, Option<String>), RowError> {
        let mut output = Vec::with_capacity(HEADER_BYTES + payload.len());
        output.push(0);
        output.extend(self.id.to_be_bytes());
        let guess = match &self.format {
            Format::Avro(encoder) => encoder.encode(payload, record_name, &mut output)?,
            Format::Protobuf(encoder) => encoder.encode(payload, record_name, &mut output)?,
            Format::Json(schema) => {
                if let Some(violation) = schema.violation(&json::parsed(payload)?, json::step_to) {
                    return Err(mismatch(&violation));
                }
                output.extend_from_slice(payload);
                None
            }
        };
        Ok((output, guess))
    }

    fn content_type(&self) -> &'static str {
        match self.format {
            Format::Avro(_) => "application/avro",
            Format::Protobuf(_) => "application/protobuf",
            // The header in front makes it invalid JSON.
            Format::Json(_) => BINARY,
        }
    }
}

/// Why a value does not fit.
struct Mismatch {
    /// The path to the value, innermost step first.
    steps: Vec<String>,
    problem: String,
    /// Whether the value fits several types instead of none.
    is_ambiguous: bool,
}

impl Mismatch {
    fn new(problem: impl Into<String>) -> Self {
        Self { steps: Vec::new(), problem: problem.into(), is_ambiguous: false }
    }

    fn ambiguous(candidates: impl IntoIterator<Item = String>) -> Self {
        let candidates: Vec<String> = candidates.into_iter().take(MAX_CANDIDATES).collect();
        Self { is_ambiguous: true, ..Self::new(format!("could be {}", candidates.join(" or "))) }
    }

    fn expected(what: &str, value: &RawValue) -> Self {
        Self::new(format!("must be {what}, but is {}", Kind::of(value)))
    }

    fn inside(mut self, step: String) -> Self {
        self.steps.push(step);
        self
    }
}

impl From<Mismatch> for RowError {
    fn from(Mismatch { steps, problem, is_ambiguous }: Mismatch) -> Self {
        let what = format!("${} {problem}", steps.into_iter().rev().collect::<String>());
        if !is_ambiguous {
            return mismatch(&what);
        }
        let hint = "make the event's type or record_name exactly one of these names, or wrap an Avro value as \
                    {\"NAME\": …}";
        Self::new(Problem::new(codes::SCHEMA_AMBIGUOUS, what).hint(hint))
    }
}

/// Returns whether a record name probably means this type: it differs only in case, separators or its namespace.
fn resembles(record_name: &str, full_name: &str) -> bool {
    fn last_part(name: &str) -> &str {
        name.rsplit('.').next().unwrap_or(name)
    }
    let name = last_part(full_name);
    if is_same_word(record_name, name) || is_same_word(record_name, full_name) || last_part(record_name) == name {
        return true;
    }
    // A single word, as in `order.status`, would match a helper type by chance.
    let mut endings = record_name.match_indices('.').map(|(at, _)| &record_name[at + 1..]);
    endings.any(|ending| ending.contains(['.', '_', '-']) && is_same_word(ending, name))
}

fn mismatch(what: &str) -> RowError {
    RowError::new(Problem::new(codes::SCHEMA_MISMATCH, what).hint("correct the row, or register a schema that fits it"))
}

/// Appends a number in the zigzag encoding of Avro, which Confluent also uses for Protobuf's message indexes.
fn write_long(number: i64, output: &mut Vec<u8>) {
    prost::encoding::encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), output);
}

fn write_count(count: usize, output: &mut Vec<u8>) {
    write_long(i64::try_from(count).unwrap_or(i64::MAX), output);
}
