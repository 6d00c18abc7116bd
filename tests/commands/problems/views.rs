//! Keeps everything that a person reads in five situations, for a relay that was set up as the README shows.
//!
//! Each file in `tests/fixtures/views` has `status`, `dlq list`, `explain` and the log. The status page must have the
//! same lines as `status`. To rewrite the files, set `UPDATE_SNAPSHOTS=1`, and read the difference.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;

use serde_json::Value;
use walpost_core::problem::hint::Hint;
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE};
use walpost_testkit::relay::{Relay, Says as _, ask};
use walpost_testkit::servers::{free_port, wait_until};

use super::snapshot::{in_terminal, without_values};
use crate::support::rig::{LIMIT, WALPOST, eventually};

/// The words that only the glossary explains.
const JARGON: [&str; 7] = ["settled", "fill", "unproven", "gap", "bucket", "checkpoint", "LSN"];

struct Scene {
    shop: Ordinary,
    mode: Mode,
    address: SocketAddr,
}

impl Scene {
    fn new(mode: Mode) -> Self {
        let mut shop = Ordinary::prepare(&*WALPOST, mode).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], free_port().unwrap()));
        shop.configure(|config| {
            let config = config.set("http", "listen", &format!("'{address}'")).set("http", "stalled_after_ms", "2000");
            config.set("log", "style", "'brief'")
        })
        .unwrap();
        Self { shop, mode, address }
    }

    fn start(&self) -> Relay {
        let relay = self.shop.walpost.start().unwrap();
        relay.wait_for_log("the status page is at", LIMIT).unwrap();
        relay
    }

    /// Waits until `status` shows the symptom and the page agrees with it, and then compares with the file.
    #[track_caller]
    fn assert_matches(&self, name: &str, relay: Option<&Relay>, symptom: &str) {
        let mut status = String::new();
        let mut page = String::new();
        let has_developed = wait_until(symptom, LIMIT, || {
            status = self.shop.call(&["status"]).unwrap().output;
            page = relay.map(|_| self.page()).unwrap_or_default();
            status.says(symptom) && (relay.is_none() || outline(&status) == outline(&page))
        });
        assert!(has_developed.is_ok(), "status:\n{status}\npage:\n{page}");
        let file = format!("tests/fixtures/views/{name}_{:?}.txt", self.mode).to_lowercase();
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(file);
        if std::env::var_os("UPDATE_SNAPSHOTS").is_some() {
            return fs::write(path, self.everything(relay)).unwrap();
        }
        let expected = fs::read_to_string(path).unwrap();
        let mut actual = String::new();
        let outcome = wait_until("the snapshot", LIMIT, || {
            actual = self.everything(relay);
            actual.split_whitespace().eq(expected.split_whitespace())
        });
        assert!(outcome.is_ok(), "expected:\n{expected}\nactual:\n{actual}");
        for word in actual.split(|character: char| !character.is_alphabetic()) {
            assert!(!JARGON.contains(&word), "{word} in:\n{actual}");
        }
    }

    fn everything(&self, relay: Option<&Relay>) -> String {
        let mut text = String::new();
        for arguments in ["status", "dlq list", "explain --key 42"] {
            let (output, exit) = in_terminal(&self.shop.walpost, arguments);
            text += &format!("$ walpost {arguments}\n{}(exit code {exit})\n\n", self.normalized(&output));
        }
        if let Some(relay) = relay {
            text += &format!("$ walpost run\n{}", self.normalized(&without_settings(&relay.log())));
        }
        text
    }

    fn normalized(&self, text: &str) -> String {
        without_values(&text.replace(&self.shop.topic(""), "shop.").replace(env!("CARGO_PKG_VERSION"), "VERSION"))
    }

    fn page(&self) -> String {
        page_text(self.address)
    }
}

