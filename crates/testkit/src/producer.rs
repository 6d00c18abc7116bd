//! Writes raw records, for tests that restore a topic from a fixture.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::error::KafkaResult;
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

use crate::consumer::Received;

const FLUSH_TIMEOUT: Duration = Duration::from_secs(60);

/// Writes each record's key, value and headers to its topic and partition, in order.
///
/// # Errors
///
/// If the client rejects a record, or the broker does not respond within a minute.
pub fn produce(bootstrap: &str, records: &[Received]) -> KafkaResult<()> {
    produce_at(bootstrap, records, None)
}

/// Like [`produce`], with this timestamp in Unix milliseconds instead of the present time.
///
/// # Errors
///
/// If the client rejects a record, or the broker does not respond within a minute.
pub fn produce_at(bootstrap: &str, records: &[Received], timestamp_ms: Option<i64>) -> KafkaResult<()> {
    let producer: BaseProducer =
        ClientConfig::new().set("bootstrap.servers", bootstrap).set("enable.idempotence", "true").create()?;
    for record in records {
        let headers = record
            .headers
            .iter()
            .fold(OwnedHeaders::new(), |headers, (key, value)| headers.insert(Header { key, value: value.as_deref() }));
        let mut message = BaseRecord::<[u8], [u8]>::to(&record.topic).partition(record.partition).headers(headers);
        message.key = record.key.as_deref();
        message.payload = record.value.as_deref();
        message.timestamp = timestamp_ms;
        producer.send(message).map_err(|(error, _)| error)?;
        // One record at a time, so that a retry while the new topic has no leader cannot reorder them.
        producer.flush(FLUSH_TIMEOUT)?;
    }
    Ok(())
}
