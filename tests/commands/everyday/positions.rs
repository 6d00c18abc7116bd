//! A header carries an event's position, and an interval becomes a number.

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, Role};

use super::{call, prepare};
use crate::support::rig::{LIMIT, eventually};

const HEADERS: &str = "{ position = '{position()}', transaction = '{transaction()}' }";

fn start_with(headers: &str, mut shop: Ordinary) -> Ordinary {
    shop.configure(|config| config.outbox_key("headers", headers)).unwrap();
    shop.call_as(Role::Administrator, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
    shop.start_instances().unwrap();
    shop
}

fn records(shop: &Ordinary, route: &str) -> Vec<Received> {
    shop.consumer(route).unwrap().read_to_end(LIMIT).unwrap().to_vec()
}

#[test]
fn deferred_and_replayed_events_keep_their_position_and_rows_from_the_table_have_none() {
    let shop = start_with(HEADERS, prepare(Mode::Wal));
    let rows = "('order', 'a', 'T', '0'), ('late', 'a', 'T', '1'), ('no legal topic', 'b', 'T', '2')";
    shop.sql(Role::Application, &format!("INSERT INTO outbox ({}) VALUES {rows}", shop.columns)).unwrap();
    shop.insert("order", "a", "3").unwrap();
    eventually("two entries", || call(&shop, "dlq list --json").output.lines().count() == 2);
    call(&shop, "tail --last 4 --no-follow").assert_said(5, &["[tail_bad_row]"]);
    shop.create_topic("late").unwrap();
    shop.sql(Role::Owner, "UPDATE outbox SET aggregatetype = 'order' WHERE aggregateid = 'b'").unwrap();
    call(&shop, "dlq replay --state failed --changed --yes").assert_success();
    call(&shop, "wait").assert_success();

    let mut all = [records(&shop, "order"), records(&shop, "late")].concat();
    all.sort_by_key(Received::value_text);
    let positions = Vec::from_iter(all.iter().map(|record| record.header("position").unwrap()));
    let transaction = all[0].header("transaction").unwrap();
    assert_eq!(positions[..3], [0, 1, 2].map(|ordinal| format!("{transaction}-{ordinal:016X}")));
    assert!(transaction.len() == 16 && positions[3] > positions[2] && positions[3].len() == 33, "{positions:?}");
    call(&shop, "reconcile --since 1h").assert_success();

    call(&shop, "replay --key a --yes").assert_success();
    let replayed = Vec::from_iter(records(&shop, "late").into_iter().skip(1));
    assert_eq!((replayed[0].header("position"), replayed[0].header("transaction")), (None, None));
}

#[test]
fn position_is_refused_outside_a_header_and_in_poll_mode() {
    let mut shop = prepare(Mode::Poll);
    shop.configure(|config| config.outbox_key("headers", HEADERS)).unwrap();
    call(&shop, "config check").assert_said(3, &["[config_conflict] … no position"]);
    shop.configure(|config| config.outbox_key("headers", "{}").outbox_key("key", "'{key}:{position()}'")).unwrap();
    call(&shop, "config check").assert_said(3, &["[placeholder_invalid] … only a header"]);
}

#[test]
fn interval_has_the_length_that_postgresql_gives_it() {
    for mode in super::MODES {
        let shop = prepare(mode);
        shop.sql(Role::Owner, "ALTER TABLE outbox ADD ttl interval").unwrap();
        let shop = start_with("{ ms = '{ttl|millis}', s = '{ttl|seconds}' }", shop);
        let intervals = "ARRAY['0', '90.0005 s', '-1.5 s', '1 year 14 mons -3 days 04:05:06', '-178000000 years']";
        let insert = format!(
            "INSERT INTO outbox ({}, ttl) SELECT 'order', 'a', 'T', \
             to_jsonb(floor(extract(epoch FROM ttl) * 1000) || ' ' || floor(extract(epoch FROM ttl))), ttl \
             FROM unnest({intervals}::interval[]) AS ttl",
            shop.columns
        );
        shop.sql(Role::Application, &insert).unwrap();
        call(&shop, "wait").assert_success();
        let records = records(&shop, "order");
        assert_eq!(records.len(), 5);
        for record in records {
            let numbers = format!("\"{} {}\"", record.header("ms").unwrap(), record.header("s").unwrap());
            assert_eq!(numbers, record.value_text());
        }
    }
}
