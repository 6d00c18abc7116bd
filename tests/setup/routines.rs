//! A team's routines have the same result after each of the three set-ups, in both modes.

use std::process::Command;

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::{Ended, Says as _, toml_string};
use walpost_testkit::servers::Stop;

use super::short_migration::{DOWN, MODES, UP, assert_published, call, empty, migrate, write};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, eventually};
use crate::support::shell::section;

pub(super) const LONG: [&str; 5] = ["config", "sql", "--with-outbox", "--grant-to", "walpost"];
const ALREADY: &str = "already set up";

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SetUp {
    Init,
    Short,
    Long,
}

fn for_each_set_up(routine: fn(Ordinary, SetUp, Mode)) {
    for set_up in [SetUp::Init, SetUp::Short, SetUp::Long] {
        for mode in MODES {
            eprintln!("{set_up:?} in {mode:?} mode");
            routine(empty(mode), set_up, mode);
        }
    }
}

/// Takes the step after which the application can write.
fn create_outbox(shop: &Ordinary, set_up: SetUp) {
    match set_up {
        SetUp::Init => {
            call_as(shop, Role::Administrator, "init --with-outbox --grant-to walpost").assert_success();
            shop.sql(Role::Owner, "GRANT INSERT ON outbox TO shop_app").unwrap();
        }
        SetUp::Short => migrate(shop, &UP).unwrap(),
        SetUp::Long => migrate(shop, &LONG).unwrap(),
    }
}

/// Completes the set-up, and publishes the first event.
fn use_once(shop: &Ordinary, set_up: SetUp) {
    create_outbox(shop, set_up);
    call(shop, "init").assert_success();
    write(shop, 1);
    call(shop, "run --drain").assert_success();
}

pub(super) fn call_as(shop: &Ordinary, role: Role, command: &str) -> Ended {
    shop.call_as(role, &Vec::from_iter(command.split(' '))).unwrap()
}

pub(super) fn says(ended: &Ended, text: &str) -> bool {
    ended.output.says(text) || ended.log.says(text)
}

/// Returns the statement that a command has printed, from its first words to the end of the line.
#[track_caller]
pub(super) fn suggested_sql(ended: &Ended, start: &str) -> String {
    let printed = format!("{}{}", ended.output, ended.log);
    let (_, rest) = printed.split_once(start).unwrap_or_else(|| panic!("{printed}"));
    format!("{start}{}", rest.lines().next().unwrap())
}

/// Runs one of PostgreSQL's programs in the relay's directory, and returns its errors.
fn run_program(shop: &Ordinary, program: &str, arguments: &[&str]) -> Result<(), String> {
    let mut command = Command::new(shop.postgres.programs().join(program));
    let ended = command.args(arguments).current_dir(shop.walpost.folder()).output().unwrap();
    if ended.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&ended.stderr).into_owned()) }
}

fn sql_of_manual(heading: &str) -> String {
    blocks(section(&read("docs/migrations.md"), heading), "sql")[0].to_owned()
}

