//! Renders the generated parts of the published pages.

use std::collections::BTreeSet;
use std::fmt::{self, Write as _};
use std::iter;
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use super::database::Load;
use super::spread::Spread;
use super::summary::Summary;
use super::{Contest, Metric, Report};
use crate::contestant::Contestant;
use crate::workload::{Task, Workload};
use crate::workspace;

/// The heading and description of the only column that is not a [`Metric`].
const RATIO: (&str, &str) = (
    "ratio",
    "events/s or longest wait relative to pg_recvlogical in the same round; for shards and `table`, to one relay; over a network, to the faster Debezium",
);

/// A page that has generated sections.
#[derive(Clone, Copy, Debug)]
pub(super) enum Page {
    Benchmarks,
    /// The guide for the database's administrator, which has one table of what a running relay costs PostgreSQL.
    Database,
    /// The full tables, which the manual only summarizes.
    Results,
}

impl Page {
    pub(super) const ALL: [Self; 3] = [Self::Benchmarks, Self::Database, Self::Results];

    pub(super) fn file(self) -> &'static str {
        match self {
            Self::Benchmarks => "benchmarks.md",
            Self::Database => "database.md",
            Self::Results => "RESULTS.md",
        }
    }

    /// Returns the path of the published page.
    pub(super) fn published(self) -> PathBuf {
        let directory = match self {
            Self::Benchmarks | Self::Database => "docs",
            Self::Results => "crates/bench",
        };
        workspace().join(directory).join(self.file())
    }

    /// Returns the page's text with the report between its markers.
    pub(super) fn fill(self, text: &str, report: &Report) -> Result<String> {
        let sections = match self {
            Self::Benchmarks => {
                vec![
                    ("summary", Summary(report).to_string()),
                    ("cluster results", cluster_results(report)),
                    ("Pub/Sub results", or_command(report.pubsub.as_ref(), "--only pubsub")),
                ]
            }
            Self::Results => vec![
                ("results", report.to_string()),
                ("polling results", polling_results(report)),
                ("database results", or_command(report.database.as_ref(), "--only database")),
                ("soak results", or_command(report.soak.as_ref(), "--only soak")),
                ("growth results", or_command(report.growth.as_ref(), "--only growth")),
                ("other results", other_results(report)?),
            ],
            Self::Database => {
                let load = report.database.as_ref().map(Load);
                vec![("load", or_command(load.as_ref(), "--only database"))]
            }
        };
        let mut text = text.to_owned();
        for (section, results) in sections {
            text = self.replace(&text, section, &results)?;
        }
        Ok(text)
    }

    fn replace(self, text: &str, section: &str, results: &str) -> Result<String> {
        let begin = &format!("<!-- Begin generated {section}. Do not edit. -->");
        let end = &format!("<!-- End generated {section}. -->");
        let missing = || format!("{} has no markers for the results; add `{begin}` and `{end}`", self.file());
        let (before, rest) = text.split_once(begin).with_context(missing)?;
        let (_, after) = rest.split_once(end).with_context(missing)?;
        Ok(format!("{before}{begin}\n\n{results}{end}{after}"))
    }
}

/// Returns a section's results, or else the command that measures them.
fn or_command(results: Option<&impl fmt::Display>, options: &str) -> String {
    match results {
        Some(results) => results.to_string(),
        None => format!("To measure this, run `cargo xtask bench {options}`.\n\n"),
    }
}

fn cluster_results(report: &Report) -> String {
    let results = report.cluster.as_ref().map(|cluster| {
        let differences = report.differences(cluster.environment());
        format!("{cluster}{differences}")
    });
    or_command(results.as_ref(), "--only cluster --peers")
}

fn polling_results(report: &Report) -> String {
    let results = report.polling.as_ref().map(|polling| {
        let differences = report.differences(polling.environment());
        format!("{polling}{differences}")
    });
    or_command(results.as_ref(), "--only poll --peers")
}

