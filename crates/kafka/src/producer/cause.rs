//! Finds out why librdkafka purged records. Their delivery reports say only that they were purged.

use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::diagnostics::failure::Failure;

use crate::client::classify::Undelivered;
use crate::client::{Client, classify};

/// The underlying reason for a purge.
pub(super) enum PurgeCause {
    /// Another record failed, or the relay withdrew the records.
    Other,
    /// Every broker rejects the login.
    LoginFailed(Failure),
    /// The client has raised a fatal error.
    Fatal(Code),
}

impl PurgeCause {
    pub(super) fn of(client: &Client) -> Self {
        if let Some(failure) = client.context().fatal_login_error() {
            return Self::LoginFailed(failure);
        }
        match client.client().fatal_error() {
            Some((code, _)) if code != Code::GaplessGuarantee => Self::Fatal(code),
            _ => Self::Other,
        }
    }

    pub(super) fn failure(&self, client: &Client, code: Code, record: &Undelivered<'_>) -> Failure {
        match self {
            Self::Other => classify::failure(code, record),
            Self::LoginFailed(failure) => failure.clone(),
            Self::Fatal(fatal) => client.context().failure(*fatal, record),
        }
    }
}
