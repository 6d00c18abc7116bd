//! `walpost config sql --short`, with roles that are not superusers, and the one table that it gives both modes.

use std::process::Command;

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Config, Ended};

use crate::support::manual::read;
use crate::support::rig::{LIMIT, WALPOST};
use crate::support::shell::section;

pub(super) const MODES: [Mode; 2] = [Mode::Wal, Mode::Poll];
pub(super) const UP: [&str; 6] = ["config", "sql", "--short", "--with-outbox", "--grant-to", "walpost"];
pub(super) const DOWN: [&str; 5] = ["config", "sql", "--short", "--with-outbox", "--down"];
const ID: &str = "01a2d6a6-ad9b-75aa-a847-dd27ff3f972";

pub(super) fn empty(mode: Mode) -> Ordinary {
    Ordinary::before_migration(&*WALPOST, mode).unwrap()
}

pub(super) fn call(shop: &Ordinary, command: &str) -> Ended {
    shop.call(&Vec::from_iter(command.split(' '))).unwrap()
}

#[track_caller]
fn sql_of(shop: &Ordinary, arguments: &[&str]) -> String {
    let printed = shop.call(arguments).unwrap();
    printed.assert_success();
    printed.output
}

/// Runs a migration as the owner, and returns its error.
pub(super) fn migrate(shop: &Ordinary, arguments: &[&str]) -> Result<(), String> {
    let script = format!("BEGIN;\n{}\nCOMMIT", sql_of(shop, arguments));
    shop.sql(Role::Owner, &script).map(drop).map_err(|error| error.to_string())
}

#[track_caller]
pub(super) fn set_up(mode: Mode) -> Ordinary {
    let shop = empty(mode);
    migrate(&shop, &UP).unwrap();
    let init = call(&shop, "init");
    init.assert_said(0, &["shop_owner may also read them"]);
    assert!(!init.output.contains("warning"), "{}", init.output);
    shop
}

/// Commits the event with this last digit in its ID.
pub(super) fn write(shop: &Ordinary, digit: u8) {
    let insert = format!(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload)
         VALUES ('{ID}{digit}', 'order', '42', 'OrderPlaced', '{{\"total\": 1999}}')"
    );
    shop.sql(Role::Application, &insert).unwrap();
}

