//! `walpost remove`, resets and staging copies.

use std::fs;

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Says as _, toml_string};

use super::{MODES, call, follow, prepare, prepare_long_form, shell, values};
use crate::support::rig::{LIMIT, eventually};

const SLOTS: &str = "SELECT count(*) FROM pg_replication_slots WHERE NOT temporary";

/// Leaves a published event, a dead letter and a pending event.
fn leave_unpublished(shop: &Ordinary) {
    shop.insert(ROUTE, "1", "1").unwrap();
    shop.insert("illegal topic", "2", "2").unwrap();
    call(shop, "run --drain").assert_success();
    shop.insert(ROUTE, "1", "3").unwrap();
}

#[test]
fn the_printed_sql_leaves_only_a_writable_outbox() {
    for mode in MODES {
        let shop = prepare(mode);
        let relay = shop.start_instance().unwrap();
        eventually("a refusal", || call(&shop, "remove --accept-loss").log.says("[remove_refused] … running"));
        relay.stop(LIMIT).unwrap();
        shop.insert(ROUTE, "1", "1").unwrap();
        call(&shop, "remove --yes").assert_said(4, &["[remove_loses_events]", "--accept-loss"]);

        let printed = follow(&shell(&shop), "removal", "Uninstall walpost").output;
        shop.sql(Role::Administrator, printed.split_once("as an administrator:").unwrap().1).unwrap();
        let left = "SELECT concat((SELECT slot_name FROM pg_replication_slots), (SELECT pubname FROM pg_publication),
                                  to_regnamespace('walpost'), to_regrole('walpost'), count(*)) FROM outbox";
        shop.insert(ROUTE, "1", "2").unwrap();
        assert_eq!(shop.value(left).unwrap(), "2", "{printed}");
        shop.sql(Role::Application, "DELETE FROM outbox").unwrap();
        assert_eq!(values(&shop, ROUTE), ["1"]);
    }
}

#[test]
fn a_new_relay_does_not_inherit_a_pause() {
    for mode in MODES {
        let shop = prepare(mode);
        call(&shop, "run --drain").assert_success();
        call(&shop, "pause").assert_success();
        call(&shop, "remove --accept-loss --yes").assert_success();
        call(&shop, "init").assert_success();
        shop.insert(ROUTE, "1", "1").unwrap();
        call(&shop, "run --drain").assert_success();
        assert_eq!(values(&shop, ROUTE), ["1"]);
    }
}

#[test]
fn an_accepted_loss_makes_drops_and_spares_the_other_relay() {
    let shop = prepare(Mode::Wal);
    let shell = shell(&shop);
    shell.run("export WALPOST_SOURCE__SLOT=other; walpost init; walpost run --drain");
    leave_unpublished(&shop);
    call(&shop, "remove --accept-loss").assert_said(0, &["dead letter", "\"other\" … could then prune"]);
    assert_eq!(shop.value(SLOTS).unwrap(), "2");
    call(&shop, "remove --accept-loss --yes").assert_said(0, &["-- DROP SCHEMA"]);
    assert_eq!(shop.value("SELECT string_agg(relay, ',') FROM walpost.checkpoint").unwrap(), "other");
    assert_eq!(shop.value("SELECT count(*) FROM walpost.dropped").unwrap(), "1");
    assert_eq!(shop.value("SELECT count(*) FROM outbox").unwrap(), "3");
    shell.run("WALPOST_SOURCE__SLOT=other walpost run --drain");
    assert_eq!(values(&shop, ROUTE), ["1", "1", "3"]);
}

/// Makes a removal fail after it has dropped the slot.
fn interrupt_removal(shop: &Ordinary) {
    let obstacle = "CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RAISE division_by_zero; END';
                    CREATE TRIGGER fail BEFORE DELETE ON walpost.checkpoint EXECUTE FUNCTION fail()";
    shop.sql(Role::Administrator, obstacle).unwrap();
    assert!(!call(shop, "remove --yes").status.success());
    assert_eq!(shop.value(SLOTS).unwrap(), "0");
    shop.sql(Role::Administrator, "DROP FUNCTION fail CASCADE").unwrap();
}

