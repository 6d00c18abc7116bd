//! Neither a `DELETE` nor a `TRUNCATE` can lose an unsent row of a table that a relay polls.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{shared_kafka, shared_postgres};

use crate::support::events::call;
use crate::support::polling::Polling;
use crate::support::rig::{WALPOST, eventually};

const REFUSED: &str = "[poll_delete_refused]";
const UNDECIDED: &str = "[poll_deletes_undecided]";
const OMITTED: &str = "[poll_triggers_omitted]";
const LOSS: &str = "[poll_rows_deleted]";

const TRIGGERS: &str = "SELECT count(*) FROM pg_trigger WHERE starts_with(tgname, 'walpost_')";

const EVENT_COLUMNS: &str = "message_id uuid NOT NULL DEFAULT gen_random_uuid(), aggregate_type text, \
    aggregate_id text, event_type text, payload jsonb, headers jsonb, occurred_at timestamptz DEFAULT now()";

fn adopting(label: &str, script: &str) -> Polling {
    let mut rig = Polling::empty_on(shared_postgres(), shared_kafka(), label, &[]);
    rig.set("poll.columns", "id", "'walpost_id'");
    rig.sql(&script.replace("…", EVENT_COLUMNS));
    rig
}

/// Returns the error.
#[track_caller]
fn assert_refused(rig: &Polling, statement: &str) -> String {
    let error = rig.database.psql(statement).unwrap_err().to_string();
    assert!(error.contains(REFUSED), "{error}");
    error
}

