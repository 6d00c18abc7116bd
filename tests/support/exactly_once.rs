//! Sets up exactly-once delivery, and checks what a consumer sees.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{SystemTime, UNIX_EPOCH};

use bytes::Bytes;
use walpost_core::port::{Refusal, Sink, Ticket};
use walpost_core::position::{Identity, Timeline};
use walpost_core::protocol::lsn::Lsn;
use walpost_core::record::{Headers, Record};
use walpost_kafka::{Limits, Settings};
use walpost_testkit::checker::{Repeats, check};
use walpost_testkit::consumer::Received;
use walpost_testkit::servers::{KafkaEndpoint, shared_postgres};

use crate::support::rig::{LIMIT, PARTITIONS, Rig};

/// Returns the current time. The broker may delete a record with an old timestamp at any moment.
pub(crate) fn now_ms() -> i64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap();
    i64::try_from(since.as_millis()).unwrap()
}

/// Returns a rig whose relay commits each checkpoint in the same Kafka transaction as the events.
pub(crate) fn rig(kafka: &KafkaEndpoint, label: &str) -> Rig {
    let mut rig = Rig::with_tables_on(shared_postgres(), kafka, label, &["public.outbox"]);
    let topic = format!("checkpoint-{}", rig.database.name());
    rig.configure(|config| {
        config.set("checkpoint", "store", r#""kafka""#).set("checkpoint", "topic", &format!("{topic:?}"))
    });
    rig.init();
    rig
}

/// Returns everything that a `read_committed` consumer sees in the rig's topics. Call it after the relay has exited. It
/// writes a sentinel to each partition and reads up to the sentinels.
pub(crate) fn seen(rig: &Rig, kafka: &KafkaEndpoint) -> Vec<Received> {
    let truth = rig.truth();
    let topics: BTreeSet<String> = truth.rows().map(|row| row.topic.clone()).collect();
    let given = [("bootstrap.servers", kafka.bootstrap())];
    let settings = Settings::from_properties(given, Limits { records: 1000, bytes: 1 << 20 }).unwrap();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();
    let mut sentinels = 0;
    runtime.block_on(async {
        let mut producer = walpost_kafka::Producer::new(settings).unwrap();
        let mut done = Vec::new();
        for (topic, partition) in
            topics.iter().flat_map(|topic| (0..PARTITIONS).map(move |partition| (topic, partition)))
        {
            let sentinel = Record {
                identity: Identity { timeline: Timeline(1), commit_lsn: Lsn::new(1), ordinal: 0 },
                topic: Arc::from(topic.as_str()),
                key: None,
                value: Some(Bytes::from_static(b"mark")),
                headers: Headers::new(),
                timestamp_ms: now_ms(),
                is_dated_by_row: false,
                partition: Some(partition),
            };
            while let Err(refusal) = producer.publish(Ticket(sentinels), &sentinel) {
                assert_eq!(refusal, Refusal::Full);
                producer.next_deliveries(&mut done).await;
            }
            sentinels += 1;
        }
        done.extend(producer.close(LIMIT).await);
        assert!(done.iter().all(|delivery| delivery.outcome.is_ok()), "{done:?}");
    });
    let mut consumer = rig.consumer();
    let is_sentinel = |record: &&Received| record.value.as_deref() == Some(b"mark");
    let (mut counted, mut found) = (0, 0);
    let read = consumer.read_until("the sentinels", LIMIT, |records| {
        found += records[counted..].iter().filter(is_sentinel).count() as u64;
        counted = records.len();
        found >= sentinels
    });
    read.unwrap().iter().filter(|record| !is_sentinel(record)).cloned().collect()
}

#[track_caller]
pub(crate) fn assert_exactly_once(rig: &Rig, kafka: &KafkaEndpoint) {
    let truth = rig.truth();
    assert!(!truth.is_empty(), "nothing was committed, so nothing was tested");
    check(&truth, &seen(rig, kafka)).assert_clean(Repeats::Forbidden);
}
