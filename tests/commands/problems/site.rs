//! A relay that was set up as the README shows, and every view that a person on call has of it.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::thread;

use serde_json::json;
use walpost_testkit::destinations::{PubSub, Reply, Server, Webhook};
use walpost_testkit::ordinary::{Mode, Ordinary, ROUTE, Role};
use walpost_testkit::relay::{Config, Relay, Says as _, Walpost, ask};
use walpost_testkit::servers::{PostgresEndpoint, Tool, free_port, wait_until};

use super::views::page_text;
use crate::support::rig::{LIMIT, WALPOST, eventually};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Destination {
    Kafka,
    Webhook,
    PubSub,
}

/// A destination other than Kafka.
pub(super) enum Receiver {
    Webhook(Webhook),
    PubSub(Box<PubSub>),
}

impl Receiver {
    fn server(&self) -> &dyn Server {
        match self {
            Self::Webhook(server) => server,
            Self::PubSub(server) => &**server,
        }
    }

    /// Gives these keys these answers, and accepts all others.
    pub(super) fn fail_keys(&self, answers: &[(&str, Reply)]) {
        match self {
            Self::Webhook(server) => server.fail_keys(answers),
            Self::PubSub(server) => server.fail_keys(answers),
        }
    }

    /// Returns a part of the hint for this HTTP status.
    pub(super) fn hint_for(&self, status: u16) -> &'static str {
        match (self, status) {
            (_, 429) => "limits.events_per_second",
            (Self::Webhook(_), _) => "receiver",
            (Self::PubSub(_), 404) => "gcloud pubsub topics create",
            (Self::PubSub(_), _) => "service health",
        }
    }
}

/// What the views must say while an incident lasts.
pub(super) struct Expected<'a> {
    /// Patterns in `status` on the relay's host, on the page and in the log.
    pub(super) causes: &'a [&'a str],
    /// Patterns in `status` on another host. It has no message of the relay's.
    pub(super) remote: &'a [&'a str],
    /// A part of a hint in `status` and on the page.
    pub(super) hint: &'a str,
    /// An alert that fires if the metrics stay as they are.
    pub(super) alert: &'a str,
}

pub(super) struct Site {
    relay: Option<Relay>,
    pub(super) shop: Ordinary,
    pub(super) mode: Mode,
    receiver: Option<Receiver>,
    address: SocketAddr,
}

impl Site {
    pub(super) fn new(mode: Mode, destination: Destination) -> Self {
        let shop = Ordinary::prepare(&*WALPOST, mode).unwrap();
        let address = SocketAddr::from(([127, 0, 0, 1], free_port().unwrap()));
        let mut site = Self { relay: None, shop, mode, receiver: None, address };
        site.set("http", "listen", &format!("'{address}'"));
        site.set("http", "stalled_after_ms", "2000");
        site.set("log", "style", "'brief'");
        let receiver = match destination {
            Destination::Kafka => return site,
            Destination::Webhook => Receiver::Webhook(Webhook::start().unwrap()),
            Destination::PubSub => Receiver::PubSub(Box::new(PubSub::start().unwrap())),
        };
        site.change_destination(|config| receiver.server().configure(config, &receiver.server().ports()));
        site.receiver = Some(receiver);
        site.create_topic(ROUTE);
        site
    }

    pub(super) fn set(&mut self, section: &str, key: &str, value: &str) {
        self.shop.configure(|config| config.set(section, key, value)).unwrap();
    }

    pub(super) fn change_destination(&mut self, change: impl FnOnce(Config) -> Config) {
        self.shop.configure(change).unwrap();
    }

    pub(super) fn receiver(&self) -> &Receiver {
        self.receiver.as_ref().unwrap()
    }

    pub(super) fn pubsub(&self) -> &PubSub {
        let Receiver::PubSub(server) = self.receiver() else { panic!("this site has another destination") };
        server
    }

    pub(super) fn create_topic(&self, route: &str) {
        match &self.receiver {
            Some(receiver) => receiver.server().create_topic(&self.shop.topic(route)).unwrap(),
            None => self.shop.create_topic(route).unwrap(),
        }
    }

    pub(super) fn admin(&self, script: &str) {
        self.shop.sql(Role::Administrator, script).unwrap();
    }

    /// Starts a relay with the current file, after it has ended the previous one.
    pub(super) fn start(&mut self) {
        self.stop();
        let relay = self.shop.walpost.start().unwrap();
        eventually("the status page", || ask(self.address, "GET", "/livez").is_ok());
        self.relay = Some(relay);
    }

    pub(super) fn stop(&mut self) {
        if let Some(relay) = self.relay.take() {
            relay.stop(LIMIT).unwrap();
        }
    }

    pub(super) fn insert(&self, route: &str, key: &str) {
        self.shop.insert(route, key, "1").unwrap();
    }

    /// Runs a statement in a transaction that stays open until its session is terminated.
    pub(super) fn keep_open(&self, statement: &str) {
        let url = self.shop.url(Role::Owner);
        let script = format!("BEGIN; {statement}; SELECT pg_sleep(600)");
        thread::spawn(move || PostgresEndpoint::at(&url).unwrap().psql("shop", &script));
        let sleepers = "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep'";
        eventually("the transaction", || self.shop.value(sleepers).unwrap() == "1");
    }

    pub(super) fn status(&self) -> String {
        self.shop.call(&["status"]).unwrap().output
    }

