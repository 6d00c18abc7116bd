//! Work that must grow neither with wrong statistics nor with the number of partitions.

use walpost_testkit::relay::Says as _;

use crate::support::events::call;
use crate::support::pages::{pages_of, sql_in_own_session};
use crate::support::rig::Rig;

const ROWS: u64 = 20_000;

const COLUMNS: &str = "id uuid DEFAULT gen_random_uuid(), aggregatetype text DEFAULT 'order', aggregateid text, \
                       payload jsonb, created_at timestamptz DEFAULT now()";

fn polling(label: &str, tables: &str) -> Rig {
    let mut rig = Rig::empty(label);
    rig.configure(|config| {
        let config = config.stdout().outbox("public.outbox", &[]).outbox_key("layout", "'debezium'");
        config.set("source", "mode", "'poll'").set("poll", "unsent_deletes", "'refuse'")
    });
    rig.sql(tables);
    rig
}

fn plain(label: &str) -> Rig {
    polling(label, &format!("CREATE TABLE outbox ({COLUMNS}, PRIMARY KEY (id)) WITH (autovacuum_enabled = false)"))
}

/// Each new row goes into the first of 100 partitions.
fn partitioned(label: &str) -> Rig {
    let rig = polling(
        label,
        &format!(
            "CREATE TABLE outbox ({COLUMNS}, part int DEFAULT 0) PARTITION BY LIST (part);
             CREATE TABLE outbox_0 PARTITION OF outbox FOR VALUES IN (0)"
        ),
    );
    rig.init();
    let mut script = String::new();
    for part in 1..100 {
        script += &format!(
            "CREATE TABLE outbox_{part} PARTITION OF outbox FOR VALUES IN ({part});
             INSERT INTO outbox (aggregateid, part, status) VALUES ('old', {part}, 'sent');"
        );
    }
    sql_in_own_session(&rig.database, &script);
    rig
}

fn insert(rows: u64) -> String {
    format!("INSERT INTO outbox (aggregateid) SELECT n FROM generate_series(1, {rows}) AS n")
}

/// Makes the statistics say that the table has pages but no rows, and then fills it.
fn fill_after_analyzing(rig: &Rig) {
    sql_in_own_session(&rig.database, &format!("{}; SET walpost.delete_unsent = on; DELETE FROM outbox", insert(60)));
    sql_in_own_session(&rig.database, "ANALYZE outbox");
    sql_in_own_session(&rig.database, &insert(ROWS));
}

#[test]
fn numbering_the_rows_is_linear_with_stale_statistics() {
    let rig = plain("stale_numbering");
    fill_after_analyzing(&rig);
    let pages = pages_of(&rig.database, || rig.init());
    assert!(pages < 15 * ROWS, "{pages}");
}

#[test]
fn status_reads_no_sent_rows_with_stale_statistics() {
    let rig = plain("stale_status");
    rig.init();
    sql_in_own_session(&rig.database, "ALTER TABLE outbox ALTER status SET DEFAULT 'sent'");
    fill_after_analyzing(&rig);
    sql_in_own_session(&rig.database, "ALTER TABLE outbox ALTER status SET DEFAULT 'pending'");
    let entries =
        || rig.value("SELECT pg_stat_get_tuples_returned('outbox_walpost_id'::regclass)").parse::<u64>().unwrap();
    let before = entries();
    let pages = pages_of(&rig.database, || drop(call(&rig, "status")));
    let read = entries() - before;
    assert!(read < ROWS / 2, "{read} entries of the index, and {pages} pages");
}

#[test]
fn a_truncate_reads_no_sent_rows_with_the_statistics_of_a_backlog() {
    let rig = plain("stale_truncate");
    rig.init();
    rig.sql(&format!("{}; ANALYZE outbox; UPDATE outbox SET status = 'sent'", insert(ROWS)));
    rig.sql("VACUUM outbox");
    let scans = "SELECT pg_stat_get_xact_tuples_returned('outbox'::regclass)";
    let read = sql_in_own_session(&rig.database, &format!("BEGIN; TRUNCATE outbox; {scans}; ROLLBACK"));
    assert_eq!(read, [["0"]]);
}

#[test]
fn a_mark_searches_each_partition_once_and_marks_only_its_own_rows() {
    let rig = partitioned("marks_in_partitions");
    let scheduled = "UPDATE outbox SET next_attempt_at = now() + '1 day' WHERE walpost_id % 10 = 0 AND part = 0";
    sql_in_own_session(&rig.database, &format!("BEGIN; {}; {scheduled}; COMMIT", insert(ROWS)));
    let mut published = 0;
    let pages = pages_of(&rig.database, || published = call(&rig, "run --drain").records().unwrap().len() as u64);
    assert_eq!(published, ROWS / 10 * 9);
    assert_eq!(rig.value("SELECT count(*) FROM outbox WHERE status = 'pending'"), (ROWS / 10).to_string());
    assert!(pages < 60 * ROWS, "{pages}");
}

#[test]
fn check_warns_once_the_instances_could_fill_the_lock_table() {
    let rig = partitioned("scarce_locks");
    assert!(!call(&rig, "check").output.says("[poll_locks_scarce]"));
    rig.sql(
        "INSERT INTO walpost.poller (outbox, instance, expires_at)
         SELECT 'public.outbox', n, now() + '1 hour' FROM generate_series(1, 40) AS n",
    );
    assert!(call(&rig, "check").output.says("[poll_locks_scarce] … max_locks_per_transaction"));
}
