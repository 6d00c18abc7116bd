//! Every turn that was taken, and the files that are made of them.
//!
//! Page and charts are made of what the JSON holds and of nothing else, so that they can be made again without measuring.

mod chart;
mod figure;
mod page;
mod spread;
mod targets;

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
pub(crate) use figure::{Figure, Figures, milliseconds};
use serde::{Deserialize, Serialize};
use spread::Spread;
pub(crate) use spread::number;

use crate::contestant::Contestant;
use crate::stand::Stand;
use crate::workload::{Task, Workload};
use crate::{Options, machine, workspace};

const PAGE: &str = "benchmarks.md";
/// Beside the page, with the figures and the charts.
const FOLDER: &str = "benchmarks";
const FIGURES: &str = "figures.json";

/// All turns, and where they were taken.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    command: String,
    /// How long it took, without building and fetching.
    minutes: u64,
    /// Machine, versions and settings.
    facts: Vec<(String, String)>,
    /// The same of Debezium, where it took part.
    peer: Option<String>,
    /// What walpost may have in flight.
    budget_bytes: u32,
    contests: Vec<Contest>,
}

/// The turns of one workload, in the order in which they were taken.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Contest {
    pub(crate) workload: Workload,
    pub(crate) task: Task,
    pub(crate) turns: Vec<Turn>,
}

/// One contestant's figures of one round.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct Turn {
    pub(crate) contestant: Contestant,
    pub(crate) round: usize,
    pub(crate) figures: Figures,
}

impl Report {
    pub(crate) fn new(options: &Options, stand: &Stand) -> Result<Self> {
        let (facts, budget_bytes) = (machine::facts(stand)?, machine::budget_bytes(stand)?);
        Ok(Self { command: options.command_line(), facts, budget_bytes, ..Self::default() })
    }

    pub(crate) fn add(&mut self, contest: Contest, stand: &Stand, so_far: Duration) {
        self.minutes = so_far.as_secs().div_ceil(60);
        self.contests.push(contest);
        self.peer = stand.peer.get().cloned();
    }

    pub(crate) fn read(path: &Path) -> Result<Self> {
        serde_json::from_str(&read(path)?).with_context(|| format!("{} is not the {FIGURES} of a run", path.display()))
    }

    /// Writes figures, charts and page in place of those of an earlier run. The page has the prose of the one in `docs`.
    pub(crate) fn write(&self, out: &Path) -> Result<()> {
        let folder = out.join(FOLDER);
        fs::create_dir_all(&folder).with_context(|| format!("cannot make {}", folder.display()))?;
        write(&folder.join(FIGURES), &(serde_json::to_string_pretty(self)? + "\n"))?;
        for chart in chart::ALL {
            let path = folder.join(chart.file);
            match chart.draw(self) {
                Some(drawing) => write(&path, &drawing.to_string())?,
                None if path.exists() => {
                    fs::remove_file(&path).with_context(|| format!("cannot remove {}", path.display()))?;
                }
                None => {}
            }
        }
        write(&out.join(PAGE), &page::fill(&read(&workspace().join("docs").join(PAGE))?, self)?)
    }

    fn contest(&self, workload: Workload) -> Option<&Contest> {
        self.contests.iter().find(|contest| contest.workload == workload)
    }
}

impl Contest {
    fn contestants(&self) -> BTreeSet<Contestant> {
        self.turns.iter().map(|turn| turn.contestant).collect()
    }

    /// A contestant's figure in each round that has it.
    fn rounds(&self, contestant: Contestant, figure: Figure) -> impl Iterator<Item = (usize, f64)> {
        let turns = self.turns.iter().filter(move |turn| turn.contestant == contestant);
        turns.filter_map(move |turn| Some((turn.round, turn.figures.get(figure)?)))
    }

    fn spread(&self, contestant: Contestant, figure: Figure) -> Option<Spread> {
        Spread::of(self.rounds(contestant, figure).map(|(_, value)| value))
    }

    /// How a figure of one stands to that of another.
    fn ratio(&self, one: Contestant, other: Contestant, figure: Figure) -> Option<Spread> {
        Spread::of(self.pairs(one, other, figure).map(|(one, other)| one / other))
    }

    /// The figures of two contestants, round by round.
    fn pairs(&self, one: Contestant, other: Contestant, figure: Figure) -> impl Iterator<Item = (f64, f64)> {
        self.rounds(one, figure).filter_map(move |(round, ours)| {
            self.rounds(other, figure).find(|(same, _)| *same == round).map(|(_, theirs)| (ours, theirs))
        })
    }
}

fn read(path: &Path) -> Result<String> {
    fs::read_to_string(path).with_context(|| format!("cannot read {}", path.display()))
}

fn write(path: &Path, text: &str) -> Result<()> {
    fs::write(path, text).with_context(|| format!("cannot write {}", path.display()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::contestant::Contestant::{Kafka, Null, PgRecvlogical};

    /// One of turns with these rounds and values of a figure.
    pub(super) fn contest(workload: Workload, figure: Figure, turns: &[(Contestant, usize, f64)]) -> Contest {
        let turn =
            |&(contestant, round, value)| Turn { contestant, round, figures: Figures::default().with(figure, value) };
        Contest { workload, task: workload.plan(1.0).task, turns: turns.iter().map(turn).collect() }
    }

    #[test]
    fn a_ratio_is_to_the_same_round_and_not_to_the_best_one() {
        let turns = [(PgRecvlogical, 1, 4.0), (Null, 1, 2.0), (Null, 2, 2.0), (PgRecvlogical, 2, 1.0), (Null, 3, 9.0)];
        let contest = contest(Workload::Singles, Figure::EventsPerSecond, &turns);
        assert_eq!(contest.ratio(Null, PgRecvlogical, Figure::EventsPerSecond).unwrap().show(2), "1.25 (0.50–2.00)");
        assert_eq!(contest.ratio(Null, Kafka, Figure::EventsPerSecond), None);
    }

    #[test]
    fn the_published_page_and_charts_are_what_the_published_figures_come_to() {
        let remedy = "is stale: cargo xtask bench --render docs/benchmarks/figures.json --publish";
        let docs = workspace().join("docs");
        let report = Report::read(&docs.join(FOLDER).join(FIGURES)).unwrap();
        let page = read(&docs.join(PAGE)).unwrap();
        assert!(page::fill(&page, &report).unwrap() == page, "{PAGE} {remedy}");
        for chart in chart::ALL {
            let drawn = chart.draw(&report).map(|drawing| drawing.to_string());
            assert!(read(&docs.join(FOLDER).join(chart.file)).ok() == drawn, "{} {remedy}", chart.file);
        }
    }
}
