//! Development commands for contributors and CI.
//!
//! They require only a Rust toolchain and a C compiler, because [`walpost_testkit::servers`] installs the servers. A
//! command stops the processes that it started, even on failure, Ctrl-C or SIGTERM.

/// Prints a line and ignores write errors, so that a closed pipe does not abort the command and leave servers running.
#[cfg(not(test))]
macro_rules! say {
    ($($arguments:tt)*) => {{
        use std::io::Write as _;
        let _ = writeln!(std::io::stdout(), $($arguments)*);
    }};
}

/// Prints a line through the test harness, which shows it only if the test fails.
#[cfg(test)]
macro_rules! say {
    ($($arguments:tt)*) => { println!($($arguments)*) };
}

mod bench;
mod chaos;
mod conformance;
mod demo;
mod dependencies;
mod dist;
mod fuzz;
mod handover;
mod interrupt;
mod mutants;
mod panics;
mod sanitize;
mod services;
mod slowest;
mod steps;
mod test;

use std::process::ExitCode;

use anyhow::{Result, bail};

const HELP: &str = "\
walpost's own commands

Usage: cargo xtask <command>

Commands:
  demo [--kafka]           Show walpost at work on a throw-away PostgreSQL: orders are committed with their outbox rows,
                           the relay is killed and started again, and nothing is lost. With --kafka into a real Kafka.
  test [FILTER…]           Install and start the servers, then run formatting, clippy, docs and all but the slow tests.
                           With filters, run only the tests whose names contain one of them, slow tests included.
       --full              Add the slow tests, the mutants, and the version-dependent tests on PostgreSQL 14, 16, 17 and 18.
       --all-versions      The integration tests on PostgreSQL 14, 16, 17 and 18, one after the other.
       --postgres N        The same on one of these; may be given several times.
  soak [FILTER…]           Stream one transaction of five million rows; with filters, run the slow tests that they name.
  services up [--kafka]    Start a PostgreSQL, and a Kafka if wanted, to play with; print how they are reached.
  services status          Say which of them run.
  services down            Stop them and remove their data.
  bench [OPTION…]          Measure drain rate, cost, memory, restart and latency beside pg_recvlogical and a bare producer, and write
                           every figure, a page and its charts. Installs what it needs, as `test` does; takes up to 40 minutes. Options:
                             --peers               a real Debezium too, as it comes and tuned
                             --only A,B            these workloads: singles, fifties, 2kb, 20kb, other-wal, one-transaction, 20-topics,
                                                   500-topics, shards, kill, latency-500, latency-5000, other-wal-live, instructions
                             --contestants A,B     of these: pg-recvlogical, producer, null, kafka, exactly-once, two-shards, debezium,
                                                   debezium-tuned
                             --runs N              so many rounds of each workload
                             --peer-runs N         so many of them for Debezium; by default one
                             --scale F             all sizes and times multiplied by this
                             --walpost PATH        measure this program instead of building walpost
                             --out DIR             where to write; by default target/bench
                             --publish             write into docs too
                             --render FILE         measure nothing: make page and charts of the figures in this file
  chaos [--minutes N] [--seed S] [--faults A,B] [--store postgres|file | --exactly-once] [--pause-ms N] [--release] [--list]
                           Let writers write, do one fault after another to relay, servers and network for three minutes, and
                           hold every row against every record that came. Fails if anything is lost, out of order, altered, not
                           committed, or repeated without need, and if a fault did not hit. A seed that was printed can be replayed;
                           --list names the faults; --exactly-once has the relay publish by transactions and lets nothing come again at all; --release takes optimised
                           programs, which check fewer of their own assumptions.
  conformance record CASES OUT
                           Run each case of a file (JSON Lines) with a real Debezium in Kafka Connect, and write it with the
                           records that came of it.
  handover [--by-hand]     Let a real Debezium publish, stop or kill it in the middle of the traffic, let walpost import its
                           connector and go on, and count what was lost and what came twice. By hand without the import.
  dist [--no-smoke]        Make the release archive in target/dist with its checksum, unpack it and try it against real servers.
  mutants                  Break core on purpose, one line at a time, and see that its simulation notices.
  fuzz [--seconds N] [TARGET…]
                           Feed made-up input to what reads bytes that others wrote, each target for a minute.
  sanitize [FILTER…]       Run the tests of the Kafka edge, librdkafka with it, under AddressSanitizer. Takes a nightly Rust.
  dependencies             Check who depends on whom, and all licences and sources.
  help                     This text.

