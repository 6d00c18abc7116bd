//! Tests that the README quotes the published results. Its figures are rounded to two significant digits.

use super::{Contest, DIRECTORY, FIGURES, Metric, Report, number, read};
use crate::contestant::Contestant::{self, DebeziumTuned, ExactlyOnce, Kafka, Poll, Textbook, TextbookParallel};
use crate::workload::{Task, Workload};
use crate::workspace;

fn published() -> Report {
    Report::read(&workspace().join("docs").join(DIRECTORY).join(FIGURES)).unwrap()
}

fn assert_readme_says(text: &str) {
    let readme = read(&workspace().join("README.md")).unwrap().replace("**", "");
    let words: Vec<&str> = readme.split_whitespace().collect();
    assert!(words.join(" ").contains(text), "by the published results, the README must say: {text}");
}

fn rounded(value: f64) -> String {
    let unit = 10_f64.powf(value.log10().floor() - 1.0);
    let rounded = (value / unit).round() * unit;
    number(rounded, usize::from(rounded < 10.0))
}

fn median(contest: &Contest, contestant: Contestant, metric: Metric) -> f64 {
    contest.spread(contestant, metric).unwrap().median
}

fn figure(contest: &Contest, contestant: Contestant, metric: Metric) -> String {
    rounded(median(contest, contestant, metric))
}

fn polling(report: &Report, workload: Workload) -> &Contest {
    let contests = &report.polling.as_ref().unwrap().contests;
    contests.iter().find(|contest| contest.workload == workload).unwrap()
}

/// Returns the cluster's contests with 60 partitions.
fn cluster(report: &Report) -> impl Iterator<Item = &Contest> {
    let contests = &report.cluster.as_ref().unwrap().contests;
    contests.iter().filter(|contest| contest.network.unwrap().partitions == 60)
}

fn cluster_backlog(report: &Report) -> &Contest {
    cluster(report).find(|contest| matches!(contest.task, Task::Drain(_))).unwrap()
}

fn cluster_under_load(report: &Report, round_trip_ms: u32, per_transaction: u32) -> &Contest {
    let has_load =
        |contest: &Contest| matches!(contest.task, Task::Steady(pace) if pace.per_transaction == per_transaction);
    cluster(report)
        .find(|contest| has_load(contest) && contest.network.unwrap().round_trip_ms == round_trip_ms)
        .unwrap()
}

#[test]
fn figures_come_from_one_run() {
    let report = published();
    let date = |facts: &[(String, String)]| facts.iter().find(|(name, _)| name == "date").unwrap().1.clone();
    assert_eq!(date(&report.polling.as_ref().unwrap().facts), date(&report.facts));
    assert_eq!(date(&report.cluster.as_ref().unwrap().facts), date(&report.facts));
}

#[test]
fn headline_has_the_published_ratio_and_peer() {
    let report = published();
    let singles = report.contest(Workload::Singles).unwrap();
    let rate = |contestant| median(singles, contestant, Metric::SecondHalfPerSecond);
    let ratio = rounded(rate(Kafka) / rate(DebeziumTuned));
    let (_, jar) = report.peer.as_ref().unwrap().split_once("debezium-connector-postgres-").unwrap();
    let (version, _) = jar.split_once(".Final").unwrap();
    assert_readme_says(&format!("one Kafka broker {ratio} times as fast as a tuned Debezium {version}."));
}

#[test]
fn table_of_wal_mode_has_the_published_figures() {
    let report = published();
    let singles = report.contest(Workload::Singles).unwrap();
    let steady = cluster_under_load(&report, 2, 1);
    let bursts = cluster_under_load(&report, 10, 50);
    let rows = [
        ("backlog, one broker", singles, Metric::SecondHalfPerSecond, ""),
        ("Peak memory for that backlog", singles, Metric::PeakMb, " MB"),
        ("backlog, three brokers", cluster_backlog(&report), Metric::EventsPerSecond, ""),
        ("events/s, one broker", report.contest(Workload::Latency).unwrap(), Metric::P50Ms, " ms"),
        ("events/s, three brokers", steady, Metric::P50Ms, " ms"),
        ("99th percentile at that load", steady, Metric::P99Ms, " ms"),
        ("latency for bursts, three brokers", bursts, Metric::P50Ms, " ms"),
        ("percentile for bursts, three brokers", bursts, Metric::P99Ms, " ms"),
    ];
    for (label, contest, metric, unit) in rows {
        let ours = figure(contest, Kafka, metric);
        let theirs = figure(contest, DebeziumTuned, metric);
        assert_readme_says(&format!("{label} | {ours}{unit} | {theirs}{unit} |"));
    }
}

#[test]
fn table_of_poll_mode_has_the_published_figures() {
    let report = published();
    let drain = polling(&report, Workload::PollDrain);
    assert_readme_says(&format!(
        "| {} | {}, or {} with four workers",
        figure(drain, Poll, Metric::SecondHalfPerSecond),
        figure(drain, Textbook, Metric::SecondHalfPerSecond),
        figure(drain, TextbookParallel, Metric::SecondHalfPerSecond),
    ));
    let latency = polling(&report, Workload::PollLatency);
    let ours = figure(latency, Poll, Metric::P50Ms);
    let theirs = figure(latency, Textbook, Metric::P50Ms);
    assert_readme_says(&format!("500 events/s | {ours} ms | {theirs} ms |"));
}

#[test]
fn cost_of_exactly_once_has_the_published_latencies() {
    let report = published();
    for contest in [report.contest(Workload::Latency).unwrap(), cluster_under_load(&report, 10, 1)] {
        let without = figure(contest, Kafka, Metric::P50Ms);
        let with = figure(contest, ExactlyOnce, Metric::P50Ms);
        assert_readme_says(&format!("rises from {without} to {with} ms."));
    }
}
