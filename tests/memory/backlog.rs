//! Memory use depends on the in-flight limit, not on the size of a transaction, a backlog or an outage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use walpost_testkit::checker::{Repeats, check};
use walpost_testkit::consumer::{Consumer, Received};
use walpost_testkit::destinations::{Reply, Server as _, Webhook};
use walpost_testkit::distant::DistantBrokers;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Kafka, shared_postgres, wait_until};

use super::{MB, assert_peak_within, base_bytes, planned_bytes, stated, use_release_binary};
use crate::support::cpus::reserve_all_cpus;
use crate::support::rig::{LIMIT, Rig, breakable_kafka, eventually};

/// Rows in the large transaction. Together they exceed twice the bound.
const ROWS: i64 = 400_000;
/// Rows in each transaction of the backlog.
const BACKLOG_ROWS: i64 = 40_000;
/// The minimum payload size of a row.
const ROW_BYTES: i64 = 250;
/// The number of keys that one insert spreads its rows over.
const KEYS: i64 = 10;

fn insert_large_rows(rig: &Rig, key: &str, rows: i64) {
    rig.sql(&format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         SELECT gen_random_uuid(), 'order', '{key}-' || seq % {KEYS}, 'Changed', \
         jsonb_build_object('seq', seq, 'filling', repeat('x', {ROW_BYTES})), seq FROM generate_series(1, {rows}) AS seq"
    ));
}

#[test]
#[ignore = "slow: needs the release binary"]
fn large_transaction_uses_bounded_memory() {
    let mut rig = Rig::ready("large", &["public.outbox"]);
    use_release_binary(&mut rig);
    let relay = rig.start_streaming();
    insert_large_rows(&rig, "key", ROWS);
    let mut consumer = rig.consumer();
    let rows = usize::try_from(ROWS).unwrap();
    consumer.read_until("all rows of the transaction", 3 * LIMIT, |records| records.len() >= rows).unwrap();
    assert_peak_within(&relay, base_bytes());
    relay.stop(LIMIT).unwrap().assert_success();
    let verdict = check(&rig.truth(), consumer.read_to_end(LIMIT).unwrap());
    verdict.assert_clean(Repeats::Forbidden);
}

const TRANSACTIONS: i64 = 4_000;
const ROWS_EACH: i64 = 50;

fn insert_small_transactions(rig: &Rig) {
    rig.sql(&format!(
        "DO $$ BEGIN FOR lowest IN 1..{TRANSACTIONS} * {ROWS_EACH} BY {ROWS_EACH} LOOP
             INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq)
             SELECT gen_random_uuid(), 'order', 'key-' || seq % {KEYS}, 'Changed',
                    jsonb_build_object('seq', seq, 'filling', repeat('x', {ROW_BYTES})), seq
             FROM generate_series(lowest, lowest + {ROWS_EACH} - 1) AS seq;
             COMMIT;
         END LOOP; END $$"
    ));
}

#[test]
#[ignore = "slow: needs the release binary"]
fn backlog_of_small_transactions_stays_within_the_bound() {
    let mut rig = Rig::ready("memory_small", &["public.outbox"]);
    // Another test's load would make the shared broker a slow one, which has its own bound and the next test.
    reserve_all_cpus();
    use_release_binary(&mut rig);
    insert_small_transactions(&rig);
    let bound = stated("| Small transactions, a few Kafka partitions | {} MB") * MB;
    read_in_order(&rig, TRANSACTIONS * ROWS_EACH, LIMIT, rig.start_streaming(), bound);
}

/// The relay keeps more records in flight when their acknowledgements take long.
#[test]
#[ignore = "slow: needs the release binary"]
fn backlog_for_a_distant_broker_stays_within_the_bound() {
    let kafka = DistantBrokers::start(1, &Kafka::builder()).unwrap();
    kafka.set_round_trip(Duration::from_millis(200));
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "memory_distant", &["public.outbox"]);
    use_release_binary(&mut rig);
    rig.configure(|config| config.kafka(&kafka.delayed_bootstrap()));
    insert_small_transactions(&rig);
    let bound = stated("| A slow or distant broker, a few Kafka partitions | {} MB") * MB;
    read_in_order(&rig, TRANSACTIONS * ROWS_EACH, 2 * LIMIT, rig.start_streaming(), bound);
}

/// Checks the rows of one insert as they arrive, without keeping them.
///
/// Each key gets every [`KEYS`]th sequence number, so the next record of a key reveals any loss, duplicate or
/// reordering. A duplicate cannot mask a loss.
#[derive(Debug, Default)]
struct Sequences {
    /// The partition and the next expected sequence number of each key.
    next: BTreeMap<Vec<u8>, (i32, i64)>,
    count: i64,
}

