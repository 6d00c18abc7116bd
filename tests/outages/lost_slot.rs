//! An instance loses its slot while the destination fails its requests, and a standby takes over.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};

use walpost_testkit::destinations::{HttpServer, Reply};
use walpost_testkit::proxy::Proxy;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::shared_postgres;

use crate::support::rig::{LIMIT, Rig, eventually};

const EVENTS: usize = 5;

/// A relay whose first instance reaches the database through a proxy, and cannot deliver.
struct Takeover {
    rig: Rig,
    network: Proxy,
    first: Relay,
    _second: Relay,
    _server: HttpServer,
    /// The payloads that the destination has accepted.
    accepted: Arc<Mutex<Vec<String>>>,
    is_first_failing: Arc<AtomicBool>,
}

impl Takeover {
    /// Starts both instances, and waits until the first one retries the key's first event. With a `window` of one
    /// record, it has stopped reading the stream by then.
    fn start(window: &str, wal_sender_timeout_ms: &str) -> Self {
        let accepted = Arc::new(Mutex::new(Vec::new()));
        let is_first_failing = Arc::new(AtomicBool::new(true));
        let received = Arc::clone(&accepted);
        let is_failing = Arc::clone(&is_first_failing);
        let server = HttpServer::start(move |request| {
            if request.uri().path() == "/first" && is_failing.load(Ordering::Relaxed) {
                return Reply::Status(502);
            }
            received.lock().unwrap().push(String::from_utf8_lossy(request.body()).into_owned());
            Reply::Status(200)
        })
        .unwrap();
        let url = |path: &str| format!("'http://127.0.0.1:{}/{path}'", server.port());

        let mut rig = Rig::empty("lost_slot");
        rig.sql("CREATE TABLE outbox (id int, aggregatetype text, aggregateid text, payload text)");
        rig.configure(|config| {
            let config = config.outbox("public.outbox", &[]).sink("webhook");
            let config = config.set("sink.webhook", "url", &url("second"));
            // A drain would outlast the test.
            let config = config.set("stop", "timeout_ms", "600000").set("retry", "max_ms", "100");
            config.set("limits", "in_flight_records", window).set(
                "source",
                "wal_sender_timeout_ms",
                wal_sender_timeout_ms,
            )
        });
        rig.init();
        let direct = rig.config.clone();
        let network = Proxy::to_port(shared_postgres().port()).unwrap();
        rig.connect_to_port(network.port());
        rig.configure(|config| config.set("sink.webhook", "url", &url("first")));
        let first = rig.start_streaming();
        rig.configure(|_| direct);
        let second = rig.start();
        second.wait_for_log("[standing_by]", LIMIT).unwrap();
        rig.sql(&format!("INSERT INTO outbox SELECT n, 'order', 'key', n FROM generate_series(1, {EVENTS}) AS n"));
        first.wait_for_log("[record_retried]", LIMIT).unwrap();
        Self { rig, network, first, _second: second, _server: server, accepted, is_first_failing }
    }

    fn terminate_walsender(&self) {
        self.rig.sql(&format!("SELECT pg_terminate_backend({})", self.rig.walsender().unwrap()));
    }

    /// Waits until the first instance has given up its records, and checks that none of them arrives afterwards.
    fn assert_key_ends_on_its_last_event(self) {
        self.first.wait_for_log("[reconnecting]", LIMIT).unwrap();
        self.is_first_failing.store(false, Ordering::Relaxed);
        self.network.pass();
        eventually("all events", || self.accepted.lock().unwrap().len() >= EVENTS);
        self.rig.call(&["wait"]).assert_success();
        self.first.kill9().unwrap();
        assert_eq!(*self.accepted.lock().unwrap(), ["1", "2", "3", "4", "5"]);
    }
}

#[test]
fn instance_that_lost_its_connection_retries_nothing() {
    let takeover = Takeover::start("100", "30000");
    takeover.terminate_walsender();
    takeover.assert_key_ends_on_its_last_event();
}

#[test]
fn instance_with_a_full_window_notices_the_lost_slot() {
    let takeover = Takeover::start("1", "30000");
    takeover.terminate_walsender();
    takeover.assert_key_ends_on_its_last_event();
}

#[test]
#[ignore = "slow: waits for wal_sender_timeout"]
fn instance_that_is_cut_off_with_a_full_window_gives_up_in_time() {
    let takeover = Takeover::start("1", "4000");
    takeover.network.stall();
    takeover.first.wait_for_log("[postgres_silent]", LIMIT).unwrap();
    takeover.assert_key_ends_on_its_last_event();
}
