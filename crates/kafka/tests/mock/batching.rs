//! The producer flushes records in batches, unless the operator has set `linger.ms`.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use walpost_core::port::{Refusal, Sink as _, Ticket};
use walpost_core::record::Record;
use walpost_kafka::Producer;

use crate::cluster::{Cluster, Harness, TIMEOUT, cluster, record, settings};
use crate::delivery::{delivered, producer};

/// Sends a batch to a leaderless partition, then offers a record for a healthy topic, as the session does. Returns how
/// long that record waited, and whether it was refused in the meantime.
async fn publish_after_stuck_batch(more: &[(&str, &str)]) -> (Duration, bool) {
    let cluster = Cluster::new(2).unwrap();
    let mut harness = Harness::new(Producer::new(settings(&cluster, more)).unwrap());
    let to = |topic| Record { partition: Some(0), ..record(topic, "") };
    for (ticket, topic, leader) in [(0, "stuck", 1), (1, "healthy", 2)] {
        cluster.create_topic(topic, 1, 2).unwrap();
        cluster.partition_leader(topic, 0, Some(leader)).unwrap();
        harness.offer(ticket, &to(topic)).await;
        harness.deliveries(1).await;
    }
    cluster.broker_down(1).unwrap();
    for ticket in 2..12 {
        harness.offer(ticket, &to("stuck")).await;
    }
    let (since, mut was_refused) = (Instant::now(), false);
    loop {
        timeout(Duration::from_millis(5), harness.wait()).await.unwrap_err();
        let Err(refusal) = harness.sink.publish(Ticket(12), &to("healthy")) else { break };
        assert!(refusal == Refusal::Full && since.elapsed() < TIMEOUT, "{refusal}");
        was_refused = true;
    }
    let waited = since.elapsed();
    assert_eq!(delivered(&harness.deliveries(1).await), [12]);
    assert_eq!(harness.sink.publish(Ticket(13), &to("healthy")), Ok(()), "a stuck batch delays others only once");
    (waited, was_refused)
}

#[tokio::test]
async fn leaderless_partition_delays_other_partitions_only_once() {
    let (waited, _) = publish_after_stuck_batch(&[]).await;
    assert!(waited >= Duration::from_millis(250), "{waited:?}");
}

#[tokio::test]
async fn explicit_linger_ms_disables_waiting_for_batches() {
    let (_, was_refused) = publish_after_stuck_batch(&[("linger.ms", "5")]).await;
    assert!(!was_refused);
}

#[tokio::test]
async fn pauses_between_backlog_batches_even_if_the_broker_is_fast() {
    const BATCH: usize = 1_500;
    let cluster = cluster(&["orders"]);
    let mut harness = producer(&cluster, &[]);
    let event = Record { partition: Some(0), ..record("orders", "") };
    harness.offer(0, &event).await;
    harness.deliveries(1).await;
    let (mut tickets, mut waits) = ((1..).map(Ticket), Vec::new());
    for _ in 0..9 {
        tickets.by_ref().take(BATCH).for_each(|ticket| harness.sink.publish(ticket, &event).unwrap());
        let since = Instant::now();
        // Starting to wait flushes the batch.
        tokio::select! {
            biased;
            () = harness.wait() => {}
            () = std::future::ready(()) => {}
        }
        // The record is refused, unless this thread was descheduled until the batch became overdue.
        let is_accepted = harness.sink.publish(tickets.next().unwrap(), &event).is_ok();
        harness.deliveries(BATCH + usize::from(is_accepted)).await;
        waits.push(since.elapsed());
    }
    waits.sort_unstable();
    assert!(waits[4] >= Duration::from_millis(20), "{waits:?}");
}
