//! Runs the steps of a command, continues after a failure, and ends with the commands that rerun what failed.

use std::time::{Duration, Instant};

use anyhow::{Result, bail};

use crate::interrupt::{self, Interrupted};

/// The steps that have run.
#[derive(Default)]
pub(crate) struct Summary {
    lines: Vec<String>,
    reruns: Vec<String>,
}

/// Why a step failed, and how to run it again.
pub(crate) struct Failure {
    pub(crate) cause: String,
    pub(crate) rerun: String,
}

impl Summary {
    /// Runs one step and records its outcome. Returns an error only if xtask was interrupted.
    pub(crate) fn step(&mut self, name: &str, rerun: &str, work: impl FnOnce() -> Result<()>) -> Result<()> {
        interrupt::check()?;
        say!("==> {name}");
        let since = Instant::now();
        let failure = match work() {
            Ok(()) => None,
            Err(error) if error.is::<Interrupted>() => return Err(error),
            Err(error) => Some(Failure { cause: format!("{error:#}"), rerun: rerun.to_owned() }),
        };
        // A program that the terminal's Ctrl-C has ended reports an ordinary error.
        interrupt::check()?;
        self.record(name, since.elapsed(), failure);
        Ok(())
    }

    /// Records the outcome of a step that the caller has run.
    pub(crate) fn record(&mut self, name: &str, duration: Duration, failure: Option<Failure>) {
        let seconds = duration.as_secs();
        let Some(failure) = failure else {
            self.lines.push(format!("ok       {name} ({seconds} s)"));
            return;
        };
        self.lines.push(format!("FAILED   {name} ({seconds} s)"));
        self.lines.extend(failure.cause.lines().map(|line| format!("         {line}")));
        self.reruns.push(failure.rerun);
    }

    /// Records that a step did not run.
    pub(crate) fn skip(&mut self, name: &str, reason: &str) {
        self.lines.push(format!("skipped  {name}: {reason}"));
    }

    pub(crate) fn print(&self) {
        say!("\n==> summary");
        for line in &self.lines {
            say!("{line}");
        }
    }

    /// Fails with the commands that rerun the failed steps, if there are any.
    pub(crate) fn ensure_passed(&self) -> Result<()> {
        if self.reruns.is_empty() {
            return Ok(());
        }
        bail!("to rerun what failed:\n    {}", self.reruns.join("\n    "))
    }
}

#[cfg(test)]
mod tests {
    use anyhow::anyhow;

    use super::*;

    #[test]
    fn continues_after_failed_step_and_reports_it() {
        let mut summary = Summary::default();
        summary.step("first", "run first", || Err(anyhow!("no"))).unwrap();
        summary.step("second", "run second", || Ok(())).unwrap();
        assert!(summary.lines.last().unwrap().starts_with("ok       second"));
        assert_eq!(summary.ensure_passed().unwrap_err().to_string(), "to rerun what failed:\n    run first");
    }

    #[test]
    fn succeeds_when_all_steps_succeed() {
        let mut summary = Summary::default();
        summary.step("the only one", "run it", || Ok(())).unwrap();
        summary.ensure_passed().unwrap();
    }
}
