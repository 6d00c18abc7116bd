//! The Prometheus alert rules.

use std::collections::BTreeSet;

use serde_json::Value;
use walpost_testkit::servers::Tool;

use super::{ALERTS, assert_metrics_exist, items, output_of, yaml};
use crate::support::manual::{anchor, read};

const UNIT_TESTS: &str = "deploy/prometheus/alerts.test.yml";

fn rules() -> Vec<Value> {
    let file = &yaml(&read(ALERTS))[0];
    let rules: Vec<Value> = items(&file["groups"]).flat_map(|group| items(&group["rules"])).cloned().collect();
    assert!(rules.len() > 10, "only {} rules", rules.len());
    rules
}

#[test]
fn alerts_read_existing_metrics() {
    for rule in rules() {
        assert_metrics_exist(rule["expr"].as_str().unwrap());
    }
}

#[test]
fn aggregations_keep_the_namespace() {
    for rule in rules() {
        let expression = rule["expr"].as_str().unwrap();
        assert_eq!(expression.matches(" by (").count(), expression.matches(" by (namespace,").count(), "{expression}");
    }
}

#[test]
fn alerts_link_to_runbook_entries() {
    let runbook = read("docs/runbook.md");
    let url = |heading| format!("docs/runbook.md#{}", anchor(heading));
    let entries: Vec<String> = runbook.lines().filter_map(|line| line.strip_prefix("## ")).map(url).collect();
    for rule in rules() {
        let link = &rule["annotations"]["runbook_url"];
        assert!(entries.iter().any(|entry| link == entry), "{}: {link}", rule["alert"]);
    }
}

#[test]
fn production_page_lists_exactly_the_critical_alerts() {
    let page = read("docs/production.md");
    let (_, rest) = page.split_once("| Critical alert |").unwrap();
    let rows = rest.lines().skip(2).take_while(|line| line.starts_with('|'));
    let listed: BTreeSet<&str> = rows.map(|row| row.split('`').nth(1).unwrap()).collect();
    let rules = rules();
    let critical = rules.iter().filter(|rule| rule["labels"]["severity"] == "critical");
    assert_eq!(listed, critical.map(|rule| rule["alert"].as_str().unwrap()).collect());
}

#[test]
fn every_alert_fires_and_stays_quiet_in_a_unit_test() {
    let file = &yaml(&read(UNIT_TESTS))[0];
    let checks: Vec<&Value> = items(&file["tests"]).flat_map(|test| items(&test["alert_rule_test"])).collect();
    for rule in rules() {
        let own = checks.iter().filter(|check| check["alertname"] == rule["alert"]);
        let fires: Vec<bool> = own.map(|check| items(&check["exp_alerts"]).next().is_some()).collect();
        assert!(fires.contains(&true) && fires.contains(&false), "{}: {fires:?}", rule["alert"]);
    }
}

#[test]
#[ignore = "slow: installs Prometheus"]
fn promtool_accepts_the_configuration_and_passes_the_unit_tests() {
    let promtool = |arguments: &[&str]| output_of(Tool::PROMTOOL.command().unwrap().args(arguments));
    promtool(&["check", "config", "--lint-fatal", "deploy/prometheus/prometheus.yml"]);
    promtool(&["test", "rules", UNIT_TESTS]);
}
