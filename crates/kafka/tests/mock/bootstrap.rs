//! A client that has forgotten `bootstrap.servers` is told of them again.
//!
//! The mock cannot name no broker at all. A client that is told not to go back to its bootstrap comes to the same, and each time.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use walpost_core::port::Sink as _;
use walpost_kafka::{Producer, Settings};

use crate::cluster::{Cluster, LIMITS, Line, PATIENCE};
use crate::delivery::{consume, delivered};

/// A producer that has delivered records 0 and 1, and knows only of a broker that is down. That of its bootstrap leads, and is down too.
async fn stranded() -> (Cluster, Line<Producer>) {
    let cluster = Cluster::new(2).unwrap();
    cluster.create_topic("orders", 1, 2).unwrap();
    let servers = cluster.bootstrap_servers();
    let given = [("bootstrap.servers", servers.split(',').next().unwrap()), ("metadata.recovery.strategy", "none")];
    cluster.partition_leader("orders", 0, Some(1)).unwrap();
    let mut line = Line::new(Producer::new(Settings::from_properties(given, LIMITS).unwrap()).unwrap());
    for (ticket, leader, next) in [(0, 1, 2), (1, 2, 1)] {
        line.publish("orders", ticket..ticket + 1).await;
        assert_eq!(delivered(&line.deliveries(1).await), [ticket]);
        cluster.broker_down(leader).unwrap();
        cluster.partition_leader("orders", 0, Some(next)).unwrap();
    }
    (cluster, line)
}

#[tokio::test]
async fn a_client_that_knows_of_no_living_broker_finds_back_and_delivers_what_it_holds_once() {
    let (cluster, mut line) = stranded().await;
    cluster.broker_up(1).unwrap();
    line.publish("orders", 2..4).await;
    assert_eq!(delivered(&line.deliveries(2).await), [2, 3]);
    // A reader may ask either first.
    cluster.broker_up(2).unwrap();
    let values = consume(&cluster, "orders", 0..1, 4, |message| rdkafka::Message::payload(message).unwrap().to_vec());
    assert_eq!(values.concat(), b"0123");
}

#[tokio::test]
async fn a_client_that_knows_of_no_living_broker_finds_back_while_it_has_nothing_to_send() {
    let (cluster, mut line) = stranded().await;
    let mut idle_until = async |is_away: bool| {
        let since = Instant::now();
        while line.sink.away().is_some() != is_away {
            assert!(since.elapsed() < PATIENCE, "away: {:?}", line.sink.away());
            timeout(Duration::from_millis(50), line.wait()).await.unwrap_err();
        }
    };
    idle_until(true).await;
    cluster.broker_up(1).unwrap();
    idle_until(false).await;
}
