//! A client that outlasts whatever is done to its broker.
//!
//! librdkafka may forget all brokers for good when one that is fenced names none, as a broker does that wakes up or goes down. So whenever something
//! fails, it is told of its bootstrap again.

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

/// How long one question to the broker may take.
pub(super) const QUESTION_LIMIT: Duration = Duration::from_secs(5);

/// How long a reader is left to find back by itself.
const LOST: Duration = Duration::from_secs(2);

/// See the module's documentation.
pub(crate) struct Client {
    consumer: BaseConsumer,
    bootstrap: CString,
    /// Since when all brokers are down, unless it was told of its bootstrap since.
    lost_since: Mutex<Option<Instant>>,
}

impl Client {
    pub(crate) fn new(config: &ClientConfig) -> KafkaResult<Self> {
        let bootstrap = CString::new(config.get("bootstrap.servers").unwrap_or_default())?;
        Ok(Self { consumer: config.create()?, bootstrap, lost_since: Mutex::default() })
    }

    pub(crate) fn poll(&self, wait: Duration) -> Option<KafkaResult<BorrowedMessage<'_>>> {
        let polled = self.consumer.poll(wait);
        let mut lost_since = self.lost_since.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(Err(KafkaError::MessageConsumption(RDKafkaErrorCode::AllBrokersDown))) = polled {
            lost_since.get_or_insert_with(Instant::now);
        }
        if lost_since.take_if(|since| since.elapsed() >= LOST).is_some() {
            self.bootstrap();
        }
        polled
    }

    /// All topics.
    pub(crate) fn metadata(&self) -> KafkaResult<Metadata> {
        self.ask(|| self.consumer.fetch_metadata(None, QUESTION_LIMIT))
    }

    /// The offset behind the last record of a partition.
    pub(crate) fn end_of(&self, topic: &str, partition: i32) -> KafkaResult<i64> {
        self.ask(|| self.consumer.fetch_watermarks(topic, partition, QUESTION_LIMIT)).map(|(_, end)| end)
    }

    fn ask<T>(&self, question: impl Fn() -> KafkaResult<T>) -> KafkaResult<T> {
        question().or_else(|_| {
            self.bootstrap();
            question()
        })
    }

    #[allow(unsafe_code, reason = "rdkafka has no safe form of this call")]
    fn bootstrap(&self) {
        // SAFETY: the handle lives as long as the consumer; the function takes the handle's lock, and copies the text, which ends with a NUL.
        unsafe { rd_kafka_brokers_add(self.consumer.client().native_ptr(), self.bootstrap.as_ptr()) };
    }
}

impl Deref for Client {
    type Target = BaseConsumer;

    fn deref(&self) -> &BaseConsumer {
        &self.consumer
    }
}
