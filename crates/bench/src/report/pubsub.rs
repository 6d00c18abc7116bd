//! Holds and renders the results of the Pub/Sub workload, which can be published separately from the others.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::page::{cell, table};
use super::{Contest, Metric, Spread, number};
use crate::contestant::Contestant;
use crate::pubsub::{Case, Server};
use crate::workload::Task;

/// The results, and the run that measured them.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct Pubsub {
    pub(super) command: String,
    pub(super) facts: Vec<(String, String)>,
    pub(super) contests: Vec<Contest>,
}

impl Pubsub {
    fn cases(&self, server: Server) -> impl Iterator<Item = (Case, &Contest)> {
        self.contests.iter().filter_map(move |contest| match contest.task {
            Task::Pubsub(case) if case.server == server => Some((case, contest)),
            _ => None,
        })
    }

    /// Returns the Pub/Sub sink's rate relative to that of the contestant beside it.
    fn ratio(&self, server: Server, contest: &Contest) -> Option<Spread> {
        if server == Server::Emulator {
            return contest.ratio(Contestant::Pubsub, Contestant::PythonPublisher, Metric::EventsPerSecond);
        }
        // The webhook sink runs only with distinct keys, so the other cases share no round with it.
        let webhook =
            self.contests.iter().find_map(|contest| contest.spread(Contestant::Webhook, Metric::EventsPerSecond))?;
        Spread::of(contest.rounds(Contestant::Pubsub, Metric::EventsPerSecond).map(|(_, rate)| rate / webhook.median))
    }

    fn write_table(&self, f: &mut fmt::Formatter<'_>, server: Server, metrics: &[Metric]) -> fmt::Result {
        let mut rows = Vec::new();
        for (case, contest) in self.cases(server) {
            for contestant in contest.contestants() {
                let ratio = if contestant == Contestant::Pubsub { self.ratio(server, contest) } else { None };
                let backlog = format!("{} events, {}", number(case.events, 0), case.keys);
                let mut row = vec![backlog, contestant.to_string(), cell(ratio, 2)];
                row.extend(metrics.iter().map(|metric| cell(contest.spread(contestant, *metric), metric.decimals())));
                rows.push(row);
            }
        }
        if rows.is_empty() {
            return Ok(());
        }
        let name = format!("`pubsub` {server}");
        let ratio = match server {
            Server::StandIn => "to the webhook's rate",
            Server::Emulator => "to Python's rate",
        };
        let mut headings = vec![name.as_str(), "contestant", ratio];
        headings.extend(metrics.iter().map(|metric| metric.heading()));
        table(f, &headings, rows.into_iter())
    }
}

/// Formats the results as Markdown.
impl fmt::Display for Pubsub {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        use Metric::{CpuUs, EventsPerRequest, EventsPerSecond, PeakMb};
        writeln!(f, "Measured with `{}`.\n", self.command)?;
        let facts = self.facts.iter().filter(|(name, _)| ["date", "commit", "machine"].contains(&name.as_str()));
        table(f, &["environment", "details"], facts.map(|(name, fact)| vec![name.clone(), fact.clone()]))?;
        self.write_table(f, Server::StandIn, &[EventsPerSecond, CpuUs, PeakMb, EventsPerRequest])?;
        self.write_table(f, Server::Emulator, &[EventsPerSecond, CpuUs, PeakMb])
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pubsub::Keys;
    use crate::report::tests::contest;
    use crate::workload::Workload;

    #[test]
    fn stand_in_rates_are_compared_with_the_webhook_with_distinct_keys() {
        let of = |keys, turns| Contest {
            task: Task::Pubsub(Case::new(Server::StandIn, keys, 1.0)),
            ..contest(Workload::Pubsub, Metric::EventsPerSecond, turns)
        };
        let contests = vec![
            of(Keys::Distinct, &[(Contestant::Webhook, 1, 100.0), (Contestant::Pubsub, 1, 90.0)]),
            of(Keys::Absent, &[(Contestant::Pubsub, 1, 700.0)]),
        ];
        let page = Pubsub { command: String::new(), facts: Vec::new(), contests }.to_string();
        assert!(page.contains("distinct keys | walpost, Pub/Sub | 0.90 | 90 |"), "{page}");
        assert!(page.contains("no key | walpost, Pub/Sub | 7.00 | 700 |"), "{page}");
        assert!(!page.contains("emulator"), "{page}");
    }
}
