//! Holds and renders the results of the deferral workload, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, table};
use super::{Contest, Metric};
use crate::contestant::Contestant;

const METRICS: [Metric; 12] = [
    Metric::DeliveredPercent,
    Metric::OpenP99Ms,
    Metric::ClosedP99Ms,
    Metric::AddedP99Ms,
    Metric::AnsweringP99Ms,
    Metric::HangingP99Ms,
    Metric::SmallBacklogSeconds,
    Metric::LargeBacklogSeconds,
    Metric::BacklogRatio,
    Metric::ResumeRatio,
    Metric::UrgentSeconds,
    Metric::PeakMb,
];

/// The deferral results, and the run that measured them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Deferral {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    pub(super) contest: Contest,
}

impl Deferral {
    fn row(&self, metric: Metric) -> Vec<String> {
        let result = |contestant| cell(self.contest.spread(contestant, metric), metric.decimals());
        let [ours, theirs] = [Contestant::Deferring, Contestant::DebeziumTuned].map(result);
        vec![metric.heading().to_owned(), ours, theirs, metric.description().to_owned()]
    }
}

/// Formats the results as Markdown.
impl fmt::Display for Deferral {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Measured with `{}`: {}.\n", self.command, self.contest.task)?;
        let facts = self.facts.iter().filter(|(name, _)| ["date", "commit", "machine"].contains(&name.as_str()));
        table(f, &["environment", "details"], facts.map(|(name, fact)| vec![name.clone(), fact.clone()]))?;
        table(
            f,
            &["`deferral`", "walpost", "Debezium, tuned", "meaning"],
            METRICS.into_iter().map(|metric| self.row(metric)),
        )
    }
}
