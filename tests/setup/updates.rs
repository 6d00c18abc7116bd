//! WAL mode publishes no value that was never committed.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::Says as _;

use super::{COLUMNS, assert_untouched, printing};
use crate::support::events::{call, generate_config};
use crate::support::rig::{Rig, WALPOST, eventually};

const UPDATED: &str = "[outbox_updated]";
const INSERT: &str = "INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('order', 'new', 'E', '1')";
const COMPLETE: &str = "UPDATE outbox SET payload = '2' WHERE aggregateid = 'new'";
const TRIGGERS: &str = "SELECT count(*) FROM pg_trigger WHERE tgname = 'walpost_updated' AND tgparentid = 0";

fn is_refused(rig: &Rig, statements: &str) -> bool {
    match rig.database.psql(&format!("BEGIN; {statements}; ROLLBACK")) {
        Ok(_) => false,
        Err(error) if error.to_string().contains(UPDATED) => true,
        Err(error) => panic!("{error}"),
    }
}

#[test]
fn only_a_change_of_a_published_value_in_the_inserting_transaction_fails() {
    const CORRECT: &str = "UPDATE outbox SET payload = to_jsonb(random()) WHERE aggregateid = 'old'";
    for command in ["init --with-outbox", "init --with-outbox --partitioned"] {
        let rig = printing("update_cases");
        call(&rig, command).assert_success();
        rig.sql(&INSERT.replace("'new'", "'old'"));
        for (statements, expected) in [
            (format!("{INSERT}; {COMPLETE}"), true),
            (format!("SAVEPOINT a; {INSERT}; RELEASE a; SAVEPOINT b; {COMPLETE}"), true),
            (format!("{CORRECT}; {INSERT}; {COMPLETE}"), true),
            (format!("{INSERT}; UPDATE outbox SET payload = payload; {COMPLETE}"), true),
            (format!("{INSERT}; UPDATE outbox SET payload = ' 1 ', type = 'Unpublished'"), false),
            (format!("{CORRECT}; {INSERT}; {CORRECT}; {CORRECT}"), false),
            (format!("ALTER TABLE outbox ALTER type TYPE varchar(100); {CORRECT}; {CORRECT}"), false),
            (
                format!(
                    "ALTER TABLE outbox RENAME payload TO body; {}; UPDATE outbox SET body = '2'",
                    INSERT.replace("payload", "body")
                ),
                false,
            ),
        ] {
            assert_eq!(is_refused(&rig, &statements), expected, "{command}: {statements}");
        }
        let copy = "INSERT INTO outbox (aggregatetype, aggregateid, type) SELECT 'order', 'old', 'E' FROM generate_series(1, 2000)";
        rig.sql(copy);
        assert!(!is_refused(&rig, &format!("{CORRECT}; {CORRECT}")));
        call(&rig, "init").assert_said(0, &["already set up"]);
        call(&rig, "remove --accept-loss --yes").assert_success();
        assert_eq!(rig.value(TRIGGERS), "0");
    }
}

#[test]
fn check_reports_a_trigger_that_no_longer_protects_the_table() {
    let mut rig = printing("update_stale");
    call(&rig, "init --with-outbox").assert_success();
    rig.sql("ALTER TABLE outbox DISABLE TRIGGER walpost_updated");
    call(&rig, "check").assert_said(0, &[&format!("{UPDATED} … no longer fits")]);
    rig.init();
    assert!(!call(&rig, "check").output.says(UPDATED));
    rig.sql("ALTER TABLE outbox RENAME payload TO body");
    rig.configure(|config| config.outbox_key("payload_column", "'body'"));
    call(&rig, "check").assert_said(0, &[&format!("{UPDATED} … no longer fits")]);
    rig.init();
    assert!(!call(&rig, "check").output.says(UPDATED));
}

#[test]
fn both_migrations_add_the_trigger_to_a_new_table() {
    for form in [&[][..], &["--short"][..]] {
        let shop = Ordinary::before_migration(&*WALPOST, Mode::Wal).unwrap();
        let sql =
            shop.call(&[&["config", "sql", "--with-outbox", "--grant-to", "walpost"], form].concat()).unwrap().output;
        shop.sql(Role::Owner, &format!("BEGIN;\n{sql}\nCOMMIT")).unwrap();
        let error = shop.sql(Role::Owner, &format!("BEGIN; {INSERT}; {COMPLETE}")).unwrap_err().to_string();
        assert!(error.contains(UPDATED), "{form:?}: {error}");
    }
}

#[test]
fn an_existing_table_gets_it_only_on_request_and_is_asked_if_it_shows_updates() {
    const EVENT: &str = "INSERT INTO outbox VALUES (0, 'order', 'new', '1')";
    let mut rig = printing("update_existing");
    rig.sql(&format!(
        "CREATE TABLE outbox ({COLUMNS}); INSERT INTO outbox SELECT generate_series(1, 20), 'order', 'old';
         UPDATE outbox SET payload = '1'"
    ));
    eventually("the statistics", || rig.value("SELECT pg_stat_get_tuples_updated('outbox'::regclass)") == "20");
    call(&rig, "init").assert_said(4, &[UPDATED, "updates_before_commit"]);
    assert_untouched(&rig);
    assert!(generate_config(&rig.database.url()).0.contains("DECIDE updates"));

    for (decision, expected) in [("allow", false), ("refuse", true), ("allow", false)] {
        rig.configure(|config| config.outbox_key("updates_before_commit", &format!("'{decision}'")));
        if expected {
            call(&rig, "check").assert_said(0, &[&format!("{UPDATED} … lacks the trigger")]);
        }
        rig.init();
        assert_eq!(is_refused(&rig, &format!("{EVENT}; {COMPLETE}")), expected, "{decision}");
        assert_eq!(call(&rig, "check").output.says(UPDATED), !expected, "{decision}");
    }
}
