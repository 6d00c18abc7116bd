//! A new client's first records are neither overtaken nor lost.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use rdkafka::config::ClientConfig;
use rdkafka::message::{DeliveryResult, Message as _};
use rdkafka::producer::{BaseRecord, Producer as _, ProducerContext, ThreadedProducer};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walpost_core::diagnostics::failure::Class;
use walpost_core::port::{Sink, Ticket};
use walpost_core::record::Record;

use crate::cluster::{TIMEOUT, cluster, record};
use crate::delivery::{classes, consume, delivered, producer, values};

/// One batch per record.
const UNBATCHED: [(&str, &str); 2] = [("batch.num.messages", "1"), ("linger.ms", "0")];

#[tokio::test]
async fn transient_error_does_not_lose_the_first_record() {
    let cluster = cluster(&["orders"]);
    let mut producer = producer(&cluster, &UNBATCHED);
    cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS]);
    producer.publish("orders", 0..20).await;
    assert_eq!(delivered(&producer.deliveries(20).await), (0..20).collect::<Vec<_>>());
    assert_eq!(values(&cluster, "orders", 20), (0..20).collect::<Vec<_>>());
}

#[tokio::test]
async fn rejected_first_record_is_not_overtaken() {
    let cluster = cluster(&["orders"]);
    let mut producer = producer(&cluster, &[]);
    for _ in 0..3 {
        cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE]);
        producer.publish("orders", 0..1).await;
        // The first record may have failed already, and then the second is refused.
        let accepted = 1 + usize::from(producer.sink.publish(Ticket(1), &record("orders", "1")).is_ok());
        let deliveries = producer.deliveries(accepted).await;
        assert_eq!(deliveries[0].ticket, Ticket(0), "the cause is reported first");
        let classes = classes(&deliveries);
        assert_eq!(classes.into_values().collect::<Vec<_>>(), [Some(Class::Row), Some(Class::Withdrawn)][..accepted]);
        producer.reset().await;
    }
    producer.publish("orders", 3..6).await;
    producer.deliveries(3).await;
    assert_eq!(values(&cluster, "orders", 3), [3, 4, 5]);
}

/// A rejection shows which records shared the request. A suspended thread can split any batch, hence the attempts.
#[tokio::test]
async fn batch_after_a_single_record_is_one_request() {
    let cluster = cluster(&["orders"]);
    let mut producer = producer(&cluster, &[]);
    for _ in 0..5 {
        producer.publish("orders", 0..1).await;
        producer.deliveries(1).await;
        cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_MSG_SIZE_TOO_LARGE]);
        producer.publish("orders", 1..4).await;
        if classes(&producer.deliveries(3).await).into_values().all(|class| class == Some(Class::Row)) {
            return;
        }
        producer.reset().await;
    }
    panic!("every batch was split into several requests");
}

/// Returns the partition that a plain librdkafka producer chooses for each key.
fn partitions_of_librdkafka(servers: &str, partitioner: &str, keys: &[String]) -> BTreeMap<String, i32> {
    #[derive(Default)]
    struct Reports(std::sync::Mutex<BTreeMap<String, i32>>);
    impl rdkafka::ClientContext for Reports {}
    impl ProducerContext for Reports {
        type DeliveryOpaque = ();
        fn delivery(&self, result: &DeliveryResult<'_>, (): ()) {
            let message = result.as_ref().unwrap();
            let key = String::from_utf8(message.key().unwrap().to_vec()).unwrap();
            self.0.lock().unwrap().insert(key, message.partition());
        }
    }
    let mut config = ClientConfig::new();
    config.set("bootstrap.servers", servers).set("partitioner", partitioner);
    let producer: ThreadedProducer<Reports> = config.create_with_context(Reports::default()).unwrap();
    for key in keys {
        assert!(producer.send(BaseRecord::<_, [u8], _>::to("reference").key(key.as_bytes())).is_ok());
    }
    producer.flush(TIMEOUT).unwrap();
    producer.context().0.lock().unwrap().clone()
}

#[tokio::test]
async fn partitions_keys_like_librdkafka() {
    let keys: Vec<String> =
        (0..60).map(|number| "key".repeat(number % 5) + &number.to_string()).chain([String::new()]).collect();
    for partitioner in ["murmur2_random", "murmur2", "consistent", "fnv1a", "fnv1a_random"] {
        let cluster = rdkafka::mocking::MockCluster::new(1).unwrap();
        for topic in ["orders", "reference"] {
            cluster.create_topic(topic, 7, 1).unwrap();
        }
        let reference = partitions_of_librdkafka(&cluster.bootstrap_servers(), partitioner, &keys);
        let mut producer = producer(&cluster, &[("partitioner", partitioner), ("linger.ms", "0")]);
        let topic: Arc<str> = Arc::from("orders");
        // The first round opens the partitions. In the second, all are open.
        for round in 0..2 {
            for (ticket, key) in (0..).zip(&keys) {
                let key = Some(Bytes::copy_from_slice(key.as_bytes()));
                let record = Record { topic: Arc::clone(&topic), key, ..record("orders", "x") };
                producer.offer(round * 1000 + ticket, &record).await;
            }
        }
        producer.deliveries(2 * keys.len()).await;
        let read = consume(&cluster, "orders", 0..7, 2 * keys.len(), |message| {
            (String::from_utf8(message.key().unwrap().to_vec()).unwrap(), message.partition())
        });
        for (key, partition) in read {
            assert_eq!(partition, reference[&key], "{partitioner}: {key}");
        }
    }
}
