//! The database's other roles and relays, and findings that must be possible to end.

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Ended, Says as _, toml_string};

use super::hints::follow_hint;
use super::{MODES, call, prepare};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, eventually};
use crate::support::shell::section;

fn call_on_call(shop: &Ordinary, command: &str) -> Ended {
    let url = toml_string(&shop.url_without_password("oncall"));
    shop.walpost.configure(&shop.config().set("source", "url", &url)).unwrap();
    let ended = call(shop, command);
    shop.walpost.configure(&shop.config()).unwrap();
    ended
}

#[test]
fn the_manuals_role_for_on_call_sees_health_but_no_payload() {
    let page = read("docs/security.md");
    let grants = blocks(section(&page, "A role for on-call"), "sql");
    for (mode, grants) in MODES.into_iter().zip(grants) {
        let shop = prepare(mode);
        let administer = |sql: &str| shop.sql(Role::Administrator, sql);
        administer(&format!("CREATE ROLE oncall LOGIN PASSWORD '{}'", Role::Relay.password())).unwrap();
        let relay = shop.start_instance().unwrap();
        shop.insert(ROUTE, "1", "1").unwrap();
        call(&shop, "wait").assert_success();
        call_on_call(&shop, "status").assert_said(10, &["status: … unknown", "[status_limited]"]);

        administer("CREATE TABLE IF NOT EXISTS walpost.sequence (aggregate_id text PRIMARY KEY)").unwrap();
        administer(grants).unwrap();
        let status = call_on_call(&shop, "status");
        status.assert_said(0, &["status:     healthy\n", "[status_limited]"]);
        assert_eq!(call_on_call(&shop, "check").code(), Some(5));
        for secret in ["payload FROM outbox", "insert_message FROM walpost.dead_letter", "1 FROM walpost.sequence"] {
            administer(&format!("SET ROLE oncall; SELECT {secret}")).unwrap_err();
        }

        let state = if mode == Mode::Wal { "walpost.publisher" } else { "outbox" };
        administer(&format!("ALTER ROLE walpost BYPASSRLS; ALTER TABLE {state} ENABLE ROW LEVEL SECURITY")).unwrap();
        call_on_call(&shop, "status").assert_said(10, &["status: … unknown", "[status_limited]"]);
        administer(&format!("ALTER TABLE {state} DISABLE ROW LEVEL SECURITY")).unwrap();

        relay.stop(LIMIT).unwrap();
        let (loss, code) = match mode {
            Mode::Wal => (
                "ALTER PUBLICATION walpost DROP TABLE outbox; ALTER PUBLICATION walpost ADD TABLE outbox",
                "[outbox_rows_skipped]",
            ),
            // A TRUNCATE is refused once a relay has started.
            Mode::Poll => ("TRUNCATE walpost.publisher, walpost.lease; TRUNCATE outbox", "[poll_rows_deleted]"),
        };
        shop.insert(ROUTE, "1", "2").unwrap();
        let stopped = call_on_call(&shop, "status");
        assert!(!stopped.output.says("grant") && !stopped.output.says("SQLSTATE"), "{stopped:?}");
        call_on_call(&shop, "dlq list").assert_said(4, &["use the relay's role"]);
        administer(loss).unwrap();
        let status = call_on_call(&shop, "status");
        status.assert_said(10, &["unhealthy", code]);
        assert!(!status.output.says("REPLICATION"), "{status:?}");
        if mode == Mode::Wal {
            administer("GRANT pg_read_all_data TO oncall").unwrap();
            call_on_call(&shop, "wait").assert_said(4, &[code]);
        }
    }
}

#[test]
fn check_reports_a_connection_limit_that_stops_the_relay() {
    let shop = prepare(Mode::Wal);
    shop.sql(Role::Administrator, "ALTER ROLE walpost CONNECTION LIMIT 3").unwrap();
    call(&shop, "check").assert_said(5, &["error: [connection_limit_low]"]);
    follow_hint(&shop, "check", "connection_limit_low");
}

