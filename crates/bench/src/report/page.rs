//! Renders the generated part of `docs/benchmarks.md`.

use std::collections::BTreeSet;
use std::{fmt, iter};

use anyhow::{Context as _, Result};

use super::spread::Spread;
use super::summary::Summary;
use super::{Contest, DIRECTORY, FIGURES, Metric, PAGE, Report, chart};
use crate::contestant::Contestant;
use crate::workload::{Task, Workload};

/// The heading and description of the only column that is not a [`Metric`].
const RATIO: (&str, &str) = (
    "ratio",
    "events/s or longest wait relative to pg_recvlogical in the same round; for shards and `table`, to one relay; over a network, to the faster Debezium",
);

/// Returns the page with the report between its markers.
pub(super) fn fill(page: &str, report: &Report) -> Result<String> {
    let sections = [
        ("summary", Summary(report).to_string()),
        ("results", report.to_string()),
        ("cluster results", or_command(report.cluster.as_ref(), "--only cluster --peers")),
        ("polling results", or_command(report.polling.as_ref(), "--only poll --peers")),
        ("further results", or_command(report.further.as_ref(), "--only WORKLOAD --peers")),
        ("destinations results", or_command(report.destinations.as_ref(), "--only destinations --peers")),
        ("contracts results", or_command(report.contracts.as_ref(), "--only contracts")),
        ("database results", or_command(report.database.as_ref(), "--only database")),
        ("growth results", or_command(report.growth.as_ref(), "--only growth")),
        ("soak results", or_command(report.soak.as_ref(), "--only soak")),
        ("fill results", or_command(report.fill.as_ref(), "--only fill")),
        ("deferral results", or_command(report.deferral.as_ref(), "--only deferral")),
    ];
    let mut page = page.to_owned();
    for (section, results) in sections {
        page = replace(&page, section, &results)?;
    }
    Ok(page)
}

/// Returns a section's results, or else the command that measures them.
fn or_command(results: Option<&impl fmt::Display>, options: &str) -> String {
    match results {
        Some(results) => results.to_string(),
        None => format!("To measure this, run `cargo xtask bench {options}`.\n\n"),
    }
}

fn replace(page: &str, section: &str, results: &str) -> Result<String> {
    let begin = &format!("<!-- Begin generated {section}. Do not edit. -->");
    let end = &format!("<!-- End generated {section}. -->");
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
            | Task::Growth(_)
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
        let published = include_str!("../../../../docs/benchmarks.md");
        let page = format!("before\n{}after\n", published.replace("Do not edit. -->", "Do not edit. -->\nSTALE"));
        let page = fill(&page, &Report::default()).unwrap();
        assert!(page.starts_with("before\n") && page.ends_with("\nafter\n") && !page.contains("STALE"), "{page}");
        assert!(page.contains("run `cargo xtask bench --only soak`"), "{page}");
        assert!(fill("<!-- Begin generated results. Do not edit. -->", &Report::default()).is_err());
    }
}
