//! Tests of whole pipelines.

#![cfg(test)]

mod cloudevents;
mod memory;
mod spellings;
mod waiting;

use std::sync::Arc;

use bytes::Bytes;
use walpost_core::diagnostics::route_error::{PendingSchema, RouteError};
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::position::{Identity, NO_TIMELINE};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Header, Record};
use walpost_core::router::transform::{Attributes, Transform};
use walpost_core::time::Timestamp;
use walpost_events::redact::{Action, Redactor};
use walpost_events::registry::{Encoder, Encoding, Schemas, Strategy};
use walpost_events::{Key, Pipeline};

/// A registry with one schema for all subjects.
#[derive(Debug)]
struct OneSchema(Arc<Encoder>);

impl Schemas for OneSchema {
    fn encoder(&self, _: &str, _: Option<Timestamp>) -> Result<Arc<Encoder>, RouteError> {
        Ok(Arc::clone(&self.0))
    }

    fn guessed(&self, _: &str, _: &str, _: &str) {}
}

fn empty<S>() -> Pipeline<S> {
    Pipeline::new("type".to_owned())
}

fn encoding(schema_type: &str, schema: &str) -> Pipeline<OneSchema> {
    let encoder = Encoder::new(1, schema_type, schema, &[]).expect(schema);
    let mut pipeline = empty();
    pipeline.encoding = Some(Encoding::new(OneSchema(encoder.into()), Strategy::Topic, "{type}").unwrap());
    pipeline
}

fn key() -> Key {
    Key::parse("k1", &"0b".repeat(32)).unwrap()
}

fn rule(path: &str, action: Action) -> Option<Redactor> {
    Some(Redactor::new(vec![(path.parse().unwrap(), action)], Vec::new()))
}

/// Runs an event through a pipeline, with a router that publishes the payload as it is.
fn publish(pipeline: &impl Transform, payload: &str, headers: &[(&str, &'static str)]) -> Result<Record, RowError> {
    let payload_bytes = Some(payload.as_bytes());
    let event =
        Attributes { id: Some(b"1"), event_type: Some(b"Event"), payload: payload_bytes, ..Attributes::default() };
    pipeline
        .apply(&event, &mut |changed| {
            Ok(Record {
                identity: Identity { timeline: NO_TIMELINE, commit_lsn: Lsn::INVALID, ordinal: 0 },
                topic: "events".into(),
                key: None,
                value: Some(Bytes::copy_from_slice(changed.unwrap_or(payload.as_bytes()))),
                headers: headers
                    .iter()
                    .map(|&(name, value)| Header { name: name.into(), value: Some(value.into()) })
                    .collect(),
                timestamp_ms: 0,
                is_dated_by_row: false,
                partition: None,
            })
        })
        .map_err(RouteError::into_rejection)
}
