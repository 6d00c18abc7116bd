//! Encodes JSON payloads with registered schemas, in Confluent's wire format: a zero byte, the schema's ID in four
//! big-endian bytes, and the data.

mod avro;
mod protobuf;
#[cfg(test)]
mod tests;

use std::fmt::Debug;
use std::sync::Arc;

use serde_json::value::RawValue;
use walpost_core::diagnostics::code;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::internal::RouteError;
use walpost_core::record::Record;
use walpost_core::router::transform::Attributes;
use walpost_core::time::Timestamp;

use crate::cloudevents::BINARY;
use crate::json::{self, Kind};
use crate::json_schema::JsonSchema;

const HEADER_BYTES: usize = 5;

/// The placeholder for the event's type in a record name.
const TYPE: &str = "{type}";

/// The most bytes of an event type in a subject.
const MAX_TYPE_BYTES: usize = 255;

/// A cache of a registry's schemas. It never blocks.
pub trait Schemas: Debug + Send + Sync {
    /// Returns the encoder for a subject. With `committed`, the answer must be recent enough to reject an event that
    /// was committed at that time.
    ///
    /// # Errors
    /// Returns a [pending](RowError::pending) error until the schema is available, and another error if the event must
    /// become a dead letter.
    fn encoder(&self, subject: &str, committed: Option<Timestamp>) -> Result<Arc<Encoder>, RowError>;

    /// Unstable. Like [`encoder`](Self::encoder), with a typed error.
    #[doc(hidden)]
    fn try_encoder(&self, subject: &str, committed: Option<Timestamp>) -> Result<Arc<Encoder>, RouteError> {
        self.encoder(subject, committed).map_err(RouteError::from_released)
    }
}

/// How the subject of an event is named.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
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
        Ok(Self { schemas, strategy, record_name: record_name.to_owned() })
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

    /// Encodes a record's value, and returns its content type. Leaves a tombstone and a framed value as they are.
    pub(crate) fn apply(
        &self,
        event: &Attributes<'_>,
        record: &mut Record,
    ) -> Result<Option<&'static str>, RouteError> {
        let is_framed = |value: &[u8]| value.len() >= HEADER_BYTES && value[0] == 0;
        let Some(payload) = record.value.as_deref().filter(|value| !is_framed(value)) else { return Ok(None) };
        let event_type = event.event_type.filter(|name| (1..=MAX_TYPE_BYTES).contains(&name.len()));
        let name = match event_type.and_then(|name| std::str::from_utf8(name).ok()) {
            Some(event_type) => self.record_name.replace(TYPE, event_type),
            None if self.requires_type() => {
                return Err(RowError::new(format!(
                    "[event_attribute_missing] the event's type names its subject, so it must have 1 to \
                     {MAX_TYPE_BYTES} bytes; correct the row"
                ))
                .into());
            }
            None => self.record_name.clone(),
        };
        let subject = self.subject(&record.topic, &name);
        let encode = |committed| {
            let encoder = self.schemas.try_encoder(&subject, committed)?;
            let value = encoder.encode(payload, &name).map_err(|error| {
                let context = format!("cannot encode the payload with schema ID {} of subject {subject:?}", encoder.id);
                RowError::new(code::in_context(&context, &error.reason))
            })?;
            Ok((value, encoder.content_type()))
        };
        // The writer may have registered a schema for this event since the last lookup.
        let (value, content_type) = encode(None).or_else(|_: RouteError| encode(Some(event.commit_time)))?;
        record.value = Some(value.into());
        Ok(Some(content_type))
    }
}

/// A compiled schema and its ID.
#[derive(Debug)]
pub struct Encoder {
    id: u32,
    format: Format,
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
            "JSON" => {
                let parse = |text: &str| serde_json::from_str(text).map_err(|error| error.to_string());
                let documents = references.iter().map(|(name, text)| Ok((name.clone(), parse(text)?)));
                let documents = Arc::new(documents.collect::<Result<_, String>>()?);
                Format::Json(Box::new(JsonSchema::compile(&parse(text)?, &documents)?))
            }
            other => return Err(format!("its type is {other:?}, not AVRO, PROTOBUF or JSON")),
        };
        Ok(Self { id, format })
    }

    /// Returns the schema's ID in the registry.
    #[must_use]
    pub fn id(&self) -> u32 {
        self.id
    }

    /// Returns the framed form of a JSON payload. `record_name` selects among the messages of a Protobuf schema.
    ///
    /// # Errors
    /// The payload is not JSON, exceeds a limit, or does not fit the schema.
    pub fn encode(&self, payload: &[u8], record_name: &str) -> Result<Vec<u8>, RowError> {
        let mut output = Vec::with_capacity(HEADER_BYTES + payload.len());
        output.push(0);
        output.extend(self.id.to_be_bytes());
        match &self.format {
            Format::Avro(encoder) => encoder.encode(payload, &mut output)?,
            Format::Protobuf(encoder) => encoder.encode(payload, record_name, &mut output)?,
            Format::Json(schema) => match schema.violation(&json::parsed(payload)?, json::step_to) {
                Some(violation) => return Err(mismatch(&violation)),
                None => output.extend_from_slice(payload),
            },
        }
        Ok(output)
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
}

impl Mismatch {
    fn new(problem: impl Into<String>) -> Self {
        Self { steps: Vec::new(), problem: problem.into() }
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
    fn from(Mismatch { steps, problem }: Mismatch) -> Self {
        mismatch(&format!("${} {problem}", steps.into_iter().rev().collect::<String>()))
    }
}

fn mismatch(problem: &str) -> RowError {
    RowError::new(format!("[schema_mismatch] {problem}; correct the row, or register a schema that fits it"))
}

/// Appends a number in the zigzag encoding of Avro, which Confluent also uses for Protobuf's message indexes.
fn write_long(number: i64, output: &mut Vec<u8>) {
    prost::encoding::encode_varint(((number << 1) ^ (number >> 63)).cast_unsigned(), output);
}

fn write_count(count: usize, output: &mut Vec<u8>) {
    write_long(i64::try_from(count).unwrap_or(i64::MAX), output);
}
