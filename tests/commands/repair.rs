//! `walpost repair` reports the state of the slot and the recovery options, and each option does what the report says.

mod transactional;

use std::path::PathBuf;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Says;
use walpost_testkit::servers::{Postgres, Signal, Stop, shared_kafka};

use crate::support::lost_slot::{assert_complete, drop_slot, publish_and_stop, stopped_on, tracking, wait_for_horizon};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::wording;

/// Asserts that only records with this key were duplicated.
#[track_caller]
fn assert_duplicates_only(rig: &Rig, key: &str) {
    let mut consumer = rig.consumer();
    let records = consumer.read_to_end(LIMIT).unwrap();
    for (index, record) in records.iter().enumerate() {
        let is_duplicate = records[..index].iter().any(|earlier| earlier.id() == record.id());
        assert!(!is_duplicate || record.key_text() == key, "{record} was duplicated");
    }
}

#[test]
fn healthy_slot_needs_no_repair() {
    let rig = Rig::ready("well", &["public.outbox"]);
    let ended = rig.call(&["repair"]);
    ended.assert_said(0, &["state: … resume … 0"]);
    assert!(!ended.output.says(wording::REPAIR_OPTIONS), "{}", ended.output);
    let report = rig.call(&["repair", "--json"]);
    let report: serde_json::Value = serde_json::from_str(&report.output).unwrap();
    assert_eq!((report["state"].as_str(), report["exit"].as_u64()), (Some("resume"), Some(0)));
    assert!(report["ways"].as_array().unwrap().is_empty());
    // There is no gap, so a fill needs an explicit start time.
    rig.call(&["repair", "--fill"]).assert_said(4, &["[fill_no_gap]", "--since TIME"]);
}

#[test]
fn fill_after_dropped_slot_duplicates_only_rows_in_margin() {
    let postgres = tracking().start().unwrap();
    let rig = stopped_on(&postgres, "fill_dropped");
    drop_slot(&rig);
    for seq in 0..20 {
        rig.insert("lost", seq, 1);
    }
    let report = rig.call(&["repair"]);
    report.assert_said(
        21,
        &[
            "state: … slot_missing",
            "gap:",
            "30 … public.outbox",
            "repair --fill",
            wording::REPAIR_LOSES,
            "[slot_missing]",
        ],
    );
    let preview = rig.call(&["repair", "--fill"]);
    preview.assert_said(0, &["30 rows", "first id", wording::REPAIR_PREVIEW]);
    assert_eq!(rig.value("SELECT count(*) FROM pg_replication_slots"), "0", "the dry run created a slot");
    rig.call(&["repair", "--fill", "--yes"]).assert_said(0, &[&wording::published(30), "walpost run"]);
    assert_complete(&rig);
    assert_duplicates_only(&rig, "key");
    rig.call(&["repair"]).assert_said(0, &["resume"]);
}

#[test]
fn blocked_option_gives_reason_and_changes_nothing() {
    let rig = Rig::ready("reasons", &["public.outbox"]);
    publish_and_stop(&rig, rig.start_streaming(), 0);
    drop_slot(&rig);
    // The shared server does not track commit timestamps.
    let patterns = ["[fill_time_column_needed]", "--by COLUMN"];
    rig.call(&["repair"]).assert_said(21, &patterns);
    rig.call(&["repair", "--fill", "--yes"]).assert_said(4, &patterns);
    rig.call(&["repair", "--fill", "--by", "nothing"]).assert_said(4, &["[fill_time_column_invalid] … \"nothing\""]);
    rig.call(&["repair", "--adopt-slot", "--yes"]).assert_said(4, &["[slot_missing]"]);
    rig.call(&["repair", "--recreate", "--yes"]).assert_said(2, &["--accept-gap"]);
    assert_eq!(rig.walsender(), None);
    assert!(rig.sql("SELECT 1 FROM pg_replication_slots WHERE database = current_database()").is_empty());
}

