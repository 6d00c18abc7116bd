//! Holds and renders the results of the contracts workload, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, table};
use super::{Contest, Metric};
use crate::contestant::Contestant;

/// The contracts results, and the run that measured them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Contracts {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    pub(super) contest: Contest,
}

/// Formats the results as Markdown.
impl fmt::Display for Contracts {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { command, facts, contest } = self;
        writeln!(f, "Measured with `{command}`: {}.\n", contest.task)?;
        let facts = facts.iter().filter(|(name, _)| ["date", "commit", "machine"].contains(&name.as_str()));
        table(f, &["environment", "details"], facts.map(|(name, fact)| vec![name.clone(), fact.clone()]))?;
        let metrics = [Metric::EventsPerSecond, Metric::CpuUs, Metric::PeakMb, Metric::BusyElsewhere];
        let row = |contestant: Contestant| {
            let ratio = contest.ratio(contestant, Contestant::Kafka, Metric::EventsPerSecond);
            let figures = metrics.map(|metric| cell(contest.spread(contestant, metric), metric.decimals()));
            [contestant.to_string(), cell(ratio, 2)].into_iter().chain(figures).collect()
        };
        let headings = [&["`contracts`", "ratio"][..], &metrics.map(Metric::heading)].concat();
        table(f, &headings, contest.contestants().into_iter().map(row))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::contest;
    use super::*;
    use crate::workload::Workload;

    #[test]
    fn compares_each_step_with_the_plain_drain() {
        let turns = [(Contestant::Kafka, 1, 8.0), (Contestant::Avro, 1, 6.0)];
        let contest = contest(Workload::Contracts, Metric::EventsPerSecond, &turns);
        let text = Contracts { command: String::new(), facts: Vec::new(), contest }.to_string();
        assert!(text.contains("| Avro | 0.75 | 6 |"), "{text}");
    }
}