#[test]
fn an_interrupted_removal_does_not_excuse_a_slot_that_is_lost_later() {
    let shop = prepare(Mode::Wal);
    interrupt_removal(&shop);
    shop.sql(Role::Relay, "DELETE FROM walpost.checkpoint").unwrap();
    call(&shop, "init").assert_success();
    call(&shop, "run --drain").assert_success();
    shop.insert(ROUTE, "1", "1").unwrap();
    shop.sql(Role::Relay, "SELECT pg_drop_replication_slot('walpost')").unwrap();
    call(&shop, "remove --yes").assert_said(4, &["slot is missing"]);
}

#[test]
fn a_second_run_finishes_an_interrupted_removal_but_a_lost_slot_needs_the_flag() {
    let shop = prepare(Mode::Wal);
    interrupt_removal(&shop);
    call(&shop, "remove --yes").assert_said(0, &["Done."]);

    call(&shop, "init").assert_success();
    shop.sql(Role::Relay, "SELECT pg_drop_replication_slot('walpost')").unwrap();
    call(&shop, "remove --yes").assert_said(4, &["slot is missing"]);
}

#[test]
#[ignore = "slow: starts a server for each mode"]
fn events_flow_after_each_kind_of_reset() {
    let resets = [
        "TRUNCATE outbox RESTART IDENTITY",
        "DROP SCHEMA public CASCADE; CREATE SCHEMA public AUTHORIZATION shop_owner",
        "DROP SCHEMA public, walpost CASCADE; CREATE SCHEMA public AUTHORIZATION shop_owner",
        "\\c postgres\nDROP DATABASE shop; CREATE DATABASE shop OWNER shop_owner",
    ];
    for mode in MODES {
        let shop = prepare(mode);
        for reset in resets {
            println!("{mode:?}: {reset}");
            leave_unpublished(&shop);
            shop.sql(Role::Administrator, reset).unwrap();
            follow(&shell(&shop), "removal", "Reset a development database");
            shop.sql(Role::Owner, "GRANT USAGE ON SCHEMA public TO shop_app; GRANT INSERT ON outbox TO shop_app")
                .unwrap();
            shop.insert(ROUTE, "1", "4").unwrap();
            shell(&shop).run("walpost run --drain; walpost wait; walpost check");
        }
        assert_eq!(values(&shop, ROUTE), ["1", "4"].repeat(resets.len()));
    }
}