#[test]
fn fills_by_column_without_commit_timestamps() {
    let rig = Rig::with_tables("by_column", &["public.outbox"]);
    rig.sql("ALTER TABLE outbox ADD made timestamptz NOT NULL DEFAULT clock_timestamp()");
    rig.init();
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    wait_for_horizon(&rig);
    relay.stop(LIMIT).unwrap().assert_success();
    drop_slot(&rig);
    for seq in 0..5 {
        rig.insert("lost", seq, 1);
    }
    // A duplicate would have the column's time as its timestamp, unlike the streamed record, so use no margin.
    let preview = rig.call(&["repair", "--fill", "--by", "made", "--margin", "0s"]);
    preview.assert_said(
        0,
        &["5 rows", "[fill_ordered_by_column] … \"made\"", wording::FILL_COLUMN_IS_TIMESTAMP, wording::REPAIR_PREVIEW],
    );
    let filled = rig.call(&["repair", "--fill", "--by", "made", "--margin", "0s", "--yes"]);
    filled.assert_said(0, &[&wording::published(5)]);
    let relay = rig.start_streaming();
    rig.insert("after", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn fill_after_deletes_requires_rows_are_kept() {
    let postgres = tracking().start().unwrap();
    let rig = stopped_on(&postgres, "kept");
    drop_slot(&rig);
    rig.insert("lost", 0, 10);
    rig.sql("INSERT INTO outbox SELECT gen_random_uuid(), 'order', 'gone', 'Changed', '{}', 0; DELETE FROM outbox WHERE aggregateid = 'gone'");
    eventually("the deletion to be counted", || {
        rig.value("SELECT n_tup_del FROM pg_stat_user_tables WHERE relname = 'outbox'") == "1"
    });
    rig.call(&["repair", "--fill", "--yes"])
        .assert_said(4, &["[fill_rows_deleted] … public.outbox", "--rows-are-kept"]);
    rig.call(&["repair", "--fill", "--rows-are-kept", "--yes"]).assert_said(0, &[&wording::published(20)]);
    assert_complete(&rig);
}

#[test]
fn fills_gap_of_invalidated_slot() {
    let server = tracking()
        .setting("max_slot_wal_keep_size", "1MB")
        .setting("max_wal_size", "32MB")
        .setting("min_wal_size", "32MB");
    let postgres = server.start().unwrap();
    let rig = stopped_on(&postgres, "fill_lost");
    rig.insert("lost", 0, 10);
    rig.sql("CREATE TABLE other (number int)");
    eventually("the server to invalidate the slot", || {
        rig.sql("INSERT INTO other SELECT generate_series(1, 1000); SELECT pg_switch_wal()");
        rig.sql("CHECKPOINT");
        rig.slot("wal_status") == "lost"
    });
    rig.call(&["repair"]).assert_said(23, &["state: … slot_lost", "repair --fill", "[slot_lost]"]);
    rig.call(&["init"]).assert_said(4, &["walpost repair"]);
    rig.call(&["repair", "--fill", "--yes"]).assert_said(0, &[&wording::published(20)]);
    assert_complete(&rig);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn manually_advanced_slot_can_be_filled_or_adopted() {
    let postgres = tracking().start().unwrap();
    let rig = stopped_on(&postgres, "fill_moved");
    let name = rig.database.name();
    rig.insert("lost", 0, 10);
    rig.sql(&format!("SELECT pg_replication_slot_advance('{name}', pg_current_wal_flush_lsn())"));
    rig.call(&["repair"])
        .assert_said(24, &["state: … slot_ahead", "repair --adopt-slot --yes", wording::REPAIR_LOSES_RANGE]);
    rig.call(&["repair", "--adopt-slot"]).assert_said(0, &[wording::REPAIR_LOSES, wording::REPAIR_PREVIEW]);
    rig.call(&["repair"]).assert_said(24, &["state: … slot_ahead"]);
    rig.call(&["repair", "--fill", "--yes"]).assert_said(0, &[&wording::published(20)]);
    assert_complete(&rig);
}

#[test]
fn recreate_with_accept_gap_resumes_after_gap() {
    let rig = Rig::ready("accepted", &["public.outbox"]);
    publish_and_stop(&rig, rig.start_streaming(), 0);
    drop_slot(&rig);
    rig.insert("lost", 0, 10);
    rig.call(&["repair", "--recreate", "--accept-gap"])
        .assert_said(0, &[wording::REPAIR_LOSES, wording::REPAIR_PREVIEW]);
    rig.call(&["repair", "--recreate", "--accept-gap", "--yes"])
        .assert_said(0, &[wording::REPAIR_RECREATED, "walpost run"]);
    rig.assert_resumes_after_the_gap();
}

#[test]
fn refuses_busy_slot_and_names_its_process() {
    let rig = Rig::ready("held", &["public.outbox"]);
    let relay = rig.start_streaming();
    let holder = format!("process {}", rig.walsender().unwrap());
    rig.call(&["repair"]).assert_said(22, &["state: … slot_busy", &holder]);
    for option in [
        &["repair", "--fill", "--since", "2026-01-01T00:00:00Z", "--yes"] as &[_],
        &["repair", "--adopt-slot", "--yes"],
        &["repair", "--recreate", "--accept-gap", "--yes"],
    ] {
        rig.call(option).assert_said(22, &[&holder, "[slot_busy]"]);
    }
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn killed_fill_blocks_relay_and_restarts_from_same_time() {
    let postgres = tracking().start().unwrap();
    let mut rig = stopped_on(&postgres, "killed");
    rig.hold_at_closed_topics();
    drop_slot(&rig);
    rig.insert("lost", 0, 2000);
    // The topic does not exist, so the fill waits at this row.
    rig.sql("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'nowhere', 'key', 'Made', '{}', 0)");
    let filling = rig.walpost.begin(&["repair", "--fill", "--yes"]).unwrap();
    filling.wait_for_log("nowhere", LIMIT).unwrap();
    let second = rig.call(&["repair", "--fill", "--since", "2026-01-01T00:00:00Z", "--yes"]);
    second.assert_said(22, &["[repair_in_progress]"]);
    filling.kill9().unwrap();
    eventually("the server to release the advisory lock", || {
        rig.value("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == "0"
    });
    rig.start().wait(LIMIT).unwrap().assert_said(24, &["[slot_ahead]", "walpost repair"]);
    rig.sql("DELETE FROM outbox WHERE aggregatetype = 'nowhere'");
    rig.call(&["repair"]).assert_said(24, &["state: … slot_ahead", "2010 rows … public.outbox"]);
    let filled = rig.call(&["repair", "--fill", "--rows-are-kept", "--yes"]);
    filled.assert_said(0, &[&wording::published(2010)]);
    assert_complete(&rig);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn interrupted_fill_keeps_checkpoint() {
    let postgres = tracking().start().unwrap();
    let mut rig = stopped_on(&postgres, "told");
    rig.hold_at_closed_topics();
    rig.configure(|config| config.set("stop", "timeout_ms", "500"));
    drop_slot(&rig);
    rig.insert("lost", 0, 10);
    rig.sql("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'nowhere', 'key', 'Made', '{}', 0)");
    let before = rig.value("SELECT position FROM walpost.checkpoint");
    let filling = rig.walpost.begin(&["repair", "--fill", "--yes"]).unwrap();
    filling.wait_for_log("nowhere", LIMIT).unwrap();
    filling
        .stop(LIMIT)
        .unwrap()
        .assert_said(9, &["[fill_interrupted]", wording::FILL_CHECKPOINT_KEPT, wording::FILL_RETRY]);
    assert_eq!(rig.value("SELECT position FROM walpost.checkpoint"), before);
    rig.call(&["repair"]).assert_said(24, &["state: … slot_ahead", "21 rows"]);
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn repeated_fills_dead_letter_bad_row_once() {
    let postgres = tracking().start().unwrap();
    let rig = stopped_on(&postgres, "aside");
    drop_slot(&rig);
    rig.insert("lost", 0, 5);
    rig.sql("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'no topic', 'bad', 'Made', '{}', 3)");
    for _ in 0..2 {
        let filled = rig.call(&["repair", "--fill", "--since", "2026-01-01T00:00:00Z", "--yes"]);
        filled.assert_said(0, &["published"]);
        assert_eq!(rig.value("SELECT count(*) FROM walpost.dead_letter"), "1");
    }
    rig.sql("DELETE FROM outbox WHERE aggregatetype = 'no topic'");
    assert_complete(&rig);
}

#[test]
fn bad_row_stops_fill_unless_skipped() {
    let postgres = tracking().start().unwrap();
    let mut rig = stopped_on(&postgres, "bad");
    rig.configure(|config| config.set("dead_letter", "on_bad_row", r#""stop""#));
    drop_slot(&rig);
    rig.insert("lost", 0, 5);
    rig.sql("INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'no topic', 'key', 'Made', '{}', 3)");
    rig.insert("lost", 5, 5);
    rig.call(&["repair", "--fill", "--yes"]).assert_said(7, &["[topic_name_invalid]", "--skip-bad"]);
    let filled = rig.call(&["repair", "--fill", "--skip-bad", "--yes"]);
    filled.assert_said(0, &["20 … published … 1", "[topic_name_invalid]"]);
    rig.sql("DELETE FROM outbox WHERE aggregatetype = 'no topic'");
    assert_complete(&rig);
}

/// Sets up a relay with a checkpoint file, which survives a restore of the server.
fn with_a_file(postgres: &Postgres, label: &str) -> Rig {
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    let path: PathBuf = rig.walpost.folder().join("checkpoint");
    rig.configure(|config| {
        config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &format!("{path:?}"))
    });
    rig.init();
    rig
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn adopting_slot_on_restored_server_loses_nothing() {
    let mut postgres = tracking().start().unwrap();
    let mut rig = with_a_file(&postgres, "older");
    publish_and_stop(&rig, rig.start_streaming(), 0);
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    let backup = tracking().copy_of(&postgres).start().unwrap();
    postgres.start_again().unwrap();
    // Write more WAL than the restored copy can write on its own.
    rig.sql("CREATE TABLE other AS SELECT md5(random()::text) FROM generate_series(1, 100000)");
    publish_and_stop(&rig, rig.start_streaming(), 10);
    rig.connect_to_port(backup.endpoint().port());
    rig.call(&["repair"]).assert_said(30, &["position_beyond_wal", wording::REPAIR_LOSSLESS, "--since TIME"]);
    rig.call(&["repair", "--adopt-slot", "--yes"]).assert_said(0, &[wording::CHECKPOINT_ADOPTED]);
    let relay = rig.start();
    let name = rig.database.name();
    backup.psql(name, "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), 'order', 'restored', 'Changed', '{}', seq FROM generate_series(0, 9) AS seq").unwrap();
    let mut consumer = rig.consumer();
    let ids = backup.psql(name, "SELECT id FROM outbox").unwrap().concat().into_iter().collect();
    consumer.read_ids(&ids, LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn restored_server_without_slot_is_filled_since_restore() {
    let mut postgres = tracking().start().unwrap();
    let mut rig = with_a_file(&postgres, "copied");
    publish_and_stop(&rig, rig.start_streaming(), 0);
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    let backup = tracking().copy_of(&postgres).start().unwrap();
    postgres.start_again().unwrap();
    rig.sql("CREATE TABLE other AS SELECT md5(random()::text) FROM generate_series(1, 100000)");
    publish_and_stop(&rig, rig.start_streaming(), 10);
    let name = rig.database.name().to_owned();
    let restored = backup
        .endpoint()
        .value(&name, "SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"')")
        .unwrap();
    let insert = |from: i64| {
        let rows = format!(
            "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) SELECT gen_random_uuid(), 'order', 'restored', 'Changed', '{{}}', seq FROM generate_series({from}, {}) AS seq",
            from + 9
        );
        backup.psql(&name, &rows).unwrap();
    };
    insert(0);
    backup.psql(&name, &format!("SELECT pg_drop_replication_slot('{name}')")).unwrap();
    rig.connect_to_port(backup.endpoint().port());
    rig.call(&["repair", "--fill"]).assert_said(4, &["[fill_since_needed]", "--since TIME"]);
    // The margin before the checkpoint's last commit also has the ten rows of the backup.
    rig.call(&["repair", "--fill", "--since", &restored, "--yes"])
        .assert_said(0, &["[fill_older_rows]", &wording::published(20)]);
    let relay = rig.start();
    insert(10);
    let mut consumer = rig.consumer();
    let ids = backup.psql(&name, "SELECT id FROM outbox").unwrap().concat().into_iter().collect();
    consumer.read_ids(&ids, LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn refuses_checkpoint_file_locked_by_relay() {
    let postgres = tracking().start().unwrap();
    let rig = with_a_file(&postgres, "locked");
    let relay = rig.start_streaming();
    relay.signal(Signal::Stop).unwrap();
    let name = rig.database.name();
    let holder = rig.walsender().unwrap();
    rig.sql(&format!("SELECT pg_terminate_backend({holder})"));
    eventually("the slot to be free", || rig.walsender().is_none());
    drop_slot(&rig);
    let refused = rig.call(&["repair", "--fill", "--since", "2026-01-01T00:00:00Z", "--yes"]);
    refused.assert_said(11, &["[checkpoint_file_locked]"]);
    assert!(rig.sql(&format!("SELECT 1 FROM pg_replication_slots WHERE slot_name = '{name}'")).is_empty());
    relay.kill9().unwrap();
}