/// Asserts that the first copies in the topic are the events with these digits, each as the README shows it.
#[track_caller]
pub(super) fn assert_published(shop: &Ordinary, digits: impl IntoIterator<Item = u8>) {
    let mut records = shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().to_vec();
    for record in &mut records {
        record.headers.retain(|(name, _)| name != "walpost-replay");
    }
    let mut seen = Vec::new();
    records.retain(|record| {
        let is_first = !seen.contains(&record.headers);
        seen.push(record.headers.clone());
        is_first
    });
    let describe = |record: &Received| {
        let names: Vec<&str> = record.headers.iter().map(|(name, _)| name.as_str()).collect();
        let values: Vec<&str> = names.iter().filter_map(|name| record.header(name)).collect();
        format!("{} {names:?} {values:?} {}", record.key_text(), record.value_text())
    };
    let expected = |digit| format!(r#"42 ["id", "eventType"] ["{ID}{digit}", "OrderPlaced"] {{"total": 1999}}"#);
    assert_eq!(Vec::from_iter(records.iter().map(describe)), Vec::from_iter(digits.into_iter().map(expected)));
}

#[test]
fn it_has_only_plain_statements_and_fails_when_used_twice() {
    for (mode, most_lines) in [(Mode::Wal, 58), (Mode::Poll, 156)] {
        let shop = empty(mode);
        let up = sql_of(&shop, &UP);
        assert!(up.lines().count() <= most_lines && !up.contains("IF NOT EXISTS"), "{up}");
        for sql in [up, sql_of(&shop, &DOWN)] {
            for forbidden in ["?", "$", "%", "CASCADE"] {
                assert!(!sql.contains(forbidden), "{forbidden} in {sql}");
            }
            assert!(!sql.lines().any(|line| line.contains("--") && line.contains(';')), "{sql}");
            // goose and Alembic split there, so no literal may span two parts.
            let code = Vec::from_iter(sql.lines().filter(|line| !line.trim_start().starts_with("--"))).join("\n");
            assert!(code.split(";\n").all(|part| part.matches('\'').count().is_multiple_of(2)), "{sql}");
        }
        migrate(&shop, &UP).unwrap();
        assert_eq!(
            shop.value("SELECT count(*) FROM pg_class WHERE relnamespace = 'walpost'::regnamespace").unwrap(),
            "0"
        );
        assert!(migrate(&shop, &UP).unwrap_err().contains("already exists"));
    }
}

#[test]
fn both_modes_publish_the_same_record_and_the_owner_can_dump_everything() {
    for mode in MODES {
        let shop = set_up(mode);
        write(&shop, 1);
        call(&shop, "run --drain").assert_success();
        assert_published(&shop, [1]);
        let checked = call(&shop, "check");
        checked.assert_said(0, &["compression is off"]);
        let mut warnings = checked.output.lines().filter(|line| line.starts_with("warning"));
        assert!(
            warnings.all(|line| line.contains("[wal_retention_unlimited]") || line.contains("[topic_")),
            "{}",
            checked.output
        );

        let dump = Command::new(shop.postgres.programs().join("pg_dump")).arg(shop.url(Role::Owner)).output().unwrap();
        assert!(dump.status.success(), "{}", String::from_utf8_lossy(&dump.stderr));
        assert!(String::from_utf8_lossy(&dump.stdout).contains("COPY walpost.history"));
    }
}

#[test]
fn a_relay_that_creates_its_own_tables_shares_them_too() {
    for mode in MODES {
        let mut shop = empty(mode);
        shop.configure(|config| config.set("source", "create", "true")).unwrap();
        migrate(&shop, &UP).unwrap();
        shop.start_instance().unwrap().stop(LIMIT).unwrap().assert_success();
        shop.sql(Role::Owner, "TABLE walpost.history; TABLE walpost.history_id_seq").unwrap();
    }
}

#[test]
fn the_way_down_needs_remove_while_there_is_a_slot() {
    for mode in MODES {
        let shop = set_up(mode);
        write(&shop, 1);
        call(&shop, "run --drain").assert_success();
        if mode == Mode::Wal {
            assert!(migrate(&shop, &DOWN).unwrap_err().contains("first run `walpost remove --yes`"));
            call(&shop, "remove --yes").assert_success();
        }
        migrate(&shop, &DOWN).unwrap();
        let left =
            "SELECT concat(to_regclass('outbox'), to_regnamespace('walpost'), (SELECT count(*) FROM pg_publication))";
        assert_eq!(shop.value(left).unwrap(), "0");

        migrate(&shop, &UP).unwrap();
        call(&shop, "init").assert_success();
        write(&shop, 2);
        call(&shop, "run --drain").assert_success();
        assert_published(&shop, [1, 2]);
    }
}

#[test]
fn the_way_down_spares_unsent_events_and_another_relay() {
    let shop = set_up(Mode::Poll);
    write(&shop, 1);
    assert!(migrate(&shop, &DOWN).unwrap_err().contains("first publish the unsent events"));
    call(&shop, "run --drain").assert_success();

    shop.sql(Role::Relay, "UPDATE walpost.publisher SET relay = 'billing'").unwrap();
    assert!(migrate(&shop, &DOWN).unwrap_err().contains("with the file of the relay billing"));
    assert_eq!(shop.value("SELECT count(*) FROM outbox").unwrap(), "1");
}

#[test]
fn after_a_reset_that_left_the_slot_walpost_works_or_names_remove() {
    let shop = set_up(Mode::Wal);
    let reset = "DROP PUBLICATION walpost; DROP TABLE outbox; DROP SCHEMA walpost CASCADE;
                 CREATE TABLE schema_version AS SELECT 1 AS version";
    shop.sql(Role::Owner, reset).unwrap();
    migrate(&shop, &UP).unwrap();
    let init = call(&shop, "init");
    write(&shop, 1);
    let drained = call(&shop, "run --drain");
    if drained.code() == Some(0) {
        // From PostgreSQL 18, a slot can be read past a dropped publication.
        return assert_published(&shop, [1]);
    }
    init.assert_said(0, &["walpost remove --accept-loss --yes"]);
    drained.assert_said(4, &["walpost remove --accept-loss --yes"]);
    call(&shop, "remove --accept-loss --yes").assert_success();
    call(&shop, "init --older-rows leave").assert_success();
    write(&shop, 2);
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, [2]);
}

#[test]
fn the_long_form_can_follow_it() {
    for mode in MODES {
        let mut shop = set_up(mode);
        if mode == Mode::Wal {
            shop.configure(|config| config.outbox("public.second", &[])).unwrap();
        }
        migrate(&shop, &["config", "sql", "--with-outbox", "--with-enqueue", "--grant-to", "walpost"]).unwrap();
        call(&shop, "init").assert_success();
        let enqueue = format!(
            "SELECT walpost.enqueue('order', '42', 'OrderPlaced', '{{\"total\": 1999}}', message_id => '{ID}1')"
        );
        shop.sql(Role::Owner, &enqueue).unwrap();
        call(&shop, "run --drain").assert_success();
        assert_published(&shop, [1]);
    }
}

