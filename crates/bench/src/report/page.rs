//! Renders the generated part of `docs/benchmarks.md`.

use std::collections::BTreeSet;
use std::{fmt, iter};

use anyhow::{Context as _, Result};

use super::spread::Spread;
use super::summary::Summary;
use super::{Contest, DIRECTORY, FIGURES, Metric, PAGE, Report, chart};
use crate::contestant::Contestant;
use crate::workload::{Task, Workload};

const BEGIN_SUMMARY: &str = "<!-- Begin generated summary. Do not edit. -->";
const END_SUMMARY: &str = "<!-- End generated summary. -->";
const BEGIN: &str = "<!-- Begin generated results. Do not edit. -->";
const END: &str = "<!-- End generated results. -->";
const BEGIN_CLUSTER: &str = "<!-- Begin generated cluster results. Do not edit. -->";
const END_CLUSTER: &str = "<!-- End generated cluster results. -->";
const BEGIN_FURTHER: &str = "<!-- Begin generated further results. Do not edit. -->";
const END_FURTHER: &str = "<!-- End generated further results. -->";
const BEGIN_POLLING: &str = "<!-- Begin generated polling results. Do not edit. -->";
const END_POLLING: &str = "<!-- End generated polling results. -->";
const BEGIN_CONTRACTS: &str = "<!-- Begin generated contracts results. Do not edit. -->";
const END_CONTRACTS: &str = "<!-- End generated contracts results. -->";
const BEGIN_DATABASE: &str = "<!-- Begin generated database results. Do not edit. -->";
const END_DATABASE: &str = "<!-- End generated database results. -->";
const BEGIN_SOAK: &str = "<!-- Begin generated soak results. Do not edit. -->";
const END_SOAK: &str = "<!-- End generated soak results. -->";
const BEGIN_FILL: &str = "<!-- Begin generated fill results. Do not edit. -->";
const END_FILL: &str = "<!-- End generated fill results. -->";
const BEGIN_DEFERRAL: &str = "<!-- Begin generated deferral results. Do not edit. -->";
const END_DEFERRAL: &str = "<!-- End generated deferral results. -->";
const BEGIN_DESTINATIONS: &str = "<!-- Begin generated destinations results. Do not edit. -->";
const END_DESTINATIONS: &str = "<!-- End generated destinations results. -->";
const NO_RESULTS: &str = "There are no results yet.\n\n";

/// The heading and description of the only column that is not a [`Metric`].
const RATIO: (&str, &str) = (
    "ratio",
    "events/s or longest wait relative to pg_recvlogical in the same round; for shards and `table`, to one relay; over a network, to the faster Debezium",
);

/// Returns the page with the report between its markers.
pub(super) fn fill(page: &str, report: &Report) -> Result<String> {
    let polling = report.polling.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let contracts = report.contracts.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&replace(page, BEGIN, END, &report.to_string())?, BEGIN_POLLING, END_POLLING, &polling)?;
    let page = replace(&page, BEGIN_SUMMARY, END_SUMMARY, &Summary(report).to_string())?;
    let cluster = report.cluster.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&page, BEGIN_CLUSTER, END_CLUSTER, &cluster)?;
    let further = report.further.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&page, BEGIN_FURTHER, END_FURTHER, &further)?;
    let destinations = report.destinations.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&page, BEGIN_DESTINATIONS, END_DESTINATIONS, &destinations)?;
    let database = report.database.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&page, BEGIN_DATABASE, END_DATABASE, &database)?;
    let fill = report.fill.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&page, BEGIN_FILL, END_FILL, &fill)?;
    let soak = report.soak.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&page, BEGIN_SOAK, END_SOAK, &soak)?;
    let deferral = report.deferral.as_ref().map_or(NO_RESULTS.to_owned(), ToString::to_string);
    let page = replace(&page, BEGIN_DEFERRAL, END_DEFERRAL, &deferral)?;
    replace(&page, BEGIN_CONTRACTS, END_CONTRACTS, &contracts)
}

fn replace(page: &str, begin: &str, end: &str, results: &str) -> Result<String> {
    let prose = page.split_once(begin).and_then(|(before, rest)| Some((before, rest.split_once(end)?.1)));
    let (before, after) =
        prose.with_context(|| format!("{PAGE} has no markers for the results; add `{begin}` and `{end}`"))?;
    Ok(format!("{before}{begin}\n\n{results}{end}{after}"))
}

