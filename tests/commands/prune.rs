//! `walpost prune` and `[retention]`: which rows they remove, the archive, and partitions.

use std::collections::BTreeSet;

use walpost_testkit::relay::Ended;

use crate::support::archive::{archive_directory, archived};
use crate::support::events::{assert_no_temporary_slot, events_rig, insert, keys, records, stop};
use crate::support::rig::{Rig, eventually, while_locked};

fn prune(rig: &Rig, more: &[&str]) -> Ended {
    rig.call(&[&["prune", "--older-than", "7d", "--yes"], more].concat())
}

#[test]
fn removes_only_expired_rows_that_are_proven_to_be_published() {
    let (mut rig, _) = events_rig("prune");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#).set("retention", "batch_rows", "4"));
    insert(&rig, "before_slot", 1, "30 days");
    rig.init();
    insert(&rig, "expired", 10, "30 days");
    prune(&rig, &[]).assert_said(4, &["[prune_unproven]", "has not read the table yet"]);
    insert(&rig, "young", 1, "1 day");
    rig.sql("INSERT INTO events VALUES (-1, 'parked', '', '1', '2020-01-01'), (-2, 'parked', '', NULL, '2020-01-01')");
    rig.catch_up();
    insert(&rig, "unconfirmed", 3, "30 days");
    let preview = ["10 rows to remove", "3 rows: not confirmed", "2 rows: in the DLQ", "1 row: not proven", "--yes"];
    rig.call(&["prune", "--older-than", "7d"]).assert_said(0, &preview);
    assert_eq!(keys(&rig), "before_slot expired parked unconfirmed young");
    let pruned = prune(&rig, &[]);
    pruned.assert_said(0, &["removed 10 rows"]);
    assert_eq!(pruned.log, "", "a pipe gets no progress bar");
    assert_eq!(keys(&rig), "before_slot parked unconfirmed young");
    assert_no_temporary_slot(&rig);
    rig.catch_up();
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
    assert_eq!(keys(&rig), "before_slot parked");
}

#[test]
fn keeps_an_old_row_that_an_update_or_a_rewrite_makes_look_new() {
    for change in ["UPDATE events SET payload = 'x'", "ALTER TABLE events ALTER payload TYPE text USING payload || ''"]
    {
        let (rig, _) = events_rig("prune_rewritten");
        insert(&rig, "before_slot", 1, "30 days");
        rig.init();
        rig.catch_up();
        rig.sql(change);
        insert(&rig, "published", 1, "0");
        rig.catch_up();
        rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
        assert_eq!(keys(&rig), "before_slot", "{change}");
    }
}

#[test]
fn keeps_the_row_of_a_transaction_that_started_early_and_committed_late() {
    let (rig, _) = events_rig("prune_late");
    rig.init();
    let early = "INSERT INTO events VALUES (-1, 'late', '', NULL, '2020-01-01'); \
                 DO $$ BEGIN PERFORM pg_sleep(600); EXCEPTION WHEN query_canceled THEN END $$; COMMIT";
    while_locked(&rig.database, early, || {
        insert(&rig, "published", 1, "30 days");
        rig.catch_up();
        rig.sql(
            "SELECT pg_cancel_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND wait_event = \
             'PgSleep'",
        );
        eventually("the commit", || keys(&rig) == "late published");
    });
    prune(&rig, &[]).assert_success();
    assert!(keys(&rig).contains("late"));
}

#[test]
fn keeps_rows_that_were_written_outside_the_publication() {
    let (rig, _) = events_rig("prune_break");
    let publication = rig.database.name();
    rig.init();
    rig.catch_up();
    rig.sql(&format!("ALTER PUBLICATION {publication} DROP TABLE events"));
    insert(&rig, "break", 1, "30 days");
    rig.sql(&format!("ALTER PUBLICATION {publication} ADD TABLE events WHERE (aggregateid <> 'other_shard')"));
    prune(&rig, &[]).assert_said(4, &["[prune_unproven]", "publication"]);
    rig.catch_up();
    insert(&rig, "other_shard", 1, "30 days");
    insert(&rig, "published", 1, "30 days");
    rig.catch_up();
    prune(&rig, &[]).assert_said(0, &["1 row: excluded by the publication's row filter"]);
    assert_eq!(keys(&rig), "break other_shard");
}

