//! A burst of dead letters arrives before autovacuum has analyzed the table.

use walpost_postgres::dlq::admin::DlqAdmin;

use super::*;
use crate::support::pages::{pages_of, sql_in_own_session};

/// Large enough that a quadratic plan runs into the statement timeout.
const KEYS: usize = 15_000;

/// Copies dead letter 1 to `KEYS` new keys, each with one failed row and one parked row.
fn burst(fixture: &TableFixture) {
    let copy = format!(
        "INSERT INTO walpost.dead_letter (relay, system_identifier, timeline, commit_lsn, ordinal, commit_time,
            outbox_schema, outbox_table, route, key, queue, cause, reason, relation_message, insert_message)
         SELECT relay, system_identifier, timeline, commit_lsn, n, commit_time, outbox_schema, outbox_table, route,
            (n / 2)::text, sha256((n / 2)::text::bytea), CASE n % 2 WHEN 0 THEN 'row' ELSE 'parked' END, reason,
            relation_message, insert_message
         FROM walpost.dead_letter, generate_series(2, 2 * {KEYS} + 1) AS n WHERE id = 1 ORDER BY n"
    );
    sql_in_own_session(&fixture.database, &copy);
}

#[test]
fn preview_mark_and_conclude_finish_with_stale_statistics() {
    let mut fixture = TableFixture::new("stale");
    fixture.database.psql("ALTER TABLE walpost.dead_letter SET (autovacuum_enabled = false)").unwrap();
    fixture.add(&[dead_letter(0, "a", row_error("first"))]);
    fixture.conclude(1, Conclusion::Sent);
    fixture.database.psql("ANALYZE walpost.dead_letter").unwrap();
    burst(&fixture);
    let count = |fixture: &TableFixture, state: &str| {
        fixture.value(&format!("SELECT count(*) FROM walpost.dead_letter WHERE state = '{state}'"))
    };

    fixture.dlq(&["replay", "--all"]).assert_said(0, &[&(2 * KEYS).to_string(), &KEYS.to_string()]);

    // Dropping 500 failed rows marks the row parked behind each of them.
    let conclusions: Vec<_> = (1..=500).map(|key| (DeadLetterId(2 * key), Conclusion::Dropped)).collect();
    fixture.runtime.block_on(fixture.store.conclude(&conclusions)).unwrap();
    assert_eq!(count(&fixture, "replay"), "500");

    fixture.dlq(&["replay", "--cause", "row", "--yes"]).assert_success();
    assert_eq!(count(&fixture, "waiting"), "0");
}

#[test]
fn batch_of_marked_entries_does_not_visit_every_marked_key() {
    let mut fixture = TableFixture::new("marked_keys");
    fixture.add(&[dead_letter(0, "a", row_error("first"))]);
    burst(&fixture);
    fixture.database.psql("UPDATE walpost.dead_letter SET state = 'drop'; ANALYZE walpost.dead_letter").unwrap();
    // A session reports its counters when it ends.
    let index_scans = |fixture: &mut TableFixture| {
        let others = "SELECT count(pg_terminate_backend(pid)) FROM pg_stat_activity
                      WHERE datname = current_database() AND pid <> pg_backend_pid() AND usename IS NOT NULL";
        crate::support::rig::eventually("the sessions to end", || fixture.value(others) == "0");
        fixture.store = store_of(&fixture.database, fixture.database.name());
        let scans = fixture.value("SELECT idx_scan FROM pg_stat_user_tables WHERE relname = 'dead_letter'");
        scans.parse::<usize>().unwrap()
    };
    let before = index_scans(&mut fixture);
    assert_eq!(fixture.next().len(), 100);
    let scans = index_scans(&mut fixture) - before;
    assert!(scans < KEYS / 2, "{scans} index scans");
}

#[test]
fn parking_reads_few_pages_if_the_statistics_show_pages_without_rows() {
    const PARKED: u64 = 500;
    let mut fixture = TableFixture::new("stale_parking");
    fixture.database.psql("ALTER TABLE walpost.dead_letter SET (autovacuum_enabled = false)").unwrap();
    fixture.add(&[dead_letter(0, "a", row_error("first"))]);
    let analyze_without_rows = "CREATE TEMP TABLE kept AS TABLE walpost.dead_letter; DELETE FROM walpost.dead_letter;
        ANALYZE walpost.dead_letter; INSERT INTO walpost.dead_letter OVERRIDING SYSTEM VALUE TABLE kept";
    fixture.database.psql(analyze_without_rows).unwrap();
    burst(&fixture);
    let end_sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                        WHERE datname = current_database() AND application_name ~ '^walpost'";
    fixture.database.psql(end_sessions).unwrap();
    let parked = Vec::from_iter((0..PARKED).map(|key| dead_letter(100_000 + key, &key.to_string(), Cause::Parked)));
    let pages = pages_of(&fixture.database, || {
        let mut store = store_of(&fixture.database, fixture.database.name());
        fixture.runtime.block_on(store.write(&parked)).unwrap();
        fixture.database.psql(end_sessions).unwrap();
    });
    assert!(pages < 100 * PARKED, "{pages}");
}

#[test]
fn oldest_open_entry_is_found_without_reading_a_topic_queue() {
    let mut fixture = TableFixture::new("stale_oldest");
    fixture.database.psql(include_str!("../../migrations/0028_deferred_topic.sql")).unwrap();
    fixture.database.psql("ALTER TABLE walpost.dead_letter SET (autovacuum_enabled = false)").unwrap();
    fixture.add(&[dead_letter(0, "a", row_error("first"))]);
    let queue = "INSERT INTO walpost.dead_letter (relay, system_identifier, timeline, commit_lsn, ordinal, commit_time,
            outbox_schema, outbox_table, topic, attempts, cause, reason, relation_message, insert_message)
         SELECT relay, system_identifier, timeline, commit_lsn, n, commit_time,
            outbox_schema, outbox_table, (n % 2)::text, 0, 'route', reason, relation_message, insert_message
         FROM walpost.dead_letter, generate_series(2, 30000) AS n ORDER BY n";
    sql_in_own_session(&fixture.database, queue);
    let end_sessions = "SELECT pg_terminate_backend(pid) FROM pg_stat_activity
                        WHERE datname = current_database() AND application_name ~ '^walpost'";
    fixture.database.psql(end_sessions).unwrap();
    let endpoint = Endpoint::new(fixture.database.endpoint().host(), fixture.database.endpoint().port());
    let connection = ConnectionSettings::new(endpoint, "postgres", fixture.database.name());
    let oldest = || {
        let read = async { DlqAdmin::connect(&connection, fixture.database.name()).await?.oldest_open().await };
        let entry = fixture.runtime.block_on(read).unwrap();
        fixture.database.psql(end_sessions).unwrap();
        entry.map(|entry| entry.id)
    };
    for (change, expected) in [
        ("SELECT", 1),
        ("UPDATE walpost.dead_letter SET state = 'sent', ended_at = now() WHERE id = 1", 2),
        ("DELETE FROM walpost.dead_letter WHERE id = 2; ANALYZE walpost.dead_letter", 3),
    ] {
        sql_in_own_session(&fixture.database, change);
        let pages = pages_of(&fixture.database, || assert_eq!(oldest(), Some(expected)));
        assert!(pages < 100, "{pages} pages after: {change}");
    }
}
