//! A gap closes if all its rows were sent or verified, and only then.

use walpost_testkit::relay::Says as _;

use super::{ERROR, JOIN, LEAVE, MISS, NO_INSERTS, SAME_OPTIONS, WARNING};
use super::{add, alarm, arrivals, change, plain, suggestions};
use crate::support::events::{call, prune_published};
use crate::support::rig::{Rig, eventually, while_locked};

const STAYS_OPEN: &str = "[gap_stays_open]";
const MISS_WITH_OLD_TIME: &str =
    "INSERT INTO events (aggregateid, created_at) VALUES ('missed', now() - interval '3 days')";

fn with_gap(label: &str, statements: &[&str]) -> Rig {
    let rig = plain(label);
    change(&rig, statements);
    rig.catch_up();
    rig
}

#[test]
fn reconcile_ends_a_false_warning_without_a_duplicate() {
    for command in ["reconcile --gap", "reconcile --since 1h --json"] {
        let rig = with_gap("gap_verified", &[MISS, SAME_OPTIONS]);
        assert_eq!(alarm(&rig), Some(WARNING));
        call(&rig, command).assert_said(0, &["the gap of public.events is closed"]);
        rig.catch_up();
        assert_eq!((arrivals(&rig, "first"), arrivals(&rig, "missed"), alarm(&rig)), (1, 1, None));
    }
}

#[test]
fn reconcile_closes_a_real_gap_only_by_publishing_its_rows() {
    let rig = with_gap("gap_missing", &[NO_INSERTS, MISS_WITH_OLD_TIME, SAME_OPTIONS]);
    for command in ["reconcile --since 1h", "reconcile --gap", "reconcile --gap --publish-missing"] {
        assert!(call(&rig, command).log.says(STAYS_OPEN), "{command}");
    }
    assert_eq!(alarm(&rig), Some(WARNING));
    call(&rig, "reconcile --gap --publish-missing --yes").assert_success();
    assert_eq!((arrivals(&rig, "first"), arrivals(&rig, "missed"), alarm(&rig)), (1, 1, None));
}

#[test]
fn a_replay_closes_a_gap_by_its_rows_and_not_by_their_time() {
    let rig = with_gap("gap_replayed", &[LEAVE, MISS_WITH_OLD_TIME, JOIN]);
    call(&rig, "replay --since 1d --include-unproven --yes").assert_said(0, &[STAYS_OPEN, "1 row"]);
    call(&rig, "replay --gap --key other --yes").assert_said(0, &[STAYS_OPEN]);
    add(&rig, "missed");
    add(&rig, "unaffected");
    rig.catch_up();
    call(&rig, "replay --gap").assert_success();
    call(&rig, &suggestions(&call(&rig, "status"), ERROR)[1]).assert_success();
    // The key's later event follows the missed one again, so that the key does not end on the old one.
    assert_eq!((arrivals(&rig, "missed"), arrivals(&rig, "unaffected"), alarm(&rig)), (3, 1, None));
    call(&rig, "replay --gap --yes").assert_said(0, &["no open gap"]);
}

#[test]
fn a_gap_follows_a_renamed_outbox() {
    let mut rig = with_gap("gap_renamed", &[LEAVE, MISS, JOIN]);
    change(&rig, &["ALTER TABLE events RENAME TO messages"]);
    rig.configure(|config| config.outbox_table("public.messages"));
    rig.init();
    rig.catch_up();
    call(&rig, "prune --older-than 1ms --include-unproven --yes").assert_said(4, &[ERROR]);
    call(&rig, &suggestions(&call(&rig, "status"), ERROR)[0]).assert_success();
    rig.catch_up();
    assert_eq!((arrivals(&rig, "first"), arrivals(&rig, "missed"), alarm(&rig)), (1, 1, None));
}

#[test]
fn a_gap_without_rows_closes() {
    let rig = with_gap("gap_empty", &[LEAVE, JOIN]);
    assert_eq!(alarm(&rig), Some(ERROR));
    call(&rig, "replay --gap --yes").assert_success();
    assert_eq!(alarm(&rig), None);
}

#[test]
fn a_gap_stays_open_if_others_may_have_removed_its_rows() {
    let swap = "BEGIN; ALTER TABLE events RENAME TO former; CREATE TABLE events (LIKE former INCLUDING ALL);
                ALTER PUBLICATION $ ADD TABLE events; COMMIT";
    for removal in ["DELETE FROM events WHERE aggregateid = 'missed'", "TRUNCATE events", swap] {
        let rig = with_gap("gap_removed", &[LEAVE, MISS, JOIN]);
        change(&rig, &[removal]);
        rig.catch_up();
        call(&rig, "replay --gap --yes").assert_said(0, &[STAYS_OPEN, "--accept-gap"]);
        assert_eq!(alarm(&rig), Some(ERROR), "{removal}");
        call(&rig, "init --accept-gap events").assert_success();
        assert_eq!(alarm(&rig), None);
    }
}

#[test]
fn an_earlier_delete_and_a_rewrite_do_not_keep_a_gap_open() {
    let rig = plain("gap_kept");
    rig.sql("DELETE FROM events");
    eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_deleted('events'::regclass)") == "1");
    rig.catch_up();
    change(&rig, &[LEAVE, MISS, JOIN, "VACUUM FULL events"]);
    rig.catch_up();
    call(&rig, "replay --gap --yes").assert_success();
    assert_eq!((arrivals(&rig, "missed"), alarm(&rig)), (1, None));
}

