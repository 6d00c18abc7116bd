//! A prune accounts for its own deletes, and for no others.

use walpost_testkit::relay::Says as _;

use crate::support::events::{call, events_rig, insert, keys, prune_published};
use crate::support::polling::{Polling, metric};
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};

#[track_caller]
fn await_unexplained(rig: &Rig, rows: u32) {
    let expected = format!("no prune accounts for {rows} deleted");
    eventually(&expected, || call(rig, "repair --accept-deletes").output.says(&expected));
}

/// Waits until the counter of `events` has all its deletes, and asserts how many of them nothing accounts for.
#[track_caller]
pub(super) fn assert_unexplained(rig: &Rig, counted: u32, unexplained: u32) {
    let counter = "SELECT pg_stat_get_tuples_deleted('events'::regclass)";
    eventually("the counter of deletes", || rig.value(counter) == counted.to_string());
    let expected = match unexplained {
        0 => "nothing to accept".to_owned(),
        rows => format!("no prune accounts for {rows} deleted"),
    };
    call(rig, "repair --accept-deletes").assert_said(0, &[&expected]);
}

/// Returns an outbox with five published rows. A trigger runs this code before each of them is deleted.
fn with_delete_trigger(label: &str, code: &str) -> Rig {
    let (rig, _) = events_rig(label);
    rig.sql(&format!(
        "CREATE FUNCTION on_delete() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN {code}; RETURN OLD; END $$;
         CREATE TRIGGER on_delete BEFORE DELETE ON events FOR EACH ROW EXECUTE FUNCTION on_delete()"
    ));
    rig.init();
    insert(&rig, "key", 5, "0");
    rig.catch_up();
    rig
}

#[test]
fn a_relay_that_ends_in_the_middle_of_a_batch_leaves_no_delete_unexplained() {
    for is_killed in [false, true] {
        let mut rig = with_delete_trigger("deletes_stopped", "PERFORM pg_advisory_xact_lock_shared(OLD.id)");
        rig.configure(|config| {
            config.set("retention", "older_than", "'published'").set("retention", "batch_rows", "2")
        });
        while_locked(&rig.database, "SELECT pg_advisory_lock(4)", || {
            let relay = rig.start_streaming();
            let waiting = "SELECT count(*) FROM pg_locks WHERE locktype = 'advisory' AND objid = 4 AND NOT granted";
            eventually("the second batch", || rig.value(waiting) == "1");
            let ended = if is_killed { relay.kill9() } else { relay.stop(LIMIT) };
            ended.unwrap();
        });
        let sessions =
            "SELECT count(*) FROM pg_stat_activity WHERE datname = current_database() AND query ~ '^BEGIN; SET'";
        eventually("the end of the batch", || rig.value(sessions) == "0");
        // On a slow machine, the batch may have reached its lock timeout after one row.
        let counted = if rig.value("SELECT count(*) FROM events") == "1" { 4 } else { 3 };
        assert_unexplained(&rig, counted, 0);
        rig.sql("DELETE FROM events WHERE id = 5");
        assert_unexplained(&rig, counted + 1, 1);
    }
}

#[test]
fn the_deletes_of_a_batch_that_was_rolled_back_are_explained_too() {
    let rig = with_delete_trigger("deletes_failed", "IF OLD.id = 4 THEN RAISE 'kept for the auditor'; END IF");
    prune_published(&rig).assert_said(4, &["kept for the auditor"]);
    assert_eq!(rig.value("SELECT count(*) FROM events"), "5");
    assert_unexplained(&rig, 3, 0);
    rig.sql("DELETE FROM events WHERE id = 5");
    assert_unexplained(&rig, 4, 1);
}

#[test]
fn a_prune_from_before_a_reset_excuses_no_delete() {
    let (rig, _) = events_rig("deletes_reset");
    rig.init();
    insert(&rig, "key", 5, "0");
    rig.catch_up();
    prune_published(&rig).assert_success();
    assert_unexplained(&rig, 5, 0);
    rig.sql("SELECT pg_stat_reset()");
    insert(&rig, "key", 3, "0");
    rig.catch_up();
    rig.sql("DELETE FROM events WHERE id = 6");
    prune_published(&rig).assert_success();
    assert_eq!(keys(&rig), "");
    assert_unexplained(&rig, 3, 1);
}

#[test]
fn poll_mode_records_the_deletes_of_a_prune_a_drop_and_an_erasure() {
    let rig = Polling::ready("deletes_polled");
    rig.write(1, 6, 6);
    rig.sql("UPDATE outbox SET status = 'sent' WHERE id <= 3; UPDATE outbox SET status = 'dead' WHERE id > 3");
    let key = rig.value("SELECT aggregate_id FROM outbox WHERE id = 4");
    for command in
        ["prune --older-than published --yes", &format!("dlq erase --key {key} --yes"), "dlq drop --all --yes"]
    {
        call(&rig, command).assert_success();
    }
    let recorded = "SELECT events - (progress ->> 'uncounted')::int FROM walpost.history
                    WHERE progress ? 'counters_1' AND finished_at IS NOT NULL ORDER BY id";
    assert_eq!(rig.sql(recorded).concat(), ["3", "1", "2"]);
}

