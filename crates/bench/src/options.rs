//! The benchmark's command-line options.

use std::ffi::OsString;
use std::iter;
use std::num::NonZeroUsize;
use std::path::PathBuf;

use anyhow::{Context as _, Result};
use clap::builder::PossibleValuesParser;
use clap::{Parser, ValueEnum};
use walpost_testkit::servers::Need;

use crate::cluster;
use crate::contestant::Contestant;
use crate::destinations;
use crate::network::{self, Network};
use crate::workload::{Plan, Workload};
use crate::workspace;

const COMMAND: &str = "cargo xtask bench";
/// The value of `--only` that selects all polling workloads.
const POLL: &str = "poll";
/// The value of `--only` that selects the workloads of the README's figures.
const README: &str = "readme";

/// Benchmark walpost and write the results, a page and charts.
#[derive(Clone, Debug, Parser)]
pub struct Options {
    /// Also measure Debezium, with default and tuned settings, and namastack outbox
    #[arg(long, conflicts_with = "contestants")]
    peers: bool,
    /// Run only these workloads
    #[arg(long, value_delimiter = ',', value_name = "A,B", value_parser = workload_names())]
    only: Vec<String>,
    /// Run only these contestants, in the workloads that include them
    #[arg(long, value_delimiter = ',', value_name = "A,B")]
    contestants: Vec<Contestant>,
    /// Round trips to the broker in the network and cluster workloads, in milliseconds
    #[arg(long, value_delimiter = ',', value_name = "A,B")]
    round_trips: Vec<u32>,
    /// Partition counts in the network and cluster workloads
    #[arg(long, value_delimiter = ',', value_name = "A,B", value_parser = clap::value_parser!(u32).range(1..=10_000))]
    partitions: Vec<u32>,
    /// Number of rounds per workload
    #[arg(long, value_name = "N")]
    runs: Option<NonZeroUsize>,
    /// Number of rounds that include Debezium and namastack [default: 3 for singles, latency-500, kill, bulk-load and
    /// cluster, else 1]
    #[arg(long, value_name = "N")]
    peer_runs: Option<usize>,
    /// Multiply all sizes and durations by this factor
    #[arg(long, value_name = "F", default_value_t = 1.0, value_parser = parse_scale)]
    pub(crate) scale: f64,
    /// The walpost binary to measure [default: the one next to this binary]
    #[arg(long, value_name = "PATH")]
    walpost: Option<PathBuf>,
    /// Another walpost binary, to measure in the same rounds
    #[arg(long, value_name = "PATH")]
    pub(crate) baseline: Option<PathBuf>,
    /// Output directory [default: target/bench]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// Also update the published pages; each section's results are replaced separately
    #[arg(long)]
    pub(crate) publish: bool,
    /// Render the page and charts from this results file instead of measuring
    #[arg(long, value_name = "FILE", conflicts_with_all = ["peers", "only", "contestants", "round_trips", "partitions", "runs", "peer_runs", "scale", "walpost"])]
    pub(crate) render: Option<PathBuf>,
}

impl Options {
    /// Parses a command line that excludes the program name.
    ///
    /// # Errors
    ///
    /// Fails if the arguments are invalid or request help.
    pub fn from_arguments(arguments: impl IntoIterator<Item = impl Into<OsString>>) -> Result<Self, clap::Error> {
        Self::try_parse_from(iter::once(OsString::from(COMMAND)).chain(arguments.into_iter().map(Into::into)))
    }

    /// Returns the plans of the selected workloads that have at least one contestant.
    pub(crate) fn plans(&self) -> impl Iterator<Item = Plan> {
        let selected = Workload::value_variants().iter().filter(|workload| self.selects(**workload));
        let plans = selected.flat_map(|workload| self.plans_of(*workload));
        plans.map(|plan| self.adjust(plan)).filter(|plan| !plan.contestants.is_empty())
    }

