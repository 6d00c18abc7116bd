//! An `init` that fails leaves no slot, several of them wait for each other, and one after a move advances the ID.

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::servers::{PgBouncer, Postgres, shared_kafka, shared_postgres};

use super::{COLUMNS, printing};
use crate::support::events::call;
use crate::support::rig::{LIMIT, Rig, WALPOST};

fn slots(rig: &Rig) -> String {
    rig.value("SELECT count(*) FROM pg_replication_slots WHERE database = current_database()")
}

#[test]
fn the_question_about_older_rows_leaves_nothing_and_its_hint_keeps_the_options() {
    let rig = printing("refused_rows");
    rig.sql("CREATE TABLE outbox (id uuid, aggregatetype text, aggregateid text, payload text)");
    rig.sql("INSERT INTO outbox VALUES (gen_random_uuid(), 'order', 'k', '1')");
    call(&rig, "init --with-prune").assert_said(4, &["[rows_before_slot]", "--with-prune --older-rows leave"]);
    // No column orders these rows.
    call(&rig, "init --older-rows send").assert_said(4, &["[rows_before_slot]", "order_by"]);
    assert_eq!(slots(&rig), "0");
    assert_eq!(rig.value("SELECT to_regnamespace('walpost') IS NULL AND NOT EXISTS (TABLE pg_publication)"), "t");
}

#[test]
fn a_first_checkpoint_that_cannot_be_stored_leaves_no_slot() {
    let rig = printing("refused_checkpoint");
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS})"));
    rig.sql(&call(&rig, "config sql").output);
    rig.sql("ALTER TABLE walpost.checkpoint ADD CONSTRAINT closed CHECK (false)");
    assert_ne!(call(&rig, "init").code(), Some(0));
    assert_eq!(slots(&rig), "0");

    rig.sql("ALTER TABLE walpost.checkpoint DROP CONSTRAINT closed");
    call(&rig, "init").assert_success();
    rig.sql("INSERT INTO outbox VALUES (1, 'order', 'k', '1')");
    assert_eq!(rig.run_until_now().records().unwrap().len(), 1);
}

#[test]
fn simultaneous_first_runs_all_succeed() {
    let pooler = PgBouncer::start(shared_postgres()).unwrap();
    for (mode, has_table, is_pooled) in
        [("wal", false, false), ("poll", false, false), ("poll", true, false), ("poll", true, true)]
    {
        let mut rig = printing("simultaneous");
        rig.configure(|config| config.set("source", "mode", &format!("{mode:?}")).outbox_key("layout", "'debezium'"));
        if has_table {
            rig.sql("CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, payload jsonb)");
        }
        if is_pooled {
            rig.connect_to_port(pooler.endpoint().port());
        }
        let runs = [(); 3].map(|()| rig.walpost.begin(&["init", "--with-outbox"]).unwrap());
        for run in runs {
            run.wait(LIMIT).unwrap().assert_success();
        }
        call(&rig, "check").assert_success();
    }
}

#[test]
fn a_pooler_with_one_backend_is_enough() {
    let pooler = PgBouncer::start_ignoring_options(shared_postgres(), 1).unwrap();
    let mut rig = printing("one_backend");
    rig.configure(|config| config.set("source", "mode", "'poll'"));
    rig.connect_to_port(pooler.endpoint().port());
    call(&rig, "init --with-outbox").assert_success();
}

#[test]
fn the_application_can_write_again_after_a_move_that_copies_no_sequences() {
    let shop = Ordinary::prepare(&*WALPOST, Mode::Poll).unwrap();
    let leave_sequence_behind = || {
        shop.insert(ROUTE, "k", "1").unwrap();
        shop.sql(Role::Owner, "ALTER SEQUENCE outbox_walpost_id_seq RESTART").unwrap();
        shop.call(&["check"]).unwrap().assert_said(5, &["[sequence_behind] … outbox_walpost_id_seq"]);
    };
    for command in [&["init"][..], &["repair", "--restored", "--yes"], &["run", "--drain"]] {
        leave_sequence_behind();
        shop.call(command).unwrap().assert_success();
        shop.insert(ROUTE, "k", "1").unwrap();
    }

    // Version 0.8.0 gave the relay no privilege on that sequence.
    leave_sequence_behind();
    shop.sql(Role::Owner, "REVOKE ALL ON SEQUENCE outbox_walpost_id_seq FROM walpost").unwrap();
    let refused = shop.call(&["repair", "--restored", "--yes"]).unwrap();
    refused.assert_said(4, &["[sequence_behind]", "--grant-to walpost"]);
    shop.call_as(Role::Owner, &["repair", "--restored", "--grant-to", "walpost", "--yes"]).unwrap().assert_success();
    shop.insert(ROUTE, "k", "1").unwrap();
    leave_sequence_behind();
}

#[test]
fn the_relays_role_also_advances_the_primary_key_of_walposts_layout() {
    let shop = Ordinary::prepare_long_form(WALPOST.as_ref(), Mode::Poll, Postgres::builder(), shared_kafka()).unwrap();
    for command in [&["repair", "--restored", "--yes"][..], &["run", "--drain"]] {
        shop.insert(ROUTE, "k", "1").unwrap();
        shop.sql(Role::Owner, "ALTER SEQUENCE outbox_id_seq RESTART; ALTER SEQUENCE outbox_walpost_id_seq RESTART")
            .unwrap();
        shop.call(command).unwrap().assert_success();
        shop.insert(ROUTE, "k", "1").unwrap();
    }
    let short = shop.call(&["config", "sql", "--short", "--with-outbox", "--grant-to", "walpost"]).unwrap();
    assert!(short.output.contains(r#"SEQUENCE "public"."outbox_id_seq", "public"."outbox_walpost_id_seq""#));
}
