//! Setting up for development, CI and production.

use std::fs;

use walpost_testkit::ordinary::{Mode, ROUTE, Role};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Kafka, shared_postgres};

use super::{MODES, call, documented, follow, prepare, shell, values};
use crate::support::rig::Rig;

#[test]
fn a_second_database_gets_a_free_slot_and_its_owner_keeps_control() {
    let shop = prepare(Mode::Wal);
    shop.sql(Role::Administrator, "CREATE DATABASE billing OWNER shop_owner").unwrap();
    let [admin, owner, relay] = [Role::Administrator, Role::Owner, Role::Relay]
        .map(|role| shop.postgres.endpoint().url_for(role.name(), Some(&role.password()), "billing"));
    let mut shell = shell(&shop);
    let advice = shell.run(&format!("walpost config new --url {relay} --sink stdout > walpost.toml")).log;
    assert!(advice.says("PGPASSWORD … WALPOST_SOURCE__URL … init --grant-to walpost --with-outbox"), "{advice}");
    shell.before(&format!("export WALPOST_HTTP__LISTEN=off PGPASSWORD={}", Role::Relay.password()));
    let init = documented(&shop, "deploy", "--with-outbox").replace("sudo -u walpost ", "");
    let created = shell.run(&init.replace("postgres://postgres:PASSWORD@localhost/app", &admin)).output;
    assert!(created.lines().count() <= 8, "{created}");

    let insert = format!("INSERT INTO outbox ({}) VALUES ('invoice', 7, 'T', '1')", Mode::Wal.columns());
    shell.run(&format!("pg_dump {owner}; psql {owner} -c \"{insert}\""));
    assert!(shell.run("walpost run --drain").output.contains("outbox.event.invoice"));
    assert!(shell.run("walpost explain --key 7").output.says("published:"));
    shop.insert(ROUTE, "1", "1").unwrap();
    call(&shop, "run --drain").assert_success();
    assert_eq!(values(&shop, ROUTE), ["1"]);
}

#[test]
#[ignore = "slow: starts a server for each mode"]
fn the_script_for_ci_passes_repeatedly() {
    for mode in MODES {
        let shop = prepare(mode);
        let shell = shell(&shop);
        let insert = format!("INSERT INTO outbox ({}) VALUES ('order', 1, 'T', '1')", shop.columns);
        fs::write(
            shell.directory().join("write-events"),
            format!("psql {} -c \"{insert}\"", shop.url(Role::Application)),
        )
        .unwrap();
        shell.run("chmod +x write-events");
        for round in 1..=3 {
            follow(&shell, "testing-applications", "With a real destination");
            assert_eq!(values(&shop, ROUTE).len(), round);
            shop.sql(Role::Owner, "TRUNCATE outbox").unwrap();
        }
    }
}

#[test]
#[ignore = "slow: starts a server for each mode"]
fn a_pipeline_without_secrets_validates_the_file_and_writes_the_migration() {
    for mode in MODES {
        let mut shop = prepare(mode);
        call(&shop, "remove --yes").assert_success();
        shop.sql(Role::Owner, "DROP TABLE outbox; DROP SCHEMA walpost CASCADE; DROP PUBLICATION IF EXISTS walpost")
            .unwrap();
        let production = shop.config();
        shop.configure(|config| {
            let config =
                config.set("source", "url", "'${SHOP_URL}'").set("source", "password_file", "'/missing/password'");
            config.set("sink.kafka", "bootstrap.servers", "'${SHOP_BROKERS}'").set(
                "http",
                "token",
                "'${file:/missing/token}'",
            )
        })
        .unwrap();
        let shell = shell(&shop);
        shell.run(&documented(&shop, "deploy-details", "config check"));
        let partitioned = if mode == Mode::Wal { "--partitioned" } else { "" };
        shell.run(&format!("{} {partitioned}", documented(&shop, "migrations", "V2__walpost.sql")));
        for _ in 0..2 {
            shell.run(&format!(
                "psql {} --single-transaction -v ON_ERROR_STOP=1 -f V2__walpost.sql",
                shop.url(Role::Owner)
            ));
        }
        shop.configure(|config| config.set("source", "slott", "'a'")).unwrap();
        call(&shop, "config check --without-secrets").assert_said(3, &["slott"]);

        shop.configure(|_| production).unwrap();
        call(&shop, "init").assert_success();
        shop.sql(Role::Owner, "SELECT walpost.enqueue('order', '1', 'T', '1')").unwrap();
        call(&shop, "run --drain").assert_success();
        assert_eq!(values(&shop, ROUTE), ["1"]);
    }
}

#[test]
#[ignore = "slow: starts a broker"]
fn errors_name_an_unreachable_listener_and_the_settings_of_a_single_broker() {
    let closed = walpost_testkit::proxy::Proxy::to_port(0).unwrap().port();
    let kafka =
        Kafka::builder().proxied_by(closed).property("transaction.state.log.replication.factor", "3").start().unwrap();
    let mut rig = Rig::ready_on(shared_postgres(), kafka.endpoint(), "listener", &["public.outbox"]);
    rig.configure(|config| config.kafka(&format!("127.0.0.1:{}", kafka.proxied_port().unwrap())));
    rig.call(&["check"]).assert_said(5, &[&format!(":{closed}"), "advertised.listeners"]);

    let mut rig = Rig::with_tables_on(shared_postgres(), kafka.endpoint(), "one_broker", &["public.outbox"]);
    rig.configure(|config| config.set("checkpoint", "store", "'kafka'"));
    let log = rig.call(&["init"]).log;
    assert!(log.says("transaction.state.log.replication.factor"), "{log}");
}
