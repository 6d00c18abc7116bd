//! What may be asked for.

use std::ffi::OsString;
use std::iter;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::{Parser, ValueEnum};
use walpost_testkit::servers::Need;

use crate::contestant::Contestant;
use crate::workload::{Plan, Workload};
use crate::workspace;

const COMMAND: &str = "cargo xtask bench";

/// What to measure, and where to write it.
#[derive(Clone, Debug, Parser)]
pub struct Options {
    /// A real Debezium too, as it comes and tuned
    #[arg(long, conflicts_with = "contestants")]
    peers: bool,
    /// These workloads alone
    #[arg(long, value_delimiter = ',', value_name = "A,B")]
    only: Vec<Workload>,
    /// These contestants alone, in the workloads that they take part in
    #[arg(long, value_delimiter = ',', value_name = "A,B")]
    contestants: Vec<Contestant>,
    /// So many rounds of each workload
    #[arg(long, value_name = "N")]
    runs: Option<NonZeroUsize>,
    /// Of which Debezium takes so many
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub(crate) peer_runs: usize,
    /// All sizes and times multiplied by this
    #[arg(long, value_name = "F", default_value_t = 1.0, value_parser = parse_scale)]
    pub(crate) scale: f64,
    /// The program to measure; by default the one that was built beside this one
    #[arg(long, value_name = "PATH")]
    walpost: Option<PathBuf>,
    /// Where to write; by default target/bench
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Write into docs too
    #[arg(long)]
    pub(crate) publish: bool,
    /// Measure nothing: make page and charts of the figures in this file
    #[arg(long, value_name = "FILE", conflicts_with_all = ["peers", "only", "contestants", "runs", "peer_runs", "scale", "walpost"])]
    pub(crate) render: Option<PathBuf>,
}

impl Options {
    /// Reads a command line, without the name of the program.
    ///
    /// # Errors
    ///
    /// When it makes no sense, or asks for help.
    pub fn from_arguments(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Self, clap::Error> {
        Self::try_parse_from(iter::once(OsString::from(COMMAND)).chain(arguments.into_iter().map(Into::into)))
    }

    /// The workloads that are asked for and in which somebody takes part.
    pub(crate) fn plans(&self) -> impl Iterator<Item = Plan> {
        let asked =
            Workload::value_variants().iter().filter(|workload| self.only.is_empty() || self.only.contains(workload));
        asked.map(|workload| self.plan(*workload)).filter(|plan| !plan.contestants.is_empty())
    }

    fn plan(&self, workload: Workload) -> Plan {
        let mut plan = workload.plan(self.scale);
        plan.contestants.retain(|contestant| match self.contestants.as_slice() {
            [] => self.peers || !contestant.is_peer(),
            named => named.contains(contestant),
        });
        plan.rounds = self.runs.map_or(plan.rounds, |runs| runs.get()..=runs.get());
        plan
    }

    /// What has to be installed.
    pub(crate) fn needs(&self) -> Vec<Need> {
        let mut needs = vec![Need::Postgres, Need::Kafka];
        needs.extend(self.plans().flat_map(|plan| plan.contestants).any(Contestant::is_peer).then_some(Need::Debezium));
        needs.extend(self.plans().any(|plan| plan.workload == Workload::Instructions).then_some(Need::Valgrind));
        needs
    }

    /// The program under test, by a path that holds in any folder.
    pub(crate) fn walpost(&self) -> Result<PathBuf> {
        let ours = std::env::current_exe().context("cannot tell where the benchmark was built")?;
        let path = self.walpost.clone().unwrap_or_else(|| ours.with_file_name("walpost"));
        path.canonicalize().with_context(|| format!("there is no program {}: name one by --walpost", path.display()))
    }

    pub(crate) fn out(&self) -> PathBuf {
        self.out.clone().unwrap_or_else(|| workspace().join("target/bench"))
    }

    /// The command that measures the same, without this machine's paths.
    pub(crate) fn command_line(&self) -> String {
        let words = [
            Some(COMMAND.to_owned()),
            self.peers.then(|| "--peers".to_owned()),
            list("--only", &self.only),
            list("--contestants", &self.contestants),
            self.runs.map(|runs| format!("--runs {runs}")),
            (self.peer_runs != 1).then(|| format!("--peer-runs {}", self.peer_runs)),
            (self.scale != 1.0).then(|| format!("--scale {}", self.scale)),
            self.walpost.as_ref().map(|_| "--walpost PATH".to_owned()),
        ];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

/// How a value is typed.
pub(crate) fn word(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden from the command line").get_name().to_owned()
}

fn list(option: &str, values: &[impl ValueEnum]) -> Option<String> {
    (!values.is_empty()).then(|| format!("{option} {}", values.iter().map(word).collect::<Vec<_>>().join(",")))
}

fn parse_scale(text: &str) -> Result<f64, &'static str> {
    text.parse().ok().filter(|scale| *scale > 0.0 && *scale <= 100.0).ok_or("take a number above 0, up to 100")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        Options::from_arguments(line.split_whitespace())
    }

    #[test]
    fn debezium_is_fetched_only_where_it_takes_part() {
        for (line, is_needed) in
            [("", false), ("--peers", true), ("--contestants debezium", true), ("--peers --only 2kb", false)]
        {
            assert_eq!(parse(line).unwrap().needs().contains(&Need::Debezium), is_needed, "{line}");
        }
    }

    #[test]
    fn the_command_is_told_without_paths() {
        let options = parse("--out here --only kill,2kb --walpost there --scale 0.5").unwrap();
        assert_eq!(options.command_line(), "cargo xtask bench --only kill,2kb --scale 0.5 --walpost PATH");
    }

    #[test]
    fn what_makes_no_sense_is_refused() {
        for line in ["--runs 0", "--scale 0", "--scale NaN", "--only nothing", "--render file --peers"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn the_help_of_xtask_names_every_option_workload_and_contestant() {
        let help = std::fs::read_to_string(workspace().join("xtask/src/main.rs")).unwrap();
        let command = Options::command();
        let options = command.get_arguments().map(|option| format!("--{}", option.get_long().unwrap()));
        let values = Workload::value_variants().iter().map(word).chain(Contestant::value_variants().iter().map(word));
        for name in options.chain(values) {
            assert!(help.contains(&name), "{name}");
        }
    }
}
