//! `tail`, `replay` and the audit trail in poll mode, through a pooler.

use walpost_testkit::relay::{Config, toml_string};
use walpost_testkit::servers::{PgBouncer, Scratch, Signal, shared_postgres};

use crate::support::polling::{Polling, number_of};
use crate::support::rig::{LIMIT, eventually};

#[test]
fn tail_shows_late_commits_and_marks_nothing() {
    let mut rig = Polling::ready("poll_tail");
    rig.sql("DELETE FROM walpost.destination");
    rig.configure(Config::stdout);
    rig.write(1, 4, 1);
    rig.sql("CREATE TABLE late AS SELECT * FROM outbox WHERE id = 2");
    rig.sql("SET walpost.delete_unsent = on; DELETE FROM outbox WHERE id = 2");
    let tail = rig.walpost.begin(&["tail", "--last", "2", "--type", "Changed"]).unwrap();
    tail.wait_for_log("[tail_may_miss_rows]", LIMIT).unwrap();
    rig.sql("SELECT walpost.enqueue('order', 'k', 'Other', '0')");
    rig.write(5, 5, 1);
    tail.wait_for_output(3, LIMIT).unwrap();
    rig.sql("INSERT INTO outbox TABLE late");
    assert_eq!(tail.wait_for_output(4, LIMIT).unwrap().iter().map(number_of).collect::<Vec<_>>(), [3, 4, 5, 2]);
    let relay = rig.start_polling();
    relay.wait_for_output(6, LIMIT).unwrap();
    let published = relay.stop(LIMIT).unwrap().output;
    for line in tail.kill9().unwrap().output.lines() {
        assert!(published.contains(line), "{line}\n{published}");
    }
}

#[test]
fn replays_sent_rows_from_the_table_and_the_archive() {
    let pooler = PgBouncer::start(shared_postgres()).unwrap();
    let mut rig = Polling::ready("poll_replay");
    let url = pooler.url(rig.database.name());
    rig.set("source", "url", &toml_string(&url));
    let call = |line: &str| rig.call(&line.split(' ').collect::<Vec<_>>());
    rig.write(1, 6, 1);
    rig.sql("UPDATE outbox SET status = 'sent' WHERE id IN (2, 3); UPDATE outbox SET status = 'sent' WHERE id = 1");
    rig.sql("UPDATE outbox SET status = 'dead' WHERE id IN (4, 5)");
    call("replay --since 1h --yes")
        .assert_said(0, &["ordered by walpost_id", "1 row: not published", "2 rows: in the DLQ"]);
    assert_eq!(call("tail --last 9 --no-follow").records().unwrap().len(), 6);
    let directory = Scratch::new("archive").unwrap();
    let archive = format!("--yes --archive {}", directory.path().display());
    call(&format!("prune --older-than published {archive}")).assert_success();
    call(&format!("replay --since 1h {archive}")).assert_success();
    assert_eq!(rig.numbers(), [1, 2, 3, 1, 2, 3]);
    call("dlq drop 4 --yes").assert_success();
    call("dlq erase --key k0 --yes").assert_success();
    let entries = ["replay, 3 events", "prune, 3 events", "dlq drop, 1 event", "dead letters 5, key [key]"];
    call("history").assert_said(0, &entries);
}

#[test]
fn commands_leave_no_lock_on_a_pooled_connection() {
    const LOCKS: &str = "SELECT count(*) FROM pg_locks JOIN pg_database ON pg_database.oid = database \
                         WHERE locktype = 'advisory' AND datname = current_database()";
    let pooler = PgBouncer::start_without_reset(shared_postgres()).unwrap();
    let mut rig = Polling::ready("poll_pooled_locks");
    let url = pooler.url(rig.database.name());
    rig.set("source", "url", &toml_string(&url));
    rig.write(1, 3, 1);
    let lines = [
        "init",
        "check",
        "run --drain",
        "explain --key k0",
        "tail --last 1 --no-follow",
        "reconcile --since 1h",
        "replay --since 1h --yes",
        "prune --older-than published --yes",
    ];
    for line in lines {
        rig.call(&line.split(' ').collect::<Vec<_>>()).assert_success();
        eventually(&format!("the release of the locks of `{line}`"), || rig.value(LOCKS) == "0");
    }
}

#[test]
fn suspended_read_does_not_block_a_migration() {
    const READERS: &str = "SELECT count(*) FROM pg_stat_activity \
                           WHERE datname = current_database() AND query LIKE 'COPY%' AND backend_type = 'client backend'";
    let rig = Polling::ready("poll_suspended");
    rig.write(1, 1, 1);
    // Reading these rows takes seconds, but they compress well.
    rig.sql(
        "UPDATE outbox SET payload = to_jsonb(repeat('x', 100000));
         INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload, status)
         SELECT 'order', 'k', 'E', payload, 'sent' FROM outbox, generate_series(1, 50000)",
    );
    for arguments in [&["replay", "--since", "1h"][..], &["tail", "--last", "1", "--topic", "none"]] {
        let command = rig.walpost.begin(arguments).unwrap();
        eventually("the read", || rig.value(READERS) == "1");
        command.signal(Signal::Stop).unwrap();
        rig.sql("BEGIN; SET LOCAL lock_timeout = '20s'; LOCK TABLE outbox; COMMIT");
        command.signal(Signal::Continue).unwrap();
        command.wait(LIMIT).unwrap().assert_said(12, &["[read_yielded]"]);
    }
}
