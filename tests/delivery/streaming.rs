//! Large transactions that the server sends before they commit.

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Ended, Says as _};
use walpost_testkit::servers::{shared_kafka, shared_postgres};
use walpost_testkit::workload::interleaved;

use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::value;

const SUSPENDED: &str = "[streaming_suspended]";
const BULK: &str = "INSERT INTO bulk (filler) SELECT '' FROM generate_series(1, 5000);";

fn set_work_mem(rig: &Rig, size: &str) {
    rig.sql(&format!("ALTER DATABASE {} SET logical_decoding_work_mem = '{size}'", rig.database.name()));
}

fn statistic(rig: &Rig, column: &str) -> u64 {
    let query = format!("SELECT {column} FROM pg_stat_replication_slots WHERE slot_name = current_database()");
    rig.value(&query).parse().unwrap()
}

/// Sets up a relay that prints its records, and a copy of its slot for protocol 1.
fn with_two_slots(mut rig: Rig, published: &str) -> Rig {
    let name = rig.database.name().to_owned();
    set_work_mem(&rig, "64kB");
    rig.sql(interleaved::TABLES);
    let options = "publish = 'insert', publish_via_partition_root = true";
    rig.sql(&format!("CREATE PUBLICATION {name} FOR {published} WITH ({options})"));
    rig.configure(|config| config.stdout().outbox("events", &[]).set("checkpoint", "store", r#""slot""#));
    rig.configure(|config| config.outbox("", &[]).outbox_key("message_prefix", r#""outbox""#));
    rig.init();
    rig.sql(&format!("SELECT pg_copy_logical_replication_slot('{name}', '{name}_1')"));
    rig
}

/// Reads the WAL with both protocols, and asserts that records and identities are equal. Returns the run of protocol 2.
#[track_caller]
fn read_with_both(rig: &mut Rig) -> Ended {
    let end = rig.value("SELECT pg_current_wal_flush_lsn()");
    let name = rig.database.name().to_owned();
    let [streamed, spilled] = [("true", ""), ("false", "_1")].map(|(streaming, suffix)| {
        let slot = format!("'{name}{suffix}'");
        rig.configure(|config| config.set("source", "streaming", streaming).set("source", "slot", &slot));
        let ended = rig.call(&["run", "--until", &end]);
        ended.assert_success();
        ended
    });
    let difference = streamed.output.lines().zip(spilled.output.lines()).position(|(one, other)| one != other);
    assert!(streamed.output == spilled.output, "record {difference:?} differs:\n{}", streamed.log);
    streamed
}

fn ids(ended: &Ended) -> Vec<u64> {
    ended.records().unwrap().iter().map(|record| record.id().unwrap().parse().unwrap()).collect()
}

fn event(id: u32) -> String {
    format!("INSERT INTO events (id, aggregateid, payload) VALUES ({id}, '0', 'x');")
}

fn compare_random_workload(seed: u64) {
    let published = if seed.is_multiple_of(2) { "ALL TABLES" } else { "TABLE events" };
    let mut rig = with_two_slots(Rig::empty("differential"), published);
    println!("seed {seed}");
    interleaved::run(&rig.database.url(), seed, 400).unwrap();
    let streamed = read_with_both(&mut rig);
    assert!(!streamed.log.says(SUSPENDED), "{}", streamed.log);
    let mut published = ids(&streamed);
    published.sort_unstable();
    let committed = rig.sql("SELECT id FROM events ORDER BY id").concat();
    assert!(!committed.is_empty() && published.iter().map(u64::to_string).eq(committed));
    eventually("streamed transactions", || statistic(&rig, "stream_txns") > 10);
}

#[test]
fn both_protocols_give_the_same_records() {
    compare_random_workload(0);
}

#[test]
#[ignore = "slow: extends both_protocols_give_the_same_records"]
fn both_protocols_give_the_same_records_for_more_seeds() {
    (1..=10).for_each(compare_random_workload);
}

/// The large value makes the server spill the subtransaction before it streams it. It then sends no Stream Abort.
#[test]
fn savepoint_that_the_server_does_not_report_is_rolled_back() {
    let mut rig = with_two_slots(Rig::empty("silent_abort"), "TABLE events");
    set_work_mem(&rig, "1MB");
    let large = "INSERT INTO bulk (filler) VALUES (repeat('x', 900000));";
    let message = r#"SELECT pg_logical_emit_message(true, 'outbox',
        '{"id": "9", "aggregatetype": "order", "aggregateid": "a", "payload": 1}');"#;
    // PostgreSQL 18 discards a subtransaction that has already aborted, instead of spilling it.
    let is_message_sent = rig.value("SELECT current_setting('server_version_num')::int < 180000") == "t";
    for (discarded, needs_protocol_1) in [(event(9), false), (message.to_owned(), is_message_sent)] {
        let savepoint = format!("SAVEPOINT a; {discarded} {BULK} {large} ROLLBACK TO a;");
        // This fills the walsender's caches. A catalog lookup in an aborted subtransaction would end the block early.
        rig.sql("INSERT INTO bulk (filler) VALUES (repeat('x', 9000))");
        rig.sql(&format!("BEGIN; {} {savepoint} {} COMMIT", event(1), event(2)));
        let streamed = read_with_both(&mut rig);
        assert_eq!(ids(&streamed), [1, 2]);
        assert_eq!(streamed.log.says(SUSPENDED), needs_protocol_1, "{}", streamed.log);
    }
}

#[test]
fn undecodable_row_that_is_rolled_back_does_not_stop_the_relay() {
    let options = "TEMPLATE template0 ENCODING 'SQL_ASCII' LOCALE 'C'";
    let database = shared_postgres().fresh_database_with("rolled_back", options).unwrap();
    let mut rig = with_two_slots(Rig::empty_in(database, shared_kafka()), "TABLE events");
    let invalid = r"INSERT INTO events (aggregateid, payload) VALUES ('0', E'\xff');";
    rig.sql(&format!("BEGIN; {invalid} {BULK} PREPARE TRANSACTION 'invalid'; {}", event(1)));
    let streamed = read_with_both(&mut rig);
    rig.sql(&format!("ROLLBACK PREPARED 'invalid'; {}", event(2)));
    streamed.assert_said(0, &[SUSPENDED]);
    assert_eq!(ids(&streamed), [1]);
    assert_eq!(ids(&read_with_both(&mut rig)), [2]);
}

#[test]
fn checkpoint_passes_an_open_transaction_whose_rows_survive_a_kill() {
    let rig = Rig::ready("mid_stream", &["outbox"]);
    set_work_mem(&rig, "64kB");
    rig.sql(interleaved::TABLES);
    let relay = rig.start_streaming();
    let row = "INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'open', 'Changed', '{}', 0);";
    rig.sql(&format!("BEGIN; {row} {BULK} PREPARE TRANSACTION 'open'"));
    rig.insert("other", 0, 5);
    let passed = format!("confirmed_flush_lsn >= '{}'", rig.value("SELECT pg_current_wal_flush_lsn()"));
    rig.insert("other", 5, 1);
    rig.assert_delivered(Repeats::Forbidden);
    eventually("the checkpoint", || rig.slot(&passed) == "t" && statistic(&rig, "stream_txns") > 0);
    assert_eq!(statistic(&rig, "spill_bytes"), 0);
    relay.kill9().unwrap();
    let relay = rig.start_streaming();
    rig.sql("COMMIT PREPARED 'open'");
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn uncommitted_rows_count_toward_the_byte_limit() {
    let mut rig = Rig::ready("shared_limit", &["outbox"]);
    rig.hold_at_closed_topics();
    set_work_mem(&rig, "64kB");
    rig.sql(interleaved::TABLES);
    rig.configure(|config| config.set("limits", "in_flight_bytes", "1048576"));
    let row =
        "INSERT INTO outbox VALUES (gen_random_uuid(), 'nowhere', 'a', 'Changed', to_jsonb(repeat('x', 10000)), 0);";
    rig.sql(&format!("BEGIN; {} {BULK} PREPARE TRANSACTION 'limit'; {}", row.repeat(40), row.repeat(200)));
    let relay = rig.start_streaming();
    let pending = || value(&relay, "walpost_owed_bytes", &[]);
    eventually("a backlog for the missing topic", || relay.log().contains("nowhere") && pending() > 500_000.0);
    assert!(pending() < 650_000.0, "{} bytes are pending beside 400 kB of uncommitted rows", pending());
    rig.sql("ROLLBACK PREPARED 'limit'");
}

fn falls_back_and_resumes(mut rig: Rig) {
    set_work_mem(&rig, "64kB");
    rig.follow_idle_wal();
    rig.configure(|config| config.set("limits", "in_flight_bytes", "1048576"));
    rig.init();
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.insert("key", 10, 4_000);
    relay.wait_for_log(SUSPENDED, LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    eventually("protocol 2", || {
        // A checkpoint logs the running transactions, which lets the slot's restart position advance.
        rig.sql("CHECKPOINT");
        relay.log().says("[streaming_resumed]")
    });
    let before = statistic(&rig, "stream_txns");
    rig.insert("key", 4_010, 500);
    rig.assert_delivered(Repeats::Forbidden);
    eventually("another streamed transaction", || statistic(&rig, "stream_txns") > before);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn rows_beyond_the_budget_arrive_once_and_streaming_resumes() {
    falls_back_and_resumes(Rig::with_tables("fallback", &["outbox"]));
}

#[test]
#[ignore = "slow: extends rows_beyond_the_budget_arrive_once_and_streaming_resumes"]
fn rows_beyond_the_budget_arrive_once_in_exactly_once_mode() {
    let mut rig = Rig::with_tables("fallback_once", &["outbox"]);
    rig.keep_all_in_kafka();
    falls_back_and_resumes(rig);
}
