//! The recipes in `docs/changes.md`, while the application writes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use walpost_testkit::consumer::Received;
use walpost_testkit::destinations::{Server as _, Webhook};
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Says as _, toml_string};
use walpost_testkit::servers::{Authentication, Postgres, PostgresEndpoint};

use super::{call, documented, prepare, shell};
use crate::support::manual::read;
use crate::support::rig::{LIMIT, WALPOST, eventually, sleep_for};
use crate::support::shell::{commands_and_output, section};

const KEYS: u32 = 3;
const BACKDATED: u32 = 1_000_000;

/// Writes the numbers from 0 on, each with the key of its remainder.
struct Writer {
    url: Arc<Mutex<String>>,
    committed: Arc<Mutex<BTreeSet<u32>>>,
    is_stopped: Arc<AtomicBool>,
    thread: JoinHandle<()>,
}

impl Writer {
    fn start(shop: &Ordinary) -> Self {
        let url = Arc::new(Mutex::new(shop.url(Role::Application)));
        let committed = Arc::new(Mutex::new(BTreeSet::new()));
        let is_stopped = Arc::new(AtomicBool::new(false));
        let thread = std::thread::spawn({
            let (url, committed, is_stopped) = (url.clone(), committed.clone(), is_stopped.clone());
            move || {
                for number in (0..).take_while(|_| !is_stopped.load(Ordering::Relaxed)) {
                    let columns = Mode::Wal.columns();
                    let key = number % KEYS;
                    let insert =
                        format!("INSERT INTO outbox ({columns}) VALUES ('{ROUTE}', '{key}', 'Set', '{number}')");
                    let endpoint = PostgresEndpoint::at(&url.lock().unwrap()).unwrap();
                    if endpoint.psql("shop", &insert).is_ok() {
                        committed.lock().unwrap().insert(number);
                    }
                    sleep_for(Duration::from_millis(100));
                }
            }
        });
        Self { url, committed, is_stopped, thread }
    }

    fn await_more_events(&self) {
        let count = || self.committed.lock().unwrap().len();
        let wanted = count() + 6;
        eventually("more events", || count() >= wanted);
    }

    fn finish(self) -> BTreeSet<u32> {
        self.await_more_events();
        self.is_stopped.store(true, Ordering::Relaxed);
        self.thread.join().unwrap();
        self.committed.lock().unwrap().clone()
    }
}

fn stop_instances(shop: &mut Ordinary) {
    for instance in shop.instances.drain(..).rev() {
        instance.stop(LIMIT).unwrap().assert_success();
    }
}

fn run(shop: &Ordinary, script: &str) {
    let mut shell = shell(shop);
    shell.before(&format!("OWNER_URL='{}' RELAY_URL='{}'", shop.url(Role::Owner), shop.url(Role::Relay)));
    shell.run(script);
}

fn commands_of(heading: &str) -> String {
    commands_and_output(section(&read("docs/changes.md"), heading)).0
}

fn received(shop: &Ordinary) -> Vec<u32> {
    let number = |record: &Received| record.value_text().parse().unwrap();
    shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().iter().map(number).collect()
}

/// Asserts that every event has arrived, that each key's first copies are in order, and that it ends on its newest.
#[track_caller]
fn assert_complete(committed: &BTreeSet<u32>, received: &[u32]) {
    let mut seen = BTreeSet::new();
    let mut newest = BTreeMap::new();
    let mut last = BTreeMap::new();
    for &number in received {
        if seen.insert(number) {
            assert!(newest.insert(number % KEYS, number) < Some(number), "{number} is late in {received:?}");
        }
        last.insert(number % KEYS, number);
    }
    assert_eq!(last, newest);
    assert!(committed.is_subset(&seen), "lost: {:?}", committed - &seen);
}

#[track_caller]
fn assert_clean_status(shop: &Ordinary) {
    eventually("an instance to take the slot", || call(shop, "status").status.success());
    for instance in &shop.instances {
        let status = shop.call_beside(instance, &["status"]).unwrap();
        assert!(status.status.success() && !status.output.says("warning:"), "{}\n{}", status.output, instance.log());
    }
}

