//! The results of a poll-mode run, and its report.

use std::fmt;
use std::time::Duration;

use super::{Commands, Fault, Findings};
use crate::chaos::Step;

/// A fault from which the relays recovered.
#[derive(Clone, Debug)]
pub struct Injection {
    /// The step of the schedule.
    pub step: Step<Fault>,
    /// A description of what happened.
    pub details: String,
    /// The time from healing the fault until the backlog was sent and all relays held leases.
    pub recovery: Duration,
    /// The number of duplicates that were read during the step.
    pub duplicates: usize,
}

impl fmt::Display for Injection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { step: Step { number, fault, .. }, details, recovery, duplicates } = self;
        write!(f, "{number:>3} {fault:<26} {details}; recovered in {recovery:.1?}; {duplicates} duplicates")
    }
}

/// The results of a run.
#[derive(Debug)]
pub struct Outcome {
    /// The seed of the run.
    pub seed: u64,
    /// The faults, in order.
    pub injections: Vec<Injection>,
    /// The number of rows that the running writers rolled back on purpose.
    pub rolled_back: usize,
    /// The number of duplicate records.
    pub duplicates: usize,
    /// The results of the operator's commands.
    pub commands: Commands,
    /// The results of the final checks.
    pub findings: Findings,
    /// Other violations, such as an unexpected exit or a failed recovery.
    pub violations: Vec<String>,
    /// The log of each relay process.
    pub logs: Vec<String>,
}

impl Outcome {
    /// Returns whether the relays kept every guarantee and the run was conclusive.
    #[must_use]
    pub fn is_good(&self) -> bool {
        self.is_correct() && self.is_conclusive()
    }

    fn is_correct(&self) -> bool {
        self.findings.is_clean() && self.violations.is_empty() && self.commands.errors.is_empty()
    }

    /// Returns whether the run had faults, rollbacks, replays and drops.
    fn is_conclusive(&self) -> bool {
        !self.injections.is_empty() && self.rolled_back > 0 && self.commands.replays > 0 && self.commands.drops > 0
    }

    fn write_faults(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "faults: {}", self.injections.len())?;
        for fault in Fault::ALL {
            let injections = self.injections.iter().filter(|injection| injection.step.fault == *fault);
            let Some(slowest) = injections.clone().map(|injection| injection.recovery).max() else { continue };
            let duplicates: usize = injections.clone().map(|injection| injection.duplicates).sum();
            let count = injections.count();
            writeln!(f, "  {fault:<26} {count:>3}, slowest recovery {slowest:.1?}, {duplicates} duplicates")?;
        }
        Ok(())
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let result = match (self.is_correct(), self.is_conclusive()) {
            (false, _) => "BAD",
            (true, false) => "INCONCLUSIVE",
            (true, true) => "GOOD",
        };
        writeln!(f, "{result}: seed {}", self.seed)?;
        self.write_faults(f)?;
        write!(f, "{}", self.findings)?;
        writeln!(f, "rows rolled back: {}", self.rolled_back)?;
        writeln!(f, "duplicates: {}", self.duplicates)?;
        let Commands { replays, drops, errors } = &self.commands;
        write!(f, "operator: {replays} replays, {drops} drops, {} errors outside database outages", errors.len())?;
        errors.iter().take(3).chain(&self.violations).try_for_each(|problem| write!(f, "\n{problem}"))
    }
}
