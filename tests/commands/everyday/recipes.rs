//! The manual's recipes for what the relay does not do by itself.

use walpost_testkit::ordinary::{Mode, Ordinary, Role};
use walpost_testkit::relay::Says as _;

use super::{MODES, call, documented, prepare, shell, values};
use crate::support::manual::{blocks, read};
use crate::support::rig::{LIMIT, WALPOST, eventually};
use crate::support::shell::section;

/// Stands in for `pg_cron`, and runs the job once.
const CRON: &str = "CREATE SCHEMA cron; CREATE FUNCTION cron.schedule(name text, schedule text, command text) \
    RETURNS void LANGUAGE plpgsql AS 'BEGIN EXECUTE command; END'";

/// Runs one SQL block of a section, with the shop's own names for the columns.
fn run_block(shop: &Ordinary, heading: &str, index: usize) {
    let page = read("docs/writing.md");
    let block = blocks(section(&page, heading), "sql")[index];
    shop.sql(Role::Owner, &block.replace("aggregatetype, aggregateid, type, payload", shop.columns)).unwrap();
}

#[test]
fn transaction_ends_large_payloads_and_heartbeats_arrive_in_order() {
    for mode in MODES {
        let mut shop = prepare(mode);
        run_block(&shop, "Mark the end of a transaction", 0);
        run_block(&shop, "Send a large payload by reference", 0);
        shop.configure(|config| config.outbox_key("headers", "{ transaction = '{transaction_id}' }")).unwrap();
        shop.call_as(Role::Administrator, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
        shop.start_instances().unwrap();

        run_block(&shop, "Mark the end of a transaction", 1);
        let large = "('order', '42', 'T', to_jsonb(repeat('x', 5000000))), ('order', '42', 'T', '7')";
        shop.sql(Role::Application, &format!("INSERT INTO outbox ({}) VALUES {large}", shop.columns)).unwrap();
        shop.sql(Role::Owner, CRON).unwrap();
        run_block(&shop, "Send heartbeats", 0);
        call(&shop, "wait").assert_success();

        let records = shop.consumer("order").unwrap().read_to_end(LIMIT).unwrap().to_vec();
        let (heartbeats, events): (Vec<_>, Vec<_>) =
            records.iter().partition(|record| record.key_text() == "heartbeat");
        assert_eq!((heartbeats.len(), events.len()), (1, 5), "{mode:?}");
        let is_of_first = events.iter().map(|event| event.header("transaction") == events[0].header("transaction"));
        assert_eq!(Vec::from_iter(is_of_first), [true, true, true, false, false]);
        assert!(events[2].value_text().contains("events") && events[4].value_text() == "7");
        let reference: serde_json::Value = events[3].value_text().parse().unwrap();
        let id = reference["payload_id"].as_str().unwrap();
        assert_eq!(
            shop.value(&format!("SELECT length(payload) FROM large_payload WHERE id = '{id}'")).unwrap(),
            "5000002"
        );
    }
}

#[test]
fn operator_drops_the_stale_events_of_one_waiting_topic() {
    for mode in MODES {
        let shop = Ordinary::start(&*WALPOST, mode).unwrap();
        let topic = shop.topic("order");
        call(&shop, &format!("pause --topic {topic}")).assert_success();
        for (route, key) in [("order", "a"), ("order", "a"), ("order", "b"), ("late", "a")] {
            shop.insert(route, key, "1").unwrap();
        }
        let limit = shop.value(r#"SELECT to_char(now() AT TIME ZONE 'UTC', 'YYYY-MM-DD"T"HH24:MI:SS.US"Z"')"#).unwrap();
        shop.insert("order", "a", "2").unwrap();
        let listed = |options: &str| call(&shop, &format!("dlq list --json{options}")).output.lines().count();
        eventually("all to wait", || listed("") == 5);
        assert_eq!((listed(&format!(" --committed-before {limit}")), listed(" --committed-before 1h")), (4, 0));

        let drop = |ending: &str| {
            let command = documented(&shop, "pausing", &format!("--committed-before 10m{ending}"));
            shell(&shop).run(&command.replace("outbox.event.billing", &topic).replace("10m", &limit)).output
        };
        let preview = drop("");
        assert!(preview.says("would … 3 ") && preview.says("dry run"), "{preview}");
        assert_eq!(listed(""), 5);
        drop(" --yes");
        call(&shop, "history").assert_said(0, &["dlq drop, 3 events", "what: … committed before"]);
        call(&shop, &format!("resume --topic {topic}")).assert_success();
        shop.create_topic("late").unwrap();
        call(&shop, "wait").assert_success();
        assert_eq!([values(&shop, "order"), values(&shop, "late")], [["2"], ["1"]], "{mode:?}");
    }
}

#[test]
fn scheduled_event_is_not_stale_before_it_was_due() {
    let mut shop = prepare(Mode::Poll);
    shop.configure(|config| config.set("poll", "due_column", "'due_at'")).unwrap();
    shop.call_as(Role::Administrator, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
    shop.start_instances().unwrap();
    call(&shop, &format!("pause --topic {}", shop.topic("order"))).assert_success();
    let insert = format!(
        "INSERT INTO outbox ({}, created_at, next_attempt_at) VALUES \
         ('order', 'reminder', 'T', '1', now() - interval '7 days', now()), \
         ('order', 'stale', 'T', '2', now() - interval '7 days', NULL)",
        shop.columns
    );
    shop.sql(Role::Application, &insert).unwrap();
    eventually("both to wait", || call(&shop, "dlq list --json").output.lines().count() == 2);
    call(&shop, "dlq drop --committed-before 1d --yes").assert_said(0, &["deleted 1 row"]);
    assert_eq!(shop.value("SELECT payload FROM outbox").unwrap(), "1");
}
