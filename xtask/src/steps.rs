//! Runs a sequence of timed checks. It continues after a failure and lists all failed checks at the end.

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context as _, Result, bail};

use crate::interrupt::{self, Interrupted};
use crate::panics::Panics;
use crate::slowest::{self, Slowest};

/// The checks that have run.
#[derive(Default)]
pub(crate) struct Steps {
    failed: Vec<String>,
    /// The outcome and the duration of each check.
    summary: Vec<String>,
}

impl Steps {
    /// Runs one check and records a failure. Returns an error only if xtask was interrupted.
    pub(crate) fn step(&mut self, name: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
        interrupt::check()?;
        say!("==> {name}");
        let since = Instant::now();
        let outcome = work();
        let seconds = since.elapsed().as_secs_f32();
        let word = if outcome.is_ok() { "ok" } else { "FAILED" };
        self.summary.push(format!("{name}: {word}, {:.1} min", seconds / 60.0));
        match outcome {
            Ok(()) => say!("    {name}: ok, {seconds:.1} s"),
            Err(error) if error.is::<Interrupted>() => return Err(error),
            Err(error) => {
                say!("    {name}: FAILED, {seconds:.1} s: {error:#}");
                self.failed.push(name.to_owned());
            }
        }
        Ok(())
    }

    /// Prints one line for each check, after output that is too long to search.
    pub(crate) fn print_summary(&self) {
        say!("==> summary");
        for line in &self.summary {
            say!("    {line}");
        }
    }

    /// Fails with the names of the failed checks, if there are any.
    pub(crate) fn ensure_passed(&self) -> Result<()> {
        if self.failed.is_empty() { Ok(()) } else { bail!("failed: {}", self.failed.join(", ")) }
    }
}

/// Returns a command for the cargo that launched xtask, to run in the workspace root.
pub(crate) fn cargo() -> Command {
    in_workspace(Command::new(cargo_program()))
}

/// Like [`cargo`], at a lower CPU priority than the broker that xtask has started. Otherwise the tests' many processes
/// can stretch one of its garbage collections to a minute.
fn cargo_below_broker() -> Command {
    let mut nice = Command::new("nice");
    nice.args(["-n", "7"]).arg(cargo_program());
    in_workspace(nice)
}

fn cargo_program() -> OsString {
    std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into())
}

fn in_workspace(mut cargo: Command) -> Command {
    cargo.current_dir(workspace());
    // `cargo run` sets these variables for xtask. Build scripts watch them, so passing them on would make our builds
    // and a plain `cargo build` invalidate each other.
    let is_package_variable = |name: &str| name.starts_with("CARGO_PKG_") || name.starts_with("CARGO_MANIFEST_");
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.to_str().is_some_and(is_package_variable)) {
        cargo.env_remove(name);
    }
    cargo
}

/// Returns the host's target triple.
pub(crate) fn host() -> Result<String> {
    let rustc = std::env::var_os("RUSTC").unwrap_or_else(|| "rustc".into());
    let output = Command::new(&rustc).arg("-vV").output().context("cannot run rustc")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let host = text.lines().find_map(|line| line.strip_prefix("host: "));
    host.map(str::to_owned).context("`rustc -vV` printed no host triple")
}

/// Runs cargo, and fails if it does.
pub(crate) fn run_cargo(arguments: &[&str], environment: &[(&str, &str)]) -> Result<()> {
    let status = interrupt::run(cargo().args(arguments).envs(environment.iter().copied()))?;
    if status.success() { Ok(()) } else { bail!("`cargo {}` failed: {status}", arguments.join(" ")) }
}

/// Runs `cargo test` with these arguments and filters, and reports slow tests. Fails if any test does.
pub(crate) fn run_tests(
    arguments: &[&str],
    filters: &[&str],
    environment: &[(&str, &str)],
    mut print: impl FnMut(String),
) -> Result<()> {
    let (mut slowest, mut panics) = (Slowest::default(), Panics::default());
    let mut command = cargo_below_broker();
    command.args(arguments).args(slowest::CARGO).arg("--").args(slowest::HARNESS).args(filters);
    let status = interrupt::run_with_output(command.envs(environment.iter().copied()), |line| {
        panics.read(line);
        print(slowest.read(line));
    })?;
    if status.success() {
        Ok(())
    } else {
        bail!("`cargo {}` failed: {status}{}", arguments.join(" "), panics.summary())
    }
}

/// Returns cargo's target directory, which holds xtask itself.
pub(crate) fn target_directory() -> Result<PathBuf> {
    let xtask = std::env::current_exe().context("cannot locate the xtask binary")?;
    let directory = xtask.ancestors().nth(2).context("cannot locate cargo's target directory")?;
    Ok(directory.to_owned())
}

/// Returns the workspace root.
pub(crate) fn workspace() -> PathBuf {
    let manifest = PathBuf::from(env!("CARGO_MANIFEST_DIR"));
    manifest.parent().map(PathBuf::from).unwrap_or(manifest)
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn continues_after_failed_step_and_reports_it() {
        let mut steps = Steps::default();
        let mut ran = false;
        steps.step("the first", || Err(anyhow!("no"))).unwrap();
        steps
            .step("the second", || {
                ran = true;
                Ok(())
            })
            .unwrap();
        assert!(ran);
        assert_eq!(steps.ensure_passed().unwrap_err().to_string(), "failed: the first");
    }

    #[test]
    fn succeeds_when_all_steps_succeed() {
        let mut steps = Steps::default();
        steps.step("the only one", || Ok(())).unwrap();
        steps.ensure_passed().unwrap();
    }
}
