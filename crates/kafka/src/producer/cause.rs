//! Finds out why librdkafka purged records. Their delivery reports say only that they were purged.

use rdkafka::producer::Producer as _;
use rdkafka::types::RDKafkaErrorCode as Code;
use walpost_core::diagnostics::failure::Failure;

use super::pool::Pool;
use crate::client::classify::Undelivered;
use crate::client::{Client, classify};

/// The underlying reason for a purge.
pub(super) enum PurgeCause {
    /// Another record failed, or the relay withdrew the records.
    Other,
    /// Every broker rejects the login.
    LoginFailed(Failure),
    /// A client has raised a fatal error.
    Fatal(Code),
}

impl PurgeCause {
    /// A failure of any client stops the whole pool, so it is the cause for the records of all.
    pub(super) fn of(pool: &Pool) -> Self {
        if let Some(failure) = pool.first().context().fatal_login_error() {
            return Self::LoginFailed(failure);
        }
        for client in pool.clients() {
            if let Some((code, _)) = client.client().fatal_error()
                && code != Code::GaplessGuarantee
            {
                return Self::Fatal(code);
            }
        }
        Self::Other
    }

    pub(super) fn failure(&self, client: &Client, code: Code, record: &Undelivered<'_>) -> Failure {
        match self {
            Self::Other => classify::failure(code, record, classify::UNKNOWN_SERVERS),
            Self::LoginFailed(failure) => failure.clone(),
            Self::Fatal(fatal) => client.context().failure(*fatal, record),
        }
    }
}
