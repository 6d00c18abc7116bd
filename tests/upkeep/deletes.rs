//! A prune accounts for its own deletes, and for no others.

use walpost_testkit::relay::Says as _;

use crate::support::events::{call, events_rig, insert, prune_published};
use crate::support::polling::metric;
use crate::support::rig::{LIMIT, Rig, eventually};

#[track_caller]
fn await_unexplained(rig: &Rig, rows: u32) {
    let expected = format!("no prune accounts for {rows} deleted");
    eventually(&expected, || call(rig, "repair --accept-deletes").output.says(&expected));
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

#[test]
fn the_warning_about_kept_rows_ends_soon_after_their_removal() {
    let (mut rig, _) = events_rig("deletes_kept");
    insert(&rig, "before the slot", 1, "9 days");
    rig.init();
    rig.configure(|config| config.set("retention", "older_than", "'7d'").set("http", "listen", "'127.0.0.1:0'"));
    let relay = rig.start_streaming();
    let warns = || metric(&relay, "walpost_findings", &[("code", "prune_keeps_rows")]) > Some(0.0);
    eventually("the warning", warns);
    eventually("the removal", || {
        call(&rig, "prune --older-than 7d --include-unproven --yes").assert_success();
        rig.value("SELECT count(*) FROM events") == "0"
    });
    eventually("the end of the warning", || !warns());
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
