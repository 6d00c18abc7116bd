//! Checks a destination other than Kafka, without publishing.

use std::sync::Arc;

use walpost_core::diagnostics::finding::Finding;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::record::Record;
use walpost_sink::{Connection, ErrorKind, Message, SendError};

use crate::config::settings::{Destination, Settings};

pub(crate) async fn connect(destination: &Destination) -> Result<Arc<dyn Connection>, SendError> {
    destination.build().map_err(|error| SendError::new(ErrorKind::Denied, error.to_string()))?.connect().await
}

pub(crate) async fn findings(destination: &Destination, topics: Vec<String>) -> Vec<Finding> {
    let checked = async { connect(destination).await?.check(topics).await };
    checked.await.unwrap_or_else(|SendError { mut message, .. }| {
        let remedy = message.hint.take().unwrap_or_default();
        vec![Finding::error(format!("sink.{}", destination.kind.name), message.to_string(), remedy)]
    })
}

/// Fails if the destination's protocol cannot carry a record.
pub(crate) fn validate(settings: &Settings, record: &Record) -> Result<(), RowError> {
    let Some(Ok(destination)) = settings.destination().map(Destination::build) else { return Ok(()) };
    let message = Message { record: Arc::new(record.clone()), relay: settings.name().into() };
    destination.validate(&message).map_err(|error| RowError::new(error.message.to_string()))
}
