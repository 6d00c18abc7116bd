//! A Kafka consumer that survives broker faults.
//!
//! A fenced broker, such as one that is resuming or shutting down, returns metadata that lists no brokers. librdkafka
//! may then forget all brokers permanently, so this client adds the bootstrap servers again after a failure.

use std::ffi::CString;
use std::ops::Deref;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::bindings::rd_kafka_brokers_add;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::message::BorrowedMessage;
use rdkafka::metadata::Metadata;

/// The timeout for one request to the broker.
pub(super) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// How long librdkafka gets to reconnect by itself before the bootstrap servers are added again.
const RECONNECT_GRACE: Duration = Duration::from_secs(2);

/// A `BaseConsumer` that adds its bootstrap servers again when it loses all brokers.
pub(crate) struct Client {
    consumer: BaseConsumer,
    bootstrap: CString,
    /// When all brokers were reported down. Adding the bootstrap servers in `poll` resets it.
    down_since: Mutex<Option<Instant>>,
}

impl Client {
    pub(crate) fn new(config: &ClientConfig) -> KafkaResult<Self> {
        let bootstrap = CString::new(config.get("bootstrap.servers").unwrap_or_default())?;
        Ok(Self { consumer: config.create()?, bootstrap, down_since: Mutex::default() })
    }

    pub(crate) fn poll(&self, wait: Duration) -> Option<KafkaResult<BorrowedMessage<'_>>> {
        let polled = self.consumer.poll(wait);
        let mut down_since = self.down_since.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AllBrokersDown))) = polled {
            down_since.get_or_insert_with(Instant::now);
        }
        if down_since.take_if(|since| since.elapsed() >= RECONNECT_GRACE).is_some() {
            self.add_bootstrap_servers();
        }
        polled
    }

    /// Fetches the metadata of all topics.
    pub(crate) fn metadata(&self) -> KafkaResult<Metadata> {
        self.with_retry(|| self.consumer.fetch_metadata(None, REQUEST_TIMEOUT))
    }

    /// Returns the offset after the last record of a partition.
    pub(crate) fn end_of(&self, topic: &str, partition: i32) -> KafkaResult<i64> {
        let fetch = || self.consumer.fetch_watermarks(topic, partition, REQUEST_TIMEOUT);
        // The request goes to the cached leader, which may have changed.
        let refresh = |_| self.consumer.fetch_metadata(Some(topic), REQUEST_TIMEOUT).and_then(|_| fetch());
        self.with_retry(|| fetch().or_else(refresh)).map(|(_, end)| end)
    }

    fn with_retry<T>(&self, request: impl Fn() -> KafkaResult<T>) -> KafkaResult<T> {
        request().or_else(|_| {
            self.add_bootstrap_servers();
            request()
        })
    }

    #[allow(unsafe_code, reason = "rdkafka has no safe wrapper for this call")]
    fn add_bootstrap_servers(&self) {
        // SAFETY: the handle lives as long as the consumer. The function takes the handle's lock and copies the
        // NUL-terminated string.
        unsafe { rd_kafka_brokers_add(self.consumer.client().native_ptr(), self.bootstrap.as_ptr()) };
    }
}

impl Deref for Client {
    type Target = BaseConsumer;

    fn deref(&self) -> &BaseConsumer {
        &self.consumer
    }
}
