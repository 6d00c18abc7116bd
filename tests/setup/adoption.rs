//! Setup on an existing database: a generated configuration, grants, and keys from the environment.

use std::process::{Command, Output};

use walpost_testkit::servers::shared_kafka;

use crate::support::events::{events_rig, ids, insert, records};
use crate::support::rig::{Rig, WALPOST};

fn walpost(rig: &Rig, arguments: &[&str], variables: &[(&str, &str)]) -> Output {
    let empty = rig.walpost.folder().join("empty");
    std::fs::create_dir_all(&empty).unwrap();
    Command::new(&*WALPOST).args(arguments).current_dir(empty).envs(variables.iter().copied()).output().unwrap()
}

#[test]
fn three_commands_publish_an_existing_table_as_a_plain_role() {
    let mut rig = Rig::empty("config_new");
    let (name, topic) = (rig.database.name().to_owned(), rig.topic("orders"));
    shared_kafka().create_topic(&topic, 1).unwrap();
    rig.sql(&format!(
        r#"CREATE ROLE {name} LOGIN PASSWORD 'hunter2'; CREATE SCHEMA "Shop"; REVOKE CONNECT ON DATABASE {name} FROM PUBLIC;
           CREATE TABLE "Shop"."OutboxEvent" (id serial PRIMARY KEY, "aggregateId" text, event_type text, topic text,
               body jsonb, headers jsonb, sent_at timestamptz, created_at timestamptz DEFAULT now());
           INSERT INTO "Shop"."OutboxEvent" VALUES (1, 'a', 'Old', '{topic}', '1', NULL, now()),
               (2, 'a', 'Placed', '{topic}', '2', '{{"h": "v"}}', NULL)"#
    ));
    let url = rig.database.endpoint().url_for(&name, Some("hunter2"), &name);
    let new = ["config", "new", "--url", &rig.database.url(), "--brokers", shared_kafka().bootstrap(), "--backfill"];
    let generated = String::from_utf8(walpost(&rig, &new, &[]).stdout).unwrap();
    rig.walpost.configure_as(&generated.replace("\"decide.where", "# ")).unwrap();
    rig.walpost.set_variable("WALPOST_SOURCE__SLOT", &name);
    rig.call(&["init", "--grant-to", "nobody at all"]).assert_said(4, &["[role_missing]"]);
    rig.call(&["init", "--grant-to", &name]).assert_success();
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &url);
    rig.call(&["check"]).assert_success();
    rig.catch_up();
    let records = records(&rig);
    assert_eq!(ids(&records), ["2"], "{generated}");
    let record = &records[0];
    assert_eq!((record.key_text(), record.value_text()), ("a".to_owned(), "2".to_owned()));
    assert_eq!((record.header("eventType"), record.header("h")), (Some("Placed"), Some("v")));
    rig.sql(&format!(r#"INSERT INTO "Shop"."OutboxEvent" VALUES (3, 'a', 'Paid', '{topic}', '3')"#));
    rig.catch_up();
    rig.walpost.set_variable("WALPOST_RETENTION__OLDER_THAN", "7d");
    rig.call(&["check"]).assert_said(0, &["[outbox_delete_denied]"]);
    rig.call(&["prune"]).assert_said(4, &["[outbox_delete_denied]", "init --with-prune --grant-to"]);
    rig.call(&["init", "--grant-to", &name]).assert_said(4, &["[grant_needs_owner]"]);
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &rig.database.url());
    rig.call(&["init", "--grant-to", &name]).assert_success();
    rig.walpost.set_variable("WALPOST_SOURCE__URL", &url);
    rig.call(&["prune", "--older-than", "published", "--yes"]).assert_said(0, &["removed 1 row"]);
}

#[test]
fn config_new_names_what_it_cannot_find() {
    let rig = Rig::empty("config_new_errors");
    let url = rig.database.url();
    for (sql, table, expected) in [
        ("", Some("outbox"), "does not exist"),
        ("CREATE TABLE outbox (id int); CREATE TABLE old_outbox ()", None, "several tables"),
        ("", Some("outbux"), "did you mean"),
        (r#"CREATE TABLE "Events" ()"#, Some("public.Events"), r#"did you mean 'public."Events"'?"#),
    ] {
        rig.sql(sql);
        let arguments = [vec!["config", "new", "--url", &url], table.map_or(vec![], |table| vec!["--table", table])];
        let output = walpost(&rig, &arguments.concat(), &[]);
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.code() == Some(2) && output.stdout.is_empty() && error.contains(expected), "{error}");
    }
}

#[test]
fn environment_replaces_the_file() {
    let (rig, topic) = events_rig("environment");
    let (url, name) = (rig.database.url(), rig.database.name());
    let variables = [
        ("WALPOST_SOURCE__URL", url.as_str()),
        ("WALPOST_SOURCE__SLOT", name),
        ("WALPOST_OUTBOX__TABLE", "public.events"),
        ("WALPOST_OUTBOX__ROUTER__ROUTE_TOPIC_REPLACEMENT", &topic),
        ("WALPOST_SINK__TYPE", "kafka"),
        ("WALPOST_SINK__KAFKA__BOOTSTRAP_SERVERS", shared_kafka().bootstrap()),
        ("WALPOST_HTTP__LISTEN", "off"),
        ("WALPOST_PORT", "tcp://10.0.0.1:9464"),
    ];
    let output = walpost(&rig, &["init"], &variables);
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    insert(&rig, "a", 1, "0");
    let output = walpost(&rig, &["run", "--until", &rig.value("SELECT pg_current_wal_flush_lsn()")], &variables);
    assert!(output.status.success(), "{output:?}");
    assert_eq!(ids(&records(&rig)), ["1"]);
}