What is fetched stays in .services, which git ignores; WALPOST_SERVICES names another folder.
";

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = interrupt::listen().and_then(|()| dispatch(&arguments));
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            if let Some(interrupted) = error.downcast_ref::<interrupt::Interrupted>() {
                eprintln!("xtask: {interrupted}");
                return ExitCode::from(interrupted.exit_code());
            }
            eprintln!("xtask: {error:#}");
            ExitCode::FAILURE
        }
    }
}

fn dispatch(arguments: &[String]) -> Result<()> {
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    if words.iter().any(|word| matches!(*word, "--help" | "-h"))
        && let Some(help) = help_of(&words)
    {
        say!("Usage: cargo xtask …\n\n{}", help.trim_end());
        return Ok(());
    }
    match words.as_slice() {
        ["bench", options @ ..] => bench::run(options),
        ["chaos", options @ ..] => chaos::run(options),
        ["conformance", "record", cases, out] => conformance::record(cases, out),
        ["demo"] => demo::run(demo::Broker::None),
        ["demo", "--kafka"] => demo::run(demo::Broker::Kafka),
        ["test", filters @ ..] => test::run(filters),
        ["services", "up"] => services::up(false),
        ["services", "up", "--kafka"] => services::up(true),
        ["services", "status"] => services::status(),
        ["services", "down"] => services::down(),
        ["dist", options @ ..] => dist::run(options),
        ["soak", filters @ ..] => test::soak(filters),
        ["handover", options @ ..] => handover::run(options),
        ["mutants"] => mutants::run(),
        ["fuzz", options @ ..] => fuzz::run(options),
        ["sanitize", filters @ ..] => sanitize::run(filters),
        ["dependencies"] => dependencies::run(),
        [] | ["help", ..] | [.., "help" | "--help" | "-h"] => {
            say!("{}", HELP.trim_end());
            Ok(())
        }
        _ => match help_of(&words) {
            Some(help) => bail!("`cargo xtask {}` is not one of these:\n{}", words.join(" "), help.trim_end()),
            None => bail!("there is no command `{}`: `cargo xtask help` lists them", words.join(" ")),
        },
    }
}

/// What [`HELP`] says of the command that these words name, or of all those that begin with them; none where there is none.
fn help_of(words: &[&str]) -> Option<String> {
    let named: Vec<&str> = words.iter().copied().take_while(|word| !word.starts_with('-')).collect();
    // What follows a command may be its own.
    (1..=named.len()).rev().filter_map(|count| named.get(..count)).find_map(entries)
}

/// The entries whose commands begin with these words.
fn entries(words: &[&str]) -> Option<String> {
    let is_head = |line: &str| line.starts_with("  ") && !line.starts_with("   ");
    let is_ours = |line: &str| {
        let command: Vec<&str> = line.split_whitespace().collect();
        is_head(line) && command.starts_with(words)
    };
    let (mut found, mut is_inside) = (String::new(), false);
    let entries = HELP.lines().skip_while(|line| *line != "Commands:").take_while(|line| !line.is_empty());
    for line in entries {
        is_inside = if is_head(line) { is_ours(line) } else { is_inside };
        if is_inside {
            found.push_str(line);
            found.push('\n');
        }
    }
    (!found.is_empty()).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_help_of_a_command_is_its_entry_and_of_a_family_all_its_entries() {
        for (words, said, unsaid) in [
            (&["chaos", "--help"][..], "--exactly-once has the relay", "handover"),
            (&["bench", "-h"], "--peers", "services"),
            (&["services", "up", "--help"], "to play with", "services down"),
            (&["services"], "services down", "bench"),
            (&["test", "crash", "--help"], "--all-versions", "soak"),
            (&["fuzz", "--seconds", "1", "--help"], "each target for a minute", "dependencies"),
        ] {
            let help = help_of(words).unwrap();
            assert!(help.contains(said) && !help.contains(unsaid), "{words:?}: {help}");
        }
        assert_eq!((help_of(&["unheard-of", "--help"]), help_of(&["--help"]), help_of(&[])), (None, None, None));
    }

    #[test]
    fn every_command_prints_its_help_and_does_nothing_else() {
        let heads = HELP.lines().skip_while(|line| *line != "Commands:").filter(|line| line.starts_with("  "));
        let commands = heads.filter(|line| !line.starts_with("   ")).filter_map(|line| line.split_whitespace().next());
        for command in commands {
            assert!(dispatch(&[command.to_owned(), "--help".to_owned()]).is_ok(), "{command}");
        }
        let error = dispatch(&["services".to_owned()]).unwrap_err().to_string();
        assert!(error.contains("services up") && error.contains("services down"), "{error}");
    }
}