#[test]
fn keeps_the_rows_of_attached_and_unlogged_partitions() {
    let mut rig = Rig::empty("prune_attached");
    rig.add_table("public.events", "events", &[]);
    rig.sql("CREATE TABLE events (id int, aggregateid text, payload text) PARTITION BY LIST (aggregateid)");
    rig.init();
    rig.catch_up();
    rig.sql(
        "BEGIN; CREATE TABLE a PARTITION OF events FOR VALUES IN ('created'); CREATE TABLE b (LIKE events); \
         SAVEPOINT s; INSERT INTO b VALUES (1, 'attached'); RELEASE s; \
         ALTER TABLE events ATTACH PARTITION b FOR VALUES IN ('attached'); COMMIT; \
         INSERT INTO events VALUES (2, 'created'); UPDATE b SET payload = 'x'",
    );
    rig.catch_up();
    let prune = || rig.call(&["prune", "--older-than", "published", "--yes"]);
    prune().assert_said(0, &["removed 1 row"]);
    rig.sql("CREATE UNLOGGED TABLE c PARTITION OF events DEFAULT; INSERT INTO events VALUES (3, 'unlogged')");
    prune().assert_said(4, &["[outbox_partition_unlogged]"]);
    rig.call(&["run"]).assert_said(4, &["[outbox_partition_unlogged]"]);
    rig.sql("ALTER TABLE c SET LOGGED");
    rig.catch_up();
    prune().assert_success();
    assert_eq!(keys(&rig), "attached unlogged");
}

