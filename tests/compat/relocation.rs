//! Moves a WAL relay's database into the test's cluster, as if it had always been there.
//!
//! The stored progress refers to OIDs, transaction IDs and WAL positions of the cluster that wrote it. A dump keeps
//! none of those, so [`restore`] replaces them with their equivalents. Transaction IDs keep their order, so each row is
//! before or after each stored ID just as it was.

use walpost_testkit::relay::Ended;

use crate::support::rig::{Rig, eventually};

const OUTBOX: &str = "CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', \
                      aggregateid text, payload text DEFAULT '{}', created_at timestamptz DEFAULT now())";

/// The fixtures of cb965a6 lack the transaction IDs. Their period began just before the rows with the key `streamed`.
const MOVE_ROWS_BY_KEY: &str = "
UPDATE walpost.coverage SET since_xid = pg_current_xact_id()::text::int8;
WITH streamed AS (DELETE FROM outbox WHERE aggregateid = 'streamed' RETURNING *)
INSERT INTO outbox SELECT * FROM streamed";

const LIST_TRANSACTIONS: &str = "
CREATE TEMP TABLE moved (old, new) AS
SELECT xid, 0::int8 FROM (
    SELECT xid FROM recorded
    UNION SELECT since_xid FROM walpost.coverage
    UNION SELECT unnest(ARRAY[period_xid, from_xid, until_xid]) FROM walpost.coverage_range
    UNION SELECT unnest(ARRAY[settled_xid, released_xid]) FROM walpost.horizon
) AS stored;";

const LIST_TRANSACTIONS_OF_RECORDS: &str = "
INSERT INTO moved
SELECT next_xid, 0 FROM walpost.dropped
UNION SELECT unnest(ARRAY[first_xid, since_xid]), 0 FROM walpost.statistics
UNION SELECT (value ->> 1)::int8, 0 FROM walpost.statistics, jsonb_each(updated)
EXCEPT TABLE moved;";

/// Runs one transaction for each recorded transaction ID, which inserts the rows of that transaction.
const MOVE_TRANSACTIONS: &str = "
DO $$
DECLARE
    old_xid int8;
BEGIN
    FOR old_xid IN SELECT old FROM moved WHERE old <> 0 ORDER BY old LOOP
        INSERT INTO outbox SELECT (content).* FROM recorded WHERE xid = old_xid ORDER BY (content).id;
        UPDATE moved SET new = pg_current_xact_id()::text::int8 WHERE old = old_xid;
        COMMIT;
    END LOOP;
END $$;

CREATE FUNCTION pg_temp.moved(int8) RETURNS int8 LANGUAGE sql AS 'SELECT new FROM moved WHERE old = $1';
UPDATE walpost.coverage SET since_xid = pg_temp.moved(since_xid);
UPDATE walpost.coverage_range
SET period_xid = pg_temp.moved(period_xid), from_xid = pg_temp.moved(from_xid), until_xid = pg_temp.moved(until_xid);
UPDATE walpost.horizon SET settled_xid = pg_temp.moved(settled_xid), released_xid = pg_temp.moved(released_xid);
DROP TABLE recorded;";

const MOVE_RECORDS: &str = "
UPDATE walpost.dropped SET outbox = 'outbox'::regclass, next_xid = pg_temp.moved(next_xid);
UPDATE walpost.statistics
SET own_oid = tableoid,
    first_xid = pg_temp.moved(first_xid),
    since_xid = pg_temp.moved(since_xid),
    reset_at = (
        SELECT 1000000 * extract(epoch FROM greatest(server.stats_reset, own.stats_reset) - '2000-01-01Z')
        FROM pg_stat_bgwriter AS server, pg_stat_database AS own WHERE datname = current_database()),
    updated = coalesce((
        SELECT jsonb_object_agg('outbox'::regclass::oid, ARRAY[(value ->> 0)::int8, pg_temp.moved((value ->> 1)::int8)])
        FROM jsonb_each(updated)), '{}');";

const MOVE_TABLE: &str = "
UPDATE walpost.coverage_range
SET outbox = attrelid, leaf = attrelid, created_by = pg_attribute.xmin::text::int8
FROM pg_attribute WHERE attrelid = 'outbox'::regclass AND attnum = -1;
UPDATE walpost.horizon
SET system_identifier = (SELECT system_identifier FROM pg_control_system()),
    files = ARRAY[pg_relation_filenode('outbox')];
