//! Everyday operator tasks: `init`, `check`, `checkpoint`, and starting and stopping the relay.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, PipeReader, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;
use std::process::{Child, Stdio};

use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::{Ended, Says, toml_string};
use walpost_testkit::servers::{
    Postgres, Signal, Stop, dependent, shared_kafka, shared_postgres, spawn_dependent, wait_until,
};

use crate::support::dlq::{insert_large, wait_for_open};
use crate::support::rig::{LIMIT, Rig, WALPOST, eventually};
use crate::support::wording;

/// Returns the names of all objects that `init` could have created, as one string.
fn created_objects(rig: &Rig) -> String {
    let name = rig.database.name();
    rig.value(&format!(
        "SELECT concat_ws(' ', \
           (SELECT string_agg(nspname, ',' ORDER BY nspname) FROM pg_namespace WHERE nspname !~ '^(pg_|information)'), \
           (SELECT string_agg(relname, ',' ORDER BY relname) FROM pg_class WHERE relkind = 'r' AND relnamespace::regnamespace::text !~ '^(pg_|information)'), \
           (SELECT string_agg(pubname, ',') FROM pg_publication), \
           (SELECT string_agg(slot_name, ',') FROM pg_replication_slots WHERE slot_name = '{name}'))"
    ))
}

/// Returns the tables in the relay's publication.
fn published(rig: &Rig) -> Vec<String> {
    let name = rig.database.name();
    rig.sql(&format!("SELECT tablename FROM pg_publication_tables WHERE pubname = '{name}' ORDER BY 1")).concat()
}

