//! Tests whether a broker would accept a record, without writing one. The probe record has a timestamp in the far
//! future, which every topic rejects.
//!
//! The broker checks the timestamp after ACLs and size, so the error shows whether an ACL or size limit is in effect.
//! On a busy machine, a change can take effect seconds after the broker acknowledged it.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::client::ClientContext;
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::DeliveryResult;
use rdkafka::producer::{BaseProducer, BaseRecord, NoCustomPartitioner, Producer as _, ProducerContext};

pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// A time in the year 2100. A broker accepts timestamps at most an hour ahead (`message.timestamp.after.max.ms`).
const FAR_FUTURE_MS: i64 = 4_102_444_800_000;
/// The highest `message.max.bytes` that librdkafka allows, so that the size check happens on the broker.
const NO_LIMIT: &str = "1000000000";

/// Why the broker rejected a probe record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rejection {
    /// The user may not write to the topic.
    Forbidden,
    /// The record exceeds the topic's size limit.
    TooLarge,
    /// Only the timestamp or the missing key was invalid, so a normal record would be accepted.
    OtherwiseValid,
}

/// A producer of probe records.
pub(super) struct Probe(BaseProducer<LastError, NoCustomPartitioner>);

impl Probe {
    /// Creates a probe with the given client's address and credentials.
    pub(super) fn new(client: &ClientConfig) -> KafkaResult<Self> {
        let mut config = client.clone();
        config.set("message.timeout.ms", REQUEST_TIMEOUT.as_millis().to_string()).set("message.max.bytes", NO_LIMIT);
        config.create_with_context(LastError::default()).map(Self)
    }

    /// Sends a probe record with a value of `bytes` bytes, and returns why the broker rejected it.
    pub(super) fn send(&self, topic: &str, partition: i32, bytes: usize) -> KafkaResult<Rejection> {
        let payload = vec![b' '; bytes];
        let record = BaseRecord::<(), [u8]>::to(topic).partition(partition).payload(&payload).timestamp(FAR_FUTURE_MS);
        self.0.send(record).map_err(|(error, _)| error)?;
        self.0.flush(REQUEST_TIMEOUT)?;
        let error = self.0.context().0.lock().unwrap_or_else(PoisonError::into_inner).take();
        let error = error.unwrap_or(KafkaError::AdminOp(RDKafkaErrorCode::RequestTimedOut));
        match error.rdkafka_error_code() {
            Some(RDKafkaErrorCode::TopicAuthorizationFailed) => Ok(Rejection::Forbidden),
            Some(RDKafkaErrorCode::MessageSizeTooLarge) => Ok(Rejection::TooLarge),
            Some(RDKafkaErrorCode::InvalidTimestamp | RDKafkaErrorCode::InvalidRecord) => Ok(Rejection::OtherwiseValid),
            _ => Err(error),
        }
    }
}

/// Stores the error from the latest delivery report.
#[derive(Default)]
struct LastError(Mutex<Option<KafkaError>>);

impl ClientContext for LastError {}

impl ProducerContext for LastError {
    type DeliveryOpaque = ();

    fn delivery(&self, result: &DeliveryResult<'_>, (): Self::DeliveryOpaque) {
        let error = result.as_ref().err().map(|(error, _)| error.clone());
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = error;
    }
}