UPDATE walpost.erased SET outbox = 'outbox'::regclass";

const MOVE_ORIGIN: &str = "
UPDATE walpost.origin
SET system_identifier = (SELECT system_identifier FROM pg_control_system()),
    position = pg_current_wal_insert_lsn(),
    written_by = pg_current_xact_id()::text::int8,
    settled_xid = (SELECT settled_xid FROM walpost.horizon)";

const MOVE_PUBLICATION: &str = r"
UPDATE walpost.coverage
SET setup = regexp_replace(setup, '\d+/\d+/\d+/\d+/', format('%s/%s/%s/%s/', p.oid, p.xmin, r.prrelid::oid, r.oid))
FROM pg_publication p JOIN pg_publication_rel r ON r.prpubid = p.oid AND r.prrelid = 'outbox'::regclass";

/// Creates the slot, and moves the checkpoint of format 1 to its position.
const MOVE_CHECKPOINT: &str = "
SELECT pg_create_logical_replication_slot('compat', 'pgoutput');
UPDATE walpost.checkpoint
SET system_identifier = (SELECT system_identifier FROM pg_control_system()),
    database = current_database(),
    position = (SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'compat'),
    settled_commit_lsn = NULL,
    settled_through = NULL";

/// Returns a rig with an empty database, whose relay prints to stdout. All its names are the same in every run.
pub(super) fn empty_rig() -> Rig {
    let mut rig = Rig::empty("compat_progress");
    rig.configure(|config| {
        let config = config.set("source", "slot", r#""compat""#).set("source", "publication", r#""compat""#);
        config.stdout().outbox("public.outbox", &[])
    });
    rig
}

/// Like [`empty_rig`], with an empty outbox.
pub(super) fn rig_with_outbox() -> Rig {
    let rig = empty_rig();
    rig.sql(OUTBOX);
    rig
}

/// Returns a dump in which the table `recorded` has the rows of the outbox, each with its transaction ID.
pub(super) fn dump(rig: &Rig) -> Vec<String> {
    rig.sql("CREATE TABLE recorded AS SELECT xmin::text::int8 AS xid, outbox AS content FROM outbox ORDER BY id");
    super::dump(rig, &["--exclude-table-data=outbox"])
}

/// Returns a rig with the database of a dump.
pub(super) fn restore(dump: &[String]) -> Rig {
    let rig = empty_rig();
    rig.sql(&dump.join("\n"));
    if rig.value("SELECT to_regclass('recorded') IS NULL") == "t" {
        rig.sql(MOVE_ROWS_BY_KEY);
    } else if rig.value("SELECT to_regclass('walpost.origin') IS NULL") == "t" {
        // The fixtures of 870d52ee lack the origin, the drops and the statistics.
        rig.sql(&[LIST_TRANSACTIONS, MOVE_TRANSACTIONS, MOVE_TABLE].concat());
    } else {
        rig.sql(
            &[LIST_TRANSACTIONS, LIST_TRANSACTIONS_OF_RECORDS, MOVE_TRANSACTIONS, MOVE_RECORDS, MOVE_TABLE].concat(),
        );
        rig.sql(MOVE_ORIGIN);
    }
    rig.sql(MOVE_PUBLICATION);
    rig.sql(MOVE_CHECKPOINT);
    rig
}

pub(super) fn drop_slot(rig: &Rig) {
    eventually("a free slot", || {
        rig.value("SELECT active FROM pg_replication_slots WHERE slot_name = 'compat'") == "f"
    });
    rig.sql("SELECT pg_drop_replication_slot('compat')");
}

pub(super) fn insert(rig: &Rig, key: &str, count: u32) {
    rig.sql(&format!("INSERT INTO outbox (aggregateid) SELECT '{key}' FROM generate_series(1, {count})"));
}

#[track_caller]
pub(super) fn ids_of(ended: &Ended) -> Vec<u32> {
    ended.assert_success();
    ended.records().unwrap().iter().map(|record| record.id().unwrap().parse().unwrap()).collect()
}

/// Publishes everything that is committed, and returns the IDs.
#[track_caller]
pub(super) fn catch_up(rig: &Rig) -> Vec<u32> {
    ids_of(&rig.run_until_now())
}

/// Removes all rows that are proven to be published, and returns the keys of the others.
#[track_caller]
pub(super) fn prune(rig: &Rig) -> Vec<String> {
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_success();
    rig.sql("SELECT aggregateid FROM outbox ORDER BY id").concat()
}
