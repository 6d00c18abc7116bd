//! The options that select by key read only that key's rows, or say that they scan.

use walpost_testkit::relay::Says as _;

use crate::support::events::{call, events_rig, insert};
use crate::support::rig::{Rig, eventually};

const ROWS: u64 = 12_000;

/// Returns how many rows of the outbox have been read. A session reports its counters when it ends.
fn rows_read(rig: &Rig) -> u64 {
    let others = "SELECT count(*) FROM pg_stat_activity
                  WHERE datname = current_database() AND pid <> pg_backend_pid() AND backend_type = 'client backend'";
    eventually("the sessions to end", || rig.value(others) == "0");
    rig.value("SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_user_tables WHERE relname = 'events'").parse().unwrap()
}

#[test]
#[ignore = "slow: runs many commands"]
fn key_is_found_by_its_index_whatever_its_type() {
    for key_type in ["text", "varchar(20)", "bigint"] {
        let (rig, _) = events_rig("key_index");
        rig.sql(&format!(
            "ALTER TABLE events SET (autovacuum_enabled = off), ALTER aggregateid TYPE {key_type} USING NULL"
        ));
        rig.init();
        rig.sql(&format!(
            "INSERT INTO events (aggregateid, payload)
             SELECT n / 5, repeat('x', 1000) FROM generate_series(1, {ROWS}) AS n; ANALYZE events"
        ));
        rig.catch_up();
        let commands = [
            ("explain --key 1017", "published"),
            ("replay --key 1017", "5 events"),
            ("tail --key 1017 --last 10 --no-follow", "1017"),
        ];
        for (line, found) in commands {
            call(&rig, line).assert_said(0, &["[explain_scans]", found]);
        }
        rig.sql("CREATE INDEX ON events (aggregateid); ANALYZE events");
        for (line, found) in commands {
            let before = rows_read(&rig);
            let ended = call(&rig, line);
            ended.assert_said(0, &[found]);
            assert!(!ended.log.says("[explain_scans]"), "{ended:?}");
            let read = rows_read(&rig) - before;
            assert!(read < ROWS / 10, "{line} has read {read} rows with a key of type {key_type}");
        }
        call(&rig, "replay --key no-number").assert_success();
    }
}

#[test]
fn explain_counts_all_events_of_a_busy_key_and_prints_few() {
    let (rig, _) = events_rig("busy_key");
    rig.init();
    insert(&rig, "busy", 2500, "0");
    rig.catch_up();
    insert(&rig, "busy", 1200, "0");
    let ended = call(&rig, "explain --key busy");
    ended.assert_said(0, &["older events are left out", "2500 published", "1180 pending", "2501", "3700"]);
    assert_eq!(call(&rig, "explain --key busy --json").output.lines().count(), 3700);
}
