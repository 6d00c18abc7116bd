//! `dlq drop`, `dlq erase` and `dlq unmark` succeed only if they come in time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU16, AtomicUsize, Ordering};

use walpost_testkit::destinations::{HttpServer, Reply, Webhook};
use walpost_testkit::relay::Relay;

use crate::support::dlq::{open, wait_for_open};
use crate::support::events::{call, events_rig};
use crate::support::rig::{LIMIT, Rig, eventually};
use crate::support::shop::Shop;
use crate::support::wording;

/// Makes the receiver leave a request unanswered.
const NO_ANSWER: u16 = 0;

/// A shop whose receiver answers all requests with one status, and counts them.
struct Scene {
    shop: Shop,
    status: Arc<AtomicU16>,
    requests: Arc<AtomicUsize>,
    _server: HttpServer,
}

impl Scene {
    fn new(mode: &str, first_status: u16) -> Self {
        let status = Arc::new(AtomicU16::new(first_status));
        let requests = Arc::new(AtomicUsize::new(0));
        let answer = Arc::clone(&status);
        let counter = Arc::clone(&requests);
        let server = HttpServer::start(move |_| {
            let status = answer.load(Ordering::SeqCst);
            counter.fetch_add(1, Ordering::SeqCst);
            if status == NO_ANSWER { Reply::Never } else { Reply::Status(status) }
        })
        .unwrap();
        let mut shop = Shop::open(mode, &Webhook::start().unwrap(), server.port());
        shop.set("retry", "max_ms", "500");
        Self { shop, status, requests, _server: server }
    }

    /// Returns a scene in WAL mode whose relay keeps retrying the replay of dead letter 1.
    fn with_failing_replay() -> (Self, Relay) {
        let scene = Self::new("wal", 422);
        let relay = scene.shop.rig.start();
        scene.shop.write(1, "'k'");
        wait_for_open(&scene.shop.rig, 1);
        scene.answer(503);
        scene.shop.call("dlq replay --id 1 --yes").assert_success();
        scene.await_request();
        (scene, relay)
    }

    fn answer(&self, status: u16) {
        self.status.store(status, Ordering::SeqCst);
    }

    fn requests(&self) -> usize {
        self.requests.load(Ordering::SeqCst)
    }

    fn await_request(&self) {
        let before = self.requests();
        eventually("another attempt", || self.requests() > before);
    }

    fn begin(&self, line: &str) -> Relay {
        self.shop.rig.walpost.begin(&line.split(' ').collect::<Vec<_>>()).unwrap()
    }
}

fn states(rig: &Rig) -> String {
    let entries = open(rig, &["--state", "unmarked,replay,drop,sent,dropped"]);
    entries.iter().map(|entry| entry["state"].as_str().unwrap()).collect::<Vec<_>>().join(" ")
}

fn kill(rig: &Rig, relay: Relay) {
    relay.kill9().unwrap();
    eventually("a free slot", || rig.walsender().is_none());
}

#[test]
fn drop_fails_while_the_relay_retries_and_holds_after_a_restart() {
    let (scene, relay) = Scene::with_failing_replay();
    let shop = &scene.shop;
    shop.call("dlq unmark --id 1 --yes").assert_said(5, &["[dlq_too_late] … dead letter 1"]);
    assert_eq!(states(&shop.rig), "replay");
    shop.call("dlq drop --key k --yes").assert_said(5, &["[dlq_too_late] … dead letter 1", "dlq drop --id 1 --yes"]);
    shop.call("dlq erase --key k --wait 0s --yes").assert_said(12, &["[dlq_erase_incomplete] … too late"]);

    kill(&shop.rig, relay);
    shop.call("dlq drop --id 1 --yes").assert_success();
    let requests = scene.requests();
    scene.answer(204);
    let _relay = shop.rig.start();
    eventually("the drop", || states(&shop.rig) == "dropped");
    assert_eq!(scene.requests(), requests);
}

