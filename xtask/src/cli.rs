//! Defines the command line. The doc comments on commands and arguments are their help text.

use clap::{Parser, Subcommand, ValueEnum};

/// `walpost-bench` parses these options. One of its tests checks that this list is complete.
const BENCH_OPTIONS: &str = "\
Benchmark options:
  --peers            Also measure Debezium, with default and tuned settings, and namastack outbox
  --only A,B         Run only these workloads: singles, fifties, 2kb, 20kb, other-wal,
                     one-transaction, 20-topics, 500-topics, shards, table, kill, latency-500,
                     latency-5000, other-wal-live, bulk-load, bulk-load-all-tables, network,
                     network-latency, cluster, instructions, contracts, deferral, database, growth,
                     fill, soak, destinations, pubsub, poll-drain, poll-10-keys, poll-sent-rows,
                     poll-latency, poll-idle, poll-writers. poll selects the last six, and readme
                     selects the README's workloads for one broker
  --contestants A,B  Run only these contestants: pg-recvlogical, producer, null, kafka, deferring,
                     exactly-once, unstreamed, two-shards, backfill, reconcile, replay, debezium,
                     debezium-tuned, poll, textbook, textbook-parallel, namastack, validation, avro,
                     protobuf, json-schema, cloudevents-binary, cloudevents-structured, body, mask,
                     hash, encrypt, wrk, webhook, load-tool, rabbitmq, nats, redis, sqs, pubsub,
                     python-publisher, baseline, poll-baseline, debezium-server, compressed,
                     exactly-once-baseline, debezium-exactly-once
  --round-trips A,B  Milliseconds to the broker in the network workloads [default: 0,2,5,20],
                     and in cluster [default: 2 or 10, by the load]
  --partitions A,B   Partitions in the network workloads [default: 3,240,1000; for latency, 240],
                     and in cluster [default: 60,240]
  --runs N           Number of rounds per workload
  --peer-runs N      Number of rounds that include Debezium and namastack
                     [default: 3 for singles, latency-500, kill, bulk-load and cluster, else 1]
  --scale F          Multiply all sizes and durations by this factor [default: 1]
  --walpost PATH     Measure this binary instead of building walpost
  --baseline PATH    Also measure this binary in singles, fifties, latency-500, network, cluster,
                     database, fill, destinations and poll-drain
  --out DIR          Output directory [default: target/bench]
  --publish          Also write to docs/; each section's results are replaced separately
  --render FILE      Render the page and charts from this results file instead of measuring";

/// The test kit's `chaos` and `operations` binaries parse these options, except those that select a binary.
const CHAOS_OPTIONS: &str = "\
Chaos options:
  --minutes N            Duration of the run [default: 3]
  --seed S               Replay the faults of a seed that an earlier run printed
  --faults A,B           Inject only these faults
  --store postgres|file  Checkpoint store to use
  --exactly-once         Publish in Kafka transactions and allow no duplicates; excludes --store
  --cluster              Use three brokers, and inject the cluster faults
  --poll                 Test three relays in poll mode; excludes --store, --exactly-once and --cluster
  --sink TYPE            Test another destination than Kafka, in both modes at once
  --pause-ms N           Pause between a writer's transactions [default: 4, or 10 with --poll]
  --release              Use optimized builds, which skip debug assertions
  --walpost PATH         Test this binary instead of building walpost
  --list                 List the faults and exit

Options for failovers, beside --seed, --faults, --list, --release and --walpost:
  --failover             Switch over and kill the primary of a Patroni cluster with three nodes
  --count N              Number of faults on each version of PostgreSQL [default: 20]
  --postgres 15|18       Test only this version

Options for operations, beside --minutes, --release and --walpost:
  --operations           Mix migrations, failovers and the operator's commands, in short rounds of both modes
  --seed S               Seed of the first round; each further round adds one [default: from the clock]
  --rounds N             Stop after this many rounds; without --minutes, there is no time limit
  --routine              Skip the seeds whose rounds make no routine changes
  --jobs N               Number of rounds that run at the same time [default: 1]
  --postgres MAJOR       Version of PostgreSQL [default: the installed one]
  --verbose              Print the timeline and save the logs of good rounds too
  --list                 List the actions, or with --rounds the plans, and exit";

