//! Maintenance that copies a table's rows causes no false alarm.

use walpost_testkit::relay::Says as _;

use crate::support::events::{call, events_rig, ids, insert, keys, prune_published, records, stop};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shell::section;

/// Gives each of walpost's tables a new file, and each row a new `xmin`, as `pg_repack` does.
const REWRITE: &str = "
DO $$
DECLARE
    name text;
BEGIN
    FOR name IN SELECT oid::regclass FROM pg_class WHERE relnamespace = 'walpost'::regnamespace AND relkind = 'r' LOOP
        EXECUTE format('ALTER TABLE %s ADD filler float8 DEFAULT random()', name);
        EXECUTE format('ALTER TABLE %s DROP filler', name);
    END LOOP;
END $$";

#[test]
fn rewriting_the_tables_of_a_stopped_relay_keeps_its_proof_unless_they_are_copies() {
    for is_copy in [false, true] {
        let (rig, _) = events_rig("rewritten_origin");
        rig.init();
        insert(&rig, "key", 1, "0");
        rig.catch_up();
        rig.sql(REWRITE);
        if is_copy {
            // A dump has the OID that this table had in the original database.
            rig.sql("UPDATE walpost.statistics SET own_oid = 1");
        }
        rig.catch_up();
        prune_published(&rig).assert_success();
        assert_eq!(keys(&rig), if is_copy { "key" } else { "" });
    }
}

/// Runs the manual's steps on the table `events`.
fn copy_and_swap(rig: &Rig, adds_table: bool) {
    rig.sql("CREATE TABLE events_new (LIKE events INCLUDING ALL); INSERT INTO events_new TABLE events");
    insert(rig, "late", 1, "0");
    let page = read("docs/outbox-details.md");
    let steps = blocks(section(&page, "Replace the table with a copy"), "sql")[0];
    let steps: Vec<&str> = steps.lines().filter(|line| adds_table || !line.contains("PUBLICATION")).collect();
    rig.sql(&steps.join("\n").replace("outbox", "events").replace("walpost", rig.database.name()));
    insert(rig, "new", 1, "0");
}

#[test]
fn the_steps_for_a_copy_and_swap_publish_each_event_once_without_a_warning() {
    let (rig, _) = events_rig("swapped");
    rig.sql(&format!("CREATE PUBLICATION {} FOR ALL TABLES", rig.database.name()));
    rig.init();
    let relay = rig.start_streaming();
    insert(&rig, "old", 1, "0");
    call(&rig, "init --alter-publication only-outboxes").assert_success();
    copy_and_swap(&rig, true);
    call(&rig, "wait").assert_success();
    assert!(!relay.log().says("[rows_before_rename]"), "{}", relay.log());
    stop(relay);

    let relay = rig.start_streaming();
    eventually("a healthy relay", || rig.status_of(&relay, &[]).status.success());
    let status = rig.status_of(&relay, &[]);
    assert!(!status.output.says("warning:"), "{status:?}");
    stop(relay);
    assert_eq!(ids(&records(&rig)), ["1", "2", "3"]);
}

#[test]
fn the_warning_about_a_swapped_table_says_that_copied_rows_need_nothing() {
    let (rig, _) = events_rig("swapped_all");
    rig.sql(&format!("CREATE PUBLICATION {} FOR ALL TABLES", rig.database.name()));
    rig.init();
    let relay = rig.start_streaming();
    insert(&rig, "old", 1, "0");
    copy_and_swap(&rig, false);
    relay.wait_for_log("[rows_before_rename]", LIMIT).unwrap();
    relay.wait_for_log("do nothing for rows that a migration has copied", LIMIT).unwrap();
    call(&rig, "wait").assert_success();
    stop(relay);
    assert_eq!(ids(&records(&rig)), ["1", "2", "3"]);
}
