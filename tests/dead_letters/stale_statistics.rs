//! A burst of dead letters arrives before autovacuum has analyzed the table.

use super::*;

/// Large enough that a quadratic plan runs into the statement timeout.
const KEYS: usize = 15_000;

/// Copies dead letter 1 to `KEYS` new keys, each with one failed row and one parked row.
fn burst(desk: &Desk) {
    let copy = format!(
        "INSERT INTO walpost.dead_letter (relay, system_identifier, timeline, commit_lsn, ordinal, commit_time,
            outbox_schema, outbox_table, route, key, queue, cause, reason, relation_message, insert_message)
         SELECT relay, system_identifier, timeline, commit_lsn, n, commit_time, outbox_schema, outbox_table, route,
            (n / 2)::text, sha256((n / 2)::text::bytea), CASE n % 2 WHEN 0 THEN 'row' ELSE 'parked' END, reason,
            relation_message, insert_message
         FROM walpost.dead_letter, generate_series(2, 2 * {KEYS} + 1) AS n WHERE id = 1 ORDER BY n"
    );
    desk.database.psql(&copy).unwrap();
}

#[test]
fn preview_mark_and_conclude_finish_when_the_statistics_show_no_open_dead_letter() {
    let mut desk = Desk::new("stale");
    desk.database.psql("ALTER TABLE walpost.dead_letter SET (autovacuum_enabled = false)").unwrap();
    desk.set_aside(&[letter(0, "a", bad("first"))]);
    desk.conclude(1, Conclusion::Sent);
    desk.database.psql("ANALYZE walpost.dead_letter").unwrap();
    burst(&desk);
    let count = |desk: &Desk, state: &str| {
        desk.value(&format!("SELECT count(*) FROM walpost.dead_letter WHERE state = '{state}'"))
    };

    desk.dlq(&["replay", "--all"]).assert_said(0, &[&(2 * KEYS).to_string(), &KEYS.to_string()]);

    // When 500 failed rows are dropped, the row parked behind each is marked.
    let ends: Vec<_> = (1..=500).map(|key| (DeadLetterId(2 * key), Conclusion::Dropped)).collect();
    desk.runtime.block_on(desk.store.conclude(&ends)).unwrap();
    assert_eq!(count(&desk, "replay"), "500");

    desk.dlq(&["replay", "--cause", "row", "--yes"]).assert_success();
    assert_eq!(count(&desk, "waiting"), "0");
}
