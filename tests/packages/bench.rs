//! Runs the benchmark at a tiny scale. The values are meaningless at that scale, so the test checks only that they
//! exist.

use std::fs;

use serde_json::Value;
use walpost_bench::Options;
use walpost_testkit::servers::Scratch;

use crate::support::rig::WALPOST;

const DRAIN_METRICS: &[&str] =
    &["events_per_second", "cpu_us", "postgres_cpu_us", "peak_mb", "first_event_ms", "whole_seconds"];
const POLL_METRICS: &[&str] = &["events_per_second", "cpu_us", "sessions_cpu_us"];
const LATENCY_METRICS: &[&str] = &["p50_ms", "p99_ms", "p999_ms", "written_per_second"];

/// Each workload that does not need valgrind, with its number of contestants and the metrics that each must report.
const WORKLOADS: &[(&str, usize, &[&str])] = &[
    ("singles", 5, DRAIN_METRICS),
    ("fifties", 4, DRAIN_METRICS),
    ("2kb", 2, DRAIN_METRICS),
    ("20kb", 3, DRAIN_METRICS),
    ("other-wal", 2, DRAIN_METRICS),
    ("one-transaction", 4, DRAIN_METRICS),
    ("bulk-load", 3, &["longest_wait_seconds", "spilled_mb"]),
    ("bulk-load-all-tables", 3, &["longest_wait_seconds", "spilled_mb"]),
    ("20-topics", 2, DRAIN_METRICS),
    ("500-topics", 3, DRAIN_METRICS),
    ("shards", 2, DRAIN_METRICS),
    ("pubsub", 2, &["events_per_second", "cpu_us", "peak_mb"]),
    ("table", 4, &["events_per_second", "cpu_us", "peak_mb"]),
    ("kill", 2, &["repeats", "events_before_kill"]),
    ("latency-500", 3, LATENCY_METRICS),
    ("latency-5000", 3, LATENCY_METRICS),
    ("other-wal-live", 1, &["cpu_percent", "slot_behind_seconds"]),
    ("network", 2, &["events_per_second", "peak_mb", "full_speed_ms"]),
    ("network-latency", 3, LATENCY_METRICS),
    ("cluster", 3, &["p50_ms", "p99_ms", "clients", "broker_cpu_percent", "idle_cpu_percent"]),
    ("contracts", 11, DRAIN_METRICS),
    ("deferral", 1, &["added_p99_ms", "backlog_ratio", "resume_ratio", "urgent_seconds", "delivered_percent"]),
    ("database", 1, &["connections", "statements_per_second", "server_cpu_percent"]),
    ("fill", 1, &["automatic_fill_seconds", "manual_fill_seconds"]),
    ("soak", 1, &["latency_drift", "tail_latency_drift", "memory_drift", "table_drift", "slot_wal_drift"]),
    ("destinations", 3, &["events_per_second"]),
    ("poll-drain", 3, POLL_METRICS),
    ("poll-10-keys", 2, POLL_METRICS),
    ("poll-sent-rows", 1, &["events_per_second", "peak_mb"]),
    ("poll-latency", 2, LATENCY_METRICS),
    ("poll-idle", 2, &["queries_per_second"]),
    ("poll-writers", 1, &["one_writer_ratio", "eight_writers_ratio"]),
];

#[test]
#[ignore = "slow: runs every benchmark workload"]
fn small_run_reports_every_metric_of_every_workload() {
    let out = Scratch::new("bench").unwrap();
    let only = WORKLOADS.iter().map(|(name, ..)| *name).collect::<Vec<_>>().join(",");
    let arguments =
        ["--scale=0.001", "--runs=1", "--only", &only, "--walpost", &WALPOST, "--out", out.path().to_str().unwrap()];
    let arguments = arguments.into_iter().chain(["--round-trips=5", "--partitions=24"]);
    walpost_bench::run(&Options::from_arguments(arguments).unwrap()).unwrap();

    let read = |file: &str| fs::read_to_string(out.path().join(file)).unwrap();
    let page = read("benchmarks.md") + &read("database.md") + &read("RESULTS.md");
    let report: Value = read("benchmarks/figures.json").parse().unwrap();
    let is_14 = page.contains("| PostgreSQL | 14.");
    for (name, contestants, figures) in WORKLOADS.iter().filter(|(name, ..)| *name != "shards" || !is_14) {
        let mode = if name.starts_with("poll-") { &report["polling"] } else { &report };
        let mode = if ["cluster", "destinations", "database", "fill", "soak", "pubsub"].contains(name) {
            &report[name]
        } else {
            mode
        };
        let separate = [&report["contracts"]["contest"], &report["deferral"]["contest"]];
        let further = report["further"]["contests"].as_array().unwrap();
        let mut contests = mode["contests"].as_array().unwrap().iter().chain(further).chain(separate);
        let contest = contests.find(|contest| contest["workload"] == *name);
        let turns = contest.unwrap_or_else(|| panic!("{name} is missing"))["turns"].as_array().unwrap();
        assert_eq!(turns.len(), *contestants, "{name}");
        for turn in turns {
            assert!(figures.iter().all(|figure| turn["figures"][figure].is_number()), "{name}: {turn}");
        }
        assert!(page.contains(&format!("| `{name}` ")), "{name}: {page}");
    }
    assert!(page.contains("### Columns") && page.contains("| slot lag s | maximum age"), "{page}");
    assert!(page.contains("| to the textbook loop | "), "{page}");
    let load = read("database.md");
    assert!(load.contains("\n| 500 events/s | ") && !load.contains("| Poll mode"), "{load}");
    for chart in ["drain", "cpu", "memory", "latency"].map(|name| format!("benchmarks/{name}.svg")) {
        assert!(page.contains(&chart) && read(&chart).contains("walpost, Kafka"), "{chart}");
    }
}

#[test]
#[ignore = "slow: builds every shape of the growth workload"]
fn small_run_reports_the_growth_of_every_shape() {
    let out = Scratch::new("bench").unwrap();
    let arguments = ["--scale=0.001", "--only=growth", "--walpost", &WALPOST, "--out", out.path().to_str().unwrap()];
    walpost_bench::run(&Options::from_arguments(arguments).unwrap()).unwrap();
    let page = fs::read_to_string(out.path().join("RESULTS.md")).unwrap();
    for case in ["20 → 200 adopted partitions", "20 → 200 tenants of a pattern", "20 → 200 deferred rows"] {
        assert_eq!(page.matches(&format!("\n| {case} | ")).count(), 2, "statements and buffers: {page}");
    }
    assert_eq!(page.matches(" | `dlq drop --all` |\n").count(), 2, "{page}");
    assert!(page.contains("MB of private memory"), "{page}");
}
