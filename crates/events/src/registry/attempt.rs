//! Finds the schema of one event, and encodes its record.
//!
//! The writer may have registered a schema since the last lookup, so only a recent answer of the registry can reject an
//! event. While an event waits for that answer, it is not processed again, because that may take longer than the answer
//! stays recent.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash as _, Hasher as _};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use walpost_core::codes;
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::problem::Problem;
use walpost_core::record::Record;
use walpost_core::router::transform::Attributes;

use super::{Encoder, Encoding, HEADER_BYTES, Schemas, TYPE};
use crate::spellings::Spellings;

/// The most bytes of an event type in a subject.
const MAX_TYPE_BYTES: usize = 255;

/// The list of waiting events is cleared at this size, because a deleted row never comes back.
const MAX_WAITING: usize = 10_000;

/// The subjects of the events that do not fit the cached schema, by [`fingerprint`].
#[derive(Debug, Default)]
pub(super) struct Waiting(Mutex<BTreeMap<u64, String>>);

impl Waiting {
    fn subjects(&self) -> MutexGuard<'_, BTreeMap<u64, String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn add(&self, event: &Attributes<'_>, subject: &str) {
        let mut subjects = self.subjects();
        if subjects.len() == MAX_WAITING {
            subjects.clear();
        }
        subjects.insert(fingerprint(event), subject.to_owned());
    }

    fn take(&self, event: &Attributes<'_>) -> Option<String> {
        let mut subjects = self.subjects();
        if subjects.is_empty() { None } else { subjects.remove(&fingerprint(event)) }
    }
}

/// The list is not part of a configuration.
impl PartialEq for Waiting {
    fn eq(&self, _: &Self) -> bool {
        true
    }
}

impl Eq for Waiting {}

/// Recognises an event. A collision only makes another event wait for the registry too.
fn fingerprint(event: &Attributes<'_>) -> u64 {
    let mut hasher = DefaultHasher::new();
    (event.id, event.event_type, event.payload.map(<[u8]>::len)).hash(&mut hasher);
    hasher.finish()
}

/// A record, with its content type if its value was encoded.
pub(crate) struct Encoded {
    pub(crate) record: Record,
    pub(crate) content_type: Option<&'static str>,
}

impl Encoded {
    pub(crate) fn plain(record: Record) -> Self {
        Self { record, content_type: None }
    }
}

/// Returns a record's value, unless it is a tombstone or already framed.
pub(crate) fn unencoded_value(record: &Record) -> Option<&[u8]> {
    record.value.as_deref().filter(|value| value.len() < HEADER_BYTES || value[0] != 0)
}

pub(crate) struct Attempt<'a, S> {
    encoding: &'a Encoding<S>,
    event: &'a Attributes<'a>,
    /// The subject and the recent schema that the event has waited for.
    confirmed: Option<(String, Arc<Encoder>)>,
}

impl<S: Schemas> Encoding<S> {
    /// Begins an attempt, unless the event is still waiting for the registry. Call it before any other step.
    pub(crate) fn begin<'a>(&'a self, event: &'a Attributes<'a>) -> Result<Attempt<'a, S>, RouteError> {
        let mut attempt = Attempt { encoding: self, event, confirmed: None };
        if let Some(subject) = self.waiting.take(event) {
            match attempt.recent_encoder(&subject) {
                Ok(encoder) => attempt.confirmed = Some((subject, encoder)),
                Err(RouteError::Pending(pending)) if !pending.is_missing => {
                    self.waiting.add(event, &subject);
                    return Err(RouteError::Pending(pending));
                }
                // A corrected row may have another subject by now.
                Err(_) => {}
            }
        }
        Ok(attempt)
    }
}

impl<S: Schemas> Attempt<'_, S> {
    /// Encodes the record that `build` returns for the spellings of its schema.
    pub(crate) fn encode(
        self,
        topic: &str,
        mut build: impl FnMut(&Spellings) -> Result<Record, RowError>,
    ) -> Result<Encoded, RouteError> {
        let name = self.record_name()?;
        let subject = self.encoding.subject(topic, &name);
        let mut encode = |encoder: &Encoder| {
            let record = build(&encoder.spellings)?;
            Ok(self.encode_record(encoder, &subject, &name, record)?)
        };
        if let Some((_, encoder)) = self.confirmed.as_ref().filter(|(confirmed, _)| *confirmed == subject) {
            return encode(encoder);
        }
        let Ok(cached) = self.encoding.schemas.encoder(&subject, None) else {
            return encode(&*self.recent_encoder(&subject)?);
        };
        let result = encode(&cached);
        if result.is_ok() {
            return result;
        }
        match self.recent_encoder(&subject) {
            Ok(recent) if Arc::ptr_eq(&recent, &cached) => result,
            Ok(recent) => encode(&recent),
            Err(error) => {
                self.encoding.waiting.add(self.event, &subject);
                Err(error)
            }
        }
    }

    fn recent_encoder(&self, subject: &str) -> Result<Arc<Encoder>, RouteError> {
        self.encoding.schemas.encoder(subject, Some(self.event.commit_time))
    }

    fn record_name(&self) -> Result<String, RowError> {
        let template = &self.encoding.record_name;
        let event_type = self.event.event_type.filter(|name| (1..=MAX_TYPE_BYTES).contains(&name.len()));
        match event_type.and_then(|name| std::str::from_utf8(name).ok()) {
            Some(event_type) => Ok(template.replace(TYPE, event_type)),
            None if self.encoding.requires_type() => {
                let what = format!("the event's type names its subject, so it must have 1 to {MAX_TYPE_BYTES} bytes");
                Err(RowError::new(Problem::new(codes::EVENT_ATTRIBUTE_MISSING, what).hint("correct the row")))
            }
            None if template.contains(TYPE) => Ok(String::new()),
            None => Ok(template.clone()),
        }
    }

    fn encode_record(
        &self,
        encoder: &Encoder,
        subject: &str,
        name: &str,
        mut record: Record,
    ) -> Result<Encoded, RowError> {
        let Some(payload) = unencoded_value(&record) else { return Ok(Encoded::plain(record)) };
        let (value, guess) = encoder.encode_and_guess(payload, name).map_err(|error| {
            let problem = Problem::from(error);
            let what = format!("cannot encode the payload with schema ID {} of subject {subject:?}", encoder.id);
            RowError::new(Problem::new(problem.code, what).cause(problem.message_with_cause()).hint(problem.hint))
        })?;
        if let Some(chosen) = guess {
            self.encoding.schemas.guessed(subject, name, &chosen);
        }
        record.value = Some(value.into());
        Ok(Encoded { record, content_type: Some(encoder.content_type()) })
    }
}
