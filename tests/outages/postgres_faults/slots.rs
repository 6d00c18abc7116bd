//! The slot is dropped, advanced or recreated under a running relay, or the server is restored from older data. Each
//! case has its own exit code, and a repair recovers the rows that were committed in the meantime.

use std::path::{Path, PathBuf};
use std::process::Command;

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Ended, Relay, Says};
use walpost_testkit::servers::{Postgres, Stop, shared_kafka, shared_postgres};

use super::watched::{Symptom, Watched, findings};
use crate::support::lost_slot::wait_for_horizon;
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::telemetry::{value, wait_until_ready, wait_until_unready};
use crate::support::wording;

/// Sets up an outbox whose column `made` holds the insert time.
pub(super) fn with_time_column(label: &str) -> Rig {
    let rig = Rig::with_tables_on(shared_postgres(), shared_kafka(), label, &["public.outbox"]);
    rig.sql("ALTER TABLE outbox ADD made timestamptz NOT NULL DEFAULT clock_timestamp()");
    rig.init();
    rig
}

/// Freezes the relay, terminates its walsender, runs `action`, and resumes the relay. Waits for a checkpoint first, so
/// that a later fill duplicates nothing.
pub(super) fn while_relay_is_frozen(rig: &Rig, relay: &Relay, action: impl FnOnce()) {
    let is_checkpointed = "SELECT (commit_time >= (SELECT max(made) FROM outbox)) IS TRUE FROM walpost.checkpoint";
    eventually("a checkpoint after the rows", || rig.value(is_checkpointed) == "t");
    wait_for_horizon(rig);
    relay.sigstop().unwrap();
    let walsender = rig.walsender().unwrap();
    rig.sql(&format!("SELECT pg_terminate_backend({walsender})"));
    eventually("the slot to be free", || rig.walsender().is_none());
    action();
    relay.sigcont().unwrap();
}

/// Fills the gap that starts after the last row with the key `key`.
#[track_caller]
pub(super) fn fill(rig: &Rig) -> Ended {
    let after = "max(made) FILTER (WHERE aggregateid = 'key') + interval '1 microsecond'";
    let since = rig.value(&format!(
        "SELECT to_char(({after}) AT TIME ZONE 'UTC', 'YYYY-MM-DD\"T\"HH24:MI:SS.US\"Z\"') FROM outbox"
    ));
    rig.call(&["repair", "--fill", "--by", "made", "--since", &since, "--margin", "0s", "--rows-are-kept", "--yes"])
}

/// Fills the gap, restarts the relay, and asserts that no row is lost or duplicated.
#[track_caller]
pub(super) fn fill_and_resume(rig: &Rig) {
    fill(rig).assert_said(0, &["rows published", "walpost run"]);
    resume(rig);
}