#[test]
fn status_warns_while_a_standby_has_another_configuration() {
    let shop = prepare(Mode::Wal);
    let _active = shop.start_instance().unwrap();
    let _same = shop.start_instance().unwrap();
    let warns = || call(&shop, "status").output.says("[instance_differs]");
    assert!(!warns());
    shop.walpost.configure(&shop.config().outbox_key("topic", "'laptop'")).unwrap();
    let stray = shop.start_instance().unwrap();
    shop.walpost.configure(&shop.config()).unwrap();
    eventually("the warning", warns);
    stray.stop(LIMIT).unwrap();
    eventually("the end of the warning", || !warns());
}

#[test]
fn accepting_one_delete_excuses_no_later_one() {
    let mut shop = prepare(Mode::Wal);
    shop.configure(|config| config.set("guard", "rows_are_kept", "true")).unwrap();
    assert!(!call(&shop, "check").output.says("[rows_not_tried]"));
    for key in ["first", "second"] {
        shop.insert(ROUTE, key, "1").unwrap();
        call(&shop, "run --drain").assert_success();
        shop.sql(Role::Application, "DELETE FROM outbox").unwrap();
        eventually("the delete", || call(&shop, "check --verbose").output.says("[failover_unsafe]"));
        follow_hint(&shop, "check", "outbox_rows_deleted");
        let check = call(&shop, "check");
        assert!(!check.output.says("[failover_unsafe]"), "{check:?}");
    }
}

#[test]
fn check_names_the_migration_that_has_stopped_daily_partitions() {
    let shop = prepare(Mode::Wal);
    shop.sql(Role::Owner, "DROP TABLE outbox").unwrap();
    let init = ["init", "--with-outbox", "--partitioned", "--grant-to", "walpost"];
    shop.call_as(Role::Administrator, &init).unwrap().assert_success();
    assert!(!call(&shop, "check").output.says("[partitions_not_created]"));
    shop.sql(Role::Administrator, "ALTER TABLE outbox OWNER TO pg_database_owner").unwrap();
    follow_hint(&shop, "check", "partitions_not_created");

    shop.sql(Role::Owner, "ALTER TABLE outbox RENAME TO events").unwrap();
    shop.walpost.configure_as(&shop.config().to_string().replace("public.outbox", "public.events")).unwrap();
    follow_hint(&shop, "check", "partitions_not_created");
    shop.sql(Role::Relay, "SELECT walpost.add_partitions('public.events')").unwrap();
}

#[test]
fn a_standby_is_named_once_and_not_taken_for_a_lost_slot() {
    for mode in MODES {
        let mut shop = prepare(mode);
        if mode == Mode::Wal {
            shop.sql(Role::Relay, "SELECT pg_drop_replication_slot('walpost')").unwrap();
        }
        shop.postgres.kill9().unwrap();
        std::fs::write(shop.postgres.data().join("standby.signal"), "").unwrap();
        shop.postgres.start_again().unwrap();
        let init = call(&shop, "init");
        init.assert_said(4, &["[server_is_standby]"]);
        assert!(!init.log.says("[slot_missing]"), "{init:?}");
        assert_eq!(call(&shop, "check").output.count_lines("[server_is_standby]"), 1);
    }
}

#[test]
fn check_names_the_privilege_that_a_new_owner_needs_to_drop_partitions() {
    let mut shop = prepare(Mode::Wal);
    shop.configure(|config| config.set("retention", "older_than", "'7d'")).unwrap();
    shop.sql(Role::Owner, "DROP TABLE outbox").unwrap();
    let init = ["init", "--with-outbox", "--partitioned", "--grant-to", "walpost"];
    shop.call_as(Role::Administrator, &init).unwrap().assert_success();
    let expired = "CREATE TABLE outbox_20200101 PARTITION OF outbox FOR VALUES FROM ('2020-01-01Z') TO ('2020-01-02Z')";
    shop.sql(Role::Owner, expired).unwrap();
    call(&shop, "run --drain").assert_success();
    let reassign = format!("CREATE ROLE heir; REASSIGN OWNED BY {} TO heir", Role::Owner.name());
    shop.sql(Role::Administrator, &reassign).unwrap();
    shop.sql(Role::Administrator, "ALTER SCHEMA walpost OWNER TO CURRENT_USER").unwrap();
    call(&shop, "run --drain").assert_success();
    call(&shop, "prune --older-than 7d --yes").assert_said(0, &["[partitions_not_dropped]"]);
    follow_hint(&shop, "check", "partitions_not_dropped");
    call(&shop, "prune --older-than 7d --yes").assert_said(0, &["1 partition"]);
}
