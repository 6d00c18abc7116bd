//! Tests that the README quotes the published results. Its figures are rounded to two significant digits.

use super::{Contest, DIRECTORY, FIGURES, Metric, Report, number, read};
use crate::contestant::Contestant::{self, DebeziumTuned, Kafka, Poll, Textbook, TextbookParallel};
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

fn cluster_at_steady_load(report: &Report, round_trip_ms: u32) -> &Contest {
    let is_steady = |contest: &Contest| matches!(contest.task, Task::Steady(pace) if pace.per_transaction == 1);
    cluster(report)
        .find(|contest| is_steady(contest) && contest.network.unwrap().round_trip_ms == round_trip_ms)
        .unwrap()
}

/// Describes how walpost's latency differs from Debezium's at both steady loads, in steps of five percent.
fn latency_difference(report: &Report, metric: Metric) -> String {
    let [far, near] = [10, 2].map(|round_trip_ms| {
        let ratio = cluster_at_steady_load(report, round_trip_ms).ratio(Kafka, DebeziumTuned, metric).unwrap();
        ((ratio.median - 1.0) * 20.0).round() * 5.0
    });
    assert!(far * near > 0.0, "the loads differ in direction ({far}% and {near}%), so the README must name each");
    let direction = if far < 0.0 { "lower" } else { "higher" };
    format!("{} to {}% {direction}", far.abs().min(near.abs()), far.abs().max(near.abs()))
}

#[test]
fn figures_come_from_one_run() {
    let report = published();
    let date = |facts: &[(String, String)]| facts.iter().find(|(name, _)| name == "date").unwrap().1.clone();
    assert_eq!(date(&report.polling.as_ref().unwrap().facts), date(&report.facts));
    assert_eq!(date(&report.cluster.as_ref().unwrap().facts), date(&report.facts));
}

#[test]
fn headline_has_the_published_ratios() {
    let report = published();
    let singles = report.contest(Workload::Singles).unwrap();
    let warm_rate = |contestant| median(singles, contestant, Metric::SecondHalfPerSecond);
    let one_broker = rounded(warm_rate(Kafka) / warm_rate(DebeziumTuned));
    assert_readme_says(&format!("one Kafka broker {one_broker} times as fast, in a tenth of the memory"));
    assert!(10.0 * median(singles, Kafka, Metric::PeakMb) <= median(singles, DebeziumTuned, Metric::PeakMb));

    let backlog = cluster_backlog(&report);
    let three_brokers = rounded(backlog.ratio(Kafka, DebeziumTuned, Metric::EventsPerSecond).unwrap().median);
    assert_readme_says(&format!("it is {three_brokers} times as fast"));

    assert_readme_says(&format!("median latency is {}", latency_difference(&report, Metric::P50Ms)));
    assert_readme_says(&format!("99th percentile is {}", latency_difference(&report, Metric::P99Ms)));
}

#[test]
fn bulk_load_has_the_published_waits() {
    let report = published();
    let bulk_load = report.contest(Workload::BulkLoad).unwrap();
    let ours = figure(bulk_load, Kafka, Metric::LongestWaitSeconds);
    let theirs = figure(bulk_load, DebeziumTuned, Metric::LongestWaitSeconds);
    assert_readme_says(&format!("{ours} seconds against {theirs}."));
}

#[test]
fn comparison_has_the_published_rates_and_memory() {
    let report = published();
    let singles = report.contest(Workload::Singles).unwrap();
    let drain = polling(&report, Workload::PollDrain);
    assert_readme_says(&format!(
        "| {}, or {} when it polls | {}, tuned | Not measured | [{}, or {} with four workers]",
        figure(singles, Kafka, Metric::SecondHalfPerSecond),
        figure(drain, Poll, Metric::SecondHalfPerSecond),
        figure(singles, DebeziumTuned, Metric::SecondHalfPerSecond),
        figure(drain, Textbook, Metric::SecondHalfPerSecond),
        figure(drain, TextbookParallel, Metric::SecondHalfPerSecond),
    ));
    assert_readme_says(&format!(
        "| {} MB, or {} MB when it polls | {} MB, tuned |",
        figure(singles, Kafka, Metric::PeakMb),
        figure(drain, Poll, Metric::PeakMb),
        figure(singles, DebeziumTuned, Metric::PeakMb),
    ));
    let replicated = figure(cluster_backlog(&report), Kafka, Metric::PeakMb);
    assert_readme_says(&format!("With three brokers, its peak memory is {replicated} MB"));
}

#[test]
fn comparison_has_the_published_latencies() {
    let report = published();
    let wal = report.contest(Workload::Latency).unwrap();
    let poll = polling(&report, Workload::PollLatency);
    assert_readme_says(&format!(
        "| {} ms, or {} ms when it polls | {} ms, tuned | Not measured | {} ms |",
        figure(wal, Kafka, Metric::P50Ms),
        figure(poll, Poll, Metric::P50Ms),
        figure(wal, DebeziumTuned, Metric::P50Ms),
        figure(poll, Textbook, Metric::P50Ms),
    ));
    let near = cluster_at_steady_load(&report, 2);
    for (row, metric) in [("60 partitions", Metric::P50Ms), ("on those brokers", Metric::P99Ms)] {
        let ours = figure(near, Kafka, metric);
        let theirs = figure(near, DebeziumTuned, metric);
        assert_readme_says(&format!("{row} | {ours} ms | {theirs} ms, tuned |"));
    }
}