/// Asserts that a prune removes a new row, and that this command then leaves none.
#[track_caller]
fn assert_prunes(shop: &Ordinary, command: &str) {
    shop.insert(ROUTE, "new", "0").unwrap();
    call(shop, "wait").assert_success();
    eventually("the new row to be pruned", || {
        call(shop, "prune --older-than published --yes").assert_success();
        shop.value("SELECT count(*) FROM outbox WHERE aggregateid = 'new'").unwrap() == "0"
    });
    eventually("an empty outbox", || {
        run(shop, command);
        shop.value("SELECT count(*) FROM outbox").unwrap() == "0"
    });
}

/// Starts a shop whose relay may prune.
fn start() -> Ordinary {
    let mut shop = prepare(Mode::Wal);
    run(&shop, &documented(&shop, "retention", "init --with-prune"));
    shop.start_instances().unwrap();
    shop
}

fn prune_unproven(shop: &Ordinary) -> String {
    documented(shop, "changes", "walpost prune").replace("7d", "1s")
}

/// Writes a number that the [`Writer`] never reaches, with a key of its own and yesterday's time.
fn insert_backdated(shop: &Ordinary, number: u32) {
    let insert = format!(
        "INSERT INTO outbox ({}, created_at) VALUES ('{ROUTE}', '{number}', 'Set', '{number}', now() - interval '1 day')",
        Mode::Wal.columns()
    );
    shop.sql(Role::Application, &insert).unwrap();
}

#[test]
#[ignore = "slow: runs pg_upgrade"]
fn a_major_upgrade_loses_no_event() {
    let mut shop = start();
    let scram = Authentication::Scram { password: Role::Administrator.password() };
    let mut new = Postgres::builder().default_settings().authentication(scram).own_system_identifier().start().unwrap();
    insert_backdated(&shop, BACKDATED);
    let is_settled = "SELECT settled_xid % 4294967296 > (SELECT xmin::text::int8 FROM outbox) FROM walpost.horizon";
    eventually("the horizon to pass that row", || shop.value(is_settled).is_ok_and(|value| value == "t"));
    let writer = Writer::start(&shop);
    writer.await_more_events();
    stop_instances(&mut shop);
    run(&shop, &documented(&shop, "changes", "pg_drop_replication_slot"));
    insert_backdated(&shop, BACKDATED + 1);
    writer.await_more_events();

    new.upgrade_from(&mut shop.postgres).unwrap();
    shop.postgres = new;
    let url = toml_string(&shop.url_without_password(Role::Relay.name()));
    shop.configure(|config| config.set("source", "url", &url)).unwrap();
    *writer.url.lock().unwrap() = shop.url(Role::Application);
    writer.await_more_events();
    call(&shop, "run").assert_said(33, &["walpost repair … checkpoint forget"]);
    let preview = call(&shop, "repair --fill --since 1h");
    preview.assert_said(0, &["loses no row"]);
    assert!(!preview.output.says("warning:"), "{}", preview.output);
    run(&shop, &documented(&shop, "changes", "--since 1h --yes"));
    shop.start_instances().unwrap();

    let committed = writer.finish();
    call(&shop, "wait").assert_success();
    let (backdated, others): (Vec<u32>, Vec<u32>) = received(&shop).iter().partition(|number| **number >= BACKDATED);
    assert_eq!(backdated, [BACKDATED, BACKDATED + 1]);
    assert_complete(&committed, &others);
    assert_clean_status(&shop);
    assert_prunes(&shop, &prune_unproven(&shop));
}