/// Restarts the relay after a fill, and asserts that no row is lost or duplicated.
#[track_caller]
pub(super) fn resume(rig: &Rig) {
    let relay = rig.start();
    rig.insert("after", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    eventually("status to report no problems", || rig.call(&["status"]).code() == Some(0));
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn exits_when_slot_is_dropped_recreated_or_advanced_and_fill_recovers() {
    let drop = "SELECT pg_drop_replication_slot('$')";
    let create = "SELECT pg_create_logical_replication_slot('$', 'pgoutput')";
    let cases = [
        ("dropped", drop.to_owned(), 21, ["[slot_missing]", "walpost repair"]),
        ("made_anew", format!("{drop}; {create}"), 24, ["[slot_ahead]", "walpost repair"]),
        (
            "moved",
            "SELECT pg_replication_slot_advance('$', pg_current_wal_flush_lsn())".to_owned(),
            24,
            ["[slot_ahead]", "walpost repair"],
        ),
    ];
    std::thread::scope(|scope| {
        for (label, action, code, patterns) in &cases {
            scope.spawn(move || {
                let Watched { rig, relay } = Watched::start(with_time_column(label));
                rig.insert("key", 0, 10);
                rig.assert_delivered(Repeats::Forbidden);
                while_relay_is_frozen(&rig, &relay, || {
                    rig.insert("lost", 0, 10);
                    rig.sql(&action.replace('$', rig.database.name()));
                });
                relay.wait(LIMIT).unwrap().assert_said(*code, patterns);
                let findings = findings(&rig);
                assert!(patterns.iter().all(|pattern| findings.says(pattern)), "{findings}");
                fill_and_resume(&rig);
            });
        }
    });
}

#[test]
#[ignore = "slow: writes many megabytes"]
fn warns_before_slot_is_invalidated_and_exits_afterwards() {
    // The server removes WAL only at the explicit `CHECKPOINT` below.
    let postgres = Postgres::builder().setting("max_slot_wal_keep_size", "32MB").start().unwrap();
    let mut rig = Rig::ready_on(postgres.endpoint(), shared_kafka(), "near", &["public.outbox"]);
    rig.hold_at_closed_topics();
    let Watched { rig, relay } = Watched::start(rig);
    // The topic does not exist, so the row is held and the slot cannot advance.
    rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) VALUES (gen_random_uuid(), 'nowhere', \
         '1', 'Made', '{}', 0)",
    );
    wait_until_unready(&relay, "holding", "nowhere");
    eventually("headroom in the slot", || value(&relay, "walpost_slot_safe_bytes", &[]) > 0.0);
    rig.sql("CREATE TABLE other (number int)");
    for number in 0..5 {
        rig.sql(&format!("INSERT INTO other VALUES ({number}); SELECT pg_switch_wal()"));
    }
    eventually("the slot to exceed its WAL limit", || {
        value(&relay, "walpost_slot_wal_status", &[("status", "unreserved")]) == 1.0
            && value(&relay, "walpost_slot_safe_bytes", &[]) <= 0.0
    });
    let findings = findings(&rig);
    assert!(findings.contains("nowhere") && findings.says("[slot_unreserved]"), "{findings}");
    rig.sql("CHECKPOINT");
    relay.wait(LIMIT).unwrap().assert_said(23, &[rig.database.name(), "max_slot_wal_keep_size", "walpost repair"]);
    rig.call(&["status"]).assert_said(10, &["[slot_lost]", "walpost repair"]);
}

#[test]
fn commands_report_exhausted_slots_and_creating_relay_waits() {
    let postgres = Postgres::builder().setting("max_replication_slots", "1").start().unwrap();
    postgres.psql("postgres", "SELECT pg_create_physical_replication_slot('other')").unwrap();
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "room", &["public.outbox"]);
    rig.call(&["check"]).assert_said(5, &["[slots_exhausted] … 1", "max_replication_slots"]);
    rig.call(&["init"]).assert_said(4, &["[slots_exhausted] … 1 … other", "max_replication_slots"]);
    rig.configure(|config| config.set("source", "create", "true"));
    let relay = rig.start();
    wait_until_unready(&relay, "reconnecting", "all replication slots are in use");
    assert!(value(&relay, "walpost_reconnects_total", &[("cause", "postgres")]) >= 1.0);
    postgres.psql("postgres", "SELECT pg_drop_replication_slot('other')").unwrap();
    wait_until_ready(&relay);
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

/// Copies the server's data directory.
fn copy_of_data(postgres: &mut Postgres) -> PathBuf {
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    let copy = postgres.data().with_extension("older");
    assert!(Command::new("cp").arg("-a").arg(postgres.data()).arg(&copy).status().unwrap().success());
    postgres.start_again().unwrap();
    copy
}

/// Starts a stopped server from such a copy.
fn restore(postgres: &mut Postgres, older: &Path) {
    std::fs::remove_dir_all(postgres.data()).unwrap();
    std::fs::rename(older, postgres.data()).unwrap();
    postgres.start_again().unwrap();
}

/// Starts a relay and lets it publish ten rows.
fn published(postgres: &Postgres, label: &str, has_file: bool) -> Watched {
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), label, &["public.outbox"]);
    if has_file {
        let path = rig.walpost.folder().join("checkpoint");
        rig.configure(|config| {
            config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &format!("{path:?}"))
        });
    }
    rig.init();
    let watched = Watched::start(rig);
    watched.rig.insert("key", 0, 10);
    watched.rig.assert_delivered(Repeats::Forbidden);
    watched
}