#[track_caller]
fn publish_and_stop(rig: &Rig, from: i64) {
    let relay = rig.start_streaming();
    rig.insert("key", from, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn init_dry_run_prints_sql_and_changes_nothing() {
    let mut rig = Rig::empty("dry");
    rig.add_table("public.outbox", "events", &[]);
    let before = created_objects(&rig);
    let ended = rig.call(&["init", "--with-outbox", "--dry-run"]);
    let statements = ["CREATE TABLE", "CREATE PUBLICATION", "walpost.checkpoint", "pg_create_logical_replication_slot"];
    ended.assert_said(0, &statements);
    ended.assert_said(0, &[wording::INIT_DRY_RUN]);
    assert_eq!(created_objects(&rig), before);
    // Running the printed script by hand has the same effect as `init`.
    rig.sql(&ended.output);
    let ended = rig.call(&["init"]);
    ended.assert_said(0, &[wording::INIT_NOTHING_TO_DO, wording::INIT_FIRST_CHECKPOINT]);
}

#[test]
fn init_prints_summary_and_is_idempotent() {
    let rig = Rig::with_tables("twice", &["public.outbox"]);
    let name = rig.database.name();
    let publication = format!("CREATE PUBLICATION \"{name}\" FOR TABLE \"public\".\"outbox\"");
    let statements = [&publication, "publish = 'insert'", "pg_create_logical_replication_slot"];
    rig.call(&["init", "--dry-run"]).assert_said(0, &statements);
    let first = rig.call(&["init"]);
    first.assert_said(0, &["Creating the slot", "walpost run"]);
    assert!(!first.output.says(wording::INIT_NOTHING_TO_DO), "{}", first.output);
    for sql in ["CREATE", "pg_create_logical_replication_slot"] {
        assert!(!first.output.contains(sql), "only a dry run should print SQL:\n{}", first.output);
    }
    let (objects, checkpoint) = (created_objects(&rig), rig.value("SELECT position FROM walpost.checkpoint"));
    rig.insert("key", 0, 10);
    let second = rig.call(&["init"]);
    second.assert_said(0, &[wording::INIT_NOTHING_TO_DO, wording::INIT_CHECKPOINT_KEPT]);
    assert!(!second.output.contains("CREATE"), "{}", second.output);
    assert_eq!((created_objects(&rig), rig.value("SELECT position FROM walpost.checkpoint")), (objects, checkpoint));
    publish_and_stop(&rig, 10);
}

#[test]
fn init_adds_outbox_while_relay_runs_without_duplicates() {
    let mut rig = Rig::ready("added", &["public.outbox"]);
    let relay = rig.start_streaming();
    rig.add_outbox("public.added", &[]);
    rig.workload().create().unwrap();
    // Operators usually add an outbox while the relay is running.
    let alter = format!("ALTER PUBLICATION \"{}\" ADD TABLE \"public\".\"added\"", rig.database.name());
    rig.call(&["init", "--dry-run"]).assert_said(0, &[&alter]);
    let ended = rig.call(&["init"]);
    ended.assert_said(0, &[wording::INIT_CHECKPOINT_KEPT]);
    assert!(!ended.output.contains("ALTER PUBLICATION"), "only a dry run should print SQL:\n{}", ended.output);
    assert_eq!(published(&rig), ["added", "outbox"]);
    relay.stop(LIMIT).unwrap().assert_success();
    let relay = rig.start_streaming();
    rig.workload().transactions(50).run(LIMIT).unwrap();
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn init_reports_rows_older_than_slot_and_relay_skips_them_on_request() {
    let rig = Rig::with_tables("before", &["public.outbox"]);
    rig.insert("old", 0, 3);
    rig.call(&["init"]).assert_said(4, &["[rows_before_slot] … public.outbox"]);
    rig.call(&["init", "--older-rows", "leave"]).assert_success();
    rig.sql("DELETE FROM outbox");
    publish_and_stop(&rig, 0);
}

#[test]
fn init_creates_and_publishes_outbox_with_quoted_name() {
    let mut rig = Rig::empty("mixed");
    rig.sql(r#"CREATE SCHEMA "Order Desk""#);
    let table = r#""Order Desk"."Out""Box""#;
    let topic = rig.add_table(table, "events", &[]);
    for arguments in [&["init"] as &[_], &["init", "--dry-run"]] {
        let refused = rig.call(arguments);
        refused.assert_said(4, &["error: … [outbox_table_missing]", "walpost init --with-outbox"]);
        assert_eq!(refused.output, "", "a refused plan should not be printed");
        let has_line = |label, text| refused.log.lines().any(|line| line.starts_with(label) && line.contains(text));
        let has_layout = has_line("error: ", "[outbox_table_missing]") && has_line("hint: ", "--with-outbox");
        assert!(has_layout, "expected the error and the hint on separate lines:\n{}", refused.log);
    }
    let grants = format!(r#"GRANT INSERT ON {table} TO its_role; GRANT USAGE ON SCHEMA "Order Desk" TO its_role"#);
    rig.call(&["init", "--with-outbox"]).assert_said(0, &[table, "Creating the slot", &grants]);
    let again = rig.call(&["init", "--with-outbox"]);
    again.assert_success();
    assert!(!again.output.contains("GRANT INSERT"), "{}", again.output);
    let relay = rig.start_streaming();
    rig.sql(&format!(
        "INSERT INTO {table} (aggregatetype, aggregateid, type, payload) VALUES ('order', '7', 'Placed', '{{\"a\": 1}}')"
    ));
    let mut consumer = rig.consumer();
    let records = consumer.read_count(1, LIMIT).unwrap();
    assert_eq!((records[0].topic.as_str(), records[0].key_text().as_str()), (topic.as_str(), "7"));
    assert_eq!(records[0].value_text(), "{\"a\": 1}");
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn works_for_role_with_read_only_default() {
    let mut rig = Rig::with_tables("readonly", &["public.outbox"]);
    let role = format!("{}_role", rig.database.name());
    rig.sql(&format!(
        "CREATE ROLE {role} LOGIN REPLICATION; ALTER ROLE {role} SET default_transaction_read_only = on; \
         ALTER TABLE outbox OWNER TO {role}; GRANT CREATE ON DATABASE {} TO {role}",
        rig.database.name()
    ));
    let url = shared_postgres().url_for(&role, None, rig.database.name());
    rig.configure(|config| {
        config.set("source", "url", &toml_string(&url)).set("sink.kafka", "compression.type", r#""none""#)
    });
    rig.limit_records(5_000);
    rig.call(&["init"]).assert_said(0, &["Creating the slot", "walpost run"]);
    let relay = rig.start_streaming();
    insert_large(&rig, "large", 0, 9_000);
    rig.insert("key", 0, 10);
    wait_for_open(&rig, 1);
    rig.limit_records(1_000_000);
    rig.call(&["dlq", "replay", "--all", "--yes"]).assert_said(0, &[&wording::marked(1)]);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    rig.call(&["repair", "--adopt-slot", "--yes"]).assert_success();
}

#[test]
fn init_reports_exhausted_slots_and_creates_nothing() {
    let postgres = Postgres::builder().setting("max_replication_slots", "2").start().unwrap();
    let rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "noroom", &["public.outbox"]);
    rig.sql(
        "SELECT pg_create_physical_replication_slot('standby'); \
         SELECT pg_create_logical_replication_slot('forgotten', 'pgoutput')",
    );
    let before = created_objects(&rig);
    let patterns = ["[slots_exhausted] … 2", "forgotten … standby", "max_replication_slots"];
    rig.call(&["init"]).assert_said(4, &patterns);
    rig.call(&["check"]).assert_said(5, &patterns);
    assert_eq!(created_objects(&rig), before);
    rig.sql("SELECT pg_drop_replication_slot('forgotten')");
    rig.init();
    rig.call(&["init"]).assert_said(0, &[wording::INIT_NOTHING_TO_DO]);
}

#[test]
fn status_before_init_suggests_init_instead_of_repair() {
    let mut rig = Rig::empty("unprepared");
    rig.add_table("public.outbox", "events", &[]);
    let assert_status = |patterns: &[&str]| {
        let ended = rig.call(&["status"]);
        ended.assert_said(10, patterns);
        assert!(!ended.output.contains("repair") && !ended.output.contains("--fill"), "{}", ended.output);
    };
    assert_status(&["[outbox_table_missing] … public.outbox", "walpost init --with-outbox"]);
    rig.call(&["init", "--dry-run", "--with-outbox"]).assert_success();
    rig.sql(
        "CREATE TABLE outbox (id uuid PRIMARY KEY, aggregatetype text, aggregateid text, type text, payload jsonb)",
    );
    assert_status(&["[publication_missing] … walpost init"]);
    rig.sql(&format!("CREATE PUBLICATION {}", rig.database.name()));
    assert_status(&["[outbox_not_published] … public.outbox", "walpost init"]);
}

#[test]
fn init_reports_missing_schema_and_creates_nothing() {
    let mut rig = Rig::empty("schema");
    rig.add_table(r#""Nowhere".outbox"#, "events", &[]);
    let before = created_objects(&rig);
    rig.call(&["init", "--with-outbox"]).assert_said(4, &["CREATE SCHEMA \"Nowhere\""]);
    assert_eq!(created_objects(&rig), before);
}

/// Makes the relay connect as a new role that has only `LOGIN` and `REPLICATION`, and returns its name.
fn use_minimal_role(rig: &mut Rig) -> String {
    let role = format!("{}_role", rig.database.name());
    rig.sql(&format!("CREATE ROLE {role} LOGIN REPLICATION"));
    let url = rig.database.endpoint().url_for(&role, None, rig.database.name());
    rig.configure(|config| config.set("source", "url", &toml_string(&url)));
    role
}

#[test]
fn runs_with_minimal_privileges() {
    let mut rig = Rig::ready("humble", &["public.outbox"]);
    let role = use_minimal_role(&mut rig);
    rig.call(&["run"]).assert_said(4, &["permission denied", "--grant-to"]);
    rig.call(&["check"])
        .assert_said(5, &["walpost.checkpoint", "walpost.dead_letter", &format!("walpost init --grant-to {role}")]);
    rig.sql(&format!("GRANT USAGE ON SCHEMA walpost TO {role}"));
    rig.sql(&format!("GRANT SELECT, INSERT, UPDATE, DELETE ON walpost.checkpoint, walpost.dead_letter TO {role}"));
    let remedy = format!("walpost init --grant-to {role}");
    rig.call(&["check"]).assert_said(5, &["[schema_incomplete]", &remedy]);
    rig.call(&["init"]).assert_said(0, &[&remedy]);
    rig.sql(&format!("GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA walpost TO {role}"));
    rig.call(&["check"]).assert_said(0, &[wording::CHECK_PASSED]);
    publish_and_stop(&rig, 0);
    rig.call(&["checkpoint", "show"]).assert_success();
}

#[test]
fn init_lists_all_missing_privileges_and_creates_nothing() {
    let mut rig = Rig::with_tables("rights", &["public.outbox"]);
    let role = use_minimal_role(&mut rig);
    rig.sql(&format!("ALTER ROLE {role} NOREPLICATION"));
    let before = created_objects(&rig);
    let replicate = format!("ALTER ROLE \"{role}\" REPLICATION");
    let patterns = [
        "error: … [role_lacks_create]",
        "config sql --grant-to",
        "[role_not_table_owner] … public.outbox",
        "config sql",
        &replicate,
    ];
    let refused = rig.call(&["init"]);
    refused.assert_said(4, &patterns);
    assert_eq!(refused.output, "", "a refused plan should not be printed");
    // The dry run still prints the SQL, so that a privileged role can run it.
    let shown = rig.call(&["init", "--dry-run"]);
    shown.assert_said(4, &patterns);
    assert!(shown.output.contains("CREATE PUBLICATION"), "{}", shown.output);
    assert_eq!(created_objects(&rig), before);
    let name = rig.database.name();
    rig.sql(&format!("{replicate}; GRANT CREATE ON DATABASE {name} TO {role}; ALTER TABLE outbox OWNER TO {role}"));
    rig.init();
    publish_and_stop(&rig, 0);
}

#[test]
fn check_reports_unusable_column_types() {
    let rig = Rig::ready("types", &["public.outbox"]);
    rig.sql("CREATE DOMAIN label AS text; ALTER TABLE outbox ALTER type TYPE label, ALTER aggregateid TYPE label");
    rig.call(&["check"]).assert_said(0, &[wording::CHECK_PASSED]);
    rig.sql("ALTER TABLE outbox ALTER aggregatetype TYPE numeric USING 1");
    rig.call(&["check"]).assert_said(5, &["aggregatetype", "1700", "[column_type_unusable]"]);
}

#[test]
fn schema_mismatch_exits_with_4_at_startup_and_7_while_streaming() {
    let mut rig = Rig::ready("misfit", &["public.outbox"]);
    rig.stop_at_bad_rows();
    rig.add_table("public.second", "second", &[("table.fields.additional.placement", "kind:header,n:partition")]);
    rig.sql("CREATE TABLE second (id int, aggregatetype text, aggregateid text, payload text, n numeric)");
    rig.call(&["init"]).assert_said(4, &[r#"column "kind""#, r#"column "n""#]);
    rig.sql(&format!("ALTER PUBLICATION {} ADD TABLE second", rig.database.name()));
    let patterns = [
        "[column_missing] … \"kind\" … table.fields.additional.placement",
        r#"[column_type_unusable] … "n" … public.second"#,
        "public.second",
        "[outbox_unroutable] … 2",
    ];
    rig.call(&["run"]).assert_said(4, &patterns);
    rig.sql("ALTER TABLE second ADD kind text, ALTER n TYPE int USING 1");
    let relay = rig.start_streaming();
    rig.sql("ALTER TABLE second DROP kind");
    rig.sql("INSERT INTO second VALUES (1, 'a', 'k', 'p', 1)");
    relay.wait(LIMIT).unwrap().assert_said(7, &[r#"column "kind""#, "id 1"]);
}

#[test]
fn check_suggests_similar_slot_and_publication_names() {
    let mut rig = Rig::ready("nearby", &["public.outbox"]);
    let name = rig.database.name().to_owned();
    let typed = format!("{name}s");
    rig.call(&["checkpoint", "forget"]).assert_success();
    rig.configure(|config| {
        config.set("source", "slot", &toml_string(&typed)).set("source", "publication", &toml_string(&typed))
    });
    let meant = |key: &str| format!("\"{name}\" … source.{key} … walpost init");
    rig.call(&["check"]).assert_said(5, &[&meant("slot"), &meant("publication")]);
}

#[test]
fn check_reports_all_findings_by_severity() {
    let mut rig = Rig::with_tables("faults", &["public.outbox"]);
    let name = rig.database.name().to_owned();
    rig.sql(&format!("CREATE PUBLICATION {name} FOR TABLE outbox WITH (publish = 'update, delete')"));
    rig.sql("ALTER TABLE outbox DROP COLUMN aggregateid; CREATE VIEW shown AS SELECT 1 AS id");
    let role = use_minimal_role(&mut rig);
    rig.sql(&format!("ALTER ROLE {role} NOREPLICATION"));
    rig.add_table("public.absent", "absent", &[]);
    rig.add_table("public.shown", "shown", &[]);
    rig.configure(|config| config.set("sink.kafka", "bootstrap.servers", r#""127.0.0.1:1""#));
    let before = created_objects(&rig);
    let ended = rig.call(&["check"]);
    let repair = format!("ALTER PUBLICATION \"{name}\" SET (publish = 'insert, update, delete')");
    let replicate = format!("ALTER ROLE \"{role}\" REPLICATION");
    let patterns = ["public.absent", "public.shown", "aggregateid", &repair, &replicate, "127.0.0.1:1", "check failed"];
    ended.assert_said(5, &patterns);
    let severities: Vec<&str> = ended
        .output
        .lines()
        .filter_map(|line| line.split_once(": "))
        .map(|(label, _)| label)
        .filter(|label| !["cause", "hint", "check failed"].contains(label))
        .collect();
    let rank = |severity: &&str| ["error", "warning", "note"].iter().position(|known| known == severity);
    assert!(severities.is_sorted_by_key(rank), "{}", ended.output);
    assert_eq!(created_objects(&rig), before);
}

#[test]
fn check_tests_kafka_when_postgres_is_unreachable() {
    let mut rig = Rig::ready("unasked", &["public.outbox"]);
    rig.connect_to_port(1);
    rig.configure(|config| config.set("sink.kafka", "bootstrap.servers", r#""127.0.0.1:1""#));
    rig.call(&["check"])
        .assert_said(5, &["[postgres_unreachable] … source.url … refused", "[kafka_unreachable] … bootstrap.servers"]);
}

/// Switches the relay to this checkpoint store.
fn use_store(rig: &mut Rig, store: &str) {
    let path = toml_string(&rig.walpost.folder().join("checkpoint").display().to_string());
    rig.configure(|config| match store {
        "file" => config.set("checkpoint", "store", r#""file""#).set("checkpoint", "path", &path),
        other => config.unset("checkpoint", "path").set("checkpoint", "store", &toml_string(other)),
    });
}

/// Returns the position that `checkpoint show` prints.
#[track_caller]
fn shown(rig: &Rig) -> String {
    let ended = rig.call(&["checkpoint", "show"]);
    ended.assert_success();
    let line = ended.output.lines().find_map(|line| line.strip_prefix("checkpoint: ")).unwrap();
    line.split(' ').next().unwrap().to_owned()
}

#[test]
fn relay_resumes_after_checkpoint_is_copied_between_stores() {
    let mut rig = Rig::ready("copied", &["public.outbox"]);
    publish_and_stop(&rig, 0);
    let position = shown(&rig);
    let year = rig.value("SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY')");
    rig.call(&["checkpoint", "show"]).assert_said(0, &[&format!(" {year}-"), "Z (", "1970)"]);
    let file = format!("file:{}", rig.walpost.folder().join("checkpoint").display());
    rig.call(&["checkpoint", "copy", "--to", &file]).assert_said(0, &[&position, wording::CHECKPOINT_COPIED]);
    use_store(&mut rig, "file");
    assert_eq!(shown(&rig), position);
    rig.insert("key", 10, 10);
    publish_and_stop(&rig, 20);
    let position = shown(&rig);
    rig.call(&["checkpoint", "copy", "--to", "postgres"]).assert_said(0, &[&position]);
    use_store(&mut rig, "postgres");
    assert_eq!(shown(&rig), position);
    publish_and_stop(&rig, 30);
}

#[test]
fn relay_resumes_with_slot_store() {
    let mut rig = Rig::with_tables("slotonly", &["public.outbox"]);
    use_store(&mut rig, "slot");
    rig.init();
    assert_eq!(rig.value("SELECT to_regclass('walpost.checkpoint') IS NULL"), "t");
    publish_and_stop(&rig, 0);
    rig.insert("key", 10, 10);
    publish_and_stop(&rig, 20);
    rig.call(&["checkpoint", "show"]).assert_said(0, &[&rig.confirmed_lsn()]);
    for refused in [rig.call(&["checkpoint", "forget"]), rig.adopt_slot()] {
        refused.assert_said(3, &["[checkpoint_store_is_slot]", "postgres … file"]);
    }
}

#[test]
fn running_relay_is_fenced_by_another_claim_and_resumes() {
    let rig = Rig::ready("fenced", &["public.outbox"]);
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    rig.sql("UPDATE walpost.checkpoint SET epoch = epoch + 1");
    rig.insert("key", 10, 10);
    relay.wait_for_log("[checkpoint_fenced]", LIMIT).unwrap();
    // The fenced stream has delivered those rows. A stop is clean only after the next stream has checkpointed them.
    let end = rig.value("SELECT pg_current_wal_flush_lsn()");
    rig.insert("key", 20, 1);
    eventually("a new checkpoint", || rig.value(&format!("SELECT position > '{end}' FROM walpost.checkpoint")) == "t");
    rig.assert_delivered(Repeats::Allowed);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn checkpoint_commands_report_missing_slot_and_checkpoint() {
    let rig = Rig::with_tables("shown", &["public.outbox"]);
    rig.call(&["checkpoint", "show"]).assert_said(0, &["checkpoint: none", "[slot_missing]", "walpost init"]);
    rig.init();
    let name = rig.database.name();
    rig.call(&["checkpoint", "show"]).assert_said(0, &["checkpoint: ", name, &rig.confirmed_lsn()]);
    rig.call(&["checkpoint", "forget"]).assert_said(0, &[wording::CHECKPOINT_FORGOTTEN]);
    rig.call(&["checkpoint", "forget"]).assert_said(0, &[wording::CHECKPOINT_WAS_ABSENT]);
    rig.call(&["checkpoint", "show"]).assert_said(0, &["checkpoint: none", "[starting_without_checkpoint]"]);
    rig.call(&["checkpoint", "copy", "--to", "postgres"]).assert_said(11, &["[checkpoint_empty]"]);
    rig.sql(&format!("SELECT pg_drop_replication_slot('{name}')"));
    rig.adopt_slot().assert_said(4, &["[slot_missing]"]);
    rig.call(&["checkpoint", "show"]).assert_said(0, &[&format!("[slot_missing] … {name}"), "walpost init"]);
}

#[test]
fn creating_relay_needs_no_init_and_creates_no_outbox() {
    let mut rig = Rig::with_tables("create", &["public.outbox"]);
    rig.configure(|config| config.set("source", "create", "true"));
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
    publish_and_stop(&rig, 10);
    rig.add_table("public.absent", "absent", &[]);
    rig.call(&["run"]).assert_said(4, &["public.absent", "[outbox_table_missing]"]);
}

#[test]
fn creating_relay_waits_for_unreachable_server() {
    let mut postgres = Postgres::start().unwrap();
    let mut rig = Rig::with_tables_on(postgres.endpoint(), shared_kafka(), "away", &["public.outbox"]);
    rig.configure(|config| config.set("source", "create", "true"));
    postgres.stop(Stop::Fast, LIMIT).unwrap();
    let relay = rig.start();
    relay.wait_for_log("[reconnecting]", LIMIT).unwrap();
    postgres.start_again().unwrap();
    eventually("the relay to stream", || rig.walsender().is_some());
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn run_until_publishes_all_earlier_rows() {
    let rig = Rig::ready("until", &["public.outbox"]);
    rig.workload().transactions(50).run(LIMIT).unwrap();
    let here = rig.value("SELECT pg_current_wal_flush_lsn()");
    rig.call(&["run", "--until", &here]).assert_success();
    rig.assert_delivered(Repeats::Forbidden);
    // A second run has nothing to publish and also succeeds.
    rig.call(&["run", "--until", &here]).assert_success();
    rig.call(&["run", "--until", "nowhere"]).assert_said(2, &["nowhere"]);
}

#[test]
fn sigint_stops_relay_cleanly() {
    let rig = Rig::ready("interrupted", &["public.outbox"]);
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    relay.signal(Signal::Interrupt).unwrap();
    let ended: Ended = relay.wait(LIMIT).unwrap();
    ended.assert_said(0, &["SIGINT", "stopped"]);
}

#[test]
fn sighup_stops_relay_cleanly_unless_ignored() {
    let mut rig = Rig::ready("hungup", &["public.outbox"]);
    let relay = rig.start_streaming();
    rig.insert("key", 0, 10);
    rig.assert_delivered(Repeats::Forbidden);
    // The shell and the kernel may both send one.
    relay.signal(Signal::Hangup).unwrap();
    let _ = relay.signal(Signal::Hangup);
    relay.wait(LIMIT).unwrap().assert_said(0, &["SIGHUP", "stopped"]);

    let wrapper = rig.walpost.folder().join("nohup");
    fs::write(&wrapper, format!("#!/bin/sh\ntrap '' HUP\nexec {} \"$@\"\n", *WALPOST)).unwrap();
    fs::set_permissions(&wrapper, PermissionsExt::from_mode(0o755)).unwrap();
    rig.walpost.set_program(&wrapper);
    let relay = rig.start_streaming();
    relay.signal(Signal::Hangup).unwrap();
    rig.insert("key", 10, 10);
    rig.assert_delivered(Repeats::Forbidden);
    let ended = relay.stop(LIMIT).unwrap();
    ended.assert_said(0, &["SIGTERM"]);
    assert!(!ended.log.contains("SIGHUP"), "{}", ended.log);
}

/// A command whose standard output the test controls. It is killed when dropped.
struct Redirected {
    child: Child,
    log: PathBuf,
}

impl Redirected {
    fn start(rig: &Rig, arguments: &[&str], output: impl Into<Stdio>) -> Self {
        let log = rig.walpost.folder().join("log");
        let mut command = dependent(&*WALPOST);
        command.args(arguments).arg("-c").arg(rig.walpost.folder().join("walpost.toml"));
        // Log to a file, because nothing would drain a pipe while the test waits for the exit.
        command.stdout(output).stderr(File::create(&log).unwrap());
        Self { child: spawn_dependent(command).unwrap(), log }
    }

    /// Waits for the command to exit, and returns its exit code and log.
    #[track_caller]
    fn wait(mut self) -> (Option<i32>, String) {
        let mut status = None;
        let ended = wait_until("the command to exit", LIMIT, || {
            status = self.child.try_wait().unwrap();
            status.is_some()
        });
        let log = fs::read_to_string(&self.log).unwrap();
        assert!(ended.is_ok(), "the command did not exit:\n{log}");
        (status.and_then(|status| status.code()), log)
    }
}

impl Drop for Redirected {
    fn drop(&mut self) {
        // The process may have exited already.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// Returns once writes fail. A process that another test is starting holds a copy of the read end until it calls exec.
fn close_pipe(reader: PipeReader) {
    let mut writer = File::options().write(true).open(format!("/proc/self/fd/{}", reader.as_raw_fd())).unwrap();
    drop(reader);
    while writer.write_all(b"\n").is_ok() {}
}

#[test]
fn closed_stdout_exits_with_8_and_next_run_publishes_unread_rows() {
    let mut rig = Rig::ready("unread", &["public.outbox"]);
    rig.use_stdout();
    let (reader, writer) = std::io::pipe().unwrap();
    let relay = Redirected::start(&rig, &["run"], writer);
    rig.insert("key", 0, 1);
    let mut reader = BufReader::new(reader);
    reader.read_line(&mut String::new()).unwrap();
    close_pipe(reader.into_inner());
    rig.insert("key", 1, 1);
    let (code, log) = relay.wait();
    assert_eq!(code, Some(8), "{log}");
    assert!(log.contains("[output_"), "{log}");
    let relay = rig.start_streaming();
    let records = relay.wait_for_output(1, LIMIT).unwrap();
    assert!(records.iter().any(|record| record.value_text().contains("\"seq\": 1")), "{records:?}");
    relay.stop(LIMIT).unwrap().assert_success();
}

#[test]
fn closed_stdout_does_not_interrupt_commands() {
    let rig = Rig::with_tables("closed", &["public.outbox"]);
    for arguments in [
        &["init", "--dry-run"] as &[_],
        &["init"],
        &["check"],
        &["checkpoint", "show"],
        &["repair", "--adopt-slot", "--yes"],
    ] {
        let (reader, writer) = std::io::pipe().unwrap();
        drop(reader);
        let (code, log) = Redirected::start(&rig, arguments, writer).wait();
        assert_eq!((code, log.contains("panicked")), (Some(0), false), "{arguments:?}: {log}");
    }
    publish_and_stop(&rig, 0);
}