/// The test kit's `handover` binary parses this option.
const HANDOVER_OPTIONS: &str = "\
Handover options:
  --by-hand  Resume from the slot with a hand-written configuration, without the import";

const CACHE: &str = "\
Downloads are cached in ~/.cache/walpost-dev, or for root in /var/cache/walpost-dev. WALPOST_SERVICES names another \
directory.";

/// Development commands for walpost
#[derive(Debug, Parser)]
#[command(name = "xtask", bin_name = "cargo xtask", no_binary_name = true, args_override_self = true)]
#[command(after_help = CACHE)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Command {
    /// Commit orders, kill and restart the relay, and show that no event is lost
    ///
    /// The demo runs on a temporary PostgreSQL server.
    Demo {
        /// Publish to a real Kafka broker instead of standard output
        #[arg(long)]
        kafka: bool,
        /// Publish to this type of sink
        #[arg(long, value_name = "TYPE", default_value = "stdout", conflicts_with = "kafka")]
        sink: crate::demo::Sink,
        /// Run two relays in poll mode, and kill one of them
        #[arg(long)]
        poll: bool,
    },
    /// Run the unit tests, and the default tests against PostgreSQL and Kafka
    ///
    /// The default suites are unit, delivery, outages, dead-letters and commands. A filter, a suite or a version of
    /// PostgreSQL also selects slow tests. Installs and starts the servers that the selected tests need.
    Test {
        /// Run only the tests whose names contain one of these
        #[arg(value_name = "FILTER")]
        filters: Vec<String>,
        /// Run this suite, or those of its tests that match a filter; can be repeated
        #[arg(long = "suite", value_name = "NAME", conflicts_with_all = ["all_versions", "postgres"])]
        suites: Vec<crate::test::Suite>,
        /// Run the suites that the default run leaves out, without their slow tests
        #[arg(long, conflicts_with_all = ["filters", "suites", "full", "all_versions", "postgres"])]
        extra: bool,
        /// Run every suite
        #[arg(long, conflicts_with_all = ["filters", "suites", "all_versions", "postgres"])]
        full: bool,
        /// Run the integration tests on PostgreSQL 14 and 16 to 19 in turn
        #[arg(long)]
        all_versions: bool,
        /// Run the integration tests on this major version of PostgreSQL; can be repeated
        #[arg(long, value_name = "MAJOR")]
        postgres: Vec<u32>,
    },
    /// Run the formatters' checks, the linters and the type checkers of all languages
    Lint {
        /// Run only these lints
        #[arg(value_name = "NAME")]
        lints: Vec<crate::lint::Lint>,
    },
    /// Build with the optional features msk-iam, kerberos and library-tls, and run their tests
    Features,
    /// Stream one transaction of five million rows
    Soak {
        /// Run the slow tests whose names contain one of these instead
        #[arg(value_name = "FILTER", trailing_var_arg = true, allow_hyphen_values = true)]
        filters: Vec<String>,
    },
    /// Manage PostgreSQL and Kafka servers for local development
    #[command(subcommand)]
    Services(Services),
    /// Benchmark throughput, CPU time, memory, recovery and latency
    ///
    /// Compares walpost with pg_recvlogical and a direct producer, and writes the results, a page and charts. Installs
    /// the servers that it needs. Takes up to an hour.
    #[command(after_help = BENCH_OPTIONS)]
    Bench {
        /// Benchmark options, listed below
        #[arg(value_name = "OPTION", trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Inject faults under load and verify every record
    ///
    /// Injects one fault at a time into the relay, the servers and the network, then compares the committed rows with
    /// the records that arrived. Fails if a record is lost, out of order, altered, uncommitted or duplicated without
    /// cause, or if a fault had no effect.
    #[command(after_help = CHAOS_OPTIONS)]
    Chaos {
        /// Chaos options, listed below
        #[arg(value_name = "OPTION", trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Record Debezium's output for the conformance tests
    #[command(subcommand)]
    Conformance(Conformance),
    /// Test the migration from a real Debezium to walpost under load
    ///
    /// Stops or kills Debezium while it publishes, imports its connector into walpost and resumes. Counts the lost and
    /// the duplicated events.
    #[command(after_help = HANDOVER_OPTIONS)]
    Handover {
        /// Handover options, listed below
        #[arg(value_name = "OPTION", trailing_var_arg = true, allow_hyphen_values = true)]
        options: Vec<String>,
    },
    /// Build the release archive, the Debian package, the SBOM and their checksums, and smoke-test them
    Dist(crate::dist::Options),
    /// Print the licences of the third-party software in a release build
    Notices,
    /// Build the manual as a site with search, and check its links
    Docs(crate::docs::Options),
    /// Build the image with Docker, and relay an event with the Compose file and with the chart on kind
    Containers,
    /// Add the chart, the manual and the checksums to the packages of a release; publishes nothing
    Release(crate::release::Options),
    /// Check that the simulation detects deliberate bugs in the core crate
    Mutants,
    /// Fuzz the parsers of external input
    Fuzz {
        /// Run only these targets
        #[arg(value_name = "TARGET")]
        targets: Vec<String>,
        /// How long to run each target
        #[arg(long, value_name = "N", default_value_t = 60)]
        seconds: u32,
    },
    /// Run the Kafka adapter's tests and librdkafka under AddressSanitizer (requires nightly Rust)
    Sanitize {
        /// Run only the tests whose names contain one of these
        #[arg(value_name = "FILTER", trailing_var_arg = true, allow_hyphen_values = true)]
        filters: Vec<String>,
    },
    /// Check the dependency rules, licences and sources with cargo-deny
    Dependencies,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Services {
    /// Start PostgreSQL and print how to connect
    Up {
        /// Also start Kafka
        #[arg(long)]
        kafka: bool,
    },
    /// Show which servers are running
    Status,
    /// Stop the servers and remove their data
    Down,
}

#[derive(Debug, PartialEq, Eq, Subcommand)]
pub(crate) enum Conformance {
    /// Run each case with a real Debezium in Kafka Connect and record its output
    Record {
        /// The file of cases, in JSON Lines
        cases: String,
        /// The file in which to write each case with its records
        out: String,
    },
}

impl Command {
    /// Returns the arguments that this command passes to another program without parsing them.
    fn forwarded(&self) -> &[String] {
        match self {
            Self::Bench { options } | Self::Chaos { options } | Self::Handover { options } => options,
            Self::Soak { filters } | Self::Sanitize { filters } => filters,
            _ => &[],
        }
    }
}

/// Returns a value as it is written on the command line.
pub(crate) fn name_of(value: &impl ValueEnum) -> String {
    value.to_possible_value().map(|value| value.get_name().to_owned()).unwrap_or_default()
}

/// Parses the arguments that follow `cargo xtask`. As usual with clap, a request for help is returned as an error.
pub(crate) fn parse(arguments: &[&str]) -> Result<Command, clap::Error> {
    let Some(&name) = arguments.first() else { return parse(&["--help"]) };
    let Cli { command } = Cli::try_parse_from(arguments)?;
    // clap does not look for help flags after the first forwarded argument. Forwarding one would start a long build.
    match command.forwarded().iter().find(|argument| matches!(argument.as_str(), "--help" | "-h")) {
        Some(flag) => Cli::try_parse_from([name, flag.as_str()]).map(|cli| cli.command),
        None => Ok(command),
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use clap::CommandFactory as _;
    use clap::error::ErrorKind;

    use super::*;
    use crate::cargo::workspace;

    fn parse_line(line: &str) -> Result<Command, clap::Error> {
        parse(&line.split_whitespace().collect::<Vec<_>>())
    }

    fn strings(line: &str) -> Vec<String> {
        line.split_whitespace().map(str::to_owned).collect()
    }

    /// Returns the arguments of each `cargo xtask` command in a page's code spans and console blocks.
    fn commands_in(page: &str) -> Vec<String> {
        let page = page.replace("\\\n", " ");
        let spans = page.split("```").step_by(2).flat_map(|prose| prose.split('`').skip(1).step_by(2));
        let consoles = page.split("```").skip(1).step_by(2).filter(|block| block.starts_with("console"));
        let typed = consoles.flat_map(str::lines).filter_map(|line| line.trim_start().strip_prefix("$ "));
        let code = spans.chain(typed).map(|code| code.split_whitespace().collect::<Vec<_>>().join(" "));
        let mut commands = Vec::new();
        for code in code {
            let before_comment = code.split('#').next().unwrap();
            for rest in before_comment.split("cargo xtask").skip(1) {
                commands.push(rest.split(['|', '&', ';', '>']).next().unwrap().trim().to_owned());
            }
        }
        commands
    }

    /// Checks a documented command. It may omit required arguments and use UPPERCASE placeholders.
    fn check_documented(line: &str) -> Result<(), String> {
        let is_placeholder = |word: &str| word.starts_with(char::is_uppercase) && !word.contains(char::is_lowercase);
        let words = line.split_whitespace().map(|word| word.trim_matches(['[', ']', '…']));
        let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
        if words.iter().find(|word| **word != "help").is_some_and(|name| is_placeholder(name)) {
            return Ok(());
        }
        // "1" is valid for every argument type in use.
        let words: Vec<&str> = words.into_iter().map(|word| if is_placeholder(word) { "1" } else { word }).collect();
        let tolerated = [
            ErrorKind::DisplayHelp,
            ErrorKind::DisplayHelpOnMissingArgumentOrSubcommand,
            ErrorKind::MissingSubcommand,
            ErrorKind::MissingRequiredArgument,
            // clap reports an option without its value as this kind.
            ErrorKind::InvalidValue,
        ];
        let command = match parse(&words) {
            Ok(command) => command,
            Err(error) if tolerated.contains(&error.kind()) => return Ok(()),
            Err(error) => return Err(error.to_string()),
        };
        // clap accepts any forwarded flag, so look those up in the command's help.
        let help = parse(&[words[0], "--help"]).unwrap_err().to_string();
        let flags = command.forwarded().iter().filter(|word| word.starts_with('-'));
        let mut names = flags.map(|flag| flag.split('=').next().unwrap());
        match names.find(|name| !help.split_whitespace().any(|word| word == *name)) {
            Some(name) => Err(format!("the help does not list {name}")),
            None => Ok(()),
        }
    }

    #[test]
    fn every_documented_command_parses() {
        let mut paths = vec![workspace().join("README.md"), workspace().join("CONTRIBUTING.md")];
        let docs = fs::read_dir(workspace().join("docs")).unwrap().map(|entry| entry.unwrap().path());
        paths.extend(docs.filter(|path| path.extension().is_some_and(|extension| extension == "md")));
        let mut count = 0;
        for path in paths {
            for line in commands_in(&fs::read_to_string(&path).unwrap()) {
                count += 1;
                check_documented(&line)
                    .unwrap_or_else(|error| panic!("{}: cargo xtask {line}: {error}", path.display()));
            }
        }
        assert!(count > 4, "found only {count} commands");
    }

    #[test]
    fn finds_commands_in_code_spans_and_console_blocks() {
        let page = "Run `cargo xtask\ndemo`, not cargo xtask prose.\n```console\n\
                    $ A=b cargo xtask test \\\n  slot # cargo xtask comment\ncargo xtask output\n\
                    $ cargo xtask dist && cargo xtask soak > log\n```\n";
        assert_eq!(commands_in(page), ["demo", "test slot", "dist", "soak"]);
    }

    #[test]
    fn documented_commands_may_be_incomplete_but_not_wrong() {
        let incomplete =
            ["", "COMMAND --help", "services", "conformance record", "test --postgres", "test --postgres N [FILTER…]"];
        for line in incomplete.into_iter().chain(["bench --scale=0.5 --only A,B", "chaos --seed $seed"]) {
            assert_eq!(check_documented(line), Ok(()), "{line}");
        }
        for line in ["nothing", "services restart", "test --postgres N --all", "bench --peer", "handover --manual"] {
            assert!(check_documented(line).is_err(), "{line}");
        }
    }

    #[test]
    fn parses_filters_and_options_in_any_order() {
        let test = |filters, full, all_versions, postgres: &[u32]| Command::Test {
            filters: strings(filters),
            suites: Vec::new(),
            extra: false,
            full,
            all_versions,
            postgres: postgres.to_vec(),
        };
        for (line, expected) in [
            ("test", test("", false, false, &[])),
            ("test crash:: slot", test("crash:: slot", false, false, &[])),
            ("test --postgres 17 slot --postgres 18", test("slot", false, false, &[17, 18])),
            ("test --full", test("", true, false, &[])),
            ("test --all-versions", test("", false, true, &[])),
            ("fuzz", Command::Fuzz { targets: Vec::new(), seconds: 60 }),
            ("fuzz frame --seconds 300", Command::Fuzz { targets: strings("frame"), seconds: 300 }),
        ] {
            assert_eq!(parse_line(line).unwrap(), expected, "{line}");
        }
    }

    #[test]
    fn suite_can_be_repeated() {
        use crate::test::Suite;
        let Ok(Command::Test { suites, .. }) = parse_line("test --suite dead-letters --suite memory") else { panic!() };
        assert_eq!(suites, [Suite::DeadLetters, Suite::Memory]);
    }

    #[test]
    fn suite_takes_a_filter() {
        let Ok(Command::Test { filters, .. }) = parse_line("test --suite memory slot") else { panic!() };
        assert_eq!(filters, ["slot"]);
    }

    #[test]
    fn rejects_invalid_options_by_name() {
        for (line, name) in [
            ("test --postgres", "--postgres"),
            ("test --postgres new", "--postgres"),
            ("test --all", "--all"),
            ("test --suite all", "--suite"),
            ("test --suite memory --postgres 17", "--suite"),
            ("test --full slot", "--full"),
            ("fuzz --seconds", "--seconds"),
            ("fuzz --seconds x", "--seconds"),
            ("fuzz --second 1", "--second"),
        ] {
            let error = parse_line(line).unwrap_err();
            assert!(error.use_stderr() && error.to_string().contains(name), "{line}: {error}");
        }
    }

    #[test]
    fn forwards_trailing_arguments_unchanged() {
        for line in [
            "bench --only kill,2kb --scale=0.5",
            "chaos --seed 1 --release",
            "handover --by-hand",
            "soak slot --nocapture",
            "sanitize --exact a::b",
        ] {
            assert_eq!(parse_line(line).unwrap().forwarded(), &strings(line)[1..], "{line}");
        }
    }

    #[test]
    fn help_flag_works_in_any_position() {
        for (line, expected) in [
            ("", "WALPOST_SERVICES"),
            ("help chaos", "--exactly-once"),
            ("chaos --seed 1 --help", "--exactly-once"),
            ("bench -h", "--peers"),
            ("bench --runs 1 -h", "--peers"),
            ("services up --help", "--kafka"),
            ("test crash --help", "--all-versions"),
        ] {
            let help = parse_line(line).unwrap_err();
            assert!(help.kind() == ErrorKind::DisplayHelp && help.to_string().contains(expected), "{line}: {help}");
        }
    }

    #[test]
    fn every_command_has_help() {
        Cli::command().debug_assert();
        for command in Cli::command().get_subcommands() {
            let name = command.get_name();
            assert_eq!(parse(&[name, "--help"]).unwrap_err().kind(), ErrorKind::DisplayHelp, "{name}");
        }
    }
}