    fn selects(&self, workload: Workload) -> bool {
        let matches = |name: &String| match name.as_str() {
            POLL => workload.is_polling(),
            README => workload.is_in_readme(),
            name => name == workload.to_string(),
        };
        self.only.is_empty() || self.only.iter().any(matches)
    }

    /// Returns a workload's plan, or one for each cell of its network grid.
    fn plans_of(&self, workload: Workload) -> Vec<Plan> {
        let or = |given: &[u32], default: &[u32]| if given.is_empty() { default } else { given }.to_vec();
        let partitions = match workload {
            Workload::Network => or(&self.partitions, &network::PARTITIONS),
            Workload::NetworkLatency => or(&self.partitions, &network::LATENCY_PARTITIONS),
            Workload::Destinations => {
                return destinations::plans(&or(&self.round_trips, &destinations::ROUND_TRIPS), self.scale);
            }
            Workload::Pubsub => return crate::pubsub::plans(self.scale),
            Workload::Database => return crate::database::plans(self.scale),
            Workload::Growth => return crate::growth::plans(self.scale),
            Workload::Soak => return crate::database::soak_plans(self.scale),
            Workload::Fill => return crate::fill::plans(self.scale),
            Workload::Cluster => {
                return cluster::plans(&or(&self.partitions, &cluster::PARTITIONS), &self.round_trips, self.scale);
            }
            _ => return vec![workload.plan(self.scale)],
        };
        let round_trips = or(&self.round_trips, &network::ROUND_TRIPS);
        let row = |partitions| round_trips.iter().map(move |&round_trip_ms| Network { round_trip_ms, partitions });
        partitions.into_iter().flat_map(row).map(|network| workload.plan_over(network, self.scale)).collect()
    }

    /// Applies the options for contestants and rounds.
    fn adjust(&self, mut plan: Plan) -> Plan {
        if plan.workload.adds_baseline() {
            plan.contestants.push(Contestant::Baseline);
        }
        plan.contestants.retain(|contestant| !contestant.is_baseline() || self.baseline.is_some());
        plan.contestants.retain(|contestant| match self.contestants.as_slice() {
            [] => self.peers || !contestant.is_peer(),
            named => named.contains(contestant),
        });
        plan.rounds = self.runs.map_or(plan.rounds, |runs| runs.get()..=runs.get());
        plan.peer_rounds = self.peer_runs.unwrap_or(plan.peer_rounds);
        plan
    }

    /// Returns the software that the run requires.
    pub(crate) fn needs(&self) -> Vec<Need> {
        let mut needs = vec![Need::Postgres, Need::Kafka];
        let peers = self.plans().flat_map(|plan| plan.contestants).filter(|contestant| contestant.is_peer());
        // Debezium Server is installed when it first runs.
        let peers = peers.filter(|peer| *peer != Contestant::DebeziumServer);
        needs.extend(peers.map(|peer| if peer == Contestant::Namastack { Need::Namastack } else { Need::Debezium }));
        needs.extend(self.plans().any(|plan| plan.workload == Workload::Instructions).then_some(Need::Valgrind));
        needs.extend(self.plans().any(|plan| plan.contestants.contains(&Contestant::Wrk)).then_some(Need::Wrk));
        needs
    }

    /// Returns the absolute path of the walpost binary under test.
    pub(crate) fn walpost(&self) -> Result<PathBuf> {
        let benchmark = std::env::current_exe().context("cannot locate the benchmark binary")?;
        let path = self.walpost.clone().unwrap_or_else(|| benchmark.with_file_name("walpost"));
        path.canonicalize()
            .with_context(|| format!("cannot find {}; pass the binary's path with --walpost", path.display()))
    }

    pub(crate) fn out(&self) -> PathBuf {
        self.out.clone().unwrap_or_else(|| workspace().join("target/bench"))
    }