impl Report {
    fn environment(&self) -> Vec<(String, String)> {
        let mut facts = self.facts.clone();
        if let Some(peer) = &self.peer {
            facts.push(("Debezium".to_owned(), peer.clone()));
        }
        facts
    }

    /// Returns the facts of a section that the page has not stated with the first results.
    fn differences(&self, mut facts: Vec<(String, String)>) -> Differences {
        let stated = self.environment();
        facts.retain(|fact| !stated.contains(fact));
        Differences(facts)
    }
}

struct Differences(Vec<(String, String)>);

impl fmt::Display for Differences {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        let rows = self.0.iter().map(|(name, fact)| vec![name.clone(), fact.clone()]);
        table(f, &["environment, where it differs", "details"], rows)
    }
}

/// Returns a section for each further group of workloads that has results.
fn other_results(report: &Report) -> Result<String> {
    let groups = [
        ("Further workloads", report.further.as_ref().map(ToString::to_string)),
        ("Other destinations", report.destinations.as_ref().map(ToString::to_string)),
        ("Contracts", report.contracts.as_ref().map(ToString::to_string)),
        ("Recovery from a lost slot", report.fill.as_ref().map(ToString::to_string)),
        ("Deferred events", report.deferral.as_ref().map(ToString::to_string)),
    ];
    let mut sections = String::new();
    for (title, results) in groups {
        if let Some(results) = results {
            write!(sections, "## {title}\n\n{results}")?;
        }
    }
    Ok(sections)
}

/// Formats the report as Markdown.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { command, minutes, .. } = self;
        writeln!(f, "## Results\n")?;
        writeln!(f, "Measured with `{command}` in {minutes} minutes.\n")?;
        let facts = self.environment().into_iter();
        table(f, &["environment", "details"], facts.map(|(name, fact)| vec![name, fact]))?;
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
            | Task::Writers(_)
            | Task::Deferral(_)
            | Task::Fill(_)
            | Task::Database(_)
            | Task::Growth(_)
            | Task::Pubsub(_)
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

/// Writes the command, the versions and the machine of a run that is published separately from the main one.
pub(super) fn origin(f: &mut fmt::Formatter<'_>, command: &str, facts: &[(String, String)]) -> fmt::Result {
    let fact = |wanted: &str| facts.iter().find(|(name, _)| name == wanted).map_or("", |(_, fact)| fact.as_str());
    // Both facts start with the version, and go on to libraries and settings.
    let walpost = fact("walpost").split(',').next().unwrap_or_default();
    let postgres = fact("PostgreSQL").split([' ', ';']).next().unwrap_or_default();
    writeln!(f, "Measured with `{command}`, using {walpost} and PostgreSQL {postgres}.")?;
    writeln!(f, "The machine: {}.\n", fact("machine"))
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
    use crate::report::further::Further;

    #[test]
    fn replaces_results_and_keeps_prose() {
        for (page, command) in [
            (Page::Benchmarks, "--only cluster --peers"),
            (Page::Database, "--only database"),
            (Page::Results, "--only soak"),
            (Page::Results, "--only poll --peers"),
        ] {
            let published = std::fs::read_to_string(page.published()).unwrap();
            let text = format!("before\n{}after\n", published.replace("Do not edit. -->", "Do not edit. -->\nSTALE"));
            let text = page.fill(&text, &Report::default()).unwrap();
            assert!(text.starts_with("before\n") && text.ends_with("\nafter\n") && !text.contains("STALE"), "{text}");
            assert!(text.contains(&format!("run `cargo xtask bench {command}`")), "{text}");
            assert!(page.fill("<!-- Begin generated results. Do not edit. -->", &Report::default()).is_err());
        }
    }

    #[test]
    fn further_workloads_have_a_section_only_with_results() {
        assert_eq!(other_results(&Report::default()).unwrap(), "");
        let report = Report { further: Some(Further::default()), ..Report::default() };
        assert!(other_results(&report).unwrap().starts_with("## Further workloads\n\nMeasured with"));
    }
}
