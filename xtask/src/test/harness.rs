//! Lists and runs the tests of compiled programs.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::num::NonZero;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, thread};

use anyhow::{Result, anyhow, ensure};

use super::program::Program;
use super::results::Results;
use crate::files::text_of;
use crate::interrupt;

/// The variable that sets how many tests a Rust test program runs in parallel.
const THREADS_VARIABLE: &str = "RUST_TEST_THREADS";

/// Most server tests wait for timers and servers, so several of them share a CPU.
const TESTS_PER_CPU: usize = 3;

/// More tests at once would overload the shared broker.
const MAX_THREADS: usize = 32;

/// Variables for the test programs.
pub(super) type Environment = Vec<(&'static str, OsString)>;

/// Returns the names of the tests that these arguments of the harness select.
pub(super) fn list(executable: &Path, arguments: &[&str]) -> Result<BTreeSet<String>> {
    let listing = text_of(Command::new(executable).arg("--list").args(arguments))?;
    Ok(listing.lines().filter_map(|line| line.strip_suffix(": test")).map(str::to_owned).collect())
}

/// Some tests of one program.
pub(super) struct Batch<'a> {
    pub(super) program: &'a Program,
    pub(super) executable: PathBuf,
    pub(super) tests: BTreeSet<String>,
}

/// Runs the small programs beside the one in `tests/`, because most of them leave the CPUs idle.
pub(super) fn run(batches: &[Batch<'_>], environment: &Environment) -> Result<Results> {
    let (integration, others): (Vec<_>, Vec<_>) = batches.iter().partition(|batch| batch.program.is_integration());
    thread::scope(|scope| {
        let background = scope.spawn(|| run_in_turn(&others, environment));
        let mut results = run_in_turn(&integration, environment)?;
        results.add(background.join().map_err(|_| anyhow!("the thread that runs the tests panicked"))??);
        Ok(results)
    })
}

fn run_in_turn(batches: &[&Batch<'_>], environment: &Environment) -> Result<Results> {
    let mut results = Results::default();
    // Without a name, the harness would run every test.
    for batch in batches.iter().filter(|batch| !batch.tests.is_empty()) {
        results.add(batch.run(environment)?);
    }
    Ok(results)
}

impl Batch<'_> {
    fn run(&self, environment: &Environment) -> Result<Results> {
        let mut command = self.command(environment);
        // The harness prints events only on nightly Rust, or with this variable.
        command.env("RUSTC_BOOTSTRAP", "1").args(["-Zunstable-options", "--format=json", "--report-time"]);
        command.args(["--include-ignored", "--exact"]).args(&self.tests);
        let mut results = Results::default();
        let status = interrupt::run_with_output(&mut command, |line| {
            if let Some(text) = results.read(line) {
                say!("{text}");
            }
        })?;
        let ended = format!("the test program of {} ended early ({status})", self.program.package);
        results.fail_running(&ended);
        results.not_run = self.tests.len().saturating_sub(results.passed + results.failed.len());
        let is_complete = status.success() && results.not_run == 0;
        ensure!(is_complete || !results.failed.is_empty(), ended);
        Ok(results)
    }

    /// Returns the command that starts the program as cargo would.
    pub(super) fn command(&self, environment: &Environment) -> Command {
        // At the broker's priority, the tests' many processes can stretch one of its garbage collections to a minute.
        let mut command = Command::new("nice");
        command.args(["-n", "7"]).arg(&self.executable);
        command.current_dir(&self.program.directory).env("CARGO_MANIFEST_DIR", &self.program.directory);
        command.envs(environment.iter().cloned());
        if env::var_os(THREADS_VARIABLE).is_none() {
            let cpus = thread::available_parallelism().map_or(2, NonZero::get);
            command.env(THREADS_VARIABLE, (cpus * TESTS_PER_CPU).min(MAX_THREADS).to_string());
        }
        command
    }
}
