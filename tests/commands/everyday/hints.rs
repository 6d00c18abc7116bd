//! The hint of each finding about the set-up or privileges can be pasted, and makes the finding go away.

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};

use super::{call, prepare, shell};
use crate::support::rig::{Rig, eventually};

/// A command, the code that it reports, and the SQL that stages it.
type Staged = (&'static str, &'static str, &'static str);

const UNPUBLISH: &str =
    "SELECT pg_drop_replication_slot('walpost'); DELETE FROM walpost.checkpoint; DROP PUBLICATION walpost;
     DELETE FROM outbox";

const EMPTY_DATABASE: &str = "SELECT pg_drop_replication_slot('walpost'); DROP PUBLICATION walpost;
                              DROP TABLE outbox; DROP SCHEMA walpost CASCADE";

const IN_BOTH_MODES: &[Staged] = &[
    ("check", "function_denied", "REVOKE ALL ON FUNCTION pg_blocking_pids FROM PUBLIC"),
    ("check", "schema_incomplete", "DROP TABLE walpost.history"),
    ("check", "schema_incomplete", "REVOKE ALL ON walpost.publisher FROM walpost"),
    ("check", "outbox_table_missing", "DROP TABLE outbox"),
];

const IN_WAL_MODE: &[Staged] = &[
    ("check", "wal_retention_unlimited", "SELECT"),
    ("check", "fsync_off", "ALTER SYSTEM SET fsync = off; SELECT pg_reload_conf()"),
    ("check", "role_lacks_replication", "ALTER ROLE walpost NOREPLICATION"),
    ("check", "function_denied", "REVOKE ALL ON FUNCTION pg_control_system FROM PUBLIC"),
    ("check", "checkpoint_table_denied", "REVOKE ALL ON walpost.checkpoint FROM walpost"),
    ("check", "dlq_table_missing", "DROP TABLE walpost.dead_letter"),
    ("check", "dlq_table_denied", "REVOKE ALL ON walpost.dead_letter FROM walpost"),
    ("check", "checkpoint_table_denied", "REVOKE ALL ON SCHEMA walpost FROM walpost, PUBLIC"),
    ("explain --key 1", "outbox_select_denied", "REVOKE ALL ON outbox FROM walpost"),
    ("explain --key 1", "outbox_select_denied", "ALTER TABLE outbox ENABLE ROW LEVEL SECURITY"),
    ("prune --older-than 1d --yes", "outbox_delete_denied", "SELECT"),
    ("check", "publication_extra_operations", "ALTER PUBLICATION walpost SET (publish = 'insert, update')"),
    ("check", "publication_without_inserts", "ALTER PUBLICATION walpost SET (publish = '')"),
    ("check", "outbox_rule_replaces_inserts", "CREATE RULE \"order\" AS ON INSERT TO outbox DO INSTEAD NOTHING"),
    ("check", "outbox_unlogged", "ALTER PUBLICATION walpost DROP TABLE outbox; ALTER TABLE outbox SET UNLOGGED"),
    ("check", "outbox_not_published", "SELECT"),
    ("check", "checkpoint_table_missing", "DROP TABLE walpost.checkpoint"),
    (
        "check",
        "not_initialized",
        "SELECT pg_drop_replication_slot('walpost'); DELETE FROM walpost.checkpoint; GRANT ALL ON walpost.checkpoint \
         TO walpost; DELETE FROM outbox",
    ),
    ("check", "publication_missing", UNPUBLISH),
    ("init", "role_lacks_create", UNPUBLISH),
    ("init", "role_not_table_owner", UNPUBLISH),
    ("init --with-outbox", "role_lacks_create", EMPTY_DATABASE),
];

const IN_POLL_MODE: &[Staged] = &[
    ("check", "poll_not_set_up", "DROP INDEX outbox_walpost_ready"),
    ("check", "outbox_update_denied", "REVOKE ALL ON outbox FROM walpost"),
    ("check", "outbox_update_denied", "ALTER TABLE outbox ENABLE ROW LEVEL SECURITY"),
    ("check", "lease_table_denied", "REVOKE ALL ON walpost.lease FROM walpost"),
    ("check", "poll_table_unlogged", "ALTER TABLE outbox SET UNLOGGED"),
    ("check", "poll_sequence_cached", "ALTER SEQUENCE outbox_walpost_id_seq CACHE 20"),
    ("check", "poll_id_order", "ALTER SEQUENCE outbox_walpost_id_seq CYCLE"),
    ("check", "poll_slot_unused", "SELECT pg_create_logical_replication_slot('walpost', 'pgoutput')"),
    (
        "check",
        "poll_replica_identity",
        "ALTER TABLE outbox REPLICA IDENTITY NOTHING; CREATE PUBLICATION copy FOR TABLE outbox",
    ),
];

/// Returns the first command or statement that follows a code, and on a second line one that must run separately.
fn hint_of(shop: &Ordinary, command: &str, code: &str) -> Option<String> {
    let ended = call(shop, command);
    let report = ended.output + &ended.log;
    let (_, finding) = report.split_once(&format!("[{code}]"))?;
    let pasted = r"(?m)(?:(?:run|from|with|up to): |(?=kafka-topics))(.*?)(?:[;,] [a-z]+ |\. [A-Z]| \(with|$)";
    let finding = finding.split(": [").next().unwrap();
    let mut hint = fancy_regex::Regex::new(pasted).unwrap().captures(finding).unwrap().expect(&report)[1].to_owned();
    if let Some((_, rest)) = finding.split_once("then separately run: ") {
        hint = format!("{hint}\n{}", rest.lines().next().unwrap());
    }
    Some(hint)
}

/// Pastes the hint of a finding into an administrator's shell or psql.
fn paste_hint(shop: &Ordinary, command: &str, code: &str) {
    let hint = hint_of(shop, command, code).unwrap_or_else(|| panic!("no {code} in {:?}", call(shop, command)));
    println!("{code}: {hint}");
    let mut shell = shell(shop);
    if hint.starts_with(char::is_uppercase) {
        // Like most clients, `psql -c` runs all statements of its argument in one transaction.
        for statements in hint.lines() {
            shell.run(&format!("psql $ADMIN_URL -c '{}'", statements.replace('\'', "'\\''")));
        }
        return;
    }
    shell.add_kafka_scripts();
    let printed = shell.run(&format!("WALPOST_SOURCE__URL=$ADMIN_URL {hint}"));
    if hint.contains("config sql") {
        shop.sql(Role::Owner, &printed.output).unwrap();
    }
}

/// Runs the hint of a finding, and requires the finding to go away.
pub(super) fn follow_hint(shop: &Ordinary, command: &str, code: &str) {
    paste_hint(shop, command, code);
    eventually(&format!("{code} to go away"), || hint_of(shop, command, code).is_none());
}

fn follow_all(shop: &Ordinary, findings: &[Staged]) {
    shop.insert(ROUTE, "1", "1").unwrap();
    call(shop, "run --drain").assert_success();
    for (command, code, sql) in findings.iter().chain(IN_BOTH_MODES) {
        shop.sql(Role::Administrator, sql).unwrap();
        follow_hint(shop, command, code);
    }
}

#[test]
fn hints_of_wal_mode_work() {
    follow_all(&prepare(Mode::Wal), IN_WAL_MODE);
}

#[test]
fn hints_of_poll_mode_work() {
    follow_all(&prepare(Mode::Poll), IN_POLL_MODE);
}

#[test]
fn the_first_hint_on_an_empty_database_solves_every_error() {
    let shop = prepare(Mode::Wal);
    shop.sql(Role::Administrator, EMPTY_DATABASE).unwrap();
    let report = call(&shop, "check").output;
    let (_, first_error) = report.split_once("error: [").unwrap();
    let (code, _) = first_error.split_once(']').unwrap();
    paste_hint(&shop, "check", code);
    shop.call_as(Role::Administrator, &["check"]).unwrap().assert_success();
}

#[test]
fn suggested_commands_name_the_callers_file() {
    let rig = Rig::ready("own_file", &["public.outbox"]);
    rig.insert("key", 0, 1);
    rig.catch_up();
    rig.drop_slot();
    let folder = rig.walpost.folder();
    std::fs::copy(folder.join("walpost.toml"), folder.join("b.toml")).unwrap();
    for command in ["repair", "status", "check", "wait --timeout 1s", "checkpoint show", "run"] {
        let mut walpost = std::process::Command::new(rig.walpost.program());
        let ended = walpost.args(command.split(' ')).args(["-c", "b.toml"]).current_dir(folder).output().unwrap();
        let text = String::from_utf8([ended.stdout, ended.stderr].concat()).unwrap();
        let suggested = Vec::from_iter(text.split("walpost repair").skip(1));
        assert!(!suggested.is_empty(), "{command}: {text}");
        for rest in suggested {
            let arguments = rest.split([',', ';', '\n']).next().unwrap();
            assert!(arguments.contains(" -c b.toml"), "{command}: {text}");
        }
    }
}
