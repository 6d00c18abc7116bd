//! The producer's batches, as the brokers see them.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use walpost_core::port::{Sink as _, Ticket, Window};
use walpost_core::record::Record;

use crate::cluster::{Cluster, cluster, record};
use crate::delivery::{delivered, producer};

fn to(topic: &str, partition: i32) -> Record {
    Record { partition: Some(partition), ..record(topic, "") }
}

#[tokio::test]
async fn leaderless_partition_blocks_no_other_and_lifts_the_window() {
    let cluster = Cluster::new(2).unwrap();
    let mut harness = producer(&cluster, &[]);
    for (ticket, topic, leader) in [(0, "stuck", 1), (1, "healthy", 2)] {
        cluster.create_topic(topic, 1, 2).unwrap();
        cluster.partition_leader(topic, 0, Some(leader)).unwrap();
        harness.offer(ticket, &to(topic, 0)).await;
        harness.deliveries(1).await;
    }
    assert_eq!(harness.sink.window().records, Window::SMALLEST.records);
    cluster.broker_down(1).unwrap();
    (2..12).for_each(|ticket| harness.sink.publish(Ticket(ticket), &to("stuck", 0)).unwrap());
    for ticket in 12..15 {
        harness.sink.publish(Ticket(ticket), &to("healthy", 0)).unwrap();
        assert_eq!(delivered(&harness.deliveries(1).await), [ticket]);
    }
    // The producer returns without a report when the window changes.
    while harness.sink.window() != Window::UNLIMITED {
        harness.wait().await;
    }
    cluster.broker_up(1).unwrap();
    assert_eq!(delivered(&harness.deliveries(10).await), (2..12).collect::<Vec<_>>());
    assert_eq!(harness.sink.window().records, Window::SMALLEST.records);
}

#[tokio::test]
async fn first_record_of_a_topic_blocks_only_its_own_partition() {
    let cluster = Cluster::new(2).unwrap();
    cluster.create_topic("orders", 2, 2).unwrap();
    cluster.partition_leader("orders", 0, None).unwrap();
    let mut harness = producer(&cluster, &[]);
    for (ticket, partition) in [(0, 0), (1, 1), (2, 1)] {
        harness.offer(ticket, &to("orders", partition)).await;
    }
    assert_eq!(delivered(&harness.deliveries(2).await), [1, 2]);
}

/// Counts round trips, not speed: the broker delays each response by far more than the producer's own work takes.
#[tokio::test]
async fn batches_of_many_partitions_share_a_round_trip() {
    const PARTITIONS: i32 = 60;
    const ROUND_TRIP: Duration = Duration::from_secs(1);
    let cluster = cluster(&[]);
    cluster.create_topic("orders", PARTITIONS, 1).unwrap();
    let mut harness = producer(&cluster, &[]);
    let mut took = Duration::ZERO;
    for round_trip in [Duration::ZERO, ROUND_TRIP] {
        cluster.broker_round_trip_time(1, round_trip).unwrap();
        let since = Instant::now();
        for (ticket, partition) in (0..).zip(0..PARTITIONS) {
            harness.sink.publish(Ticket(ticket), &to("orders", partition)).unwrap();
        }
        assert_eq!(delivered(&harness.deliveries(60).await).len(), 60);
        took = since.elapsed();
    }
    // Five requests at a time would take twelve round trips.
    assert!(took < 6 * ROUND_TRIP, "{took:?}");
}

#[tokio::test]
async fn explicit_linger_ms_holds_records_until_the_caller_hurries() {
    let cluster = cluster(&["orders"]);
    let mut harness = producer(&cluster, &[("linger.ms", "600000")]);
    harness.publish("orders", 1..3).await;
    timeout(Duration::from_millis(300), harness.deliveries(2)).await.unwrap_err();
    harness.sink.hurry();
    assert_eq!(delivered(&harness.deliveries(2).await), [1, 2]);
}

#[tokio::test]
async fn record_at_the_size_limit_is_sent_or_refused_without_a_reset() {
    let cluster = cluster(&["orders"]);
    let mut harness = producer(&cluster, &[("message.max.bytes", "0x7d0")]);
    let (mut accepted, mut refused) = (0, 0);
    for length in 1_940..2_010 {
        harness.publish("orders", 0..3).await;
        let large = record("orders", &"x".repeat(length));
        let outcome = loop {
            match harness.sink.publish(Ticket(3), &large) {
                Err(walpost_core::port::Refusal::Full) => harness.wait().await,
                outcome => break outcome,
            }
        };
        let count = 3 + usize::from(outcome.is_ok());
        assert_eq!(delivered(&harness.deliveries(count).await).len(), count, "{length}");
        *if outcome.is_ok() { &mut accepted } else { &mut refused } += 1;
    }
    assert!(accepted > 0 && refused > 0, "{accepted} accepted, {refused} refused");
}