fn replace_with_empty_database(shop: &Ordinary) {
    shop.sql(Role::Administrator, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots").unwrap();
    shop.postgres.psql("postgres", "DROP DATABASE shop WITH (FORCE); CREATE DATABASE shop OWNER shop_owner").unwrap();
}

fn use_new_role(shop: &mut Ordinary) {
    let create = format!("CREATE ROLE walpost_new LOGIN REPLICATION PASSWORD '{}'", Role::Relay.password());
    shop.sql(Role::Administrator, &create).unwrap();
    let url = toml_string(&shop.url_without_password("walpost_new"));
    shop.configure(|config| config.set("source", "url", &url)).unwrap();
}

/// Publishes until the route `invoice`, whose topic is missing, has an event that waits.
fn leave_waiting_event(shop: &Ordinary) {
    let relay = shop.start_instance().unwrap();
    shop.insert("invoice", "7", "1").unwrap();
    eventually("a waiting event", || call(shop, "dlq list --json").output.contains("invoice"));
    relay.stop(LIMIT).unwrap().assert_success();
}

fn invoices(shop: &Ordinary) -> usize {
    shop.consumer("invoice").unwrap().read_to_end(LIMIT).unwrap().len()
}

#[test]
#[ignore = "slow: starts six servers"]
fn events_from_before_the_first_start_are_published_after_a_decision() {
    for_each_set_up(|shop, set_up, mode| {
        create_outbox(&shop, set_up);
        write(&shop, 1);
        let init = call(&shop, "init");
        if mode == Mode::Wal && set_up != SetUp::Init {
            init.assert_said(4, &["[rows_before_slot]"]);
            // The hint names the administrator if only that role can store a backfill's progress.
            if init.log.contains("--older-rows send --grant-to walpost") {
                call_as(&shop, Role::Administrator, "init --older-rows send --grant-to walpost").assert_success();
            } else {
                call(&shop, "init --older-rows send").assert_success();
            }
        } else {
            init.assert_success();
        }
        let relay = shop.start_instance().unwrap();
        write(&shop, 2);
        call(&shop, "wait --timeout 100s").assert_success();
        call(&shop, "status").assert_success();
        relay.stop(LIMIT).unwrap().assert_success();
        assert_published(&shop, [1, 2]);
        call_as(&shop, Role::Owner, "init --with-prune --grant-to walpost").assert_success();
        call(&shop, "prune --older-than published --yes").assert_success();
        assert_eq!(shop.value("SELECT count(*) FROM outbox").unwrap(), "0");
    });
}

#[test]
#[ignore = "slow: starts six servers"]
fn a_job_that_deletes_a_waiting_event_loses_nothing() {
    for_each_set_up(|shop, set_up, mode| {
        use_once(&shop, set_up);
        call_as(&shop, Role::Owner, "init --with-prune --grant-to walpost").assert_success();
        leave_waiting_event(&shop);
        call(&shop, "prune --older-than published --yes").assert_success();
        assert!(!says(&call(&shop, "status"), "[poll_rows_deleted]"));

        // WAL mode has a copy of the event.
        assert_eq!(shop.sql(Role::Owner, "DELETE FROM outbox").is_ok(), mode == Mode::Wal);
        shop.create_topic("invoice").unwrap();
        let relay = shop.start_instance().unwrap();
        eventually("the waiting event", || invoices(&shop) == 1);
        eventually("a healthy relay", || call(&shop, "status").code() == Some(0));
        relay.stop(LIMIT).unwrap().assert_success();
    });
}

#[test]
#[ignore = "slow: starts six servers"]
fn one_command_repairs_revoked_grants_and_a_schema_load() {
    for_each_set_up(|shop, set_up, _| {
        use_once(&shop, set_up);
        shop.sql(Role::Owner, "REVOKE ALL ON outbox FROM walpost").unwrap();
        assert!(!says(&call(&shop, "init"), ALREADY));
        let repaired = call_as(&shop, Role::Owner, "init --grant-to walpost");
        assert!(repaired.code() == Some(0) && !says(&repaired, ALREADY), "{repaired:?}");
        call_as(&shop, Role::Owner, "init --grant-to walpost").assert_said(0, &[ALREADY]);

        let owner = shop.url(Role::Owner);
        let dump = ["--schema-only", "--no-privileges", "--no-owner", "-f", "structure.sql", &owner];
        run_program(&shop, "pg_dump", &dump).unwrap();
        replace_with_empty_database(&shop);
        run_program(&shop, "psql", &["-v", "ON_ERROR_STOP=1", "-f", "structure.sql", &owner]).unwrap();
        let refused = call(&shop, "init");
        assert!(says(&refused, "init --grant-to walpost"), "{refused:?}");
        call_as(&shop, Role::Owner, "init --grant-to walpost").assert_success();
        call(&shop, "init").assert_success();

        shop.sql(Role::Owner, "GRANT INSERT ON outbox TO shop_app").unwrap();
        write(&shop, 2);
        call(&shop, "run --drain").assert_success();
        assert_published(&shop, [1, 2]);
        call(&shop, "check").assert_success();
        let others = "SELECT count(*) FROM pg_class WHERE relnamespace = 'walpost'::regnamespace
                      AND (relowner <> 'shop_owner'::regrole OR relacl::text LIKE '%shop_app%')";
        assert_eq!(shop.value(others).unwrap(), "0");
    });
}

#[test]
#[ignore = "slow: starts six servers"]
fn a_backup_works_or_is_warned_about_and_restores_without_a_superuser() {
    for_each_set_up(|shop, set_up, mode| {
        shop.sql(Role::Administrator, "CREATE ROLE nightly LOGIN PASSWORD 'nightly'").unwrap();
        for (privilege, kind) in [("USAGE", "SCHEMAS"), ("SELECT", "TABLES"), ("SELECT", "SEQUENCES")] {
            let defaults = format!("ALTER DEFAULT PRIVILEGES GRANT {privilege} ON {kind} TO nightly");
            shop.sql(if set_up == SetUp::Init { Role::Administrator } else { Role::Owner }, &defaults).unwrap();
        }
        use_once(&shop, set_up);
        let nightly = shop.postgres.endpoint().url_for("nightly", Some("nightly"), "shop");
        let dump = || run_program(&shop, "pg_dump", &["-Fc", "-f", "shop.dump", &nightly]);
        assert_eq!(says(&call(&shop, "check"), "[backup_lacks_access]"), set_up == SetUp::Short);
        if set_up == SetUp::Short {
            assert!(dump().unwrap_err().contains("permission denied"));
            shop.sql(Role::Relay, &sql_of_manual("Back up the database")).unwrap();
            assert!(!says(&call(&shop, "check"), "[backup_lacks_access]"));
        }
        write(&shop, 2);
        dump().unwrap();

        replace_with_empty_database(&shop);
        let owner = shop.url(Role::Owner);
        let restore = ["--no-owner", "--no-privileges", "--single-transaction", "-d", &owner, "shop.dump"];
        run_program(&shop, "pg_restore", &restore).unwrap();
        call_as(&shop, Role::Owner, "repair --restored --grant-to walpost --yes").assert_success();
        if mode == Mode::Wal {
            call(&shop, "repair --restored --yes").assert_success();
        }
        assert!(!says(&call(&shop, "check"), "[function_exposed]"));
        call(&shop, "run --drain").assert_success();
        assert_published(&shop, [1, 2]);
    });
}

#[test]
#[ignore = "slow: starts six servers"]
fn a_new_role_takes_over_with_the_waiting_events() {
    for_each_set_up(|mut shop, set_up, _| {
        use_once(&shop, set_up);
        leave_waiting_event(&shop);
        use_new_role(&mut shop);
        let granted = call_as(&shop, Role::Owner, "init --grant-to walpost_new");
        granted.assert_success();
        assert_eq!(says(&granted, "REASSIGN OWNED BY"), set_up == SetUp::Short, "{granted:?}");
        let mut hand_over = sql_of_manual("Replace the relay's role");
        if set_up != SetUp::Init {
            // The administrator of a managed service may drop such a role, but is no superuser.
            let administrator = "CREATE ROLE admin IN ROLE walpost, walpost_new, shop_owner; SET ROLE admin;";
            hand_over = format!("{administrator} {}", hand_over.replace("DROP ROLE", "RESET ROLE; DROP ROLE"));
        }
        shop.sql(Role::Administrator, &hand_over).unwrap();

        shop.create_topic("invoice").unwrap();
        let relay = shop.start_instance().unwrap();
        eventually("the waiting event", || invoices(&shop) == 1);
        eventually("a healthy relay", || call(&shop, "status").code() == Some(0));
        relay.stop(LIMIT).unwrap().assert_success();
    });
}

#[test]
#[ignore = "slow: starts six servers"]
fn after_the_tables_were_dropped_the_waiting_events_can_be_sent() {
    for_each_set_up(|shop, set_up, mode| {
        use_once(&shop, set_up);
        leave_waiting_event(&shop);
        shop.sql(Role::Administrator, "DROP SCHEMA walpost CASCADE").unwrap();
        let repaired = call_as(&shop, Role::Owner, "init --grant-to walpost");
        repaired.assert_success();
        assert_eq!(says(&repaired, "failed or deferred events went with them"), mode == Mode::Wal, "{repaired:?}");

        shop.create_topic("invoice").unwrap();
        let relay = shop.start_instance().unwrap();
        if mode == Mode::Wal {
            call(&shop, "status").assert_said(0, &["[outbox_rows_maybe_skipped]", "walpost replay … --gap --yes"]);
            call(&shop, "replay --gap --yes").assert_success();
        }
        eventually("the waiting event", || invoices(&shop) == 1);
        eventually("a healthy relay", || call(&shop, "status").code() == Some(0));
        relay.stop(LIMIT).unwrap().assert_success();
    });
}

#[test]
#[ignore = "slow: starts six servers"]
fn enqueue_can_be_added_later_and_belongs_to_the_owner() {
    for_each_set_up(|shop, set_up, mode| {
        use_once(&shop, set_up);
        let owners = "SELECT concat(string_agg(DISTINCT proowner::regrole::text, ','), '.') FROM pg_proc
                      WHERE pronamespace = 'walpost'::regnamespace AND proname = 'enqueue'";
        if shop.value(owners).unwrap() == "." {
            call(&shop, "init --with-enqueue").assert_said(4, &["[role_not_table_owner]"]);
        }
        migrate(&shop, &[&LONG[..], &["--with-enqueue"]].concat()).unwrap();
        assert_eq!(shop.value(owners).unwrap(), "shop_owner.");
        let schedule = if mode == Mode::Poll { ", not_before => now()" } else { "" };
        let enqueue = format!(
            "SELECT walpost.enqueue('order', '42', 'OrderPlaced', '{{\"total\": 1999}}',
                                    message_id => '01a2d6a6-ad9b-75aa-a847-dd27ff3f9722'{schedule})"
        );
        shop.sql(Role::Owner, &enqueue).unwrap();
        call(&shop, "run --drain").assert_success();
        assert_published(&shop, [1, 2]);
        assert!(!says(&call(&shop, "check"), "[function_of_other_role]"));

        if set_up == SetUp::Short {
            call(&shop, "remove --yes").assert_success();
            migrate(&shop, &DOWN).unwrap();
            assert_eq!(shop.value("SELECT concat(to_regclass('outbox'), to_regnamespace('walpost'), 0)").unwrap(), "0");
        }
    });
}

