//! What walpost sets out to reach, held against the median of what was measured.

use Bound::{AtLeast, AtMost};
use Measure::{OverFloor, Own, Ratio, Relative};

use super::page::cell;
use super::spread::Spread;
use super::{Contest, Metric, Report};
use crate::contestant::Contestant::{self, ExactlyOnce, Kafka, Null, PgRecvlogical, Producer};
use crate::workload::Task;
use crate::workload::Workload::{self, Fifties, Latency, OtherWalLive, Singles};

/// The most memory on ordinary events.
const MEMORY_MB: f64 = 30.0;

const TARGETS: &[Target] = &[
    Target(Singles, Ratio(Kafka, PgRecvlogical), AtLeast(1.45)),
    Target(Singles, Ratio(Kafka, Null), AtLeast(0.9)),
    Target(Singles, Ratio(ExactlyOnce, Kafka), AtLeast(0.85)),
    // Microseconds are those of one machine: the one on which pg_recvlogical takes 6.2 of them here, and 2.6 in fifties.
    Target(Singles, Own(Metric::CpuUs), AtMost(3.5)),
    Target(Singles, Relative(Metric::CpuUs), AtMost(0.56)),
    Target(Singles, Own(Metric::PeakMb), AtMost(MEMORY_MB)),
    Target(Singles, Own(Metric::FirstEventMs), AtMost(150.0)),
    Target(Fifties, Ratio(Kafka, PgRecvlogical), AtLeast(1.5)),
    Target(Fifties, Ratio(Kafka, Null), AtLeast(0.9)),
    Target(Fifties, Ratio(ExactlyOnce, Kafka), AtLeast(0.85)),
    Target(Fifties, Own(Metric::CpuUs), AtMost(2.2)),
    Target(Fifties, Relative(Metric::CpuUs), AtMost(0.84)),
    Target(Fifties, Own(Metric::PeakMb), AtMost(MEMORY_MB)),
    Target(Fifties, Own(Metric::FirstEventMs), AtMost(150.0)),
    Target(Latency, Own(Metric::P50Ms), AtMost(4.0)),
    Target(Latency, Own(Metric::P99Ms), AtMost(12.0)),
    Target(Latency, OverFloor(Metric::P50Ms), AtMost(1.5)),
    // Next to nothing, and a few seconds.
    Target(OtherWalLive, Own(Metric::CpuPercent), AtMost(5.0)),
    Target(OtherWalLive, Own(Metric::SlotBehindSeconds), AtMost(5.0)),
];

#[derive(Clone, Copy)]
struct Target(Workload, Measure, Bound);

#[derive(Clone, Copy)]
enum Measure {
    /// A figure of walpost into Kafka, at least once.
    Own(Metric),
    /// The same, less that of the producer alone in the same round.
    OverFloor(Metric),
    /// The same, to that of pg_recvlogical in the same round.
    Relative(Metric),
    /// The rate of one to that of the other in the same round.
    Ratio(Contestant, Contestant),
}

#[derive(Clone, Copy)]
enum Bound {
    AtLeast(f64),
    AtMost(f64),
}

/// Of each target: workload, figure, bound, what was measured, and the verdict.
pub(super) fn rows(report: &Report) -> impl Iterator<Item = Vec<String>> {
    let others = report.contests.iter().filter(|contest| ![Singles, Fifties].contains(&contest.workload));
    let of_memory = others.filter_map(|contest| Target::of_memory(contest, report.budget_bytes));
    TARGETS.iter().copied().chain(of_memory).map(|target| target.row(report))
}

impl Target {
    /// Any other backlog may cost the budget and three of its rows more.
    fn of_memory(contest: &Contest, budget_bytes: u32) -> Option<Self> {
        let Task::Drain(shape) = contest.task else { return None };
        let most = MEMORY_MB + f64::from(budget_bytes + 3 * shape.payload_bytes) / 1e6;
        Some(Self(contest.workload, Own(Metric::PeakMb), AtMost((most * 10.0).round() / 10.0)))
    }

    fn row(self, report: &Report) -> Vec<String> {
        let Self(workload, measure, bound) = self;
        let measured = report.contest(workload).and_then(|contest| measure.of(contest));
        let (name, decimals) = match measure {
            Own(metric) => (metric.heading().to_owned(), metric.decimals()),
            OverFloor(metric) => (format!("{} over the {Producer}", metric.heading()), 2),
            Relative(metric) => (format!("{}: {Kafka} ÷ {PgRecvlogical}", metric.heading()), 2),
            Ratio(one, other) => (format!("events/s: {one} ÷ {other}"), 2),
        };
        let (bound, is_met) = match bound {
            AtLeast(least) => (format!("≥ {least}"), measured.map(|spread| spread.median >= least)),
            AtMost(most) => (format!("≤ {most}"), measured.map(|spread| spread.median <= most)),
        };
        let verdict = is_met.map_or("not measured", |is_met| if is_met { "met" } else { "**not met**" });
        vec![format!("`{workload}`"), name, bound, cell(measured, decimals), verdict.to_owned()]
    }
}

impl Measure {
    fn of(self, contest: &Contest) -> Option<Spread> {
        match self {
            Own(metric) => contest.spread(Kafka, metric),
            OverFloor(metric) => Spread::of(contest.pairs(Kafka, Producer, metric).map(|(ours, floor)| ours - floor)),
            Relative(metric) => contest.ratio(Kafka, PgRecvlogical, metric),
            Ratio(one, other) => contest.ratio(one, other, Metric::EventsPerSecond),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::tests::contest;

    #[test]
    fn a_target_is_met_by_the_median_and_not_by_the_best_round() {
        let turns = [(Kafka, 1, 2.0), (Kafka, 2, 5.0), (Kafka, 3, 6.0), (Producer, 2, 4.0)];
        let report = Report { contests: vec![contest(Latency, Metric::P50Ms, &turns)], ..Report::default() };
        for (measure, bound, verdict) in [
            (Own(Metric::P50Ms), AtMost(4.0), "**not met**"),
            (Own(Metric::P50Ms), AtLeast(5.0), "met"),
            (Own(Metric::P50Ms), AtLeast(6.0), "**not met**"),
            (OverFloor(Metric::P50Ms), AtMost(1.0), "met"),
            (Own(Metric::P99Ms), AtMost(4.0), "not measured"),
        ] {
            assert_eq!(Target(Latency, measure, bound).row(&report).last().unwrap(), verdict);
        }
    }
}
