//! The commands still read the progress that a released relay shows in advisory locks, as in a rolling update.

use serde::{Deserialize, Serialize};

use super::relocation::{insert, rig_with_outbox};
use super::{fixtures, save_json};
use crate::support::rig::{Rig, eventually, while_locked};

const FILE: &str = "progress_report.json";

const LOCKS: &str = "FROM pg_locks WHERE locktype = 'advisory' AND objsubid = 2 AND mode = 'ShareLock'
    AND database = (SELECT oid FROM pg_database WHERE datname = current_database())";

const SECONDS_SINCE_2000: &str = "extract(epoch FROM now() - '2000-01-01Z')::int8";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// The two keys of each lock of one report, in the order of the first key.
    locks: Vec<(i64, i64)>,
    /// The PID of the relay's walsender.
    walsender: i64,
}

fn walsender(rig: &Rig) -> i64 {
    rig.value("SELECT active_pid FROM pg_replication_slots WHERE slot_name = 'compat'").parse().unwrap()
}

/// Returns the locks of the two reports that a relay holds between its writes.
fn await_reports(rig: &Rig) -> Vec<(i64, i64)> {
    let mut rows = Vec::new();
    eventually("two complete reports", || {
        rows = rig.sql(&format!("SELECT classid, objid {LOCKS} ORDER BY classid"));
        rows.len() == 14
    });
    rows.iter().map(|row| (row[0].parse().unwrap(), row[1].parse().unwrap())).collect()
}

fn record() -> Fixture {
    let rig = rig_with_outbox();
    rig.init();
    insert(&rig, "published", 1);
    let _relay = rig.start_streaming();
    Fixture { locks: await_reports(&rig)[..7].to_vec(), walsender: walsender(&rig) }
}

/// Returns the statement that shows the report with this server's walsender and time, and a position after its WAL.
fn relocated(fixture: &Fixture, rig: &Rig) -> String {
    let mut words: Vec<String> = fixture.locks.iter().map(|(_, word)| word.to_string()).collect();
    assert_eq!(words[0], fixture.walsender.to_string());
    words[0] = walsender(rig).to_string();
    words[2] = format!("{} + 65535", words[2]);
    words[6] = SECONDS_SINCE_2000.to_owned();
    let mut calls = Vec::new();
    for ((class, _), word) in fixture.locks.iter().zip(words) {
        calls.push(format!("pg_advisory_lock_shared({class}, ({word})::int8::bit(32)::int4)"));
    }
    format!("SELECT {}", calls.join(", "))
}

/// A frozen relay holds the slot, so only the report can make `wait` succeed.
fn assert_wait_reads_the_report(fixture: &Fixture) {
    let mut rig = rig_with_outbox();
    rig.configure(|config| config.set("source", "wal_sender_timeout_ms", "300000"));
    rig.init();
    let relay = rig.start_streaming();
    await_reports(&rig);
    relay.sigstop().unwrap();
    rig.sql(&format!("SELECT pg_terminate_backend(pid, 5000) FROM (SELECT DISTINCT pid {LOCKS}) AS reporter"));
    insert(&rig, "pending", 1);
    let wait = ["wait", "--timeout", "2s"];
    assert_eq!(rig.call(&wait).code(), Some(9));
    // A report counts for only five seconds, which a busy machine may miss.
    eventually("wait to trust the report", || {
        while_locked(&rig.database, &relocated(fixture, &rig), || rig.call(&wait).code() == Some(0))
    });
}

#[test]
fn wait_reads_a_released_progress_report() {
    fixtures(FILE).iter().for_each(assert_wait_reads_the_report);
}

#[test]
#[ignore = "slow: records a fixture; run it with WALPOST_RECORD set to keep it"]
fn wait_reads_a_progress_report_recorded_from_this_build() {
    let fixture = record();
    save_json(FILE, &fixture);
    assert_wait_reads_the_report(&fixture);
}