#[test]
#[ignore = "slow: starts a server for each mode"]
fn a_staging_copy_sends_only_its_own_events() {
    for mode in MODES {
        let shop = prepare(mode);
        leave_unpublished(&shop);
        call(&shop, "dlq replay --all --yes").assert_success();
        let mut shell = shell(&shop);
        let copy = shop.url(Role::Administrator).replace("/shop", "/staging");
        shell.run(&format!(
            "psql $ADMIN_URL -c 'CREATE DATABASE staging OWNER shop_owner'; pg_dump $ADMIN_URL | psql {copy}"
        ));
        shell.before(&format!("ADMIN_URL={copy}; cp walpost.toml production.toml"));
        let url = toml_string(&shop.url_without_password("walpost").replace("/shop", "/staging"));
        let staging = shop.config().stdout().set("source", "url", &url).set("source", "slot", "'staging'");
        fs::write(shell.directory().join("staging.toml"), staging.to_string()).unwrap();
        follow(&shell, "removal", "Make a staging copy");
        if mode == Mode::Poll {
            shell.run(
                "walpost init -c staging.toml $(walpost check -c staging.toml | grep -o -- '--confirm sink-[0-9a-f]*')",
            );
        }

        shell.run(&format!(
            "psql $ADMIN_URL -c \"INSERT INTO outbox ({}) VALUES ('order', 2, 'T', '9')\"",
            shop.columns
        ));
        let sent = shell.run("walpost run -c staging.toml --drain").output;
        assert!(sent.lines().count() == 1 && sent.contains(r#""value":"9""#), "{sent}");
        shell.run("export WALPOST_CONFIG=staging.toml; walpost wait; walpost check");
        assert_eq!(values(&shop, ROUTE), ["1"]);
        call(&shop, "run --drain").assert_success();
        assert_eq!(values(&shop, ROUTE), ["1", "3"]);
    }
}

#[test]
fn an_unlisted_outbox_a_foreign_slot_and_a_role_with_other_uses_are_spared() {
    let mut shop = prepare(Mode::Wal);
    shop.migrate(&shop.config().outbox("public.shipping", &[])).unwrap();
    call(&shop, "remove --yes").assert_said(4, &["lacks … public.shipping"]);
    let removed = call(&shop, "remove --accept-loss --yes");
    assert!(removed.output.contains("DROP SCHEMA") && !removed.output.contains("DROP ROLE"), "{removed:?}");

    shop.sql(Role::Relay, "SELECT pg_create_logical_replication_slot('debezium', 'pgoutput')").unwrap();
    shop.configure(|config| config.set("source", "slot", "'debezium'")).unwrap();
    call(&shop, "remove --yes").assert_said(4, &["another program"]);
}

#[test]
fn other_writes_are_no_loss() {
    let shop = prepare(Mode::Wal);
    shop.sql(Role::Owner, "CREATE TABLE other AS SELECT repeat('x', 1000) FROM generate_series(1, 9000)").unwrap();
    call(&shop, "remove --yes").assert_success();
}

#[test]
fn a_role_that_the_application_may_use_is_spared() {
    let grants = [
        "CREATE ROLE writers; GRANT writers TO walpost",
        "GRANT INSERT (payload) ON outbox TO walpost",
        "GRANT INSERT ON outbox TO PUBLIC",
    ];
    let shop = prepare(Mode::Poll);
    let offers_role = || call(&shop, "remove --yes").output.contains("DROP ROLE walpost");
    shop.sql(Role::Administrator, "GRANT pg_read_all_stats TO walpost").unwrap();
    for grant in grants {
        assert!(offers_role(), "{grant}");
        shop.sql(Role::Administrator, grant).unwrap();
        assert!(!offers_role(), "{grant}");
        shop.sql(Role::Administrator, "DROP ROLE IF EXISTS writers; REVOKE INSERT ON outbox FROM walpost, PUBLIC")
            .unwrap();
    }
}

#[test]
fn rows_with_an_unlisted_status_are_unpublished() {
    let shop = prepare(Mode::Poll);
    shop.insert(ROUTE, "1", "1").unwrap();
    shop.sql(Role::Owner, "ALTER TABLE outbox DROP CONSTRAINT outbox_status_check; UPDATE outbox SET status = 'NEW'")
        .unwrap();
    call(&shop, "remove --yes").assert_said(4, &["[remove_loses_events] … NEW"]);
}

/// Returns the SQL that `remove --yes` prints, and its notes.
#[track_caller]
fn uninstallation(shop: &Ordinary) -> (String, String) {
    let ended = call(shop, "remove --yes");
    ended.assert_success();
    let (notes, sql) = ended.output.split_once("as an administrator:").unwrap();
    assert!(!sql.contains("CASCADE"), "{sql}");
    (sql.to_owned(), notes.to_owned())
}

#[test]
fn the_printed_sql_spares_what_the_application_needs() {
    let shop = prepare_long_form(Mode::Poll);
    let application = "
        CREATE VIEW audit AS SELECT operation FROM walpost.history;
        CREATE TABLE walpost.notes ();
        CREATE INDEX by_tenant ON outbox (walpost.json_text(payload, '{tenant}'));
        CREATE FUNCTION place() RETURNS void LANGUAGE plpgsql AS $$ BEGIN PERFORM walpost.enqueue('order', '1', 'T', '1'); END $$";
    shop.sql(Role::Owner, &format!("{}{application}", include_str!("../../../migrations/0021_json_text.sql"))).unwrap();
    let (sql, notes) = uninstallation(&shop);
    for user in ["view public.audit", "table walpost.notes", "index public.by_tenant", "function public.place()"] {
        assert!(notes.says(&format!("[remove_keeps_object] … {user}")), "{notes}");
    }
    shop.sql(Role::Administrator, &sql).unwrap();
    assert_eq!(shop.value("SELECT to_regclass('walpost.lease') IS NULL").unwrap(), "t");
    shop.sql(Role::Owner, "SELECT place(); TABLE audit; TABLE walpost.notes; DELETE FROM outbox").unwrap();
}

#[test]
fn a_role_that_owns_a_table_that_stays_is_spared() {
    let shop = prepare(Mode::Poll);
    shop.sql(Role::Owner, "CREATE VIEW audit AS SELECT operation FROM walpost.history").unwrap();
    let (sql, _) = uninstallation(&shop);
    assert!(!sql.contains("DROP ROLE"), "{sql}");
    shop.sql(Role::Administrator, &sql).unwrap();
    shop.sql(Role::Owner, "TABLE audit").unwrap();
}

#[test]
fn the_printed_sql_drops_every_kind_of_object() {
    let mut shop = prepare(Mode::Wal);
    let config = shop.config().outbox("public.daily", &[]).outbox_key("enqueue_function", "'enqueue_daily'");
    let config = config.outbox("public.keyed", &[]).outbox_key("json_fields", "{ aggregateid = 'payload:$.id' }");
    shop.configure(|_| config).unwrap();
    let init = ["init", "--with-outbox", "--partitioned", "--with-enqueue", "--grant-to", "walpost"];
    shop.call_as(Role::Owner, &init).unwrap().assert_success();
    shop.sql(Role::Owner, "SELECT walpost.watch_partition('daily_default')").unwrap();
    let (sql, notes) = uninstallation(&shop);
    assert!(!notes.contains("[remove_keeps_object]"), "{notes}");
    shop.sql(Role::Administrator, &sql).unwrap();
    assert_eq!(shop.value("SELECT to_regnamespace('walpost') IS NULL").unwrap(), "t");
}

#[test]
fn an_empty_variable_keeps_a_command_from_destroying_anything() {
    let mut shop = prepare(Mode::Wal);
    shop.walpost.set_variable("WALPOST_SOURCE__URL", "");
    for line in [
        "remove --accept-loss --yes",
        "prune --older-than 1s --yes",
        "repair --recreate --accept-gap --yes",
        "checkpoint forget",
        "dlq drop --all --yes",
        "dlq erase --key 1 --yes",
        "init --retire public.old",
    ] {
        call(&shop, line).assert_said(3, &["[config_variable_empty]", "WALPOST_SOURCE__URL"]);
    }
    assert_eq!(shop.value(SLOTS).unwrap(), "1");
    call(&shop, "init").assert_said(0, &["warning: [config_variable_empty]"]);
    for line in ["run --drain", "check", "dlq list", "repair"] {
        let ended = call(&shop, line);
        assert!(ended.status.success() && !ended.log.contains("[config_variable_empty]"), "{ended:?}");
    }

    shop.walpost.set_variable("WALPOST_SOURCE__URL", &shop.url(Role::Relay));
    shop.walpost.set_variable("WALPOST_LOG__LEVEL", "");
    call(&shop, "remove").assert_success();
    shop.walpost.set_variable("WALPOST_SOURCE__SLOT", "");
    call(&shop, "remove").assert_said(3, &["WALPOST_SOURCE__SLOT"]);
}