/// Formats the report as Markdown.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { command, minutes, .. } = self;
        writeln!(f, "## Results\n")?;
        writeln!(f, "Measured with `{command}` in {minutes} minutes.")?;
        writeln!(f, "[{FIGURES}]({DIRECTORY}/{FIGURES}) has the raw results of every round.\n")?;
        let facts = self.facts.iter().cloned().chain(self.peer.clone().map(|peer| ("Debezium".to_owned(), peer)));
        table(f, &["environment", "details"], facts.map(|(name, fact)| vec![name, fact]))?;
        for chart in chart::ALL.iter().filter(|chart| chart.draw(self).is_some()) {
            writeln!(f, "![{}]({DIRECTORY}/{})\n", chart.title, chart.file)?;
        }
        for contest in &self.contests {
            contest.fmt(f)?;
        }
        let further = self.further.iter().flat_map(|further| &further.contests);
        let polling = self.polling.iter().flat_map(|polling| &polling.contests);
        let cluster = self.cluster.iter().flat_map(|cluster| &cluster.contests);
        let turns =
            self.contests.iter().chain(cluster).chain(further).chain(polling).flat_map(|contest| &contest.turns);
        let metrics: BTreeSet<Metric> = turns.flat_map(|turn| turn.figures.known()).collect();
        let columns = metrics.into_iter().map(|metric| (metric.heading(), metric.description()));
        let rows = iter::once(RATIO).chain(columns).map(|(heading, meaning)| vec![heading.into(), meaning.into()]);
        writeln!(f, "### Columns\n")?;
        table(f, &["column", "meaning"], rows)
    }
}

/// Formats the contest as a Markdown table, with a row per contestant and a column per measured metric.
impl fmt::Display for Contest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let metrics: BTreeSet<Metric> = self.turns.iter().flat_map(|turn| turn.figures.known()).collect();
        let compared =
            if matches!(self.task, Task::Bulk(_)) { Metric::LongestWaitSeconds } else { Metric::EventsPerSecond };
        let reads_table = self.workload == Workload::Table;
        let baseline = match self.task {
            Task::Drain(_) if reads_table => Some(Contestant::Kafka),
            Task::Drain(_) | Task::Bulk(_) => Some(Contestant::PgRecvlogical),
            Task::Shards(_) | Task::Contracts(_) => Some(Contestant::Kafka),
            Task::Kill(_)
            | Task::Steady(_)
            | Task::Instructions(_)
            | Task::Poll(_)
            | Task::Idle(_)
            | Task::Deferral(_)
            | Task::Fill(_)
            | Task::Database(_)
            | Task::Destination(_) => None,
        };
        let name = format!("`{}`", self.workload);
        let mut headings = vec![name.as_str(), "rounds"];
        headings.extend(baseline.map(|_| RATIO.0));
        headings.extend(metrics.iter().map(|metric| metric.heading()));
        let row = |contestant: Contestant| {
            let rounds = self.turns.iter().filter(|turn| turn.contestant == contestant).count();
            let mut cells = vec![contestant.to_string(), rounds.to_string()];
            cells.extend(baseline.map(|baseline| cell(self.ratio(contestant, baseline, compared), 2)));
            cells.extend(metrics.iter().map(|metric| cell(self.spread(contestant, *metric), metric.decimals())));
            cells
        };
        let subject = if reads_table { "Backfill, reconciliation and replay: " } else { "" };
        writeln!(f, "### {subject}{}\n", self.task)?;
        table(f, &headings, self.contestants().into_iter().map(row))
    }
}

/// Formats a table cell, which is empty if nothing was measured.
pub(super) fn cell(spread: Option<Spread>, decimals: usize) -> String {
    spread.map(|spread| spread.show(decimals)).unwrap_or_default()
}

pub(super) fn table(
    f: &mut fmt::Formatter<'_>,
    headings: &[&str],
    rows: impl Iterator<Item = Vec<String>>,
) -> fmt::Result {
    writeln!(f, "| {} |\n|{}", headings.join(" | "), "---|".repeat(headings.len()))?;
    for row in rows {
        writeln!(f, "| {} |", row.join(" | "))?;
    }
    writeln!(f)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replaces_results_and_keeps_prose() {
        let markers = [
            (BEGIN_SUMMARY, END_SUMMARY),
            (BEGIN, END),
            (BEGIN_CLUSTER, END_CLUSTER),
            (BEGIN_FURTHER, END_FURTHER),
            (BEGIN_POLLING, END_POLLING),
            (BEGIN_CONTRACTS, END_CONTRACTS),
            (BEGIN_DATABASE, END_DATABASE),
            (BEGIN_DEFERRAL, END_DEFERRAL),
            (BEGIN_FILL, END_FILL),
            (BEGIN_SOAK, END_SOAK),
            (BEGIN_DESTINATIONS, END_DESTINATIONS),
        ];
        let page =
            format!("before\n{}after\n", markers.map(|(begin, end)| format!("{begin}\nolder\n{end}\n")).concat());
        let page = fill(&page, &Report::default()).unwrap();
        assert!(page.starts_with("before\n") && page.ends_with("\nafter\n") && !page.contains("older"), "{page}");
        assert!(fill(BEGIN, &Report::default()).is_err());
    }
}
