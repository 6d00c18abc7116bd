//! Large values are not copied. The client keeps a value alive exactly as long as its record, whatever the outcome.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use rdkafka::message::Message as _;
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use walpost_core::port::{Refusal, Sink as _, Ticket};
use walpost_core::record::{Header, Record};

use crate::cluster::{TIMEOUT, cluster, record};
use crate::delivery::{classes, consume, delivered, producer};

/// Returns a record that shares `value`, so that the `Arc`'s count shows who still holds it.
fn record_of(value: &Arc<[u8]>) -> Record {
    let headers = [Header { name: Arc::from("id"), value: Some(Bytes::from_static(b"7")) }].into_iter().collect();
    Record { value: Some(Bytes::from_owner(Arc::clone(value))), headers, partition: Some(0), ..record("orders", "") }
}

#[tokio::test]
async fn values_of_any_length_arrive_after_the_caller_drops_them() {
    // Without compression, a value over 64 KiB is written to the socket directly from its buffer.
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
async fn releases_value_after_delivery_or_rejection() {
    let cluster = cluster(&["orders"]);
    let mut producer = producer(&cluster, &[]);
    let (value, too_large) = (Arc::from([7; 2000]), Arc::from(vec![7; 2 << 20]));
    producer.offer(0, &record_of(&value)).await;
    producer.deliveries(1).await;
    for refused in [record_of(&too_large), Record { partition: Some(9), ..record_of(&value) }] {
        // A partition beyond the known count waits for a new lookup.
        while let Err(Refusal::Full) = producer.sink.publish(Ticket(1), &refused).map(|()| unreachable!("accepted")) {
            producer.wait().await;
        }
    }
    producer.sink.close(TIMEOUT).await;
    assert_eq!((Arc::strong_count(&value), Arc::strong_count(&too_large)), (1, 1));
}

#[tokio::test]
async fn keeps_value_during_an_outage_and_releases_it_with_the_client() {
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
        let released = async {
            while Arc::strong_count(&value) > 1 {
                // A partition count lookup keeps the client alive for a while, and does not signal when it ends.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        };
        tokio::time::timeout(TIMEOUT, released).await.unwrap();
    }
}

/// Only AddressSanitizer can detect a value that is read after its delivery report.
#[tokio::test]
async fn retried_rejected_and_purged_values_are_each_reported_once() {
    let transient = RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS;
    let permanent = RDKafkaRespErr::RD_KAFKA_RESP_ERR_INVALID_RECORD;
    for error in [Some(transient), Some(permanent), None] {
        let cluster = cluster(&["orders"]);
        let mut producer = producer(&cluster, &[("compression.type", "none")]);
        let long = || record_of(&Arc::from(vec![7; 200_000]));
        producer.offer(0, &long()).await;
        producer.deliveries(1).await;
        match error {
            Some(error) => cluster.request_errors(RDKafkaApiKey::Produce, &[error]),
            None => cluster.broker_round_trip_time(1, TIMEOUT).unwrap(),
        }
        let accepted = (1..20).take_while(|ticket| producer.sink.publish(Ticket(*ticket), &long()).is_ok()).count();
        if error.is_none() {
            tokio::time::timeout(Duration::from_millis(100), producer.wait()).await.unwrap_err();
            producer.reset().await;
        }
        let classes = classes(&producer.deliveries(accepted).await);
        assert_eq!(classes[&1].is_none(), error == Some(transient), "{error:?}");
    }
}
