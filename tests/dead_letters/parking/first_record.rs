//! The broker rejects the first record of a partition. It has no producer sequence number for that partition yet, so it
//! cannot reject later records as out of order.

use walpost_testkit::servers::shared_kafka;

use super::{SMALL, count, stop};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::value;

const TOPICS: usize = 10;
const ROWS: usize = 6;

/// Returns a rig with new topics that accept only small records. Each record has its own batch, and several batches are
/// in flight at once.
fn new_topics_rig(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    for number in 0..TOPICS {
        let limit = [("max.message.bytes", SMALL.to_string())].map(|(name, value)| (name, value.leak() as &str));
        shared_kafka().create_topic_with(&rig.topic(&format!("t{number}")), 1, &limit).unwrap();
    }
    let route = rig.topic("${routedByValue}");
    rig.configure(|config| {
        config
            .outbox("public.outbox", &[("route.topic.replacement", route.as_str())])
            .set("sink.kafka", "batch.num.messages", "1")
            .set("sink.kafka", "linger.ms", "0")
            .set("sink.kafka", "compression.type", r#""none""#)
    });
    rig.sql("CREATE TABLE outbox (id int PRIMARY KEY, aggregatetype text, aggregateid text, payload text)");
    rig.init();
    rig
}

fn delivered(rig: &Rig) -> Vec<String> {
    let mut consumer = rig.consumer();
    let records = consumer.read_to_end(LIMIT).unwrap().iter();
    records.map(|record| format!("{} {}", record.topic, record.id().unwrap_or_default())).collect()
}

#[test]
fn rejected_first_record_of_a_partition_is_not_overtaken() {
    let rig = new_topics_rig("firsts");
    let relay = rig.start_streaming();
    // Each topic gets an oversized row, then small rows with the same key. Use one topic at a time, because with
    // several only their first records would be in flight.
    for topic in 0..TOPICS {
        rig.sql(&format!(
            "INSERT INTO outbox SELECT {topic} * {ROWS} + seq, 't{topic}', 'k', repeat('x', CASE seq WHEN 0 THEN 2 * {SMALL} ELSE 1 END) \
             FROM generate_series(0, {ROWS} - 1) AS seq ORDER BY seq"
        ));
        eventually("every row to be dead-lettered or delivered", || {
            let delivered = value(&relay, "walpost_delivered_records_total", &[]);
            count(&rig, "true") as f64 + delivered >= ((topic + 1) * ROWS) as f64
        });
    }
    assert_eq!(delivered(&rig), Vec::<String>::new());
    let cause = format!("CASE event_id::int % {ROWS} WHEN 0 THEN 'row' ELSE 'parked' END");
    assert_eq!(count(&rig, &format!("cause = {cause}")), TOPICS * ROWS);
    stop(relay);
}
