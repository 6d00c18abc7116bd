//! A rolling update from the last release, while writers commit, loses and reorders nothing. It needs no `init` first.
//! The same holds for the way back, and a pause binds the instances of both versions.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;
use std::time::Duration;

use walpost_testkit::consumer::Received;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::Says as _;
use walpost_testkit::servers::{Postgres, PostgresEndpoint, released_binary, shared_kafka};

use crate::support::rig::{LIMIT, WALPOST, eventually};

/// Version 0.8.0.
const RELEASE: &str = "2b09a283";

/// Each writer has one key, and numbers its events from 0.
const WRITERS: usize = 3;

/// What a test needs to write events while it changes the deployment.
struct Writers {
    committed: [AtomicUsize; WRITERS],
    /// Each writer waits once it has committed this many events.
    limits: [AtomicUsize; WRITERS],
    is_stopping: AtomicBool,
}

impl Writers {
    fn new() -> Self {
        let limits = [const { AtomicUsize::new(usize::MAX) }; WRITERS];
        Self { committed: Default::default(), limits, is_stopping: AtomicBool::new(false) }
    }

    /// Lets each writer commit this many further events.
    fn allow(&self, events: usize) {
        for (committed, limit) in self.committed.iter().zip(&self.limits) {
            limit.store(committed.load(Ordering::Relaxed).saturating_add(events), Ordering::Relaxed);
        }
    }

    fn write(&self, writer: usize, url: &str, columns: &str) {
        let server = PostgresEndpoint::at(url).unwrap();
        while !self.is_stopping.load(Ordering::Relaxed) {
            let number = self.committed[writer].load(Ordering::Relaxed);
            if number >= self.limits[writer].load(Ordering::Relaxed) {
                thread::sleep(Duration::from_millis(20));
                continue;
            }
            let insert = format!(
                "INSERT INTO outbox ({columns}) VALUES ('{ROUTE}', '{writer}', 'Changed', '{number}');
                 SELECT pg_sleep(0.02)"
            );
            server.psql("shop", &insert).unwrap();
            self.committed[writer].fetch_add(1, Ordering::Relaxed);
        }
    }

    fn total(&self) -> usize {
        self.committed.iter().map(|count| count.load(Ordering::Relaxed)).sum()
    }
}

/// Stops the writers, also if the test fails.
struct Stop<'a>(&'a Writers);

impl Drop for Stop<'_> {
    fn drop(&mut self) {
        self.0.is_stopping.store(true, Ordering::Relaxed);
    }
}

fn records(shop: &Ordinary) -> Vec<Received> {
    shop.consumer(ROUTE).unwrap().read_to_end(LIMIT).unwrap().to_vec()
}

/// Waits until events that were committed after this call have been published.
#[track_caller]
fn await_progress(shop: &Ordinary, writers: &Writers, what: &str) {
    let wanted = writers.total() + 5 * WRITERS;
    eventually(what, || BTreeSet::from_iter(records(shop).iter().map(|record| record.header("id"))).len() >= wanted);
}

fn roll_to(shop: &mut Ordinary, program: &Path) {
    shop.walpost.set_program(program);
    for stopped in shop.roll().unwrap() {
        stopped.assert_success();
    }
}

/// Asserts that nothing is published while the writers commit further events.
#[track_caller]
fn assert_paused(shop: &Ordinary, writers: &Writers) {
    let published = records(shop).len();
    let wanted = writers.total() + 20 * WRITERS;
    eventually("further commits", || writers.total() >= wanted);
    assert_eq!(records(shop).len(), published);
}

/// Replaces the instances, and pauses the relay while both versions are running.
fn roll_with_a_pause(shop: &mut Ordinary, writers: &Writers, program: &Path) {
    shop.walpost.set_program(program);
    shop.instances.push(shop.start_instance().unwrap());
    shop.instances.remove(0).stop(LIMIT).unwrap().assert_success();
    await_progress(shop, writers, "both versions to publish");
    shop.call(&["pause"]).unwrap().assert_success();
    assert_paused(shop, writers);
    roll_to(shop, program);
    assert_paused(shop, writers);
    shop.call(&["resume"]).unwrap().assert_success();
    await_progress(shop, writers, "the events after the pause");
}