#[test]
fn drop_and_erasure_fail_if_the_retry_succeeds() {
    for line in ["dlq drop --id 1 --yes", "dlq erase --key k --yes"] {
        let (scene, _relay) = Scene::with_failing_replay();
        let command = scene.begin(line);
        eventually("the mark", || states(&scene.shop.rig) == "drop");
        scene.answer(204);
        command.wait(LIMIT).unwrap().assert_said(5, &["[dlq_too_late] … dead letter 1 … published"]);
    }
}

#[test]
fn drop_succeeds_once_the_replay_has_failed_for_good() {
    let (scene, _relay) = Scene::with_failing_replay();
    let command = scene.begin("dlq drop --id 1 --yes");
    eventually("the mark", || states(&scene.shop.rig) == "drop");
    scene.answer(422);
    command.wait(LIMIT).unwrap().assert_said(0, &[&wording::marked(1)]);
    assert_eq!(states(&scene.shop.rig), "dropped");
}

#[test]
fn unmark_counts_only_the_drops_that_cannot_have_begun_in_either_store() {
    for is_in_kafka in [false, true] {
        let (mut rig, _) = events_rig("too_late_unmark");
        rig.configure(|config| config.outbox_key("headers_column", r#""headers""#));
        if is_in_kafka {
            rig.keep_all_in_kafka();
        }
        rig.init();
        rig.sql("INSERT INTO events (aggregateid, headers) VALUES ('a', '1'), ('b', '1'), ('b', NULL), ('c', '1')");
        let relay = rig.start_streaming();
        wait_for_open(&rig, 4);
        call(&rig, "dlq drop --key c --yes").assert_success();
        call(&rig, "dlq drop --key b --cause parked --yes").assert_success();
        assert_eq!(states(&rig), "waiting waiting drop dropped");

        // The frozen relay could have read any mark at the front of a queue.
        relay.sigstop().unwrap();
        let dropping = rig.walpost.begin(&["dlq", "drop", "--key", "a", "--yes"]).unwrap();
        eventually("the mark", || states(&rig).starts_with("drop "));
        call(&rig, "dlq unmark --all --yes").assert_said(5, &[&wording::unmarked(1), "[dlq_too_late]"]);
        assert_eq!(states(&rig), "drop waiting waiting dropped");

        kill(&rig, relay);
        dropping.wait(LIMIT).unwrap().assert_success();
        call(&rig, "dlq unmark --all --yes").assert_said(0, &[&wording::unmarked(1)]);
        assert_eq!(states(&rig), "waiting waiting waiting dropped");
    }
}

#[test]
fn drop_of_a_sent_entry_fails() {
    let (scene, _relay) = Scene::with_failing_replay();
    scene.answer(204);
    wait_for_open(&scene.shop.rig, 0);
    scene.shop.call("dlq drop --id 1 --yes").assert_said(5, &["[dlq_too_late] … published"]);
    scene.shop.call("dlq drop --key k --yes").assert_said(0, &["[dlq_no_match]"]);
}

#[test]
fn polled_row_is_deleted_only_between_two_attempts() {
    let scene = Scene::new("poll", 503);
    let shop = &scene.shop;
    shop.write(2, "'k'");
    let _relay = shop.rig.start();
    wait_for_open(&shop.rig, 2);
    shop.call("dlq erase --key k --yes").assert_said(0, &["erased 2 rows"]);
    let requests = scene.requests();
    scene.answer(204);
    shop.write(1, "'other'");
    shop.call("wait").assert_success();
    assert_eq!(scene.requests(), requests + 1);
}

#[test]
fn polled_row_is_kept_while_its_attempt_is_open() {
    let mut scene = Scene::new("poll", NO_ANSWER);
    scene.shop.set("sink.webhook", "timeout_ms", "120000");
    let shop = &scene.shop;
    shop.write(1, "'k'");
    shop.rig.sql("UPDATE outbox SET attempt_count = 1, next_attempt_at = now(), last_error = 'down'");
    let _relay = shop.rig.start();
    eventually("the attempt", || scene.requests() == 1);
    shop.call("dlq drop --id 1 --yes").assert_said(5, &["[dlq_too_late] … 1 row"]);
    assert_eq!(shop.rig.value("SELECT count(*) FROM outbox"), "1");
}