#[test]
#[ignore = "slow: restarts the relay or a server many times"]
fn restored_server_is_refused_with_file_checkpoint_and_resumes_with_table_checkpoint() {
    let mut postgres = Postgres::start().unwrap();
    // The checkpoint table is restored with the server, but the checkpoint file is not.
    let relays = [published(&postgres, "by_row", false), published(&postgres, "by_file", true)];
    let older = copy_of_data(&mut postgres);
    for watched in &relays {
        watched.wait_until_healthy();
        // Write more WAL than the restored copy can write on its own.
        watched.rig.sql("CREATE TABLE other AS SELECT md5(random()::text) FROM generate_series(1, 50000)");
        watched.rig.insert("vanished", 0, 10);
        watched.rig.assert_delivered(Repeats::Forbidden);
    }
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    relays[0].assert_unready(&Symptom { state: "reconnecting", reason: "Connection refused" });
    restore(&mut postgres, &older);
    let [by_row, Watched { rig, relay }] = relays;
    relay.wait(LIMIT).unwrap().assert_said(30, &["[position_beyond_wal]", "walpost repair"]);
    let findings = findings(&rig);
    assert!(findings.says("[position_beyond_wal]"), "{findings}");
    rig.call(&["repair", "--adopt-slot", "--yes"]).assert_said(0, &[wording::CHECKPOINT_ADOPTED]);
    for Watched { rig, relay } in [by_row, Watched::start(rig)] {
        rig.insert("restored", 0, 10);
        let ids = rig.committed();
        assert_eq!(ids.len(), 20);
        rig.consumer().read_ids(&ids, LIMIT).unwrap();
        wait_until_ready(&relay);
        relay.stop(LIMIT).unwrap().assert_success();
    }
}

#[test]
fn restored_server_that_wrote_past_checkpoint_is_refused_until_slot_is_adopted() {
    let mut postgres = Postgres::start().unwrap();
    let mut by_topic = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "past_topic", &["public.outbox"]);
    let name = format!("{:?}", by_topic.database.name());
    by_topic.configure(|config| config.set("", "name", &name));
    by_topic.keep_all_in_kafka();
    by_topic.init();
    let relays = [published(&postgres, "past_file", true), Watched::start(by_topic)];
    let older = copy_of_data(&mut postgres);
    let rigs = relays.map(|Watched { rig, relay }| {
        rig.sql("CREATE TABLE other AS SELECT md5(random()::text) FROM generate_series(1, 50000)");
        rig.insert("vanished", 0, 10);
        rig.assert_delivered(Repeats::Forbidden);
        relay.stop(LIMIT).unwrap().assert_success();
        rig
    });
    let written = rigs[0].value("SELECT pg_current_wal_lsn()");
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    restore(&mut postgres, &older);
    rigs.iter().for_each(|rig| rig.insert("restored", 0, 10));
    rigs[0].sql("CREATE TABLE other AS SELECT md5(random()::text) FROM generate_series(1, 200000)");
    assert_eq!(rigs[0].value(&format!("SELECT pg_current_wal_flush_lsn() > '{written}'")), "t");
    for rig in rigs {
        rig.insert("restored", 10, 10);
        // A process supervisor restarts the relay regardless of its exit code.
        for _ in 0..2 {
            rig.call(&["run"]).assert_said(30, &["[wal_diverged]", "walpost repair --adopt-slot --yes"]);
        }
        eventually("the slot to be free", || rig.walsender().is_none());
        rig.call(&["repair", "--adopt-slot", "--yes"]).assert_said(0, &[wording::REPAIR_LOSSLESS]);
        let relay = rig.start();
        rig.consumer().read_ids(&rig.committed(), LIMIT).unwrap();
        relay.stop(LIMIT).unwrap().assert_success();
    }
}
