//! Routine changes to a running deployment.

use std::fs;

use walpost_testkit::destinations::{Server as _, Webhook};
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::Says as _;

use super::{MODES, call, documented, prepare, shell, values};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, WALPOST, eventually};
use crate::support::shell::section;

const ADD_REGION: &str = "ALTER TABLE outbox ADD region text DEFAULT 'eu'";

#[test]
#[ignore = "slow: starts a server for each mode"]
fn a_rolling_upgrade_adds_a_column_as_a_header() {
    let page = read("docs/outboxes.md");
    let (_, header) = blocks(section(&page, "Adding a header"), "toml")[0].split_once("[outbox.headers]\n").unwrap();
    for mode in MODES {
        let mut shop = Ordinary::start(&*WALPOST, mode).unwrap();
        shop.insert(ROUTE, "1", "1").unwrap();
        shop.sql(Role::Owner, ADD_REGION).unwrap();
        call(&shop, "wait").assert_success();
        shop.configure(|config| config.outbox_key("headers", &format!("{{ {header} }}"))).unwrap();
        upgrade(&mut shop);
        assert_next_event_has_region(&shop, "x-region");
    }
}

/// With Debezium's options, the file can name the column before the table has it.
#[test]
#[ignore = "slow: starts a server for each mode"]
fn a_rolling_upgrade_places_a_column_that_is_added_later() {
    let options =
        [("table.fields.additional.placement", "region:header"), ("table.field.additional.missing", "ignore")];
    for mode in MODES {
        let mut shop = Ordinary::start(&*WALPOST, mode).unwrap();
        shop.insert(ROUTE, "1", "1").unwrap();
        shop.configure(|config| config.router(&options)).unwrap();
        upgrade(&mut shop);
        shop.sql(Role::Owner, ADD_REGION).unwrap();
        assert_next_event_has_region(&shop, "region");
    }
}

fn upgrade(shop: &mut Ordinary) {
    for step in ["walpost config check", "walpost check", "WALPOST_SOURCE__URL"] {
        shell(shop).run(&documented(shop, "upgrading", step));
    }
    shop.roll().unwrap();
}

#[track_caller]
fn assert_next_event_has_region(shop: &Ordinary, header: &str) {
    shop.insert(ROUTE, "1", "2").unwrap();
    call(shop, "wait").assert_success();
    assert_eq!(values(shop, ROUTE), ["1", "2"]);
    assert_eq!(shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap()[1].header(header), Some("eu"));
}

#[test]
#[ignore = "slow: starts a server for each mode"]
fn check_prints_the_command_that_creates_a_forgotten_topic() {
    for mode in MODES {
        let shop = Ordinary::start(&*WALPOST, mode).unwrap();
        shop.insert("payment", "1", "1").unwrap();
        eventually("status to fail", || call(&shop, "status").code() == Some(10));
        super::hints::follow_hint(&shop, "check", "topic_missing");
        call(&shop, "wait --timeout 100s").assert_success();
        assert_eq!(values(&shop, "payment"), ["1"]);
    }
}

#[test]
fn an_added_outbox_is_readable_and_a_second_relay_leaves_it_published() {
    let mut shop = prepare(Mode::Wal);
    let receiver = Webhook::start().unwrap();
    let second = shop.config().set("source", "slot", "'second'").outbox_key("include_routes", "['invoice']");
    let second = receiver.configure(second, &receiver.ports());
    shop.configure(|config| config.outbox("public.shipping", &[])).unwrap();
    let shell = shell(&shop);
    shell.run(&format!(
        "WALPOST_SOURCE__URL={} {}",
        shop.url(Role::Owner),
        documented(&shop, "outboxes", "walpost init --with-outbox")
    ));
    shop.sql(Role::Relay, "TABLE shipping").unwrap();

    fs::write(shell.directory().join("second.toml"), second.to_string()).unwrap();
    let advice = shell.run(&documented(&shop, "outboxes", "init -c second.toml")).output;
    assert!(!advice.says("DROP TABLE"), "{advice}");
    receiver.create_topic(&shop.topic("invoice")).unwrap();
    shop.insert(ROUTE, "1", "1").unwrap();
    shop.insert("invoice", "1", "2").unwrap();
    shell.run("walpost run -c second.toml --drain");
    assert_eq!(receiver.take(&shop.topic("invoice")).unwrap().len(), 1);

    shop.sql(Role::Owner, "REVOKE ALL ON shipping FROM walpost").unwrap();
    call(&shop, "explain --key 1").assert_said(0, &["pending:", "warning: … shipping"]);
}

#[test]
fn a_constant_header_arrives_and_a_date_selects_its_utc_day() {
    for mode in MODES {
        let mut shop = prepare(mode);
        shop.configure(|config| config.outbox_key("headers", "{ id = 'shop' }")).unwrap();
        call(&shop, "config check").assert_said(3, &["[config_conflict]"]);
        shop.configure(|config| config.outbox_key("headers", "{ source = 'the shop' }")).unwrap();
        let today = shop.value("SELECT (now() AT TIME ZONE 'UTC')::date").unwrap();
        shop.insert("order", "1", "1").unwrap();
        call(&shop, "run --drain").assert_success();
        let mut consumer = shop.consumer("order").unwrap();
        assert_eq!(consumer.read_count(1, crate::support::rig::LIMIT).unwrap()[0].header("source"), Some("the shop"));
        call(&shop, &format!("reconcile --since {today}")).assert_said(0, &["midnight UTC", "matching … 1"]);
        call(&shop, &format!("reconcile --since 2020-01-01 --until {today}")).assert_said(0, &["matching … 0"]);
        call(&shop, &format!("reconcile --since 2020-01-01 --until {today} --json"))
            .assert_said(0, &["since … 2020-01-01T00:00:00", &format!("until … {today}T00:00:00")]);
        call(&shop, &format!("dlq list --since {today}")).assert_said(0, &["midnight UTC"]);
    }
}
