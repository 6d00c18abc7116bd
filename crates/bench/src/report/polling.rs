//! Holds and renders the results of the polling workloads, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, table};
use super::spread::Spread;
use super::{Contest, Metric};
use crate::contestant::Contestant::{self, Namastack, Poll, Textbook, TextbookParallel};
use crate::workload::Workload::{self, PollDrain, PollSentRows, PollTenKeys};

/// Each comparison's name, walpost's workload, and the baseline's workload and contestant.
const COMPARISONS: &[(&str, Workload, Workload, Contestant)] = &[
    ("to the textbook loop", PollDrain, PollDrain, Textbook),
    ("to four textbook workers", PollDrain, PollDrain, TextbookParallel),
    ("to the baseline", PollDrain, PollDrain, Contestant::PollBaseline),
    ("to namastack", PollDrain, PollDrain, Namastack),
    ("with ten keys, to the textbook loop", PollTenKeys, PollTenKeys, Textbook),
    ("with ten keys, to its rate with many keys", PollTenKeys, PollDrain, Poll),
    ("with sent rows, to its rate without them", PollSentRows, PollDrain, Poll),
];

/// The polling results, and the run that measured them.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Polling {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    /// namastack's versions and settings, if it ran.
    pub(super) peer: Option<String>,
    pub(super) contests: Vec<Contest>,
}

impl Polling {
    pub(super) fn environment(&self) -> Vec<(String, String)> {
        let mut facts = self.facts.clone();
        if let Some(peer) = &self.peer {
            facts.push(("namastack".to_owned(), peer.clone()));
        }
        facts
    }

    fn contest(&self, workload: Workload) -> Option<&Contest> {
        self.contests.iter().find(|contest| contest.workload == workload)
    }

    /// Returns the per-round ratios of walpost's value in one workload to a contestant's value in another.
    fn ratio(&self, ours: Workload, theirs: Workload, baseline: Contestant, metric: Metric) -> Option<Spread> {
        let (ours, theirs) = (self.contest(ours)?, self.contest(theirs)?);
        Spread::of(ours.rounds(Poll, metric).filter_map(|(round, value)| {
            theirs.rounds(baseline, metric).find(|(same, _)| *same == round).map(|(_, base)| value / base)
        }))
    }
}

/// Formats the results as Markdown.
impl fmt::Display for Polling {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Measured with `{}`.\n", self.command)?;
        let metrics = [Metric::EventsPerSecond, Metric::SecondHalfPerSecond];
        let rows = COMPARISONS.iter().filter_map(|&(name, ours, theirs, baseline)| {
            let [whole, second_half] = metrics.map(|metric| self.ratio(ours, theirs, baseline, metric));
            whole.is_some().then(|| vec![name.to_owned(), cell(whole, 2), cell(second_half, 2)])
        });
        writeln!(f, "### Ratios\n")?;
        table(f, &["walpost's drain rate", "whole drain", "second half"], rows)?;
        self.contests.iter().try_for_each(|contest| contest.fmt(f))
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::contest;
    use super::*;

    #[test]
    fn compares_walpost_with_peers_and_with_itself() {
        let contests = vec![
            contest(PollDrain, Metric::EventsPerSecond, &[(Poll, 1, 8.0), (Textbook, 1, 4.0), (Poll, 2, 99.0)]),
            contest(PollTenKeys, Metric::EventsPerSecond, &[(Poll, 1, 6.0)]),
        ];
        let text = Polling { contests, ..Polling::default() }.to_string();
        assert!(text.contains("| to the textbook loop | 2.00 |") && text.contains("many keys | 0.75 |"), "{text}");
        assert!(!text.contains("namastack"), "{text}");
    }
}