#[test]
fn refuses_if_a_changed_setting_hides_dead_letters() {
    let (mut rig, topic) = events_rig("prune_hidden");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    rig.init();
    rig.sql("INSERT INTO events VALUES (1, 'bad', '', '1', '2020-01-01')");
    rig.catch_up();
    let router = [("route.topic.replacement", topic.as_str()), ("table.field.event.id", "aggregateid")];
    rig.configure(|config| config.outbox("public.events", &router));
    prune(&rig, &[]).assert_said(4, &["[prune_unproven]"]);
    rig.configure(|config| {
        let config = config.set("dead_letter", "store", r#""kafka""#);
        config.set("dead_letter", "topic", &format!("\"dlq-{topic}\"")).outbox("public.events", &router[..1])
    });
    rig.init();
    prune(&rig, &[]).assert_said(11, &["[dlq_orphaned_store]"]);
    assert_eq!(keys(&rig), "bad");
}

#[test]
#[ignore = "slow: starts many processes or waits for timers"]
fn keeps_rows_that_a_moved_slot_has_skipped() {
    for repair in [&["repair", "--adopt-slot", "--yes"] as &[_], &["checkpoint", "forget"]] {
        let (rig, _) = events_rig("prune_skipped");
        rig.init();
        rig.catch_up();
        insert(&rig, "skipped", 1, "30 days");
        rig.sql(&format!("SELECT pg_replication_slot_advance('{}', pg_current_wal_flush_lsn())", rig.database.name()));
        prune(&rig, &[]).assert_said(24, &["[slot_ahead]"]);
        rig.call(repair).assert_success();
        rig.catch_up();
        insert(&rig, "published", 1, "30 days");
        rig.catch_up();
        prune(&rig, &[]).assert_success();
        assert_eq!(keys(&rig), "skipped", "{repair:?}");
    }
}

#[test]
fn removes_backfilled_rows() {
    let (mut rig, _) = events_rig("prune_backfilled");
    insert(&rig, "old", 3, "30 days");
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
    rig.init();
    rig.catch_up();
    prune(&rig, &[]).assert_said(0, &["removed 3 rows"]);
}

#[test]
#[ignore = "slow: prunes many rows"]
fn archive_has_every_removed_row_after_kill_9() {
    let (mut rig, _) = events_rig("prune_archive");
    rig.configure(|config| config.set("retention", "batch_rows", "20").set("retention", "pause_ms", "0"));
    rig.init();
    insert(&rig, "a", 5000, "30 days");
    rig.sql("INSERT INTO events VALUES (5001, 'a', E'two\\nlines', E'{\\n\"a\": 1}', '2020-01-01')");
    rig.catch_up();
    prune(&rig, &["--archive", "no such directory"]).assert_said(2, &["[archive_failed]"]);
    let directory = archive_directory(&rig);
    let arguments = ["prune", "--older-than", "7d", "--yes", "--archive", directory.to_str().unwrap()];
    let left = || rig.value("SELECT count(*) FROM events").parse::<usize>().unwrap();
    let archived_ids = || archived(&directory).iter().map(|row| row["id"].as_i64().unwrap()).collect::<BTreeSet<_>>();
    assert_eq!(left(), 5001);
    for _ in 0..3 {
        let (before, pruning) = (left(), rig.walpost.begin(&arguments).unwrap());
        eventually("a batch", || left() < before || before == 0);
        pruning.kill9().unwrap();
        assert!(left() + archived_ids().len() >= 5001);
    }
    rig.call(&arguments).assert_success();
    assert_eq!((left(), archived_ids()), (0, (1..=5001).collect()));
    let last = archived(&directory).into_iter().find(|row| row["id"] == 5001).unwrap();
    assert_eq!((&last["payload"], &last["headers"]["a"]), (&"two\nlines".into(), &1.into()));
}

#[test]
fn running_relay_deletes_rows_once_they_are_published() {
    for is_exactly_once in [false, true] {
        let (mut rig, _) = events_rig("retention");
        if is_exactly_once {
            rig.keep_all_in_kafka();
        }
        rig.configure(|config| {
            let config =
                config.set("retention", "older_than", r#""published""#).set("retention", "interval_ms", "1000");
            config.outbox_key("headers_column", r#""headers""#)
        });
        rig.init();
        rig.sql("INSERT INTO events VALUES (-1, 'bad', '', '1')");
        insert(&rig, "a", 100, "0");
        let relay = rig.start_streaming();
        eventually("the rows to be deleted", || keys(&rig) == "bad");
        assert_eq!(records(&rig).len(), 100);
        stop(relay);
    }
}

#[test]
fn partitioned_outbox_gets_new_partitions_and_loses_expired_ones() {
    let mut rig = Rig::empty("partitioned");
    rig.add_table("public.events", "events", &[]);
    let role = rig.database.name().to_owned();
    rig.sql(&format!("CREATE ROLE {role} LOGIN PASSWORD 'secret'"));
    rig.call(&["init", "--with-outbox", "--partitioned", "--grant-to", &role]).assert_success();
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &rig.database.endpoint().url_for(&role, Some("secret"), &role));
    let partitions = || rig.value("SELECT count(*) FROM pg_inherits WHERE inhparent = 'events'::regclass");
    assert_eq!(partitions(), "9");
    let last = rig.value("SELECT max(tablename) FROM pg_tables WHERE tablename LIKE 'events_2%'");
    rig.sql(&format!("DROP TABLE {last}"));
    let add = |key: &str, day: u32| {
        rig.sql(&format!(
            "CREATE TABLE old_{day} PARTITION OF events FOR VALUES FROM ('2020-01-0{day}Z') TO ('2020-01-0{}Z')",
            day + 1
        ));
        rig.sql(&format!("INSERT INTO events VALUES (DEFAULT, 'order', '{key}', 'x', '1', '2020-01-0{day} 12:00Z')"));
    };
    add("published", 1);
    let relay = rig.start_streaming();
    eventually("the missing partition", || partitions() == "10");
    stop(relay);
    add("unconfirmed", 2);
    let directory = archive_directory(&rig);
    prune(&rig, &["--archive", directory.to_str().unwrap()]).assert_said(0, &["removed 1 row … dropped 1 partition"]);
    assert_eq!((keys(&rig).as_str(), partitions().as_str()), ("unconfirmed", "10"));
    assert_eq!(archived(&directory)[0]["aggregateid"], "published");
    assert_eq!(records(&rig).len(), 1);
}

#[test]
fn needs_an_age_and_a_time_column() {
    let rig = Rig::ready("prune_usage", &["public.outbox"]);
    rig.call(&["prune"]).assert_said(2, &["--older-than"]);
    rig.call(&["prune", "--older-than", "7"]).assert_said(2, &["7d"]);
    prune(&rig, &[]).assert_said(2, &["[time_column_needed]"]);
    prune(&rig, &["--by", "seq"]).assert_said(2, &["[time_column_invalid]"]);
}

#[test]
fn include_unproven_keeps_unconfirmed_and_dead_rows() {
    let (mut rig, _) = events_rig("prune_waived");
    rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
    insert(&rig, "before_slot", 2, "30 days");
    insert(&rig, "young", 1, "1 day");
    rig.init();
    insert(&rig, "published", 1, "30 days");
    rig.sql("INSERT INTO events VALUES (-1, 'dead', '', '1', '2020-01-01')");
    rig.catch_up();
    insert(&rig, "unconfirmed", 1, "30 days");
    rig.call(&["prune", "--older-than", "7d"]).assert_said(0, &["reconcile", "replay", "prune … --include-unproven"]);
    rig.call(&["prune", "--include-unproven"]).assert_said(2, &["--older-than"]);
    rig.call(&["prune", "--older-than", "published", "--include-unproven"]).assert_said(2, &["an age other than"]);
    prune(&rig, &["--outbox", "public.other"]).assert_said(2, &["names no table"]);
    rig.call(&["prune", "--older-than", "7d", "--include-unproven"])
        .assert_said(0, &["1 row to remove", "2 rows … may never have been sent"]);

    // As after a change of the ID column, the dead letter no longer names its row.
    rig.sql("UPDATE walpost.dead_letter SET event_id = 'other'");
    prune(&rig, &["--include-unproven"]).assert_said(4, &["[prune_unproven]", "whose ID no row has"]);
    rig.sql("UPDATE walpost.dead_letter SET event_id = '-1'");

    prune(&rig, &["--include-unproven"]).assert_said(0, &["removed 3 rows"]);
    assert_eq!(keys(&rig), "dead unconfirmed young");
    rig.call(&["history"]).assert_said(0, &["published and unproven rows"]);
}