    /// Returns what `status` prints on a host that cannot reach the relay's port.
    pub(super) fn remote_status(&self) -> String {
        let config = self.shop.config().set("http", "listen", &format!("'127.0.0.1:{}'", free_port().unwrap()));
        Walpost::new(&*WALPOST, &config).unwrap().call(&["status"]).unwrap().output
    }

    pub(super) fn page(&self) -> String {
        page_text(self.address)
    }

    pub(super) fn log(&self) -> String {
        self.relay.as_ref().unwrap().log()
    }

    pub(super) fn is_ready(&self) -> bool {
        ask(self.address, "GET", "/readyz").unwrap().status == 200
    }

    /// Returns the value of the first sample with this name, or NaN.
    pub(super) fn metric(&self, name: &str) -> f64 {
        let samples = self.samples();
        let sample = samples.iter().find(|(series, _)| series.starts_with(&format!("{name}{{")));
        sample.map_or(f64::NAN, |(_, value)| value.parse().unwrap())
    }

    /// Returns each series with the labels that Prometheus adds, and its value.
    fn samples(&self) -> Vec<(String, String)> {
        let mut samples = Vec::new();
        for line in ask(self.address, "GET", "/metrics").unwrap().body.lines() {
            let Some((series, value)) = line.rsplit_once(' ').filter(|_| !line.starts_with('#')) else { continue };
            let (name, labels) = series.split_once('{').unwrap_or((series, "}"));
            samples.push((format!(r#"{name}{{job="walpost",instance="one",{labels}"#), value.to_owned()));
        }
        samples
    }

    /// Returns whether an alert would fire if the metrics stayed as they are for 20 minutes.
    fn fires(&self, alert: &str) -> bool {
        let mut series = Vec::new();
        for (name, value) in self.samples().iter().filter(|(name, _)| !name.contains("_bucket{")) {
            series.push(json!({ "series": name, "values": format!("{value}x20") }));
        }
        let query = format!(r#"count(ALERTS{{alertname="{alert}",alertstate="firing"}}) > bool 0"#);
        let expectation = json!({ "expr": query, "eval_time": "20m", "exp_samples": [{ "labels": "{}", "value": 1 }] });
        let test = json!({
            "rule_files": [Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/prometheus/alerts.yml")],
            "tests": [{ "interval": "1m", "input_series": series, "promql_expr_test": [expectation] }],
        });
        let file = self.shop.walpost.folder().join("alerts.test.yml");
        fs::write(&file, test.to_string()).unwrap();
        let ended = Tool::PROMTOOL.command().unwrap().args(["test", "rules"]).arg(file).output().unwrap();
        let printed = format!("{}{}", String::from_utf8_lossy(&ended.stdout), String::from_utf8_lossy(&ended.stderr));
        assert!(ended.status.success() || printed.contains("got: nil"), "{printed}");
        ended.status.success()
    }

    fn everything(&self) -> String {
        let Self { mode, .. } = self;
        let commands = format!("status:\n{}\nfrom another host:\n{}", self.status(), self.remote_status());
        format!("in {mode:?} mode\n{commands}\npage:\n{}\nlog:\n{}", self.page(), self.log())
    }

    /// Waits until the condition holds, and shows all views if it does not.
    #[track_caller]
    pub(super) fn wait_for(&self, what: &str, condition: impl FnMut() -> bool) {
        assert!(wait_until(what, LIMIT, condition).is_ok(), "timed out waiting for {what} {}", self.everything());
    }

    /// Waits until all views show the incident, and returns the output of `status`.
    #[track_caller]
    pub(super) fn assert_shown(&self, expected: &Expected<'_>) -> String {
        let has_all = |view: &str, patterns: &[&str]| patterns.iter().all(|pattern| view.says(pattern));
        let has_hint = |view: &str| view.lines().any(|line| line.starts_with("hint:") && line.contains(expected.hint));
        let is_complete = |view: &str| has_all(view, expected.causes) && has_hint(view);
        self.wait_for("the page", || is_complete(&self.page()));
        self.wait_for("the log", || has_all(&self.log(), expected.causes));
        let mut status = String::new();
        self.wait_for("status, with the page's summary", || {
            status = self.status();
            is_complete(&status) && summary(&status) == summary(&self.page())
        });
        assert_ne!(summary(&status), "healthy", "{status}");
        self.wait_for("status on another host", || has_all(&self.remote_status(), expected.remote));
        self.wait_for(expected.alert, || self.fires(expected.alert));
        eprintln!("{}", self.everything());
        status
    }

    /// Waits until no view shows the incident any more, and all events are published.
    #[track_caller]
    pub(super) fn assert_ended(&self, expected: &Expected<'_>) {
        let is_well = |view: &str| summary(view) == "healthy" && view.contains("none waiting");
        self.wait_for("a healthy page", || is_well(&self.page()) && self.is_ready());
        self.wait_for("a healthy status", || is_well(&self.status()));
        self.wait_for("a healthy status on another host", || summary(&self.remote_status()) == "healthy");
        self.wait_for("the alert to resolve", || !self.fires(expected.alert));
        self.shop.call(&["wait"]).unwrap().assert_success();
    }
}

fn summary(view: &str) -> &str {
    view.lines().next().unwrap_or_default().trim_start_matches("status:").trim()
}

/// Returns the command or statement of a hint, which begins with `start` and ends with its line.
#[track_caller]
pub(super) fn suggested<'a>(status: &'a str, start: &str) -> &'a str {
    let position = status.find(start).unwrap_or_else(|| panic!("no {start:?} in:\n{status}"));
    status[position..].lines().next().unwrap()
}
