//! A command needs only the secrets that it uses, and takes the application's URL.

use std::process::Command;

use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Config, Ended, toml_string};

use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, Rig, WALPOST};
use crate::support::shell::{Shell, section};

const MISSING: &str = "'${file:/nonexistent/secret}'";

fn call(shop: &Ordinary, command: &str) -> Ended {
    shop.call(&Vec::from_iter(command.split(' '))).unwrap()
}

fn with_kafka_login(config: Config) -> Config {
    config
        .set("sink.kafka", "security.protocol", "'sasl_ssl'")
        .set("sink.kafka", "sasl.mechanism", "'SCRAM-SHA-512'")
        .set("sink.kafka", "sasl.username", "'walpost'")
        .set("sink.kafka", "sasl.password", MISSING)
        .set("sink.kafka", "ssl.ca.location", "'/nonexistent/ca.pem'")
}

#[test]
fn commands_work_without_the_secrets_of_kafka_and_the_status_page() {
    for mode in [Mode::Wal, Mode::Poll] {
        let mut shop = Ordinary::prepare(&*WALPOST, mode).unwrap();
        shop.configure(|config| config.set("http", "token", "'0123456789abcdef'")).unwrap();
        let relay = shop.start_instance().unwrap();
        shop.insert(ROUTE, "1", "1").unwrap();
        shop.sql(Role::Owner, "GRANT DELETE ON outbox TO walpost").unwrap();
        shop.configure(|config| {
            let config = config.set("sink.kafka", "bootstrap.servers", "'${UNSET_BROKERS}'");
            with_kafka_login(config).set("http", "token", MISSING)
        })
        .unwrap();
        for command in ["wait", "init", "dlq list", "history", "explain --key 1", "prune --older-than 7d"] {
            let ended = call(&shop, command);
            assert!(ended.code() == Some(0) && !ended.output.contains("warning"), "{command}: {ended:?}");
        }
        let status = shop.call_beside(&relay, &["status"]).unwrap();
        status.assert_said(0, &["status:     healthy\n", "http.token, which you cannot read"]);
        for command in ["run", "check", "config check", "reconcile --since 1h", "replay --since 1h"] {
            call(&shop, command).assert_said(3, &["[config_file_unreadable]", "sasl.password"]);
        }
    }
}

#[test]
fn status_needs_the_login_to_a_checkpoint_in_kafka() {
    let mut rig = Rig::with_tables("secrets", &["public.outbox"]);
    rig.keep_all_in_kafka();
    rig.configure(with_kafka_login);
    rig.call(&["status"]).assert_said(3, &["[config_file_unreadable]", "sasl.password"]);
}

#[test]
fn an_unknown_address_is_no_change_of_the_destination() {
    let mut shop = Ordinary::before_migration(&*WALPOST, Mode::Wal).unwrap();
    let to_webhook = |config: Config, url: &str| config.sink("webhook").set("sink.webhook", "url", url);
    shop.configure(|config| to_webhook(config, "'${UNSET_URL}'").set("sink.webhook", "token", MISSING)).unwrap();
    shop.call_as(Role::Administrator, &["init", "--with-outbox", "--grant-to", "walpost"]).unwrap().assert_success();
    let without_secrets = shop.config();
    // The relay has nothing to send, so it never connects to this address.
    let url = toml_string(&format!("http://127.0.0.1:{}/events", shop.postgres.endpoint().port()));
    shop.walpost.configure(&to_webhook(shop.config(), &url).unset("sink.webhook", "token")).unwrap();
    let relay = shop.start_instance().unwrap();
    assert!(!relay.log().contains("sink_recorded"), "{}", relay.log());

    shop.walpost.configure(&without_secrets).unwrap();
    call(&shop, "status").assert_said(0, &["status:     healthy\n"]);
}

#[test]
fn a_generated_password_works_in_the_url() {
    let mut shop = Ordinary::prepare(&*WALPOST, Mode::Wal).unwrap();
    for password in ["q3Zk/8fT+u0Lw1xVb7Rr2mN=", "a?b#c@d%"] {
        shop.sql(Role::Administrator, &format!("ALTER ROLE walpost PASSWORD '{password}'")).unwrap();
        let login = format!("walpost:${{file:{}}}@", shop.write_password(password).unwrap().display());
        let url = toml_string(&shop.url_without_password("walpost").replace("walpost@", &login));
        shop.configure(|config| config.unset("source", "password_file").set("source", "url", &url)).unwrap();
        call(&shop, "run --drain").assert_success();
    }
}

#[test]
fn the_manuals_variables_and_the_applications_url_replace_the_file() {
    let shop = Ordinary::before_migration(&*WALPOST, Mode::Poll).unwrap();
    let page = read("docs/deploy-details.md");
    let variables = blocks(section(&page, "Platforms without files"), "shell")[0];
    let mut shell = Shell::new();
    shell.before(&variables.replace("kafka:9092", shop.kafka.bootstrap()));
    shell.before(&format!("export WALPOST_OUTBOX__TOPIC='{}' WALPOST_HTTP__LISTEN=off", shop.topic("{route}")));
    shell.before(&format!("export DATABASE_URL='{}?pool_max_conns=10&TimeZone=UTC'", shop.url(Role::Owner)));
    shell.run("walpost init --with-outbox");
    shop.insert(ROUTE, "1", "1").unwrap();
    shell.run("walpost run --drain");
    let records = shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().to_vec();
    assert_eq!(Vec::from_iter(records.iter().map(|record| record.header("eventType"))), [Some("Changed")]);
}

#[test]
fn a_header_that_no_event_could_have_stops_the_start() {
    let config = "[source]\nurl = 'postgres://walpost@127.0.0.1:1/shop'\n[[outbox]]\ntable = 'public.outbox'\n\
                  headers = { authorization = 'Bearer test' }\n[sink]\ntype = 'webhook'\n\
                  [sink.webhook]\nurl = 'http://127.0.0.1:1/'";
    let shell = Shell::new();
    std::fs::write(shell.directory().join("walpost.toml"), config).unwrap();
    for arguments in [&["config", "check"][..], &["run"]] {
        let output = Command::new(&*WALPOST).args(arguments).current_dir(shell.directory()).output().unwrap();
        let log = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.code() == Some(3) && log.contains("header authorization"), "{log}");
    }
}