/// Goes back to the release while a topic has a queue. The release probes all rows of a queue in turn, three a second,
/// and sends only the first of each key. So the queue must have the same few rows however long the update takes.
fn go_back_with_a_paused_topic(shop: &mut Ordinary, writers: &Writers, release: &Path) {
    writers.allow(0);
    shop.call(&["wait"]).unwrap().assert_success();
    roll_with_a_paused_topic(shop, writers, release, 7);
}

/// Replaces the instances, so that one version sends the rows that the other has deferred. Each writer commits at most
/// `events` between the pause and the end of the update.
fn roll_with_a_paused_topic(shop: &mut Ordinary, writers: &Writers, program: &Path, events: usize) {
    let topic = shop.topic(ROUTE);
    shop.call(&["pause", "--topic", &topic]).unwrap().assert_success();
    writers.allow(events);
    let count_deferred = "SELECT count(*) >= 20 FROM walpost.dead_letter WHERE ended_at IS NULL";
    eventually("the deferred rows", || shop.value(count_deferred).unwrap() == "t");
    roll_to(shop, program);
    writers.allow(usize::MAX);
    shop.call(&["resume", "--topic", &topic]).unwrap().assert_success();
    await_progress(shop, writers, "the events of the paused topic");
}

fn update_under_writers(mut shop: Ordinary, mode: Mode, release: &Path) {
    shop.start_instances().unwrap();
    let writers = Writers::new();
    let url = shop.url(Role::Application);
    let columns = shop.columns;
    thread::scope(|scope| {
        let _stop = Stop(&writers);
        for writer in 0..WRITERS {
            let (writers, url) = (&writers, &url);
            scope.spawn(move || writers.write(writer, url, columns));
        }
        await_progress(&shop, &writers, "the release to publish");

        shop.call(&["pause"]).unwrap().assert_success();
        roll_to(&mut shop, Path::new(&*WALPOST));
        assert_paused(&shop, &writers);
        shop.call(&["resume"]).unwrap().assert_success();
        await_progress(&shop, &writers, "this version to publish before init");
        shop.call(&["status"]).unwrap().assert_success();

        shop.call_as(Role::Owner, &["init", "--grant-to", Role::Relay.name()]).unwrap().assert_success();
        // After the short migration, the relay's role owns the DLQ.
        shop.call(&["init"]).unwrap().assert_success();
        await_progress(&shop, &writers, "this version to publish after init");

        roll_with_a_pause(&mut shop, &writers, release);
        roll_with_a_pause(&mut shop, &writers, Path::new(&*WALPOST));
        if mode == Mode::Wal {
            go_back_with_a_paused_topic(&mut shop, &writers, release);
            roll_with_a_paused_topic(&mut shop, &writers, Path::new(&*WALPOST), usize::MAX);
        }
    });
    shop.call(&["wait"]).unwrap().assert_success();

    // The instances have stopped cleanly, so there is no duplicate either.
    let mut published: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for record in records(&shop) {
        published.entry(record.key_text()).or_default().push(record.value_text());
    }
    for (writer, committed) in writers.committed.iter().enumerate() {
        let expected = Vec::from_iter((0..committed.load(Ordering::Relaxed)).map(|number| number.to_string()));
        assert_eq!(published[&writer.to_string()], expected, "the key {writer}");
    }
    let status = shop.call(&["status"]).unwrap();
    status.assert_success();
    assert!(!status.output.says("walpost init"), "{}", status.output);
}

fn update_each_set_up(mode: Mode) {
    let release = released_binary(RELEASE).unwrap();
    update_under_writers(Ordinary::prepare(&release, mode).unwrap(), mode, &release);
    let long_form = Ordinary::prepare_long_form(&release, mode, Postgres::builder(), shared_kafka()).unwrap();
    update_under_writers(long_form, mode, &release);
}

#[test]
fn wal_mode_keeps_publishing_through_an_update_from_the_last_release() {
    update_each_set_up(Mode::Wal);
}

#[test]
fn poll_mode_keeps_publishing_through_an_update_from_the_last_release() {
    update_each_set_up(Mode::Poll);
}
