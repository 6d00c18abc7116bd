//! Tests that the README quotes the published results. Its figures are rounded to two significant digits.

use super::spread::Spread;
use super::{Contest, DIRECTORY, FIGURES, Metric, Report, number, read};
use crate::contestant::Contestant::{self, DebeziumTuned, Kafka};
use crate::workload::{Task, Workload};
use crate::workspace;

fn published() -> Report {
    Report::read(&workspace().join("docs").join(DIRECTORY).join(FIGURES)).unwrap()
}

fn assert_readme_says(text: &str) {
    let readme = read(&workspace().join("README.md")).unwrap();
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

/// Returns the cells of two contestants. One is bold only if their ranges do not overlap, and both have several rounds.
fn cells(contest: &Contest, contestants: [Contestant; 2], metric: Metric, unit: &str) -> String {
    let [ours, theirs] = contestants.map(|contestant| contest.spread(contestant, metric).unwrap());
    let has_ranges = [ours, theirs].iter().all(|spread| spread.lowest < spread.highest);
    let is_rate = matches!(metric, Metric::EventsPerSecond | Metric::SecondHalfPerSecond);
    let cell = |one: Spread, other: Spread| {
        let is_better = if is_rate { one.lowest > other.highest } else { one.highest < other.lowest };
        let text = format!("{}{unit}", rounded(one.median));
        if is_better && has_ranges { format!("**{text}**") } else { text }
    };
    format!("| {} | {} |", cell(ours, theirs), cell(theirs, ours))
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
    assert_readme_says(&format!("one Kafka broker **{ratio} times as fast as a tuned Debezium {version}**."));
}

#[test]
fn table_has_the_published_figures() {
    let report = published();
    let single = |workload| report.contest(workload).unwrap();
    let distant = cluster_under_load(&report, 10, 1);
    let is_wide =
        |contest: &&Contest| matches!(contest.task, Task::Steady(_)) && contest.network.unwrap().partitions == 240;
    let wide = report.cluster.as_ref().unwrap().contests.iter().find(is_wide).unwrap();
    for (label, contest, metric, unit) in [
        ("from a backlog | 1", single(Workload::Singles), Metric::SecondHalfPerSecond, ""),
        ("for that backlog | 1", single(Workload::Singles), Metric::PeakMb, " MB"),
        ("at 500 events/s | 1", single(Workload::Latency), Metric::P50Ms, " ms"),
        ("beside a bulk load | 1", single(Workload::BulkLoad), Metric::LongestWaitSeconds, " s"),
        ("from a backlog | 3", cluster_backlog(&report), Metric::EventsPerSecond, ""),
        ("at 400 events/s | 3", distant, Metric::P50Ms, " ms"),
        ("at that load | 3", distant, Metric::P99Ms, " ms"),
        ("with 240 partitions | 3", wide, Metric::P99Ms, " ms"),
        ("percentile for bursts | 3", cluster_under_load(&report, 10, 50), Metric::P99Ms, " ms"),
    ] {
        assert_readme_says(&format!("{label} {}", cells(contest, [Kafka, DebeziumTuned], metric, unit)));
    }
}

#[test]
fn table_has_the_published_figures_for_a_missing_topic() {
    let contest = published().deferral.unwrap().contest;
    let [ours, theirs] = [Contestant::Deferring, DebeziumTuned]
        .map(|contestant| contest.spread(contestant, Metric::DeliveredPercent).unwrap());
    assert!(ours.lowest > theirs.highest, "the README must not mark walpost's result as the better one");
    assert_readme_says(&format!("while one is missing | 1 | **{:.0}%** | {:.0}% |", ours.median, theirs.median));
}
