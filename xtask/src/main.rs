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
mod cargo;
mod chaos;
mod cli;
mod conformance;
mod containers;
mod demo;
mod dependencies;
mod dist;
mod docs;
mod files;
mod fuzz;
mod handover;
mod interrupt;
mod lint;
mod mutants;
mod packages;
mod release;
mod repository;
mod sanitize;
mod services;
mod summary;
mod test;

use std::process::ExitCode;

use anyhow::Result;
use cli::{Command, Conformance, Services};
use walpost_testkit::servers::postgres_versions;

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let command = cli::parse(&as_strs(&arguments)).unwrap_or_else(|error| error.exit());
    let outcome = interrupt::listen().and_then(|()| dispatch(command));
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

fn dispatch(command: Command) -> Result<()> {
    require_linux(&command, std::env::consts::OS)?;
    match command {
        Command::Demo { kafka, sink, poll } => demo::run(
            if kafka { demo::Sink::Kafka } else { sink },
            if poll { demo::Mode::Poll } else { demo::Mode::Wal },
        ),
        Command::Test { full: true, .. } => test::full(),
        Command::Test { extra: true, .. } => test::extra(),
        Command::Test { suites, filters, .. } if !suites.is_empty() => test::suites(&suites, &as_strs(&filters)),
        Command::Test { filters, all_versions, postgres, .. } => {
            let versions: Vec<u32> = postgres_versions().filter(|_| all_versions).chain(postgres).collect();
            if filters.is_empty() && versions.is_empty() {
                test::default()
            } else {
                test::filtered(&as_strs(&filters), &versions)
            }
        }
        Command::Lint { lints } => lint::run(&lints),
        Command::Features => test::suites(&[test::Suite::Features], &[]),
        Command::Soak { filters } => test::soak(&as_strs(&filters)),
        Command::Services(Services::Up { kafka }) => services::up(kafka),
        Command::Services(Services::Status) => services::status(),
        Command::Services(Services::Down) => services::down(),
        Command::Bench { options } => bench::run(&as_strs(&options)),
        Command::Chaos { options } => chaos::run(&as_strs(&options)),
        Command::Conformance(Conformance::Record { cases, out }) => conformance::record(&cases, &out),
        Command::Handover { options } => handover::run(&as_strs(&options)),
        Command::Dist(options) => dist::run(&options),
        Command::Notices => dist::print_notices(),
        Command::Docs(options) => docs::run(&options),
        Command::Containers => containers::run(),
        Command::Release(options) => release::run(&options),
        Command::Mutants => mutants::run(),
        Command::Fuzz { targets, seconds } => fuzz::run(&targets, seconds),
        Command::Sanitize { filters } => sanitize::run(&as_strs(&filters)),
        Command::Dependencies => dependencies::run(),
    }
}

fn require_linux(command: &Command, system: &str) -> Result<()> {
    let name = match command {
        Command::Demo { .. } => "demo",
        Command::Test { .. } => "test",
        _ => return Ok(()),
    };
    anyhow::ensure!(
        system == "linux",
        "the servers of this command need Linux; run it in a container:\n\
         docker run --rm -it --init --shm-size 1g -v \"$PWD:/src\" -w /src rust:bookworm cargo xtask {name}"
    );
    Ok(())
}

fn as_strs(strings: &[String]) -> Vec<&str> {
    strings.iter().map(String::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macos_gets_the_command_for_a_container() {
        for name in ["demo", "test"] {
            let error = require_linux(&cli::parse(&[name]).unwrap(), "macos").unwrap_err().to_string();
            assert!(error.contains("docker run") && error.ends_with(name), "{error}");
        }
        require_linux(&cli::parse(&["dist"]).unwrap(), "macos").unwrap();
    }
}