#[test]
fn partitioning_loses_no_event() {
    let mut shop = start();
    let writer = Writer::start(&shop);
    writer.await_more_events();
    run(&shop, &commands_of("Partition the outbox"));
    let committed = writer.finish();
    call(&shop, "wait").assert_success();
    let received = received(&shop);
    assert_complete(&committed, &received);
    assert_eq!(received.len(), committed.len());

    let is_noticed = "SELECT observed #>> '{publications,public.outbox,0,relation}' = 'outbox'::regclass::oid::text
                      FROM walpost.publisher";
    eventually("the relay to notice the new table", || shop.value(is_noticed).unwrap() == "t");
    assert_clean_status(&shop);
    shop.sql(Role::Owner, "DROP TABLE outbox_old").unwrap();
    shop.roll().unwrap();
    assert_clean_status(&shop);
    assert_prunes(&shop, "walpost prune --older-than 1s --include-unproven --yes");
}

#[test]
fn a_replacement_in_two_steps_stays_reported_until_its_rows_are_sent() {
    let mut shop = Ordinary::start(&*WALPOST, Mode::Wal).unwrap();
    shop.insert(ROUTE, "1", "1").unwrap();
    call(&shop, "wait").assert_success();
    stop_instances(&mut shop);
    let replace = "ALTER TABLE outbox RENAME TO outbox_old; CREATE TABLE outbox (LIKE outbox_old INCLUDING ALL)";
    shop.sql(Role::Owner, replace).unwrap();
    shop.insert(ROUTE, "1", "2").unwrap();
    run(&shop, &documented(&shop, "retention", "init --with-prune"));
    call(&shop, "check").assert_said(0, &["warning: [outbox_rows_skipped]"]);

    shop.start_instances().unwrap();
    shop.roll().unwrap();
    let status = call(&shop, "status");
    status.assert_said(10, &["[outbox_rows_skipped]", "walpost replay"]);
    assert!(!call(&shop, "wait --timeout 20s").status.success());
    call(&shop, "prune --older-than 1s --include-unproven --yes").assert_said(4, &["[prune_unproven]", "gap"]);

    call(&shop, "replay --outbox public.outbox --since 2h --include-unproven --yes").assert_success();
    assert_eq!(received(&shop), [1, 2]);
    shop.roll().unwrap();
    assert_clean_status(&shop);
}

#[test]
fn a_gap_before_the_first_start_stays_reported() {
    let mut shop = Ordinary::prepare(&*WALPOST, Mode::Wal).unwrap();
    shop.sql(Role::Administrator, "ALTER PUBLICATION walpost DROP TABLE outbox").unwrap();
    shop.insert(ROUTE, "1", "1").unwrap();
    shop.sql(Role::Administrator, "ALTER PUBLICATION walpost ADD TABLE outbox").unwrap();
    shop.start_instances().unwrap();
    shop.roll().unwrap();
    call(&shop, "status").assert_said(10, &["[outbox_rows_skipped]"]);
    call(&shop, "replay --outbox public.outbox --since 2h --include-unproven --yes").assert_success();
    assert_eq!(received(&shop), [1]);
}

#[test]
#[ignore = "slow: waits for the proof of new rows"]
fn a_move_to_another_broker_sends_each_event_once() {
    let mut shop = start();
    let receiver = Webhook::start().unwrap();
    receiver.create_topic(&shop.topic(ROUTE)).unwrap();
    let writer = Writer::start(&shop);
    writer.await_more_events();
    stop_instances(&mut shop);
    let mut numbers = received(&shop);
    shop.configure(|config| receiver.configure(config, &receiver.ports())).unwrap();
    run(&shop, &documented(&shop, "changes", "walpost check"));
    shop.start_instances().unwrap();

    let committed = writer.finish();
    call(&shop, "wait").assert_success();
    for record in receiver.take(&shop.topic(ROUTE)).unwrap() {
        numbers.push(record.value_text().parse().unwrap());
    }
    assert_complete(&committed, &numbers);
    assert_eq!(numbers.len(), committed.len());
    assert_clean_status(&shop);
    assert_prunes(&shop, &prune_unproven(&shop));
}

