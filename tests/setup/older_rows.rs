//! The last decision about older rows counts, and they go out in the order of their inserts.

use super::{COLUMNS, printing};
use crate::support::events::call;
use crate::support::rig::Rig;

fn with_rows(label: &str) -> Rig {
    let rig = printing(label);
    create_with_rows(&rig, "outbox");
    rig
}

/// Two instances of Hibernate have written in turn, each with its own block of IDs.
fn create_with_rows(rig: &Rig, table: &str) {
    rig.sql(&format!(
        "CREATE TABLE {table} ({COLUMNS}, created_at timestamptz NOT NULL DEFAULT clock_timestamp(), PRIMARY KEY (id));
         INSERT INTO {table} VALUES (1, 'order', 'k', '1'), (51, 'order', 'k', '2'), (2, 'order', 'k', '3');
         UPDATE {table} SET created_at = now() - interval '1 hour' + payload::int * interval '1 s'"
    ));
}

fn published(rig: &Rig) -> String {
    let drained = call(rig, "run --drain");
    drained.assert_success();
    Vec::from_iter(drained.records().unwrap().iter().map(|record| record.value_text().to_owned())).join(" ")
}

/// Returns a relay that has started, and whose file lists a further table with rows.
fn with_added_table(label: &str) -> Rig {
    let mut rig = with_rows(label);
    rig.init();
    assert_eq!(published(&rig), "");
    create_with_rows(&rig, "invoices");
    rig.configure(|config| config.outbox("public.invoices", &[]));
    rig
}

#[test]
fn only_an_id_that_a_sequence_fills_orders_them() {
    let rig = with_rows("older_order");
    call(&rig, "init --older-rows send").assert_said(0, &["in the order of \"created_at\""]);
    assert_eq!(published(&rig), "1 2 3");
}

#[test]
fn leave_takes_back_send_until_the_first_start() {
    let rig = with_rows("older_take_back");
    call(&rig, "init --older-rows send").assert_success();
    call(&rig, "init --older-rows leave").assert_said(0, &["stay unsent"]);
    assert_eq!(published(&rig), "");
}

#[test]
fn only_accept_gap_takes_back_send_for_an_added_table() {
    let rig = with_added_table("older_added");
    call(&rig, "init --older-rows send").assert_success();
    call(&rig, "init --older-rows leave").assert_said(0, &["will still send"]);
    call(&rig, "init --accept-gap public.invoices").assert_said(0, &["will not send"]);
    assert_eq!(published(&rig), "");
}

#[test]
fn a_migration_fails_until_init_has_asked_about_the_rows_of_an_added_table() {
    let rig = with_added_table("older_migration");
    let migration = format!("BEGIN;\n{}\nCOMMIT", call(&rig, "config sql").output);
    let error = rig.database.psql(&migration).unwrap_err().to_string();
    assert!(error.contains("[rows_before_slot] invoices has rows"), "{error}");
    call(&rig, "init --older-rows send").assert_success();
    rig.sql(&migration);
    assert_eq!(published(&rig), "1 2 3");
}
