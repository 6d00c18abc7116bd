//! A release's proof of published rows still lets `prune` remove them, and its unfinished backfill resumes.
//!
//! Both refer to OIDs, transaction IDs and WAL positions of the cluster that stored them. A dump keeps none of those,
//! so [`restore`] replaces them with their equivalents in the test's cluster.

use serde::{Deserialize, Serialize};
use walpost_testkit::relay::Ended;

use super::{dump, fixtures, save_json};
use crate::rig::{LIMIT, Rig};

const OUTBOX: &str = "CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', \
                      aggregateid text, payload text DEFAULT '{}', created_at timestamptz DEFAULT now())";

/// The number of rows that the backfill has to publish. It stores its progress after every 500.
const OLD_ROWS: u32 = 510;

/// Makes the period of format 1 start now, for this database's publication.
const MOVE_PERIOD: &str = r"
UPDATE walpost.coverage
SET since_xid = pg_current_xact_id()::text::int8,
    setup = regexp_replace(setup, '\d+/\d+/\d+/\d+/', format('%s/%s/%s/%s/', p.oid, p.xmin, r.prrelid::oid, r.oid))
FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid";

/// Gives the rows that the release streamed a transaction ID within the period.
const MOVE_STREAMED_ROWS: &str = "
WITH streamed AS (DELETE FROM outbox WHERE aggregateid = 'streamed' RETURNING *)
INSERT INTO outbox SELECT * FROM streamed";

/// Creates the slot, and moves the checkpoint of format 1 to its position.
const MOVE_CHECKPOINT: &str = "
SELECT pg_create_logical_replication_slot('compat', 'pgoutput');
UPDATE walpost.checkpoint
SET system_identifier = (SELECT system_identifier FROM pg_control_system()),
    database = current_database(),
    position = (SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'compat'),
    settled_commit_lsn = NULL,
    settled_through = NULL";

#[derive(Serialize, Deserialize)]
struct Fixture {
    /// A dump of the outbox, the publication and the schema `walpost`.
    database: Vec<String>,
    /// The IDs of the rows that the release published.
    published: Vec<u32>,
}

fn empty_rig() -> Rig {
    let mut rig = Rig::empty("compat_progress");
    rig.configure(|config| {
        let config = config.set("source", "slot", r#""compat""#).set("source", "publication", r#""compat""#);
        config.stdout().outbox("public.outbox", &[])
    });
    rig
}

fn add_backfill(rig: &mut Rig) {
    rig.configure(|config| config.outbox_key("backfill", r#"{ order_by = "id" }"#));
}

fn insert(rig: &Rig, key: &str, count: u32) {
    rig.sql(&format!("INSERT INTO outbox (aggregateid) SELECT '{key}' FROM generate_series(1, {count})"));
}

fn ids_of(ended: &Ended) -> Vec<u32> {
    ended.assert_success();
    ended.records().unwrap().iter().map(|record| record.id().unwrap().parse().unwrap()).collect()
}

/// Publishes everything that is committed, and returns the IDs.
fn catch_up(rig: &Rig) -> Vec<u32> {
    ids_of(&rig.call(&["run", "--until", &rig.value("SELECT pg_current_wal_flush_lsn()")]))
}

/// Removes all rows that are proven to be published, and returns the keys of the others.
fn prune(rig: &Rig) -> Vec<String> {
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
    rig.sql("SELECT aggregateid FROM outbox ORDER BY id").concat()
}

fn restore(rig: &Rig, fixture: &Fixture) {
    rig.sql(&fixture.database.join("\n"));
    for statement in [MOVE_PERIOD, MOVE_STREAMED_ROWS, MOVE_CHECKPOINT] {
        rig.sql(statement);
    }
}

fn record_coverage() -> Fixture {
    let rig = empty_rig();
    rig.sql(OUTBOX);
    insert(&rig, "before_slot", 2);
    rig.init();
    insert(&rig, "streamed", 3);
    let published = catch_up(&rig);
    Fixture { database: dump(&rig, &[]), published }
}

fn assert_coverage_opens(fixture: &Fixture) {
    assert_eq!(fixture.published, [3, 4, 5]);
    let rig = empty_rig();
    restore(&rig, fixture);
    rig.init();
    insert(&rig, "after_upgrade", 1);
    assert_eq!(catch_up(&rig), [6]);
    insert(&rig, "unconfirmed", 1);
    assert_eq!(prune(&rig), ["before_slot", "before_slot", "unconfirmed"]);
}

fn record_backfill() -> Fixture {
    let mut rig = empty_rig();
    add_backfill(&mut rig);
    rig.configure(|config| config.set("limits", "events_per_second", "100"));
    rig.sql(OUTBOX);
    insert(&rig, "old", OLD_ROWS);
    rig.init();
    let relay = rig.start();
    relay.wait_for_output(1, LIMIT).unwrap();
    let published = ids_of(&relay.stop(LIMIT).unwrap());
    Fixture { database: dump(&rig, &[]), published }
}

fn assert_backfill_opens(fixture: &Fixture) {
    let last = *fixture.published.last().unwrap();
    assert!(last < OLD_ROWS, "the backfill had finished");
    let mut rig = empty_rig();
    add_backfill(&mut rig);
    restore(&rig, fixture);
    rig.init();
    insert(&rig, "after_upgrade", 1);
    assert_eq!(catch_up(&rig), Vec::from_iter(last + 1..=OLD_ROWS + 1));
    insert(&rig, "unconfirmed", 1);
    assert_eq!(prune(&rig), ["unconfirmed"]);
}

#[test]
fn a_released_period_proves_its_rows_and_no_others() {
    for fixture in fixtures("coverage.json") {
        assert_coverage_opens(&fixture);
    }
}

#[test]
fn a_released_backfill_resumes_and_proves_its_rows() {
    for fixture in fixtures("backfill.json") {
        assert_backfill_opens(&fixture);
    }
}

#[test]
#[ignore = "slow: records two fixtures; run it with WALPOST_RECORD set to keep them"]
fn coverage_and_backfill_are_recorded() {
    let coverage = record_coverage();
    assert_eq!(coverage.published, [3, 4, 5]);
    save_json("coverage.json", &coverage);
    let backfill = record_backfill();
    assert!(backfill.published.last().is_some_and(|last| *last < OLD_ROWS), "{:?}", backfill.published);
    save_json("backfill.json", &backfill);
}
