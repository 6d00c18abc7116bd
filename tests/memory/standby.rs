//! A standby follows a large DLQ topic.

use walpost_testkit::proxy::Direction;
use walpost_testkit::servers::shared_postgres;

use super::{assert_peak_within, base_bytes, stated, use_release_binary};
use crate::support::dlq::insert_large;
use crate::support::events::stop;
use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually};
use crate::support::telemetry::wait_for_value;

#[test]
#[ignore = "slow: needs the release binary"]
fn standby_reads_the_dlq_once_in_bounded_memory() {
    const ENTRIES: u32 = 2_000;
    const PAYLOAD: u64 = 20_000;
    // A dead letter holds the payload twice: in its record and in its row.
    let bytes = 2 * PAYLOAD * u64::from(ENTRIES);
    let kafka = breakable_kafka();
    let read = || kafka.network().bytes(Direction::ToClient);
    let mut rig = Rig::with_tables_on(shared_postgres(), kafka.endpoint(), "along", &["public.outbox"]);
    use_release_binary(&mut rig);
    rig.keep_all_in_kafka();
    rig.init();
    rig.configure(|config| config.set("sink.kafka", "compression.type", r#""none""#));
    let first = rig.start_streaming();
    insert_large(&rig, "a", 0, 2_000_000);
    rig.sql(&format!(
        "INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'a', 'Made', to_jsonb(repeat('x', {PAYLOAD})), n \
         FROM generate_series(1, {ENTRIES}) AS n"
    ));
    rig.insert("b", 0, 1);
    let mut consumer = rig.consumer();
    consumer.read_count(1, LIMIT).unwrap();
    rig.connect_through_proxy(&kafka);
    let before = read();
    let second = rig.start();
    eventually("the dead letters to be read", || read() - before > bytes);
    first.kill9().unwrap();
    wait_for_value(&second, "walpost_dead_letters_open", &[], f64::from(ENTRIES + 1));
    assert!(read() - before < 2 * bytes, "{} bytes", read() - before);
    let entry_bytes = stated("Each open entry needs about {} kB") * 1000;
    assert_peak_within(&second, base_bytes() + u64::from(ENTRIES) * entry_bytes);
    stop(second);
}