#[test]
fn withdrawn_events_never_arrive() {
    let mut shop = start();
    shop.insert(ROUTE, "1", "1").unwrap();
    shop.insert("payment", "wrong", "100").unwrap();
    eventually("a deferred row", || call(&shop, "dlq list").output.says("wrong"));
    stop_instances(&mut shop);
    shop.insert(ROUTE, "wrong", "101").unwrap();
    shop.insert(ROUTE, "1", "4").unwrap();
    shop.create_topic("payment").unwrap();

    run(&shop, &commands_of("Withdraw wrong events"));
    call(&shop, "explain --key wrong").assert_success();
    shop.start_instances().unwrap();
    shop.insert(ROUTE, "1", "7").unwrap();
    call(&shop, "wait").assert_success();
    let received = received(&shop);
    assert_complete(&BTreeSet::from([1, 4, 7]), &received);
    assert!(!received.contains(&101), "{received:?}");
    assert_eq!(shop.consumer("payment").unwrap().read_to_end(LIMIT).unwrap().len(), 0);
    assert_clean_status(&shop);
    assert_prunes(&shop, &prune_unproven(&shop));
}

#[test]
fn explain_says_that_a_deleted_row_is_still_published() {
    let shop = prepare(Mode::Wal);
    shop.insert(ROUTE, "wrong", "1").unwrap();
    shop.sql(Role::Owner, "DELETE FROM outbox").unwrap();
    assert!(call(&shop, "explain --key wrong").log.says("a deleted row is still published"));
}

#[test]
fn wait_reports_a_gap_that_no_relay_has_seen_yet() {
    let shop = prepare(Mode::Wal);
    call(&shop, "run --drain").assert_success();
    for (change, repair) in [
        ("ALTER PUBLICATION walpost DROP TABLE outbox", "ALTER PUBLICATION walpost ADD TABLE outbox"),
        (
            "ALTER TABLE outbox RENAME TO first; CREATE TABLE outbox (LIKE first INCLUDING ALL)",
            "BEGIN; ALTER TABLE outbox RENAME TO second; CREATE TABLE outbox (LIKE first INCLUDING ALL);
             ALTER PUBLICATION walpost ADD TABLE outbox; COMMIT",
        ),
    ] {
        shop.sql(Role::Owner, change).unwrap();
        shop.insert(ROUTE, "1", "1").unwrap();
        shop.sql(Role::Owner, repair).unwrap();
        call(&shop, "wait --timeout 5s").assert_said(4, &["[outbox_rows_skipped]"]);
        call(&shop, "init --accept-gap public.outbox").assert_success();
        assert!(!call(&shop, "check").output.says("[outbox_rows_skipped]"));
    }
}

#[test]
fn init_and_a_drain_point_to_a_gap() {
    let shop = prepare(Mode::Wal);
    call(&shop, "run --drain").assert_success();
    shop.sql(Role::Owner, "ALTER PUBLICATION walpost DROP TABLE outbox").unwrap();
    shop.insert(ROUTE, "1", "1").unwrap();
    let init = shop.call_as(Role::Administrator, &["init"]).unwrap();
    init.assert_said(0, &["[rows_before_publication]", "walpost status"]);
    call(&shop, "run --drain").assert_said(0, &["[outbox_rows_skipped]"]);
}

#[test]
fn a_fill_warns_if_it_resends_a_row_whose_successor_was_pruned() {
    let shop = prepare(Mode::Wal);
    shop.insert(ROUTE, "1", "1").unwrap();
    call(&shop, "run --drain").assert_success();
    shop.sql(Role::Administrator, "DELETE FROM walpost.coverage; DELETE FROM walpost.coverage_range").unwrap();
    run(&shop, &documented(&shop, "retention", "init --with-prune"));
    call(&shop, "run --drain").assert_success();
    shop.insert(ROUTE, "1", "2").unwrap();
    call(&shop, "run --drain").assert_success();
    call(&shop, "prune --older-than published --yes").assert_said(0, &["removed 1 row"]);
    call(&shop, "repair --fill --since 1h --rows-are-kept").assert_said(0, &["warning: … may end on an old event"]);
}
