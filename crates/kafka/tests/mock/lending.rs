//! A long value is not copied: the client keeps it for just as long as its record, whatever becomes of that.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::message::Message as _;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walpost_core::port::{Refusal, Sink as _, Ticket};
use walpost_core::record::{Header, Record};

use crate::cluster::{PATIENCE, cluster, record};
use crate::delivery::{classes, consume, delivered, producer};

/// Whoever has its value is counted by the `Arc`.
fn record_of(value: &Arc<[u8]>) -> Record {
    let headers = [Header { name: Arc::from("id"), value: Some(Bytes::from_static(b"7")) }].into_iter().collect();
    Record { value: Some(Bytes::from_owner(Arc::clone(value))), headers, partition: Some(0), ..record("orders", "") }
}

#[tokio::test]
async fn values_of_any_length_arrive_though_nobody_else_keeps_them() {
    // Uncompressed, what is longer than 64 KiB goes to the socket from where it lies.
    for compression in ["none", "lz4"] {
        let cluster = cluster(&["orders"]);
        let mut producer = producer(&cluster, &[("compression.type", compression)]);
        let values = [1, 1023, 1024, 1025, 200_000].map(|length| (0..=250).cycle().take(length).collect::<Vec<u8>>());
        for (ticket, value) in (0..).zip(&values) {
            producer.offer(ticket, &record_of(&Arc::from(&value[..]))).await;
        }
        assert_eq!(delivered(&producer.deliveries(5).await), [0, 1, 2, 3, 4]);
        assert!(consume(&cluster, "orders", 0..1, 5, |message| message.payload().unwrap().to_vec()) == values);
    }
}

#[tokio::test]
async fn a_value_is_let_go_when_its_record_is_delivered_or_refused() {
    let cluster = cluster(&["orders"]);
    let mut producer = producer(&cluster, &[]);
    let (value, too_large) = (Arc::from([7; 2000]), Arc::from(vec![7; 2 << 20]));
    producer.offer(0, &record_of(&value)).await;
    producer.deliveries(1).await;
    for refused in [record_of(&too_large), Record { partition: Some(9), ..record_of(&value) }] {
        assert!(matches!(producer.sink.publish(Ticket(1), &refused), Err(Refusal::Failed(_))));
    }
    producer.sink.close(PATIENCE).await;
    assert_eq!((Arc::strong_count(&value), Arc::strong_count(&too_large)), (1, 1));
}

#[tokio::test]
async fn a_value_is_kept_through_an_outage_and_let_go_with_its_client() {
    let cluster = cluster(&["orders"]);
    cluster.broker_down(-1).unwrap();
    for is_closed in [true, false] {
        let mut producer = producer(&cluster, &[]);
        let value = Arc::from([7; 2000]);
        producer.offer(0, &record_of(&value)).await;
        assert_eq!(Arc::strong_count(&value), 2);
        if is_closed {
            producer.sink.close(Duration::ZERO).await;
        } else {
            drop(producer);
        }
        let let_go = async {
            while Arc::strong_count(&value) > 1 {
                // A question about the topic keeps the client for a while, and tells nobody of its end.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(PATIENCE, let_go).await.unwrap();
    }
}

/// It takes AddressSanitizer to see a value read after its report.
#[tokio::test]
async fn values_in_a_request_that_is_repeated_refused_or_given_up_are_each_reported_once() {
    let for_now = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS;
    let for_good = RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_RECORD;
    for error in [Some(for_now), Some(for_good), None] {
        let cluster = cluster(&["orders"]);
        let mut producer = producer(&cluster, &[("compression.type", "none")]);
        let long = || record_of(&Arc::from(vec![7; 200_000]));
        producer.offer(0, &long()).await;
        producer.deliveries(1).await;
        match error {
            Some(error) => cluster.request_errors(RDKafkaApiKey::Produce, &[error]),
            None => cluster.broker_round_trip_time(1, PATIENCE).unwrap(),
        }
        let taken = (1..20).take_while(|ticket| producer.sink.publish(Ticket(*ticket), &long()).is_ok()).count();
        if error.is_none() {
            tokio::time::timeout(Duration::from_millis(100), producer.wait()).await.unwrap_err();
            producer.reset().await;
        }
        let classes = classes(&producer.deliveries(taken).await);
        assert_eq!(classes[&1].is_none(), error == Some(for_now), "{error:?}");
    }
}