#[test]
#[ignore = "slow: waits for an open transaction"]
fn a_gap_stays_open_while_one_of_its_transactions_does() {
    let rig = plain("gap_writer");
    change(&rig, &[LEAVE]);
    let late_commit = format!("BEGIN; {MISS}; SELECT pg_advisory_xact_lock(7); COMMIT");
    let waiting =
        "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = 'advisory'";
    std::thread::scope(|scope| {
        while_locked(&rig.database, "SELECT pg_advisory_xact_lock(7)", || {
            scope.spawn(|| rig.database.psql(&late_commit).unwrap());
            eventually("the open transaction", || rig.database.value(waiting).unwrap() == "1");
            change(&rig, &[JOIN]);
            rig.catch_up();
            call(&rig, "replay --gap --yes").assert_said(0, &[STAYS_OPEN, "still open"]);
        });
    });
    rig.catch_up();
    call(&rig, "replay --gap --yes").assert_success();
    assert_eq!((arrivals(&rig, "missed"), alarm(&rig)), (1, None));
}

#[test]
fn only_a_backfill_without_a_condition_closes_a_gap() {
    for (backfill, expected) in [("{ order_by = 'id' }", None), ("{ order_by = 'id', where = 'id < 2' }", Some(ERROR))]
    {
        let mut rig = with_gap("gap_backfill", &[LEAVE, MISS, JOIN]);
        rig.configure(|config| config.outbox_key("backfill", backfill));
        rig.init();
        rig.catch_up();
        assert_eq!(alarm(&rig), expected, "{backfill}");
    }
}

#[test]
fn the_hint_for_a_dropped_publication_fits_the_slot() {
    let rig = plain("gap_dropped");
    change(&rig, &["DROP PUBLICATION $", MISS, "CREATE PUBLICATION $ FOR TABLE events WITH (publish = 'insert')"]);
    // PostgreSQL 18 skips the row instead.
    if !rig.run_until_now().status.success() {
        call(&rig, "check").assert_said(5, &["[slot_before_publication]", "walpost repair --fill"]);
        call(&rig, "replay --gap --yes").assert_said(4, &["walpost repair --fill"]);
    }
    call(&rig, &suggestions(&call(&rig, "status"), ERROR)[0]).assert_success();
    rig.catch_up();
    assert_eq!((arrivals(&rig, "missed"), alarm(&rig)), (1, None));
}

#[test]
fn a_fill_names_the_statement_that_init_cannot_run_without_the_slot() {
    let rig = plain("gap_slotless");
    rig.drop_slot();
    change(&rig, &[LEAVE, MISS]);
    let fill = "repair --fill --since 1h --yes";
    call(&rig, fill).assert_said(4, &["ALTER PUBLICATION … ADD TABLE"]);
    change(&rig, &[JOIN]);
    call(&rig, fill).assert_success();
    assert_eq!((arrivals(&rig, "missed"), alarm(&rig)), (1, None));
}

#[test]
#[ignore = "slow: waits for the statistics"]
fn a_removal_keeps_the_gap_open_whatever_follows_it() {
    let insert = "INSERT INTO events (aggregateid) VALUES ('later')";
    let at_once = format!("BEGIN; TRUNCATE events; {insert}; COMMIT");
    let removals: [(&[&str], &str); 3] = [
        (&[&at_once], "SELECT 1"),
        (&["TRUNCATE events", insert], "VACUUM FULL events"),
        (&["DELETE FROM events WHERE aggregateid = 'missed'"], "SELECT pg_stat_reset()"),
    ];
    for (removal, cover) in removals {
        let rig = plain("gap_removal");
        change(&rig, &[LEAVE, MISS, JOIN]);
        change(&rig, removal);
        let counted = "SELECT n_tup_ins + n_tup_del FROM pg_stat_user_tables WHERE relname = 'events'";
        eventually("the statistics", || rig.value(counted) == "3");
        rig.catch_up();
        change(&rig, &[cover]);
        rig.catch_up();
        call(&rig, "replay --gap --yes").assert_said(0, &[STAYS_OPEN]);
        assert_eq!(alarm(&rig), Some(ERROR), "{removal:?}");
    }
}

#[test]
fn the_prunes_of_a_dropped_partition_excuse_no_deletes_in_a_gap() {
    let mut rig = Rig::empty("gap_dropped_partition");
    rig.sql(
        "CREATE TABLE events (id serial, aggregateid text, payload text) PARTITION BY LIST (aggregateid);
         CREATE TABLE events_old PARTITION OF events FOR VALUES IN ('first');
         CREATE TABLE events_new PARTITION OF events DEFAULT",
    );
    rig.add_table("public.events", "events", &[]);
    call(&rig, "init --with-prune").assert_success();
    rig.sql("INSERT INTO events (aggregateid) SELECT 'first' FROM generate_series(1, 50)");
    rig.catch_up();
    prune_published(&rig).assert_said(0, &["removed 50 rows"]);
    rig.sql("DROP TABLE events_old");
    rig.catch_up();
    change(&rig, &[LEAVE, MISS, JOIN, "DELETE FROM events"]);
    eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_deleted('events_new'::regclass)") == "1");
    rig.run_until_now();
    assert!(call(&rig, "replay --gap --yes").log.says("[gap_stays_open]"));
    assert_eq!(alarm(&rig), Some(ERROR));
}
