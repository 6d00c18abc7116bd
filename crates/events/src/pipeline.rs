//! Runs the steps of one outbox around its router.

use std::sync::Arc;

use walpost_core::codes;
use walpost_core::diagnostics::route_error::RouteError;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::record::Record;
use walpost_core::router::transform::{Attributes, Columns, Route, Transform};

use crate::cloudevents::CloudEvents;
use crate::contract::Validation;
use crate::redact::Redactor;
use crate::registry::attempt::{Attempt, Encoded, unencoded_value};
use crate::registry::{Encoding, Schemas};
use crate::spellings::Spellings;

/// The steps of one outbox, in the order in which they run. `S` supplies registered schemas.
#[derive(Debug, PartialEq)]
pub struct Pipeline<S> {
    type_column: String,
    /// Validates the payload that the service wrote.
    pub validation: Option<Validation>,
    /// Redacts the payload before the router reads it, and the headers afterwards.
    pub redactor: Option<Redactor>,
    /// Encodes the record's value.
    pub encoding: Option<Encoding<S>>,
    /// Adds the CloudEvents attributes.
    pub cloudevents: Option<CloudEvents>,
}

impl<S> Pipeline<S> {
    /// Creates a pipeline without steps. `type_column` holds an event's type.
    #[must_use]
    pub fn new(type_column: String) -> Self {
        Self { type_column, validation: None, redactor: None, encoding: None, cloudevents: None }
    }

    /// Returns whether the pipeline has no step.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.validation.is_none() && self.redactor.is_none() && self.encoding.is_none() && self.cloudevents.is_none()
    }

    /// Builds the record from the redacted payload, and redacts its headers.
    fn redacted(
        &self,
        event: &Attributes<'_>,
        route: &mut Route<'_>,
        spellings: &Spellings,
    ) -> Result<Record, RowError> {
        let Some(redactor) = &self.redactor else { return route(None) };
        let mut redaction = redactor.start(spellings);
        let redacted = event.payload.map(|payload| redaction.payload(payload)).transpose()?.flatten();
        let mut record = route(redacted.as_deref().map(str::as_bytes))?;
        let matched = redaction.finish(&mut record.headers)?;
        if event.payload.is_some() {
            redactor.matches().add_event(&record.topic, event.event_type, &matched);
        }
        Ok(record)
    }

    /// A redacted value can fail to fit the schema although the row's own value fits.
    fn with_redaction_hint(&self, mut failure: RouteError) -> RouteError {
        if let RouteError::Rejected(error) = &mut failure
            && self.redactor.is_some()
            && error.problem.code == codes::SCHEMA_MISMATCH
        {
            let problem = Arc::make_mut(&mut error.problem);
            problem.hint = problem.hint.clone().text(". A redacted value is a string, or is missing");
        }
        failure
    }
}

impl<S: Schemas> Pipeline<S> {
    fn encoded(
        &self,
        attempt: Attempt<'_, S>,
        event: &Attributes<'_>,
        route: &mut Route<'_>,
    ) -> Result<Encoded, RouteError> {
        if event.payload.is_some() && self.redactor.as_ref().is_some_and(Redactor::has_paths) {
            // The rules need the schema's spellings, and the topic selects the schema.
            let topic = route(Some(b"{}"))?.topic;
            return attempt.encode(&topic, |spellings| self.redacted(event, route, spellings));
        }
        let record = self.redacted(event, route, &Spellings::default())?;
        if unencoded_value(&record).is_none() {
            return Ok(Encoded::plain(record));
        }
        attempt.encode(&record.topic, |_| Ok(record.clone()))
    }
}

impl<S: Schemas> Transform for Pipeline<S> {
    fn columns(&self) -> Columns<'_> {
        let mut columns = Columns::default();
        let requires_type = self.validation.is_some()
            || self.cloudevents.is_some()
            || self.encoding.as_ref().is_some_and(Encoding::requires_type);
        columns.event_type = Some((&self.type_column, requires_type));
        columns.version = self.validation.as_ref().map(|step| (step.version_column.as_str(), step.requires_version));
        columns
    }

    fn apply(&self, event: &Attributes<'_>, route: &mut Route<'_>) -> Result<Record, RouteError> {
        let attempt = self.encoding.as_ref().map(|encoding| encoding.begin(event)).transpose()?;
        if let Some((validation, payload)) = self.validation.as_ref().zip(event.payload) {
            validation.apply((event.event_type, event.version), payload, self.redactor.is_some())?;
        }
        let Encoded { mut record, content_type } = match attempt {
            Some(attempt) => self.encoded(attempt, event, route).map_err(|error| self.with_redaction_hint(error))?,
            None => Encoded::plain(self.redacted(event, route, &Spellings::default())?),
        };
        if let Some(cloudevents) = &self.cloudevents {
            cloudevents.apply(event, content_type, &mut record)?;
        }
        Ok(record)
    }
}
