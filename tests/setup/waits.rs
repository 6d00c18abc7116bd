//! Open transactions and locks that `init` and `run` must wait for.

use super::{COLUMNS, printing};
use crate::support::rig::{LIMIT, Rig, eventually, while_locked};

/// Sets up a relay, then adds the partitioned table `public.second` to its configuration.
fn with_new_outbox(label: &str) -> Rig {
    let mut rig = printing(label);
    rig.sql(&format!(
        "CREATE TABLE outbox ({COLUMNS}); CREATE TABLE gate ();
         CREATE TABLE second ({COLUMNS}) PARTITION BY LIST (id); CREATE TABLE part PARTITION OF second DEFAULT"
    ));
    rig.init();
    rig.configure(|config| config.outbox("public.second", &[]));
    rig
}

/// Runs `work` between the two inserts of one transaction, which then commits. `work` gets the writer's pid.
fn between_two_inserts<T>(rig: &Rig, table: &str, work: impl FnOnce(&str) -> T) -> T {
    const WRITER: &str = "FROM pg_stat_activity \
        WHERE datname = current_database() AND application_name = 'psql' AND wait_event = 'PgSleep'";
    struct OpenGate<'a>(&'a Rig);
    impl Drop for OpenGate<'_> {
        fn drop(&mut self) {
            let _ = self.0.database.psql("INSERT INTO gate DEFAULT VALUES");
        }
    }
    let transaction = format!(
        "BEGIN; INSERT INTO {table} VALUES (1, 'order', 'split', 'first');
         DO 'BEGIN WHILE NOT EXISTS (SELECT FROM gate) LOOP PERFORM pg_sleep(0.1); END LOOP; END';
         INSERT INTO {table} VALUES (2, 'order', 'split', 'second'); COMMIT"
    );
    std::thread::scope(|scope| {
        scope.spawn(|| rig.database.psql(&transaction).unwrap());
        let _gate = OpenGate(rig);
        let mut pid = String::new();
        eventually("the first insert", || {
            pid = rig.value(&format!("SELECT coalesce(min(pid), 0) {WRITER}"));
            pid != "0"
        });
        work(&pid)
    })
}

#[test]
fn init_waits_for_open_writer_and_publishes_no_partial_transaction() {
    let rig = with_new_outbox("inflight");
    let init = between_two_inserts(&rig, "second", |pid| {
        let init = rig.walpost.begin(&["init", "--older-rows", "leave"]).unwrap();
        init.wait_for_log(&format!("pid {pid}"), LIMIT).unwrap();
        rig.sql("INSERT INTO second VALUES (3, 'order', 'beside', 'early')");
        assert!(init.is_running());
        init
    });
    init.wait(LIMIT).unwrap().assert_said(0, &["[rows_before_publication] … public.second … 3", "[outbox.backfill]"]);
    rig.sql("INSERT INTO second VALUES (4, 'order', 'after', 'late')");
    let relay = rig.start();
    assert_eq!(relay.wait_for_output(1, LIMIT).unwrap()[0].key_text(), "after");
}

#[test]
fn creating_relay_waits_for_open_writer_of_partition() {
    let mut rig = with_new_outbox("creating");
    // Before the first start, the writer's rows need a decision.
    rig.sql(
        r#"UPDATE walpost.destination SET place = '{"older_rows_1": {"public.second": "decided"}}' WHERE sink = ''"#,
    );
    rig.configure(|config| config.set("source", "create", "true"));
    let relay = between_two_inserts(&rig, "part", |pid| {
        let relay = rig.start();
        let line = relay.wait_for_log("[waiting_for_writers]", LIMIT).unwrap();
        assert!(line.contains(&format!("pid {pid}")), "{line}");
        relay
    });
    relay.wait_for_log("[rows_before_publication]", LIMIT).unwrap();
    rig.sql("INSERT INTO second VALUES (4, 'order', 'after', 'late')");
    assert_eq!(relay.wait_for_output(1, LIMIT).unwrap()[0].key_text(), "after");
}

#[test]
fn dry_run_for_added_table_prints_script_with_lock() {
    let rig = with_new_outbox("script");
    let script = rig.call(&["init", "--dry-run"]);
    script.assert_said(0, &["LOCK TABLE \"public\".\"second\" IN SHARE MODE"]);
    rig.sql(&script.output);
    rig.call(&["check"]).assert_success();
}

#[test]
fn blocked_start_names_locked_table_and_holder() {
    let rig = printing("blocked");
    rig.call(&["init", "--with-outbox"]).assert_success();
    // PostgreSQL locks the table to print a row filter. Without one, the start does not wait.
    rig.sql(&format!("ALTER PUBLICATION {} SET TABLE outbox WHERE (id IS NOT NULL)", rig.database.name()));
    let relay = while_locked(&rig.database, "LOCK TABLE outbox", || {
        let holder = rig.value("SELECT pid FROM pg_locks WHERE relation = 'outbox'::regclass AND granted");
        let relay = rig.start();
        let line = relay.wait_for_log("[waiting_for_lock]", LIMIT).unwrap();
        assert!(line.contains("public.outbox") && line.contains(&format!("pid {holder}")), "{line}");
        eventually("/readyz to name the table", || relay.get("/readyz", LIMIT).unwrap().body.contains("public.outbox"));
        relay
    });
    relay.wait_for_log("[streaming]", LIMIT).unwrap();
}

#[test]
fn interrupted_init_leaves_no_slot() {
    let rig = printing("interrupted");
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS})"));
    while_locked(&rig.database, "CREATE TABLE unfinished ()", || {
        let init = rig.walpost.begin(&["init"]).unwrap();
        eventually("the unfinished slot", || rig.walsender().is_some());
        init.kill9().unwrap();
        let slots = "SELECT count(*) FROM pg_replication_slots WHERE database = current_database()";
        eventually("the slot to disappear", || rig.value(slots) == "0");
    });
}