#[test]
#[ignore = "slow: starts a server"]
fn a_new_owner_that_cannot_dump_the_relays_tables_gets_only_a_note() {
    let shop = empty(Mode::Wal);
    use_once(&shop, SetUp::Short);
    shop.sql(Role::Administrator, "CREATE ROLE heir; ALTER DATABASE shop OWNER TO heir").unwrap();
    shop.sql(Role::Administrator, "ALTER SCHEMA walpost OWNER TO heir").unwrap();
    call(&shop, "check").assert_said(0, &["note: [backup_lacks_access] role heir"]);
}

#[test]
fn dump_in_another_database_resumes_under_a_new_role_without_its_history() {
    let mut shop = empty(Mode::Wal);
    shop.sql(Role::Administrator, "ALTER SYSTEM SET track_commit_timestamp = on").unwrap();
    shop.postgres.restart(Stop::Fast).unwrap();
    use_once(&shop, SetUp::Long);
    shop.sql(Role::Administrator, "UPDATE outbox SET created_at = now() - interval '1 day'").unwrap();
    write(&shop, 2);
    run_program(&shop, "pg_dump", &["-Fc", "-f", "shop.dump", &shop.url(Role::Administrator)]).unwrap();
    shop.sql(Role::Administrator, "SELECT pg_drop_replication_slot('walpost')").unwrap();
    shop.postgres.psql("postgres", "CREATE DATABASE restored OWNER shop_owner").unwrap();
    let owner = shop.postgres.endpoint().url_for("shop_owner", Some(&Role::Owner.password()), "restored");
    run_program(&shop, "pg_restore", &["--no-owner", "--no-acl", "-d", &owner, "shop.dump"]).unwrap();
    use_new_role(&mut shop);
    let relay = shop.postgres.endpoint().url_for("walpost_new", Some(&Role::Relay.password()), "restored");
    let connect = |shop: &mut Ordinary, url: &str| {
        shop.configure(|config| config.set("source", "url", &toml_string(url)).unset("source", "password_file"))
            .unwrap();
    };

    connect(&mut shop, &relay);
    call(&shop, "repair --restored").assert_said(4, &["repair --restored --grant-to walpost_new"]);
    connect(&mut shop, &owner);
    call(&shop, "repair --restored --grant-to nobody").assert_said(4, &["[role_missing]"]);
    call(&shop, "repair --restored --grant-to walpost_new").assert_said(0, &["gets", "staging", "dry run"]);
    call(&shop, "repair --restored --grant-to walpost_new --yes").assert_said(0, &["has", "with its URL"]);

    connect(&mut shop, &relay);
    for command in ["init", "run", "repair"] {
        call(&shop, command).assert_said(34, &["checkpoint_of_other_relay"]);
    }
    let preview = call(&shop, "repair --restored");
    preview.assert_said(0, &["fill: … 1 row since", "left out: … 1 earlier row"]);
    assert!(preview.output.lines().count() + preview.log.lines().count() <= 8, "{preview:?}");
    call(&shop, "repair --restored --yes").assert_success();
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, [1, 2]);
}