    /// Returns the command that repeats this run, without local paths.
    pub(crate) fn command_line(&self) -> String {
        let words = [
            Some(COMMAND.to_owned()),
            self.peers.then(|| "--peers".to_owned()),
            (!self.only.is_empty()).then(|| format!("--only {}", self.only.join(","))),
            list("--contestants", &self.contestants),
            numbers("--round-trips", &self.round_trips),
            numbers("--partitions", &self.partitions),
            self.runs.map(|runs| format!("--runs {runs}")),
            self.peer_runs.map(|runs| format!("--peer-runs {runs}")),
            (self.scale != 1.0).then(|| format!("--scale {}", self.scale)),
            self.walpost.as_ref().map(|_| "--walpost PATH".to_owned()),
            self.baseline.as_ref().map(|_| "--baseline PATH".to_owned()),
        ];
        words.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }
}

/// Returns a value's name on the command line.
pub(crate) fn value_name(value: &impl ValueEnum) -> String {
    value.to_possible_value().expect("no value is hidden from the command line").get_name().to_owned()
}

fn workload_names() -> PossibleValuesParser {
    let workloads = Workload::value_variants().iter().filter_map(ValueEnum::to_possible_value);
    PossibleValuesParser::new(workloads.chain([POLL.into(), README.into()]))
}

fn list(option: &str, values: &[impl ValueEnum]) -> Option<String> {
    (!values.is_empty()).then(|| format!("{option} {}", values.iter().map(value_name).collect::<Vec<_>>().join(",")))
}

fn numbers(option: &str, values: &[u32]) -> Option<String> {
    (!values.is_empty())
        .then(|| format!("{option} {}", values.iter().map(u32::to_string).collect::<Vec<_>>().join(",")))
}

fn parse_scale(text: &str) -> Result<f64, &'static str> {
    text.parse()
        .ok()
        .filter(|scale| *scale > 0.0 && *scale <= 100.0)
        .ok_or("expected a number greater than 0 and at most 100")
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;

    use super::*;

    fn parse(line: &str) -> Result<Options, clap::Error> {
        Options::from_arguments(line.split_whitespace())
    }

    #[test]
    fn installs_debezium_only_when_selected() {
        for (line, is_needed) in
            [("", false), ("--peers", true), ("--contestants debezium", true), ("--peers --only 2kb", false)]
        {
            assert_eq!(parse(line).unwrap().needs().contains(&Need::Debezium), is_needed, "{line}");
        }
    }

    #[test]
    fn poll_selects_the_polling_workloads_and_their_peer() {
        let options = parse("--only poll --peers").unwrap();
        let names: Vec<_> = options.plans().map(|plan| plan.workload.to_string()).collect();
        assert_eq!(
            names,
            ["poll-drain", "poll-10-keys", "poll-sent-rows", "poll-latency", "poll-idle", "poll-writers"]
        );
        assert!(options.needs().contains(&Need::Namastack) && !options.needs().contains(&Need::Debezium));
        assert!(!parse("--only poll").unwrap().needs().contains(&Need::Namastack));
    }

    #[test]
    fn command_line_omits_local_paths() {
        let options = parse("--out here --only kill,2kb --walpost there --scale 0.5").unwrap();
        assert_eq!(options.command_line(), "cargo xtask bench --only kill,2kb --scale 0.5 --walpost PATH");
    }

    #[test]
    fn rejects_invalid_options() {
        for line in ["--runs 0", "--scale 0", "--scale NaN", "--only nothing", "--render file --peers"] {
            assert!(parse(line).is_err(), "{line}");
        }
    }

    #[test]
    fn xtask_help_lists_every_option_workload_and_contestant() {
        let help = std::fs::read_to_string(workspace().join("xtask/src/cli.rs")).unwrap();
        let command = Options::command();
        let options = command.get_arguments().map(|option| format!("--{}", option.get_long().unwrap()));
        let values = Workload::value_variants()
            .iter()
            .map(value_name)
            .chain(Contestant::value_variants().iter().map(value_name));
        for name in options.chain(values) {
            assert!(help.contains(&name), "{name}");
        }
    }
}