#[test]
fn other_cases_are_sent_to_the_long_form_which_has_no_question_mark() {
    type Change = fn(Config) -> Config;
    let cases: [(&str, Change); 6] = [
        (" --partitioned", |config| config),
        (" --with-enqueue", |config| config),
        ("", |config| config.outbox("public.second", &[])),
        ("", |config| config.outbox_key("json_fields", "{ aggregateid = 'payload:$.id' }")),
        ("", |config| config.set("source", "publication", "['a', 'b']")),
        (" --with-enqueue", |config| config.outbox_key("layout", "'walpost'").set("source", "mode", "'poll'")),
    ];
    let mut shop = empty(Mode::Wal);
    let original = shop.config().outbox_key("type_header", "'kind'");
    for (option, change) in cases {
        shop.configure(|_| change(original.clone())).unwrap();
        call(&shop, &format!("config sql --short --with-outbox{option}")).assert_said(2, &["omit --short"]);
        let long = call(&shop, &format!("config sql --with-outbox --with-prune --grant-to walpost{option}"));
        assert!(long.code() == Some(0) && !long.output.contains('?'), "{}{}", long.log, long.output);
    }
}

#[test]
fn supabase_never_shows_the_new_outbox_and_a_first_init_refuses_one_that_it_shows() {
    for mode in MODES {
        let shop = empty(mode);
        shop.sql(Role::Administrator, "CREATE ROLE anon; CREATE ROLE authenticated").unwrap();
        shop.sql(Role::Owner, "ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon, authenticated")
            .unwrap();
        migrate(&shop, &UP).unwrap();
        let is_open = "SELECT bool_or(has_table_privilege(name, 'outbox', 'SELECT, INSERT, UPDATE, DELETE, TRUNCATE'))
                       FROM unnest('{anon,authenticated}'::name[]) AS name";
        assert_eq!(shop.value(is_open).unwrap(), "f");
        shop.sql(Role::Owner, "GRANT SELECT ON outbox TO anon").unwrap();
        call(&shop, "init").assert_said(4, &["[outbox_exposed]", "REVOKE ALL ON"]);
        shop.sql(Role::Owner, "REVOKE ALL ON outbox FROM anon, authenticated").unwrap();
        call(&shop, "init").assert_success();
        write(&shop, 1);
        call(&shop, "run --drain").assert_success();
        assert!(!call(&shop, "check").output.contains("outbox_exposed"));

        shop.sql(Role::Owner, "GRANT SELECT ON outbox TO anon").unwrap();
        for command in ["init", "check"] {
            call(&shop, command).assert_said(0, &["warning: [outbox_exposed]"]);
        }
    }
}

#[test]
fn debeziums_table_needs_no_further_key_in_poll_mode() {
    let mut shop = empty(Mode::Wal);
    shop.configure(|config| config.set("source", "mode", "'poll'")).unwrap();
    shop.call(&UP).unwrap().assert_said(0, &["ADD COLUMN \"walpost_id\""]);
    shop.configure(|config| config.set("poll.columns", "id", "'id'")).unwrap();
    shop.call(&UP).unwrap().assert_said(4, &["id = \"walpost_id\" under [poll.columns]"]);
}

/// Follows "Switching modes" in the manual, from WAL mode to poll mode and back.
#[test]
fn switching_modes_changes_neither_the_insert_nor_the_record() {
    let page = read("docs/polling.md");
    let steps = section(&page, "Switching modes");
    let sql: Vec<&str> = steps.split("```sql\n").skip(1).filter_map(|rest| rest.split("```").next()).collect();
    let [mark, drop_slot] = sql[..] else { panic!("{steps}") };
    // The relay has had no backfill, so that table does not exist.
    let drop_slot = drop_slot.replace("DELETE FROM walpost.backfill", "-- ");
    let mut shop = set_up(Mode::Wal);
    let in_wal_mode = shop.config();
    let in_poll_mode = shop.config().set("source", "mode", "'poll'").set("poll.columns", "id", "'walpost_id'");
    let relay = shop.start_instance().unwrap();
    write(&shop, 1);

    shop.configure(|_| in_poll_mode.clone()).unwrap();
    let refused = shop.call_as(Role::Owner, &["init", "--grant-to", "walpost"]).unwrap();
    refused.assert_said(4, &["[poll_rows_pending]"]);
    shop.call_as(Role::Owner, &["init", "--older-rows", "send", "--grant-to", "walpost"]).unwrap().assert_success();
    shop.configure(|_| in_wal_mode.clone()).unwrap();
    shop.sql(Role::Owner, mark).unwrap();
    write(&shop, 2);
    call(&shop, "wait --timeout 100s").assert_success();
    relay.stop(LIMIT).unwrap().assert_success();
    write(&shop, 3);
    call(&shop, "checkpoint forget").assert_success();
    shop.sql(Role::Administrator, &drop_slot).unwrap();
    shop.configure(|_| in_poll_mode).unwrap();
    shop.call_as(Role::Owner, &["init", "--grant-to", "walpost"]).unwrap().assert_success();
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, 1..=3);

    write(&shop, 4);
    let backfill = r#"{ order_by = "walpost_id", where = "status <> 'sent'" }"#;
    shop.configure(|_| in_wal_mode.outbox_key("backfill", backfill)).unwrap();
    shop.call_as(Role::Administrator, &["init", "--grant-to", "walpost"]).unwrap().assert_success();
    write(&shop, 5);
    call(&shop, "run --drain").assert_success();
    assert_published(&shop, 1..=5);
}