/// Returns a daily outbox with 20 published rows in an expired partition, and 5 in today's.
fn partitioned(label: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.configure(|config| config.stdout().outbox("public.outbox", &[]));
    call(&rig, "init --with-outbox --partitioned").assert_success();
    rig.sql(
        "CREATE TABLE outbox_20200101 PARTITION OF outbox FOR VALUES FROM ('2020-01-01Z') TO ('2020-01-02Z');
         INSERT INTO outbox (aggregatetype, aggregateid, type, payload, created_at)
         SELECT 'order', n, 'Set', '1', CASE WHEN n <= 20 THEN '2020-01-01Z' ELSE now() END
         FROM generate_series(1, 25) AS n",
    );
    rig.catch_up();
    rig
}

#[test]
fn a_dropped_partition_excuses_no_later_delete() {
    for is_recorded_by_earlier_version in [false, true] {
        let rig = partitioned("deletes_dropped");
        rig.sql("DELETE FROM outbox WHERE aggregateid::int <= 8");
        await_unexplained(&rig, 8);
        call(&rig, "repair --accept-deletes --yes").assert_success();
        call(&rig, "prune --older-than 7d --yes").assert_said(0, &["removed 12 rows … 1 partition"]);
        if is_recorded_by_earlier_version {
            rig.sql("UPDATE walpost.history SET progress = NULL WHERE operation = 'prune'");
            call(&rig, "prune --older-than 7d --yes").assert_success();
        }
        call(&rig, "repair --accept-deletes").assert_said(0, &["nothing to accept"]);
        rig.sql("DELETE FROM outbox");
        await_unexplained(&rig, 5);
    }
}

#[test]
fn retention_of_a_partitioned_outbox_exports_no_finding_and_excuses_no_delete() {
    let mut rig = partitioned("deletes_retention");
    rig.configure(|config| config.set("retention", "older_than", "'7d'").set("http", "listen", "'127.0.0.1:0'"));
    let relay = rig.start_streaming();
    relay.wait_for_log("[pruned]", LIMIT).unwrap();
    assert_eq!(metric(&relay, "walpost_findings", &[("code", "outbox_update_moves_row")]), None);
    rig.sql("DELETE FROM outbox");
    await_unexplained(&rig, 5);
}

#[test]
fn a_prune_accounts_for_its_table_under_any_name_and_not_for_a_replacement() {
    let replace = "ALTER TABLE events RENAME TO former; CREATE TABLE events (LIKE former INCLUDING ALL);
                   ALTER PUBLICATION $ ADD TABLE events";
    for (migration, table) in [("ALTER TABLE events RENAME TO messages", "messages"), (replace, "events")] {
        let (mut rig, _) = events_rig("deletes_renamed");
        rig.init();
        insert(&rig, "key", 5, "0");
        rig.catch_up();
        prune_published(&rig).assert_said(0, &["removed 5 rows"]);
        rig.sql(&format!("BEGIN; {}; COMMIT", migration.replace('$', rig.database.name())));
        rig.configure(|config| config.outbox_table(&format!("public.{table}")));
        rig.init();
        rig.catch_up();
        rig.sql(&format!("INSERT INTO {table} (aggregateid) VALUES ('a'), ('b'); DELETE FROM {table}"));
        await_unexplained(&rig, 2);
    }
}

#[test]
fn a_killed_prune_and_an_erased_dead_letter_excuse_no_delete() {
    let (rig, _) = events_rig("deletes_killed");
    rig.init();
    insert(&rig, "key", 3, "0");
    rig.catch_up();
    rig.sql(
        "INSERT INTO walpost.history (format_version, relay, operator, operation, subject, events, pruned_before)
         VALUES (1, '', '', 'prune', 'public.events, published rows of any age', NULL, now()),
                (1, '', '', 'dlq erase', '', 1, NULL);
         DELETE FROM events",
    );
    await_unexplained(&rig, 3);
}

/// The entry is written out as version 0.5.0 stores it. Never adapt it to a later format.
#[test]
fn stored_entry_of_a_prune_counts_by_its_oid_and_without_its_dropped_rows() {
    let rig = partitioned("deletes_stored");
    rig.sql("DELETE FROM outbox WHERE aggregateid::int <= 8");
    await_unexplained(&rig, 8);
    rig.sql(
        "INSERT INTO walpost.history
             (format_version, relay, operation, subject, operator, pruned_before, finished_at, events, progress)
         VALUES (1, 'walpost', 'prune', 'public.earlier_name, older than 7d', 'operator', '2019-01-01Z', now(), 15,
                 jsonb_build_object('relation', 'outbox'::regclass::oid::int8, 'uncounted', 12))",
    );
    await_unexplained(&rig, 5);
}

/// The entries are written out in the format `counters_1`. Never adapt them to a later format.
#[test]
fn stored_entry_of_a_prune_counts_only_for_its_own_counters() {
    let rig = partitioned("deletes_counters");
    rig.sql("DELETE FROM outbox WHERE aggregateid::int <= 8");
    await_unexplained(&rig, 8);
    rig.sql(
        "INSERT INTO walpost.history
             (format_version, relay, operation, subject, operator, pruned_before, finished_at, events, progress)
         SELECT 1, 'walpost', 'prune', 'public.outbox, older than 7d', 'operator', '2019-01-01Z', now(), 2,
                jsonb_build_object('relation', 'outbox'::regclass::oid::int8, 'uncounted', -1,
                                   'counters_1', jsonb_build_object('reset_at', reset_at - other, 'timeline', 1))
         FROM walpost.statistics, generate_series(0, 1) AS other",
    );
    await_unexplained(&rig, 5);
}