/// Returns the lines of the page, in the form that `status` prints.
pub(super) fn page_text(address: SocketAddr) -> String {
    let report: Value = serde_json::from_str(&ask(address, "GET", "/status.json").unwrap().body).unwrap();
    let mut lines = Vec::new();
    for problem in report["problems"].as_array().unwrap().iter().filter(|problem| problem["level"] != "info") {
        lines.extend(problem["lines"].as_array().unwrap());
    }
    lines.extend(report["failed"].as_array().unwrap());
    lines.extend(report["overview"].as_array().unwrap());
    let mut text = format!("status: {}\n", report["summary"].as_str().unwrap());
    for line in lines {
        let words: Hint = serde_json::from_value(line["text"].clone()).unwrap();
        text += &format!("{}: {words}\n", line["label"].as_str().unwrap());
    }
    text
}

/// Returns the words that both views must share. The page has a card for each note.
fn outline(report: &str) -> Vec<String> {
    let is_shared = |line: &&str| !line.starts_with("note:");
    let shared = Vec::from_iter(report.lines().filter(is_shared)).join("\n");
    without_values(&shared).split_whitespace().map(str::to_owned).collect()
}

/// Leaves out the entries about the test servers, which have one replica and no limit on their WAL.
fn without_settings(log: &str) -> String {
    let mut kept = String::new();
    let mut is_kept = true;
    for line in log.lines() {
        if !line.starts_with(' ') {
            is_kept = !["replica", "max_slot_wal_keep_size", "fsync"].iter().any(|setting| line.contains(setting));
        }
        if is_kept {
            kept += &format!("{line}\n");
        }
    }
    kept
}

fn healthy(mode: Mode) {
    let scene = Scene::new(mode);
    let relay = scene.start();
    scene.shop.insert(ROUTE, "42", "1").unwrap();
    relay.wait_for_log("published the first event", LIMIT).unwrap();
    scene.assert_matches("healthy", Some(&relay), "idle, none waiting");
}

fn broker_is_down(mode: Mode) {
    let mut scene = Scene::new(mode);
    scene.shop.configure(|config| config.kafka(&format!("127.0.0.1:{}", free_port().unwrap()))).unwrap();
    let relay = scene.start();
    scene.shop.insert(ROUTE, "42", "1").unwrap();
    scene.assert_matches("broker_is_down", Some(&relay), "[sink_unreachable]");
}

fn topic_is_missing(mode: Mode) {
    let scene = Scene::new(mode);
    let relay = scene.start();
    scene.shop.insert("refund", "42", "1").unwrap();
    scene.shop.insert("refund", "42", "2").unwrap();
    scene.assert_matches("topic_is_missing", Some(&relay), "2 events waiting");

    scene.shop.create_topic("refund").unwrap();
    relay.wait_for_log("any more", LIMIT).unwrap();
    eventually("a healthy page", || scene.page().starts_with("status: healthy\n"));
}

fn event_has_failed(mode: Mode) {
    let scene = Scene::new(mode);
    let relay = scene.start();
    scene.shop.insert("new order", "42", "1").unwrap();
    scene.assert_matches("event_has_failed", Some(&relay), "1 event has failed");
}

fn no_relay_runs(mode: Mode) {
    let scene = Scene::new(mode);
    scene.shop.insert(ROUTE, "42", "1").unwrap();
    scene.assert_matches("no_relay_runs", None, "unhealthy");
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn healthy_in_wal_mode() {
    healthy(Mode::Wal);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn healthy_in_poll_mode() {
    healthy(Mode::Poll);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn broker_is_down_in_wal_mode() {
    broker_is_down(Mode::Wal);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn broker_is_down_in_poll_mode() {
    broker_is_down(Mode::Poll);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn topic_is_missing_in_wal_mode() {
    topic_is_missing(Mode::Wal);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn topic_is_missing_in_poll_mode() {
    topic_is_missing(Mode::Poll);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn event_has_failed_in_wal_mode() {
    event_has_failed(Mode::Wal);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn event_has_failed_in_poll_mode() {
    event_has_failed(Mode::Poll);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn no_relay_runs_in_wal_mode() {
    no_relay_runs(Mode::Wal);
}

#[test]
#[ignore = "slow: starts a server, and waits until a relay has noticed the situation"]
fn no_relay_runs_in_poll_mode() {
    no_relay_runs(Mode::Poll);
}
