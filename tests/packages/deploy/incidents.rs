//! Stages incidents for the chart's two replicas, and checks which alerts a real Prometheus fires.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use serde_json::{Value, json};
use walpost_testkit::checker::Repeats;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Operation, Prometheus, Right, shared_kafka, wait_until};

use super::dashboard::{dashboard, query};
use super::helm::SECRETS;
use super::installation::Installation;
use super::items;
use crate::support::credentials::guarded_kafka;
use crate::support::manual::{anchor, read};
use crate::support::rig::{LIMIT, breakable_kafka, eventually, sleep_for};

/// The rules' durations of up to 15 minutes, each with a shorter one. The limit for latency stays.
const SHORTER: [(&str, &str); 8] = [
    ("> 60", "> 10"),
    (r#""2m""#, r#""10s""#),
    (r#""5m""#, r#""20s""#),
    (r#""10m""#, r#""30s""#),
    (r#""15m""#, r#""45s""#),
    ("[5m]", "[20s]"),
    ("[15m]", "[45s]"),
    ("> 900", "> 45"),
];

/// Long enough for each of those rules to fire.
const INCIDENT: Duration = Duration::from_secs(60);

/// The alerts for a running relay that publishes nothing.
const STALLED: [&str; 3] = ["WalpostNobodyPublishes", "WalpostBehind", "WalpostPendingEventOld"];

struct Stage {
    prometheus: Prometheus,
    active: Relay,
    standby: Relay,
    installation: Installation,
    rules: Value,
}

impl Stage {
    /// Starts both replicas and Prometheus, and publishes one event.
    fn start(mut installation: Installation) -> Self {
        // This Prometheus sends no token.
        installation.values["secret"]["env"] = json!({});
        // The delivery check expects no header but the ID.
        installation.values["config"]["outbox"][0].as_object_mut().unwrap().remove("type_header").unwrap();
        installation.values["config"]["http"] = json!({ "stalled_after_ms": 2000 });
        installation.values["config"]["retry"] = json!({ "max_ms": 1000 });
        let release = installation.render();
        installation.run_job(release.object("Job"), 0, &[]);
        let active = installation.start_pod(&release);
        let standby = installation.start_pod(&release);
        installation.rig.insert("key", 0, 1);
        installation.rig.assert_delivered(Repeats::Forbidden);

        let rules = release.object("PrometheusRule")["spec"].clone();
        let scaled = SHORTER.iter().fold(rules.to_string(), |text, (long, short)| text.replace(long, short));
        let file = installation.write("rules.yaml", &scaled);
        let addresses = [&active, &standby].map(|relay| relay.http_address(LIMIT).unwrap());
        let prometheus = Prometheus::start(Path::new(&file), &[("orders", &addresses)]).unwrap();
        eventually("both replicas to be scraped", || query(&prometheus, "walpost_live").len() == 2);
        Self { prometheus, active, standby, installation, rules }
    }

    /// Returns the alerts that have fired at any time.
    fn fired(&self) -> BTreeSet<String> {
        let mut names = BTreeSet::new();
        for alert in query(&self.prometheus, r#"max_over_time(ALERTS{alertstate="firing"}[1h])"#) {
            assert_eq!(alert["metric"]["namespace"], "test", "{alert}");
            names.insert(alert["metric"]["alertname"].as_str().unwrap().to_owned());
        }
        names
    }

    /// Asserts that exactly these alerts fire, and that the runbook leads from each of them to the cause.
    #[track_caller]
    fn assert_alerts(&self, expected: &[&[&str]], cause: &str) {
        let expected: BTreeSet<String> = expected.concat().into_iter().map(str::to_owned).collect();
        sleep_for(INCIDENT);
        // The comparison below explains a timeout.
        let _ = wait_until("the alerts", LIMIT, || self.fired().is_superset(&expected));
        assert_eq!(self.fired(), expected, "{:?}", query(&self.prometheus, "walpost_findings"));
        assert!([&self.active, &self.standby].iter().any(|relay| relay.log().contains(cause)), "{cause} is not logged");
        for rule in items(&self.rules["groups"]).flat_map(|group| items(&group["rules"])) {
            if expected.contains(rule["alert"].as_str().unwrap()) {
                let (_, entry) = rule["annotations"]["runbook_url"].as_str().unwrap().split_once('#').unwrap();
                assert!(runbook_covers(entry, cause), "the entry {entry} does not lead to {cause}");
            }
        }
    }

    fn insert(&self) {
        self.installation.rig.insert("key", 1, 1);
    }

    /// Asserts that the delayed event arrives.
    fn assert_recovers(&self) {
        self.installation.rig.assert_delivered(Repeats::Allowed);
    }
}

/// Returns whether a runbook entry names the code, or links to an entry that does.
fn runbook_covers(entry: &str, code: &str) -> bool {
    let runbook = read("docs/runbook.md");
    let entries = || runbook.split("\n## ").map(|text| (anchor(text.lines().next().unwrap()), text));
    let (_, first) = entries().find(|(name, _)| name == entry).unwrap();
    let mut reachable = entries().filter(|(name, _)| name == entry || first.contains(&format!("(#{name})")));
    reachable.any(|(_, text)| text.contains(&format!("`{code}`")))
}

/// Waits until the status page's first problem has this cause, and the page has that problem's level.
#[track_caller]
fn assert_headline(relay: &Relay, cause: &str) {
    let mut page = Value::Null;
    let shown = wait_until("the headline", LIMIT, || {
        page = relay.get("/status.json", LIMIT).unwrap().body.parse().unwrap();
        page["problems"][0]["codes"][1] == cause && page["level"] == page["problems"][0]["level"]
    });
    assert!(shown.is_ok(), "{:#}", page["problems"]);
}

const FOR_MISSING_TOPIC: &str = "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
                                 VALUES (gen_random_uuid(), 'unknown', 'key', 'Changed', '{}', 1)";

#[test]
#[ignore = "slow: waits for alerts"]
fn broker_down() {
    let mut kafka = breakable_kafka();
    let stage = Stage::start(Installation::new("incident_broker", kafka.endpoint()));
    kafka.kill9().unwrap();
    stage.insert();
    stage.assert_alerts(&[&STALLED, &["WalpostCircuitBreakerOpen"]], "kafka_unreachable");
    assert_headline(&stage.active, "kafka_unreachable");

    let dashboard = dashboard();
    let panel = items(&dashboard["panels"]).find(|panel| panel["title"] == "Circuit breaker").unwrap();
    let shown = query(&stage.prometheus, &panel["targets"][0]["expr"].as_str().unwrap().replace("$job", "orders"));
    assert_eq!(shown.iter().map(|series| &series["metric"]["state"]).collect::<Vec<_>>(), ["open"]);
    kafka.start_again().unwrap();
    stage.assert_recovers();
}

#[test]
#[ignore = "slow: waits for alerts"]
fn topic_missing_and_rows_deferred() {
    let stage = Stage::start(Installation::new("incident_deferred", shared_kafka()));
    stage.installation.rig.sql(FOR_MISSING_TOPIC);
    let alerts = ["WalpostDeadLetters", "WalpostEventsLostOrStopped", "WalpostPendingEventOld"];
    stage.assert_alerts(&[&alerts], "rows_deferred");
}

#[test]
#[ignore = "slow: waits for alerts"]
fn topic_missing_and_stream_held() {
    let mut installation = Installation::new("incident_topic", shared_kafka());
    installation.values["config"]["dead_letter"]["on_closed_route"] = json!("hold");
    let stage = Stage::start(installation);
    stage.installation.rig.sql(FOR_MISSING_TOPIC);
    stage.assert_alerts(&[&STALLED, &["WalpostHeld", "WalpostRetries", "WalpostCircuitBreakerOpen"]], "topic_missing");
    assert_headline(&stage.active, "topic_missing");
}

#[test]
#[ignore = "slow: waits for alerts"]
fn oversized_row() {
    let stage = Stage::start(Installation::new("incident_row", shared_kafka()));
    stage.installation.rig.sql(
        "INSERT INTO outbox (id, aggregatetype, aggregateid, type, payload, seq) \
         VALUES (gen_random_uuid(), 'order', 'key', 'Changed', to_jsonb(repeat('x', 2000000)), 1)",
    );
    stage.assert_alerts(&[&["WalpostDeadLetters"]], "record_exceeds_producer_limit");
}

#[test]
#[ignore = "slow: waits for alerts"]
fn slot_dropped() {
    let stage = Stage::start(Installation::new("incident_slot", shared_kafka()));
    let rig = &stage.installation.rig;
    let drop_slot = format!(
        "SELECT pg_terminate_backend(active_pid, 5000) FROM pg_replication_slots WHERE slot_name = '{0}'; \
         SELECT pg_drop_replication_slot('{0}')",
        rig.database.name()
    );
    // Otherwise a replica would take the slot between the two statements.
    stage.standby.sigstop().unwrap();
    stage.active.sigstop().unwrap();
    rig.sql(&drop_slot);
    // Whether a replica reports the missing slot before it exits is a race, which this pause excludes.
    stage
        .prometheus
        .while_paused(|| {
            for relay in [&stage.active, &stage.standby] {
                relay.sigcont().unwrap();
                eventually("the replica to exit", || !relay.is_running());
            }
        })
        .unwrap();
    stage.assert_alerts(&[&["WalpostNobodyPublishes"]], "slot_missing");
    rig.call(&["status"]).assert_said(10, &["[slot_missing]"]);
}

#[test]
#[ignore = "slow: waits for alerts"]
fn postgres_password_rotated() {
    let stage = Stage::start(Installation::new("incident_postgres", shared_kafka()));
    let rig = &stage.installation.rig;
    let role = rig.database.name();
    rig.sql(&format!("ALTER ROLE {role} PASSWORD 'second'"));
    // The active replica keeps its connections, so no alert is critical yet.
    let warnings = ["WalpostStandbyCannotTakeOver", "WalpostReconnects", "WalpostFinding"];
    stage.assert_alerts(&[&warnings], "login_failed");
    assert_headline(&stage.standby, "login_failed");

    rig.sql(&format!("SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename = '{role}'"));
    stage.insert();
    stage.assert_alerts(&[&warnings, &STALLED, &["WalpostSlotMetricsStale"]], "login_failed");
    assert_headline(&stage.active, "login_failed");
    stage.installation.set_secret("password", "second");
    stage.assert_recovers();
}

/// The broker makes clients log in again every three seconds, so the rotation also stops the active replica.
#[test]
#[ignore = "slow: waits for alerts"]
fn kafka_password_rotated() {
    let kafka = guarded_kafka();
    let mut installation = Installation::new("incident_kafka", kafka.endpoint());
    let mut user = kafka.add_user(installation.rig.database.name(), "first").unwrap();
    let topic = installation.rig.topic("0.order");
    user.allow_on_topic(true, &topic, &[Operation::Write]).unwrap();
    user.wait_until_allowed(true, Right::Write, &topic).unwrap();
    installation.set_secret("kafka", "first");
    installation.values["config"]["sink"]["kafka"] = json!({
        "bootstrap.servers": kafka.sasl_bootstrap(),
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": kafka.certificates().unwrap().authority,
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": user.name(),
        "sasl.password": format!("${{file:{SECRETS}/kafka}}"),
    });
    let stage = Stage::start(installation);
    user.set_password("second").unwrap();
    assert_headline(&stage.active, "kafka_login_failed");
    stage.insert();
    stage.assert_alerts(&[&STALLED, &["WalpostCircuitBreakerOpen"]], "kafka_login_failed");
    assert_headline(&stage.active, "kafka_login_failed");
    assert_headline(&stage.standby, "kafka_login_failed");
    stage.installation.set_secret("kafka", "second");
    stage.assert_recovers();
}
