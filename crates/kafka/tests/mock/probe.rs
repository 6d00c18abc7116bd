//! The broker probe and `check`: what they report, and that they create no topic.

use std::time::Duration;

use rdkafka::config::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::types::{RDKafkaApiKey, RDKafkaRespErr};
use tokio::time::{Instant, timeout};
use walpost_core::port::Sink as _;
use walpost_core::severity::Severity;
use walpost_kafka::{Producer, check};

use crate::cluster::{Harness, TIMEOUT, cluster, settings};
use crate::delivery::{delivered, producer};

async fn drive_briefly(harness: &mut Harness<Producer>) {
    let _ = timeout(Duration::from_millis(50), harness.wait()).await;
}

#[tokio::test]
async fn check_creates_no_topic_even_if_the_producer_may() {
    let cluster = cluster(&["orders"]);
    let settings = settings(&cluster, &[("allow.auto.create.topics", "true")]);
    let findings = check::findings(&settings, &["missing".to_owned()]).await;

    let about_topic = findings.iter().filter(|finding| finding.subject.to_string().contains("\"missing\""));
    assert_eq!(about_topic.map(|finding| finding.severity()).collect::<Vec<_>>(), [Severity::Warning], "{findings:?}");
    let consumer: BaseConsumer =
        ClientConfig::new().set("bootstrap.servers", cluster.bootstrap_servers()).create().unwrap();
    let metadata = consumer.fetch_metadata(None, TIMEOUT).unwrap();
    assert_eq!(metadata.topics().iter().map(|topic| topic.name()).collect::<Vec<_>>(), ["orders"]);
}

#[tokio::test]
async fn outage_with_a_pending_record_names_the_address() {
    let cluster = cluster(&["orders"]);
    let mut harness = producer(&cluster, &[]);
    harness.publish("orders", 0..1).await;
    harness.deliveries(1).await;
    cluster.broker_down(-1).unwrap();
    harness.publish("orders", 1..2).await;

    let deadline = Instant::now() + TIMEOUT;
    while harness.sink.outage().is_none() {
        assert!(Instant::now() < deadline, "the outage is not reported");
        drive_briefly(&mut harness).await;
    }
    let reason = harness.sink.outage().unwrap();
    assert!(
        reason.to_string().contains("Kafka") && reason.to_string().contains(&cluster.bootstrap_servers()),
        "{reason}"
    );
    cluster.broker_up(-1).unwrap();
    assert_eq!(delivered(&harness.deliveries(1).await), [1]);
    assert_eq!(harness.sink.outage(), None);
}

#[tokio::test]
async fn slow_delivery_is_not_reported_as_unreachable() {
    let cluster = cluster(&["orders"]);
    let mut harness = producer(&cluster, &[]);
    cluster.request_errors(RDKafkaApiKey::Produce, &[RDKafkaRespErr::RD_KAFKA_RESP_ERR_NOT_ENOUGH_REPLICAS; 1000]);
    harness.publish("orders", 0..1).await;

    // Long enough for a probe to start and time out.
    let until = Instant::now() + Duration::from_secs(5);
    while Instant::now() < until {
        drive_briefly(&mut harness).await;
    }
    let deadline = Instant::now() + TIMEOUT;
    while harness.sink.outage().is_some() {
        assert!(Instant::now() < deadline, "{:?}", harness.sink.outage());
        drive_briefly(&mut harness).await;
    }
    assert_eq!(harness.done, []);
}

#[tokio::test]
async fn idle_producer_survives_a_request_to_bootstrap_again() {
    let cluster = cluster(&["orders"]);
    let mut harness = producer(&cluster, &[]);
    harness.publish("orders", 0..1).await;
    harness.deliveries(1).await;
    // The first probe finds a topic, and the second one names it.
    for errors in [0, 2] {
        cluster.request_errors(
            RDKafkaApiKey::Metadata,
            &vec![RDKafkaRespErr::RD_KAFKA_RESP_ERR_REBOOTSTRAP_REQUIRED; errors],
        );
        let until = Instant::now() + Duration::from_secs(3);
        while Instant::now() < until {
            drive_briefly(&mut harness).await;
        }
    }
    harness.publish("orders", 1..2).await;
    assert_eq!(delivered(&harness.deliveries(1).await), [1]);
}
