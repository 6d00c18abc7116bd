//! Simulates another producer that holds a Kafka transaction open on a topic.

use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::error::KafkaResult;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};

/// The timeout for one call to the broker.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// The transaction timeout, which is longer than any test.
const TRANSACTION_MS: &str = "300000";

/// An open Kafka transaction. It hides everything after its first record from `read_committed` consumers. Dropping it
/// aborts the transaction.
pub struct OpenTransaction(BaseProducer);

impl OpenTransaction {
    /// Begins a transaction with the transactional id `id`, and writes a record to partition 0 of each topic. Returns
    /// after the records are flushed.
    ///
    /// # Errors
    ///
    /// If the broker rejects a request.
    pub fn begin(bootstrap: &str, id: &str, topics: &[&str]) -> KafkaResult<Self> {
        let mut config = ClientConfig::new();
        config.set("bootstrap.servers", bootstrap).set("transactional.id", id);
        let producer: BaseProducer = config.set("transaction.timeout.ms", TRANSACTION_MS).create()?;
        producer.init_transactions(CALL_TIMEOUT)?;
        producer.begin_transaction()?;
        for topic in topics {
            let record = BaseRecord::<str, str>::to(topic).partition(0).key(id).payload("of another");
            producer.send(record).map_err(|(error, _)| error)?;
        }
        producer.flush(CALL_TIMEOUT)?;
        Ok(Self(producer))
    }

    /// Commits the transaction.
    ///
    /// # Errors
    ///
    /// If the broker rejects the commit.
    pub fn commit(self) -> KafkaResult<()> {
        self.0.commit_transaction(CALL_TIMEOUT)
    }
}

impl Drop for OpenTransaction {
    fn drop(&mut self) {
        // This fails harmlessly if the transaction was committed.
        let _ = self.0.abort_transaction(CALL_TIMEOUT);
    }
}
