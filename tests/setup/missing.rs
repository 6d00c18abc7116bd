//! What `check`, `init` and `config new` say about objects that are missing or no longer fit.

use walpost_testkit::relay::Says as _;

use super::{COLUMNS, printing};
use crate::support::rig::Rig;

/// Returns the errors of `check`, which must fail.
#[track_caller]
fn errors(rig: &Rig) -> Vec<String> {
    let ended = rig.call(&["check"]);
    ended.assert_said(5, &[]);
    assert!(!ended.output.contains("[support_table_missing]"), "{}", ended.output);
    ended.output.lines().filter(|line| line.starts_with("error: ")).map(str::to_owned).collect()
}

#[track_caller]
fn assert_one_error(rig: &Rig, pattern: &str) {
    let errors = errors(rig);
    assert!(errors.len() == 1 && errors[0].says(pattern), "{errors:#?}");
}

#[test]
fn check_before_init_has_one_error() {
    let mut rig = printing("before");
    assert_one_error(&rig, "[outbox_table_missing] … the publication, the slot, the relay's tables");
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}, PRIMARY KEY (id))"));
    assert_one_error(&rig, "[publication_missing] … the slot, the relay's tables");
    rig.configure(|config| config.set("source", "mode", "'poll'").outbox_key("layout", "'debezium'"));
    assert_one_error(&rig, "[poll_not_set_up]");
    rig.sql("DROP TABLE outbox");
    assert_one_error(&rig, "[outbox_table_missing]");

    let mut rig = Rig::with_tables("before", &["public.outbox"]);
    rig.keep_all_in_kafka();
    assert_one_error(&rig, "[publication_missing]");
}

#[test]
fn check_before_init_keeps_the_errors_that_init_would_not_solve() {
    let rig = printing("unfit");
    rig.sql("CREATE TABLE outbox (id int, aggregatetype text, payload text)");
    let errors = errors(&rig).join("\n");
    assert!(errors.says("[column_missing] … aggregateid") && errors.says("[publication_missing]"), "{errors}");
}

#[test]
fn init_names_the_columns_that_it_adds() {
    let mut rig = printing("columns");
    rig.configure(|config| config.set("source", "mode", "'poll'").outbox_key("layout", "'debezium'"));
    rig.sql(&format!("CREATE TABLE outbox ({COLUMNS}, PRIMARY KEY (id))"));
    let columns = r#""status", "attempt_count", "next_attempt_at", "last_error", "sent_at""#;
    rig.call(&["init"]).assert_said(0, &[&format!("public.outbox … {columns}")]);
}

#[test]
fn config_new_offers_poll_mode_to_a_role_without_replication() {
    let rig = printing("offer");
    let role = rig.database.name();
    rig.sql(&format!("CREATE ROLE {role} LOGIN"));
    let url = rig.database.endpoint().url_for(role, None, role);
    let notes = |options: &[&str]| {
        let mut command = std::process::Command::new(rig.walpost.program());
        let output = command.args(["config", "new", "--url", &url, "--sink", "stdout"]).args(options).output().unwrap();
        assert!(output.status.success(), "{output:?}");
        String::from_utf8(output.stderr).unwrap()
    };
    assert!(notes(&[]).says("[role_lacks_replication] … --poll"));
    assert!(!notes(&["--poll"]).contains("[role_lacks_replication]"));
    rig.sql(&format!("ALTER ROLE {role} REPLICATION"));
    assert!(!notes(&[]).contains("--poll"));
}

#[test]
fn check_warns_exactly_when_a_change_has_broken_enqueue() {
    let mut rig = printing("enqueue");
    rig.call(&["init", "--with-outbox", "--with-enqueue"]).assert_success();
    rig.sql("CREATE EXTENSION citext; CREATE DOMAIN required AS int NOT NULL");
    let call = "BEGIN; SELECT walpost.enqueue('order', '1', 'T', '7'); ROLLBACK";
    for (change, is_broken) in [
        ("ALTER aggregateid TYPE text, ALTER payload TYPE json, ADD tenant int", false),
        ("ALTER aggregateid TYPE bigint USING 1", true),
        ("ALTER aggregateid TYPE uuid USING NULL", true),
        ("ALTER aggregateid TYPE bigint USING 1", true),
        ("ALTER aggregateid TYPE integer, ALTER payload TYPE text", false),
        ("ALTER type TYPE citext", false),
        ("ALTER payload TYPE xml USING NULL", true),
        ("ALTER payload TYPE bytea USING NULL", true),
        ("ALTER payload TYPE jsonb USING NULL", true),
    ] {
        rig.sql(&format!("ALTER TABLE outbox {change}"));
        assert_eq!(rig.database.psql(call).is_err(), is_broken, "{change}");
        let output = rig.call(&["check"]).output;
        assert_eq!(output.contains("[enqueue_broken]"), is_broken, "{change}: {output}");
        rig.call(&["init", "--with-enqueue"]).assert_success();
    }
    assert!(!rig.call(&["check"]).output.contains("[enqueue_broken]"));
    for (change, cause) in [
        ("ADD region required", "region"),
        ("ALTER tenant SET NOT NULL", "tenant"),
        ("RENAME type TO kind", "\"type\" is gone"),
    ] {
        rig.sql(&format!("ALTER TABLE outbox {change}"));
        assert!(rig.database.psql(call).is_err(), "{change}");
        assert!(rig.call(&["check"]).output.says(&format!("[enqueue_broken] … {cause}")), "{change}");
    }
    rig.sql("ALTER TABLE outbox RENAME TO events");
    rig.walpost.set_variable("WALPOST_OUTBOX__TABLE", "public.events");
    assert!(rig.call(&["check"]).output.says("[enqueue_broken] … renamed"));
}
