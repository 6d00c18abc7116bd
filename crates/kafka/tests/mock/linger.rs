//! Records leave in waves, unless the operator has set `linger.ms`.

use std::time::Duration;

use tokio::time::{Instant, timeout};
use walpost_core::port::{Refusal, Sink as _, Ticket};
use walpost_core::record::Record;
use walpost_kafka::Producer;

use crate::cluster::{Cluster, Line, PATIENCE, cluster, record, settings};
use crate::delivery::{delivered, producer};

/// Offers a record for a healthy topic behind a wave to one without a leader, as a session does. Answers how long it waited, and whether it was refused meanwhile.
async fn behind_a_wave_that_is_stuck(more: &[(&str, &str)]) -> (Duration, bool) {
    let cluster = Cluster::new(2).unwrap();
    let mut line = Line::new(Producer::new(settings(&cluster, more)).unwrap());
    let to = |topic| Record { partition: Some(0), ..record(topic, "") };
    for (ticket, topic, leader) in [(0, "stuck", 1), (1, "healthy", 2)] {
        cluster.create_topic(topic, 1, 2).unwrap();
        cluster.partition_leader(topic, 0, Some(leader)).unwrap();
        line.offer(ticket, &to(topic)).await;
        line.deliveries(1).await;
    }
    cluster.broker_down(1).unwrap();
    for ticket in 2..12 {
        line.offer(ticket, &to("stuck")).await;
    }
    let (since, mut was_refused) = (Instant::now(), false);
    loop {
        timeout(Duration::from_millis(5), line.wait()).await.unwrap_err();
        let Err(refusal) = line.sink.publish(Ticket(12), &to("healthy")) else { break };
        assert!(refusal == Refusal::Full && since.elapsed() < PATIENCE, "{refusal}");
        was_refused = true;
    }
    let waited = since.elapsed();
    assert_eq!(delivered(&line.deliveries(1).await), [12]);
    assert_eq!(line.sink.publish(Ticket(13), &to("healthy")), Ok(()), "the same wave is not waited for twice");
    (waited, was_refused)
}

#[tokio::test]
async fn a_partition_without_a_leader_delays_the_others_once_and_does_not_stop_them() {
    let (waited, _) = behind_a_wave_that_is_stuck(&[]).await;
    assert!(waited >= Duration::from_millis(250), "{waited:?}");
}

#[tokio::test]
async fn with_a_linger_of_the_operators_no_wave_is_waited_for() {
    let (_, was_refused) = behind_a_wave_that_is_stuck(&[("linger.ms", "5")]).await;
    assert!(!was_refused);
}

#[tokio::test]
async fn the_waves_of_a_backlog_are_held_apart_though_the_broker_answers_at_once() {
    const WAVE: usize = 1_500;
    let cluster = cluster(&["orders"]);
    let mut line = producer(&cluster, &[]);
    let event = Record { partition: Some(0), ..record("orders", "") };
    line.offer(0, &event).await;
    line.deliveries(1).await;
    let (mut tickets, mut waits) = ((1..).map(Ticket), Vec::new());
    for _ in 0..9 {
        tickets.by_ref().take(WAVE).for_each(|ticket| line.sink.publish(ticket, &event).unwrap());
        let since = Instant::now();
        // Whoever begins to wait sends the wave off.
        tokio::select! {
            biased;
            () = line.wait() => {}
            () = std::future::ready(()) => {}
        }
        // It is turned away, unless this thread was kept waiting until the wave is overdue.
        let is_taken = line.sink.publish(tickets.next().unwrap(), &event).is_ok();
        line.deliveries(WAVE + usize::from(is_taken)).await;
        waits.push(since.elapsed());
    }
    waits.sort_unstable();
    assert!(waits[4] >= Duration::from_millis(20), "{waits:?}");
}
