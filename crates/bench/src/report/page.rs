//! The part of `docs/benchmarks.md` that no hand writes.

use std::collections::BTreeSet;
use std::fmt;

use anyhow::{Context as _, Result};

use super::spread::Spread;
use super::{Contest, FIGURES, FOLDER, Figure, PAGE, Report, chart, targets};
use crate::contestant::Contestant;
use crate::workload::Task;

const BEGIN: &str = "<!-- The benchmark writes what follows. -->";
const END: &str = "<!-- The benchmark has written up to here. -->";

/// The page with this report between its markers.
pub(super) fn fill(page: &str, report: &Report) -> Result<String> {
    let prose = page.split_once(BEGIN).and_then(|(before, rest)| Some((before, rest.split_once(END)?.1)));
    let (before, after) =
        prose.with_context(|| format!("{PAGE} has no place for figures: give it `{BEGIN}` and `{END}`"))?;
    Ok(format!("{before}{BEGIN}\n\n{report}{END}{after}"))
}

/// As Markdown.
impl fmt::Display for Report {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { command, minutes, .. } = self;
        writeln!(f, "## Figures\n")?;
        writeln!(f, "By `{command}`, in {minutes} min. Every single turn is in [{FIGURES}]({FOLDER}/{FIGURES}).\n")?;
        let facts = self.facts.iter().cloned().chain(self.peer.clone().map(|peer| ("Debezium".to_owned(), peer)));
        table(f, &["", ""], facts.map(|(name, fact)| vec![name, fact]))?;
        for chart in chart::ALL.iter().filter(|chart| chart.draw(self).is_some()) {
            writeln!(f, "![{}]({FOLDER}/{})\n", chart.title, chart.file)?;
        }
        writeln!(f, "### Targets\n")?;
        table(f, &["workload", "figure", "target", "measured", ""], targets::rows(self))?;
        self.contests.iter().try_for_each(|contest| contest.fmt(f))
    }
}

/// As Markdown: a row for each contestant, a column for each figure that any of them has.
impl fmt::Display for Contest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let figures: BTreeSet<Figure> = self.turns.iter().flat_map(|turn| turn.figures.known()).collect();
        let yardstick = match self.task {
            Task::Drain(_) => Some(Contestant::PgRecvlogical),
            Task::Shards(_) => Some(Contestant::Kafka),
            Task::Kill(_) | Task::Steady(_) | Task::Instructions(_) => None,
        };
        let name = format!("`{}`", self.workload);
        let mut headings = vec![name.as_str(), "rounds"];
        headings.extend(yardstick.map(|_| "ratio"));
        headings.extend(figures.iter().map(|figure| figure.heading()));
        let row = |contestant: Contestant| {
            let rounds = self.turns.iter().filter(|turn| turn.contestant == contestant).count();
            let mut cells = vec![contestant.to_string(), rounds.to_string()];
            cells
                .extend(yardstick.map(|yardstick| cell(self.ratio(contestant, yardstick, Figure::EventsPerSecond), 2)));
            cells.extend(figures.iter().map(|figure| cell(self.spread(contestant, *figure), figure.decimals())));
            cells
        };
        writeln!(f, "### {}\n", self.task)?;
        table(f, &headings, self.contestants().into_iter().map(row))
    }
}

/// Empty where nothing is known.
pub(super) fn cell(spread: Option<Spread>, decimals: usize) -> String {
    spread.map(|spread| spread.show(decimals)).unwrap_or_default()
}

fn table(f: &mut fmt::Formatter<'_>, headings: &[&str], rows: impl Iterator<Item = Vec<String>>) -> fmt::Result {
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
    fn the_prose_stays_and_older_figures_go() {
        let page = fill(&format!("before\n{BEGIN}\nolder\n{END}\nafter\n"), &Report::default()).unwrap();
        assert!(page.starts_with("before\n") && page.ends_with("\nafter\n") && !page.contains("older"), "{page}");
        assert!(fill(BEGIN, &Report::default()).is_err());
    }
}
