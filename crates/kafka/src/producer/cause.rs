//! Why librdkafka gave records back that nobody asked for: their own reports say only that they were purged.

use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::diagnostics::failure::Failure;

use crate::client::classify::Undelivered;
use crate::client::{Client, classify};

/// See the module's documentation.
pub(super) enum Cause {
    /// Another record failed, or the relay called them back.
    Other,
    /// No broker will have us.
    Verdict(Failure),
    /// The client is in a state that it cannot leave.
    Fatal(Code),
}

impl Cause {
    pub(super) fn of(client: &Client) -> Self {
        if let Some(verdict) = client.context().verdict() {
            return Self::Verdict(verdict);
        }
        match client.client().fatal_error() {
            Some((code, _)) if code != Code::GaplessGuarantee => Self::Fatal(code),
            _ => Self::Other,
        }
    }

    pub(super) fn failure(&self, client: &Client, code: Code, record: &Undelivered<'_>) -> Failure {
        match self {
            Self::Other => classify::failure(code, record),
            Self::Verdict(failure) => failure.clone(),
            Self::Fatal(fatal) => client.context().failure(*fatal, record),
        }
    }
}