#[test]
fn only_sent_rows_and_those_that_are_not_due_can_be_deleted() {
    let rig = Polling::ready("unsent_states");
    rig.sql("ALTER TABLE outbox DROP CONSTRAINT outbox_status_check");
    rig.write(1, 1, 1);
    for (state, is_protected) in [
        ("status = 'pending'", true),
        ("status = 'processing'", true),
        ("status = 'dead'", true),
        ("next_attempt_at = 'infinity'", true),
        ("next_attempt_at = now() - interval '1 s'", true),
        ("next_attempt_at = now() + interval '1 h', attempt_count = 1", true),
        ("next_attempt_at = now() + interval '1 h'", false),
        ("status = 'RETRY'", true),
        ("status = 'sent'", false),
    ] {
        let delete = format!("BEGIN; UPDATE outbox SET {state}; DELETE FROM outbox; ROLLBACK");
        if is_protected {
            let error = assert_refused(&rig, &delete);
            assert!(error.contains(r#"WHERE "status" = 'sent'"#), "{error}");
        } else {
            rig.sql(&delete);
        }
    }
    assert_refused(
        &rig,
        "BEGIN; SELECT walpost.enqueue('order', 'a', 'E', '2'); DELETE FROM outbox WHERE id = 2; COMMIT",
    );
    rig.sql("SET walpost.delete_unsent = on; DELETE FROM outbox");
    assert_eq!(rig.value("SELECT count(*) FROM outbox"), "0");
}

#[test]
fn a_session_that_tunes_the_planner_cannot_delete_unsent_rows() {
    let rig = Polling::ready("unsent_planner");
    rig.write(1, 1, 1);
    for settings in [
        "SET enable_seqscan = off; SET enable_bitmapscan = off",
        "SET enable_seqscan = off; SET plan_cache_mode = force_generic_plan",
        "SET enable_seqscan = off; SET enable_bitmapscan = off; SET plan_cache_mode = force_generic_plan",
    ] {
        assert_refused(&rig, &format!("{settings}; DELETE FROM outbox"));
    }
}

#[test]
fn a_row_with_an_ignored_status_can_be_deleted() {
    let mut rig = Polling::ready("unsent_ignored");
    rig.sql("ALTER TABLE outbox DROP CONSTRAINT outbox_status_check");
    rig.set("poll", "ignored_statuses", "['CANCELLED']");
    rig.init();
    call(&rig, "run --drain").assert_success();
    rig.write(1, 2, 1);
    rig.sql("UPDATE outbox SET status = 'CANCELLED' WHERE id = 1; DELETE FROM outbox WHERE id = 1");
    assert_refused(&rig, "DELETE FROM outbox");
}

#[test]
fn a_test_suite_can_empty_the_table_until_a_relay_has_polled_it() {
    let rig = Polling::ready("unsent_test_suite");
    let clean_ups = ["TRUNCATE outbox", "SET session_replication_role = replica; DELETE FROM outbox"];
    for clean_up in clean_ups {
        rig.write(1, 1, 1);
        rig.sql(clean_up);
    }
    call(&rig, "run --drain").assert_success();
    rig.write(1, 1, 1);
    for clean_up in clean_ups {
        assert_refused(&rig, clean_up);
    }
    call(&rig, "run --drain").assert_success();
    let error = assert_refused(&rig, "BEGIN ISOLATION LEVEL REPEATABLE READ; TRUNCATE outbox");
    assert!(error.contains("above READ COMMITTED"), "{error}");
    rig.sql("TRUNCATE outbox");
}

#[test]
fn a_disabled_trigger_of_a_partition_is_reported_and_enabled_again() {
    let rig = adopting(
        "unsent_disabled",
        "CREATE TABLE outbox (…) PARTITION BY LIST (aggregate_type); CREATE TABLE part PARTITION OF outbox DEFAULT",
    );
    rig.init();
    call(&rig, "run --drain").assert_success();
    rig.sql("ALTER TABLE part DISABLE TRIGGER USER");
    call(&rig, "check").assert_said(0, &[OMITTED]);
    rig.init();
    rig.write(1, 1, 1);
    assert_refused(&rig, "DELETE FROM part");
}

#[test]
fn a_trigger_that_the_relay_fires_cannot_delete_unsent_rows() {
    let rig = Polling::ready("unsent_nested");
    rig.write(1, 3, 3);
    rig.sql(
        "CREATE FUNCTION tidy() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN DELETE FROM public.outbox; RETURN NULL; END $$;
         CREATE TRIGGER tidy AFTER UPDATE OF status ON outbox FOR EACH STATEMENT EXECUTE FUNCTION tidy()",
    );
    assert_refused(&rig, "SET walpost.delete_unsent = relay; UPDATE outbox SET status = 'sent' WHERE id = 1");
}

#[test]
fn the_relay_and_its_commands_still_delete_unsent_rows() {
    let mut rig = Polling::ready("unsent_own");
    rig.set("poll", "after_publish", "'delete'");
    rig.write(1, 4, 4);
    rig.sql("UPDATE outbox SET status = 'dead' WHERE id <= 2");
    call(&rig, "dlq drop --id 1 --yes").assert_success();
    call(&rig, "dlq erase --key k2 --yes").assert_success();
    call(&rig, "run --drain").assert_success();
    rig.assert_in_order(3..=4);
    assert_eq!(rig.value("SELECT count(*) FROM outbox"), "0");
    assert!(!call(&rig, "check").output.says(LOSS));
}

#[test]
fn an_adopted_table_is_protected_from_the_first_poll_until_remove() {
    for script in [
        "CREATE TABLE outbox (…, published boolean DEFAULT false); CREATE VIEW part AS TABLE outbox",
        "CREATE TABLE outbox (…, published boolean DEFAULT false) PARTITION BY LIST (aggregate_type);
         CREATE TABLE part PARTITION OF outbox DEFAULT",
    ] {
        let mut rig = adopting("unsent_adopted", script);
        rig.set("poll.columns", "status", "'published'");
        rig.init();
        rig.write(1, 2, 1);
        // The previous relay deletes what it has published.
        rig.sql("DELETE FROM outbox WHERE payload = '1'");
        call(&rig, "run --drain").assert_success();
        rig.write(3, 3, 1);
        for table in ["outbox", "part"] {
            assert!(assert_refused(&rig, &format!("DELETE FROM {table}")).contains(r#""published" IS TRUE"#));
        }
        rig.sql("DELETE FROM outbox WHERE published");

        call(&rig, "remove --accept-loss --yes").assert_success();
        assert_eq!(rig.value(TRIGGERS), "0");
        assert_eq!(rig.value("SELECT count(*) FROM pg_proc WHERE pronamespace = 'walpost'::regnamespace"), "0");
    }
}

#[test]
fn a_table_from_which_something_deletes_needs_a_decision_before_the_first_start() {
    let cascade = "CREATE TABLE orders (id text PRIMARY KEY); INSERT INTO orders VALUES ('k0');
                   CREATE TABLE outbox (…, FOREIGN KEY (aggregate_id) REFERENCES orders ON DELETE CASCADE)";
    let job = "CREATE TABLE outbox (…); INSERT INTO outbox DEFAULT VALUES; DELETE FROM outbox";
    for (script, delete, decision) in [
        (cascade, "DELETE FROM orders", "'refuse'"),
        (job, "DELETE FROM outbox", "'refuse'"),
        (job, "DELETE FROM outbox", "'allow'"),
    ] {
        let mut rig = adopting("unsent_decision", script);
        if script == job {
            eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_deleted('outbox'::regclass)") == "1");
        }
        call(&rig, "init").assert_said(0, &[UNDECIDED]);
        rig.write(1, 1, 1);
        rig.sql(&format!("BEGIN; {delete}; ROLLBACK"));
        call(&rig, "run --drain").assert_said(4, &[UNDECIDED, "refuse", "allow"]);
        call(&rig, "check").assert_said(5, &[UNDECIDED]);
        assert_eq!(rig.value("SELECT status FROM outbox"), "pending");

        rig.set("poll", "unsent_deletes", decision);
        rig.init();
        call(&rig, "run --drain").assert_success();
        let checked = call(&rig, "check").output;
        assert!(!checked.says(OMITTED) && !checked.says("[poll_rows_cascade]"), "{checked}");
        rig.write(2, 2, 1);
        if decision == "'refuse'" {
            assert_refused(&rig, delete);
        } else {
            rig.sql(delete);
        }
    }
}

#[test]
fn a_relay_that_has_polled_goes_on_without_a_decision_and_its_prune_needs_none() {
    let rig = Polling::ready("unsent_upgrade");
    let has_deleted = |rows: &str| {
        eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_deleted('outbox'::regclass)") == rows);
    };
    rig.write(1, 3, 1);
    call(&rig, "run --drain").assert_success();
    call(&rig, "prune --older-than published --yes").assert_success();
    has_deleted("3");
    rig.sql("DROP TRIGGER walpost_deleted ON outbox");
    rig.init();
    assert_eq!(rig.value(TRIGGERS), "3");

    rig.write(4, 5, 1);
    rig.sql("DROP TRIGGER walpost_deleted ON outbox; DELETE FROM outbox WHERE id = 4");
    has_deleted("4");
    call(&rig, "init").assert_said(0, &[OMITTED, "unsent_deletes"]);
    assert_eq!(rig.value(TRIGGERS), "2");
    call(&rig, "run --drain").assert_success();
    rig.assert_in_order([1, 2, 3, 5]);
}

#[test]
fn a_table_that_is_partitioned_by_its_status_needs_the_triggers_turned_off() {
    let mut rig = adopting(
        "unsent_moving",
        "CREATE TABLE outbox (…, status text DEFAULT 'pending') PARTITION BY LIST (status);
         CREATE TABLE done PARTITION OF outbox FOR VALUES IN ('sent'); CREATE TABLE rest PARTITION OF outbox DEFAULT",
    );
    call(&rig, "init").assert_said(0, &[&format!("{OMITTED} … moves rows between partitions")]);
    rig.write(1, 2, 1);
    call(&rig, "run --drain").assert_said(4, &[OMITTED]);
    rig.set("poll", "order_at_commit", "false");
    rig.set("poll", "unsent_deletes", "'allow'");
    call(&rig, "run --drain").assert_success();
    rig.assert_in_order(1..=2);
    assert_eq!(rig.value(TRIGGERS), "1");
}

#[test]
fn a_migration_can_change_the_columns_and_then_fails_no_removal() {
    let rig = Polling::ready("unsent_migration");
    rig.write(1, 2, 1);
    rig.sql("ALTER TABLE outbox DROP status; DELETE FROM outbox WHERE id = 1");
    assert_eq!(rig.value("SELECT count(*) FROM outbox"), "1");
    rig.sql("TRUNCATE outbox");
}

#[test]
fn after_the_short_migration_a_truncation_is_reported_until_the_first_poll_and_then_refused() {
    let shop = Ordinary::prepare(&*WALPOST, Mode::Poll).unwrap();
    let check = || shop.call(&["check"]).unwrap();
    shop.insert("order", "42", "1").unwrap();
    assert!(shop.sql(Role::Application, "DELETE FROM outbox").unwrap_err().to_string().contains(REFUSED));
    shop.sql(Role::Owner, "BEGIN; TRUNCATE outbox; ROLLBACK; SET walpost.delete_unsent = on; TRUNCATE outbox").unwrap();
    for _ in 1..=2 {
        shop.insert("order", "42", "2").unwrap();
        shop.sql(Role::Owner, "TRUNCATE outbox").unwrap();
    }
    shop.call(&["run", "--drain"]).unwrap();
    shop.call(&["status"]).unwrap().assert_said(10, &[&format!("{LOSS} … (2) … shop_owner")]);
    let accept = r#"COMMENT ON TRIGGER walpost_truncated ON "public"."outbox" IS NULL"#;
    assert!(check().output.contains(accept));
    shop.sql(Role::Owner, accept).unwrap();
    assert!(!check().output.says(LOSS));

    shop.insert("order", "42", "3").unwrap();
    assert!(shop.sql(Role::Owner, "TRUNCATE outbox").unwrap_err().to_string().contains(REFUSED));
    shop.call(&["run", "--drain"]).unwrap().assert_success();
    let forced = "BEGIN; ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY; TRUNCATE outbox";
    assert!(shop.sql(Role::Owner, forced).unwrap_err().to_string().contains("row-level security"));
    shop.sql(Role::Owner, "TRUNCATE outbox").unwrap();

    let removed = shop.call(&["remove", "--yes"]).unwrap();
    removed.assert_said(0, &["[poll_triggers_unused]", "DROP TRIGGER IF EXISTS walpost_deleted"]);
}

#[test]
fn a_switch_to_wal_mode_drops_the_triggers_and_ends_scheduling_once_no_poller_runs() {
    let mut rig = Polling::ready("unsent_switch");
    let schedule = "SELECT walpost.enqueue('order', 'k', 'E', '1', not_before => now() + interval '1 day')";
    let poller = rig.start_polling();
    rig.set("source", "mode", "'wal'");
    rig.configure(|config| config.outbox_key("layout", "'walpost'"));
    call(&rig, "init");
    assert_eq!(rig.value(TRIGGERS), "3");
    rig.sql(&format!("BEGIN; {schedule}; ROLLBACK"));
    crate::support::events::stop(poller);
    rig.init();
    assert_eq!(rig.value(TRIGGERS), "0");
    assert!(rig.database.psql(schedule).unwrap_err().to_string().contains("WAL mode cannot delay an event"));
}
