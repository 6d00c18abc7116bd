//! Checks a destination other than Kafka, without publishing.

use std::sync::Arc;

use walpost_core::codes;
use walpost_core::diagnostics::row_error::RowError;
use walpost_core::position::{Identity, Timeline};
use walpost_core::problem::finding::Finding;
use walpost_core::problem::subject::Subject;
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::Header;
use walpost_core::record::Record;
use walpost_core::severity::Severity;
use walpost_core::util::options::OptionError;
use walpost_sink::{Connection, ErrorKind, Message, SendError};

use crate::config::settings::{Destination, Settings};

pub(crate) async fn connect(destination: &Destination) -> Result<Arc<dyn Connection>, SendError> {
    destination.build().map_err(invalid_option)?.connect().await
}

fn invalid_option(error: OptionError) -> SendError {
    let message = error.reason.or_code(codes::DESTINATION_DENIED).about(Subject::other(error.option));
    SendError { kind: ErrorKind::Denied, message: Box::new(message) }
}

/// Checks these topics. With `prefixes`, it also runs the [tests before use](Connection::check_before_use).
pub(crate) async fn findings(
    destination: &Destination,
    topics: Vec<String>,
    prefixes: Option<Vec<String>>,
) -> Vec<Finding> {
    let subject = Subject::other(format!("sink.{}", destination.kind.name));
    if let Some(cause) = destination.certificate_error() {
        return vec![Finding::error(codes::DESTINATION_DENIED, subject, cause, "renew it")];
    }
    let checked = async {
        let connection = connect(destination).await?;
        let mut findings = Arc::clone(&connection).check(topics).await?;
        if let Some(prefixes) = prefixes {
            findings.extend(connection.check_before_use(prefixes).await?);
        }
        Ok(findings)
    };
    checked.await.unwrap_or_else(|SendError { message, .. }| vec![Finding::of(Severity::Error, subject, message)])
}

/// Fails if the destination's protocol cannot carry a record.
pub(crate) fn validate(settings: &Settings, record: &Record) -> Result<(), RowError> {
    let Some(Ok(destination)) = settings.destination().map(Destination::build) else { return Ok(()) };
    let message = Message { record: Arc::new(record.clone()), relay: settings.name().into() };
    destination.fit(message).map(drop).map_err(|error| RowError::new(*error.message))
}

/// Fails if the destination refuses a plain record only because of this header.
pub(crate) fn validate_header(settings: &Settings, name: &str, value: &str) -> Result<(), RowError> {
    let plain = Record {
        identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::INVALID, ordinal: 0 },
        topic: "topic".into(),
        key: Some("key".into()),
        value: Some("{}".into()),
        headers: Vec::new().into(),
        timestamp_ms: 0,
        is_dated_by_row: false,
        partition: None,
    };
    if validate(settings, &plain).is_err() {
        return Ok(());
    }
    let header = Header { name: name.into(), value: Some(value.to_owned().into()) };
    validate(settings, &Record { headers: vec![header].into(), ..plain })
}
