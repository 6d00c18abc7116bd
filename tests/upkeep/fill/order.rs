//! A fill keeps the order of a key when the application updates outbox rows, and `repair` offers it first.

use walpost_testkit::relay::toml_string;
use walpost_testkit::servers::{PostgresEndpoint, shared_kafka, shared_postgres};

use crate::support::lost_slot::{drop_slot, tracking};
use crate::support::rig::{LIMIT, Rig, eventually};

const CREATED_AT: &str = ", created_at timestamptz DEFAULT now()";
const CONFIGURED: &[(&str, &str)] = &[("table.field.event.timestamp", "created_at")];
const INSERT: &str = "INSERT INTO outbox (aggregatetype, aggregateid, payload) VALUES";

/// Sets up a relay that has published one row and then lost its slot.
fn without_slot(postgres: &PostgresEndpoint, label: &str, columns: &str, router: &[(&str, &str)]) -> Rig {
    let mut rig = Rig::empty_on(postgres, shared_kafka(), label);
    rig.sql(&format!(
        "CREATE TABLE outbox (id serial, aggregatetype text, aggregateid text, payload text, attempts int{columns})"
    ));
    rig.configure(|config| config.stdout().outbox("public.outbox", router));
    rig.init();
    rig.sql(&format!("{INSERT} ('order', 'earlier', 'Earlier')"));
    let relay = rig.start();
    relay.wait_for_output(1, LIMIT).unwrap();
    relay.stop(LIMIT).unwrap().assert_success();
    eventually("the slot to be free", || rig.walsender().is_none());
    drop_slot(&rig);
    rig
}

/// Inserts two events of one key in separate transactions or in one statement, then updates the first.
fn insert_and_update(rig: &Rig, is_one_statement: bool) {
    if is_one_statement {
        rig.sql(&format!("{INSERT} ('order', '7', 'Created'), ('order', '7', 'Cancelled')"));
    } else {
        rig.sql(&format!("{INSERT} ('order', '7', 'Created')"));
        rig.sql(&format!("{INSERT} ('order', '7', 'Cancelled')"));
    }
    rig.sql("UPDATE outbox SET attempts = 1 WHERE payload = 'Created'");
    let counts = "SELECT n_tup_ins || ' ' || n_tup_upd FROM pg_stat_user_tables WHERE relname = 'outbox'";
    eventually("the statistics", || rig.value(counts) == "3 1");
}

#[track_caller]
fn filled(rig: &Rig, options: &[&str]) -> Vec<String> {
    let ended = rig.call(&[&["repair", "--fill", "--yes"], options].concat());
    ended.assert_success();
    let records = ended.records().unwrap();
    records.iter().filter(|record| record.key_text() == "7").map(|record| record.value_text()).collect()
}

#[test]
#[ignore = "slow: extends fill_by_timestamp_column_omits_no_backdated_row"]
fn updated_rows_keep_their_order_or_the_fill_is_refused() {
    let postgres = tracking().start().unwrap();
    let in_order = ["Created", "Cancelled"];
    for is_one_statement in [false, true] {
        let rig = without_slot(postgres.endpoint(), "configured", CREATED_AT, CONFIGURED);
        insert_and_update(&rig, is_one_statement);
        assert_eq!(filled(&rig, &[]), in_order);
    }

    // A crash or a promotion resets the statistics in the same way.
    let rig = without_slot(postgres.endpoint(), "reset", CREATED_AT, CONFIGURED);
    insert_and_update(&rig, false);
    rig.sql("SELECT pg_stat_reset()");
    assert_eq!(filled(&rig, &["--rows-are-kept"]), in_order);

    let rig = without_slot(postgres.endpoint(), "unconfigured", CREATED_AT, &[]);
    insert_and_update(&rig, false);
    rig.sql("ALTER TABLE outbox RENAME created_at TO made");
    rig.call(&["repair", "--fill", "--yes"]).assert_said(4, &["--by COLUMN", "made"]);
    rig.sql("ALTER TABLE outbox RENAME made TO created_at");
    assert_eq!(filled(&rig, &[]), in_order);

    let rig = without_slot(postgres.endpoint(), "undated", "", &[]);
    insert_and_update(&rig, false);
    rig.call(&["repair", "--fill", "--yes"]).assert_said(4, &["--by xmin"]);
    assert_eq!(filled(&rig, &["--by", "xmin"]), ["Cancelled", "Created"]);
}

#[test]
fn offers_fill_first_with_its_requirements_to_role_without_select() {
    let mut rig = without_slot(shared_postgres(), "grant", ", made timestamptz DEFAULT now()", &[]);
    let role = format!("{}_role", rig.database.name());
    rig.sql(&format!(
        "CREATE ROLE {role} LOGIN REPLICATION; GRANT USAGE ON SCHEMA walpost TO {role};
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walpost TO {role}"
    ));
    let url = shared_postgres().url_for(&role, None, rig.database.name());
    rig.configure(|config| config.set("source", "url", &toml_string(&url)));
    let grant = format!("init --grant-to {role}");
    let report = rig.call(&["repair"]);
    let expected = ["repair --fill", &grant, "--by COLUMN", "repair --recreate"];
    report.assert_said(21, &expected);
    assert!(expected.map(|text| report.output.find(text)).is_sorted(), "{}", report.output);
    rig.sql(&format!("GRANT SELECT ON outbox TO {role}"));
    insert_and_update(&rig, false);
    assert_eq!(filled(&rig, &["--by", "made"]), ["Created", "Cancelled"]);
}

#[test]
fn fill_by_timestamp_column_omits_no_backdated_row() {
    let postgres = tracking().start().unwrap();
    // Without a horizon, the commit times select the row.
    for upgrade in ["SELECT", "DROP TABLE walpost.horizon"] {
        let rig = without_slot(postgres.endpoint(), "backdated", CREATED_AT, CONFIGURED);
        insert_and_update(&rig, false);
        rig.sql(&format!("UPDATE outbox SET created_at = '2020-01-01T00:00:00Z' WHERE payload = 'Created'; {upgrade}"));
        rig.call(&["repair", "--fill"]).assert_said(0, &["[fill_older_rows] … 1 row"]);
        assert_eq!(filled(&rig, &[]), ["Created", "Cancelled"]);
    }
}

#[test]
fn reports_commit_order_that_contradicts_timestamps() {
    let postgres = tracking().start().unwrap();
    let rig = without_slot(postgres.endpoint(), "contradiction", CREATED_AT, CONFIGURED);
    rig.sql(&format!("{INSERT} ('order', '7', 'Created')"));
    rig.sql("INSERT INTO outbox VALUES (DEFAULT, 'order', '7', 'Cancelled', 0, now() - interval '1 hour')");
    eventually("the statistics", || {
        rig.value("SELECT n_tup_ins FROM pg_stat_user_tables WHERE relname = 'outbox'") == "3"
    });
    rig.call(&["repair", "--fill"]).assert_said(0, &["[fill_order_differs] … 1 … --by COLUMN"]);
    assert_eq!(filled(&rig, &[]), ["Created", "Cancelled"]);
}
