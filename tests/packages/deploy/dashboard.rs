//! The Grafana dashboard. Its queries run against Prometheus directly, without Grafana.

use serde_json::Value;
use walpost_testkit::relay::Relay;
use walpost_testkit::servers::{Postgres, Prometheus, Tool, shared_kafka, wait_until};

use super::{ALERTS, assert_metrics_exist, items, output_of, repository};
use crate::support::manual::read;
use crate::support::rig::{LIMIT, PARTITIONS, Rig};

pub(super) fn dashboard() -> Value {
    read("deploy/grafana/dashboards/walpost.json").parse().unwrap()
}

/// Returns every query once for each job that must have data for it. The jobs are `wal` and `poll`.
fn queries() -> Vec<String> {
    let (dashboard, mut jobs, mut queries) = (dashboard(), &[][..], Vec::new());
    for panel in items(&dashboard["panels"]) {
        if panel["type"] == "row" {
            jobs = match panel["title"].as_str().unwrap() {
                "WAL mode" => &["wal"],
                "Poll mode" => &["poll"],
                _ => &["wal", "poll"],
            };
        }
        for target in items(&panel["targets"]) {
            // A default value would hide a query without data.
            let query = target["expr"].as_str().unwrap().trim_end_matches(" or vector(0)");
            let query = query.replace("$instance", ".+");
            queries.extend(jobs.iter().map(|job| query.replace("$job", job).replace("$__rate_interval", "1m")));
        }
    }
    assert!(queries.len() > 40, "only {} queries", queries.len());
    queries
}

#[test]
fn panels_read_existing_metrics_of_the_selected_relay_and_data_source() {
    let dashboard = dashboard();
    for panel in items(&dashboard["panels"]).filter(|panel| panel["type"] != "row") {
        assert_eq!(panel["datasource"]["uid"], "${datasource}", "{}", panel["title"]);
        for query in items(&panel["targets"]).map(|target| target["expr"].as_str().unwrap()) {
            assert_metrics_exist(query);
            let metrics = query.matches("walpost_").count() + query.matches("process_").count();
            let of_selected = if panel["title"] == "Ready instances of each relay" { 0 } else { metrics };
            assert_eq!(query.matches(r#"{job="$job", instance=~"$instance""#).count(), of_selected, "{query}");
        }
    }
}

/// Runs an instant query, and returns the series that have a number.
pub(super) fn query(prometheus: &Prometheus, query: &str) -> Vec<Value> {
    let url = format!("http://{}", prometheus.address());
    let mut promtool = Tool::PROMTOOL.command().unwrap();
    let series: Value = output_of(promtool.args(["query", "instant", "-o", "json", &url, query])).parse().unwrap();
    items(&series).filter(|series| series["value"][1] != "NaN").cloned().collect()
}

fn polling_rig(postgres: &Postgres) -> Rig {
    let mut rig = Rig::empty_on(postgres.endpoint(), shared_kafka(), "dashboard_poll");
    let topic = rig.topic("order");
    shared_kafka().create_topic(&topic, PARTITIONS).unwrap();
    rig.configure(|config| {
        config.outbox("public.outbox", &[("route.topic.replacement", &topic)]).set("source", "mode", r#""poll""#)
    });
    rig.call(&["init", "--with-outbox"]).assert_success();
    rig
}

#[test]
#[ignore = "slow: installs and runs Prometheus"]
fn every_query_returns_data_and_no_alert_is_pending_for_healthy_relays() {
    // PostgreSQL reports `safe_wal_size` only with this limit.
    let postgres = Postgres::builder().setting("max_slot_wal_keep_size", "10GB").start().unwrap();
    let mut wal = Rig::ready_on(postgres.endpoint(), shared_kafka(), "dashboard_wal", &["public.outbox"]);
    wal.sql("ALTER TABLE outbox ADD created_at timestamptz DEFAULT now()");
    let mut poll = polling_rig(&postgres);
    for rig in [&mut wal, &mut poll] {
        rig.configure(|config| config.set("reconcile", "interval_ms", "10000"));
    }
    // The second WAL relay is a standby.
    let relays = [wal.start_streaming(), wal.start(), poll.start(), poll.start()];
    let addresses = relays.each_ref().map(|relay: &Relay| relay.http_address(LIMIT).unwrap());
    let jobs = [("wal", &addresses[..2]), ("poll", &addresses[2..])];
    let prometheus = Prometheus::start(&repository(ALERTS), &jobs).unwrap();

    let mut unanswered = queries();
    unanswered.push("count(up == 1) == 4".to_owned());
    let mut sequence = 0;
    let answered = wait_until("data for every query", LIMIT, || {
        wal.insert("key", sequence, 1);
        poll.sql("SELECT walpost.enqueue('order', 'key', 'Changed', '{}')");
        sequence += 1;
        unanswered.retain(|text| query(&prometheus, text).is_empty());
        unanswered.is_empty()
    });
    assert!(answered.is_ok(), "these queries return no data: {unanswered:#?}");

    let selector = &dashboard()["templating"]["list"][1]["query"];
    let (metric, label) = (selector.as_str().and_then(|text| text.strip_prefix("label_values(")))
        .and_then(|arguments| arguments.strip_suffix(')')?.split_once(", "))
        .unwrap();
    assert_eq!(query(&prometheus, &format!("count by ({label}) ({metric})")).len(), jobs.len());

    // `ALERTS` includes those that only wait for their `for` duration. The test's servers have three weak settings.
    let alerts = r#"ALERTS{code!~"fsync_off|topic_min_insync_one|topic_single_replica"}"#;
    let is_evaluated = || !query(&prometheus, "count(count_over_time(walpost_ready[1m]) > 5) == 4").is_empty();
    let quiet = wait_until("no alerts", LIMIT, || is_evaluated() && query(&prometheus, alerts).is_empty());
    assert!(quiet.is_ok(), "{:#?}", query(&prometheus, alerts));
}
