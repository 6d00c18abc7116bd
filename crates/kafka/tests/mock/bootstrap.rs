//! A client that has forgotten `bootstrap.servers` gets them again.
//!
//! The mock cannot return an empty broker list. `metadata.recovery.strategy = none` has the same effect, and is
//! deterministic.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use walpost_core::port::Sink as _;
use walpost_kafka::{Producer, Settings};

use crate::cluster::{Cluster, Harness, LIMITS, TIMEOUT};
use crate::delivery::{consume, delivered};

/// Returns a producer that has delivered records 0 and 1 and knows only one broker, which is down. Its bootstrap broker
/// is the partition leader, and is down too.
async fn stranded() -> (Cluster, Harness<Producer>) {
    let cluster = Cluster::new(2).unwrap();
    cluster.create_topic("orders", 1, 2).unwrap();
    let servers = cluster.bootstrap_servers();
    let given = [("bootstrap.servers", servers.split(',').next().unwrap()), ("metadata.recovery.strategy", "none")];
    cluster.partition_leader("orders", 0, Some(1)).unwrap();
    let mut harness = Harness::new(Producer::new(Settings::from_properties(given, LIMITS).unwrap()).unwrap());
    for (ticket, leader, next) in [(0, 1, 2), (1, 2, 1)] {
        harness.publish("orders", ticket..ticket + 1).await;
        assert_eq!(delivered(&harness.deliveries(1).await), [ticket]);
        cluster.broker_down(leader).unwrap();
        cluster.partition_leader("orders", 0, Some(next)).unwrap();
    }
    (cluster, harness)
}

#[tokio::test]
async fn stranded_client_reconnects_and_delivers_pending_records_once() {
    let (cluster, mut harness) = stranded().await;
    cluster.broker_up(1).unwrap();
    harness.publish("orders", 2..4).await;
    assert_eq!(delivered(&harness.deliveries(2).await), [2, 3]);
    // The consumer may contact either broker first.
    cluster.broker_up(2).unwrap();
    let values = consume(&cluster, "orders", 0..1, 4, |message| rdkafka::Message::payload(message).unwrap().to_vec());
    assert_eq!(values.concat(), b"0123");
}

#[tokio::test]
async fn stranded_client_reconnects_while_idle() {
    let (cluster, mut harness) = stranded().await;
    let mut idle_until = async |is_unreachable: bool| {
        let since = Instant::now();
        while harness.sink.outage().is_some() != is_unreachable {
            assert!(since.elapsed() < TIMEOUT, "outage: {:?}", harness.sink.outage());
            timeout(Duration::from_millis(50), harness.wait()).await.unwrap_err();
        }
    };
    idle_until(true).await;
    cluster.broker_up(1).unwrap();
    idle_until(false).await;
}
