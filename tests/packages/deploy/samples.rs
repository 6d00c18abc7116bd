//! The sample configurations publish the same record for the same row, and each works on a new database.

use serde_json::Value;
use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Config, Walpost};

use super::helm::{CHART, Release, SECRETS, documented_values, helm, mounted_config};
use super::{items, output_of, yaml};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, WALPOST};
use crate::support::shell::section;

const ID: &str = "01a2d6a6-ad9b-75aa-a847-dd27ff3f9729";

/// Commits the README's row.
fn write_event(shop: &Ordinary) {
    let readme = read("README.md");
    let insert = blocks(&readme, "sql")[0].replace("(aggregatetype", "(id, aggregatetype");
    shop.sql(Role::Owner, &insert.replace("('order'", &format!("('{ID}', 'order'"))).unwrap();
}

/// Returns each file with its name.
fn samples() -> [(&'static str, String); 5] {
    let compose = yaml(&read("docker-compose.yml")).remove(0);
    let tutorial = read("docs/tutorial.md");
    let (_, shown) =
        blocks(section(&tutorial, "2. Write the configuration"), "console")[0].split_once("[source]").unwrap();
    let mut packaged = read("deploy/systemd/walpost.toml");
    for key in ["layout", "type_header"] {
        packaged = packaged.replace(&format!("# {key} ="), &format!("{key} ="));
    }
    [
        ("README", blocks(&read("README.md"), "toml")[0].to_owned()),
        ("tutorial", format!("[source]{shown}")),
        ("Compose", compose["configs"]["walpost"]["content"].as_str().unwrap().to_owned()),
        ("production", blocks(section(&read("docs/production.md"), "3. Write the file"), "text")[0].to_owned()),
        ("Debian package", packaged),
    ]
}

#[test]
fn all_files_give_the_readmes_record_on_a_new_database() {
    for (name, text) in samples() {
        assert!(!text.contains("compression"), "{name}");
        assert!(!text.contains("on_closed_route"), "{name}");
        assert!(text.contains(r#"layout = "debezium""#), "{name}");
        let shop = Ordinary::before_migration(&*WALPOST, Mode::Wal).unwrap();
        let of_server = ["url =", "password_file =", "sslmode =", "sslrootcert ="];
        let lines: Vec<&str> = text.lines().filter(|line| !of_server.iter().any(|key| line.starts_with(key))).collect();
        let mut walpost = Walpost::new(&*WALPOST, &Config::default()).unwrap();
        walpost.configure_as(&lines.join("\n")).unwrap();
        if text.contains("[sink.kafka]") {
            walpost.set_variable("WALPOST_SINK__KAFKA__BOOTSTRAP_SERVERS", shop.kafka.bootstrap());
        }
        walpost.set_variable("WALPOST_SOURCE__URL", &shop.url(Role::Administrator));
        walpost.call(&["init", "--with-outbox", "--grant-to", "walpost"]).unwrap().assert_success();
        write_event(&shop);

        walpost.set_variable("WALPOST_SOURCE__URL", &shop.url(Role::Relay));
        let tail = walpost.begin(&["tail", "--last", "1"]).unwrap();
        let record = tail.wait_for_output(1, LIMIT).unwrap().remove(0);
        assert_eq!(record.topic, "outbox.event.order", "{name}");
        assert_is_readmes(&record, name);
    }
}

#[track_caller]
fn assert_is_readmes(record: &Received, name: &str) {
    let headers = (record.headers.len(), record.id(), record.header("eventType"));
    assert_eq!(headers, (2, Some(ID), Some("OrderPlaced")), "{name}");
    assert_eq!([record.key_text(), record.value_text()], ["42", r#"{"total": 1999}"#], "{name}");
}

/// Runs the container of a pod with the test's addresses and secrets.
fn run_container(shop: &Ordinary, pod: &Value, arguments: &[&str]) {
    let directory = shop.walpost.folder().to_str().unwrap();
    let address = format!("127.0.0.1:{}/shop", shop.postgres.endpoint().port());
    let local = |text: &str| {
        let text = text.replace("postgres:5432/app", &address).replace("kafka:9092", shop.kafka.bootstrap());
        text.replace(SECRETS, directory).replace("/run/secrets/job/", &format!("{directory}/job-"))
    };
    let mut walpost = Walpost::new(&*WALPOST, &Config::default()).unwrap();
    walpost.configure_as(&local(mounted_config(pod))).unwrap();
    walpost.set_variable("WALPOST_HTTP__LISTEN", "off");
    walpost.set_variable("WALPOST_OUTBOX__TOPIC", &shop.topic("{route}"));
    for variable in items(&pod["spec"]["containers"][0]["env"]) {
        if let Some(value) = variable["value"].as_str() {
            walpost.set_variable(variable["name"].as_str().unwrap(), &local(value));
        }
    }
    walpost.call(arguments).unwrap().assert_success();
}

#[test]
#[ignore = "slow: installs Helm"]
fn both_examples_of_the_chart_set_up_a_new_database() {
    let page = read("docs/deploy-details.md");
    let of_administrator = blocks(page.split("### Set up without a migration").nth(1).unwrap(), "yaml")[0];
    for further_values in [None, Some(of_administrator)] {
        let shop = Ordinary::before_migration(&*WALPOST, Mode::Wal).unwrap();
        if further_values.is_some() {
            let create = "CREATE ROLE admin LOGIN REPLICATION PASSWORD 'admin' IN ROLE shop_owner";
            shop.sql(Role::Administrator, create).unwrap();
            shop.write_secret("job-password", "admin").unwrap();
        } else {
            let migration = shop.call(&["config", "sql", "--short", "--with-outbox", "--grant-to", "walpost"]).unwrap();
            shop.sql(Role::Owner, &migration.output).unwrap();
        }
        let values = shop.write_secret("values.yaml", &documented_values()).unwrap();
        let further = shop.write_secret("further.yaml", further_values.unwrap_or("{}")).unwrap();
        let mut template = helm(&["template", "orders", CHART]);
        let release = Release(yaml(&output_of(template.arg("-f").arg(values).arg("-f").arg(further))));

        let job = &release.object("Job")["spec"]["template"];
        let arguments: Vec<&str> = items(&job["spec"]["containers"][0]["args"]).filter_map(Value::as_str).collect();
        run_container(&shop, job, &arguments);
        write_event(&shop);
        run_container(&shop, release.pod(), &["run", "--drain"]);
        assert_is_readmes(&shop.consumer(ROUTE).unwrap().read_count(1, LIMIT).unwrap()[0], "chart");
        assert!(!release.config().contains("compression"), "{}", release.config());
    }
}

#[test]
fn the_runbooks_queries_show_a_relay_that_is_not_running() {
    let page = read("docs/runbook.md");
    let queries = blocks(section(&page, "If you have only psql"), "sql");
    for (mode, query, expected) in [(Mode::Wal, queries[0], ["walpost", "f"]), (Mode::Poll, queries[1], ["0", "1"])] {
        let shop = Ordinary::prepare(&*WALPOST, mode).unwrap();
        write_event(&shop);
        assert_eq!(shop.sql(Role::Owner, query).unwrap()[0][..2], expected);
    }
}