impl Sequences {
    fn observe(&mut self, record: &Received) -> Result<(), String> {
        let sequence = sequence_of(record).ok_or_else(|| format!("{record} has no sequence number"))?;
        let key = record.key.clone().unwrap_or_default();
        // The keys start at 1 to 10.
        let first = (record.partition, if sequence % KEYS == 0 { KEYS } else { sequence % KEYS });
        let expected = self.next.entry(key).or_insert(first);
        if *expected != (record.partition, sequence) {
            return Err(format!("{record} has number {sequence}, expected partition and number {expected:?}"));
        }
        expected.1 += KEYS;
        self.count += 1;
        Ok(())
    }
}

/// Parses the number from a payload such as `{"seq": 17, "filling": "xxx"}`. PostgreSQL writes the keys in this order.
fn sequence_of(record: &Received) -> Option<i64> {
    let value = record.value.as_deref()?.strip_prefix(br#"{"seq": "#)?;
    let digits = value.split(|byte| *byte == b',').next()?;
    std::str::from_utf8(digits).ok()?.parse().ok()
}

#[test]
fn sequence_check_detects_loss_duplicates_reordering_and_partition_changes() {
    let record = |sequence: i64| Received {
        topic: "orders".to_owned(),
        partition: 0,
        offset: sequence,
        key: Some(format!("key-{}", sequence % KEYS).into_bytes()),
        value: Some(format!(r#"{{"seq": {sequence}, "filling": "x"}}"#).into_bytes()),
        headers: Vec::new(),
        timestamp_ms: None,
    };
    type Change = fn(&mut Vec<Received>);
    let cases: [(&str, Change, bool); 8] = [
        ("unchanged", |_| {}, true),
        ("records of different keys swapped", |records| records.swap(20, 21), true),
        ("one lost", |records| drop(records.remove(20)), false),
        ("the first of a key lost", |records| drop(records.remove(3)), false),
        ("one duplicated", |records| records.insert(31, records[20].clone()), false),
        ("one lost and one duplicated", |records| records[30] = records[20].clone(), false),
        ("records of one key swapped", |records| records.swap(20, 30), false),
        ("wrong partition", |records| records[30].partition = 1, false),
    ];
    for (name, change, is_valid) in cases {
        let mut records: Vec<Received> = (1..=50).map(record).collect();
        change(&mut records);
        let mut sequences = Sequences::default();
        let result = records.iter().try_for_each(|record| sequences.observe(record));
        assert_eq!(result.is_ok(), is_valid, "{name}: {result:?}");
        assert!(!is_valid || (sequences.count, sequences.next.len()) == (50, 10), "{name}");
    }
}

/// Reads `rows` records without keeping them, then stops the relay. Asserts that each row arrived once and in order for
/// its key, that nothing else arrived, and that the relay stayed within the memory bound.
fn read_in_order(rig: &Rig, rows: i64, limit: Duration, relay: Relay, bound: u64) {
    let mut consumer = rig.consumer();
    let mut sequences = Sequences::default();
    let mut take = |consumer: &mut Consumer| {
        loop {
            let records = consumer.take();
            if records.is_empty() {
                return sequences.count;
            }
            for record in &records {
                sequences.observe(record).unwrap_or_else(|error| panic!("{error}"));
            }
        }
    };
    wait_until("all rows of the transaction", limit, || take(&mut consumer) >= rows).unwrap();
    assert_peak_within(&relay, bound);
    relay.stop(LIMIT).unwrap().assert_success();
    let extra = consumer.read_to_end(LIMIT).unwrap().to_vec();
    assert_eq!((sequences.count, extra), (rows, Vec::new()), "each row must arrive once, with no extra records");
    assert_eq!(sequences.next.len(), 10, "ten keys, each on one partition");
}

#[test]
#[ignore = "takes minutes: cargo xtask soak"]
fn transaction_of_five_million_rows_uses_bounded_memory() {
    const ROWS: i64 = 5_000_000;
    let mut rig = Rig::ready("soak", &["public.outbox"]);
    use_release_binary(&mut rig);
    let relay = rig.start_streaming();
    insert_large_rows(&rig, "key", ROWS);
    read_in_order(&rig, ROWS, 20 * LIMIT, relay, base_bytes());
}

/// glibc reserves 64 MiB of address space for each arena after the first, and maps the unused part as inaccessible.
#[test]
#[cfg(target_env = "gnu")]
fn threads_share_one_malloc_arena_unless_overridden() {
    let mut rig = Rig::ready("arenas", &["public.outbox"]);
    let has_arenas = |rig: &Rig| {
        let relay = rig.start_streaming();
        let maps = std::fs::read_to_string(format!("/proc/{}/maps", relay.pid())).unwrap();
        relay.stop(LIMIT).unwrap().assert_success();
        let address = |hex| u64::from_str_radix(hex, 16).unwrap();
        let mut inaccessible = maps.lines().filter_map(|line| line.split_once(" ---p ")?.0.split_once('-'));
        inaccessible.any(|(from, to)| address(to) - address(from) > 32 << 20)
    };
    assert!(!has_arenas(&rig));
    rig.walpost.set_variable("MALLOC_ARENA_MAX", "8");
    assert!(has_arenas(&rig));
}

/// Waits until the relay reaches its in-flight limit and stops reading, which blocks the walsender.
fn wait_until_blocked(rig: &Rig, relay: &Relay) {
    /// A relay that is only slow blocks the walsender too, but its memory grows.
    const STEADY: Duration = Duration::from_secs(3);
    // The walsender changes when the relay reconnects for a large transaction.
    let query = "SELECT count(*) FROM pg_stat_activity \
                 WHERE datname = current_database() AND wait_event = 'WalSenderWriteData'";
    let mut peak_mb = 0;
    let mut since = Instant::now();
    eventually("the walsender to be blocked", || {
        let last_peak_mb = std::mem::replace(&mut peak_mb, relay.peak_memory().unwrap() / MB);
        if rig.value(query) == "0" || peak_mb > last_peak_mb {
            since = Instant::now();
        }
        since.elapsed() >= STEADY
    });
}

#[test]
#[ignore = "slow: needs the release binary"]
fn backlog_stays_on_the_server_during_a_broker_outage() {
    let kafka = breakable_kafka();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "away", &["public.outbox"]);
    use_release_binary(&mut rig);
    let relay = rig.start_streaming();
    insert_large_rows(&rig, "before", 1_000);
    rig.assert_delivered(Repeats::Forbidden);
    kafka.sigstop().unwrap();
    for key in 0..4 {
        insert_large_rows(&rig, &key.to_string(), BACKLOG_ROWS);
    }
    wait_until_blocked(&rig, &relay);
    assert_peak_within(&relay, base_bytes());
    kafka.sigcont().unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    assert_peak_within(&relay, base_bytes());
}

#[test]
#[ignore = "slow: creates 500 topics on its own broker"]
fn ten_thousand_keys_in_five_hundred_topics_keep_their_order() {
    const TOPICS: usize = 500;
    const KEYS: usize = 10_000;
    const ROUNDS: usize = 4;
    // Creating this many topics occupies a broker, and would delay other tests on the shared one.
    let kafka = Kafka::start().unwrap();
    let mut rig = Rig::empty_on(shared_postgres(), kafka.endpoint(), "many");
    use_release_binary(&mut rig);
    rig.sql(
        "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb, \
         seq bigint)",
    );
    let topics: Vec<String> = (0..TOPICS).map(|topic| rig.topic(&format!("many.{topic}"))).collect();
    let topics: Vec<(&str, i32)> = topics.iter().map(|topic| (topic.as_str(), 1)).collect();
    kafka.endpoint().create_topics(&topics).unwrap();
    let route = rig.topic("many.${routedByValue}");
    rig.configure(|config| config.outbox("public.outbox", &[("route.topic.replacement", &route)]));
    rig.init();
    let relay = rig.start_streaming();
    for round in 0..ROUNDS {
        rig.sql(&format!(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
             SELECT gen_random_uuid(), (key % {TOPICS})::text, 'key-' || key, 'Changed', '{{}}', {round} \
             FROM generate_series(0, {KEYS} - 1) AS key"
        ));
    }
    let mut consumer = rig.consumer();
    let records = consumer.read_count(KEYS * ROUNDS, 2 * LIMIT).unwrap();
    let ids: BTreeSet<&str> = records.iter().filter_map(|record| record.header("id")).collect();
    assert_eq!(ids.len(), KEYS * ROUNDS, "each row must arrive once");
    let seen: BTreeSet<&str> = records.iter().map(|record| record.topic.as_str()).collect();
    assert_eq!(seen.len(), TOPICS);
    let order: BTreeMap<String, String> =
        rig.sql("SELECT id, seq FROM outbox").into_iter().map(|mut row| (row.remove(0), row.remove(0))).collect();
    let mut next: BTreeMap<&[u8], usize> = BTreeMap::new();
    for record in records {
        let position = next.entry(record.key.as_deref().unwrap()).or_default();
        assert_eq!(order[record.header("id").unwrap()], position.to_string(), "{:?}", record.key);
        *position += 1;
    }
    assert_peak_within(&relay, stated("| 500 Kafka partitions | {} MB") * MB);
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Each event of one key waits for the answer to the one before it, so the backlog fills `[limits]`.
#[test]
#[ignore = "slow: needs the release binary"]
fn backlog_behind_a_failing_webhook_stays_within_the_bound() {
    let server = Webhook::start().unwrap();
    server.fail_keys(&[("hot", Reply::Status(503))]);
    let mut rig = Rig::empty("memory_webhook");
    use_release_binary(&mut rig);
    rig.configure(|config| server.configure(config.outbox("public.outbox", &[]), &[server.port()]));
    rig.call(&["init", "--with-outbox"]).assert_success();
    let relay = rig.start_streaming();
    rig.sql(&format!(
        "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) \
         SELECT 'order', 'hot', 'Changed', to_jsonb(repeat('x', {ROW_BYTES})) FROM generate_series(1, {ROWS})"
    ));
    relay.wait_for_log("[destination_failed]", LIMIT).unwrap();
    wait_until_blocked(&rig, &relay);
    assert_peak_within(&relay, planned_bytes());
}