#[test]
fn restore_keeps_a_healthy_slot_with_the_events_that_only_it_has() {
    let shop = empty(Mode::Wal);
    use_once(&shop, SetUp::Init);
    write(&shop, 2);
    shop.sql(Role::Administrator, "DELETE FROM outbox").unwrap();
    call(&shop, "repair --restored --rows-are-kept --yes").assert_said(0, &["fill: … none"]);
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, [1, 2]);
}

#[test]
fn restore_of_a_relay_that_never_ran_fills_from_its_set_up_in_the_right_time_zone() {
    let mut shop = empty(Mode::Wal);
    create_outbox(&shop, SetUp::Init);
    let local_time = "ALTER TABLE outbox ALTER created_at TYPE timestamp; \
                      ALTER ROLE shop_app SET timezone = 'America/New_York'";
    shop.sql(Role::Administrator, local_time).unwrap();
    write(&shop, 1);
    // A dump has neither the slot nor a valid horizon.
    shop.sql(Role::Administrator, "SELECT pg_drop_replication_slot('walpost'); DELETE FROM walpost.horizon").unwrap();

    call(&shop, "repair --restored --rows-are-kept --yes").assert_said(4, &["[time_zone_unset]"]);
    shop.configure(|config| config.outbox_key("time_zone", "'America/New_York'")).unwrap();
    call(&shop, "repair --restored --rows-are-kept --yes").assert_said(0, &["1 row published"]);
    assert_published(&shop, [1]);
}

#[test]
fn restore_refuses_a_database_without_the_polled_relay() {
    call(&empty(Mode::Poll), "repair --restored --yes").assert_said(20, &["[relay_not_set_up]"]);
}
